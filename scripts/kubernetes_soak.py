#!/usr/bin/env python3
"""Shows that Kubernetes loses nothing while the machines of its store are killed.

    scripts/kubernetes_soak.py [--minutes 30] [--rate 50] [--value-bytes 32768]

Two API servers keep their state in the three machines of config/three.yaml, on this computer. Every
30 seconds one machine is killed, every other time the leader's, and started again. Writers update
ConfigMaps and Secrets through one API server, and then list them through the other. Both are
watched. It fails if a list is stale, an event is lost, writes stop, or memory or disks grow.

Memory and disks grow at first, so a short run fails. It needs openssl, free ports, and a release
build or another program in PAXOSD_BIN. The API server comes from tests/kubernetes/tools.sh, or from
KUBE_APISERVER.
"""

from __future__ import annotations

import argparse
import http.client
import itertools
import json
import os
import random
import secrets
import shutil
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Any, TypeVar

from steady import GROWTH_MAX

ROOT = Path(__file__).resolve().parent.parent
MACHINES = [1, 2, 3]
API_PORTS = [6443, 6444]

#: A learner first deletes old writes after 128 segments. With the usual ones, that is 2 GiB, and a
#: run would end before it can tell whether the disks are flat.
SMALL_SEGMENTS = """
journal: {segment_bytes: 2097152}
acceptor: {turn_bytes_max: 2097152}
limits: {frame_bytes_max: 2097152, request_bytes: 1048576, value_bytes: 524288}
"""

#: With two kinds, a list must also wait for revisions that bring its cache no event.
KINDS = ["configmaps", "secrets"]
WRITERS = 12
OBJECTS_OF_WRITER = 5

KILL_EVERY_S = 30
DOWN_S = 10
SAMPLE_EVERY_S = 5

#: How long a start, a request, or the last event may take.
PATIENCE_S = 120

#: What a request raises if it fails.
FAILED = (OSError, http.client.HTTPException)

Json = dict[str, Any]
T = TypeVar("T")


@dataclass(frozen=True)
class Update:
    """One state of one object."""

    version: int
    name: str
    mark: str

    @staticmethod
    def of(item: Json) -> Update:
        """Reads it from an object of the API."""
        meta = item["metadata"]
        return Update(int(meta["resourceVersion"]), meta["name"], meta["labels"]["mark"])


@dataclass
class Record:
    """What happened. Threads only append to it."""

    confirmed: dict[str, list[Update]] = field(default_factory=lambda: {it: [] for it in KINDS})
    confirmed_at: list[float] = field(default_factory=list)
    killed_leader: list[bool] = field(default_factory=list)
    failed_updates: list[str] = field(default_factory=list)
    failed_lists: list[str] = field(default_factory=list)
    faults: list[str] = field(default_factory=list)


class Process:
    """A server that can be killed and started again."""

    def __init__(self, arguments: list[str], log: Path) -> None:
        self.arguments, self.log = arguments, log
        self.start()

    def start(self) -> None:
        """Starts it, and does not wait."""
        with self.log.open("a") as log:
            self.child = subprocess.Popen(self.arguments, stdout=log, stderr=log)

    def kill(self) -> None:
        """Ends it as `kill -9` does."""
        self.child.kill()
        self.child.wait()

    def memory(self) -> float:
        """Its resident memory in MiB. It must be running."""
        if self.child.poll() is not None:
            sys.exit(f"a server ended by itself; see {self.log}")
        pages = int(Path(f"/proc/{self.child.pid}/statm").read_text().split()[1])
        return pages * os.sysconf("SC_PAGE_SIZE") / 2**20


class Api:
    """A connection to one API server, which answers with only the metadata of objects."""

    def __init__(self, data: Path, port: int) -> None:
        trust = ssl.create_default_context(cafile=data / "api.crt")
        self.connection = http.client.HTTPSConnection(
            "127.0.0.1", port, timeout=PATIENCE_S, context=trust
        )
        self.token = (data / "tokens.csv").read_text().split(",")[0]

    def ask(self, method: str, path: str, body: Json | None = None) -> http.client.HTTPResponse:
        """Sends a request, and returns the answer unread."""
        shape = "application/json;g=meta.k8s.io;v=v1;as=PartialObjectMetadata"
        is_list = method == "GET" and "watch=" not in path
        headers = {
            "Authorization": f"Bearer {self.token}",
            "Content-Type": "application/json",
            "Accept": f"{shape}List" if is_list else shape,
        }
        text = None if body is None else json.dumps(body)
        self.connection.request(method, path, text, headers)
        return self.connection.getresponse()

    def call(self, method: str, path: str, body: Json | None = None) -> bytes:
        """Returns the body of a good answer, or raises one of FAILED."""
        try:
            answer = self.ask(method, path, body)
            text = answer.read()
        except FAILED:
            self.connection.close()
            raise
        if answer.status not in (HTTPStatus.OK, HTTPStatus.CREATED):
            raise http.client.HTTPException(" ".join([str(answer.status), *text.decode().split()]))
        return text


