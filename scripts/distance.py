#!/usr/bin/env python3
"""Measures one client's writes when packets between three machines take a millisecond.

    scripts/distance.py [--delay-ms 1] [--writes 500] [--rounds 5] [--value-bytes 128]

Each machine is a network namespace. This program carries their packets and holds each one back, so
the kernel needs no module for delays. The client runs on each machine in turn. It needs root,
iproute2, ping, etcd, and a release build or another program in PAXOSD_BIN.
"""

from __future__ import annotations

import argparse
import fcntl
import json
import os
import select
import statistics
import struct
import subprocess
import sys
import tempfile
import threading
import time
from collections import defaultdict, deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

PAXOSD = os.environ.get("PAXOSD_BIN", "target/release/paxosd")
MACHINES = (1, 2, 3)
NETWORK = "198.18.78."

#: From linux/if_tun.h: create a device that carries bare IP packets.
TUNSETIFF, IFF_TUN_NO_PI = 0x400454CA, 0x1001

#: Where an IPv4 packet has the last byte of its destination.
DESTINATION = 19


def namespace(machine: int) -> str:
    """The name of a machine's namespace, and of its device."""
    return f"px{os.getpid()}m{machine}"


def on(machine: int, *command: str) -> list[str]:
    """The command that runs `command` on a machine."""
    return ["ip", "netns", "exec", namespace(machine), *command]


def output(command: list[str]) -> str:
    """What a command prints. It must succeed."""
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def make_machine(machine: int, cleanup: ExitStack) -> int:
    """Returns the file through which the packets of the machine come and go."""
    name = namespace(machine)
    output(["ip", "netns", "add", name])
    cleanup.callback(output, ["ip", "netns", "delete", name])
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN_NO_PI))
    output(["ip", "link", "set", name, "netns", name])
    output(on(machine, "ip", "address", "add", f"{NETWORK}{machine}/24", "dev", name))
    for link in ("lo", name):
        output(on(machine, "ip", "link", "set", link, "up"))
    return device


def carry(devices: dict[int, int], delay_s: float) -> None:
    """Passes each packet to its machine after the delay, until the machines are gone."""
    waiting = deque[tuple[float, int, bytes]]()
    try:
        while True:
            patience = max(waiting[0][0] - time.monotonic(), 0) if waiting else None
            for device in select.select(list(devices.values()), [], [], patience)[0]:
                packet = os.read(device, 1 << 16)
                if packet[0] >> 4 == 4 and packet[DESTINATION] in devices:
                    due = time.monotonic() + delay_s
                    waiting.append((due, devices[packet[DESTINATION]], packet))
            while waiting and waiting[0][0] <= time.monotonic():
                os.write(*waiting.popleft()[1:])
    except OSError:
        return


def server(system: str, machine: int, data: Path) -> list[str]:
    """The command for the process of a machine. Its clients call port 6001."""
    host = f"{NETWORK}{machine}"
    if system == "paxosd":
        text = (Path(__file__).parent.parent / "packaging/cluster.yaml").read_text()
        config = data / f"{machine}.yaml"
        config.write_text(text.replace("machine", NETWORK).replace("/var/lib/paxosd", str(data)))
        return [PAXOSD, "run", "--config", str(config), "--host", host]
    members = ",".join(f"{other}=http://{NETWORK}{other}:2380" for other in MACHINES)
    return [
        "etcd",
        f"--name={machine}",
        f"--data-dir={data}/{machine}",
        f"--initial-cluster={members}",
        *(f"--{what}-client-urls=http://{host}:6001" for what in ("listen", "advertise")),
        *(f"--{what}-peer-urls=http://{host}:2380" for what in ("listen", "initial-advertise")),
    ]


@contextmanager
def cluster(system: str) -> Iterator[None]:
    """Runs three new processes."""
    with tempfile.TemporaryDirectory() as data, ExitStack() as cleanup:
        for machine in MACHINES:
            command = on(machine, *server(system, machine, Path(data)))
            process = cleanup.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL))
            cleanup.callback(process.kill)
        yield


def latency_ms(machine: int, writes: int, value_bytes: int) -> float:
    """The median time of a write by one client on a machine, once the cluster takes all of them."""
    load = ["write", "--api", "etcd-json", "--clients", "1", "--requests", str(writes)]
    load += ["--value-bytes", str(value_bytes)]
    target = ["--url", f"{NETWORK}{machine}:6001", "--output", "json"]
    for _ in range(20):
        done = subprocess.run(on(machine, PAXOSD, "bench", *load, *target), capture_output=True)
        if done.returncode == 0 and not (seen := json.loads(done.stdout)["writes"])["failed"]:
            return float(seen["latency_us"]["p50"]) / 1000
    sys.exit(f"machine {machine} takes no writes: {done.stderr.decode()}")


def main() -> None:
    """Measures, and prints a table."""
    parser = argparse.ArgumentParser(description="Measures writes between distant machines")
    parser.add_argument("--delay-ms", type=float, default=1)
    parser.add_argument("--writes", type=int, default=500)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--value-bytes", type=int, default=128)
    options = parser.parse_args()
    # The kernel would let each sleep last 50 microseconds longer.
    Path("/proc/self/timerslack_ns").write_text("1")
    rounds = defaultdict[str, list[list[float]]](list)
    with ExitStack() as cleanup:
        devices = {machine: make_machine(machine, cleanup) for machine in MACHINES}
        threading.Thread(target=carry, args=(devices, options.delay_ms / 1000), daemon=True).start()
        print(output(on(1, "ping", "-q", "-c200", "-i0.005", f"{NETWORK}2")).splitlines()[-1])
        for system in ["paxosd", "etcd"] * options.rounds:
            with cluster(system):
                times = (latency_ms(it, options.writes, options.value_bytes) for it in MACHINES)
                rounds[system].append(sorted(times))
    print("| system | fastest machine | second | third |\n|---|---|---|---|")
    for system, seen in rounds.items():
        medians = (f"{statistics.median(place):.2f} ms" for place in zip(*seen, strict=True))
        print(f"| {system} | {' | '.join(medians)} |")


if __name__ == "__main__":
    main()
