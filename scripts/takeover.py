#!/usr/bin/env python3
"""Measures how long a takeover from etcd keeps clients from writing, and its peak memory.

    scripts/takeover.py [--megabytes 100] [--members 3] [--value-bytes 1024] [--signal TERM]

It fills new members of etcd with keys, stops them, and starts `paxosd etcd` with the same flags.
It needs etcd on the PATH, and a release build or another program in PAXOSD_BIN. The data is in
a temporary directory, so TMPDIR chooses the disk. etcd's files are still in the page cache when
paxosd starts, as they are in a real takeover.
"""

import argparse
import base64
import http.client
import json
import os
import platform
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

MEGABYTE = 1_000_000
KEY_BYTES = len("keys/000000000")
#: etcd's default limits for one transaction are 128 operations and 1.5 MiB.
BATCH_KEYS_MAX = 128
BATCH_BYTES_MAX = MEGABYTE
WRITERS = 4
#: The largest quota that etcd recommends.
QUOTA_BYTES = 8 << 30
WAIT_TIMEOUT_S = 600


class MeasurementError(Exception):
    """The measurement cannot go on."""


@dataclass
class Member:
    """A member of the cluster, which runs etcd first and paxosd afterwards."""

    name: str
    port: int
    peer_port: int
    folder: Path
    process: subprocess.Popen[bytes] | None = None

    def start(self, program: list[str], members: list["Member"]) -> None:
        """Starts `program` with the flags of this member."""
        cluster = ",".join(f"{member.name}={url(member.peer_port)}" for member in members)
        flags = [
            f"--name={self.name}",
            f"--listen-client-urls={url(self.port)}",
            f"--advertise-client-urls={url(self.port)}",
            f"--listen-peer-urls={url(self.peer_port)}",
            f"--initial-advertise-peer-urls={url(self.peer_port)}",
            f"--initial-cluster={cluster}",
            "--initial-cluster-token=measurement",
            f"--quota-backend-bytes={QUOTA_BYTES}",
        ]
        variables = {**os.environ, "ETCD_UNSUPPORTED_ARCH": platform.machine()}
        with (self.folder / f"{self.name}.log").open("wb") as log:
            self.process = subprocess.Popen(
                [*program, *flags], cwd=self.folder, env=variables, stdout=log, stderr=log
            )

    def stop(self, how: signal.Signals) -> None:
        """Sends a signal, and waits until the process has exited."""
        if self.process:
            self.process.send_signal(how)
            self.process.wait()
            self.process = None

    def check_runs(self) -> None:
        """Fails with the end of the log if the process has exited."""
        if self.process and self.process.poll() is not None:
            log = (self.folder / f"{self.name}.log").read_text(errors="replace")
            raise MeasurementError(f"{self.name} has exited:\n{log[-2000:]}")

    def call(self, path: str, request: dict[str, Any], timeout_s: float) -> dict[str, Any] | None:
        """Sends a request to etcd's JSON API. Returns None if the request fails."""
        try:
            with closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout_s)) as server:
                server.request("POST", f"/v3/{path}", json.dumps(request).encode())
                response = server.getresponse()
                return dict(json.load(response)) if response.status == 200 else None
        except (OSError, http.client.HTTPException):
            return None

    def has_keys(self, count: int) -> bool:
        """Returns whether a linearizable read succeeds. Fails if it finds another count."""
        request = {"key": encode(b"keys/"), "range_end": encode(b"keys0"), "count_only": True}
        response = self.call("kv/range", request, timeout_s=30)
        if response and int(response.get("count", 0)) != count:
            raise MeasurementError(f"{self.name} should have {count} keys, but reports {response}")
        return response is not None

    def peak_megabytes(self) -> float:
        """Returns the most memory that the process has had resident."""
        assert self.process
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.split("VmHWM:")[1].split()[0]) * 1024 / MEGABYTE


def url(port: int) -> str:
    """Returns the URL of a port on the loopback interface."""
    return f"http://127.0.0.1:{port}"


def encode(data: bytes) -> str:
    """Encodes a key or a value for JSON."""
    return base64.b64encode(data).decode()


def free_ports(count: int) -> list[int]:
    """Returns ports that are free, below the range that outgoing connections use."""
    ports: list[int] = []
    for port in range(9000, 10_000):
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        ports.append(port)
        if len(ports) == count:
            return ports
    raise MeasurementError("too few ports from 9000 to 9999 are free")


