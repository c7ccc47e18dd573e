#!/usr/bin/env python3
"""Measures the index of event names: the time of a read, and the cost in CPU time and memory.

    scripts/events.py [--events 10000000]

It starts one machine on 127.0.0.1, whose ports must be free, and appends events. Each name gets ten
events, which are spread over the whole list. It needs a release build, or another program in
PAXOSD_BIN. Run it with an older release too, to see what the index adds.
"""

from __future__ import annotations

import argparse
import http.client
import json
import os
import random
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

EVENTS_PER_NAME = 10
SHORT_LIST_EVENTS = 10_000
EVENTS_PER_TRANSACTION = 100

#: The reads of one measurement. They end early if they take longer than READING_S in total.
READS = 300
READING_S = 20

START_S = 60
CONFIG = "data_dir: data\nmachines:\n  - {name: machine1, host: 127.0.0.1, number: 1}\n"


class Machine:
    """One running machine, and a connection to it."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self.process = process
        self.connection = http.client.HTTPConnection("127.0.0.1", 6001, timeout=60)

    def text(self, path: str, body: object = None) -> bytes:
        """Makes a call that must succeed, and returns its body."""
        method, data = ("GET", None) if body is None else ("POST", json.dumps(body))
        self.connection.request(method, path, data, {"Content-Type": "application/json"})
        response = self.connection.getresponse()
        text = response.read()
        if response.status != 200:
            raise ConnectionError(f"{path} has failed: {text!r}")
        return text

    def call(self, path: str) -> dict[str, Any]:
        """Makes a GET call that must succeed, and returns its JSON."""
        return dict(json.loads(self.text(path)))

    def metric(self, name: str) -> float:
        """A metric of the learner, or 0 if this release does not have it."""
        lines = self.text("/learner/metrics").decode().splitlines()
        values = [line.split()[1] for line in lines if line.startswith(f"paxosd_{name} ")]
        return float(values[0]) if values else 0

    def cpu_s(self) -> float:
        """The CPU time that the process has used."""
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rsplit(") ", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def warm_page_cache(self) -> None:
        """Reads the learner's files, because the learner writes them past the page cache."""
        for path in Path(f"/proc/{self.process.pid}/cwd/data/learner1").glob("*/*"):
            with suppress(FileNotFoundError):
                path.read_bytes()

    def peak_mib(self) -> float:
        """The most memory that the process has had."""
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.split("VmHWM:")[1].split()[0]) / 1024


@contextmanager
def running(paxosd: str) -> Iterator[Machine]:
    """Runs an empty machine, which stores events."""
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "cluster.yaml").write_text(CONFIG)
        command = [paxosd, "run", "--config", "cluster.yaml", "--name", "machine1"]
        process = subprocess.Popen(command, cwd=folder, stderr=subprocess.DEVNULL)
        try:
            machine = Machine(process)
            wait_for_events(machine)
            yield machine
        finally:
            process.kill()
            process.wait()


def wait_for_events(machine: Machine) -> None:
    """Waits until the format version that events need is in force."""
    for _ in range(START_S * 10):
        time.sleep(0.1)
        try:
            if (machine.call("/learner/health")["format_version"] or 0) >= 10:
                return
        except OSError:
            machine.connection.close()
    raise SystemExit("the machine has not started; are its ports free?")


def name_of(number: int) -> str:
    """The name of a cart. Consecutive numbers do not give consecutive names."""
    return f"carts/{number * 2_654_435_761 % 2**32:08x}"


def append(machine: Machine, events: int) -> None:
    """Appends so many events, and waits until they are indexed."""
    names = events // EVENTS_PER_NAME
    for first in range(0, events, EVENTS_PER_TRANSACTION):
        numbers = range(first, first + EVENTS_PER_TRANSACTION)
        batch = [{"key": name_of(it % names), "value": {"added": "tea", "n": it}} for it in numbers]
        machine.text("/txn", {"then": [{"append": it} for it in batch]})
    # The learner indexes the last few values within ten seconds.
    time.sleep(11)
    while machine.metric("unindexed_values") > 0:
        time.sleep(1)


def read(machine: Machine, name: str) -> tuple[float, int]:
    """Reads the events of one name. Returns the milliseconds and the number of pages."""
    began = time.perf_counter()
    pages = [machine.call(f"/events?key={name}")]
    while pages[-1]["next_index"] <= pages[-1]["delivered_index"]:
        pages.append(machine.call(f"/events?key={name}&cursor={pages[-1]['cursor']}"))
    took_ms = (time.perf_counter() - began) * 1000
    if [it["key"] for page in pages for it in page["events"]] != [name] * EVENTS_PER_NAME:
        raise SystemExit(f"the events of {name} are wrong")
    return took_ms, len(pages)


def measure(paxosd: str, events: int) -> str:
    """Returns the row of the table for a list of so many events."""
    with running(paxosd) as machine:
        append(machine, events)
        cpu_us = machine.cpu_s() / events * 1e6
        machine.warm_page_cache()
        names = random.Random(1).choices(range(events // EVENTS_PER_NAME), k=READS)
        deadline = time.monotonic() + READING_S
        reads = [read(machine, name_of(it)) for it in names if time.monotonic() < deadline]
        cells = [
            f"{events:,}",
            f"{statistics.median(took_ms for took_ms, _ in reads):.2f} ms",
            f"{max(pages for _, pages in reads)}",
            f"{cpu_us:.1f} us",
            f"{machine.peak_mib():.0f} MiB",
            f"{machine.metric('name_index_bytes') / 2**20:.0f} MiB",
        ]
    return "| " + " | ".join(cells) + " |"


def main() -> None:
    """Prints a table with a short and a long list."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--events", type=int, default=10_000_000, help="a multiple of 100")
    events = parser.parse_args().events
    built = Path(__file__).resolve().parent.parent / "target/release/paxosd"
    paxosd = str(Path(os.environ.get("PAXOSD_BIN", built)).resolve())
    print("| events | read of one name | pages | CPU for each event | peak memory | index |")
    print("|---|---|---|---|---|---|")
    for count in (SHORT_LIST_EVENTS, events):
        print(measure(paxosd, count), flush=True)


if __name__ == "__main__":
    main()
