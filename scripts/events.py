#!/usr/bin/env python3
"""Measures the index of event names: the time of a read, and the cost in CPU time and memory.

    scripts/events.py [--events 10000000]

It starts one machine with a short list on 127.0.0.1, and one with a long list on 127.0.0.2. Their
ports must be free. Each name gets ten events, which are spread over the whole list. The reads go to
the two machines in turn, so that a change in the computer's speed affects both alike. It needs a
release build, or another program in PAXOSD_BIN. Run it with an older release too, to see what the
index adds.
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
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

EVENTS_PER_NAME = 10
SHORT_LIST_EVENTS = 10_000
EVENTS_PER_TRANSACTION = 100

#: The reads of each list. They end early if they take longer than READING_S in total.
READS = 2000
READING_S = 20

START_S = 60
CONFIG = "data_dir: data\nmachines:\n  - {{name: machine1, host: {host}, number: 1}}\n"


class Machine:
    """One running machine, and a connection to it."""

    def __init__(self, process: subprocess.Popen[bytes], host: str) -> None:
        self.process = process
        self.connection = http.client.HTTPConnection(host, 6001, timeout=60)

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
def running(paxosd: str, host: str) -> Iterator[Machine]:
    """Runs an empty machine, which stores events."""
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "cluster.yaml").write_text(CONFIG.format(host=host))
        command = [paxosd, "run", "--config", "cluster.yaml", "--name", "machine1"]
        process = subprocess.Popen(command, cwd=folder, stderr=subprocess.DEVNULL)
        try:
            machine = Machine(process, host)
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


@dataclass
class Measurement:
    """A machine with a list of so many events, and what was measured there."""

    machine: Machine
    events: int
    cpu_us: float
    #: The milliseconds and the pages of each read.
    reads: list[tuple[float, int]] = field(default_factory=list)

    def row(self) -> str:
        """Returns the row of the table."""
        cells = [
            f"{self.events:,}",
            f"{statistics.median(took_ms for took_ms, _ in self.reads):.2f} ms",
            f"{max(pages for _, pages in self.reads)}",
            f"{self.cpu_us:.1f} us",
            f"{self.machine.peak_mib():.0f} MiB",
            f"{self.machine.metric('name_index_bytes') / 2**20:.0f} MiB",
        ]
        return "| " + " | ".join(cells) + " |"


def fill(machine: Machine, events: int) -> Measurement:
    """Appends so many events, and measures the CPU time of that."""
    append(machine, events)
    cpu_us = machine.cpu_s() / events * 1e6
    machine.warm_page_cache()
    return Measurement(machine, events, cpu_us)


def read_in_turn(measurements: list[Measurement]) -> None:
    """Reads the events of random names from each list."""
    generator = random.Random(1)
    for measurement in measurements:
        # The machine may have closed the connection while the other list was filled.
        measurement.machine.connection.close()
    deadline = time.monotonic() + READING_S
    for _ in range(READS):
        for measurement in measurements:
            number = generator.randrange(measurement.events // EVENTS_PER_NAME)
            measurement.reads.append(read(measurement.machine, name_of(number)))
        if time.monotonic() > deadline:
            break


def main() -> None:
    """Prints a table with a short and a long list."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--events", type=int, default=10_000_000, help="a multiple of 100")
    events = parser.parse_args().events
    built = Path(__file__).resolve().parent.parent / "target/release/paxosd"
    paxosd = str(Path(os.environ.get("PAXOSD_BIN", built)).resolve())
    with ExitStack() as machines:
        measurements = [
            fill(machines.enter_context(running(paxosd, host)), count)
            for host, count in (("127.0.0.1", SHORT_LIST_EVENTS), ("127.0.0.2", events))
        ]
        read_in_turn(measurements)
        print("| events | read of one name | pages | CPU for each event | peak memory | index |")
        print("|---|---|---|---|---|---|")
        for measurement in measurements:
            print(measurement.row())


if __name__ == "__main__":
    main()
