#!/usr/bin/env python3
"""Shows that the memory and the disks of a cluster stop growing while clients write.

    scripts/steady.py [--minutes 30] [--rate 500] [--key-rate 300] [--keep 100000]

It starts a local cluster whose learners keep only the newest values, so the ports of `paxosd dev`
must be free. Clients add values to the list at a steady rate, and overwrite a thousand keys. The
learners remember 100,000 changes of keys, so a run must be long enough for more. It needs a release
build, or another program in PAXOSD_BIN.
"""

from __future__ import annotations

import argparse
import http.client
import os
import random
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

ROLES = ["proposer", "acceptor", "learner", "client"]

#: Samples of the whole run.
SAMPLES = 20

#: How much larger the last quarter of the run may be than the two before it: a factor, and MiB on
#: top of that. Disks grow and shrink by whole files. In a run of three minutes, this finds a leak
#: of about 1 GiB an hour.
GROWTH_MAX = {"memory": (1.1, 10), "disk": (1.1, 16)}

#: How long the cluster may take to start.
START_S = 60

CLIENT_PORT = 6001
KEYS = 1000
KEY_WRITERS = 8


@dataclass
class Sample:
    """The largest node of each role, in MiB."""

    seconds: float
    memory: dict[str, float]
    disk: dict[str, float]

    def row(self) -> str:
        """A line of the table."""
        cells = [f"{self.seconds / 60:.1f}"]
        cells += [f"{self.memory[role]:.0f}" for role in ROLES]
        cells += [f"{self.disk[role]:.0f}" for role in ("acceptor", "learner")]
        return "| " + " | ".join(cells) + " |"


@contextmanager
def cluster(paxosd: str, data: Path, keep: int) -> Iterator[None]:
    """Runs ten nodes that keep so many values."""
    environment = os.environ | {
        "PAXOSD__LEARNER__RETAIN_VALUES": str(keep),
        # Otherwise the history would grow for a quarter of an hour.
        "PAXOSD__KEYS__HISTORY_MINUTES": "0",
    }
    arguments = [paxosd, "dev", "--data", str(data)]
    dev = subprocess.Popen(arguments, stdout=subprocess.DEVNULL, env=environment)
    try:
        deadline = time.monotonic() + START_S
        # All nodes must know keys before one can be written.
        while put_key(http.client.HTTPConnection("127.0.0.1", CLIENT_PORT), "first") is not None:
            if dev.poll() is not None or time.monotonic() > deadline:
                sys.exit("the cluster did not start; another one may use its ports")
            time.sleep(0.2)
        yield
    finally:
        dev.send_signal(signal.SIGINT)
        dev.wait(timeout=30)


def put_key(connection: http.client.HTTPConnection, key: str) -> str | None:
    """Writes a key. Returns why it failed, if it did."""
    try:
        connection.request("PUT", f"/keys/steady/{key}", body=b"x" * 128)
        answer = connection.getresponse()
        body = answer.read().decode()
    except OSError as error:
        return str(error)
    return None if answer.status == http.HTTPStatus.OK else body


def overwrite_keys(rate: float, stop: threading.Event, failures: list[str]) -> None:
    """Writes a random key after the other, so many a second."""
    connection = http.client.HTTPConnection("127.0.0.1", CLIENT_PORT, timeout=30)
    begun, written = time.monotonic(), 0
    while not stop.wait(max(0.0, begun + written / rate - time.monotonic())):
        failure = put_key(connection, str(random.randrange(KEYS)))
        if failure is not None:
            failures.append(failure)
            return
        written += 1


def sample(data: Path, seconds: float) -> Sample:
    """Measures all nodes now."""
    memory = dict.fromkeys(ROLES, 0.0)
    disk = dict.fromkeys(ROLES, 0.0)
    for file in (data / "run").glob("*.pid"):
        role = file.stem.rstrip("0123456789")
        if role not in ROLES:
            continue
        status = Path(f"/proc/{file.read_text().strip()}/status").read_text()
        resident = next(line for line in status.splitlines() if line.startswith("VmRSS"))
        memory[role] = max(memory[role], int(resident.split()[1]) / 1024)
        used = subprocess.run(
            ["du", "-sk", str(data / file.stem)], capture_output=True, text=True, check=False
        )
        if used.stdout:
            disk[role] = max(disk[role], int(used.stdout.split()[0]) / 1024)
    return Sample(seconds, memory, disk)


def grown(samples: list[Sample]) -> list[str]:
    """What was larger in the last quarter of the run than in the two before it.

    It compares medians: a busy machine delays the trimming for some seconds, which is no growth.
    """
    quarter = len(samples) // 4
    before, last = samples[quarter:-quarter], samples[-quarter:]
    found = []
    for what, (factor, mib) in GROWTH_MAX.items():
        for role in ROLES:
            usual = statistics.median(getattr(it, what)[role] for it in before)
            now = statistics.median(getattr(it, what)[role] for it in last)
            if now > factor * usual + mib:
                found.append(f"{what} of the {role}s: {usual:.0f} MiB, then {now:.0f} MiB")
    return found


def main() -> None:
    """Runs the load, and prints a table."""
    parser = argparse.ArgumentParser(description="Shows that a cluster under load stops growing")
    parser.add_argument("--minutes", type=float, default=30)
    parser.add_argument("--rate", type=int, default=500, help="values a second")
    parser.add_argument("--value-bytes", type=int, default=128)
    parser.add_argument("--key-rate", type=int, default=300, help="writes of keys a second")
    parser.add_argument("--keep", type=int, default=100_000, help="values that learners keep")
    options = parser.parse_args()
    paxosd = os.environ.get("PAXOSD_BIN", "target/release/paxosd")
    seconds = options.minutes * 60
    with tempfile.TemporaryDirectory() as directory:
        data = Path(directory)
        with cluster(paxosd, data, options.keep):
            config = str(data / "cluster.dev.yaml")
            load = [paxosd, "bench", "write", "--rate", str(options.rate), "--config", config]
            load += ["--seconds", str(round(seconds)), "--warmup-seconds", "0"]
            load += ["--value-bytes", str(options.value_bytes), "--append-to-list"]
            bench = subprocess.Popen(load, stdout=subprocess.PIPE, text=True)
            stop, failures = threading.Event(), list[str]()
            rate = options.key_rate / KEY_WRITERS
            writers = [
                threading.Thread(target=overwrite_keys, args=(rate, stop, failures), daemon=True)
                for _ in range(KEY_WRITERS)
            ]
            for writer in writers:
                writer.start()
            print("| minute | " + " | ".join(ROLES) + " | disk: acceptor | learner |")
            print("|---|" + "---|" * (len(ROLES) + 2))
            begun, samples = time.monotonic(), list[Sample]()
            for number in range(1, SAMPLES + 1):
                time.sleep(max(0.0, begun + number * seconds / SAMPLES - time.monotonic()))
                samples.append(sample(data, time.monotonic() - begun))
                print(samples[-1].row(), flush=True)
            stop.set()
            for writer in writers:
                writer.join()
            print(bench.communicate(timeout=60)[0])
    if failures or bench.returncode != 0:
        sys.exit(f"a write failed: {failures}")
    if larger := grown(samples):
        sys.exit("it still grows: " + "; ".join(larger))


if __name__ == "__main__":
    main()
