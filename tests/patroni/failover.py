"""Shows that Patroni keeps one primary with paxosd: a new one when the old one dies, and the same
one while nodes of paxosd die.

A writer adds rows all the time. PostgreSQL confirms a row when a second server has it, so each row
that was confirmed must be there in the end. `run.sh` starts this.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from members import (
    ENDPOINTS,
    PATIENCE_S,
    PAXOSD,
    Members,
    call,
    cut_off,
    etcdctl,
    leading_host,
    others,
    say,
    wait_until,
)

#: Whether to run three members and cut one off, or else the ten nodes.
HAS_STALE_MEMBER = sys.argv[1:] == ["stale"]
HOSTS = ENDPOINTS if HAS_STALE_MEMBER else ["127.0.0.1:6001", "127.0.0.1:6002"]

PATRONI = os.environ["PATRONI"]
AS_POSTGRES = ["setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups"]

#: The strictest times that Patroni allows: a primary gives up if it cannot renew its lease for
#: `retry_timeout`. Beside a stale member, each restart costs the quorum, so it gets its defaults.
TTL_S, LOOP_WAIT_S, RETRY_TIMEOUT_S = (30, 2, 10) if HAS_STALE_MEMBER else (20, 2, 3)

#: How long a node of paxosd stays away. A primary that notices it would give up by then.
AWAY_S = LOOP_WAIT_S + 2 * RETRY_TIMEOUT_S

#: Rows that are written between two faults.
ROWS = 20


@dataclass
class Server:
    """A PostgreSQL server with its Patroni."""

    number: int
    directory: Path
    patroni: subprocess.Popen[bytes] | None = None

    @property
    def name(self) -> str:
        """Its name in Patroni."""
        return f"pg{self.number}"

    @property
    def port(self) -> int:
        """The port of PostgreSQL."""
        return 5430 + self.number

    @property
    def log(self) -> Path:
        """What Patroni says."""
        return self.directory / f"{self.name}.log"

    def start(self) -> None:
        """Starts Patroni, which starts PostgreSQL."""
        access = {"username": "postgres", "password": "secret"}
        local = {"wal_level": "replica", "fsync": "off", "unix_socket_directories": ""}
        config = {
            "scope": "demo",
            "name": self.name,
            "restapi": {"listen": f"127.0.0.1:{9000 + self.number}"},
            "etcd3": {"hosts": ",".join(HOSTS)},
            "bootstrap": {
                "dcs": {
                    "ttl": TTL_S,
                    "loop_wait": LOOP_WAIT_S,
                    "retry_timeout": RETRY_TIMEOUT_S,
                    "synchronous_mode": True,
                    "synchronous_mode_strict": True,
                    "postgresql": {"use_pg_rewind": True},
                },
                "initdb": ["data-checksums", {"encoding": "UTF8"}, {"auth": "trust"}],
            },
            "postgresql": {
                "listen": f"127.0.0.1:{self.port}",
                "data_dir": str(self.directory / self.name),
                "bin_dir": str(programs()),
                "pgpass": str(self.directory / f"{self.name}.pass"),
                "authentication": {"superuser": access, "replication": access},
                "parameters": local,
                "pg_hba": [
                    "host all all 127.0.0.1/32 trust",
                    "host replication all 127.0.0.1/32 trust",
                ],
            },
        }
        file = self.directory / f"{self.name}.json"
        file.write_text(json.dumps(config))
        with self.log.open("ab") as log:
            self.patroni = subprocess.Popen(
                [*AS_POSTGRES, PATRONI, str(file)],
                stdout=log,
                stderr=log,
                cwd=self.directory,
                env={**os.environ, "HOME": str(self.directory)},
            )

    def kill(self) -> None:
        """Kills Patroni and PostgreSQL, like a machine that loses its power."""
        assert self.patroni is not None
        processes = [self.patroni.pid]
        with suppress(OSError):
            file = self.directory / self.name / "postmaster.pid"
            postmaster = int(file.read_text().split()[0])
            processes += [postmaster, *children_of(postmaster)]
        for process in processes:
            with suppress(ProcessLookupError):
                os.kill(process, signal.SIGKILL)
        self.patroni.wait()

    def state(self, of: str = "patroni") -> dict[str, Any]:
        """What Patroni says about its server, or of the cluster. Empty if it does not answer."""
        state: dict[str, Any] = {}
        with suppress(OSError, ValueError):
            url = f"http://127.0.0.1:{9000 + self.number}/{of}"
            with urllib.request.urlopen(url, timeout=2) as answer:
                state = json.load(answer)
        return state

    def has_successor(self) -> bool:
        """Whether Patroni has recorded a synchronous standby. It promotes no other server."""
        members = self.state("cluster").get("members", [])
        return any(member.get("role") == "sync_standby" for member in members)

    def ask(self, query: str) -> str | None:
        """What PostgreSQL answers."""
        return ask(f"host=127.0.0.1 port={self.port}", query)

    def is_writable(self) -> bool:
        """Whether the server is a primary for PostgreSQL itself."""
        return self.ask("SELECT pg_is_in_recovery()") == "f"


def children_of(parent: int) -> list[int]:
    """The processes that `parent` has started."""
    found = subprocess.run(["pgrep", "-P", str(parent)], capture_output=True, text=True)
    return [int(line) for line in found.stdout.split()]


def programs() -> Path:
    """Where PostgreSQL's programs are."""
    return max(Path("/usr/lib/postgresql").glob("*/bin"), key=lambda path: int(path.parent.name))


