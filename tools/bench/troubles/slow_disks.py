"""Delays every sync of three voters, and counts their new terms and one client's writes. It needs Linux and `cc`.

Example:
    python3 tools/bench/troubles/slow_disks.py target/release/riftmesh 800 1500
"""

import argparse
import subprocess
import tempfile
import time
from contextlib import closing
from pathlib import Path

from rig import Rig, compile_faults, get


def term(rig: Rig) -> int:
    return max(int(get(address, "/v1/leader")["answer"]["term"]) for address in rig.voters.values())


def measure(rig: Rig, delay_ms: int, seconds: float) -> str:
    rig.start(voters=3, workers=0)
    first_term = term(rig)
    for voter in rig.voters:
        rig.fault(voter, "sync-ms", delay_ms)
    write = [str(rig.binary), "config", "set", "load", "x", "--addr", rig.voters["v1"]]
    codes, end = [], time.monotonic() + seconds
    while time.monotonic() < end:
        codes.append(subprocess.run(write, capture_output=True, check=False).returncode)
    return f"{delay_ms} ms: {term(rig) - first_term} new terms, {codes.count(0)} of {len(codes)} writes confirmed"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path, help="a build of riftmesh")
    parser.add_argument("delays", type=int, nargs="+", help="the milliseconds to add; each gets its own cluster")
    parser.add_argument("--seconds", type=float, default=60, help="how long the client writes")
    args = parser.parse_args()
    for delay_ms in args.delays:
        with tempfile.TemporaryDirectory() as name:
            folder = Path(name)
            with closing(Rig(args.binary.resolve(), compile_faults(folder), folder)) as rig:
                print(measure(rig, delay_ms, args.seconds), flush=True)


if __name__ == "__main__":
    main()
