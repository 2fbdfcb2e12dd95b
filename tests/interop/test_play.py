"""Plays on the board at /play with Chromium."""

import random
import re

import pytest
from harness import accessibility_findings
from nodes import Launcher, Server, free_port, wait_for
from playing import (
    CHOICES,
    OFFERED,
    Finger,
    Hands,
    Keys,
    button,
    cell,
    choose,
    moves_in_link,
    new_game,
    play_until,
    press,
)
from playwright.sync_api import Browser, Page, expect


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


def play_to_the_end(hands: Hands, server: Server, configuration: str) -> None:
    """Plays Blue until the page names a winner, and checks the result against the game in the page's link."""
    page = hands.page
    play_until(hands, "Rematch")
    board = server.request("/v1/board", {"configuration": configuration, "moves": moves_in_link(page)})
    winner, reason = board["winner"], board["explanation"]
    if "enough rings" in reason:
        reason = f"has scored {board['seats'][winner - 1]['eliminated']} rings"
    elif "enough territory" in reason:
        reason = f"holds {board['seats'][winner - 1]['territory']} of the 61 cells"
    expect(page.locator("#prompt")).to_contain_text(reason)
    expect(page.locator("h1")).to_have_text(("You win!", "Orange wins", "Mint wins")[winner - 1])


def assert_named_cells_are_numbered(page: Page) -> None:
    named = set(re.findall(r"\b(?:on|from|to) (\d+)", page.locator("#prompt").inner_text()))
    assert named and named <= set(page.locator(".number:visible").all_text_contents())


def test_a_whole_game_against_the_champions_of_a_node(page: Page, node: Server) -> None:
    page.goto(f"{node.url}/play")
    new_game(page, "hex8", "person", "level7", "level7")
    expect(page.locator("#evaluation")).to_contain_text(re.compile(r"Orange is champion #\d+ at level 7 of 10\."))
    hands = Keys(page)
    play_to_the_end(hands, node, "hex8_3p")
    choose(hands, "Rematch")
    expect(page).to_have_url(f"{node.url}/play#hex8_3p/person/level7/level7")


def test_each_link_starts_the_opponent_that_the_page_names(page: Page, node: Server) -> None:
    champion = next(one for one in node.request("/v1/players")["players"] if one["configuration"] == "hex8_2p")

    def assert_opponent(level: int, handicap: str = "") -> None:
        expect(page).to_have_url(f"{node.url}/play#hex8_2p/person/level{level}")
        with page.expect_response(lambda answer: '"level"' in (answer.request.post_data or "")) as reply:
            choose(Keys(page), 0, "1 ring", 1)
        assert reply.value.request.post_data_json["level"] == level
        assert reply.value.json()["model"] == champion
        named = f"Orange is {champion['name']} at level {level} of 10{handicap}."
        expect(page.locator("#evaluation")).to_contain_text(named)

    # The dashboard's links to a champion name only its configuration.
    for link in ("", "#hex8_2p"):
        page.goto("about:blank")
        page.goto(f"{node.url}/play{link}")
        assert_opponent(7)
    for label, *opponent in (("Play an easy game", 3, ", with mistakes on purpose"), ("Play a hard one", 8)):
        page.goto(f"{node.url}/play#lesson11")
        expect(page.locator("#goal")).to_contain_text("Stalemate")
        choose(Keys(page), 29, "Land there", label)
        assert_opponent(*opponent)


