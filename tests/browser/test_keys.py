"""The page of the keys, against a real cluster that asks for tokens."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

import pytest
from playwright.sync_api import expect

from conftest import Serve, Visit
from real_cluster import LONG_ID, Store, running
from test_dev import HOSTILE, PATIENCE_MS
from test_page import is_as_wide_as_the_window, violations

#: How many keys the large folder has. Set the variable to try a million.
MANY = int(os.environ.get("PAXOSD_PAGE_KEYS", "2000"))


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    """Run a cluster with some keys, leases and locks."""
    with running(tmp_path_factory.mktemp("keys")) as store:
        fill(store)
        yield store


def fill(store: Store) -> None:
    """Writes what the tests look at."""
    store.put("motd", "Welcome")
    store.put("config/db", json.dumps({"host": "db1.example", "port": 5432}, indent=2))
    store.put("config/web/port", "8080")
    store.put("secret/password", "hidden")
    store.put("team/colour", "blue")
    for holder in ["web1:4711", "web2:815", "web3:42"]:
        lease = store.call("POST", "leases", {"ttl": 3600})["id"]
        store.put(f"team/deploy/{lease:x}", holder, lease)
    store.call("POST", "v3/lease/grant", {"ID": str(LONG_ID), "TTL": 7200})
    store.put("secret/session", "", LONG_ID)
    for first in range(0, MANY, 125):
        keys = range(first, min(first + 125, MANY))
        puts = [{"put": {"key": f"many/{number:07}", "value": "x"}} for number in keys]
        store.call("POST", "txn", {"then": puts})


def test_the_page_of_the_cluster_leads_to_a_value_and_its_changes(
    visit: Visit, store: Store
) -> None:
    page = visit(store.url, token=store.tokens["admin"])
    page.get_by_role("link", name="Keys").click()
    for name in ["config/", "web/", "port"]:
        page.locator("#children").get_by_role("link", name=name, exact=True).click()
    expect(page.locator("#key-value")).to_have_text("8080")
    store.call("DELETE", "keys/config/web/port")
    expect(page.locator("#key-facts")).to_have_text("This key does not exist.")
    store.put("config/web/port", "443")
    expect(page.locator("#key-value")).to_have_text("443")
    # A watch does not carry the caller, so the page reads it afterwards.
    expect(page.locator("#key-facts")).to_contain_text(re.compile(r"Changed at .* by admin\.$"))
    expect(page.locator("#versions .aside")).to_contain_text(["admin, "] * 3)
    expect(page.locator("#versions button > :first-child")).to_have_text(["443", "deleted", "8080"])
    page.locator("#trail").get_by_role("link", name="config/").click()
    expect(page.locator("#children code")).to_have_text(["db", "web/"])
    page.go_back()
    expect(page.locator("#children code")).to_have_text(["port"])


def test_the_name_of_a_value_is_shown_as_text(visit: Visit, store: Store, pictures: Path) -> None:
    appends = [{"value": "plain"}, {"key": "orders/<b>17", "value": {"paid": 30}}]
    page = visit(store.url, token=store.tokens["admin"])
    store.call("POST", "txn", {"then": [{"append": it} for it in appends]})
    expect(page.locator("#values .name")).to_have_text(["orders/<b>17"], timeout=PATIENCE_MS)
    page.locator("#values").screenshot(path=pictures / "names.png")


def test_other_ports_link_to_the_keys_of_a_healthy_client(visit: Visit, serve: Serve) -> None:
    server = serve()
    server.cluster.act("client1", "kill")
    link = visit(server.url).get_by_role("link", name="Keys")
    expect(link).to_have_attribute("href", "http://127.0.0.1:3010/page/keys.html")


def test_a_large_folder_comes_a_page_at_a_time(visit: Visit, store: Store) -> None:
    page = store.open(visit)
    expect(page.locator("#children")).to_contain_text("team/")
    assert int(page.locator("#key-count").inner_text().replace(",", "")) > MANY
    page.get_by_role("link", name="many/").click()
    expect(page.locator("#children li")).to_have_count(25)
    page.get_by_role("link", name="Next keys").click()
    expect(page.locator("#children code").first).to_have_text("0000025")
    page.locator("#find-prefix").fill(f"many/{MANY - 1:07}")
    page.keyboard.press("Enter")
    expect(page.locator("#children code")).to_have_text([f"{MANY - 1:07}"])
    expect(page.get_by_role("link", name="Next keys")).to_be_hidden()


def test_leases_count_down_and_locks_name_their_queue(visit: Visit, store: Store) -> None:
    page = store.open(visit)
    expect(page.locator("#locks li")).to_contain_text(
        ["Held by web1:4711. Waiting: web2:815, web3:42"]
    )
    expect(page.locator("#leases")).to_contain_text(f"lease {LONG_ID}")
    lease = page.locator("#leases li", has_text="team/deploy/").first
    expect(lease).to_contain_text("sec left of 1 hr", timeout=PATIENCE_MS)
    expect(lease).not_to_have_text(lease.text_content() or "", timeout=PATIENCE_MS)


def test_a_caller_with_prefixes_sees_only_its_keys(visit: Visit, store: Store) -> None:
    page = visit(store.url, token=store.tokens["team"])
    expect(page.locator("#headline-note")).to_contain_text("begin with team/ and config/")
    expect(page.locator("#children code")).to_have_text(["colour", "deploy/"])
    expect(page.locator("#leases li")).to_have_count(3)
    expect(page.locator("#locks li")).to_have_count(1)
    expect(page.get_by_role("link", name="Cluster")).to_be_hidden()
    page.locator("#roots").get_by_role("link", name="config/").click()
    expect(page.locator("#children code")).to_have_text(["db", "web/"])
    page.goto(f"{store.url}page/keys.html#prefix=secret/&key=secret/password")
    expect(page.locator("#children-none")).to_have_text("You may not read these keys.")
    assert "hidden" not in page.locator("main").inner_text()


@pytest.mark.parametrize("kind", HOSTILE)
def test_keys_and_values_stay_text(visit: Visit, store: Store, kind: str) -> None:
    text, prefix = HOSTILE[kind].replace("/", "|"), f"text/{kind}/"
    lease = store.call("POST", "leases", {"ttl": 600})["id"]
    store.put(f"{prefix}{text}/{lease:x}", text, lease)
    page = store.open(visit, f"prefix={quote(prefix)}", width=390)
    page.locator("#locks a").click()
    expect(page.locator("#key-value")).to_be_visible()
    store.put(f"{prefix}{text}/{lease:x}", text, lease)
    expect(page.locator("#versions li")).to_have_count(2)
    shown = "".join(f"\\u{ord(it):04x}" if it in "\a\x1b\u202e\u2028" else it for it in text)
    for place in ["#children", "#leases", "#locks", "#key-name", "#key-value"]:
        assert shown in page.locator(place).inner_text(), place
    assert page.locator("main img, main script").count() == 0
    assert is_as_wide_as_the_window(page)
    store.call("DELETE", f"leases/{lease}")


def test_bytes_that_are_no_text_and_long_values_are_shown(visit: Visit, store: Store) -> None:
    store.put(b"bytes/\xff&=#", b"\x00\xfe")
    store.put("bytes/long", "x" * 1_000_000)
    page = store.open(visit, "prefix=bytes/", width=390)
    page.get_by_role("link", name="\\xff&=#").click()
    expect(page.locator("#key-value")).to_have_text("\\x00\\xfe")
    page.get_by_role("link", name="long").click()
    expect(page.locator("#key-facts")).to_contain_text("1 MB")
    assert len(page.locator("#key-value").inner_text()) == 10_001
    assert is_as_wide_as_the_window(page)


def test_it_says_when_it_is_not_up_to_date_and_recovers(visit: Visit, store: Store) -> None:
    page = store.open(visit, locale="pt-BR")
    expect(page.locator("#connection")).to_have_text("Ao vivo")
    page.evaluate("() => { window.real = fetch; window.fetch = () => Promise.reject(); }")
    expect(page.locator("#lost")).to_have_text("Não foi possível ler as chaves: sem resposta")
    page.evaluate("() => { window.fetch = window.real; }")
    expect(page.locator("#lost")).to_be_hidden()


@pytest.mark.parametrize("dark", [False, True])
@pytest.mark.parametrize("width", [1440, 390])
def test_it_is_accessible_and_fits_the_window(
    visit: Visit, store: Store, pictures: Path, width: int, dark: bool
) -> None:
    caller, locale = ("team", "pt-BR") if dark else ("admin", "en-US")
    page = store.open(visit, "key=config/db", caller, width=width, dark=dark, locale=locale)
    expect(page.locator("#key-value")).to_contain_text("db1.example")
    store.put("config/db", json.dumps({"host": "db1.example", "port": width + dark}, indent=2))
    expect(page.locator("#versions li").first).to_contain_text(str(width + dark))
    name = f"keys-{width}-{'dark' if dark else 'light'}.png"
    page.screenshot(path=pictures / name, full_page=True)
    assert violations(page) == ""
    assert is_as_wide_as_the_window(page)
