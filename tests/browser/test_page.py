"""The page in states that are hard to cause; `fake_cluster.py` plays the nodes."""

from __future__ import annotations

import re
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Page, expect

from conftest import Serve, Visit
from fake_cluster import LOCAL

#: As many nodes as a cluster can have.
MANY = {"proposer": 9, "acceptor": 15, "learner": 35, "client": 40}

#: The names that reach beyond their place or their card. `scrollWidth` is rounded, and would miss
#: some: a part of a pixel is enough for an ellipsis to hide the number at the end.
CUT = """names => names.filter(name => {
    const text = document.createRange();
    text.selectNodeContents(name);
    const right = it => it.getBoundingClientRect().right;
    return right(text) > Math.min(right(name), right(name.closest(".node")));
}).map(name => name.textContent)"""

NO_QUORUM = {
    "kind": "no_quorum",
    "severity": "error",
    "nodes": ["acceptor1", "acceptor2"],
    "text": "There is no leader, because acceptor1 and acceptor2 do not answer.",
    "advice": "Start acceptor1 or acceptor2.",
}


def test_it_says_what_is_wrong_and_what_to_do(visit: Visit, serve: Serve) -> None:
    server = serve()
    server.cluster.act("acceptor1", "kill")
    server.cluster.act("acceptor2", "kill")
    server.cluster.findings = [NO_QUORUM, {**NO_QUORUM, "kind": "new", "text": "A new problem."}]
    english = visit(server.url).locator("#findings > li")
    expect(english).to_have_count(2)
    expect(english.first).to_contain_text(NO_QUORUM["text"])
    expect(english.first).to_contain_text(NO_QUORUM["advice"])
    portuguese = visit(server.url, locale="pt-BR").locator("#findings > li")
    expect(portuguese.first).to_contain_text("acceptor1 e acceptor2 não respondem")
    # Better in English than not at all, and marked so for those who listen.
    expect(portuguese.last).to_contain_text("A new problem.")
    expect(portuguese.last).to_have_attribute("lang", "en")


def test_every_finding_that_it_knows_reads_well_in_portuguese(visit: Visit, serve: Serve) -> None:
    server = serve()
    page = visit(server.url, locale="pt-BR")
    kinds = page.evaluate("import('./page/portuguese.js').then(it => Object.keys(it.FINDINGS))")
    server.cluster.act("acceptor1", "kill")
    server.cluster.act("acceptor2", "pause")
    nodes = ["acceptor1", "acceptor2", "acceptor3"]
    server.cluster.findings = [
        {**NO_QUORUM, "kind": it, "nodes": nodes, "value": 7} for it in kinds
    ]
    findings = page.locator("#findings > li")
    expect(findings).to_have_count(len(kinds))
    for text in findings.all_inner_texts():
        assert not re.search(r"undefined|\[object|\u2013|  |\.\.", text), text
    assert page.locator("#findings > li[lang=en]").count() == 0


@pytest.mark.parametrize("width", [1440, 390])
def test_it_has_room_for_99_nodes(visit: Visit, serve: Serve, width: int) -> None:
    server = serve(MANY)
    server.cluster.write("a value")
    page = visit(server.url, width)
    expect(page.locator(".node")).to_have_count(99)
    expect(page.locator("#steps .is-current")).to_have_count(1)
    assert is_as_wide_as_the_window(page)