@pytest.mark.parametrize(("kind", "seed"), [(Finger, 1), (Keys, 10)])
def test_a_whole_game_and_its_review(page: Page, heuristic: Server, kind: type[Hands], seed: int) -> None:
    hands, heading = kind(page), page.locator("h1")
    # The engine's seeds are fixed, so that the game is always the same. These give games of under 50 moves.
    page.add_init_script(f"crypto.getRandomValues = (array) => array.fill({seed})")
    page.goto(f"{heuristic.url}/play#hex8_2p/person/level7")
    play_to_the_end(hands, heuristic, "hex8_2p")
    game = moves_in_link(page)

    choose(hands, "Review the game")
    expect(heading).to_have_text(f"Move {len(game)} of {len(game)}")
    hands.use(button(page, "Previous move"))
    expect(page).to_have_url(re.compile(f"/review{len(game) - 1}$"))
    hands.use(button(page, "Next move"))
    choose(hands, "Show the costliest turn")
    expect(heading).to_contain_text("was costly")
    assert_named_cells_are_numbered(page)
    expect(page.locator("#mistakes li")).to_have_count(3)
    assert len((page.locator("#graph polyline").first.get_attribute("points") or "").split()) == len(game) + 1
    chances = re.findall(r"(\d+)% to win instead of (\d+)%", page.locator("#mistakes").inner_text())
    assert [int(played) < int(better) for played, better in chances] == [True] * 3

    choose(hands, "Try again")
    expect(heading).to_have_text("Find a better turn")
    expect(page.locator(".suggested *")).to_have_count(0)
    assert_named_cells_are_numbered(page)
    play_until(hands, "Checking your turn|chance is now")
    expect(page.locator("#prompt")).to_contain_text(re.compile(r"Blue's chance is now \d+%"))
    expect(page.locator("#mistakes li").first).to_contain_text("hidden while you try")
    assert moves_in_link(page) == game
    assert not accessibility_findings(page)
    hands.use(button(page, "Leave"))
    expect(button(page, "Rematch")).to_be_visible()
    assert not accessibility_findings(page)


def test_a_review_draws_the_engines_view_and_tries_other_moves(page: Page, heuristic: Server) -> None:
    game, heading = "hex8_2p/person/person/P30x2/M30-32/P0x1/M0-1", page.locator("h1")
    page.goto(f"{heuristic.url}/play#{game}")
    page.locator("#history button").first.click()
    expect(page).to_have_url(f"{heuristic.url}/play#{game}/review1")
    expect(page.locator("#mistakes progress")).to_have_count(0)
    analysis = heuristic.request(
        "/v1/move", {"configuration": "hex8_2p", "moves": ["P30x2"], "seed": 1, "territory": True}
    )
    expect(page.locator("#best button").first).to_have_attribute("title", analysis["move"])
    expect(page.locator(".pointer.best")).to_have_count(1)
    expect(page.locator(".label.best")).to_have_text("best")
    expect(page.locator(".expected path")).to_have_count(sum(abs(a - b) >= 0.05 for a, b in analysis["territory"]))
    page.get_by_label("Draw expected territory").uncheck()
    page.get_by_label("Draw them").uncheck()
    expect(page.locator(".expected path, .suggested path")).to_have_count(0)

    cell(page, 28).click()
    expect(heading).to_have_text("Your variation")
    press(page, "Back to the game")
    expect(heading).to_have_text("Move 1 of 4")
    cell(page, 32).click()
    expect(page).to_have_url(re.compile("/review2$"))
    page.get_by_role("slider").press("Home")
    expect(page).to_have_url(re.compile("/review0$"))
    press(page, "Replay")
    expect(heading).to_have_text("Move 4 of 4")
    cell(page, 60).click()
    press(page, "3 rings")
    press(page, "Play on")
    expect(page).to_have_url(f"{heuristic.url}/play#{game}/P60x3")
    page.go_back()
    expect(heading).to_have_text("Your variation")


def test_no_ring_is_spent_without_a_question(page: Page, heuristic: Server) -> None:
    moves = ["P30x1", "M30-32", "P0x1", "M0-1"]
    page.goto(f"{heuristic.url}/play#hex8_2p/person/person/{'/'.join(moves)}")
    buttons = page.locator(f"{CHOICES} button")
    cell(page, 1).click()
    expect(buttons).to_have_text(["Add a ring", "Back"])
    cell(page, 32).click(force=True)
    expect(buttons).to_have_text(["Move this stack", "Add a ring", "Back"])
    press(page, "Move this stack")
    cell(page, 30).click()
    expect(buttons).to_have_text(["Land there", "Back"])
    assert moves_in_link(page) == [*moves, "sp"]
    press(page, "Land there")
    expect(page.locator("#history li").last).to_contain_text("scored 1 ring")