def ask(server: str, query: str) -> str | None:
    """The answer to `query`. None if there was none, or with a warning."""
    command = ["psql", f"{server} user=postgres dbname=postgres connect_timeout=2", "-XAtqc", query]
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S)
    except subprocess.TimeoutExpired:
        return None
    # If the server stops while it waits for another one, it confirms a row, but warns.
    return done.stdout.strip() if done.returncode == 0 and not done.stderr else None


@dataclass
class Writer:
    """Adds rows, one after the other, wherever the primary is."""

    servers: list[Server]
    confirmed: list[int] = field(default_factory=list)
    failures: int = 0
    is_stopped: bool = False

    def run(self) -> None:
        """Writes until it is stopped."""
        ports = ",".join(str(server.port) for server in self.servers)
        hosts = ",".join("127.0.0.1" for _ in self.servers)
        primary = f"host={hosts} port={ports} target_session_attrs=read-write"
        number = 0
        while not self.is_stopped:
            number += 1
            if ask(primary, f"INSERT INTO rows VALUES ({number}) RETURNING number") is None:
                self.failures += 1
                time.sleep(0.1)
            else:
                self.confirmed.append(number)

    def wait_for_rows(self) -> float:
        """Waits for further rows. Returns how long it took until the first one."""
        count = len(self.confirmed)
        first = wait_until("a row is written", lambda: len(self.confirmed) > count)
        wait_until("rows are written", lambda: len(self.confirmed) > count + ROWS)
        return first


@dataclass
class Patroni:
    """The servers together."""

    servers: list[Server]

    def primary(self) -> Server | None:
        """The only primary, once all others follow it."""
        states = [(server, server.state()) for server in self.servers]
        primaries = [server for server, state in states if state.get("role") == "primary"]
        if len(primaries) != 1:
            return None
        timeline = primaries[0].state().get("timeline")
        is_whole = all(
            state.get("timeline") == timeline
            and (server is primaries[0] or state.get("replication_state") == "streaming")
            for server, state in states
        )
        return primaries[0] if is_whole else None

    def wait_for_primary(self) -> tuple[Server, int]:
        """Waits until all servers follow one primary. Returns it with its timeline, which counts
        the promotions."""
        wait_until("all servers follow one primary", lambda: self.primary() is not None)
        primary = self.primary()
        assert primary is not None, "it was there a moment ago"
        writable = [server.name for server in self.servers if server.is_writable()]
        assert writable == [primary.name], f"{writable} take writes, and {primary.name} leads"
        return primary, int(primary.state()["timeline"])


@contextmanager
def paxosd(directory: Path) -> Iterator[None]:
    """Runs ten nodes."""
    log = directory / "paxosd.log"
    with log.open("wb") as output:
        nodes = subprocess.Popen(
            [PAXOSD, "dev", "--data", str(directory / "paxosd")], stdout=output, stderr=output
        )
    try:
        wait_until("paxosd has a leader", lambda: leader() is not None)
        yield
    finally:
        nodes.send_signal(signal.SIGTERM)
        nodes.wait(PATIENCE_S)


def leader() -> str | None:
    """The leader of paxosd."""
    done = subprocess.run([PAXOSD, "status", "--output", "json"], capture_output=True, text=True)
    with suppress(ValueError, TypeError):
        name: str = json.loads(done.stdout)["leader"]["name"]
        return name
    return None


def dev(directory: Path, order: str, node: str) -> None:
    """Kills or starts a node of paxosd."""
    command = [PAXOSD, "dev", "--data", str(directory / "paxosd"), order, node]
    subprocess.run(command, check=True, capture_output=True)


