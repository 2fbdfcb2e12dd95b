"""Checks that /play loses no work to a slip, an outage or a small screen."""

import re
import signal
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from nodes import Server, wait_for
from playing import CHOICES, Finger, button, cell, choose, moves_in_link, open_game, press
from playwright.sync_api import Page, Route, ViewportSize, expect

# Orange may capture or not. After that, Blue's buttons are in the same place.
CAPTURE = "P27x1/M27-28/P47x1/M47-30"
GAME = "P30x2/M30-32/P0x1/M0-1"
SHORT: ViewportSize = {"width": 375, "height": 553}
LANDSCAPE: ViewportSize = {"width": 667, "height": 331}
# Returns the elements that are not wholly on the screen, are covered, or are too narrow for their content.
HIDDEN = """(elements) => elements.filter((element) => {
    const { left, right, top, bottom } = element.getBoundingClientRect();
    const isSeen = (y) => element.contains(document.elementFromPoint((left + right) / 2, y));
    return !isSeen(top + 2) || !isSeen(bottom - 2) || element.scrollWidth > element.clientWidth + 1;
}).map((element) => element.outerHTML.slice(0, 80))"""


def assert_first_screen_shows_all(page: Page) -> None:
    shown = page.locator("#board, .score, .score label, #prompt > :visible, #choices button, #tools button")
    assert not shown.evaluate_all(HIDDEN)


@pytest.mark.parametrize("twice", ["tap", "key"])
def test_a_double_tap_answers_one_prompt(page: Page, heuristic: Server, twice: str) -> None:
    open_game(page, heuristic, CAPTURE)
    skip = button(page, "Do not capture")
    box = skip.bounding_box()
    assert box
    skip.focus()
    device = page.context.new_cdp_session(page)
    began = page.evaluate("Date.now()") / 1000
    # The events carry their own times, so that a slow machine cannot stretch the gap.
    for seconds in (began, began + 0.2):
        if twice == "tap":
            place = {"x": box["x"] + 20, "y": box["y"] + 10, "button": "left", "clickCount": 1}
            for kind in ("mousePressed", "mouseReleased"):
                device.send("Input.dispatchMouseEvent", {"type": kind, "timestamp": seconds, **place})
        else:
            enter = {"key": "Enter", "text": "\r", "windowsVirtualKeyCode": 13}
            for kind in ("keyDown", "keyUp"):
                device.send("Input.dispatchKeyEvent", {"type": kind, "timestamp": seconds, **enter})
        expect(page.locator("h1")).to_have_text("Place rings or move a stack")
    expect(page.locator(CHOICES).get_by_role("button")).to_have_text(["Place no ring"])
    assert moves_in_link(page)[-1] == "sc"


def test_an_outage_delays_a_move_and_does_not_lose_it(page: Page, heuristic: Server) -> None:
    open_game(page, heuristic, "P30x2")
    expect(page.locator("#line li").first).to_be_attached()
    page.route("**/v1/board", lambda route: route.fulfill(status=502, body="<html><h1>Bad Gateway</h1></html>"))
    cell(page, 32).click()
    trouble = page.locator("#trouble")
    expect(trouble).to_have_text(re.compile(r"The proxy .* \(status 502\)\. Trying again…"))
    page.unroute("**/v1/board")
    expect(page.locator("#history li")).to_have_count(2)
    expect(trouble).to_be_empty()


def test_a_frozen_server_is_noticed(page: Page, heuristic: Server) -> None:
    open_game(page, heuristic, "P30x2")
    expect(page.locator("#line li").first).to_be_attached()
    heuristic.process.send_signal(signal.SIGSTOP)
    try:
        cell(page, 32).click()
        expect(page.locator("#trouble")).to_contain_text("Still waiting…", timeout=25_000)
    finally:
        heuristic.process.send_signal(signal.SIGCONT)
    expect(page.locator("#history li")).to_have_count(2)
    expect(page.locator("#trouble")).to_be_empty()


def test_try_again_plays_the_move_that_failed(page: Page, heuristic: Server) -> None:
    def fail(route: Route) -> None:
        route.fulfill(status=500, json={"error": {"code": "internal", "message": "it broke"}})

    open_game(page, heuristic, "P30x2")
    expect(page.locator("#line li").first).to_be_attached()
    page.route("**/v1/board", fail, times=1)
    cell(page, 32).click()
    press(page, "Try again")
    expect(page.locator("#history li")).to_have_count(2)