def test_a_cell_that_cannot_be_chosen_says_why(page: Page, heuristic: Server) -> None:
    opening = "P29x1/M29-27/P30x3/M30-4/P27x1/M27-32/P15x3/M15-12"
    cases = {
        opening: {27: "cannot go on a marker", 29: "This is territory"},
        f"{opening}/sp": {12: "belongs to Orange"},
        f"{opening}/P13x2": {
            13: "the stack that moves",
            14: "at least 2 cells",
            23: "straight line",
            11: "cannot jump over a cap of 3 with a cap of 2",
            32: "Only the outlined stack",
        },
        f"{opening}/P28x2": {31: "Territory is in the way"},
        f"{opening}/P14x3": {12: "choose a cell behind it"},
    }
    for moves, reasons in cases.items():
        page.goto(f"{heuristic.url}/play#hex8_2p/person/person/{moves}")
        expect(page.locator("#history button").last).to_have_attribute("title", moves.split("/")[-1])
        for number, reason in reasons.items():
            cell(page, number).click(force=True)
            expect(page.locator(".refusal")).to_contain_text(reason)


def test_every_legal_move_can_be_entered(page: Page, heuristic: Server) -> None:
    """Goes through two random games, in which the positions' texts must also agree with the cells."""
    page.goto(f"{heuristic.url}/play#lesson1")
    faults, kinds = page.evaluate(
        """async () => {
          const { fetchBoard } = await import("/assets/play/backend.js");
          const { Entry } = await import("/assets/play/entry.js");
          const { piecesOf } = await import("/assets/play/steps.js");
          const [faults, kinds] = [[], new Set()];
          const describe = (piece) => (piece?.seat ? `${piece.content} ${piece.seat} ${piece.rings}` : "");
          // After this opening, Orange may recover by striking the stack that also pays.
          const openings = { hex8_2p: "P17x1 M17-25 P0x3 M0-47 P47x1 M47-6 sp".split(" "), square8_3p: [] };
          for (const [configuration, opening] of Object.entries(openings)) {
            for (let moves = opening, dice = 1; ; dice = (dice * 48271) % 2147483647) {
              const board = await fetchBoard({ configuration, moves });
              const pieces = piecesOf(board.position);
              if (board.cells.some((cell, at) => describe(cell) !== describe(pieces.get(at)))) faults.push(moves);
              if (board.winner) break;
              for (const choice of board.choices) {
                const entry = new Entry(board, true);
                for (const { cell } of choice.picks.slice(entry.picked.length)) entry.pick(cell);
                const isSame = (other) =>
                  other === choice || (other.move[0] === "T" && `${other.area}` === `${choice.area}`);
                const label = entry.labelOf(entry.complete.find(isSame));
                const twins = entry.complete.filter((other) => entry.labelOf(other) === label);
                if (twins.length !== 1 || !entry.question.heading) faults.push(choice.move);
                kinds.add(choice.move[0]);
              }
              moves = [...moves, board.choices[dice % board.choices.length].move];
            }
          }
          return [faults, [...kinds]];
        }"""
    )
    assert not faults
    assert set(kinds) >= set("PMCKRTE")


def test_a_move_is_animated_unless_motion_is_reduced(page: Page, heuristic: Server) -> None:
    page.add_init_script(
        """window.animated = [];
        const { animate } = Element.prototype;
        Element.prototype.animate = function (...options) {
          animated.push(Number(this.closest("[data-at]").dataset.at));
          return animate.apply(this, options);
        };"""
    )
    page.goto(f"{heuristic.url}/play#lesson2")
    for motion, cells in (("reduce", set()), ("no-preference", {27, 29, 30, 32})):
        page.emulate_media(reduced_motion=motion)
        cell(page, 32).click()
        expect(page.locator("h1")).to_have_text("Well done")
        assert set(page.evaluate("animated")) == cells
        press(page, "Try again")