def path_of(kind: str) -> str:
    """Where the API has all objects of this run of one kind."""
    return f"/api/v1/namespaces/default/{kind}"


def patiently(what: str, attempt: Callable[[], T], failures: list[str]) -> T:
    """Repeats an attempt until it works."""
    deadline = time.monotonic() + PATIENCE_S
    while True:
        try:
            return attempt()
        except FAILED as error:
            failures.append(str(error))
            if time.monotonic() > deadline:
                sys.exit(f"{what} failed for {PATIENCE_S} s: {error}")
            time.sleep(0.2)


class Writer:
    """Updates its own objects, and looks for each update in a consistent list."""

    def __init__(self, data: Path, number: int, value_bytes: int, record: Record) -> None:
        self.apis = [Api(data, port) for port in API_PORTS]
        self.name, self.kind = f"writer{number}", KINDS[number % len(KINDS)]
        self.objects = [f"{self.name}-{it}" for it in range(OBJECTS_OF_WRITER)]
        self.value, self.record = "x" * value_bytes, record
        for name in self.objects:
            self.apis[0].call("POST", path_of(self.kind), self.body(name))

    def body(self, name: str) -> Json:
        """A state of the object that it never had."""
        labels = {"writer": self.name, "mark": secrets.token_hex(8)}
        values = "stringData" if self.kind == "secrets" else "data"
        return {"metadata": {"name": name, "labels": labels}, values: {"value": self.value}}

    def run(self, rate: float, stop: threading.Event) -> None:
        """Makes at most so many updates a second."""
        due = time.monotonic()
        while not stop.wait(max(0.0, due - time.monotonic())):
            due = time.monotonic() + 1 / rate
            one, other = random.sample(self.apis, 2)
            name = random.choice(self.objects)
            try:
                answer = one.call("PUT", f"{path_of(self.kind)}/{name}", self.body(name))
            except FAILED as error:
                self.record.failed_updates.append(str(error))
                continue
            update = Update.of(json.loads(answer))
            self.record.confirmed[self.kind].append(update)
            self.record.confirmed_at.append(time.monotonic())
            self.check_list(other, update)

    def check_list(self, api: Api, update: Update) -> None:
        """The list may be newer, because an update that failed can still be applied."""
        ask = partial(api.call, "GET", f"{path_of(self.kind)}?labelSelector=writer={self.name}")
        items = json.loads(patiently("a list", ask, self.record.failed_lists))["items"]
        listed = [it for it in map(Update.of, items) if it.name == update.name]
        if not any(it == update or it.version > update.version for it in listed):
            self.record.faults.append(f"a list is stale: it has {listed} after {update}")


class Watcher:
    """Follows one kind at one API server, as a controller does."""

    def __init__(self, data: Path, port: int, kind: str, record: Record) -> None:
        self.api, self.kind, self.record = Api(data, port), kind, record
        self.name = f"the watch of {kind} at port {port}"
        self.path = f"{path_of(kind)}?labelSelector=writer"
        self.seen = set[Update]()
        #: The versions that it skipped each time that it was told to list again.
        self.skipped = list[range]()
        self.version = self.list_version()

    def list_version(self) -> int:
        """The version of a consistent list."""
        ask = partial(self.api.call, "GET", self.path)
        answer = patiently("a list", ask, self.record.failed_lists)
        return int(json.loads(answer)["metadata"]["resourceVersion"])

    def run(self, stop: threading.Event) -> None:
        """Resumes each watch that ends."""
        while not stop.wait(0.1):
            expired = False
            with suppress(*FAILED), closing(self.api.connection):
                expired = self.watch()
            if expired:
                before, self.version = self.version, self.list_version()
                self.skipped.append(range(before + 1, self.version + 1))

    def watch(self) -> bool:
        """Reads one watch to its end. Returns whether it was told to list again."""
        path = f"{self.path}&watch=1&timeoutSeconds=45&resourceVersion={self.version}"
        answer = self.api.ask("GET", path)
        if answer.status != HTTPStatus.OK:
            return answer.status == HTTPStatus.GONE
        for event in map(json.loads, answer):
            if event["type"] == "ERROR":
                return bool(event["object"]["code"] == HTTPStatus.GONE)
            update = Update.of(event["object"])
            if update.version <= self.version:
                self.record.faults.append(f"{self.name} got {update} after {self.version}")
            self.seen.add(update)
            self.version = update.version
        return False

    def check(self) -> None:
        """Waits for the last confirmed update, and looks for all others."""
        confirmed = self.record.confirmed[self.kind]
        last, deadline = max(it.version for it in confirmed), time.monotonic() + PATIENCE_S
        while self.version < last and time.monotonic() < deadline:
            time.sleep(0.1)
        unseen = [it for it in confirmed if it not in self.seen]
        lost = [it for it in unseen if not any(it.version in gap for gap in self.skipped)]
        print(
            f"{self.name}: {len(confirmed) - len(unseen)} of {len(confirmed)} updates seen, "
            f"{len(lost)} lost, told to list again {len(self.skipped)} times"
        )
        self.record.faults.extend(f"{self.name} lost {it}" for it in lost)


