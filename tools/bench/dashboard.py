#!/usr/bin/env python3
"""Measures the dashboard in Chromium against a leader with 1,000 workers, 200,000 jobs and 6,000 networks.

    cargo run -p riftmesh-node --example large_state -- target/large-state
    tools/bench/dashboard.py target/release/riftmesh target/large-state

Needs playwright and chromium. For each view it prints the time from the request of the page, with an empty cache, until
the view's main content is drawn, and the share of a core that the open tab costs the leader. That share is smaller than
the swings of the leader's own work, so the tab's requests are noted, and then repeated without pauses and measured.

The workers are in the roster and hold jobs, but no process stands behind them. So the leader does no gossip with them,
and reports a problem for each. It ends their sessions after five minutes, so each view gets a new leader.
"""

import argparse
import json
import os
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

from local_http import OPENER, owner_key
from playwright.sync_api import Browser, sync_playwright

# The address of each view, and an element that shows that it can be used.
VIEWS = {
    "overview": "[aria-label=Learning] tbody tr",
    "jobs": "tbody tr",
    "jobs?tenant=nobody": ".footer",
    "job/j1": "[aria-label=Details]",
    "nodes": "tbody tr",
    "node/w500": "[aria-label=Running] tbody tr",
    "learning/hex8_2p": "[role=slider]",
    "models": "tbody tr",
}
# Each load gets a new window, which would spend over a second of a core on the address bar's hidden popups.
CHROMIUM_OPTIONS = ["--no-proxy-server", "--disable-gpu", "--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup"]
LOADS = 3
REPLAYS = 2
IDLE_SECONDS = 10
# Notes the time of the first frame that has the element.
STOPWATCH = """window.usable = new Promise((resolve) => new MutationObserver((_, observer) => {
  if (!document.querySelector(%s)) return;
  observer.disconnect();
  requestAnimationFrame(() => setTimeout(() => resolve(performance.now())));
}).observe(document, { childList: true, subtree: true }));"""


def status(url: str) -> Any:
    with OPENER.open(f"{url}/v1/status", timeout=120) as response:
        return json.load(response)["answer"]


@contextmanager
def leader(binary: Path, state: Path) -> Iterator[tuple[str, int]]:
    """Starts a copy of the voter, and yields its URL and process id once it leads."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{probe.getsockname()[1]}"
    with tempfile.TemporaryDirectory(dir=state) as folder:
        place = ["--dir", folder, "--listen", address]
        shutil.copytree(state / "voter", folder, dirs_exist_ok=True)
        options = ["--name", "leader", "--http", address, "--seeds", address, "--configuration", "all"]
        command: list[str | Path] = [binary, "node", "run", *place, *options, "--credential", state / "credential"]
        with subprocess.Popen(command, env={**os.environ, "RIFTMESH_LOG": "error"}) as process:
            try:
                while not leads(f"http://{address}"):
                    if process.poll() is not None:
                        sys.exit("the node has ended")
                    time.sleep(0.5)
                yield f"http://{address}", process.pid
            finally:
                process.kill()


def leads(url: str) -> bool:
    try:
        return bool(status(url)["leader"]["confirmed"])
    except OSError:
        return False


def processor_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def replay(pid: int, requests: list[str]) -> tuple[float, float]:
    """Returns the processor time that the requests cost the leader, and its share of a core without any."""
    before = processor_seconds(pid)
    time.sleep(IDLE_SECONDS)
    idle = (processor_seconds(pid) - before) / IDLE_SECONDS
    before, begun = processor_seconds(pid), time.monotonic()
    for request in requests * REPLAYS:
        # The workers have no process, so a request for their logs is refused.
        with suppress(HTTPError), OPENER.open(request, timeout=120) as response:
            response.read()
    return (processor_seconds(pid) - before - idle * (time.monotonic() - begun)) / REPLAYS, idle


def measure(browser: Browser, url: str, pid: int, view: str, seconds: float) -> str:
    loads = []
    requests: list[str] = []
    for load in range(1, LOADS + 1):
        with browser.new_context(viewport={"width": 1366, "height": 768}) as context:
            page = context.new_page()
            page.set_default_timeout(120_000)
            page.add_init_script(STOPWATCH % json.dumps(VIEWS[view]))
            page.add_init_script(f"sessionStorage.setItem('riftmesh-key', '{owner_key(url)}')")
            page.goto(f"{url}/#{view}")
            page.wait_for_selector(VIEWS[view])
            loads.append(page.evaluate("window.usable"))
            page.wait_for_selector(".loading", state="detached")
            if load == LOADS:
                page.on("request", lambda request: requests.append(request.url))
                page.wait_for_timeout(1000 * seconds)
    cost, idle = replay(pid, requests)
    end = status(url)
    state = f"{end['members']} nodes, {end['jobs']['ready']} ready, {end['jobs']['running']} running"
    figures = f"{statistics.median(loads):.0f} ms | {len(requests)} | {100 * cost / seconds:.1f} % | {100 * idle:.0f} %"
    return f"| `#{view}` | {figures} | {state} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("state", type=Path, help="the folder that the example large_state wrote")
    parser.add_argument("--seconds", type=float, default=60, help="the time for which a tab stays open")
    parser.add_argument("--view", action="append", choices=VIEWS, help="measure only these views")
    args = parser.parse_args()
    chromium = shutil.which("chromium") or sys.exit("chromium is not on PATH")
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=chromium, args=CHROMIUM_OPTIONS)
        print("| View | Usable after | Requests | Of the leader's core | Without a tab | State at the end |")
        print("|---|---|---|---|---|---|")
        for view in args.view or VIEWS:
            with leader(args.binary, args.state) as (url, pid):
                print(measure(browser, url, pid, view, args.seconds), flush=True)


if __name__ == "__main__":
    main()
