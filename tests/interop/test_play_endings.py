"""Checks that /play teaches what decides games: lessons, warnings, the end screen, advice and puzzles."""

import os
import re
import urllib.error
from collections import Counter

import pytest
from harness import accessibility_findings
from nodes import Launcher, Server, riftmesh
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
    open_game,
    press,
    start_heuristic,
)
from playwright.sync_api import Page, Route, expect

# Orange is one move from walling itself into the corner.
WALL = "#square8_2p/person/person/P36x2/M36-38/P1x1/M1-8"
# The warnings' words for the rules that end games.
WAYS = {
    "ring_elimination": "by scoring rings",
    "territory_control": "by territory",
    "lps_material": "as the last player with rings",
    "lps_rounds": "if nobody else can place, move or capture",
    "stalemate_territory": "by most cells in a stalemate",
    "stalemate_elimination": "by most rings in a stalemate",
    "stalemate_markers": "by most markers in a stalemate",
    "stalemate_last_actor": "by the last turn in a stalemate",
}
SMALL_BOARDS = [f"{board}_{players}p" for players in (2, 3, 4) for board in ("hex8", "square8")]
# Plays and reviews a game with the page's own classes, which draw nothing here. Level 0 plays at random.
PLAY_AND_REVIEW = """async ([configuration, levels, seed]) => {
    const modules = ["backend", "game", "review", "warnings", "mistakes", "evaluations", "steps"];
    const page = Object.assign({}, ...(await Promise.all(modules.map((name) => import(`/assets/play/${name}.js`)))));
    let wake = () => {};
    const host = { show: () => wake(), showProgress() {}, warns: () => true };
    const until = async (table, isReady) => {
        while (!table.error && (table.isLoading || !isReady())) await new Promise((resolve) => (wake = resolve));
        if (table.error) throw new Error(table.error);
    };
    const boardOf = (moves) => page.fetchBoard({ configuration, moves, positions: true, warnings: true });
    const game = new page.Game({ configuration, levels: levels.map(() => 0) }, await boardOf([]), host);
    game.follow = async () => {};
    const shown = [];
    for (let dice = seed + 1; !game.board.winner; dice = (dice * 48271) % 2147483647) {
        const { turn, position, to_move, choices } = game.board;
        const sentences = page.describeWarnings(game.board).map(({ sentence }) => sentence);
        shown.push({ turn, sentences, isChecked: game.board.warnings.is_complete });
        const level = levels[to_move - 1];
        game.play((level ? await page.fetchMove({ position, level, seed }) : choices[dice % choices.length]).move);
        await until(game, () => true);
    }
    const turnBefore = shown.findLast(({ turn }) => turn < shown.at(-1).turn).turn;
    const warnings = shown.filter(({ turn }) => turn === turnBefore).flatMap(({ sentences }) => sentences);

    const { saved, board: { winner, rule } } = game;
    const review = new page.Review({ ...saved, review: 0 }, await boardOf(saved.moves), host);
    review.resume();
    await until(review, () => review.mistakes);
    const verdicts = [];
    for (const mistake of review.mistakes) {
        review.retry(mistake);
        await until(review, () => true);
        for (const { move } of mistake.better) {
            review.play(move);
            await until(review, () => true);
        }
        await until(review, () => !review.prompt.heading.startsWith("Checking"));
        // The review of the game that goes on from the advice must not list that turn either.
        const board = await boardOf(review.saved.moves);
        for await (const _ of page.estimate(board.positions.slice(0, -1)));
        await page.evaluate(board);
        const judged = { seats: [mistake.seat], turn: board.turn };
        const again = await page.findMistakes(saved, page.stepsOf(board), judged, () => false);
        verdicts.push(again.some(({ index }) => index === mistake.index) ? "costly again" : review.prompt.heading);
    }
    review.close();
    const unchecked = shown.filter(({ isChecked }) => !isChecked).length;
    return { winner, rule, warnings, verdicts, unchecked, moves: saved.moves };
}"""


