"""Runs Vault, Traefik and CoreDNS through a failover and the replacement of each member.

None of them restarts. `tests/programs.sh` starts this.
"""

from __future__ import annotations

import json
import socket
import subprocess
import sys
import tempfile
from contextlib import ExitStack, closing, suppress
from pathlib import Path

from members import ENDPOINTS, HOSTS, Members, call, etcdctl, leading_host, others, say, wait_until

URLS = [f"http://{it}" for it in ENDPOINTS]
VAULT = "127.0.0.1:8200"
TRAEFIK = "127.0.0.1:8080"

FILES = {
    "vault.json": json.dumps(
        {
            "storage": {"etcd": {"address": ",".join(URLS), "ha_enabled": "true"}},
            "listener": [{"tcp": {"address": VAULT, "tls_disable": True}}],
            "api_addr": f"http://{VAULT}",
            "disable_mlock": True,
            "disable_cache": True,
        }
    ),
    "Corefile": f"test {{\n etcd {{\n endpoint {' '.join(URLS)}\n }}\n}}\n",
}

COMMANDS = {
    "vault": "server -config vault.json",
    "traefik": "--api.insecure --global.checknewversion=false"
    f" --providers.etcd.endpoints={','.join(ENDPOINTS)}",
    "coredns": "-conf Corefile",
}


class Programs:
    """Each check adds a secret, a route and a host name."""

    def __init__(self) -> None:
        wait_until("Vault runs", lambda: call(f"{VAULT}/v1/sys/seal-status"))
        made = call(f"{VAULT}/v1/sys/init", {"secret_shares": 1, "secret_threshold": 1})
        call(f"{VAULT}/v1/sys/unseal", {"key": made["keys"][0]})
        wait_until("Vault is active", lambda: call(f"{VAULT}/v1/sys/health"))
        self.token = {"X-Vault-Token": made["root_token"]}
        call(f"{VAULT}/v1/sys/mounts/secret", {"type": "kv"}, self.token)
        self.active_since = call(f"{VAULT}/v1/sys/leader")["active_time"]
        self.count = 0

    def check(self, when: str, hosts: list[str]) -> None:
        """Each program gets what is new, and still has all that is old."""
        self.count += 1
        new = self.count
        etcdctl(hosts, "put", f"traefik/http/routers/r{new}/rule", f"Path(`/{new}`)")
        etcdctl(hosts, "put", f"/skydns/test/h{new}", json.dumps({"host": f"10.0.0.{new}"}))
        took = wait_until("Vault stores a secret", lambda: self.has_secret(new, writes=True))
        took += wait_until("Traefik has the route", lambda: has_route(new))
        took += wait_until("CoreDNS has the name", lambda: has_name(new))
        for old in range(1, new):
            found = [self.has_secret(old), has_route(old), has_name(old)]
            assert all(found), f"{when}, number {old} is lost: {found}"
        active_since = call(f"{VAULT}/v1/sys/leader")["active_time"]
        assert active_since == self.active_since, f"{when}, Vault has lost its lock"
        say(f"{when}, all three follow within {took:.1f} s")

    def has_secret(self, number: int, *, writes: bool = False) -> bool:
        """Asks Vault."""
        url, secret = f"{VAULT}/v1/secret/s{number}", {"number": number}
        if writes:
            call(url, secret, self.token)
        return bool(call(url, None, self.token).get("data") == secret)


def has_route(number: int) -> bool:
    """Asks Traefik."""
    return bool(call(f"{TRAEFIK}/api/http/routers/r{number}@etcd"))


def has_name(number: int) -> bool:
    """Asks CoreDNS for an address."""
    name = b"".join(bytes([len(it)]) + it for it in [b"h%d" % number, b"test", b""])
    question = bytes.fromhex("0001 0100 0001 0000 0000 0000") + name + bytes.fromhex("0001 0001")
    with socket.socket(type=socket.SOCK_DGRAM) as server, suppress(OSError):
        server.settimeout(6)
        server.sendto(question, ("127.0.0.1", 53))
        return server.recv(512).endswith(bytes([10, 0, 0, number]))
    return False


def run(directory: Path, stack: ExitStack) -> None:
    """`stack` ends all processes."""
    members = stack.enter_context(closing(Members(directory)))
    # Traefik watches only a prefix that has a key.
    etcdctl(HOSTS, "put", "traefik/http/services/s/loadbalancer/servers/0/url", f"http://{VAULT}")
    for name, text in FILES.items():
        (directory / name).write_text(text)
    for name, flags in COMMANDS.items():
        log = stack.enter_context((directory / f"{name}.log").open("wb"))
        stack.callback(
            subprocess.Popen([name, *flags.split()], cwd=directory, stdout=log, stderr=log).kill
        )
    programs = Programs()
    programs.check("at the start", HOSTS)
    leader = leading_host()
    members.kill(leader)
    programs.check("without the leader", others(leader))
    members.start(leader)
    etcdctl(HOSTS, "endpoint", "health")
    for host in HOSTS:
        members.remove(host)
        programs.check(f"with {host} removed", others(host))
        members.add_in_place_of(host)
        programs.check(f"with {host} replaced", [host])


def main() -> None:
    """Prints the ends of the logs if something is wrong."""
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        try:
            run(Path(directory), stack)
        except BaseException:
            for log in sorted(Path(directory).glob("*.log")):
                print(log.name, *log.read_text().splitlines()[-15:], sep="\n  ", file=sys.stderr)
            raise


if __name__ == "__main__":
    main()
