#!/usr/bin/env python3
"""Measures the peak memory of one training on a large window of `hex8_2p`. Needs `pip install blake3`.

    python3 tools/bench/window_memory.py target/release/riftmesh

To save days of self-play, the window is copies of one segment under new job ids. It takes over 7 GB of disk.
The default steps read more games than a training holds at once, so the peak includes a change of the sample.
"""

import argparse
import itertools
import json
import math
import os
import resource
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from window import copies


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--rows", type=int, default=20_000_000)
    parser.add_argument("--steps", type=int, default=2_000, help="of 256 rows each")
    parser.add_argument("--games", type=int, default=600, help="of each file; the default makes a merged segment")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:

        def ask(line: str) -> Any:
            words = [args.binary, *line.split(), "--device", "cpu", "--json"]
            return json.loads(subprocess.check_output(words, cwd=folder))

        played = ask(f"selfplay hex8_2p --model builtin --games {args.games} --workers 1 --out played")
        segment = Path(folder, played["segments"][0]).read_bytes()
        Path(folder, "window").mkdir()
        for number, copy in enumerate(itertools.islice(copies([segment]), math.ceil(args.rows / played["rows"]))):
            Path(folder, "window", f"{number}.segment").write_bytes(copy)
        trained = ask(f"train window --steps {args.steps} --batch 256 --out network")
    # The training is the largest of the processes.
    peak = resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss * 1024
    print(json.dumps({"peak_megabytes": round(peak / 1e6), "training": trained}))


if __name__ == "__main__":
    main()
