"""Runs the recipes of docs/use/recipes.md, and kills and pauses their programs.

Usage: recipes.py URL...

With RECIPES_AFTER_RETENTION=1, the oldest values of the cluster must be deleted.
"""

from __future__ import annotations

import json
import multiprocessing
import os
import random
import re
import signal
import sys
import time
from collections.abc import Callable
from multiprocessing.process import BaseProcess
from pathlib import Path
from typing import Any

PAGE = Path(__file__).resolve().parents[2] / "docs/use/recipes.md"
FORK = multiprocessing.get_context("fork")

#: All that the page defines.
page: dict[str, Any] = {}


def start(recipe: str, *arguments: object) -> BaseProcess:
    """Run a recipe in a process of its own."""
    process = FORK.Process(target=page[recipe], args=arguments, daemon=True)
    process.start()
    return process


def send(process: BaseProcess, number: signal.Signals) -> None:
    """Send a signal to a recipe."""
    assert process.pid and process.is_alive()
    os.kill(process.pid, number)


def value(key: str) -> str | None:
    """The value of a key, if it exists."""
    found: str | None = page["call"]("GET", f"/keys/{key}")[1].get("value")
    return found


def until(what: str, condition: Callable[[], object]) -> None:
    """Wait until `condition` holds."""
    end = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < end, f"waited in vain until {what}"
        time.sleep(0.1)


def registry() -> None:
    """A server that is paused disappears, and comes back by itself."""
    both = {"my shop/a": "10.0.0.1:80", "my shop/b": "10.0.0.2:80"}
    servers = [start("register", name, address, 2) for name, address in both.items()]
    until("both are listed", lambda: page["find"]("my shop") == list(both.values()))
    send(servers[0], signal.SIGSTOP)
    until("one is gone", lambda: page["find"]("my shop") == ["10.0.0.2:80"])
    send(servers[0], signal.SIGCONT)
    until("it is back", lambda: page["find"]("my shop") == list(both.values()))
    for server in servers:
        server.kill()


def election() -> None:
    """A leader that is paused in its work is replaced, and its write does not count."""
    results = FORK.SimpleQueue()

    def work_of(name: str) -> Callable[[object], None]:
        def work(still_leads: object) -> None:
            if name == "first":
                os.kill(os.getpid(), signal.SIGSTOP)
            results.put((name, page["write_report"](still_leads, name)))

        return work

    first = start("lead", "leader", "first", work_of("first"), 2)
    until("the first one leads", lambda: value("leader") == "first")
    second = start("lead", "leader", "second", work_of("second"), 2)
    assert results.get() == ("second", True)
    send(first, signal.SIGCONT)
    while (result := results.get())[0] == "second":
        pass
    assert result == ("first", False) and value("report") == "second"
    for process in (first, second):
        process.kill()


def worker() -> None:
    """Two workers that are killed again and again add each number once."""
    rng = random.Random(1)
    workers = [start("consume", "total", page["add_up"]) for _ in range(2)]
    page["call"]("POST", "/send", {"value": "no number"}, {"Idempotency-Key": "text"})
    for first in range(0, 1000, 50):
        numbers = {"values": list(range(first, first + 50))}
        page["call"]("POST", "/send", numbers, {"Idempotency-Key": f"numbers-{first}"})
        time.sleep(rng.random() / 2)
        workers.pop(0).kill()
        workers.append(start("consume", "total", page["add_up"]))
    until("all are consumed", lambda: value("cursors/total") == "1002")
    assert value("total") == str(sum(range(1000)))


def outbox() -> None:
    """A relay that is killed again and again delivers all orders, in their order."""

    def deliver(name: str, order: int) -> None:
        page["call"]("POST", "/send", {"value": order}, {"Idempotency-Key": name})

    for order in range(30):
        relay = start("relay", "mail", deliver)
        for _ in range(2):
            page["place_order"](order, order)
        time.sleep(order / 1000)
        relay.kill()
    # As if a restore had lost what the relay has read last.
    position = "orders/relays/mail"
    lost = [{"cursor": f"9999-{1:032x}"}, json.loads(value(position) or "[{}]")[0]]
    page["call"]("POST", "/txn", {"then": [{"put": {"key": position, "value": json.dumps(lost)}}]})
    start("relay", "mail", deliver)
    until("all are delivered", lambda: (value(position) or "").startswith('[{"cursor": "1062-'))
    events = {it["index"] for it in page["call"]("GET", "/events")[1]["events"]}
    values = page["call"]("GET", "/read", options={"from": 1002})[1]["values"]
    assert [it for at, it in enumerate(values, 1002) if at not in events] == list(range(30))


def outbox_after_retention() -> None:
    """A new relay fails instead of skipping the orders that it can no longer read."""
    page["place_order"](1, 1)
    try:
        page["relay"]("mail", lambda *_: sys.exit("the relay has skipped the deleted values"))
    except LookupError as error:
        assert "deleted" in str(error), error


def main() -> None:
    """Fail if a recipe does not hold, or takes more than two minutes."""
    signal.signal(signal.SIGALRM, lambda *_: sys.exit("the recipes took too long"))
    signal.alarm(120)
    exec("".join(re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL)), page)
    page["URLS"][:] = sys.argv[1:]
    if os.environ.get("RECIPES_AFTER_RETENTION"):
        outbox_after_retention()
        return
    try:
        registry()
        election()
        worker()
        outbox()
    finally:
        for process in FORK.active_children():
            process.kill()


if __name__ == "__main__":
    main()
