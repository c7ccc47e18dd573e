"""A browser's streams get every event or an error, while a real cluster is restored."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from conftest import Visit
from real_cluster import ROLES, Store, running

#: How long the browser may take to connect again.
RECONNECT_MS_MAX = 40_000

#: Opens each stream as any program in a browser would, with no code that connects again.
WATCH = """() => {
    const watch = (path, type, valueOf) => {
        const seen = { stream: new EventSource(path), values: [] };
        const add = (event) => event.data && seen.values.push(valueOf(JSON.parse(event.data)));
        seen.stream.addEventListener(type, add);
        return seen;
    };
    window.lists = [
        watch("../watch", "message", (it) => it.value),
        watch("../events?prefix=orders/", "message", (it) => it.value),
    ];
    window.keys = watch("../watch/keys?key=order", "change", (it) => it.changes[0].value);
    window.watches = [...lists, keys];
}"""


def paxosd(store: Store, *words: str) -> None:
    command = [os.environ["PAXOSD_BIN"], *words, "--config", "cluster.yaml"]
    subprocess.run(command, cwd=store.folder, check=True)


def write(store: Store, value: str) -> None:
    event = {"append": {"key": "orders/1", "value": value}}
    store.call("POST", "txn", {"then": [event, {"put": {"key": "order", "value": value}}]})


def restore(store: Store, options: list[str]) -> None:
    for role in ROLES:
        store.kill(role)
    shutil.rmtree(store.folder / "data")
    paxosd(store, "restore", "backup", "--name", "learner", *options)
    for role in ROLES:
        store.start(role)


@pytest.mark.parametrize("options", [["--keep-indices"], []], ids=["no gap", "gap"])
def test_each_stream_gets_every_event_or_fails(
    visit: Visit, tmp_path: Path, options: list[str]
) -> None:
    with running(tmp_path, has_tokens=False) as store:

        def wait_for(streams: str, condition: str) -> None:
            every = f"() => {streams}.every((it) => {condition})"
            page.wait_for_function(every, timeout=RECONNECT_MS_MAX, polling=100)

        def restore_and_write(values: list[str]) -> None:
            # Offline, the browser cannot connect again before these writes.
            page.context.set_offline(True)
            restore(store, options)
            for value in values:
                write(store, value)
            page.context.set_offline(False)

        write(store, "before the streams")
        page = store.open(visit, failing=True)
        page.evaluate(WATCH)
        wait_for("watches", "it.stream.readyState === EventSource.OPEN")
        write(store, "kept")
        wait_for("watches", "it.values.length === 1")
        paxosd(store, "backup", "backup")

        restore_and_write(["lost"])
        wait_for("lists", "it.values.length === 2")
        # A restore compacts the revisions of the keys, even if it loses nothing.
        wait_for("[keys]", "it.stream.readyState === EventSource.CLOSED")

        restore_and_write(["new", "newer"])
        wait_for("lists", "it.stream.readyState === EventSource.CLOSED")
        seen = page.evaluate("watches.map((it) => it.values)")
        assert seen == [["kept", "lost"], ["kept", "lost"], ["kept"]]