def test_a_refused_move_asks_for_a_key_and_is_then_played(page: Page, heuristic: Server) -> None:
    def without_key(route: Route) -> None:
        route.continue_(headers={"content-type": "application/json"})

    open_game(page, heuristic, "P30x2")
    expect(page.locator("#line li").first).to_be_attached()
    refusal = {"error": {"code": "unauthorized", "message": "this route needs a key"}}
    page.route("**/v1/board", lambda route: route.fulfill(status=401, json=refusal))
    page.route("**/v1/whoami", lambda route: route.fulfill(json={"scope": None, "tenant": None}))
    cell(page, 32).click()
    page.get_by_role("dialog", name="Use a key").get_by_label("Key").fill("rmk_new")
    page.unroute("**/v1/board")
    page.route("**/v1/board", without_key)
    press(page, "Sign in")
    expect(page.locator("#history li")).to_have_count(2)


@contextmanager
def held_board(page: Page) -> Iterator[None]:
    """Holds the next request for a board until the block has ended."""
    held: list[Route] = []
    page.route("**/v1/board", lambda route: held.append(route), times=1)
    yield
    # Playwright calls the handler only while it is itself called.
    wait_for("the request", lambda: page.wait_for_timeout(20) or held)[0].continue_()


def test_turning_the_warnings_off_keeps_a_move_that_is_on_its_way(page: Page, heuristic: Server) -> None:
    open_game(page, heuristic, "P30x2")
    expect(page.locator("#line li").first).to_be_attached()
    with held_board(page):
        cell(page, 32).click()
        page.get_by_label("Warn before the game can end").uncheck()
    expect(page.locator("#history li")).to_have_count(2)


def test_undo_takes_back_only_the_move_that_is_on_its_way(page: Page, heuristic: Server) -> None:
    open_game(page, heuristic, "P30x2")
    expect(page.locator("#line li").first).to_be_attached()
    with held_board(page):
        cell(page, 32).click()
        expect(button(page, "Review")).to_be_disabled()
        press(page, "Undo")
    expect(page.locator("#prompt")).not_to_have_attribute("aria-busy", "true")
    assert moves_in_link(page) == ["P30x2"]


def test_a_link_that_the_server_fails_to_open_can_be_tried_again(page: Page, heuristic: Server) -> None:
    open_game(page, heuristic, "P30x2")
    expect(page.locator("#line li").first).to_be_attached()
    failure = {"error": {"code": "internal", "message": "it broke"}}
    page.route("**/v1/board", lambda route: route.fulfill(status=500, json=failure), times=1)
    open_game(page, heuristic, GAME)
    expect(page.locator("#notice")).to_contain_text("It broke")
    assert moves_in_link(page) == GAME.split("/")
    press(page, "Try again")
    expect(page.locator("#history li")).to_have_count(4)


def test_a_phone_explains_a_question_beside_a_warning(page: Page, heuristic: Server) -> None:
    hands = Finger(page)
    open_game(page, heuristic, "#square8_2p/person/person/P36x2/M36-38/P1x1/M1-8/P2x1")
    choose(hands, 10)
    expect(page.get_by_text("This is one of those moves.")).to_be_visible()


def test_a_link_that_is_loading_says_so_and_stays_in_the_address(page: Page, heuristic: Server) -> None:
    open_game(page, heuristic, "P30x2")
    expect(page.locator("#line li").first).to_be_attached()
    with held_board(page):
        open_game(page, heuristic, "#lesson2")
        expect(page.locator("#opening")).to_have_text("Loading…")
        page.evaluate("dispatchEvent(new Event('resize'))")
        assert page.evaluate("location.hash") == "#lesson2"
    expect(page.locator("#opening")).to_be_empty()


def test_a_browser_that_blocks_storage_plays(page: Page, heuristic: Server) -> None:
    page.add_init_script("""for (const name of ["localStorage", "sessionStorage"])
        Object.defineProperty(window, name, { get() { throw new DOMException("denied", "SecurityError"); } });""")
    open_game(page, heuristic, "P30x2")
    cell(page, 32).click()
    expect(page.locator("#history li")).to_have_count(2)


