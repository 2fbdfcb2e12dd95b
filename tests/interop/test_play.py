"""Plays on the board at /play with Chromium."""

import random
import re
from collections.abc import Callable

import pytest
from harness import Launcher, Server, free_port, wait_for
from playwright.sync_api import Browser, Page, expect

OFFERED = "#board .target, #choices [data-move]"
STEPS_MAX = 1000


@pytest.fixture(scope="module")
def node(chromium: Browser, module_launcher: Launcher) -> Server:
    """A node that has champions for two and three players, and has stopped learning."""
    (voter,) = module_launcher.voters(1, "--slots", "2", "--configuration", "hex8_2p,hex8_3p")
    wait_for("two champions", lambda: sum(bool(one["champion"]) for one in voter.ask("/v1/progress")) == 2, 600)
    voter.run("node", "drain", "v1")
    return voter


@pytest.fixture(scope="module")
def serve(node: Server, module_launcher: Launcher) -> Server:
    address = f"127.0.0.1:{free_port()}"
    server = module_launcher.start("serve", address, "serve", "champion", "--addr", node.address, "--listen", address)
    wait_for("the champions", lambda: sum(bool(one["hash"]) for one in server.request("/v1/players")["players"]) == 2)
    return server


def press(page: Page, name: str) -> None:
    page.get_by_role("button", name=name, exact=True).click()


def new_game(page: Page, board: str, *players: str) -> None:
    expect(page.locator("#board")).to_be_visible()
    press(page, "New game")
    for name, value in zip(("Board", "Blue", "Orange", "Mint", "Plum"), (board, *players, "", ""), strict=False):
        page.get_by_role("combobox", name=name).select_option(value)
    press(page, "Start")
    expect(page.get_by_role("dialog")).to_have_count(0)


def play_to_the_end(page: Page, server: Server, step: Callable[[], None]) -> None:
    """Repeats `step` until the page names a winner, and checks that winner against the game in the page's link."""
    expect(page.locator("#evaluation")).to_contain_text("Engine: champion")
    ending = page.locator("h1", has_text="wins")
    for _ in range(STEPS_MAX):
        page.locator(OFFERED).or_(ending).first.wait_for()
        if ending.count():
            break
        step()
    configuration, *words = page.url.split("#")[1].split("/")
    moves = [word for word in words if not word.startswith(("person", "level"))]
    winner = server.request("/v1/board", {"configuration": configuration, "moves": moves})["winner"]
    assert ending.inner_text() == f"{('Blue', 'Orange', 'Mint')[winner - 1]} wins"


@pytest.mark.parametrize(("host", "opponents"), [("node", 1), ("serve", 2)])
def test_a_whole_game_by_clicks(page: Page, host: str, opponents: int, request: pytest.FixtureRequest) -> None:
    server = request.getfixturevalue(host)
    page.goto(f"{server.url}/play")
    new_game(page, "hex8", "person", *["level8"] * opponents)
    offered, dice = page.locator(OFFERED), random.Random(1)
    play_to_the_end(page, server, lambda: offered.nth(dice.randrange(offered.count())).click(force=True))


def test_a_whole_game_by_keyboard(page: Page, serve: Server) -> None:
    page.goto(f"{serve.url}/play#hex8_2p/person/level8")
    expect(page.locator(OFFERED)).to_have_count(61)
    for key in ("n", "ArrowRight", "ArrowDown", "ArrowDown"):
        page.keyboard.press(key)
    expect(page.get_by_role("button", name="Cell 13: empty")).to_be_focused()
    dice = random.Random(1)

    def step() -> None:
        for key in [*dice.choice(["", "n", "nn", "p"]), "Enter"]:
            page.keyboard.press(key)

    play_to_the_end(page, serve, step)


def test_touch_hint_undo_save_and_load_on_a_phone(page: Page, serve: Server) -> None:
    page.set_viewport_size({"width": 360, "height": 740})
    page.goto(f"{serve.url}/play#hex8_2p/person/person")
    page.get_by_role("button", name="Cell 30: empty").tap()
    page.get_by_role("button", name="Place 2 rings on 30").tap()
    expect(page.locator("h1")).to_have_text("Choose where the stack lands")
    expect(page.locator(OFFERED)).to_have_count(18)
    press(page, "Hint")
    expect(page.locator("#prompt")).to_contain_text("Hint: move the stack on 30 to")
    expect(page.locator(".hinted.target")).to_have_count(1)
    expect(page.locator("#line li").first).to_contain_text("move the stack on 30 to")
    expect(page.locator("#evaluation")).to_contain_text(re.compile(r"Blue \d+%, Orange \d+%"))
    assert page.evaluate("document.documentElement.scrollWidth") == 360

    moves, text = page.locator("#history li"), page.get_by_role("textbox", name="Text")
    press(page, "Save or load")
    link = page.get_by_label("Link").input_value()
    expect(text).to_have_value("hex8_2p person person P30x2")
    text.fill("hex8_2p P30x2 <script>")
    press(page, "Load")
    expect(page.get_by_role("dialog")).to_contain_text("Move 2 of the game: `<script>`")
    text.fill("\ufeffhex8_2p person person\r\n\r\nP30x2 M30-32 nl nt\r\nP0x1\r\n")
    press(page, "Load")
    expect(moves).to_have_count(3)
    press(page, "Undo")
    expect(moves).to_have_count(2)
    page.goto(link)
    expect(moves).to_have_text(["place 2 rings on 30"])


def test_a_line_is_led_step_by_step(page: Page, serve: Server) -> None:
    moves = "P0x1/M0-1/P63x1/M63-55/sp/M1-2/sp/M55-54/sp/M2-3/sp/M54-46/sp/M3-4"
    page.goto(f"{serve.url}/play#square8_2p/person/person/{moves}")
    expect(page.locator("#prompt")).to_contain_text("Your markers form a line")
    expect(page.locator("#board .area")).to_have_count(4)
    page.locator(OFFERED).click()
    press(page, "Collapse the line of 4 from 0 and pay a ring")
    expect(page.locator("h1")).to_have_text("Choose the stack that gives up a ring")
    page.locator(OFFERED).click()
    expect(page.locator("#seats .score").first).to_contain_text(re.compile("Eliminated 1 of 18.*Territory 4 "))


def test_engines_and_people_share_every_board(page: Page, serve: Server) -> None:
    page.goto(f"{serve.url}/play")
    for board, cells in {"hex8": 61, "square8": 64, "square19": 361, "hexagonal": 469}.items():
        new_game(page, board, "level1", "person", "person", "level2")
        expect(page.locator("#board .cell")).to_have_count(cells)
        expect(page.locator("h1").get_by_label("Orange")).to_be_visible()
        expect(page.locator("#evaluation rect")).to_have_count(4)


def test_random_text_is_refused_or_survives_a_link(page: Page, serve: Server) -> None:
    dice = random.Random(1)
    parts = ["hex8_2p ", "square8_3p/", "person ", "level3 ", "level11", "R1-2L@3", "%40", "%", "#", "\r\n", "\ufeff"]
    texts = ["".join(dice.choices(parts, k=dice.randrange(8))) for _ in range(1000)]
    page.goto(f"{serve.url}/play")
    outcomes = page.evaluate(
        """async (texts) => {
          const { parseGame, toLink } = await import("/assets/play/saved.js");
          return texts.map((text) => {
            try {
              return JSON.stringify(parseGame(toLink(parseGame(text)))) === JSON.stringify(parseGame(text)) || text;
            } catch (error) {
              return error.name;
            }
          });
        }""",
        texts,
    )
    assert set(outcomes) == {True, "Error"}
