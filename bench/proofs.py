#!/usr/bin/env python3
"""Runs `riftmesh up` and appends the learning results to bench/history.ndjson. Standard library only.

    python3 bench/proofs.py --configuration hex8_2p --seed 1 --minutes 30 --note "quiet machine"
    python3 bench/proofs.py --configuration hex8_3p --up "--shape small --budget throughput"
    python3 bench/proofs.py --read up.out --configuration hex8_2p --seed 1 --minutes 30    # parse an earlier run

A record has the verdicts, the three final matches of 200 games each with their 95 % intervals, and the champion's
rating over time. With more than two players, it also has the win rate expected by chance: the champion has one seat
against random players, and half of the seats against untrained networks. `cargo xtask plots` plots the newest record
of each configuration and seed.
"""

import argparse
import datetime
import json
import os
import re
import shlex
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

ROOT = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
FINALS = {
    r"champion at n = \d+ against random": "random",
    r"champion's bare policy against random": "bare_random",
    r"champion against the untrained network, both at n = \d+": "untrained",
}


def seconds(text: str) -> float:
    """Parses a duration as `up` prints it, such as `12.3s` or `4m05s`."""
    whole = re.fullmatch(r"(?:(\d+)h)?(?:(\d+)m)?(?:([\d.]+)s)?", text)
    if whole is None:
        sys.exit(f"not a duration: {text}")
    hours, minutes, rest = (float(part or 0) for part in whole.groups())
    return 3600 * hours + 60 * minutes + rest


def figures(lines: list[str]) -> dict[str, Any]:
    """Extracts the results from the output of `up`."""
    found: dict[str, Any] = {"verdicts": [], "curve": []}
    for line in lines:
        if progress := re.match(r"(\S+) leader .*? (\d+) games .*? (\d+) rows", line):
            found["games"], found["rows"] = int(progress[2]), int(progress[3])
            if rating := re.search(r"champion #(\d+) \w+ \(([+-]\d+) Elo\)", line):
                found["champion"] = int(rating[1])
                found["curve"].append([round(seconds(progress[1]) / 60, 2), int(rating[2])])
        elif verdict := re.match(r"verdict: #(\d+) \w+ (promoted|rejected): ([+-]\d+) Elo after (\d+) games", line):
            found["verdicts"].append([int(verdict[1]), verdict[2], int(verdict[3]), int(verdict[4])])
        elif final := re.match(
            r"(.*): (\d+) of (\d+) \([\d.]+ %, 95 % interval ([\d.]+) to ([\d.]+) %(?:; chance ([\d.]+) %)?", line
        ):
            for name in (name for words, name in FINALS.items() if re.fullmatch(words, final[1])):
                found[name] = {
                    "won": int(final[2]),
                    "games": int(final[3]),
                    "low": float(final[4]),
                    "high": float(final[5]),
                }
                if final[6]:
                    found[name]["chance"] = float(final[6])
    missing = [name for name in FINALS.values() if name not in found]
    if missing:
        sys.exit(f"the run did not finish: no {', '.join(missing)}")
    # One point per minute is enough for a plot.
    found["curve"] = found["curve"][::6] + found["curve"][-1:]
    return found


def learn(options: argparse.Namespace) -> list[str]:
    """Runs `up`, echoes its output and returns the lines."""
    with tempfile.TemporaryDirectory(prefix="proof-") as folder:
        command = [
            options.binary,
            "up",
            "--configuration",
            options.configuration,
            "--seed",
            str(options.seed),
            "--for",
            f"{options.minutes}m",
            "--port",
            str(options.port),
            "--dir",
            os.path.join(folder, "data"),
            *shlex.split(options.up),
        ]
        run = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True)
        assert run.stdout is not None
        lines = []
        for line in run.stdout:
            print(line, end="", file=sys.stderr)
            lines.append(line)
        if run.wait() != 0:
            sys.exit(f"{' '.join(command)} ended with {run.returncode}")
        return lines


def main() -> None:
    words = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    words.add_argument("--binary", default=os.path.join(ROOT, "target/release/riftmesh"))
    words.add_argument("--configuration", default="hex8_2p")
    words.add_argument("--seed", type=int, default=1)
    words.add_argument("--minutes", type=int, default=30)
    words.add_argument("--port", type=int, default=7900)
    words.add_argument("--up", default="", metavar="OPTIONS", help="further options of `up`, such as '--shape small'")
    words.add_argument("--read", metavar="FILE", help="parse the output of an earlier run instead of running `up`")
    words.add_argument("--note", help="a note to record, such as other load on the machine")
    words.add_argument("--revision", help="the revision that was run (default: HEAD)")
    options = words.parse_args()
    lines = Path(options.read).read_text().splitlines() if options.read else learn(options)
    revision = (
        options.revision
        or subprocess.check_output(["git", "rev-parse", "--short=12", "HEAD"], cwd=ROOT, text=True).strip()
    )
    record = {
        "date": datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%d"),
        "figures": {
            "configuration": options.configuration,
            "minutes": options.minutes,
            "note": options.note,
            "seed": options.seed,
            **({"up": options.up} if options.up else {}),
            **figures(lines),
        },
        "machine": f"{os.cpu_count()} cores",
        "program": "bench/proofs",
        "revision": revision,
    }
    line = json.dumps(record, sort_keys=True, separators=(",", ":"))
    with open(os.path.join(ROOT, "bench/history.ndjson"), "a") as history:
        history.write(line + "\n")
    print(line)


if __name__ == "__main__":
    main()
