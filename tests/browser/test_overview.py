"""What the page of the cluster shows first, and how it counts the values of the list."""

from __future__ import annotations

from playwright.sync_api import expect

from conftest import Serve, Visit

#: The ids of some elements, in the order of the document.
ORDER = "elements => elements.map(it => it.id)"


def test_the_demonstration_comes_first_only_in_dev(visit: Visit, serve: Serve) -> None:
    server = serve()
    page = visit(server.url)
    parts = page.locator("#send, #stage, #recent")
    assert parts.evaluate_all(ORDER) == ["send", "stage", "recent"]
    server.cluster.controls = False
    page.reload()
    expect(page.locator("#send")).to_be_visible()
    assert parts.evaluate_all(ORDER) == ["recent", "send", "stage"]


def test_the_list_is_counted_by_the_learners_that_can(visit: Visit, serve: Serve) -> None:
    server = serve()
    newer, older = server.cluster.well("learner")
    newer["delivered_index"] = older["delivered_index"] = 11_000_000_000_002
    page = visit(server.url)
    expect(page.locator("#stored")).to_have_text("11,000,000,000,002")
    server.cluster.lists = {newer["name"]: {"values": 2, "log_bytes": 4096}}
    expect(page.locator("#stored")).to_have_text("2")
    expect(page.locator("#lane-learner .note").first).to_have_text("2 values")
