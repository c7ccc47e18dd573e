"""A stand-in for a cluster: it serves the live page, with states that are hard to cause.

Run it alone to work on the page without building paxosd, then open http://127.0.0.1:8100/:

    python3 tests/browser/fake_cluster.py --port 8100
"""

from __future__ import annotations

import argparse
import json
import queue
import threading
import time
from collections import deque
from collections.abc import Iterator
from datetime import UTC, datetime
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

PAGE = Path(__file__).resolve().parents[2] / "crates/api/src/page"
TYPES = {".html": "text/html; charset=utf-8", ".js": "text/javascript", ".css": "text/css"}
POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; "
    "img-src 'self' data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
)

Json = dict[str, Any]

#: How many nodes of each role there are in the local cluster, in the order of ids.
LOCAL = {"proposer": 3, "acceptor": 3, "learner": 2, "client": 2}
WORKS = {"proposer": "follower", "acceptor": "voting", "learner": "learning", "client": "serving"}


def rfc3339(at: float) -> str:
    """The time `at`, in seconds since 1970, as events have it."""
    return datetime.fromtimestamp(at, UTC).isoformat(timespec="milliseconds")[:-6] + "Z"


class Cluster:
    """The state of a cluster that exists only here."""

    def __init__(self, roles: dict[str, int] | None = None) -> None:
        self.lock = threading.RLock()
        self.events: deque[Json] = deque(maxlen=2000)
        self.listeners: list[queue.Queue[Json]] = []
        self.findings: list[Json] = []
        self.values: list[Json] = []
        self.machines: list[Json] = []
        self.rates: Json = {"writes_per_s": None, "reads_per_s": None}
        self.controls = True
        self.lists: dict[str, dict[str, int]] = {}
        self.send: str | None = "send"
        self.seq = 0
        self.slot = 2
        self.ballot = 0
        self.nodes: list[Json] = []
        for role, count in (roles or LOCAL).items():
            for number in range(1, count + 1):
                self.nodes.append(self._node(len(self.nodes) + 1, f"{role}{number}", role))
        self.elect()

    def _node(self, node_id: int, name: str, role: str) -> Json:
        return {
            "name": name,
            "id": node_id,
            "role": role,
            "api": f"http://127.0.0.1:{3000 + node_id}",
            "monitor": f"http://127.0.0.1:{8000 + node_id}",
            "healthy": True,
            "state": WORKS[role],
            "reason": None,
            "version": "0.1.0",
            "slot": None if role == "client" else 2,
            "trimmed_slot": 0 if role == "acceptor" else None,
            "delivered_index": 0 if role == "learner" else None,
            "in_flight": 0 if role == "client" else None,
            "sync_ms": 1.2 + node_id / 10 if role == "acceptor" else None,
        }

    def well(self, role: str) -> list[Json]:
        """The healthy nodes of `role`."""
        return [node for node in self.nodes if node["role"] == role and node["healthy"]]

    @property
    def leader(self) -> Json | None:
        """The node that leads."""
        return next((node for node in self.nodes if node["state"] == "leader"), None)

    def tell(self, node: Json, kind: str, text: str, after_ms: float = 0, **more: object) -> None:
        """Adds an event of `node`, and sends it to everybody who listens."""
        self.seq += 1
        event = {
            "node": node["name"],
            "node_id": node["id"],
            "role": node["role"],
            "seq": self.seq,
            "at": rfc3339(time.time() + after_ms / 1000),
            "kind": kind,
            "ballot": None,
            "slot": None,
            "peer": None,
            "text": text,
            **more,
        }
        self.events.append(event)
        for listener in self.listeners:
            listener.put(event)

    def elect(self) -> None:
        """Lets a healthy proposer become the leader, if there is none."""
        with self.lock:
            proposers = self.well("proposer")
            if self.leader or not proposers:
                return
            node = proposers[self.seq % len(proposers)]
            self.ballot = int(time.time() * 1000) * 100 + int(node["id"])
            self.tell(node, "prepare", "starts an election", ballot=self.ballot)
            for acceptor in self.well("acceptor"):
                text = f"promises ballot {self.ballot} to {node['name']}"
                self.tell(acceptor, "promise", text, 2, ballot=self.ballot, peer=node["id"])
            node["state"] = "leader"
            text = f"is the leader now, with ballot {self.ballot}"
            self.tell(node, "elected", text, 3, ballot=self.ballot, slot=self.slot)

    def write(self, value: object) -> Json:
        """Writes a value, with all events on its way."""
        with self.lock:
            leader, learners = self.leader, self.well("learner")
            assert leader is not None
            self.slot += 1
            at = {"ballot": self.ballot, "slot": self.slot}
            index = len(self.values) + 1
            text = json.dumps(value, ensure_ascii=False)
            self.tell(leader, "propose", f"proposes {len(text)} bytes in slot {self.slot}", **at)
            for acceptor in self.well("acceptor"):
                after = 1 + acceptor["sync_ms"]
                self.tell(acceptor, "accept", f"accepts slot {self.slot}", after, **at)
                acceptor["slot"] = self.slot
            self.tell(leader, "chosen", f"slot {self.slot} is chosen", 3, **at)
            for learner in learners:
                self.tell(learner, "learn", f"learns slot {self.slot}", 3, **at)
                told = f"delivers slot {self.slot}, through index {index}"
                self.tell(learner, "deliver", told, 3, index=index, **at)
                learner.update(slot=self.slot, delivered_index=index)
            client = self.well("client")[0]
            self.tell(client, "answer", f"answers the callers of slot {self.slot}", 4, **at)
            self.values.append(
                {
                    "index": index,
                    "slot": self.slot,
                    "text": text[:200],
                    "bytes": len(text.encode()),
                    "request_id": f"fake-{index}",
                    "client_id": client["id"],
                    "timestamp": rfc3339(time.time()),
                }
            )
            return {"ok": True, "status": "value sent", "slot": self.slot, "index": index}

    def act(self, name: str, act: str) -> None:
        """Kills, pauses, resumes or starts a node, and says what is wrong then."""
        with self.lock:
            node = next(node for node in self.nodes if node["name"] == name)
            stops = {"kill": "down", "stop": "down", "pause": "paused"}
            node["state"] = stops.get(act, WORKS[node["role"]])
            node["healthy"] = act not in stops
            gone = [node["name"] for node in self.nodes if not node["healthy"]]
            verb = "does" if len(gone) == 1 else "do"
            text = f"{' and '.join(gone)} {verb} not answer."
            found = {"kind": "node_down", "severity": "warning", "nodes": gone, "text": text}
            self.findings = [{**found, "advice": f"Start {' and '.join(gone)}."}] if gone else []
            self.elect()

    def document(self) -> Json:
        """What `GET /cluster` answers."""
        with self.lock:
            leader = self.leader
            acceptors = [node for node in self.nodes if node["role"] == "acceptor"]
            have = self.well("acceptor")
            named = leader and {
                "id": leader["id"],
                "name": leader["name"],
                "proposal_number": self.ballot,
            }
            return {
                **({"machines": self.machines} if self.machines else {}),
                "ok": True,
                "cluster": "paxos",
                "epoch": "180e81d563c5bc3a",
                "at": rfc3339(time.time()),
                "asked": "client1",
                "can_write": self.send is not None,
                "send": self.send,
                "leader": named,
                "quorum": {
                    "need": len(acceptors) // 2 + 1,
                    "have": len(have),
                    "missing": [node["name"] for node in acceptors if node not in have],
                },
                "rates": self.rates,
                "nodes": [dict(node) for node in self.nodes],
                "values": self.values[-10:],
                "findings": self.findings,
                "controls": self.controls,
                "lists": self.lists,
            }

    def stream(self) -> Iterator[tuple[str, Json]]:
        """What `GET /cluster/events` sends: recent events, then new ones, and the state."""
        mine: queue.Queue[Json] = queue.Queue()
        with self.lock:
            recent = list(self.events)[-200:]
            self.listeners.append(mine)
        try:
            yield "cluster", self.document()
            for event in recent:
                yield "message", event
            due = time.monotonic() + 1
            while True:
                try:
                    yield "message", mine.get(timeout=max(0.01, due - time.monotonic()))
                except queue.Empty:
                    yield "cluster", self.document()
                    due = time.monotonic() + 1
        finally:
            self.listeners.remove(mine)