@pytest.mark.parametrize(("width", "dark"), [(1440, False), (390, True)])
def test_it_speaks_of_machines_where_there_are_some(
    visit: Visit, serve: Serve, pictures: Path, width: int, dark: bool
) -> None:
    server = serve(dict.fromkeys(MANY, 3))
    cluster = server.cluster
    cluster.machines = [
        {"name": f"machine{it}", "nodes": [f"{role}{it}" for role in MANY]} for it in (1, 2, 3)
    ]
    down = cluster.machines[1]["nodes"]
    for name in [*down, "client3"]:
        cluster.act(name, "kill")
    cluster.findings = [{**NO_QUORUM, "kind": "machine_down", "severity": "warning", "nodes": down}]
    cluster.controls = False
    page = visit(server.url, width, dark, locale="pt-BR", calm=True)
    expect(page.locator("#headline-text")).to_have_text("machine1 lidera o cluster")
    expect(page.locator("#headline-note")).to_contain_text("Máquinas saudáveis: 1 de 3.")
    states = ["lidera", "fora do ar", "problema em client3"]
    expect(page.locator("#machines .state")).to_have_text(states)
    expect(page.locator("#findings .text")).to_have_text("machine2 está fora do ar.")
    page.screenshot(path=pictures / f"machines-{width}.png")
    assert is_as_wide_as_the_window(page)
    assert violations(page) == ""


@pytest.mark.parametrize(
    ("roles", "prefix"),
    [(LOCAL, ""), (LOCAL, "a_long_name_for_"), (MANY, "")],
    ids=["ten", "long names", "many"],
)
def test_nodes_can_be_told_apart_in_a_narrow_window(
    visit: Visit, serve: Serve, roles: dict[str, int], prefix: str
) -> None:
    server = serve(roles)
    # As outside of `paxosd dev`, where a name has the least room.
    server.cluster.controls = False
    for node in server.cluster.nodes:
        node["name"] = prefix + node["name"]
    page = visit(server.url, 360, calm=True)
    names = page.locator(".node .name")
    expect(names).to_have_count(sum(roles.values()))
    assert names.evaluate_all(CUT) == []
    assert is_as_wide_as_the_window(page)


def test_what_only_one_node_says_of_others_is_no_news(visit: Visit, serve: Serve) -> None:
    server = serve()
    nodes = server.cluster.nodes
    # A node that was paused thinks that all others were away.
    for peer in nodes[:5]:
        server.cluster.tell(nodes[7], "revived", f"{peer['name']} answers again", peer=peer["id"])
    for witness in nodes[:5]:
        server.cluster.tell(witness, "revived", "learner2 answers again", peer=nodes[7]["id"])
    news = visit(server.url).locator("#news li")
    expect(news).to_have_count(1)
    expect(news).to_contain_text("proposer1: learner2 answers again")


def test_it_works_behind_a_path(visit: Visit, serve: Serve) -> None:
    server = serve(prefix="/monitor/client1")
    page = visit(server.url)
    asked: list[str] = []
    page.on("request", lambda request: asked.append(urlsplit(request.url).path))
    page.reload()
    send(page, "behind a path")
    expect(page.locator("#values li")).to_have_count(1)
    assert {"/monitor/client1/page/page.css", "/monitor/client1/send"} <= set(asked)
    assert [path for path in asked if not path.startswith("/monitor/client1/")] == []


def test_it_connects_again_by_itself(visit: Visit, serve: Serve) -> None:
    server = serve()
    page = visit(server.url)
    server.is_silent = True
    expect(page.locator("#lost")).to_be_visible(timeout=15_000)
    server.is_silent = False
    expect(page.locator("#lost")).to_be_hidden(timeout=15_000)
    expect(page.locator("#connection")).to_have_text("Live from client1")


def test_ports_that_cannot_write_have_no_form(visit: Visit, serve: Serve) -> None:
    server = serve()
    server.cluster.send = None
    server.cluster.controls = False
    server.cluster.write("still shown")
    page = visit(server.url)
    expect(page.locator("#values li")).to_have_count(1)
    expect(page.locator("#send")).to_be_hidden()
    expect(page.locator("#kill-leader")).to_be_hidden()
    expect(page.locator(".act")).to_have_count(0)


