"""The page of the events, against a real cluster."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from conftest import Visit
from real_cluster import Store, running
from test_dev import HOSTILE, PATIENCE_MS
from test_page import is_as_wide_as_the_window, violations
from test_restore import paxosd, restore

#: The requests with which the page waits for new events.
FOLLOWING = re.compile(r"/events\?.*wait_ms=")


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    """Run a cluster that asks for tokens."""
    with running(tmp_path_factory.mktemp("events")) as store:
        yield store


def test_it_follows_new_events_and_reads_older_ones(visit: Visit, store: Store) -> None:
    append(store, "orders/1", range(1, 31))
    page = open_events(visit, store, "prefix=orders/")
    expect_values(page, 30, 11)
    append(store, "carts/1", range(5))
    append(store, "orders/2", range(31, 34))
    expect_values(page, 33, 14)
    page.get_by_role("button", name="Older events").click()
    expect_values(page, 33, 1)
    expect(page.locator("#events-note")).to_have_text("There are no older events.")
    expect(page.locator("#connection")).to_have_text("Not updating")

    # After a burst, the page skips to the newest events, and the others are older events.
    for first in range(34, 534, 100):
        append(store, "orders/3", range(first, first + 100))
    page.get_by_label("Follow new events").check()
    expect_values(page, 533, 514)
    page.get_by_role("button", name="Older events").click()
    expect_values(page, 533, 494)
    page.get_by_label("Newest").select_option("100")
    expect_values(page, 533, 434)


def test_a_caller_with_prefixes_sees_its_events_as_text(
    visit: Visit, store: Store, pictures: Path
) -> None:
    append(store, "secret/1", range(1))
    name = json.dumps(f"team/ {HOSTILE['HTML']}\u202e")
    value = '{"value":{"id":12345678901234567890123,"price":1.10},"note":"<b>\\"value\\":"}'
    store.call("POST", "events", f'{{"key":{name},"value":{value}}}'.encode())
    page = open_events(visit, store, "", "team", width=360, dark=True, locale="pt-BR")
    expect(page.locator("#events .key-name")).to_have_text([f"team/␣{HOSTILE['HTML']}\\u202e"])
    expect(page.locator(".views a:visible")).to_have_text(["Chaves", "Eventos"])
    page.locator("#events summary").click()
    expect(page.locator("#events .value")).to_contain_text('"price": 1.10')
    assert re.sub(r"\s", "", page.locator("#events .value").inner_text()) == value
    assert page.locator("main img, main script, main b").count() == 0
    page.screenshot(path=pictures / "events-360.png", full_page=True)
    assert is_as_wide_as_the_window(page)
    assert violations(page) == ""
    page.locator("#find-prefix").fill("secret/")
    page.keyboard.press("Enter")
    expect(page.locator("#events-note")).to_have_text("Você não pode ler estes eventos.")
    expect(page.locator("#events li")).to_have_count(0)


def test_it_says_when_retention_has_overtaken_it(visit: Visit, store: Store) -> None:
    append(store, "slow/1", range(1, 3))
    page = open_events(visit, store, "prefix=slow/", failing=True)
    expect_values(page, 2, 1)
    gone = {"ok": False, "error": "Deleted", "resume_index": 7000}
    page.route(FOLLOWING, lambda route: route.fulfill(status=410, json=gone), times=1)
    append(store, "slow/1", range(3, 4))
    gap = page.locator("#events-gap")
    expect(gap).to_contain_text("Events before index 7,000 may be missing", timeout=PATIENCE_MS)
    expect_values(page, 3, 1)


def test_it_reports_an_outage_and_a_restore_that_loses_events(visit: Visit, tmp_path: Path) -> None:
    with running(tmp_path, has_tokens=False) as store:
        append(store, "orders/1", range(1, 3))
        paxosd(store, "backup", "backup")
        append(store, "orders/lost", range(100, 101))
        page = open_events(visit, store, "", failing=True)
        expect(page.locator("#events li")).to_have_count(3)
        store.kill("client")
        expect(page.locator("#lost")).to_contain_text("The events cannot be read")
        store.start("client")
        restore(store, ["--skip-to", "auto"])
        append(store, "orders/1", range(3, 4))
        gap = page.locator("#events-gap")
        expect(gap).to_contain_text("A restore has replaced the list", timeout=PATIENCE_MS)
        expect_values(page, 3, 1)
        expect(page.locator("#lost")).to_be_hidden()


def append(store: Store, name: str, numbers: range) -> None:
    """Appends one event for each number, in one transaction."""
    store.call("POST", "txn", {"then": [{"append": {"key": name, "value": it}} for it in numbers]})


def open_events(
    visit: Visit, store: Store, place: str, caller: str = "admin", **how: object
) -> Page:
    """Opens the page of the events."""
    return visit(f"{store.url}page/events.html#{place}", token=store.tokens.get(caller, ""), **how)


def expect_values(page: Page, newest: int, oldest: int) -> None:
    """Waits until the page shows exactly the numbers from `newest` down to `oldest`."""
    numbers = [str(number) for number in range(newest, oldest - 1, -1)]
    expect(page.locator("#events .preview")).to_have_text(numbers)
