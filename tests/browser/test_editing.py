"""Creating, editing, deleting and restoring keys on the page, against a real cluster."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

import pytest
from playwright.sync_api import Locator, Page, Route, expect

from conftest import Visit
from real_cluster import LONG_ID, Store, running
from test_dev import HOSTILE, PATIENCE_MS
from test_page import is_as_wide_as_the_window, violations

#: Values that a text field would change, or that the page shows only in part.
FRAGILE = {
    "all bytes": bytes(range(256)),
    "CRLF": b"one\r\ntwo\r\n",
    "lone CR": b"one\rtwo\r",
    "mixed line ends": b"one\r\ntwo\nthree\r",
    "BOM": "\ufeffcafé".encode(),
    "NUL": b"a\x00b",
    "like escapes": b"\\x41 \\\\ \\n",
    "like escapes, binary": b"\\x41 \\\\ \\n \xff",
    "surrogate": b"\xed\xa0\x80",
    "outer space": b"\n \t padded \n\n",
    "empty": b"",
    "long": "a line with é\n".encode() * 3000,
    "long, binary": bytes(range(256)) * 100,
}


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    """Run a cluster that asks for tokens."""
    with running(tmp_path_factory.mktemp("editing")) as store:
        yield store


def test_a_key_is_created_edited_and_deleted_with_the_keyboard(visit: Visit, store: Store) -> None:
    page = store.open(visit, "prefix=keyboard/")
    named(page, "New key").press("Enter")
    expect(page.get_by_role("textbox", name="Key", exact=True)).to_be_focused()
    page.keyboard.type("greeting")
    page.keyboard.press("Tab")
    page.keyboard.press("Tab")
    page.keyboard.type("hello")
    page.keyboard.press("Control+Enter")
    expect(page.locator("#key-value")).to_have_text("hello")
    expect(page.locator("#children code")).to_have_text(["greeting"])

    named(page, "Edit").press("Enter")
    page.keyboard.type("oh, ")
    page.keyboard.press("Escape")
    page.keyboard.press("Escape")
    expect(message(page)).to_contain_text("not saved")
    page.keyboard.press("Control+Enter")
    expect(page.locator("#key-value")).to_have_text("oh, hello")
    expect(named(page, "Edit")).to_be_focused()

    named(page, "Delete").press("Enter")
    question = page.get_by_role("dialog", name="Delete this key?")
    expect(named(question, "Cancel")).to_be_focused()
    page.keyboard.press("Enter")
    expect(question).to_be_hidden()
    assert store.value("keyboard/greeting") == b"oh, hello"
    for key in ["Enter", "Tab", "Enter"]:
        page.keyboard.press(key)
    expect(page.locator("#key-facts")).to_have_text("This key does not exist.")
    expect(named(page, "Create")).to_be_focused()
    assert store.value("keyboard/greeting") is None


def test_the_second_of_two_tabs_is_told_and_keeps_its_text(visit: Visit, store: Store) -> None:
    store.put("tabs", "start")
    first, second = store.open(visit, "key=tabs"), store.open(visit, "key=tabs")
    edit(first, "from the first")
    edit(second, "from the second")
    submit(first, "Save")
    named(second, "Save").dblclick()
    expect(message(second)).to_have_text(
        "The key has changed since you opened it. Your change was not applied."
    )
    expect(message(second)).to_be_focused()
    second.keyboard.press("Control+Enter")
    expect(draft(second)).to_have_value("from the second")
    expect(second.locator("#editor-current-value")).to_have_text("from the first")
    expect(second.locator("#editor-difference code")).to_have_text(
        ["from the first", "from the second"]
    )
    assert store.value("tabs") == b"from the first"

    # Overwriting has a condition too.
    store.put("tabs", "from a program")
    named(second, "Overwrite the current value").click()
    expect(second.locator("#editor-current-value")).to_have_text("from a program")
    draft(second).fill("from all")
    expect(second.locator("#editor-difference ins code")).to_have_text("from all")
    submit(second, "Overwrite the current value")
    expect(first.locator("#key-value")).to_have_text("from all")


def test_creating_deleting_and_restoring_have_conditions(visit: Visit, store: Store) -> None:
    store.put("stale", "one")
    page = store.open(visit)
    create(page, "stale", "mine")
    named(editor(page), "Create").click()
    expect(message(page)).to_contain_text("This key already exists.")
    named(page, "Discard my changes").click()

    page.get_by_role("link", name="stale").click()
    named(page, "Delete").click()
    store.put("stale", "two")
    named(editor(page), "Delete").click()
    expect(message(page)).to_contain_text("The key has changed")
    expect(page.locator("#editor-current-value")).to_have_text("two")
    named(page, "Cancel").click()

    expect(versions(page)).to_have_text(["two", "one"])
    ask_to_restore(page, 1)
    store.put("stale", "three")
    named(page, "Restore").click()
    expect(message(page)).to_contain_text("The key has changed")
    expect(page.locator("#editor-difference code")).to_have_text(["three", "one"])
    named(page, "Cancel").click()
    assert store.value("stale") == b"three"

    edit(page, "four")
    store.call("DELETE", "keys/stale")
    named(page, "Save").click()
    expect(message(page)).to_contain_text("The key was deleted")
    assert store.value("stale") is None
    submit(page, "Create the key again")
    assert store.value("stale") == b"four"


@pytest.mark.parametrize("kind", FRAGILE)
def test_no_byte_is_damaged_by_editing_or_restoring(visit: Visit, store: Store, kind: str) -> None:
    key, value = f"fragile/{kind}", FRAGILE[kind]
    store.put(key, value)
    page = store.open(visit, f"key={quote(key)}")
    named(page, "Edit").click()
    page.keyboard.type("!")
    submit(page, "Save")
    assert store.value(key) == b"!" + value
    expect(versions(page)).to_have_count(2)
    ask_to_restore(page, 1)
    submit(page, "Restore")
    assert store.value(key) == value


def test_escapes_are_checked_and_cannot_be_switched_off_at_a_loss(
    visit: Visit, store: Store
) -> None:
    store.put("escapes", b"a\\b\r\n")
    page = store.open(visit, "key=escapes")
    named(page, "Edit").click()
    expect(editor(page)).to_contain_text("Lines end with CRLF")
    escapes = page.get_by_role("checkbox", name="Use escapes")
    escapes.check()
    expect(draft(page)).to_have_value("a\\\\b\\x0d\n")
    draft(page).fill("\\xf")
    named(page, "Save").click()
    expect(message(page)).to_contain_text("“\\xf” is not an escape")
    draft(page).fill("é\\xFF")
    escapes.click()
    expect(message(page)).to_contain_text("This value needs escapes")
    expect(escapes).to_be_checked()
    submit(page, "Save")
    assert store.value("escapes") == b"\xc3\xa9\xff"


@pytest.mark.parametrize(
    ("typed", "key"),
    [("..", b".."), ("a/../b//", b"a/../b//"), ("\\xff\\x00\\x0a\\\\ +%&#?", b"\xff\0\n\\ +%&#?")],
)
def test_a_key_may_have_any_name(visit: Visit, store: Store, typed: str, key: bytes) -> None:
    page = store.open(visit)
    create(page, typed, "one")
    submit(page, "Create")
    assert store.value(key) == b"one"
    named(page, "Delete").click()
    submit(page, "Delete")
    assert store.value(key) is None
    page.reload()
    expect(versions(page)).to_have_text(["deleted", "one"])
    ask_to_restore(page, 1)
    submit(page, "Restore")
    assert store.value(key) == b"one"


def test_markup_stays_text_in_the_editor_and_in_differences(visit: Visit, store: Store) -> None:
    markup = f"</textarea>{HOSTILE['HTML']}"
    store.put(markup, markup)
    store.put(markup, f"{markup}\n<b>new</b> \u202e")
    page = store.open(visit, f"key={quote(markup, safe='')}")
    expect(versions(page)).to_have_count(2)
    versions(page).first.click()
    expect(page.locator("#version-difference code")).to_have_text([markup, "<b>new</b> \\u202e"])
    named(page, "Close").click()
    edit(page, markup)
    store.put(markup, "<i>theirs</i>")
    named(page, "Save").click()
    expect(page.locator("#editor-difference code")).to_have_text(["<i>theirs</i>", markup])
    expect(page.locator("#editor-key")).to_have_text(markup)
    assert page.locator("body").locator("img, script, b, i").count() == 0
    assert page.title() == "Keys \u2013 paxosd"


def test_a_key_keeps_its_lease(visit: Visit, store: Store) -> None:
    store.call("POST", "v3/lease/grant", {"ID": str(LONG_ID), "TTL": 600})
    store.put("leased", "one")
    store.put("leased", "two", LONG_ID)
    page = store.open(visit, "key=leased")
    edit(page, "three")
    expect(editor(page)).to_contain_text(f"keeps lease {LONG_ID}")
    submit(page, "Save")
    expect(versions(page)).to_have_count(3)
    ask_to_restore(page, 2)
    submit(page, "Restore")
    entry = store.entry("leased")
    assert entry and (entry["value"], entry["lease"]) == ("one", LONG_ID)

    expect(versions(page)).to_have_count(4)
    edit(page, "four")
    store.call("DELETE", f"leases/{LONG_ID}")
    named(page, "Save").click()
    expect(editor(page)).to_contain_text("It is written without one, and will not expire.")


def test_only_what_the_caller_may_write_has_controls(visit: Visit, store: Store) -> None:
    store.put("config/db", "db1")
    store.put("config/db", "db2")
    for caller in ["reader", "team"]:
        page = store.open(visit, "prefix=config/&key=config/db", caller)
        expect(versions(page)).to_have_text(["db2", "db1"])
        expect(page.get_by_role("button", name=re.compile("New key|Edit|Delete"))).to_have_count(0)
        versions(page).last.click()
        expect(page.get_by_role("dialog").get_by_role("button")).to_have_text(["Close"])
    named(page, "Close").click()
    page.locator("#roots").get_by_role("link", name="team/").click()
    create(page, "config/mine", "x")
    named(page, "Create").click()
    expect(message(page)).to_have_text("You may not write this key.")
    page.locator("#editor-name").fill("team/mine")
    submit(page, "Create")
    expect(named(page, "Edit")).to_be_visible()


def test_the_node_refuses_what_the_page_should_not_have_offered(visit: Visit, store: Store) -> None:
    store.put("guarded", "theirs")
    page = store.open(visit, "key=guarded", "reader", failing=True)
    caller = {"name": "reader", "may_write": True, "prefixes": [], "read_prefixes": []}
    page.route("**/caller", lambda route: route.fulfill(json=caller))
    edit(page, "mine")
    named(page, "Save").click()
    expect(message(page)).to_contain_text("Your change was not applied. The node says:")
    expect(draft(page)).to_have_value("mine")
    assert store.value("guarded") == b"theirs"


@pytest.mark.parametrize("loss", ["request", "response", "504"])
def test_a_retry_after_an_unknown_outcome_writes_once(
    visit: Visit, store: Store, loss: str
) -> None:
    key = f"lost/{loss}"
    store.put(key, "one")
    page = store.open(visit, f"key={key}", failing=True)
    keys = []

    def lose_the_first(route: Route) -> None:
        keys.append(route.request.headers["idempotency-key"])
        if len(keys) == 2:
            route.fulfill(status=503, json={"ok": False, "error": "No leader"})
        elif len(keys) == 3:
            route.continue_()
        else:
            if loss != "request":
                token = {"authorization": f"Bearer {store.tokens['admin']}"}
                assert route.fetch(headers=route.request.headers | token).ok
            if loss == "504":
                route.fulfill(status=504)
            else:
                route.abort()

    page.route("**/txn", lose_the_first)
    edit(page, "two")
    named(page, "Save").click()
    expect(message(page)).to_contain_text("It is not known whether your change was applied.")
    named(page, "Try again").click()
    expect(message(page)).to_contain_text("Your earlier attempt may have been applied.")
    submit(page, "Try again")
    expect(page.locator("#notice")).to_contain_text("Saved in revision")
    entry = store.entry(key)
    assert entry and (entry["value"], entry["version"]) == ("two", 2)
    assert keys == [keys[0]] * 3


def test_the_history_comes_a_page_at_a_time(visit: Visit, store: Store) -> None:
    for number in range(14):
        store.put("paged", f"same\nnumber {number}")
    page = store.open(visit, "key=paged")
    expect(versions(page)).to_have_count(10)
    # The version before the last one in the list is not loaded yet.
    versions(page).last.click()
    expect(page.locator("#version-difference code")).to_have_text(["same", "number 3", "number 4"])
    expect(page.locator("#version-difference mark")).to_have_text(["3", "4"])
    page.keyboard.press("Escape")
    store.put("paged", "same\nnumber 14")
    expect(versions(page).first).to_have_text("same number 14")
    named(page, "Older versions").click()
    expect(versions(page)).to_have_text([f"same number {it}" for it in range(14, -1, -1)])
    expect(named(page, "Older versions")).to_be_hidden()


def test_it_says_when_the_history_is_compacted(visit: Visit, store: Store) -> None:
    store.put("compacted", "one")
    store.put("compacted", "two")
    store.put("compacted", "three")
    store.put("other", "")
    store.call("POST", "compact", {"revision": store.call("GET", "store")["revision"]})
    page = store.open(visit, "key=compacted")
    expect(page.locator("#versions-note")).to_have_text("Older versions are no longer kept.")
    expect(versions(page)).to_have_text(["three"])
    versions(page).first.click()
    expect(page.locator("#version-difference")).to_contain_text("is not available")


def test_a_key_can_be_edited_while_an_old_node_has_no_history(visit: Visit, store: Store) -> None:
    store.put("upgrade", "one")
    page = store.open(visit, failing=True)
    page.route("**/store/history?*", lambda route: route.fulfill(status=404))
    page.get_by_role("link", name="upgrade").click()
    expect(page.locator("#versions-note")).to_contain_text("The history is not available")
    edit(page, "two")
    submit(page, "Save")
    expect(versions(page)).to_have_text(["two"])


def test_a_large_value_is_edited_whole(visit: Visit, store: Store) -> None:
    value = b"".join(b"setting %d = a value of some length\r\n" % it for it in range(25_000))
    store.put("megabyte", value)
    page = store.open(visit, "key=megabyte")
    named(page, "Edit").click()
    page.keyboard.press("Control+End")
    page.keyboard.type("x\n")
    submit(page, "Save")
    assert store.value("megabyte") == value + b"x\r\n"


def test_a_large_value_is_restored_whole(visit: Visit, store: Store) -> None:
    value = bytes(range(256)) * 8000
    for end in [b"1", b"2", b"3", b"4"]:
        store.put("large", value + end)
    page = store.open(visit, "key=large")
    expect(versions(page).first).to_be_visible(timeout=PATIENCE_MS)
    while (listed := versions(page).count()) < 4:
        named(page, "Older versions").click()
        expect(versions(page)).not_to_have_count(listed, timeout=PATIENCE_MS)
    ask_to_restore(page, 3)
    expect(page.locator("#editor-difference mark")).to_have_text(["4", "1"])
    submit(page, "Restore")
    assert store.value("large") == value + b"1"


def test_differences_are_right_and_their_work_is_bounded(visit: Visit, store: Store) -> None:
    page = store.open(visit)
    wrong = page.evaluate("""async () => {
        const { compare } = await import("./compare.js");
        const lines = (number) => [...number.toString(3).slice(1)];
        const shared = (a, b) => !a.length || !b.length ? 0
            : a[0] === b[0] ? 1 + shared(a.slice(1), b.slice(1))
            : Math.max(shared(a.slice(1), b), shared(a, b.slice(1)));
        for (let x = 1; x < 162; x++) for (let y = 1; y < 162; y++) {
            const [a, b] = [lines(x), lines(y)];
            const { blocks } = compare(a, b);
            const all = (...parts) => blocks.flatMap((it) => parts.flatMap((part) => it[part]));
            const isRight = all("equal", "removed").join() === a.join()
                && all("equal", "added").join() === b.join()
                && all("equal").length === shared(a, b);
            if (!isRight) return [a, b];
        }
    }""")
    assert wrong is None
    costs = page.evaluate("""async () => {
        const { showDifference } = await import("./difference.js");
        const lines = (line) => Array.from({ length: 200000 }, (_, at) => line(at)).join("\\n");
        const pairs = [
            [lines((at) => `a${at}`), lines((at) => `b${at}`)],
            [lines((at) => at), lines((at) => (at % 500 ? at : "x"))],
            [lines((at) => at % 2), lines((at) => (at % 150 ? at % 2 : "x"))],
            ["x".repeat(4e6), `${"x".repeat(2e6)}y${"x".repeat(2e6)}`],
            ["\\xff".repeat(4e6), "\\n".repeat(1e6)],
        ];
        return pairs.map((pair) => {
            const [parent, began] = [document.createElement("div"), performance.now()];
            showDifference(parent, ...pair);
            return [performance.now() - began, parent.children.length, parent.textContent.length];
        });
    }""")
    for took_ms, rows, characters in costs:
        assert took_ms < 3000 and rows < 600 and characters < 20_000, costs


@pytest.mark.parametrize("dark", [False, True])
@pytest.mark.parametrize("width", [1440, 390])
def test_the_dialogs_are_accessible_and_fit_the_window(
    visit: Visit, store: Store, pictures: Path, width: int, dark: bool
) -> None:
    def config(host: str, pool: int) -> str:
        return f"host: {host}\nport: 5432\nuser: shop\ntls: true\ntimeout: 5s\npool: {pool}"

    def check(name: str) -> None:
        page.screenshot(path=pictures / f"{name}-{width}-{'dark' if dark else 'light'}.png")
        assert violations(page) == ""
        assert is_as_wide_as_the_window(page)
        assert page.locator("dialog[open]").evaluate("it => it.scrollWidth <= it.clientWidth")

    store.put("shop/db", config("db1.example", 10))
    store.put("shop/db", config("db2.example", 10))
    locale = "pt-BR" if dark else "en-US"
    page = store.open(visit, "prefix=shop/&key=shop/db", width=width, dark=dark, locale=locale)
    versions(page).first.click()
    expect(page.locator("#version-difference mark")).to_have_text(["1", "2"])
    check("version")
    page.keyboard.press("Escape")
    page.locator("#key-new").click()
    check("create")
    page.keyboard.press("Escape")
    page.locator("#key-delete").click()
    check("delete")
    page.keyboard.press("Escape")
    page.locator("#key-edit").click()
    draft(page).fill(config("db2.example", 25))
    store.put("shop/db", config("db3.example", 10))
    page.locator("#editor-submit").click()
    expect(page.locator("#editor-force")).to_be_visible()
    check("conflict")


def named(within: Page | Locator, name: str) -> Locator:
    """The visible button with this name."""
    return within.get_by_role("button", name=name, exact=True)


def editor(page: Page) -> Locator:
    return page.locator("#editor")


def draft(page: Page) -> Locator:
    return page.locator("#editor-value")


def message(page: Page) -> Locator:
    return page.locator("#editor-message")


def versions(page: Page) -> Locator:
    """What the history lists, newest first."""
    return page.locator("#versions button > :first-child")


def create(page: Page, name: str, value: str) -> None:
    """Fills in a new key, and does not send it."""
    named(page, "New key").click()
    page.locator("#editor-name").fill(name)
    draft(page).fill(value)


def edit(page: Page, value: str) -> None:
    """Types a value for the open key, and does not send it."""
    named(page, "Edit").click()
    draft(page).fill(value)


def ask_to_restore(page: Page, position: int) -> None:
    """Opens the question whether to restore a version of the list."""
    versions(page).nth(position).click()
    named(page, "Restore this version…").click()


def submit(page: Page, button: str) -> None:
    """Sends what the editor has, which must succeed."""
    named(editor(page), button).click()
    expect(editor(page)).to_be_hidden(timeout=PATIENCE_MS)
