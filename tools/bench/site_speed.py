"""Compares the search of the static site in Chromium with that of `riftmesh serve` on one thread.

Both answer the same requests in turns. Processor time is counted, so a busy machine matters little. The exit code is 1
if the site has less than a third of the native speed. It needs Linux, Playwright and `chromium`.

    cargo xtask site runs/net
    python3 tools/bench/site_speed.py target/release/riftmesh target/site runs/net --configurations hex8_2p square8_2p
"""

import argparse
import json
import shutil
import statistics
import subprocess
import sys
import threading
import urllib.request
from collections.abc import Callable
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from playwright.sync_api import sync_playwright

RATIO_MIN = 1 / 3
POSITIONS_PER_ROUND = 4
MOVE = """async (request) => {
    const { fetchMove } = await import(new URL("assets/play/backend.js", location));
    return fetchMove(request);
}"""


class QuietFiles(SimpleHTTPRequestHandler):
    def log_message(self, *args: Any) -> None:
        pass


class Player:
    """Something that answers `/v1/move`, and the processes that do its work."""

    def __init__(self, move: Callable[[object], Any], processes: list[int]) -> None:
        self.move = move
        self.processes = processes

    def seconds(self) -> float:
        threads = (path for process in self.processes for path in Path(f"/proc/{process}/task").glob("*/schedstat"))
        return sum(int(path.read_text().split()[0]) for path in threads) / 1e9

    def speed(self, requests: list[object]) -> float:
        """Returns the simulations per second of processor time."""
        before = self.seconds()
        simulations: int = sum(self.move(request)["simulations"] for request in requests)
        return simulations / (self.seconds() - before)


def post(url: str, body: object) -> Any:
    request = urllib.request.Request(url, json.dumps(body).encode(), {"Content-Type": "application/json"})
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
        return json.load(response)


def requests_of(native: Player, configuration: str, seed: int, simulations: int) -> list[object]:
    """Returns searches along a weak game. Each seed has its own, so that caches do not answer."""
    moves: list[str] = []
    requests: list[object] = []
    while len(requests) < POSITIONS_PER_ROUND:
        answer = native.move({"configuration": configuration, "moves": moves, "level": 3, "seed": seed})
        if len(moves) >= 10 * (len(requests) + 1) and len(answer["probabilities"]) > 1:
            requests.append({"configuration": configuration, "moves": moves, "simulations": simulations})
        moves = [*moves, answer["move"]]
    return requests


def compare(native: Player, site: Player, configuration: str, arguments: argparse.Namespace) -> float:
    """Prints a row of the table, and returns its ratio."""
    start = {"configuration": configuration, "simulations": 0}
    model = native.move(start)["model"]
    if site.move(start)["model"]["hash"] != model["hash"]:
        sys.exit(f"the site has another model for {configuration}; name the networks that it was built with")
    rounds = []
    for seed in range(arguments.rounds + 1):
        requests = requests_of(native, configuration, seed, arguments.simulations)
        rounds.append((native.speed(requests), site.speed(requests)))
    # In the first round the browser compiles.
    natives, sites = zip(*rounds[1:], strict=True)
    ratios = [ours / theirs for theirs, ours in rounds[1:]]
    ratio: float = statistics.median(ratios)
    speeds = f"{statistics.median(sites):,.0f} / {statistics.median(natives):,.0f}"
    print(f"| {configuration} | {model['name']} | {speeds} | {ratio:.2f} ({min(ratios):.2f} to {max(ratios):.2f}) |")
    return ratio


def measure(native: Player, url: str, arguments: argparse.Namespace) -> list[float]:
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=["--no-proxy-server"])
        page = browser.new_page()
        # Any document of the site's folder can start the worker, and this one starts no game.
        page.goto(f"{url}/build.js")
        processes = browser.new_browser_cdp_session().send("SystemInfo.getProcessInfo")["processInfo"]
        site = Player(partial(page.evaluate, MOVE), [one["id"] for one in processes if one["type"] == "renderer"])
        print("| Configuration | Model | Simulations per second: site / native | Ratio (range) |\n|---|---|---|---|")
        return [compare(native, site, configuration, arguments) for configuration in arguments.configurations]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", help="a release build of riftmesh")
    parser.add_argument("site", help="the folder that `cargo xtask site` wrote")
    parser.add_argument("networks", nargs="*", help="the networks that it was built with")
    parser.add_argument("--configurations", nargs="+", default=["hex8_2p"])
    parser.add_argument("--simulations", type=int, default=400)
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()

    files = ThreadingHTTPServer(("127.0.0.1", 0), partial(QuietFiles, directory=arguments.site))
    threading.Thread(target=files.serve_forever, daemon=True).start()
    options = ["--threads=1", "--device=cpu", "--listen=127.0.0.1:0", "--json"]
    command = [arguments.binary, "serve", *arguments.networks, "heuristic", *options]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as server:
        try:
            assert server.stdout
            url = json.loads(server.stdout.readline())["url"]
            native = Player(partial(post, f"{url}/v1/move"), [server.pid])
            ratios = measure(native, f"http://127.0.0.1:{files.server_port}", arguments)
        finally:
            server.terminate()
    return int(min(ratios) < RATIO_MIN)


if __name__ == "__main__":
    sys.exit(main())