def wait_until(members: list[Member], what: str, is_done: Callable[[], object]) -> None:
    """Calls `is_done` until its result is true, as long as all members run."""
    deadline = time.monotonic() + WAIT_TIMEOUT_S
    while not is_done():
        for member in members:
            member.check_runs()
        if time.monotonic() > deadline:
            raise MeasurementError(f"waited {WAIT_TIMEOUT_S} s until {what}")
        time.sleep(0.01)


def wait_for_keys(members: list[Member], count: int) -> None:
    """Waits until each member serves all keys."""
    wait_until(members, "all members serve", lambda: all(it.has_keys(count) for it in members))


def fill(members: list[Member], count: int, value_bytes: int) -> None:
    """Writes `count` keys with random values."""
    batch_keys = max(1, min(BATCH_KEYS_MAX, BATCH_BYTES_MAX // (KEY_BYTES + value_bytes)))

    def put(number: int) -> dict[str, Any]:
        key, value = encode(b"keys/%09d" % number), encode(os.urandom(value_bytes))
        return {"request_put": {"key": key, "value": value}}

    def write_batch(first: int) -> None:
        batch = {"success": [put(it) for it in range(first, min(first + batch_keys, count))]}
        wait_until(members, "etcd takes a write", lambda: members[0].call("kv/txn", batch, 30))

    with ThreadPoolExecutor(WRITERS) as writers:
        list(writers.map(write_batch, range(0, count, batch_keys)))


def measure(members: list[Member], paxosd: str, options: argparse.Namespace) -> None:
    """Runs one takeover, and prints the results."""
    count = max(1, int(options.megabytes * MEGABYTE) // (KEY_BYTES + options.value_bytes))
    for member in members:
        member.start(["etcd"], members)
    fill(members, count, options.value_bytes)
    wait_for_keys(members, count)
    with ThreadPoolExecutor(len(members)) as stoppers:
        list(stoppers.map(lambda it: it.stop(signal.Signals[f"SIG{options.signal}"]), members))
    database = members[0].folder / f"{members[0].name}.etcd/member/snap/db"
    print(f"members: {len(members)}, stopped with SIG{options.signal}")
    print(f"keys: {count}, {options.megabytes:g} MB with their values")
    print(f"etcd's database: {database.stat().st_size / MEGABYTE:.0f} MB", flush=True)

    for member in members:
        member.start([paxosd, "etcd"], members)
    started = time.monotonic()
    put = {"key": encode(b"first")}
    # A client that knows all members needs only one of them, so each member gets the write.
    with ThreadPoolExecutor(len(members)) as writers:

        def write_at(member: Member) -> float:
            wait_until(members, "paxosd takes a write", lambda: member.call("kv/put", put, 1))
            return time.monotonic() - started

        seconds = list(writers.map(write_at, members))
    wait_for_keys(members, count)
    print(f"first confirmed write: {min(seconds):.2f} s after the last member's start")
    print(f"a confirmed write at every member: {max(seconds):.2f} s")
    peaks = ", ".join(f"{member.name} {member.peak_megabytes():.0f} MB" for member in members)
    print(f"peak resident memory: {peaks}")


def main() -> None:
    """Reads the options, and leaves no process and no file behind."""
    parser = argparse.ArgumentParser(description="Measures a takeover from etcd")
    parser.add_argument("--megabytes", type=float, default=100, help="of keys and values")
    parser.add_argument("--members", type=int, choices=[1, 3, 5], default=3)
    parser.add_argument("--value-bytes", type=int, default=1024)
    parser.add_argument("--signal", choices=["TERM", "KILL"], default="TERM", help="stops etcd")
    options = parser.parse_args()
    if not 0 <= options.value_bytes <= BATCH_BYTES_MAX:
        parser.error(f"--value-bytes must be from 0 to {BATCH_BYTES_MAX}")
    paxosd = shutil.which(os.environ.get("PAXOSD_BIN", "target/release/paxosd"))
    if not paxosd:
        sys.exit("error: paxosd is missing: run `cargo build --release`, or set PAXOSD_BIN")
    if not shutil.which("etcd"):
        sys.exit("error: etcd is not on the PATH (Debian: apt-get install etcd-server)")
    try:
        with tempfile.TemporaryDirectory() as folder, ExitStack() as cleanup:
            ports = free_ports(2 * options.members)
            names = [f"m{number + 1}" for number in range(options.members)]
            members = [Member(name, ports.pop(), ports.pop(), Path(folder)) for name in names]
            for member in members:
                cleanup.callback(member.stop, signal.SIGKILL)
            measure(members, str(Path(paxosd).absolute()), options)
    except MeasurementError as error:
        sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
