"""Plays each level of `riftmesh serve` against the one below it, and prints a Markdown table.

    python3 tools/bench/levels.py target/release/riftmesh hex8_2p=runs/hex square8_3p=heuristic --games 200

Exits with 1 if a win rate is outside 65 to 85 %.
"""

import argparse
import json
import subprocess
import sys

RATE_MIN, RATE_MAX = 0.65, 0.85


def play(binary: str, board: str, level: int, games: int, seed: int) -> tuple[bool, str]:
    """Returns whether the level's win rate is on target, and the rate with its 95 % interval."""
    configuration, model = board.split("=", 1)
    players = [f"engine:{binary} engine {model} -o level={one}" for one in (level, level - 1)]
    options = [f"--games={games}", f"--seed={seed}", "--json"]
    result = json.loads(subprocess.check_output([binary, "match", configuration, *players, *options]))
    rate, (low, high) = result["rate"], result["interval"]
    return RATE_MIN <= rate <= RATE_MAX, f"{100 * rate:.0f} ({100 * low:.0f}-{100 * high:.0f})"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("boards", nargs="+", metavar="CONFIGURATION=MODEL")
    parser.add_argument("--games", type=int, default=200)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--levels", type=int, nargs="+", default=range(2, 11))
    args = parser.parse_args()
    print("| Level | " + " | ".join(board.split("=")[0] for board in args.boards) + " |")
    print("|---" * (len(args.boards) + 1) + "|")
    missed = 0
    for level in args.levels:
        cells = [play(args.binary, board, level, args.games, args.seed) for board in args.boards]
        missed += sum(not on_target for on_target, _ in cells)
        print(f"| {level} | " + " | ".join(text for _, text in cells) + " |", flush=True)
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
