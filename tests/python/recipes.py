"""Runs the recipes of docs/use/recipes.md, and kills and pauses their programs and a node.

Usage: recipes.py SCENARIO URL...

SCENARIO is a function of this file. Those that pause the node at the first URL need its process id
in NODE_PID. If TOKEN is set, all requests carry it.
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
from collections.abc import Callable, Iterator
from contextlib import contextmanager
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


@contextmanager
def first_node_hung() -> Iterator[None]:
    """Pause the node at the first URL. Its connections stay open."""
    node = int(os.environ["NODE_PID"])
    os.kill(node, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(node, signal.SIGCONT)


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


def killed_programs() -> None:
    """The recipes hold while their programs are killed and paused."""
    registry()
    election()
    worker()
    outbox()


def hung_node() -> None:
    """The recipes keep their leases and go on when their node hangs, and a new leader is found."""
    delivered = FORK.SimpleQueue()
    call = page["call"]

    def report(still_leads: object) -> None:
        page["write_report"](still_leads, str(int(value("report") or 0) + 1))

    def leases() -> list[object]:
        return [call("GET", f"/keys/{key}")[1].get("lease") for key in ("leader", "services/web/1")]

    start("register", "web/1", "10.0.0.1:80", 15)
    start("lead", "leader", "first", report, 15)
    start("consume", "total", page["add_up"])
    start("relay", "mail", lambda _, order: delivered.put(order))
    until("both have their leases", lambda: all(leases()) and value("report"))
    before = leases()

    with first_node_hung():
        start("lead", "late", "second", lambda _: None)
        until("a program that starts now leads", lambda: value("late") == "second")
        reports = int(value("report") or 0)
        call("POST", "/send", {"value": 7}, {"Idempotency-Key": "seven"})
        page["place_order"](1, "tea")
        until("the value is consumed", lambda: value("total") == "7")
        until("the order is delivered", lambda: not delivered.empty())
        # Four rounds take longer than a lease lasts without a renewal.
        until("the leader goes on", lambda: int(value("report") or 0) >= reports + 4)
        assert leases() == before


def late_report() -> None:
    """A report that has waited at a hung node does not overwrite a newer one."""
    always = {"key": "leader", "exists": False}
    with first_node_hung():
        assert page["write_report"](always, "old") and page["write_report"](always, "new")
    page["current"] = 0
    until("the node writes", lambda: page["call"]("PUT", "/keys/other") and page["current"] == 0)
    assert value("report") == "new"


def event_worker() -> None:
    """Two workers count each sale once, while they are killed and paused and a node hangs."""
    stopped = FORK.SimpleQueue()

    def sell(numbers: range) -> None:
        for number in numbers:
            for name in (f"shop/sales/{number}", "shop/other"):
                event = {"key": name, "value": {"item": "tea", "count": number}}
                page["call"]("POST", "/events", event, {"Idempotency-Key": f"{name}-{number}"})

    def start_worker(handle: object = page["count_sale"]) -> BaseProcess:
        return start("handle_events", "shop/sales/", "shop/workers/counter", handle)

    def stop_before_commit(event: object) -> object:
        writes = page["count_sale"](event)
        if stopped.empty():
            stopped.put(event)
            os.kill(os.getpid(), signal.SIGSTOP)
        return writes

    def wait_until_counted(end: int) -> None:
        total = sum(range(end))
        until(f"{total} are sold", lambda: int(value("shop/sold/tea") or 0) >= total)
        assert value("shop/sold/tea") == str(total)

    try:
        value("outside")
        sys.exit("the token is not limited to the prefix")
    except RuntimeError as error:
        assert "403" in str(error), error

    # One worker has handled the first event, but commits only after the others have passed it.
    sell(range(1, 101))
    overtaken = start_worker(stop_before_commit)
    until("it has handled an event", lambda: not stopped.empty())
    workers = [start_worker(), start_worker()]
    until("half are counted", lambda: int(value("shop/sold/tea") or 0) > sum(range(50)))
    workers.pop().kill()
    wait_until_counted(101)
    send(overtaken, signal.SIGCONT)
    workers.pop().kill()
    sell(range(101, 111))
    wait_until_counted(111)

    start_worker()
    with first_node_hung():
        sell(range(111, 131))
        wait_until_counted(131)
    sell(range(131, 141))
    wait_until_counted(141)


def after_retention() -> None:
    """A new relay and a new worker fail instead of skipping events, and say where to continue."""
    page["place_order"](1, 1)

    def resume_index(recipe: str, *arguments: object) -> int:
        try:
            page[recipe](*arguments, lambda *_: sys.exit(f"{recipe} has skipped deleted values"))
        except LookupError as error:
            assert "deleted" in str(error), error
            return int(error.args[0]["resume_index"])
        raise AssertionError(f"{recipe} has returned")

    def mark(event: dict[str, Any]) -> object:
        return [{"put": {"key": "handled", "value": event["key"]}}]

    assert resume_index("relay", "mail") > 1
    first = resume_index("handle_events", "orders/placed/", "position")
    start("handle_events", "orders/placed/", "position", mark, first)
    until("the remaining event is handled", lambda: value("handled") == "orders/placed/1")


def main() -> None:
    """Fail if a recipe does not hold, or takes more than two minutes."""
    signal.signal(signal.SIGALRM, lambda *_: sys.exit("the recipes took too long"))
    signal.alarm(120)
    exec("".join(re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL)), page)
    scenario, *page["URLS"] = sys.argv[1:]
    if token := os.environ.get("TOKEN"):
        page["HEADERS"]["Authorization"] = f"Bearer {token}"
    try:
        globals()[scenario]()
    finally:
        for process in FORK.active_children():
            process.kill()


if __name__ == "__main__":
    main()