def test_zoom_goes_where_the_play_is(page: Page, heuristic: Server) -> None:
    finger = Finger(page)
    page.goto(f"{heuristic.url}/play#hexagonal_2p/person/person/P400x1")
    finger.use(button(page, "Zoom"))
    expect(cell(page, 400)).to_be_in_viewport(ratio=1)
    expect(cell(page, 234)).not_to_be_in_viewport()
    expect(page.locator(".number").nth(400)).to_be_visible()
    finger.use(button(page, "Fit"))
    # A finger cannot aim at cells this small, so a tap on one only zooms.
    finger.use(cell(page, 399))
    expect(button(page, "Fit")).to_be_visible()
    assert moves_in_link(page) == ["P400x1"]
    finger.use(cell(page, 399))
    expect(page.locator("#history li")).to_have_count(2)


def test_arrows_move_over_the_board(page: Page, heuristic: Server) -> None:
    page.goto(f"{heuristic.url}/play#hex8_2p")
    expect(page).to_have_url(f"{heuristic.url}/play#hex8_2p/person/level7")
    expect(page.locator(OFFERED)).to_have_count(61)
    for key in ("n", "ArrowRight", "ArrowDown", "ArrowDown"):
        page.keyboard.press(key)
    expect(button(page, "Cell 13: empty")).to_be_focused()
    # The second one is the repeat of a held key.
    page.keyboard.down("Enter")
    page.keyboard.down("Enter")
    page.keyboard.up("Enter")
    page.keyboard.press("Tab")
    expect(button(page, "2 rings")).to_be_focused()


def test_lessons_and_dialogs_are_accessible(page: Page, heuristic: Server) -> None:
    page.goto(f"{heuristic.url}/play#lesson5")
    cell(page, 46).click()
    expect(page.locator(".area path")).to_have_count(9)
    assert not accessibility_findings(page)
    press(page, "Leave")
    press(page, "Hint")
    expect(page.locator(".advice")).to_be_visible()
    assert not accessibility_findings(page)
    for dialog in ("Lessons", "Puzzles", "Rules", "New game", "Share"):
        press(page, dialog)
        assert not accessibility_findings(page)
        page.keyboard.press("Escape")


def test_hint_undo_share_and_load_on_a_phone(page: Page, serve: Server) -> None:
    page.set_viewport_size({"width": 360, "height": 740})
    page.goto(f"{serve.url}/play#hex8_2p/person/person")
    button(page, "Cell 30: empty").tap()
    button(page, "2 rings").tap()
    expect(page.locator("h1")).to_have_text("Choose where the stack lands")
    expect(page.locator(OFFERED)).to_have_count(18)
    press(page, "Hint")
    expect(page.locator("#prompt")).to_contain_text("Hint: move the stack on 30 to")
    expect(page.locator(".number:visible")).to_have_count(2)
    expect(page.locator("#line li").first).to_contain_text("move the stack on 30 to")
    expect(page.locator("#evaluation")).to_contain_text(re.compile(r"Blue \d+%, Orange \d+%"))
    assert page.evaluate("document.documentElement.scrollWidth") == 360

    moves, text = page.locator("#history li"), page.get_by_role("textbox", name="Text")
    press(page, "Share")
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
    expect(moves).to_contain_text(["place 2 rings on 30"])
    expect(moves).to_have_count(1)


def test_a_link_with_a_bad_move_shows_the_game_before_it(page: Page, heuristic: Server) -> None:
    page.goto(f"{heuristic.url}/play#hex8_2p/person/person/P30x2/M30-32/P0x1/M0-60x/P5x1")
    expect(page.locator("#notice")).to_contain_text("Move 4 of the game")
    expect(page.locator("#history li")).to_have_count(3)
    page.goto(f"{heuristic.url}/play#lesson12")
    expect(page.locator("#notice")).to_contain_text("The lessons are numbered from 1 to 11")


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
    parts += ["review7", "/review7/", "paused ", "RR1;hex8;2;A;1;RP;-;-;0::0:0;0;18,0,0/18,0,0;;/;/"]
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
