#!/usr/bin/env python3
"""Measures training on a large window against training on games that are all in memory. Needs `pip install blake3`.

    python3 tools/bench/window.py target/release/riftmesh

Starts a voter, a trainer and 50 workers on loopback. Each worker is fed recorded segments of 32 games, as if it had
played them; to save hours of self-play, they are copies of 40 segments under new job ids. The trainer then alternates
between the whole window and its newest 20,000 rows, with new games before each pair. Times run from submission to
completion. The first training downloads the window and is reported separately. Needs about 5 GB of disk.
"""

import argparse
import itertools
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
import zlib
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from blake3 import blake3
from local_http import OPENER

SEAL = 14
TRAILER = 14
HASH = 32
BATCH = 64
SMALL_ROWS = 20_000
# The default preset trains after this many new rows in most configurations.
STEP_ROWS = 12_000


def reseal(data: bytearray, at: int) -> None:
    """Recomputes the checksum of the sealed record at this offset."""
    length = int.from_bytes(data[at + 6 : at + 10], "little")
    checksum = zlib.crc32(data[at + 4 : at + 10] + data[at + SEAL : at + SEAL + length])
    data[at + 10 : at + SEAL] = checksum.to_bytes(4, "little")


def copies(segments: list[bytes]) -> Iterator[bytes]:
    """Yields the segments again and again, each time with other low bits in the job id."""
    for number, segment in enumerate(itertools.cycle(segments)):
        data = bytearray(segment)
        # The id follows the configuration, the pie rule and the optional hash of the model.
        has_model = data.index(b"hex8_2p\0") + 8
        job = has_model + 1 + HASH * data[has_model]
        data[job : job + 3] = bytes(0x80 | number >> shift & 0x7F for shift in (0, 7, 14))
        reseal(data, 0)
        footer = int.from_bytes(data[-8:], "little")
        data[-TRAILER - HASH : -TRAILER] = blake3(data[:footer]).digest()
        reseal(data, footer)
        yield bytes(data)


def wait(what: str, is_done: Callable[[], bool], pause: float = 0.1) -> None:
    """Polls for up to half an hour."""
    deadline = time.monotonic() + 1800
    while time.monotonic() < deadline:
        try:
            if is_done():
                return
        except OSError:
            pass
        time.sleep(pause)
    sys.exit(f"timed out waiting for {what}")


class Cluster:
    """Node 0 votes, node 1 trains, and the others hold games."""

    def __init__(self, args: argparse.Namespace, stack: ExitStack) -> None:
        self.args = args
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.run(f"selfplay hex8_2p --games {32 * args.segments} --workers {args.segments} --out played")
        self.segments = copies([path.read_bytes() for path in sorted(self.folder.rglob("*.segment"))])
        self.holders = itertools.cycle(range(2, 2 + args.workers))
        self.run("cluster create --out credential")
        worker = "--role worker --slots 1 --kinds"
        # The cluster learns another configuration, which nobody plays, so it submits no training of its own.
        roles = ["--bootstrap-expect 1 --configuration square8_2p", f"{worker} train"]
        for node, role in enumerate(roles + [f"{worker} evaluate"] * args.workers):
            own = self.address(node)
            line = f"node run --name n{node} --dir n{node} --listen {own} --http {own} --seeds {self.address(0)}"
            command = [args.binary, *f"{line} --credential credential {role}".split()]
            log = stack.enter_context((self.folder / f"n{node}.log").open("w"))
            stack.callback(stack.enter_context(subprocess.Popen(command, cwd=self.folder, stderr=log)).kill)
        wait("the workers", lambda: self.ask("/v1/queue")["sessions"] == args.workers + 1)
        # Imports are refused until the new cluster has raised its level.
        wait("the first import", lambda: bool(self.ask("/v1/data", 2, next(self.segments))))

    def address(self, node: int) -> str:
        return f"127.0.0.1:{self.args.port + node}"

    def run(self, line: str) -> None:
        subprocess.run([self.args.binary, *line.split()], cwd=self.folder, check=True, stdout=subprocess.DEVNULL)

    def ask(self, path: str, node: int = 0, body: bytes | None = None) -> Any:
        headers = {"Content-Type": "application/octet-stream"}
        with OPENER.open(
            urllib.request.Request(f"http://{self.address(node)}{path}", body, headers), timeout=60
        ) as reply:
            return json.load(reply)["answer"]

    def feed(self, rows: int) -> None:
        """Hands segments to the workers in turn."""
        with ThreadPoolExecutor(4) as pool:
            while rows > 0:
                sent = [pool.submit(self.ask, "/v1/data", next(self.holders), next(self.segments)) for _ in range(12)]
                rows -= sum(one.result()["rows"] for one in sent)

    def train(self, rows: int) -> float:
        """Trains on the newest rows and returns the seconds that the job took."""
        payload = {"do": "train", "seed": 1, "shape": "tiny", "parent": None, "segments": [], "rows": 0}
        window = {"list": {"last": 2**53, "rows": rows}, "steps": self.args.steps, "batch": BATCH}
        text = json.dumps({**payload, **window}, separators=(",", ":"))
        before, begin = len(self.ask("/v1/models")), time.monotonic()
        self.run(f"job submit --configuration hex8_2p --payload {text} --addr {self.address(0)}")
        wait("the training", lambda: len(self.ask("/v1/models")) > before)
        return time.monotonic() - begin

    def speed(self, rows: int) -> int:
        """Returns the rows per second of one training, which may have stopped early."""
        seconds = self.train(rows)
        return round(int(self.ask("/v1/models")[0]["entry"]["record"]["steps"]) * BATCH / seconds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--rows", type=int, default=5_000_000)
    parser.add_argument("--workers", type=int, default=50)
    parser.add_argument("--segments", type=int, default=40, help="the number that are played")
    parser.add_argument("--steps", type=int, default=3_000)
    parser.add_argument("--pairs", type=int, default=3)
    parser.add_argument("--port", type=int, default=9300, help="the first of WORKERS + 2 free ports")
    args = parser.parse_args()
    with ExitStack() as stack:
        cluster = Cluster(args, stack)
        cluster.feed(args.rows)
        # Lets every worker finish its last round of merging.
        time.sleep(15)
        data = cluster.ask("/v1/data")[0]
        if data["rows_available"] < args.rows:
            sys.exit(f"the cluster lost rows: {data}")
        print(json.dumps({"data": data, "first_rows_per_second": cluster.speed(args.rows)}), flush=True)
        ratios = []
        for _ in range(args.pairs):
            cluster.feed(STEP_ROWS)
            large, small = cluster.speed(args.rows), cluster.speed(SMALL_ROWS)
            ratios.append(round(large / small, 3))
            print(json.dumps({"window": large, "memory": small, "load": os.getloadavg()[0]}), flush=True)
        print(json.dumps({"ratio": statistics.median(ratios), "least": min(ratios), "most": max(ratios)}))


if __name__ == "__main__":
    main()
