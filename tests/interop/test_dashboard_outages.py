"""What the dashboard says while answers are late or lost, with Chromium."""

import json
import re
import signal
from collections.abc import Iterator

import pytest
from api_client import wait_for_dates
from dashboard_steps import card, follow, order, submit_long_job
from harness import accessibility_findings
from nodes import Launcher, Server, wait_for
from playwright.sync_api import Page, Route, expect


@pytest.fixture(scope="module")
def shared_voter(module_launcher: Launcher) -> Server:
    (voter,) = module_launcher.voters()
    wait_for_dates(voter)
    return voter


@pytest.fixture
def node(shared_voter: Server) -> Iterator[Server]:
    """A voter that a test may freeze."""
    yield shared_voter
    shared_voter.process.send_signal(signal.SIGCONT)


def test_every_card_of_a_frozen_node_shows_its_age(page: Page, node: Server) -> None:
    page.clock.install()
    page.goto(node.url)
    expect(card(page, "Copies of files")).to_contain_text("No file is lost")
    expect(page.locator(".loading, .old")).to_have_count(0)

    node.process.send_signal(signal.SIGSTOP)
    page.clock.fast_forward(7000)
    # These are the words for a request that has not timed out yet.
    expect(page.locator("#notice")).to_contain_text(f"No answer from {node.address} since")
    expect(page.locator("h1")).to_have_text("Health unknown")
    expect(page.locator(".card").filter(has_not_text=re.compile(r"As of \d+ s ago"))).to_have_count(0)
    assert accessibility_findings(page) == []
    follow(page, "Models")
    expect(page.locator("main")).to_contain_text("Loading…")
    follow(page, "Overview")

    node.process.send_signal(signal.SIGCONT)
    expect(page.locator("#notice")).to_be_empty()
    expect(page.locator(".loading, .old")).to_have_count(0)


def test_the_first_load_says_that_it_waits_and_goes_on_by_itself(page: Page, node: Server) -> None:
    page.goto(node.url)
    expect(page.locator("#health")).to_be_visible()
    page.route("**/v1/whoami", lambda route: route.abort())
    page.reload()
    expect(page.locator("main")).to_have_text("Loading…")
    expect(page.locator("#notice")).to_have_text(f"No answer from {node.address}. Trying again…")
    page.unroute_all(behavior="wait")
    expect(page.locator("#health")).to_be_visible()
    expect(page.locator("#notice")).to_be_empty()


def test_an_order_to_a_frozen_node_has_an_unknown_outcome(page: Page, node: Server) -> None:
    def freeze(route: Route) -> None:
        if route.request.method == "POST":
            node.process.send_signal(signal.SIGSTOP)
        route.continue_()

    job = submit_long_job(node)
    page.clock.install()
    page.route(re.compile("/v1/orders"), freeze)
    page.goto(f"{node.url}/#job/{job}")
    with page.expect_request(lambda request: request.method == "POST"):
        order(page, f"Cancel {job}")
    page.clock.fast_forward(5000)
    expect(page.get_by_role("dialog")).to_contain_text("Outcome unknown: the order may still take effect")
    page.keyboard.press("Escape")
    expect(page.locator("#result")).to_contain_text(f"Cancel {job}. Outcome unknown")

    node.process.send_signal(signal.SIGCONT)
    expect(page.locator("#result")).to_contain_text(f"Cancel {job}:")
    assert "unknown" not in page.locator("#result").inner_text()
    expect(page.locator(".heading .badge")).to_have_text("cancelled")
    page.unroute_all(behavior="wait")


def test_an_order_is_repeated_until_its_outcome_is_known(page: Page, node: Server) -> None:
    errors = [(504, "outcome-unknown", "the local request timed out"), (503, "unavailable", "v1 has no leader")]
    held: list[Route] = []
    job = submit_long_job(node)
    page.route(
        re.compile("/v1/orders"),
        lambda route: held.append(route) if route.request.method == "POST" else route.continue_(),
    )
    page.goto(f"{node.url}/#job/{job}")
    order(page, f"Cancel {job}")

    def try_number(number: int) -> Route:
        # Playwright calls the handler only while it is itself called.
        wait_for("the next try", lambda: page.wait_for_timeout(20) or len(held) > number)
        return held[number]

    try_number(0).fetch()
    for number, (status, code, message) in enumerate(errors):
        try_number(number).fulfill(status=status, json={"error": {"code": code, "message": message}})
        # A later refusal says nothing about the first try, and a node's name keeps its case.
        expect(page.get_by_role("dialog")).to_contain_text(re.compile(f"Outcome unknown.*: {message}. Trying again"))
    try_number(2).continue_()
    expect(page.get_by_role("dialog")).to_have_count(0)
    assert len({json.loads(route.request.post_data or "")["client"] for route in held}) == 1
    page.unroute_all(behavior="wait")
