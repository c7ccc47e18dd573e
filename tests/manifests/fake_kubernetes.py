"""Imitates enough of the Kubernetes API for `helm install` and `helm upgrade` of Helm 4.

It only stores objects. No controller runs, so a test creates the pods and claims that it needs.
"""

import base64
import json
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs, urlsplit

Object = dict[str, Any]

KINDS = {
    "v1": ["ConfigMap", "PersistentVolumeClaim", "Pod", "Secret", "Service", "ServiceAccount"],
    "apps/v1": ["Deployment", "StatefulSet"],
    "batch/v1": ["Job"],
    "monitoring.coreos.com/v1": ["PrometheusRule", "ServiceMonitor"],
    "networking.k8s.io/v1": ["NetworkPolicy"],
    "policy/v1": ["PodDisruptionBudget"],
}


class Kubernetes(ThreadingHTTPServer):
    """A server on a free loopback port. `objects` has the objects by kind and name."""

    request_queue_size = 64

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.objects: dict[tuple[str, str], Object] = {}

    def add(self, kind: str, name: str, **fields: Object) -> None:
        """Stores an object of the core API."""
        metadata = {"name": name, **fields.pop("metadata", {})}
        self.objects[kind, name] = {"apiVersion": "v1", "kind": kind, "metadata": metadata} | fields

    def kubeconfig(self) -> str:
        """The text of a file that makes a client call this server."""
        cluster = {"server": f"http://127.0.0.1:{self.server_port}"}
        return json.dumps(
            {
                "clusters": [{"name": "fake", "cluster": cluster}],
                "contexts": [{"name": "fake", "context": {"cluster": "fake"}}],
                "current-context": "fake",
            }
        )


class Handler(BaseHTTPRequestHandler):
    """Answers one request. All objects are in the namespace `default`."""

    server: Kubernetes

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        if "/namespaces/" not in url.path:
            self.respond(discovery(url.path))
            return
        kind, name = self.target()
        if name:
            self.respond(self.server.objects.get((kind, name)))
            return
        selector = parse_qs(url.query).get("labelSelector", [""])[0]
        labels = dict(term.split("=") for term in selector.split(",") if term)
        items = [
            item
            for item in list(self.server.objects.values())
            if item["kind"] == kind and labels.items() <= item["metadata"].get("labels", {}).items()
        ]
        version = next(version for version, kinds in KINDS.items() if kind in kinds)
        self.respond({"apiVersion": version, "kind": f"{kind}List", "items": items})

    def do_PUT(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        item = decode_secret(body) if body.startswith(b"k8s\0") else json.loads(body)
        managed = [{"manager": "helm", "operation": "Apply", "fieldsV1": field_set(item)}]
        item["metadata"] |= {"creationTimestamp": "2026-01-01T00:00:00Z", "managedFields": managed}
        self.server.objects[item["kind"], item["metadata"]["name"]] = item
        self.respond(item)

    def do_POST(self) -> None:
        self.do_PUT()

    def do_PATCH(self) -> None:
        # A server-side apply has the whole object.
        self.do_PUT()

    def do_DELETE(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.respond(self.server.objects.pop(self.target(), None))

    def log_message(self, format: str, *arguments: object) -> None:
        """Keeps the output of the tests short."""

    def target(self) -> tuple[str, str]:
        """The kind and the name in the path. The name of a list is empty."""
        resource, _, name = urlsplit(self.path).path.split("/default/")[1].partition("/")
        every_kind = (kind for kinds in KINDS.values() for kind in kinds)
        return next(kind for kind in every_kind if plural(kind) == resource), name

    def respond(self, item: Object | None) -> None:
        missing = {"apiVersion": "v1", "kind": "Status", "reason": "NotFound", "code": 404}
        self.send_response(200 if item else 404)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(item or missing | {"status": "Failure"}).encode())


def plural(kind: str) -> str:
    return kind.lower().removesuffix("y") + ("ies" if kind.endswith("y") else "s")


def discovery(path: str) -> Object | None:
    """The documents from which a client learns the version and the kinds."""
    if path == "/version":
        return {"major": "1", "minor": "34", "gitVersion": "v1.34.0"}
    if path == "/api":
        return {"versions": ["v1"]}
    if path == "/apis":
        groups = [version.removesuffix("/v1") for version in KINDS if version != "v1"]
        return {
            "groups": [
                {"name": group, "versions": [{"groupVersion": f"{group}/v1", "version": "v1"}]}
                for group in groups
            ]
        }
    version = path.removeprefix("/api/").removeprefix("/apis/")
    resources = [
        {"name": plural(kind), "kind": kind, "namespaced": True, "verbs": ["get", "list"]}
        for kind in KINDS.get(version, [])
    ]
    return {"groupVersion": version, "resources": resources} if resources else None


def field_set(value: object) -> Object:
    """The keys of an object, in the form of `managedFields`."""
    if not isinstance(value, dict):
        return {}
    return {f"f:{key}": field_set(inner) for key, inner in value.items()}


def decode_secret(body: bytes) -> Object:
    """Helm sends the Secret of a release as protobuf, but accepts it back as JSON."""
    secret = fields(fields(body[4:])[2][0])
    metadata = fields(secret[1][0])
    labels = {entry[1][0].decode(): entry[2][0].decode() for entry in map(fields, metadata[11])}
    release = fields(secret[2][0])[2][0]
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": metadata[1][0].decode(), "labels": labels},
        "data": {"release": base64.b64encode(release).decode()},
    }


def fields(message: bytes) -> dict[int, list[bytes]]:
    """The strings and nested messages of a protobuf message, by field number."""
    found: dict[int, list[bytes]] = {}
    while message:
        tag, message = varint(message)
        number, message = varint(message)
        if tag & 7 == 2:
            found.setdefault(tag >> 3, []).append(message[:number])
            message = message[number:]
    return found


def varint(data: bytes) -> tuple[int, bytes]:
    """The number at the start, and the bytes after it."""
    length = next(index for index, byte in enumerate(data) if byte < 128) + 1
    number = sum((byte & 127) << (7 * index) for index, byte in enumerate(data[:length]))
    return number, data[length:]
