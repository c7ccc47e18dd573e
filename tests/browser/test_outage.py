"""A browser's watches and the page of the keys, while a real cluster has no quorum."""

from __future__ import annotations

from pathlib import Path

from playwright.sync_api import expect

from conftest import Visit
from real_cluster import running
from test_editing import draft, edit, message, named, versions

#: How long a node may take to end its streams, or the cluster to serve again.
OUTAGE_MS_MAX = 40_000

#: Opens both watches as any program in a browser would, with no code that connects again.
WATCH = """() => {
    const watch = (path, type, valueOf) => {
        const seen = { stream: new EventSource(path), values: [], ends: 0 };
        const add = (event) => event.data && seen.values.push(valueOf(JSON.parse(event.data)));
        seen.stream.addEventListener(type, add);
        seen.stream.addEventListener("error", () => seen.ends++);
        return seen;
    };
    window.watches = [
        watch("../watch", "message", (it) => it.value),
        watch("../watch/keys?key=watched", "change", (it) => it.changes[0].value),
    ];
}"""


def test_both_watches_miss_nothing_across_a_lost_quorum(visit: Visit, tmp_path: Path) -> None:
    with running(tmp_path) as store:

        def write(value: str) -> None:
            store.put("watched", value)
            store.call("POST", "send", {"value": value})

        def wait_for_each(condition: str) -> None:
            every = f"() => watches.every((it) => {condition})"
            page.wait_for_function(every, timeout=OUTAGE_MS_MAX, polling=100)

        store.put("watched", "start")
        page = store.open(visit, "key=watched", failing=True)
        expect(versions(page)).to_have_text(["start"])
        page.evaluate(WATCH)
        wait_for_each("it.stream.readyState === EventSource.OPEN")
        write("before")
        wait_for_each("it.values.length === 1")

        store.kill("acceptor")
        # The node ends each stream after 5 seconds or more. Then a reconnect fails, too.
        wait_for_each("it.ends >= 2")
        expect(page.locator("#lost")).to_be_visible(timeout=OUTAGE_MS_MAX)

        # Offline, the browser cannot connect again before these writes.
        page.context.set_offline(True)
        store.start("acceptor")
        after = [f"after {number}" for number in range(5)]
        for value in after[:3]:
            write(value)
        page.context.set_offline(False)
        for value in after[3:]:
            write(value)

        wait_for_each("it.values.at(-1) === 'after 4'")
        assert page.evaluate("watches.map((it) => it.values)") == [["before", *after]] * 2
        listed = [*reversed(after), "before", "start"]
        expect(versions(page)).to_have_text(listed, timeout=OUTAGE_MS_MAX)
        expect(page.locator("#lost")).to_be_hidden(timeout=OUTAGE_MS_MAX)


def test_an_edit_outlives_a_lost_quorum_and_is_applied_once(visit: Visit, tmp_path: Path) -> None:
    with running(tmp_path) as store:
        store.put("edited", "one")
        page = store.open(visit, "key=edited", failing=True)
        edit(page, "two")
        store.kill("acceptor")
        named(page, "Save").click()
        expect(message(page)).to_contain_text("applied", timeout=OUTAGE_MS_MAX)
        expect(draft(page)).to_have_value("two")

        store.start("acceptor")
        store.put("ready", "")
        page.locator("#editor-submit").click()
        expect(page.locator("#key-value")).to_have_text("two", timeout=OUTAGE_MS_MAX)
        expect(draft(page)).to_be_hidden(timeout=OUTAGE_MS_MAX)
        entry = store.entry("edited")
        assert entry and entry["version"] == 2
