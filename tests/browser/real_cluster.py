"""A real cluster for the tests of the page of the keys."""

from __future__ import annotations

import base64
import json
import os
import socket
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import quote

from playwright.sync_api import Page

from conftest import Visit

#: The id of a lease that a number of JavaScript cannot hold.
LONG_ID = 2**62 + 1

RIGHTS = {
    "admin": "--may read,write",
    "team": "--may read,write --prefix team/ --read-prefix config/",
    "reader": "--may read",
}

ROLES = ["client", "proposer", "acceptor", "learner"]


@dataclass
class Store:
    """A cluster with one node of each role, and the tokens of its callers."""

    url: str
    tokens: dict[str, str]
    folder: Path
    processes: dict[str, subprocess.Popen[bytes]] = field(default_factory=dict)

    def start(self, role: str) -> None:
        """Starts a node, in a process of its own."""
        command = [os.environ["PAXOSD_BIN"], "run", "--config", "cluster.yaml", "--name", role]
        self.processes[role] = subprocess.Popen(command, cwd=self.folder)

    def kill(self, role: str) -> None:
        """Kills a node."""
        process = self.processes.pop(role)
        process.kill()
        process.wait()

    def call(self, method: str, path: str, body: object = None) -> dict[str, Any]:
        """Makes a call that must succeed."""
        data = body if isinstance(body, bytes | None) else json.dumps(body).encode()
        headers = {"Content-Type": "application/json"}
        if self.tokens:
            headers["Authorization"] = f"Bearer {self.tokens['admin']}"
        request = urllib.request.Request(f"{self.url}{path}", data, headers, method=method)
        for _ in range(300):
            try:
                with urllib.request.urlopen(request) as answer:
                    return dict(json.load(answer))
            except urllib.error.URLError as error:
                # The cluster may still be starting. Then nothing was applied.
                if isinstance(error, urllib.error.HTTPError) and error.code != 503:
                    raise
                time.sleep(0.1)
        raise AssertionError(f"the cluster does not serve {method} {path}")

    def put(self, key: str | bytes, value: str | bytes, lease: int = 0) -> None:
        """Writes a key."""
        data = value.encode() if isinstance(value, str) else value
        query = f"?lease={lease}" if lease else ""
        self.call("PUT", f"keys/{quote(key, safe='')}{query}", data)

    def entry(self, key: str | bytes) -> dict[str, Any] | None:
        """A key with its revisions, or None if it does not exist."""
        name = key.encode() if isinstance(key, str) else key
        keys = self.call("GET", f"keys?limit=1&prefix={quote(name, safe='')}")["keys"]
        return next((it for it in keys if bytes_of(it, "key") == name), None)

    def value(self, key: str | bytes) -> bytes | None:
        """The value of a key, or None if it does not exist."""
        entry = self.entry(key)
        return None if entry is None else bytes_of(entry, "value")

    def open(self, visit: Visit, place: str = "", caller: str = "admin", **how: object) -> Page:
        """Opens the page of the keys."""
        token = self.tokens[caller] if self.tokens else ""
        return visit(f"{self.url}page/keys.html#{place}", token=token, **how)


def free_ports(count: int) -> list[int]:
    """Ports at which nobody listens."""
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [it.getsockname()[1] for it in sockets]
    for it in sockets:
        it.close()
    return ports


def bytes_of(entry: dict[str, Any], name: str) -> bytes:
    """A field that a node sends as text or in base64."""
    if name in entry:
        return str(entry[name]).encode()
    return base64.b64decode(entry[f"{name}_base64"])


@contextmanager
def running(folder: Path, has_tokens: bool = True) -> Iterator[Store]:
    """Runs a cluster in `folder`."""

    def token(line: str) -> str:
        command = [os.environ["PAXOSD_BIN"], "token", *line.split()]
        return subprocess.check_output(command, cwd=folder, text=True).strip()

    ports = free_ports(8)
    nodes = [
        {"name": role, "id": at + 1, "role": role, "host": "127.0.0.1"}
        | {"api_port": ports[at], "monitor_port": ports[at + 4]}
        for at, role in enumerate(ROLES)
    ]
    config: dict[str, object] = {"nodes": nodes}
    tokens = {}
    if has_tokens:
        (folder / "node.key").write_text(token(""))
        tokens = {name: token(f"{name} --file tokens.yaml {may}") for name, may in RIGHTS.items()}
        config["api"] = {"tokens_file": "tokens.yaml", "node_key_file": "node.key"}
    (folder / "cluster.yaml").write_text(json.dumps(config))
    store = Store(f"http://127.0.0.1:{ports[0]}/", tokens, folder)
    try:
        for role in ROLES:
            store.start(role)
        yield store
    finally:
        for role in list(store.processes):
            store.kill(role)
