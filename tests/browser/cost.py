"""Measures how much more processor time a write needs while pages are open.

    tests/browser/cost.py PAXOSD [--pages 10] [--nodes 1] [--pairs 10]

It starts a local cluster, so the ports of `paxosd dev` must be free. It writes for five
seconds without pages, then with them, and so on, and compares each load with the two beside it. The
time is that of all ten nodes.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import statistics
import subprocess
import tempfile
import threading
import time
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

#: The monitor ports of the nodes that serve the pages, the busiest first.
PORTS = [8009, 8007, 8004, 8001, 8010, 8008, 8005, 8002, 8006, 8003]

#: Microseconds of one tick of the kernel.
TICK_US = 1_000_000 / os.sysconf("SC_CLK_TCK")

#: A node goes on collecting events for 5 s after the last page has closed.
LINGER_S = 6


@contextmanager
def cluster(paxosd: str) -> Iterator[list[int]]:
    """Runs a cluster, and tells the process ids of its nodes."""
    with tempfile.TemporaryDirectory() as data:
        dev = subprocess.Popen([paxosd, "dev", "--data", data], stdout=subprocess.PIPE, text=True)
        assert dev.stdout
        try:
            assert any("http://127.0.0.1" in line for line in dev.stdout), "the cluster is not up"
            children = Path(f"/proc/{dev.pid}/task").glob("*/children")
            yield [int(pid) for of_thread in children for pid in of_thread.read_text().split()]
        finally:
            dev.send_signal(signal.SIGINT)
            dev.communicate(timeout=30)


@contextmanager
def page(port: int) -> Iterator[None]:
    """Reads the stream that an open page reads."""
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/cluster/events") as stream:
        is_over = threading.Event()

        def read() -> None:
            while not is_over.is_set() and stream.readline():
                pass

        reader = threading.Thread(target=read)
        reader.start()
        yield
        is_over.set()
        reader.join()


def ticks(nodes: list[int]) -> int:
    """The processor time of all nodes so far, in ticks."""
    stats = [Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split() for pid in nodes]
    return sum(int(stat[11]) + int(stat[12]) for stat in stats)


def time_per_write(paxosd: str, nodes: list[int]) -> float:
    """Writes as fast as possible for five seconds. Returns microseconds of processor time."""
    before = ticks(nodes)
    command = [paxosd, "bench", "write", "--append-to-list", "--output=json"]
    command += ["--seconds=5", "--warmup-seconds=0"]
    report = json.loads(subprocess.run(command, check=True, capture_output=True).stdout)
    return (ticks(nodes) - before) * TICK_US / int(report["writes"]["granted"])


def main() -> None:
    """Prints the ratio of each comparison, and the median."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("paxosd")
    parser.add_argument("--pages", type=int, default=10)
    parser.add_argument("--nodes", type=int, default=1, help="how many nodes serve the pages")
    parser.add_argument("--pairs", type=int, default=10)
    options = parser.parse_args()

    def watched(nodes: list[int]) -> float:
        with ExitStack() as pages:
            for number in range(options.pages):
                pages.enter_context(page(PORTS[number % options.nodes]))
            time.sleep(1)
            cost = time_per_write(options.paxosd, nodes)
        time.sleep(LINGER_S)
        return cost

    ratios = []
    with cluster(options.paxosd) as nodes:
        time_per_write(options.paxosd, nodes)
        before = time_per_write(options.paxosd, nodes)
        for _ in range(options.pairs):
            cost = watched(nodes)
            after = time_per_write(options.paxosd, nodes)
            # The machine may become busier or less busy meanwhile.
            without = (before + after) / 2
            ratios.append(cost / without)
            print(f"{without:.1f} us a write, with pages {cost:.1f} us: {ratios[-1]:.3f}")
            before = after
    print(f"median {statistics.median(ratios):.3f} ({min(ratios):.3f} to {max(ratios):.3f})")


if __name__ == "__main__":
    main()
