"""etcd3gw resumes a watch, and gets a value of 1 MB and a deletion of 2,000 keys.

Usage: watch.py URL
"""

from __future__ import annotations

import base64
import signal
import sys
from urllib.parse import urlsplit

import etcd3gw

KEYS = 2000


def put_many(client: etcd3gw.Etcd3Client, numbers: range) -> None:
    """Write some keys in one transaction."""
    keys = (base64.b64encode(f"many/{number:04}".encode()).decode() for number in numbers)
    client.transaction({"success": [{"request_put": {"key": key}} for key in keys]})


def main() -> None:
    """Fail if an event is wrong, or does not come within a minute."""
    signal.alarm(60)
    url = urlsplit(sys.argv[1])
    client = etcd3gw.client(host=url.hostname, port=url.port)

    for number in range(20):
        key = f"resumed/{number}"
        client.put(key, "missed")
        [(_, written)] = client.get(key, metadata=True)
        events, cancel = client.watch(key, start_revision=int(written["mod_revision"]))
        assert next(events)["kv"]["value"] == b"missed"
        if number == 0:
            client.put(key, "x" * 1_000_000)
            assert next(events)["kv"]["value"] == b"x" * 1_000_000
        cancel()

    for first in range(0, KEYS, 100):
        put_many(client, range(first, first + 100))
    [(_, last)] = client.get(f"many/{KEYS - 1}", metadata=True)
    events, cancel = client.watch_prefix("many/", start_revision=int(last["mod_revision"]) + 1)
    client.delete_prefix("many/")
    deleted = [next(events) for _ in range(KEYS)]
    assert all(event["type"] == "DELETE" for event in deleted)
    assert [event["kv"]["key"] for event in deleted] == [b"many/%04d" % n for n in range(KEYS)]
    cancel()


if __name__ == "__main__":
    main()