@pytest.mark.parametrize("kind", [Finger, Keys])
def test_the_lessons(page: Page, heuristic: Server, kind: type[Hands]) -> None:
    hands = kind(page)
    page.goto(f"{heuristic.url}/play")
    expect(page.locator("#goal")).to_have_text("You are Blue. Score 18 rings or 31 cells to win.")
    choose(hands, "New here? Take the lessons")
    lessons: list[tuple[list[int | str], str]] = [
        ([1, "2 rings", 3], "That was a whole turn"),
        ([32], "You turned 1 marker and gained 1 cell."),
        ([32], "You captured 1 ring."),
        ([48, "Collapse 4 for a ring", "Give up the top ring"], "You gained 4 cells and scored 1 ring."),
        ([46, "Take 9 cells", "Give up 2 rings"], "You gained 9 cells and scored 4 rings."),
        ([8, "Move this stack", 0, "Take 63 cells", "Give up 1 ring"], "Two turns were enough"),
        ([2, "1 ring", 0, "Do not capture"], "such a threat"),
        ([30, "1 ring", 32, "Land there"], "Whoever leads such a race"),
        ([6, "Move this stack", 21, "Take 4 cells", 21, "Give up 2 rings"], "You won with fewer rings"),
        ([28, "Move this stack", 32], "Blue wins if nobody else can place, move or capture for 3 more rounds."),
        ([29, "Land there"], "Now you know every ending"),
    ]
    for number, (steps, result) in enumerate(lessons, 1):
        expect(page.locator("#goal")).to_contain_text(f"Lesson {number} of 11")
        if number == 2:
            choose(hands, 44)
            expect(page.locator("h1")).to_have_text("Not quite")
            choose(hands, "Try again")
        expect(page.locator(OFFERED).first).to_be_visible()
        hands.use(button(page, "Hint"))
        expect(page.locator(".advice")).to_contain_text("Hint: ")
        choose(hands, *steps)
        expect(page.locator("h1")).to_have_text("Well done")
        expect(page.locator("#prompt")).to_contain_text(result)
        choose(hands, "Next lesson" if number < len(lessons) else "Play an easy game")
    expect(page).to_have_url(f"{heuristic.url}/play#hex8_2p/person/level3")
    expect(page.locator("h1")).to_have_text("Choose a cell for new rings")
    expect(page.locator("#choices button")).to_have_count(0)


def test_the_corner_wall_is_announced_and_explained(page: Page, heuristic: Server) -> None:
    hands, warning = Finger(page), page.locator(".warning")
    open_game(page, heuristic, WALL)
    expect(warning).to_have_text("Orange threatens to win by territory.")
    expect(page.locator(".label.mistake")).to_have_text("threat")
    choose(hands, 2, "1 ring")
    expect(warning).to_have_text("Some of Blue's moves let Orange win by territory.")
    choose(hands, 10)
    expect(page.locator("h1")).to_have_text("Land there all the same?")
    assert moves_in_link(page)[-1] == "P2x1"
    assert not accessibility_findings(page)
    choose(hands, "Land there")
    expect(warning.last).to_have_text("Orange can win in this turn, by territory.")
    choose(hands, 8, "Move this stack", 0, "Take 63 cells", "Give up 1 ring")
    expect(page.locator("#prompt")).to_contain_text("Orange shut its own stacks in behind the outlined wall.")
    expect(page.locator(".wall path")).to_have_count(2)
    choose(hands, "Learn why")
    expect(page.locator("#goal")).to_contain_text("The corner wall")

    open_game(page, heuristic, WALL)
    page.get_by_label("Warn before the game can end").uncheck()
    expect(warning).to_have_count(0)


def test_the_three_rounds_are_counted_down(page: Page, heuristic: Server) -> None:
    hands = Keys(page)
    open_game(page, heuristic, "RR1;hex8;2;A;1;RP;-;-;0::0:0;0;0,17,0/0,16,0;28:11,30:2;/;//C28x30-32")
    for rounds, landing in (("3 more rounds", 53), ("2 more rounds", 50), ("1 more round", 54)):
        expect(page.locator(".warning").last).to_have_text(
            f"Blue wins if nobody else can place, move or capture for {rounds}."
        )
        choose(hands, landing)
    expect(page.locator("#prompt")).to_contain_text("for three rounds. That makes Blue the winner, whatever the scores")
    choose(hands, "Learn why")
    expect(page.locator("#goal")).to_contain_text("Three rounds")


