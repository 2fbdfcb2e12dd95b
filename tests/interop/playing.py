"""What the tests of /play share: a server, and hands that use the page."""

import random

import pytest
from nodes import TIMEOUT_SECONDS, Launcher, Server, free_port, wait_for
from playwright.sync_api import Locator, Page, ViewportSize, expect

CHOICES = "#prompt:not([aria-busy]) + #choices"
OFFERED = f"#board .target, {CHOICES} [data-move]"
STEPS_MAX = 1000
PHONE: ViewportSize = {"width": 390, "height": 664}
# Tests are quicker than people. A tap elsewhere tells the page that the next one is not the rest of a double tap.
TAP_ELSEWHERE = 'dispatchEvent(new MouseEvent("click", { detail: 1, clientX: -100 }))'
# Playwright's own waits poll up to half a second apart, which a game would pay at every turn.
COUNT_OFFERED = """([offered, goal, timeoutMs]) => new Promise((resolve, reject) => {
    const check = () => {
        const hasArrived = new RegExp(goal).test(document.querySelector("#turn").textContent);
        const count = document.querySelectorAll(offered).length;
        if (!hasArrived && !count) return;
        observer.disconnect();
        resolve(hasArrived ? 0 : count);
    };
    const observer = new MutationObserver(check);
    observer.observe(document.body, { subtree: true, childList: true, attributes: true, characterData: true });
    setTimeout(() => reject(new Error("the page offers nothing")), timeoutMs);
    check();
})"""


def start_heuristic(launcher: Launcher, *options: str) -> Server:
    """Starts a server whose answers depend only on the requests."""
    address = f"127.0.0.1:{free_port()}"
    server = launcher.start("heuristic", address, "serve", "heuristic", "--listen", address, *options)
    wait_for("the players", lambda: server.request("/v1/players"))
    return server


def button(page: Page, name: str) -> Locator:
    return page.get_by_role("button", name=name, exact=True)


def press(page: Page, name: str) -> None:
    page.evaluate(TAP_ELSEWHERE)
    button(page, name).click()


def cell(page: Page, number: int) -> Locator:
    return page.locator(f'[data-cell="{number}"]')


def open_game(page: Page, server: Server, game: str) -> None:
    """Opens a game of two people on the small hexagon, or whatever else an address with a `#` names."""
    page.goto(f"{server.url}/play{game if '#' in game else f'#hex8_2p/person/person/{game}'}")


def moves_in_link(page: Page) -> list[str]:
    words = page.url.split("/review")[0].split("#")[1].split("/")[1:]
    return [word for word in words if not word.startswith(("person", "level"))]


class Finger:
    """Uses a phone without scrolling, so whatever it taps must be on the first screen and uncovered."""

    def __init__(self, page: Page, size: ViewportSize = PHONE) -> None:
        self.page = page
        page.set_viewport_size(size)

    def use(self, target: Locator) -> None:
        target.wait_for(state="attached")
        self.tap(target)

    def tap(self, target: Locator) -> None:
        # Unlike `evaluate`, this takes a single call to the browser.
        x, y, is_hit = target.evaluate_all(
            """([element]) => {
              TAP_ELSEWHERE;
              window.tapped = new Promise((resolve) => addEventListener("click", () => resolve(), { once: true }));
              const box = element.getBoundingClientRect();
              const [x, y] = [box.x + box.width / 2, box.y + box.height / 2];
              return [x, y, scrollY === 0 && element.contains(document.elementFromPoint(x, y))];
            }""".replace("TAP_ELSEWHERE", TAP_ELSEWHERE)
        )
        assert is_hit, f"{target} is out of reach"
        self.page.touchscreen.tap(x, y)
        # The click follows a moment after the touch.
        self.page.evaluate("tapped")

    def choose_any(self, dice: random.Random, count: int) -> None:
        self.tap(self.page.locator(OFFERED).nth(dice.randrange(count)))


class Keys:
    """Uses nothing but the keyboard."""

    def __init__(self, page: Page) -> None:
        self.page = page

    def use(self, target: Locator) -> None:
        shortcut, number = target.evaluate("(element) => [element.ariaKeyShortcuts, element.dataset.cell]")
        if shortcut:
            self.page.keyboard.press(shortcut.lower())
            return
        key = "Tab" if number is None else "n"
        for _ in range(100):
            if target.evaluate_all("([element]) => element === document.activeElement"):
                # Enter twice in a row would be a slip.
                self.page.keyboard.press("Shift+Enter")
                return
            self.page.keyboard.press(key)
        pytest.fail(f"{key} does not reach {target}")

    def choose_any(self, dice: random.Random, _count: int) -> None:
        for key in [*dice.choice(["n", "nn", "p"]), "Enter"]:
            self.page.keyboard.press(key)


Hands = Finger | Keys


def choose(hands: Hands, *steps: int | str) -> None:
    """Chooses cells by number and the prompt's buttons by name, each once it is offered."""
    for step in steps:
        if isinstance(step, int):
            hands.use(hands.page.locator(f'.target[data-cell="{step}"]'))
        else:
            hands.use(hands.page.locator(CHOICES).get_by_role("button", name=step, exact=True))


def new_game(page: Page, board: str, *players: str) -> None:
    expect(page.locator("#board")).to_be_visible()
    press(page, "New game")
    for name, value in zip(("Board", "Blue", "Orange", "Mint", "Plum"), (board, *players, "", ""), strict=False):
        page.get_by_role("combobox", name=name).select_option(value)
    press(page, "Start")
    expect(page.get_by_role("dialog")).to_have_count(0)


def play_until(hands: Hands, goal: str) -> None:
    """Makes random choices until the prompt or its buttons match the pattern `goal`."""
    dice = random.Random(1)
    for _ in range(STEPS_MAX):
        count = hands.page.evaluate(COUNT_OFFERED, [OFFERED, goal, TIMEOUT_SECONDS * 1000])
        if not count:
            return
        hands.choose_any(dice, count)
    pytest.fail(f"{goal} did not appear")