class Handler(BaseHTTPRequestHandler):
    """Answers as a node does."""

    protocol_version = "HTTP/1.1"
    server: Server

    def log_message(self, format: str, *args: object) -> None:
        """Keeps quiet."""

    def do_GET(self) -> None:
        """Serves the page, the state and the stream, all below the prefix."""
        path = self.path.removeprefix(self.server.prefix)
        if path == "/":
            self._file(PAGE / "index.html")
        elif path.startswith("/page/"):
            self._file(PAGE / Path(path).name)
        elif path == "/cluster":
            self._json(HTTPStatus.OK, self.server.cluster.document())
        elif path == "/cluster/events":
            self._events()
        elif path.startswith("/events?"):
            self._json(HTTPStatus.OK, {"events": [], "next_index": 1 << 50})
        else:
            self._json(HTTPStatus.NOT_FOUND, {"ok": False, "error": "Not found"})

    def do_POST(self) -> None:
        """Takes a value, or an order for a node."""
        path = self.path.removeprefix(self.server.prefix)
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        cluster = self.server.cluster
        if path != "/send":
            _, _, name, act = path.split("/")
            cluster.act(name, act)
            self._json(HTTPStatus.OK, {"ok": True})
        elif cluster.leader is None:
            problem = {"ok": False, "error": "No leader", "outcome": "not_applied"}
            self._json(HTTPStatus.SERVICE_UNAVAILABLE, problem)
        else:
            self._json(HTTPStatus.OK, cluster.write(body["value"]))

    def _file(self, path: Path) -> None:
        if path.is_file():
            self._answer(HTTPStatus.OK, TYPES[path.suffix], path.read_bytes())
        else:
            self._json(HTTPStatus.NOT_FOUND, {"ok": False, "error": "Not found"})

    def _json(self, status: HTTPStatus, body: Json) -> None:
        self._answer(status, "application/json", json.dumps(body).encode())

    def _answer(self, status: HTTPStatus, kind: str, body: bytes) -> None:
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Content-Security-Policy", POLICY)
        self.send_header("Cache-Control", "no-cache")
        self.end_headers()
        self.wfile.write(body)

    def _events(self) -> None:
        self.send_response(HTTPStatus.OK)
        self.send_header("Content-Type", "text/event-stream")
        self.send_header("Connection", "close")
        self.end_headers()
        self.close_connection = True
        try:
            for kind, body in self.server.cluster.stream():
                if self.server.is_silent:
                    return
                data = f"event: {kind}\ndata: {json.dumps(body)}\n\n"
                self.wfile.write(data.encode())
        except OSError:
            return


class Server(ThreadingHTTPServer):
    """Serves one cluster below a path, as an Ingress would."""

    daemon_threads = True

    def __init__(self, cluster: Cluster, port: int = 0, prefix: str = "") -> None:
        super().__init__(("127.0.0.1", port), Handler)
        self.cluster = cluster
        self.prefix = prefix
        #: While this is set, streams end at once.
        self.is_silent = False

    @property
    def url(self) -> str:
        """The address of the page."""
        return f"http://127.0.0.1:{self.server_port}{self.prefix}/"


def main() -> None:
    """Serves the page until it is stopped, with a write now and then."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, default=8100)
    parser.add_argument("--prefix", default="")
    parser.add_argument("--pause", type=float, default=2, help="seconds between two writes")
    options = parser.parse_args()
    server = Server(Cluster(), options.port, options.prefix)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    while True:
        time.sleep(options.pause)
        if server.cluster.leader:
            server.cluster.write(f"value at {rfc3339(time.time())}")


if __name__ == "__main__":
    main()