def kill_the_primary(patroni: Patroni, writer: Writer) -> None:
    """Exactly one new primary follows and takes writes."""
    old, timeline = patroni.wait_for_primary()
    wait_until("Patroni has chosen a synchronous standby", old.has_successor)
    writer.wait_for_rows()
    old.kill()
    say(f"killed {old.name}, the primary")
    first = writer.wait_for_rows()
    say(f"rows are written again after {first:.1f} s")
    old.start()
    new, now = patroni.wait_for_primary()
    assert new is not old and now == timeline + 1, f"{new.name} leads, in timeline {now}"
    say(f"{new.name} is the only primary, and {old.name} follows it")


def kill_nodes(patroni: Patroni, writer: Writer, directory: Path) -> None:
    """The primary stays, and every row is written."""
    before = patroni.wait_for_primary()
    failures = writer.failures
    leading = leader()
    assert leading is not None
    for node in [leading, "learner1", "client1", "client2", "acceptor1"]:
        dev(directory, "kill", node)
        time.sleep(AWAY_S)
        writer.wait_for_rows()
        dev(directory, "start", node)
        time.sleep(1)
        now = patroni.wait_for_primary()
        assert now == before, f"{node} was killed, and then {now[0].name} was primary"
        assert writer.failures == failures, f"{node} was killed, and then a row was not written"
        say(f"killed {node} for {AWAY_S} s: {now[0].name} is still the primary")


def meet_a_stale_member(patroni: Patroni, writer: Writer, members: Members) -> None:
    """A new primary stays, although a member that is cut off still names the old one."""
    stale = leading_host()
    old, _ = patroni.wait_for_primary()
    cut_off(stale)
    time.sleep(AWAY_S)

    def has_switched() -> bool:
        if old.is_writable() and old.has_successor():
            call(f"127.0.0.1:{9000 + old.number}/switchover", {"leader": old.name})
        return patroni.primary() not in (None, old)

    wait_until("PostgreSQL has switched over", has_switched)
    new, timeline = patroni.wait_for_primary()
    say(f"cut {stale} off, and switched from {old.name} to {new.name}")
    known = len(new.log.read_text())
    # Patroni picks its next member by chance.
    for host in others(stale) * 8:
        members.kill(host)
        members.start(host)
        etcdctl([host], "endpoint", "health")
        time.sleep(AWAY_S)
        writer.wait_for_rows()
        said = new.log.read_text()[known:]
        assert "demot" not in said.lower(), f"{new.name} has stepped down:\n{said}"
        assert patroni.wait_for_primary() == (new, timeline)
        say(f"restarted {host}: {new.name} is still the primary")
        if "Connected to Etcd node with term" in said:
            say("it has left the stale member because of its term")
            return
    raise AssertionError("the primary has never met the stale member")


def check_rows(patroni: Patroni, writer: Writer) -> None:
    """No confirmed row is missing, on any server."""
    confirmed = set(writer.confirmed)

    def have_all() -> bool:
        answers = [server.ask("SELECT number FROM rows") or "" for server in patroni.servers]
        return all(confirmed <= {int(row) for row in answer.split()} for answer in answers)

    wait_until("all servers have all rows", have_all)
    say(f"all {len(confirmed)} confirmed rows are on all servers")


def main() -> None:
    """Runs everything. The logs are kept if something is wrong."""
    directory = Path(tempfile.mkdtemp(prefix="paxosd-patroni-"))
    shutil.chown(directory, "postgres", "postgres")
    patroni = Patroni([Server(number, directory) for number in (1, 2, 3)])
    writer = Writer(patroni.servers)
    writing = threading.Thread(target=writer.run, daemon=True)
    try:
        with closing(Members(directory)) if HAS_STALE_MEMBER else paxosd(directory) as members:
            say("paxosd runs")
            try:
                for server in patroni.servers:
                    server.start()
                primary, _ = patroni.wait_for_primary()
                say(f"all servers follow {primary.name}")
                made = primary.ask("CREATE TABLE rows (number int PRIMARY KEY)")
                assert made is not None, "the table cannot be created"
                writing.start()
                if members is not None:
                    meet_a_stale_member(patroni, writer, members)
                else:
                    kill_the_primary(patroni, writer)
                    kill_nodes(patroni, writer, directory)
                writer.is_stopped = True
                writing.join()
                check_rows(patroni, writer)
            finally:
                for server in patroni.servers:
                    if server.patroni is not None:
                        server.kill()
    except BaseException:
        for log in sorted(directory.glob("*.log")):
            print(log.name, *log.read_text().splitlines()[-15:], sep="\n  ", file=sys.stderr)
        print(f"the logs are in {directory}", file=sys.stderr)
        raise
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