def test_the_advice_is_a_whole_turn_and_following_it_is_right(page: Page, heuristic: Server) -> None:
    moves = ["P33x2", "M33-3", "P44x2", "M44-8"]
    open_game(page, heuristic, f"{'/'.join(moves)}/P28x3/M28-31/review4")
    advice = page.locator("#prompt .advice")
    expect(advice).to_contain_text(", then ")
    phrases = advice.inner_text().removeprefix("Better: ").split(" (")[0].split(", then ")
    press(page, "Try again")
    for words in phrases:
        expect(page.locator("h1")).to_have_text("Find a better turn")
        board = heuristic.request("/v1/board", {"configuration": "hex8_2p", "moves": moves})
        choice = next(one for one in board["choices"] if one["words"] == words)
        for pick in choice["picks"]:
            # The page picks the only stack by itself.
            if "picked" not in (cell(page, pick["cell"]).get_attribute("class") or ""):
                choose(Keys(page), pick["cell"])
        moves.append(choice["move"])
        # A move that costs a ring waits for its button.
        confirmation = page.locator(f'{CHOICES} [data-move="{moves[-1]}"]')
        if not choice["picks"] or confirmation.count():
            Keys(page).use(confirmation)
        expect(page).to_have_url(re.compile(f"/{moves[-1]}$"))
    expect(page.locator("h1")).to_have_text("Well found")


def test_show_leads_to_the_costly_turn_and_its_advice(page: Page, heuristic: Server) -> None:
    open_game(page, heuristic, "P33x2/M33-3/P44x2/M44-8/P28x3/M28-31/review0")
    page.get_by_role("button", name="Show: move 5").click()
    expect(page.locator("h1")).to_have_text("The turn from move 5 was costly")
    listed = page.locator("#mistakes li", has_text="Move 5").locator(".advice").inner_text()
    expect(page.locator("#prompt .advice")).to_contain_text(listed)
    expect(page.locator("#board")).to_be_in_viewport()


def test_a_rival_who_can_only_pass_is_not_said_to_win(page: Page, heuristic: Server) -> None:
    open_game(page, heuristic, "RR1;hex8;2;A;1;RP;-;-;0::0:0;0;0,16,0/0,17,0;30:122;/;/")
    expect(page.locator(".warning").first).to_have_text(re.compile("Orange can win .*, but only if Blue errs."))


def test_games_end_as_warned_and_their_advice_holds(page: Page, launcher: Launcher) -> None:
    """`RIFTMESH_REVIEWED_GAMES=100` runs more games, on the large boards too. `-s` shows the figures."""
    count = int(os.environ.get("RIFTMESH_REVIEWED_GAMES", "2"))
    open_game(page, start_heuristic(launcher, "--simulations-max", "16"), "#lesson1")
    tally, faults = Counter[str](), []
    # The first two of these seeds give short games.
    for seed in range(5, 5 + count):
        configuration = {49: "square19_2p", 99: "hexagonal_2p"}.get(seed % 100, SMALL_BOARDS[seed % 6])
        # Most games are between weak players, whose games end in the most ways.
        levels = [(0, 1, 3, 0, 3, 5, 7)[(seed + 3 * seat) % 7] for seat in range(int(configuration[-2]))]
        game = page.evaluate(PLAY_AND_REVIEW, [configuration, levels, seed])
        winner = ("Blue", "Orange", "Mint", "Plum")[game["winner"] - 1]
        expected = re.compile(rf"{winner} (\w+ ){{0,2}}wins?\b.*{WAYS[game['rule']]}")
        if not any(map(expected.search, game["warnings"])) or set(game["verdicts"]) - {"Well found"}:
            faults.append((configuration, game))
        tally.update([configuration, game["rule"], *game["verdicts"]])
        tally.update(positions=len(game["moves"]), unchecked=game["unchecked"])
    print(dict(tally))
    assert not faults
    assert tally["Well found"]


def test_regions_that_come_to_the_same_have_one_button(page: Page, heuristic: Server) -> None:
    moves = """P43x3 M43-46 P54x3 M54-49 P45x3 M45-5 P19x1 M19-51 P51x1 M51-24 P26x3 M26-58 P52x1 M52-36 P18x1 M18-26
        P50x1 M50-32 C32x36-39 P40x2 M40-42 P20x3 M20-60 sc P10x3 M10-13 P14x3 C14x13-8 K8x13-15 K15x39-55 K55x49-48
        K48x49-55 P38x2 M38-2 P33x2 M33-36 P1x3 C1x49-57 st P6x1 M6-7 C7x39-47 T0 ET60 P53x1 M53-21 P26x3 M26-62
        O19,26,33,40=all EL57"""
    open_game(page, heuristic, f"#square8_3p/person/person/person/{'/'.join(moves.split())}")
    expect(page.locator("#history li")).to_have_count(len(moves.split()))
    expect(page.locator(f"{CHOICES} button")).to_have_text(["Take 7 cells", "Take none"])
    expect(page.locator(".area path")).to_have_count(7)


