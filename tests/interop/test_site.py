"""Builds the static site, serves it as plain files from a sub-path, and compares it in Chromium with the binary."""

import gzip
import os
import re
import shutil
import subprocess
import threading
import urllib.error
from collections.abc import Iterator
from contextlib import closing
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
from harness import ROOT, accessibility_findings, benchmark_result
from nodes import BINARY, Launcher, Server, free_port, riftmesh, wait_for
from playwright.sync_api import Browser, Page, expect

# The first test may have to install a toolchain and compile the WebAssembly.
pytestmark = pytest.mark.timeout(1200)

XTASK = Path(os.environ.get("RIFTMESH_XTASK", ROOT / "target/debug/riftmesh-xtask"))
BOARDS = ("hex8", "square8", "square19", "hexagonal")
CONFIGURATIONS = [f"{board}_{players}p" for board in BOARDS for players in (2, 3, 4)]
TRAINED = ("hex8_2p", "hex8_3p", "square8_2p")
# The precision that docs/start/site.md states for probabilities.
PRECISION = 1e-4
FUNCTIONS = {"players": "fetchPlayers", "board": "fetchBoard", "move": "fetchMove", "predict": "fetchPredictions"}

ASK = """async ([name, request]) => {
    const backend = await import(new URL("assets/play/backend.js", location));
    return backend[name](request).catch((error) => ({ refused: error.message }));
}"""
PLAY = """async ([configuration, movesMax]) => {
    const { fetchMove } = await import(new URL("assets/play/backend.js", location));
    const moves = [];
    try {
        while (moves.length < movesMax) moves.push((await fetchMove({ configuration, moves, level: 4, seed: 1 })).move);
    } catch (error) {
        if (!error.message.includes("the game is over")) throw error;
    }
    return moves;
}"""


class FileServer:
    """Serves `folder` at `url`, which is not the server's root, and notes the files that it has sent."""

    def __init__(self, folder: Path) -> None:
        self.sent: list[Path] = []
        sent = self.sent

        class Handler(SimpleHTTPRequestHandler):
            def __init__(self, *args: Any) -> None:
                super().__init__(*args, directory=folder.parent)

            def copyfile(self, source: Any, output: Any) -> None:
                sent.append(Path(source.name))
                super().copyfile(source, output)

            def log_message(self, *args: Any) -> None:
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server.server_port}/{folder.name}/"
        threading.Thread(target=self.server.serve_forever, args=(0.05,)).start()

    def close(self) -> None:
        self.server.shutdown()
        self.server.server_close()


def build(out: Path, *networks: Path) -> subprocess.CompletedProcess[str]:
    if not XTASK.exists():
        pytest.fail(f"{XTASK} is missing; run `cargo build --package riftmesh-xtask`")
    environment = {**os.environ, "CARGO_MANIFEST_DIR": str(ROOT / "tools/xtask")}
    command = [XTASK, "site", "--out", out, *networks]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=1800, check=False)
    if "no Rust toolchain for WebAssembly" in done.stderr:
        pytest.skip(done.stderr.splitlines()[-1])
    return done


@pytest.fixture(scope="module")
def networks(tmp_path_factory: pytest.TempPathFactory) -> list[Path]:
    """A briefly trained network for each of `TRAINED`."""
    folder = tmp_path_factory.mktemp("networks")
    for name in TRAINED:
        games = folder / f"games-{name}"
        riftmesh("selfplay", name, "--games", "4", "--simulations", "4", "--out", games)
        riftmesh("train", games, "--steps", "8", "--batch", "32", "--out", folder / f"net-{name}")
    return [folder / f"net-{name}" for name in TRAINED]


@pytest.fixture(scope="module")
def folder(chromium: Browser, networks: list[Path], tmp_path_factory: pytest.TempPathFactory) -> Path:
    out = tmp_path_factory.mktemp("host") / "ringrift"
    done = build(out, *networks)
    assert done.returncode == 0, done.stderr
    return out


@pytest.fixture
def host(folder: Path) -> Iterator[FileServer]:
    with closing(FileServer(folder)) as server:
        yield server


@pytest.fixture(scope="module")
def serve(networks: list[Path], module_launcher: Launcher) -> Server:
    address = f"127.0.0.1:{free_port()}"
    server = module_launcher.start("serve", address, "serve", *networks, "heuristic", "--listen", address)
    wait_for("the models", lambda: server.request("/v1/players"))
    return server


def ask(page: Page, route: str, request: object = None) -> Any:
    return page.evaluate(ASK, [FUNCTIONS[route], request])


def assert_close(ours: Any, theirs: Any, place: str) -> None:
    """Fractions may differ by `PRECISION`, and nothing else may."""
    if isinstance(theirs, dict):
        assert ours.keys() == theirs.keys(), place
        for key in theirs:
            assert_close(ours[key], theirs[key], f"{place}.{key}")
    elif isinstance(theirs, list):
        assert len(ours) == len(theirs), place
        for index, pair in enumerate(zip(ours, theirs, strict=True)):
            assert_close(*pair, f"{place}[{index}]")
    elif isinstance(theirs, float):
        assert abs(ours - theirs) <= PRECISION, place
    else:
        assert ours == theirs, place


