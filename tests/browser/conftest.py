"""A real Chromium, and pages in it that must leave the console silent."""

from __future__ import annotations

import os
import shutil
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, ConsoleMessage, Page, sync_playwright

from fake_cluster import Cluster, Server

#: Opens a page at a URL: `visit(url, width=…, dark=…, locale=…, calm=…, token=…)`.
#: With `failing=True`, the console may report requests that failed.
Visit = Callable[..., Page]

#: Makes a stand-in for a cluster and serves it below a path.
Serve = Callable[..., Server]


@pytest.fixture(scope="session")
def browser() -> Iterator[Browser]:
    """The Chromium that is installed here."""
    program = os.environ.get("CHROMIUM") or shutil.which("chromium")
    assert program, "chromium is missing (Debian: apt-get install chromium)"
    with sync_playwright() as playwright:
        # Root may not use the sandbox; the pages are our own.
        args = ["--no-sandbox", "--host-resolver-rules=MAP site.example 127.0.0.1"]
        chromium = playwright.chromium.launch(executable_path=program, args=args)
        yield chromium
        chromium.close()


@pytest.fixture
def visit(browser: Browser) -> Iterator[Visit]:
    """Opens pages. At the end, their consoles must have no message."""
    messages: list[str] = []
    pages: list[Page] = []

    def open_page(
        url: str,
        width: int = 1440,
        dark: bool = False,
        locale: str = "en-US",
        calm: bool = False,
        token: str = "",
        failing: bool = False,
    ) -> Page:
        context = browser.new_context(
            viewport={"width": width, "height": 900},
            color_scheme="dark" if dark else "light",
            locale=locale,
            reduced_motion="reduce" if calm else "no-preference",
            http_credentials={"username": "any", "password": token} if token else None,
        )

        def on_console(message: ConsoleMessage) -> None:
            if not (failing and message.text.startswith("Failed to load resource")):
                messages.append(f"{message.type}: {message.text}")

        page = context.new_page()
        page.on("console", on_console)
        page.on("pageerror", lambda error: messages.append(f"error: {error}"))
        page.goto(url)
        page.locator("#headline-text").wait_for()
        pages.append(page)
        return page

    yield open_page
    for page in pages:
        page.context.close()
    assert messages == []


@pytest.fixture
def serve() -> Iterator[Serve]:
    """Serves stand-ins for clusters until the test ends."""
    servers: list[Server] = []

    def serve_cluster(roles: dict[str, int] | None = None, prefix: str = "") -> Server:
        server = Server(Cluster(roles), prefix=prefix)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        servers.append(server)
        return server

    yield serve_cluster
    for server in servers:
        server.shutdown()
        server.server_close()


@pytest.fixture(scope="session")
def pictures() -> Path:
    """Where screenshots go, for people to look at."""
    folder = Path(os.environ.get("PICTURES", "target/browser"))
    folder.mkdir(parents=True, exist_ok=True)
    return folder
