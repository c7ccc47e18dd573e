"""Finding and reading keys: the sizes of folders, the search, indented JSON, and spaces."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Route, expect

from conftest import Visit
from real_cluster import Store, running
from test_page import is_as_wide_as_the_window, violations

#: JSON that would change if it were parsed and serialized, and how the page must show it.
COMPACT = r'{"id":12345678901234567890,"2":[1.10,1e400,{}],"id":"a\",{\u00e9"}'
INDENTED = r"""{
  "id": 12345678901234567890,
  "2": [
    1.10,
    1e400,
    {}
  ],
  "id": "a\",{\u00e9"
}"""


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    """Run a cluster with a folder of 120 keys."""
    with running(tmp_path_factory.mktemp("browsing")) as store:
        puts = [{"put": {"key": f"team/hosts/Web{it:03}", "value": "x"}} for it in range(120)]
        store.call("POST", "txn", {"then": puts})
        store.put("team/logs/big", "x" * 50_000)
        store.put("secret/web007", "hidden")
        yield store


def test_folders_have_sizes_and_a_search_says_when_it_is_partial(
    visit: Visit, store: Store, pictures: Path
) -> None:
    page = store.open(visit, "", "team", width=360)
    sizes = [re.compile(r"120 keys, \d+ kB"), re.compile("1 key, 50 kB")]
    expect(page.locator("#children .aside")).to_have_text(sizes)
    expect(page.locator("#folder-size")).to_contain_text("121 keys")
    names, note = page.locator("#children code"), page.locator("#search-note")

    def search(text: str) -> None:
        page.get_by_label("A part of a name").fill(text)
        page.keyboard.press("Enter")

    search("wEB007")
    expect(names).to_have_text(["hosts/Web007"])
    expect(note).to_contain_text("1 of 121. All keys with this prefix were searched.")
    search("web")
    expect(names).to_have_count(25)
    page.get_by_role("link", name="Search further").click()
    expect(names.first).to_have_text("hosts/Web025")

    # With short pages, a small folder reaches the limit of requests of one search.
    def shorten(route: Route) -> None:
        route.continue_(url=route.request.url.replace("limit=5000", "limit=10"))

    page.route(re.compile("limit=5000"), shorten)
    search("big")
    expect(note).to_contain_text("0 of 100. The search is partial")
    page.get_by_role("link", name="Search further").click()
    expect(names).to_have_text(["logs/big"])
    page.screenshot(path=pictures / "search-360.png", full_page=True)
    assert is_as_wide_as_the_window(page)
    assert violations(page) == ""
    page.locator("#trail a").click()
    expect(names).to_have_text(["hosts/", "logs/"])


def test_json_is_indented_only_for_viewing(visit: Visit, store: Store) -> None:
    store.put("json", COMPACT)
    page = store.open(visit, "key=json")
    value, choice = page.locator("#key-value"), page.locator("#key-indent")
    expect(choice).to_be_visible()
    assert value.text_content() == INDENTED
    page.locator("#key-edit").click()
    expect(page.locator("#editor-value")).to_have_value(COMPACT)
    page.locator("#editor-cancel").click()
    choice.uncheck()
    assert value.text_content() == COMPACT
    choice.check()
    store.put("json", "[" * 100_000 + "]" * 100_000)
    expect(value).to_contain_text("…")
    store.put("json", "{not:json}")
    expect(value).to_have_text("{not:json}")
    expect(choice).to_be_hidden()


def test_names_that_differ_in_spaces_look_different(visit: Visit, store: Store) -> None:
    shown = {
        " db": "␣db",
        "a  b": "a␣␣b",
        "a b": "a b",
        "db": "db",
        "db ": "db␣",
        "db /x": "db␣/",
        "db\u00a0": "db\\u00a0",
        "db␣": "db\\u2423",
    }
    for name in shown:
        store.put(f"spaces/{name}", "x")
    page = store.open(visit, "prefix=spaces/")
    expect(page.locator("#children code")).to_have_text(list(shown.values()))
    page.get_by_role("link", name="db␣", exact=True).click()
    expect(page.locator("#key-name")).to_have_text("spaces/db␣")