def start_store(data: Path, stack: ExitStack) -> dict[int, Process]:
    """Starts the machines, each at a loopback address of its own."""
    paxosd = os.environ.get("PAXOSD_BIN", str(ROOT / "target/release/paxosd"))
    listed = [{"name": f"machine{it}", "host": f"127.0.0.{it}", "number": it} for it in MACHINES]
    config = data / "store.yaml"
    config.write_text(f"data_dir: {data}\nmachines: {json.dumps(listed)}\n{SMALL_SEGMENTS}")
    machines = {}
    for number in MACHINES:
        arguments = [paxosd, "run", "--config", str(config), "--name", f"machine{number}"]
        machines[number] = Process(arguments, data / f"machine{number}.log")
        stack.callback(machines[number].kill)
    patiently("the start of the store", leader, [])
    return machines


def leader() -> int:
    """The number of the leader's machine."""
    with closing(http.client.HTTPConnection("127.0.0.1", 6001, timeout=PATIENCE_S)) as connection:
        connection.request("GET", "/cluster?fresh=true")
        found = json.load(connection.getresponse()).get("leader")
    if found is None:
        raise http.client.HTTPException("there is no leader")
    return int(found["name"].removeprefix("proposer"))


def start_api_servers(data: Path, stack: ExitStack) -> list[Process]:
    """Starts them with nobody else of Kubernetes, and waits until they are ready."""
    program = os.environ.get("KUBE_APISERVER")
    if program is None:
        tools = subprocess.check_output([ROOT / "tests/kubernetes/tools.sh"], text=True)
        program = f"{tools.strip()}/bin/kube-apiserver"
    key, certificate = data / "api.key", data / "api.crt"
    make = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=soak"]
    make += ["-addext", "subjectAltName=IP:127.0.0.1"]
    subprocess.run([*make, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    (data / "tokens.csv").write_text(f"{secrets.token_hex()},admin,admin,system:masters\n")
    options = {
        "etcd-servers": ",".join(f"http://127.0.0.{it}:6001" for it in MACHINES),
        # With the usual five minutes, a run would see too few cycles to tell what is flat.
        "etcd-compaction-interval": "1m",
        "bind-address": "127.0.0.1",
        "advertise-address": "127.0.0.1",
        # A loopback address cannot be the endpoint of the service "kubernetes".
        "endpoint-reconciler-type": "none",
        "tls-cert-file": certificate,
        "tls-private-key-file": key,
        "token-auth-file": data / "tokens.csv",
        "authorization-mode": "RBAC",
        "service-account-key-file": certificate,
        "service-account-signing-key-file": key,
        "service-account-issuer": "https://kubernetes.default.svc",
        "service-cluster-ip-range": "10.96.0.0/16",
    }
    arguments = [program, *(f"--{name}={value}" for name, value in options.items())]
    servers = []
    for port in API_PORTS:
        servers.append(Process([*arguments, f"--secure-port={port}"], data / f"api{port}.log"))
        stack.callback(servers[-1].kill)
        ready = partial(Api(data, port).call, "GET", "/readyz")
        patiently("the start of an API server", ready, [])
    return servers


def disk(directory: Path) -> float:
    """Its size in MiB. Files may vanish meanwhile."""
    used = subprocess.run(["du", "-sk", directory], capture_output=True, text=True, check=False)
    return int(used.stdout.split()[0]) / 1024


def kill_and_sample(
    data: Path, machines: dict[int, Process], servers: list[Process], minutes: int, record: Record
) -> list[dict[str, float]]:
    """Kills and starts machines. Prints and returns the peaks of each minute, in MiB."""
    measures: dict[str, Callable[[], float]] = {
        "memory of a machine": lambda: max(machines[it].memory() for it in MACHINES if it != down),
        "memory of an API server": lambda: max(it.memory() for it in servers),
        "disk of an acceptor": lambda: max(disk(data / f"acceptor{it}") for it in MACHINES),
        "disk of a learner": lambda: max(disk(data / f"learner{it}") for it in MACHINES),
    }
    print("| minute | updates | " + " | ".join(measures) + " |")
    print("|---|---|" + "---|" * len(measures))
    begun, down, peaks = time.monotonic(), None, list[dict[str, float]]()
    for minute in range(minutes):
        peak, before = dict.fromkeys(measures, 0.0), len(record.confirmed_at)
        for second in range(60 * minute, 60 * (minute + 1), SAMPLE_EVERY_S):
            if second % KILL_EVERY_S == 0:
                leads = patiently("the search for the leader", leader, [])
                others = [it for it in MACHINES if it != leads]
                down = random.choice(others) if len(record.killed_leader) % 2 else leads
                machines[down].kill()
                record.killed_leader.append(down == leads)
            elif second % KILL_EVERY_S == DOWN_S and down is not None:
                machines[down].start()
                down = None
            time.sleep(max(0.0, begun + second + SAMPLE_EVERY_S - time.monotonic()))
            peak = {name: max(peak[name], measure()) for name, measure in measures.items()}
        peaks.append(peak)
        cells = [minute + 1, len(record.confirmed_at) - before, *map(round, peak.values())]
        print("| " + " | ".join(map(str, cells)) + " |", flush=True)
    return peaks


def grown(peaks: list[dict[str, float]]) -> list[str]:
    """What was larger in the last third of the run than ever before."""
    third = max(1, len(peaks) // 3)
    # Peaks vary more than medians, so memory gets the wider bound too.
    factor, mib = GROWTH_MAX["disk"]
    found = []
    for name in peaks[0]:
        most = max((it[name] for it in peaks[:-third]), default=0.0)
        now = max(it[name] for it in peaks[-third:])
        if now > factor * most + mib:
            found.append(f"the {name} still grows: {most:.0f} MiB, then {now:.0f} MiB")
    return found


def soak(data: Path, minutes: int, rate: float, value_bytes: int) -> list[str]:
    """Runs it all, prints the numbers, and returns the faults."""
    record, stop_writing, stop_watching = Record(), threading.Event(), threading.Event()
    with ThreadPoolExecutor(WRITERS + len(API_PORTS) * len(KINDS)) as pool, ExitStack() as stack:
        stack.callback(stop_writing.set)
        stack.callback(stop_watching.set)
        machines = start_store(data, stack)
        servers = start_api_servers(data, stack)
        writers = [Writer(data, number, value_bytes, record) for number in range(WRITERS)]
        watchers = [Watcher(data, port, kind, record) for port in API_PORTS for kind in KINDS]
        watching = [pool.submit(it.run, stop_watching) for it in watchers]
        writing = [pool.submit(it.run, rate / WRITERS, stop_writing) for it in writers]
        begun = time.monotonic()
        peaks = kill_and_sample(data, machines, servers, minutes, record)
        moments = sorted([begun, *record.confirmed_at, time.monotonic()])
        stop_writing.set()
        for thread in writing:
            thread.result()
        for watcher in watchers:
            watcher.check()
    for thread in watching:
        thread.result()
    pause = max(later - earlier for earlier, later in itertools.pairwise(moments))
    print(f"{len(record.killed_leader)} kills, {sum(record.killed_leader)} of them of the leader")
    print(f"{len(record.confirmed_at)} updates confirmed and listed; longest pause {pause:.1f} s")
    for what, failures in ("updates", record.failed_updates), ("lists", record.failed_lists):
        print(f"{len(failures)} {what} failed", *sorted(set(failures))[:5], sep="\n  ")
    if pause >= DOWN_S:
        record.faults.append("writes stopped for as long as a machine is down")
    return record.faults + grown(peaks)


def main() -> None:
    """Keeps the logs and the data if the run fails."""
    parser = argparse.ArgumentParser(description="Kills the machines of Kubernetes' store")
    parser.add_argument("--minutes", type=int, default=30)
    parser.add_argument("--rate", type=float, default=50, help="updates a second, at most")
    parser.add_argument("--value-bytes", type=int, default=32768)
    options = parser.parse_args()
    if options.minutes < 1 or options.rate <= 0:
        parser.error("the minutes and the rate must be positive")
    data = Path(tempfile.mkdtemp(prefix="paxosd-soak-"))
    print(f"logs and data: {data}")
    if faults := soak(data, options.minutes, options.rate, options.value_bytes):
        (data / "faults.txt").write_text("\n".join(faults) + "\n")
        sys.exit("\n".join([f"{len(faults)} faults; faults.txt has all:", *faults[:10]]))
    shutil.rmtree(data)


if __name__ == "__main__":
    main()
