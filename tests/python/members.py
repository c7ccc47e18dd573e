"""Three members with etcd's flags, and what an operator or an accident does to them.

It needs root, and a network of its own.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import time
import urllib.request
from collections.abc import Callable
from contextlib import suppress
from http.client import HTTPException
from pathlib import Path
from typing import Any

PAXOSD = os.environ["PAXOSD_BIN"]

#: How long things may take that should take seconds.
PATIENCE_S = 90

HOSTS = ["127.0.1.1", "127.0.1.2", "127.0.1.3"]
ENDPOINTS = [f"{host}:2379" for host in HOSTS]
BEGIN = time.monotonic()


def wait_until(what: str, is_done: Callable[[], object]) -> float:
    """Returns how many seconds it took."""
    begin = time.monotonic()
    while not is_done():
        if time.monotonic() - begin > PATIENCE_S:
            raise TimeoutError(f"not after {PATIENCE_S} s: {what}")
        time.sleep(0.1)
    return time.monotonic() - begin


def say(text: str) -> None:
    """Prints a line with the time."""
    print(f"{time.monotonic() - BEGIN:6.1f} s  {text}", flush=True)


def call(url: str, body: object = None, headers: dict[str, str] | None = None) -> dict[str, Any]:
    """The JSON of a successful response, or else an empty object."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"http://{url}", data, headers or {})
    with (
        suppress(OSError, ValueError, HTTPException),
        urllib.request.urlopen(request, timeout=30) as it,
    ):
        return dict(json.load(it))
    return {}


def etcdctl(hosts: list[str], *arguments: str) -> None:
    """Repeats a command until it succeeds."""
    command = ["etcdctl", "--endpoints", ",".join(f"{it}:2379" for it in hosts), *arguments]
    wait_until(str(command), lambda: subprocess.run(command, capture_output=True).returncode == 0)


class Members:
    """Each is named after its host."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        for host in HOSTS:
            self.start(host, "new")
        etcdctl(HOSTS, "endpoint", "health")

    def start(self, host: str, state: str = "existing") -> None:
        """Each has a group id of its own, by which `cut_off` knows its packets."""
        client, peer = f"http://{host}:2379", f"http://{host}:2380"
        flags = f"""etcd --name {host} --data-dir {host} --initial-cluster-state {state}
            --initial-cluster {",".join(f"{it}=http://{it}:2380" for it in HOSTS)}
            --listen-client-urls {client} --advertise-client-urls {client}
            --listen-peer-urls {peer} --initial-advertise-peer-urls {peer}"""
        with (self.directory / f"{host}.log").open("ab") as log:
            self.running[host] = subprocess.Popen(
                [PAXOSD, *flags.split()], cwd=self.directory, stderr=log, group=group_of(host)
            )

    def kill(self, host: str) -> None:
        """As if its machine had lost power."""
        process = self.running.pop(host)
        process.kill()
        process.wait()

    def close(self) -> None:
        """Kills all."""
        for host in list(self.running):
            self.kill(host)

    def remove(self, host: str) -> None:
        """Removes a member, which keeps running."""
        member = int(status_of(host)["header"]["member_id"])
        etcdctl(others(host), "member", "remove", f"{member:x}")

    def add_in_place_of(self, host: str) -> None:
        """An empty member takes the address of a removed one."""
        self.kill(host)
        shutil.rmtree(self.directory / host)
        etcdctl(others(host), "member", "add", host, "--peer-urls", f"http://{host}:2380")
        self.start(host)
        etcdctl(HOSTS, "endpoint", "health")


def leading_host() -> str:
    """The host of the leader."""
    etcdctl(HOSTS, "endpoint", "health")
    hosts = {status_of(host)["header"]["member_id"]: host for host in HOSTS}
    return hosts[status_of(HOSTS[0])["leader"]]


def cut_off(host: str) -> None:
    """Its callers still reach the member, and the other members do not."""
    rules = f"""table inet cut {{ chain out {{ type filter hook output priority 0;
        meta skgid {group_of(host)} tcp dport 2380 drop;
        ip daddr {host} tcp dport 2380 drop; ip saddr {host} tcp sport 2380 drop; }}; }}\n"""
    subprocess.run(["nft", "-f", "-"], input=rules, text=True, check=True)


def status_of(host: str) -> dict[str, Any]:
    """What `etcdctl endpoint status` shows."""
    return call(f"{host}:2379/v3/maintenance/status", {})


def others(host: str) -> list[str]:
    """The hosts of the other members."""
    return [it for it in HOSTS if it != host]


def group_of(host: str) -> int:
    """A group that nobody else has."""
    return 60000 + HOSTS.index(host)
