#!/usr/bin/env python3
"""Measures what many keys cost: memory, restarts, and how soon a new learner serves.

    scripts/keys.py [--keys 1000000] [--value-bytes 128] [--overwrite-s 60]

It fills a local cluster with keys of 32 bytes, so the ports of `paxosd dev` must be free. Then it
kills and restarts a learner, gives another one an empty directory, and overwrites keys without
pause. It needs a release build, or another program in PAXOSD_BIN.
"""

from __future__ import annotations

import argparse
import http.client
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

from steady import CLIENT_PORT, cluster

#: Keys in one transaction. etcd allows no more either.
BATCH = 128
WRITERS = 8
SAMPLES = 10
LEARNERS = {"learner1": 5001, "learner2": 5002}


def key(number: int) -> str:
    """A key of 32 bytes."""
    return f"/keys/of/some/service/{number:010}"


class Writer:
    """Writes keys over one connection."""

    def __init__(self, value: str) -> None:
        self.connection = http.client.HTTPConnection("127.0.0.1", CLIENT_PORT, timeout=60)
        self.value = value

    def put(self, numbers: list[int]) -> None:
        """Writes these keys in one transaction."""
        puts = [{"put": {"key": key(number), "value": self.value}} for number in numbers]
        body = json.dumps({"then": puts})
        self.connection.request("POST", "/txn", body, {"content-type": "application/json"})
        answer = self.connection.getresponse()
        text = answer.read().decode()
        if answer.status != http.HTTPStatus.OK:
            raise RuntimeError(text)


def memory(data: Path, node: str, field: str) -> float:
    """`VmRSS` or `VmHWM` (the peak) of a node, in MiB."""
    pid = (data / "run" / f"{node}.pid").read_text().strip()
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return int(next(line for line in lines if line.startswith(field)).split()[1]) / 1024


def disk(directory: Path) -> int:
    """The size of a directory in MiB. Files may vanish meanwhile."""
    return int(subprocess.run(["du", "-sm", directory], capture_output=True).stdout.split()[0])


def fill(count: int, value: str) -> float:
    """Writes all keys. Returns how long that took."""
    failures = list[str]()

    def write(first: int) -> None:
        writer = Writer(value)
        try:
            for begin in range(first * BATCH, count, WRITERS * BATCH):
                writer.put(list(range(begin, min(begin + BATCH, count))))
        except (OSError, RuntimeError) as error:
            failures.append(str(error))

    begun = time.monotonic()
    run([threading.Thread(target=write, args=(number,)) for number in range(WRITERS)])
    if failures:
        sys.exit(f"a write failed: {failures[0]}")
    return time.monotonic() - begun


def overwrite(count: int, value: str, seconds: float) -> int:
    """Writes random keys again. Returns how many."""
    until, written = time.monotonic() + seconds, list[int]()

    def write() -> None:
        writer = Writer(value)
        while time.monotonic() < until:
            writer.put(random.sample(range(count), BATCH))
            written.append(BATCH)

    run([threading.Thread(target=write) for _ in range(WRITERS)])
    return sum(written)


def run(threads: list[threading.Thread]) -> None:
    """Runs all to their ends."""
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


def serves(node: str, number: int) -> bool:
    """Whether a learner answers a linearizable read of a key."""
    connection = http.client.HTTPConnection("127.0.0.1", LEARNERS[node], timeout=10)
    try:
        connection.request("GET", f"/keys/{key(number)}")
        answer = connection.getresponse()
        answer.read()
    except OSError:
        return False
    return answer.status == http.HTTPStatus.OK


def start(paxosd: str, data: Path, node: str, last: int) -> float:
    """Starts a learner. Returns how long it takes until it serves the last key."""
    begun = time.monotonic()
    subprocess.run([paxosd, "dev", "start", node, "--data", data], check=True, capture_output=True)
    while not serves(node, last):
        if time.monotonic() - begun > 120:
            sys.exit(f"{node} does not serve after two minutes")
        time.sleep(0.01)
    return time.monotonic() - begun


def main() -> None:
    """Measures, and prints a table."""
    parser = argparse.ArgumentParser(description="Measures what many keys cost")
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--value-bytes", type=int, default=128)
    parser.add_argument("--overwrite-s", type=float, default=60)
    options = parser.parse_args()
    paxosd = os.environ.get("PAXOSD_BIN", "target/release/paxosd")
    last, value = options.keys - 1, "x" * options.value_bytes

    def kill(node: str) -> None:
        arguments = [paxosd, "dev", "kill", node, "--data", str(data)]
        subprocess.run(arguments, check=True, capture_output=True)

    with tempfile.TemporaryDirectory() as directory:
        data = Path(directory)
        with cluster(paxosd, data, 100_000):
            took = fill(options.keys, value)
            print(f"{options.keys} keys written in {took:.0f} s")
            peak = max(memory(data, node, "VmHWM") for node in LEARNERS)
            print(f"peak memory of a learner: {peak:.0f} MiB")
            kill("learner1")
            took = start(paxosd, data, "learner1", last)
            peak = memory(data, "learner1", "VmHWM")
            print(f"a learner that was killed serves after {took:.2f} s, with {peak:.0f} MiB")
            kill("learner2")
            shutil.rmtree(data / "learner2")
            took = start(paxosd, data, "learner2", last)
            peak = memory(data, "learner2", "VmHWM")
            print(f"a new learner serves after {took:.2f} s, with {peak:.0f} MiB")
            count = 0
            for _ in range(SAMPLES):
                count += overwrite(options.keys, value, options.overwrite_s / SAMPLES)
                now = max(memory(data, node, "VmRSS") for node in LEARNERS)
                used = disk(data / "learner1")
                print(f"{count} keys overwritten: {now:.0f} MiB of memory, {used} MiB on disk")
            kill("learner1")
            took = start(paxosd, data, "learner1", last)
            print(f"a learner that was killed after that serves after {took:.2f} s")


if __name__ == "__main__":
    main()
