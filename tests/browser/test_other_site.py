"""A page of another origin cannot change a key of a real cluster."""

from __future__ import annotations

import base64
import json
import threading
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest
from playwright.sync_api import Browser, Page, expect

from real_cluster import Store, running
from test_editing import edit, submit

#: To a browser, another port is the same site as the node, and another host is not.
HOSTS = ["127.0.0.1", "localhost"]

KEY = base64.b64encode(b"target").decode()

#: Calls that would change the key `target`: the method, the path and the body.
WRITES = [
    ("POST", "txn", {"then": [{"put": {"key": "target", "value": "a=b"}}]}),
    ("POST", "txn", {"then": [{"delete": {"key": "target"}}]}),
    ("POST", "v3/kv/put", {"key": KEY, "value": "eA=="}),
    ("POST", "v3/kv/deleterange", {"key": KEY}),
    ("POST", "keys/target?_method=DELETE", {}),
    ("PUT", "keys/target", {}),
    ("DELETE", "keys/target", {}),
]

#: Sends one call in each way that a script has. Without a referrer, the origin may be "null".
FETCH = """async ([method, url, text, type]) => {
    const body = new Blob([text], { type });
    for (const mode of ["no-cors", "cors"]) {
        for (const referrerPolicy of ["origin", "no-referrer"]) {
            const how = { method, mode, referrerPolicy, body, credentials: "include" };
            await fetch(url, how).catch(() => {});
        }
    }
}"""

#: A form of the type text/plain sends NAME=VALUE, which is JSON if the body has an equals sign.
FORM = """([url, body, enctype]) => {
    const form = Object.assign(document.createElement("form"), { method: "POST", enctype });
    const [name, ...rest] = body.split("=");
    form.action = url;
    form.append(Object.assign(document.createElement("input"), { name, value: rest.join("=") }));
    document.body.append(form);
    form.submit();
}"""


@pytest.fixture(scope="module", params=["remembered token", "no tokens"])
def store(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Store]:
    """Run a cluster with tokens, and one without."""
    with running(tmp_path_factory.mktemp("site"), request.param != "no tokens") as store:
        yield store


@pytest.fixture(scope="module")
def port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    """Serve an empty page of another origin."""
    folder = tmp_path_factory.mktemp("other")
    (folder / "index.html").write_text("<!doctype html><title>Other</title><body>")
    handler = partial(SimpleHTTPRequestHandler, directory=str(folder))
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server.server_port
        server.shutdown()


@pytest.fixture
def page(browser: Browser, store: Store) -> Iterator[Page]:
    """A tab that has edited a key, and remembers the token if the cluster asks for one."""
    store.put("target", "start")
    with browser.new_context() as context:
        page = context.new_page()
        if store.tokens:
            page.goto(store.url.replace("//", f"//any:{store.tokens['admin']}@") + "caller")
        page.goto(f"{store.url}page/keys.html#key=target")
        edit(page, "mine")
        submit(page, "Save")
        yield page


# A browser sends a body of no type without asking the node first. In the mode no-cors, it also
# drops the type application/json.
@pytest.mark.parametrize("kind", ["text/plain", "application/json", ""])
def test_a_script_of_another_origin_cannot_write_or_delete(
    page: Page, store: Store, port: int, kind: str
) -> None:
    before = store.entry("target")
    for host in HOSTS:
        page.goto(f"http://{host}:{port}/")
        for method, path, body in WRITES:
            page.evaluate(FETCH, [method, store.url + path, json.dumps(body), kind])
            assert store.entry("target") == before, f"{method} /{path} from {host}"


@pytest.mark.parametrize("host", HOSTS)
def test_a_form_of_another_origin_cannot_write(
    page: Page, store: Store, port: int, host: str
) -> None:
    before, other = store.entry("target"), f"http://{host}:{port}/"
    for _, path, body in [WRITES[0], WRITES[2]]:
        for kind in ["text/plain", "application/x-www-form-urlencoded", "multipart/form-data"]:
            page.goto(other)
            with page.expect_navigation() as navigation:
                page.evaluate(FORM, [store.url + path, json.dumps(body), kind])
            assert navigation.value.status in (400, 403, 415)
            if store.tokens and path == "txn":
                # The browser did send the token: without one, the error is "Token required".
                expect(page.locator("body")).to_contain_text("Another website")
    assert store.entry("target") == before


def test_another_origin_cannot_show_the_page_in_a_frame(
    page: Page, store: Store, port: int
) -> None:
    page.goto(f"http://127.0.0.1:{port}/")
    with page.expect_console_message(lambda message: "frame-ancestors" in message.text):
        page.set_content(f'<iframe src="{store.url}page/keys.html#key=target"></iframe>')
    expect(page.frame_locator("iframe").locator("#key-edit")).to_have_count(0)


@pytest.mark.parametrize("store", ["no tokens"], indirect=True)
def test_a_website_whose_name_resolves_to_the_node_gets_nothing(page: Page, store: Store) -> None:
    before = store.entry("target")
    # A health check stands in for the page that the website served before its name changed.
    page.goto(store.url.replace("127.0.0.1", "site.example") + "livez")
    disguised = """async (method) => {
        const headers = { "User-Agent": "node", "Accept-Language": method === "GET" ? "" : "*" };
        const how = { method, headers, referrerPolicy: "no-referrer" };
        return (await fetch("/keys/target", how)).status;
    }"""
    assert [page.evaluate(disguised, it) for it in ["GET", "HEAD", "DELETE"]] == [403] * 3
    assert store.entry("target") == before