@pytest.mark.parametrize("key", ["Enter", "u"])
def test_a_held_key_undoes_once(page: Page, heuristic: Server, key: str) -> None:
    open_game(page, heuristic, GAME)
    button(page, "Undo").focus()
    page.keyboard.down(key)
    expect(page.locator("#history li")).to_have_count(3)
    page.keyboard.down(key)
    expect(page.locator("#prompt")).not_to_have_attribute("aria-busy", "true")
    expect(page.locator("#history li")).to_have_count(3)


def test_a_variation_is_in_the_address_and_is_shared(page: Page, heuristic: Server) -> None:
    page.context.grant_permissions(["clipboard-read", "clipboard-write"])
    open_game(page, heuristic, f"{GAME}/review1")
    expect(page.locator("h1")).to_have_text("Move 1 of 4")
    cell(page, 28).click()
    expect(page).to_have_url(re.compile(f"/{GAME}/review1/M30-28$"))
    page.reload()
    expect(page.locator("h1")).to_have_text("Your variation")
    press(page, "Share")
    press(page, "Copy link")
    expect(page.get_by_role("dialog")).to_contain_text("Copied.")
    assert page.evaluate("navigator.clipboard.readText()") == page.url


def test_the_game_survives_lessons_and_a_review(page: Page, heuristic: Server) -> None:
    open_game(page, heuristic, GAME)
    expect(page.locator("#history li")).to_have_count(4)
    game = page.url
    open_game(page, heuristic, "#lesson2")
    page.reload()
    press(page, "Leave")
    expect(page).to_have_url(game)


def test_back_from_a_review_returns_to_its_game(page: Page, heuristic: Server) -> None:
    open_game(page, heuristic, GAME)
    game = page.url
    press(page, "Review")
    expect(page.locator("h1")).to_have_text("Move 4 of 4")
    page.go_back()
    expect(page).to_have_url(game)
    expect(button(page, "Undo")).to_be_visible()


def test_a_paused_game_stays_paused(page: Page, heuristic: Server) -> None:
    # The engines get no answer, so that the game cannot end first.
    page.route("**/v1/move", lambda _: None)
    open_game(page, heuristic, f"#hex8_2p/level1/level1/{GAME}")
    for name in ("Pause", "Review", "Leave"):
        press(page, name)
    expect(page.locator("h1")).to_have_text("Paused")
    page.reload()
    expect(page.locator("h1")).to_have_text("Paused")


def test_the_rules_have_no_blanks_without_a_game(page: Page, heuristic: Server) -> None:
    open_game(page, heuristic, "#garbage")
    expect(page.locator("#notice")).to_contain_text("A saved game begins with")
    press(page, "Rules")
    expect(page.locator("#rules :is(span, ul):empty")).to_have_count(0)


def test_the_lessons_are_not_offered_again(page: Page, heuristic: Server) -> None:
    open_game(page, heuristic, "#lesson1")
    press(page, "Leave")
    expect(page.locator("#goal")).to_contain_text("Score 18 rings")
    expect(page.get_by_text("New here?")).to_have_count(0)


def test_a_tap_on_a_move_brings_the_board_into_view(page: Page, heuristic: Server) -> None:
    Finger(page)
    open_game(page, heuristic, f"{GAME}/review4")
    page.locator("#history button").first.tap()
    expect(page.locator("h1")).to_have_text("Move 1 of 4")
    expect(page.locator("#board")).to_be_in_viewport(ratio=1)


@pytest.mark.parametrize("size", [SHORT, LANDSCAPE], ids=["short", "landscape"])
def test_a_small_screen_shows_the_board_and_the_whole_prompt(page: Page, heuristic: Server, size: ViewportSize) -> None:
    finger = Finger(page, size)
    open_game(page, heuristic, "#square8_3p/person/person/person/P36x2/M36-38/P1x1/M1-8/P63x1/M63-60")
    expect(page.locator("#history li")).to_have_count(6)
    assert_first_screen_shows_all(page)
    finger.use(button(page, "Hint"))
    expect(page.locator(".advice")).to_be_visible()
    assert_first_screen_shows_all(page)
    cell(page, 36).press("Enter")
    expect(page.locator(".refusal")).to_be_visible()
    assert_first_screen_shows_all(page)
    expect(page.locator("#prompt")).to_contain_text("Blue's turn")
    open_game(page, heuristic, "#lesson6")
    expect(page.locator("#goal")).to_contain_text("Lesson 6")
    assert_first_screen_shows_all(page)
