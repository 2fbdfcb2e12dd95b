#!/usr/bin/env python3
"""Runs `riftmesh up` for a processor time, and places its networks among frozen players.

    python3 bench/ladder.py target/release/riftmesh bench/frozen/hex8_2p-* --minutes 5 10 --dir runs/ladder
    python3 bench/ladder.py target/release/riftmesh --minutes 5 20 --dir runs/frozen    # only makes players

The time of all processes counts. At each of the minutes, the newest network is exported to --dir. It then plays each
frozen player at equal time per move. A frozen player searches 32 simulations, at the speed of the --baseline program.
Prints a line of JSON for each match, and then a chart of the win rates to standard error.

With --core-share, each of the --workers stands in for a slow machine, and the minutes are those of the clock.
"""

import argparse
import contextlib
import json
import os
import resource
import shlex
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from learning_run import processor_seconds, running
from throttle import Throttle

FROZEN_SIMULATIONS = 32
CALIBRATION_ROUNDS = 3
CHART_COLUMNS = 40
POLL_SECONDS = 0.2
POLL_SECONDS_MAX = 5.0


def ask(*words: object) -> Any:
    done = subprocess.run([*map(str, words), "--json"], capture_output=True, text=True)
    if done.returncode:
        sys.exit(f"{' '.join(done.args)}: {done.stderr.strip()}")
    return json.loads(done.stdout)


def pause_seconds(minutes_left: float) -> float:
    """Reading /proc five times a second takes 3 % of a core, so the ladder does that only just before an export."""
    soonest = 60 * minutes_left / len(os.sched_getaffinity(0))
    return min(max(soonest, POLL_SECONDS), POLL_SECONDS_MAX)


def learn(options: argparse.Namespace) -> dict[float, Path]:
    """Returns the network after each number of minutes."""
    up = f"up --voters 1 --slots 1 --configuration {options.configuration} --port {options.port} --seed {options.seed}"
    up += f" --workers {options.workers}"
    words = [options.binary, *up.split(), *shlex.split(options.up), "--dir", str(options.dir / "data")]
    networks = {minutes: options.dir / f"{options.configuration}-{minutes:g}" for minutes in sorted(options.minutes)}
    with running(words, options.dir / "up.log") as pid, contextlib.ExitStack() as at_end:
        began = time.monotonic()
        if throttle := options.core_share and Throttle(pid, options.core_share):
            at_end.callback(throttle.release)
        for minutes, folder in networks.items():
            while (used := (time.monotonic() - began if throttle else processor_seconds(pid)) / 60) < minutes:
                if os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT):
                    sys.exit(f"`up` has ended; see {options.dir / 'up.log'}")
                if sys.stderr.isatty():
                    print(f"{max(networks) - used:5.1f} minutes left", end="\r", file=sys.stderr)
                if throttle:
                    throttle.poll()
                time.sleep(POLL_SECONDS if throttle else pause_seconds(minutes - used))
            ask(options.binary, "model", "export", "latest", "--out", folder, "--addr", f"127.0.0.1:{options.port}")
            print(f"{folder} took {processor_seconds(pid) / 60:.2f} processor minutes", file=sys.stderr)
    return networks


def move_seconds(options: argparse.Namespace, binary: str, network: Path, simulations: int) -> float:
    """Returns the processor time of a move in self-play."""
    games = f"--games {options.calibration_games} --full-percent 100 --device cpu --simulations {simulations}"
    # With the other beginner, self-play on a large board also counts material, which a match does not.
    games += " --beginner untrained"
    with tempfile.TemporaryDirectory() as folder:
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        played = ask(binary, "selfplay", options.configuration, "--model", network, *games.split(), "--out", folder)
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime) / int(played["rows"])


def equal_time_budget(options: argparse.Namespace, network: Path, frozen: Path) -> int:
    """Times both players in turns. Each round starts at the last estimate, because the cost is not quite linear."""
    budgets = [FROZEN_SIMULATIONS]
    for _ in range(CALIBRATION_ROUNDS):
        allowed = move_seconds(options, options.baseline or options.binary, frozen, FROZEN_SIMULATIONS)
        budgets.append(
            max(2, round(budgets[-1] * allowed / move_seconds(options, options.binary, network, budgets[-1])))
        )
    return statistics.median_low(budgets[1:])


def chart(scores: list[dict[str, Any]]) -> str:
    """Draws the win rate and its 95 % interval over time for each opponent, from 0 to 100 %. The colon is chance."""
    lines = []
    for opponent in dict.fromkeys(score["opponent"] for score in scores):
        lines.append(f"against {opponent}")
        for score in (score for score in scores if score["opponent"] == opponent):
            shares = *score["interval"], score["chance"], score["rate"]
            low, high, chance, rate = (round(CHART_COLUMNS * share) for share in shares)
            marks = dict.fromkeys(range(low, high + 1), "-") | {chance: ":", rate: "o"}
            row = "".join(marks.get(column, " ") for column in range(CHART_COLUMNS + 1))
            lines.append(f"{score['minutes']:6g} min |{row}| {100 * score['rate']:3.0f} %")
    return "\n".join(lines)


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("frozen", nargs="*", type=Path, help="folders of networks, or builtin")
    parser.add_argument("--dir", type=Path, required=True, help="a new folder for the run")
    parser.add_argument("--minutes", type=float, nargs="+", default=[10])
    parser.add_argument("--configuration", default="hex8_2p")
    parser.add_argument("--baseline", help="the program whose speed the frozen players have; default: the binary")
    parser.add_argument("--workers", type=int, default=1, help="each has one slot")
    parser.add_argument("--core-share", type=float, help="holds each worker to this part of a core, such as 0.2")
    parser.add_argument("--games", type=int, default=200)
    parser.add_argument("--calibration-games", type=int, default=8)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--port", type=int, default=7900)
    parser.add_argument("--up", default="", help="more options for `up`, such as --up='--budget 64'")
    options = parser.parse_args()
    if options.core_share is not None and not 0 < options.core_share <= 1:
        parser.error("--core-share must be above 0 and at most 1")
    if options.workers * (options.core_share or 0) > (cores := len(os.sched_getaffinity(0))):
        parser.error(f"--workers times --core-share must fit this machine's {cores} cores")
    if options.dir.exists():
        parser.error(f"{options.dir} exists; `up` would resume its run")
    return options


def main() -> None:
    options = parse()
    for frozen in options.frozen:
        # A wrong folder or program fails here, and not after the run.
        move_seconds(options, options.baseline or options.binary, frozen, 2)
    options.dir.mkdir(parents=True)
    scores = []
    for minutes, network in learn(options).items():
        for frozen in options.frozen:
            budget = equal_time_budget(options, network, frozen)
            players = f"{network}@{budget}", f"{frozen}@{FROZEN_SIMULATIONS}"
            games = f"--games {options.games} --seed {options.seed} --device cpu".split()
            score = ask(options.binary, "match", options.configuration, *players, *games)
            scores.append({"minutes": minutes, **score})
            print(json.dumps(scores[-1]), flush=True)
    if scores:
        print(chart(scores), file=sys.stderr)


if __name__ == "__main__":
    main()