def comparable(answer: Any) -> Any:
    """Drops the time of a move, and the order of its probabilities, in which rounding decides ties."""
    probabilities = {one["move"]: one["probability"] for one in answer["probabilities"]}
    return {**answer, "probabilities": probabilities, "milliseconds": 0}


def watch_moves(page: Page, url: str, configuration: str) -> None:
    """Opens a game between engines, and waits until the page's link holds two of their moves."""
    game = configuration + "/level7" * int(configuration[-2])
    page.goto(f"{url}#{game}")
    # `expect` would poll, and the engines would play on meanwhile.
    page.wait_for_url(re.compile(f"#{game}/[^/]+/[^/]+"), wait_until="commit")


def test_the_page_plays_every_configuration(page: Page, host: FileServer) -> None:
    page.goto(host.url)
    expect(page.locator("#site")).to_contain_text("plays square8_2p, hex8_2p and hex8_3p. A heuristic search plays")
    assert not accessibility_findings(page)
    for configuration in CONFIGURATIONS:
        watch_moves(page, host.url, configuration)


def test_answers_equal_those_of_the_binary(page: Page, host: FileServer, serve: Server) -> None:
    page.goto(host.url)
    assert ask(page, "players") == serve.request("/v1/players")
    for configuration in CONFIGURATIONS:
        # Large boards reach the end of a game only in the playouts behind `territory`.
        is_small = "8" in configuration
        moves = page.evaluate(PLAY, [configuration, 10_000 if is_small else 30])
        whole = {"configuration": configuration, "moves": moves, "positions": True}
        board = ask(page, "board", whole)
        assert board == serve.request("/v1/board", whole)
        assert bool(board["winner"]) == is_small

        positions = {"positions": board["positions"][:-1:6]}
        assert_close(ask(page, "predict", positions), serve.request("/v1/predict", positions), configuration)
        for seed, count in enumerate((len(moves) // 4, len(moves) * 3 // 4)):
            game = {"configuration": configuration, "moves": moves[:count]}
            assert ask(page, "board", game) == serve.request("/v1/board", game)
            # The binary searches a network in 8 bits, so networks are compared at a level without a search.
            level = 4 if configuration in TRAINED else 7
            search = {**game, "level": level, "seed": seed, "territory": is_small or seed == 1}
            ours, theirs = ask(page, "move", search), serve.request("/v1/move", search)
            assert bool(ours["model"]["hash"]) == (configuration in TRAINED)
            assert len(ours.get("territory", [])) == len(board["cells"]) * search["territory"]
            assert_close(comparable(ours), comparable(theirs), f"{configuration} after {count} moves")

    for route, request in [
        ("board", {"configuration": "hex8_2p", "moves": ["P30x2", "M30-31"]}),
        ("move", {"configuration": "hex8_2p", "territory": 1}),
        ("move", {"configuration": "hex8_2p", "level": 11}),
        ("move", {"configuration": "hex8_2p", "simulations": 5000}),
        ("predict", {"positions": ["RR1;"]}),
    ]:
        with pytest.raises(urllib.error.HTTPError) as refusal:
            serve.request(f"/v1/{route}", request)
        # The columns in an error depend on the spaces in the JSON.
        theirs = refusal.value.read().decode().strip().split(" at line ")[0]
        assert ask(page, route, request)["refused"].split(" at line ")[0] == theirs


def test_skip_forced_reaches_the_next_choice(page: Page, host: FileServer, serve: Server) -> None:
    page.goto(host.url)
    for skips, seat, start in ((False, 1, "nl"), (True, 2, "P")):
        request = {"configuration": "hex8_2p", "moves": ["P30x2", "M30-32"], "skip_forced": skips}
        for answer in (serve.request("/v1/move", request), ask(page, "move", request)):
            assert answer["seat"] == seat and answer["move"].startswith(start)


def test_a_search_does_not_hold_up_the_board(page: Page, host: FileServer) -> None:
    page.goto(host.url)
    first = page.evaluate("""async () => {
        const { fetchBoard, fetchMove } = await import(new URL("assets/play/backend.js", location));
        const game = { configuration: "hexagonal_2p" };
        const search = fetchMove({ ...game, level: 10 }).then(() => "search");
        await fetchBoard(game);
        return Promise.race([search, fetchBoard(game).then(() => "board")]);
    }""")
    assert first == "board"


def test_a_review_downloads_its_network_once(page: Page, host: FileServer) -> None:
    # The browser's cache would hide a second download.
    page.route("**/networks/*", lambda route: route.continue_())
    page.goto(f"{host.url}#hex8_2p/person/person/P30x2/M30-32/review1")
    expect(page.locator(".pointer.best")).to_have_count(1)
    assert sum(path.suffix == ".safetensors" for path in host.sent) == 1


def test_one_board_loads_under_2_mb_and_then_plays_offline(page: Page, folder: Path) -> None:
    with closing(FileServer(folder)) as host:
        watch_moves(page, host.url, "hex8_2p")
        expect(page.locator("#site")).to_contain_text("Ready for offline play, with each network that has")
    assert sum(path.suffix == ".safetensors" for path in host.sent) == 1
    assert sum(len(gzip.compress(path.read_bytes(), 6)) for path in set(host.sent)) < 2_000_000

    page.context.new_cdp_session(page).send("Network.clearBrowserCache")
    for address in (host.url, f"{host.url}index.html?from=a-friend"):
        page.goto("about:blank")
        watch_moves(page, address, "hex8_2p")
    page.goto(f"{host.url}#hex8_2p/person/person/P30x2/M30-32/P0x1/M0-1/review1")
    expect(page.locator(".pointer.best")).to_have_count(1)
    expect(page.locator("#graph polyline").first).to_have_attribute("points", re.compile(r"^(\S+ ){4}\S+$"))
    watch_moves(page, host.url, "square19_3p")
    refused = ask(page, "move", {"configuration": "square8_2p"})["refused"]
    assert refused.startswith("The network for square8_2p could not be downloaded")


def test_a_new_build_replaces_the_stored_one_and_its_networks(
    page: Page, folder: Path, networks: list[Path], tmp_path: Path
) -> None:
    successor = tmp_path / "successor"
    riftmesh("train", networks[0].with_name("games-hex8_2p"), "--steps", "2", "--batch", "32", "--out", successor)
    out = shutil.copytree(folder, tmp_path / "ringrift")
    (out / "CNAME").write_text("example.org")
    # The file server tells versions apart by their time, in whole seconds.
    os.utime(out / "build.js", (0, 0))
    with closing(FileServer(out)) as host:
        page.goto(host.url)
        expect(page.locator("#site")).to_contain_text("Ready for offline play")
        replaced = ask(page, "move", {"configuration": "hex8_2p"})["model"]["hash"]
        (earlier,) = (name for name in page.evaluate("caches.keys()") if not name.endswith(" networks"))
        assert build(out, successor, networks[1]).returncode == 0
        assert (out / "CNAME").exists() and len(list(out.glob("networks/*.safetensors"))) == 2
        page.evaluate("async () => { await (await navigator.serviceWorker.ready).update(); }")
        wait_for("the earlier build to go", lambda: earlier not in page.evaluate("caches.keys()"))
        assert not page.evaluate("(path) => caches.match(path).then(Boolean)", f"networks/{replaced}.safetensors")
        # The open page is still of the earlier build. One of its networks is gone, and one is left.
        assert ask(page, "move", {"configuration": "square8_2p"})["refused"].endswith("Reload the page.")
        kept = ask(page, "move", {"configuration": "hex8_3p"})["model"]
    page.context.new_cdp_session(page).send("Network.clearBrowserCache")
    page.reload()
    expect(page.locator("#site")).to_contain_text("plays hex8_2p and hex8_3p.")
    assert ask(page, "move", {"configuration": "hex8_2p"})["model"]["name"] == "successor"
    assert ask(page, "move", {"configuration": "hex8_3p"})["model"] == kept


def test_a_network_that_cannot_be_stored_plays_and_says_so(page: Page, host: FileServer) -> None:
    quota = {"origin": f"http://127.0.0.1:{host.server.server_port}", "quotaSize": 1}
    page.context.new_cdp_session(page).send("Storage.overrideQuotaForOrigin", quota)
    watch_moves(page, host.url, "hex8_2p")
    expect(page.locator("#site")).to_contain_text("The network for hex8_2p is not stored for offline play")


def test_bad_input_is_refused_before_anything_is_written(networks: list[Path], tmp_path: Path) -> None:
    damaged = shutil.copytree(networks[0], tmp_path / "damaged")
    (damaged / "weights").write_bytes((damaged / "weights").read_bytes()[:-1])
    out = tmp_path / "out"
    for done, reason in [
        (build(out, tmp_path / "missing"), "cannot read `manifest`"),
        (build(out, damaged), "`weights` is damaged"),
        (build(out, networks[0], networks[0]), "the second network for hex8_2p"),
        (build(damaged), "holds something other than a site"),
    ]:
        assert done.returncode == 1 and reason in done.stderr, done.stderr
    assert not out.exists()


def test_the_benchmark_of_the_site_prints_a_ratio(folder, networks, tmp_path):
    options = [BINARY, folder, *networks, "--rounds=1", "--simulations=100"]
    assert benchmark_result("site_speed.py", options, tmp_path).startswith("| hex8_2p |")