def test_a_lessons_hint_does_not_deny_another_way(page: Page, heuristic: Server) -> None:
    open_game(page, heuristic, "#lesson1")
    choose(Keys(page), 1, "2 rings")
    expect(page.locator("h1")).to_have_text("Choose where the stack lands")
    press(page, "Hint")
    expect(page.locator(".refusal")).to_have_text("The hints follow another first move.")


def test_a_search_that_was_cut_short_says_so_in_the_prompt(page: Page, heuristic: Server) -> None:
    def cut_short(route: Route) -> None:
        route.fulfill(json={**route.fetch().json(), "warnings": {"endings": [], "is_complete": False}})

    page.route("**/v1/board", cut_short)
    open_game(page, heuristic, "P30x2")
    expect(page.locator("#prompt")).to_contain_text("a warning may be missing")
    page.unroute_all(behavior="ignoreErrors")


def test_every_puzzle_has_a_link_and_its_hints_solve_it(page: Page, heuristic: Server) -> None:
    open_game(page, heuristic, "")
    press(page, "Puzzles")
    links = page.get_by_role("dialog").get_by_role("link")
    puzzles = [link.split("#")[1].split("/", 1) for link in links.evaluate_all("(all) => all.map((a) => a.href)")]
    assert {goal for goal, _ in puzzles} == {"win", "defend", "win-in-two"}
    for goal, start in puzzles:
        request = {"configuration": "{}_{}p".format(*start.split(";")[1:3]), "start": start, "goal": goal}
        moves = [one["move"] for one in heuristic.request("/v1/board", request)["puzzle"]["line"]]
        assert heuristic.request("/v1/board", {**request, "moves": moves})["puzzle"]["state"] == "met", start
    links.first.click()
    expect(page.locator("#goal")).to_have_text(f"Puzzle 1 of {len(puzzles)}. You are Blue.")
    expect(page.locator(".warning")).to_have_count(0)
    assert not accessibility_findings(page)


def test_a_line_of_tactics_make_is_a_puzzle(page: Page, heuristic: Server) -> None:
    lines = riftmesh("tactics", "make", "square8_2p", "wall-builder", "two-turn", "--games", "1").splitlines()
    open_game(page, heuristic, "")
    press(page, "Share")
    page.get_by_role("textbox", name="Text").fill(lines[0])
    press(page, "Load")
    expect(page).to_have_url(f"{heuristic.url}/play#{lines[0].replace(' ', '/')}")

    open_game(page, heuristic, "#defend/RR1;square8;2;A;1;RP;-;-;0::0:0;0;16,0,0/17,0,0;8:2,38:11;36/1;/")
    expect(page.locator(".stack:visible")).to_have_count(2)
    hands = Keys(page)
    choose(hands, 2, "1 ring", 3)
    expect(page.locator("#prompt")).to_contain_text(re.compile("Not quite.*Orange replies: .*take the region"))
    choose(hands, "Try again", 2, "1 ring", 0, "Do not capture", "Play on")
    expect(page).to_have_url(re.compile("#square8_2p/person/level7/RR1;.*/P2x1/M2-0"))
    page.reload()
    expect(page.locator("#history li").first).to_contain_text("place a ring on 2")


def test_a_bad_puzzle_is_refused_with_its_reason(page: Page, heuristic: Server) -> None:
    three = "RR1;hex8;3;A;1;RP;-;-;0::0:0;0;18,0,0/18,0,0/18,0,0;;//;//"
    for link, reason in (
        (f"lose/{three}", "begins with win, defend or win-in-two"),
        (f"win-in-two/{three}", "is for two players"),
        (f"win/{three.replace('18', '17', 1)}", "53 rings"),
        ("win/RR1;hex8", "is not whole"),
    ):
        open_game(page, heuristic, f"#{link}")
        expect(page.locator("#notice")).to_contain_text(reason)
    with pytest.raises(urllib.error.HTTPError) as refusal:
        heuristic.request("/v1/board", {"configuration": "hex8_2p", "start": three})
    assert "it is of hex8_3p" in refusal.value.read().decode()


def test_words_tell_a_cell_from_a_number_of_rings(page: Page, heuristic: Server) -> None:
    open_game(page, heuristic, f"{WALL}/P2x1/M2-10/sp/M8-0/T2-7,9-63/ET0")
    expect(page.locator("#history li").last).to_contain_text("the whole cap of the stack on 0")