def test_a_failed_write_says_so_and_keeps_the_value(visit: Visit, serve: Serve) -> None:
    server = serve()
    page = visit(server.url)
    # The browser itself reports a status of 503 in the console, so the answer has another one.
    problem = {"ok": False, "error": "No leader", "outcome": "not_applied"}
    page.route("**/send", lambda route: route.fulfill(status=200, json=problem))
    send(page, "precious")
    expect(page.locator("#send-result")).to_contain_text("Not written")
    expect(page.locator("#send-value")).to_have_value("precious")


def test_a_second_try_has_the_same_key(visit: Visit, serve: Serve) -> None:
    page = visit(serve().url)
    keys: list[str | None] = []
    page.on("request", lambda request: keys.append(request.headers.get("idempotency-key")))
    unknown = {"ok": False, "error": "The outcome is unknown", "outcome": "unknown"}
    page.route("**/send", lambda route: route.fulfill(status=200, json=unknown))
    send(page, "once")
    expect(page.locator("#send-result")).to_contain_text("written only once")
    page.unroute("**/send")
    page.locator("#send-submit").click()
    expect(page.locator("#send-result")).to_contain_text("Stored at index 1")
    send(page, "another")
    expect(page.locator("#send-result")).to_contain_text("Stored at index 2")
    first, second, third = [key for key in keys if key]
    assert first == second
    assert first != third


def test_the_keyboard_is_enough(visit: Visit, serve: Serve) -> None:
    server = serve()
    server.cluster.write("first")
    page = visit(server.url)
    press_until(page, "#send-value")
    page.keyboard.type("typed")
    page.keyboard.press("Enter")
    expect(page.locator("#values li").first).to_contain_text("typed")
    press_until(page, ".slot .open")
    page.keyboard.press("Enter")
    expect(page.locator("#sheet")).to_be_visible()
    page.keyboard.press("Escape")
    expect(page.locator("#sheet")).to_be_hidden()
    expect(page.locator(".slot .open").first).to_be_focused()


def test_nothing_moves_for_those_who_want_no_motion(visit: Visit, serve: Serve) -> None:
    server = serve()
    server.cluster.write("still")
    page = visit(server.url, calm=True)
    expect(page.locator(".thread")).not_to_have_count(0)
    expect(page.locator(".dot")).to_have_count(0)


def test_the_language_can_be_changed(visit: Visit, serve: Serve) -> None:
    page = visit(serve().url, locale="fr-FR")
    expect(page.locator("#headline-text")).to_contain_text("leads the cluster")
    page.get_by_role("button", name="PT", exact=True).click()
    expect(page.locator("#headline-text")).to_contain_text("lidera o cluster")
    expect(page.locator("html")).to_have_attribute("lang", "pt-BR")
    page.reload()
    expect(page.locator("#headline-text")).to_contain_text("lidera o cluster")


@pytest.mark.parametrize("dark", [False, True])
def test_it_is_accessible(visit: Visit, serve: Serve, dark: bool) -> None:
    server = serve()
    server.cluster.write("a value")
    server.cluster.act("learner2", "kill")
    # Without motion, so that nothing is measured while it fades.
    page = visit(server.url, dark=dark, calm=True)
    assert violations(page) == ""
    page.locator(".node .open").first.click()
    assert violations(page) == ""


def send(page: Page, value: str) -> None:
    """Sends `value` through the form."""
    page.locator("#send-value").fill(value)
    page.locator("#send-submit").click()


def press_until(page: Page, selector: str) -> None:
    """Presses Tab until an element that matches `selector` has the focus."""
    for _ in range(100):
        page.keyboard.press("Tab")
        if page.evaluate("selector => document.activeElement.matches(selector)", selector):
            return
    raise AssertionError(f"Tab does not reach {selector}")


def is_as_wide_as_the_window(page: Page) -> bool:
    """Whether nobody has to scroll sideways."""
    wide = page.evaluate("document.documentElement.scrollWidth <= innerWidth")
    return wide is True


def violations(page: Page) -> str:
    """What axe finds wrong, as text."""
    results = Axe().run(page)
    return str(results.generate_report()) if results.violations_count else ""
