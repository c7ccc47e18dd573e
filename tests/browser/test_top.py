"""The page of the load. The tests supply the responses of `GET /top`."""

from __future__ import annotations

import re
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

from playwright.sync_api import Page, Route, expect

from conftest import Serve, Visit
from fake_cluster import Json
from test_dev import HOSTILE
from test_page import is_as_wide_as_the_window, violations

REQUEST = re.compile(r"/top\?")


def load(writes: float, reads: float, watches: int = 0, streams: int = 0) -> Json:
    """The figures of one row."""
    return {
        "writes_per_s": writes,
        "reads_per_s": reads,
        "written_bytes_per_s": writes * 410.5,
        "read_bytes_per_s": reads * 1220.5,
        "watches": watches,
        "streams": streams,
    }


SIZE_OF_ORDERS: Json = {"keys": 91200, "bytes": 48e6, "history_bytes": 9e6, "event_bytes": 2e9}
SIZE_OF_PODS: Json = {"keys": 5120, "bytes": 21e6}
UNKNOWN_SIZE: Json = {"keys": None, "bytes": None}

TOP: Json = {
    "prefix": "",
    "caller": None,
    "seconds": 7.4,
    "nodes": 3,
    "missing_nodes": [],
    "is_estimate": False,
    "total": load(1254.5, 3220, 215, 14),
    "callers": [
        {"name": "orders", **load(1130, 2210, 3, 2)},
        {"name": "apiserver", **load(120, 970, 212, 9)},
        {"name": None, **load(4.5, 40, 0, 3)},
    ],
    "prefixes": [
        {"name": "orders/", "kind": "folder", **SIZE_OF_ORDERS, **load(1130, 2210, 3)},
        {"name": "/registry/pods/", "kind": "folder", **SIZE_OF_PODS, **load(96, 970, 212)},
        {"name": "", "kind": "keys", "keys": 3, "bytes": 420, **load(0, 40)},
        {"name": "", "kind": "leases", **UNKNOWN_SIZE, **load(24, 0)},
        {"name": "", "kind": "list", **UNKNOWN_SIZE, **load(4.5, 0)},
    ],
    "store": {
        "keys": 96323,
        "bytes": 81_000_420,
        "history_bytes": 12_000_000,
        "bytes_max": 2**31,
        "list_values": 4321,
        "log_bytes": 43_000_000,
    },
}


def test_it_polls_sorts_and_narrows_the_load(visit: Visit, serve: Serve, pictures: Path) -> None:
    top = dict(TOP)
    page, queries = open_top(visit, serve, top, width=1100)
    figures = ["1,130", "2,210", "464 kB", "2.7 MB", "3", "0", "91,200", "48 MB", "9 MB", "2 GB"]
    expect(page.locator("#prefixes tbody tr").first.locator("td")).to_have_text(figures)
    expect(page.locator("#callers tbody th")).to_have_text(["orders", "apiserver", "Other callers"])
    page.screenshot(path=pictures / "load.png", full_page=True)
    assert violations(page) == ""
    top["total"] = load(7, 0)
    expect(page.locator("#writes")).to_have_text("7")
    page.get_by_label("Sort by").select_option("size")
    expect(page.locator("#prefixes .is-ranked")).to_have_text(["Size", "History", "Events (est.)"])
    page.get_by_role("link", name="/registry/pods/").click()
    expect(page.locator("#browse")).to_have_attribute("href", "keys.html#prefix=/registry/pods/")
    page.get_by_role("link", name="apiserver").click()
    expect(page.locator("#caller-name")).to_have_text("apiserver")
    assert queries[-1] == {"sort": "size", "prefix": "/registry/pods/", "caller": "apiserver"}
    page.get_by_role("link", name="Show all callers").click()
    expect(page.locator("#one-caller")).to_be_hidden()


def test_names_stay_text_and_incomplete_figures_are_marked(
    visit: Visit, serve: Serve, pictures: Path
) -> None:
    name = f"{HOSTILE['HTML']}&sort=x\u202e "
    top = TOP | {"missing_nodes": ["client2"], "is_estimate": True, "store": None}
    top["callers"] = [{"name": name, **load(1, 2)}]
    top["prefixes"] = [*TOP["prefixes"], {"name": f"{name}/", "kind": "folder", **load(0, 1)}]
    page, queries = open_top(visit, serve, top, width=360, dark=True, locale="pt-BR")
    shown = f"{HOSTILE['HTML']}&sort=x\\u202e␣"
    expect(page.locator("#prefixes code").last).to_have_text(f"{shown}/")
    expect(page.locator("#top-missing")).to_contain_text("client2")
    expect(page.locator("#top-estimate")).to_be_visible()
    page.locator("#callers a").click()
    expect(page.locator("#caller-name")).to_have_text(shown)
    assert queries[-1] == {"sort": "calls", "caller": name}
    assert page.locator("main img, main script").count() == 0
    page.screenshot(path=pictures / "load-360.png", full_page=True)
    assert is_as_wide_as_the_window(page)
    assert violations(page) == ""


def test_a_refusal_is_explained_and_ends_the_polling(visit: Visit, serve: Serve) -> None:
    page, _ = open_top(visit, serve, TOP)
    texts = {401: "Sign in as an administrator", 403: "Only an administrator", 404: "an upgrade"}
    statuses = iter(texts)
    page.route(REQUEST, lambda route: route.fulfill(status=next(statuses), json={}), times=3)
    page.clock.install()
    for text in texts.values():
        expect(page.locator("#refusal")).to_contain_text(text)
        page.clock.run_for(5000)
        expect(page.locator("#refusal")).to_contain_text(text)
        expect(page.locator("#load")).to_be_hidden()
        page.get_by_role("button", name="Try again").click()
    expect(page.locator("#load")).to_be_visible()


def open_top(
    visit: Visit, serve: Serve, top: Json, **how: object
) -> tuple[Page, list[dict[str, str]]]:
    """Goes from the cluster to the load. Returns the page, and the queries that it sends."""
    server = serve()
    server.cluster.controls = False
    page = visit(server.url, failing=True, **how)
    queries: list[dict[str, str]] = []

    def respond(route: Route) -> None:
        queries.append(dict(parse_qsl(urlsplit(route.request.url).query)))
        route.fulfill(json=top)

    caller: Json = {"name": "admin", "prefixes": [], "read_prefixes": []}
    page.route("**/caller", lambda route: route.fulfill(json=caller))
    page.route(REQUEST, respond)
    page.locator("#view-top").click()
    expect(page.locator("#load")).to_be_visible()
    return page, queries
