#!/usr/bin/env python3
"""Times each way to run Python tasks, in turns with Dask and a process pool. Each has two slots on this machine.

    RIFTMESH_BINARY=target/release/riftmesh python3 tools/bench/task_speed.py

Needs `pip install distributed numpy cloudpickle`. `local` is one node, and `voters` three voters with a worker, all on
loopback. Each turn is a process of its own and prints a line of JSON. The medians follow as a table.
"""

import argparse
import contextlib
import functools
import hashlib
import itertools
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Executor, ProcessPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy
from local_http import ROOT
from nodes import BINARY, Launcher, wait_for

import riftmesh

SLOTS = 2
SIZES = {"10 B": 10, "100 B": 100, "1 kB": 1000, "10 kB": 10_000, "100 kB": 100_000}
# A worker lists the folder of a confined script again whenever something changes in it.
SOURCE = "code/tasks.py"
TASKS = """
import riftmesh

riftmesh.task("echo")(lambda x=None: x)
riftmesh.task("text")(lambda size: "y" * size)

@riftmesh.task("copy")
def copy():
    job = riftmesh.current_job()
    for file in job.input.rglob("*"):
        if file.is_file():
            (job.output / file.name).write_bytes(file.read_bytes())
"""


@dataclass
class Turn:
    """A running system. A peer has no tasks by name, so it makes the same calls through its executor."""

    folder: Path
    scale: float
    executor: Executor
    cluster: riftmesh.Cluster | None

    def scaled(self, count: int) -> int:
        return max(1, round(count * self.scale))

    def rate(self, count: int, run: Callable[[int], object]) -> float:
        return self.scaled(count) / timed(lambda: run(self.scaled(count)))

    def latency(self, run: Callable[[], object]) -> float:
        return 1000 * statistics.median(timed(run) for _ in range(self.scaled(30)))

    def submit(self, value: object) -> Any:
        return self.cluster.submit("echo", {"x": value}) if self.cluster else self.executor.submit(echo, value)

    def map(self, task: Callable[[Any], Any], items: list[Any]) -> list[Any]:
        if self.cluster:
            return list(self.cluster.map(task.__name__, items, progress=False))
        return list(self.executor.map(task, items))

    def files(self, name: str, count: int, size: int) -> list[Path]:
        (self.folder / name).mkdir()
        paths = [self.folder / name / f"f{number}" for number in range(count)]
        for path in paths:
            path.write_bytes(os.urandom(size))
        # Or the timed work would wait for these writes.
        os.sync()
        return paths


def timed(work: Callable[[], object]) -> float:
    start = time.perf_counter()
    work()
    return time.perf_counter() - start


def echo(value: object) -> object:
    return value


def text(size: int) -> str:
    return "y" * size


def total(array: Any) -> float:
    return float(array.sum())


def results(futures: Iterator[Any]) -> list[Any]:
    return [future.result() for future in list(futures)]


def shared_argument(turn: Turn) -> float:
    array = numpy.random.rand(2_000_000)
    return timed(lambda: results(turn.executor.submit(total, array) for _ in range(10)))


def executor_results(size: int, turn: Turn) -> float:
    return turn.rate(200, lambda count: list(turn.executor.map(os.urandom, [size] * count)))


def task_results(size: int, turn: Turn) -> float:
    return turn.rate(200, lambda count: turn.map(text, [size] * count))


def large_file(turn: Turn) -> float | None:
    """The process pool's column has the same file copied, synced and hashed twice."""

    def plainly() -> None:
        with path.open("rb") as source, (turn.folder / "copy").open("w+b") as copy:
            shutil.copyfileobj(source, copy, 1 << 20)
            copy.flush()
            os.fsync(copy.fileno())
            for file in (source, copy):
                file.seek(0)
                hashlib.file_digest(file, "sha256")

    if not (cluster := turn.cluster) and not isinstance(turn.executor, ProcessPoolExecutor):
        return None
    (path,) = turn.files("large", 1, turn.scaled(256) << 20)
    work = (lambda: cluster.submit("copy", files=[path]).fetch(turn.folder / "large-out")) if cluster else plainly
    return turn.scaled(256) / timed(work)


def small_files(turn: Turn) -> float | None:
    if not (cluster := turn.cluster):
        return None
    folder = turn.files("small", turn.scaled(3000), 2000)[0].parent
    return timed(lambda: cluster.submit("copy", files=[folder]).fetch(turn.folder / "small-out"))


def own_files(turn: Turn) -> float | None:
    if not (cluster := turn.cluster):
        return None
    paths = iter(turn.files("own", turn.scaled(300), 2000))
    return turn.rate(300, lambda n: list(cluster.map("copy", [{}] * n, item_files=lambda _: [next(paths)])))


START = "start to first result, s"
ROWS: dict[str, Callable[[Turn], float | None]] = {
    "executor: one call, ms": lambda turn: turn.latency(lambda: turn.executor.submit(abs, 1).result()),
    "executor: loop of submit, /s": lambda turn: turn.rate(
        500, lambda count: results(turn.executor.submit(abs, number) for number in range(count))
    ),
    "executor: map, /s": lambda turn: turn.rate(3000, lambda count: list(turn.executor.map(abs, range(count)))),
    "executor: 16 MB argument, 10 calls, s": shared_argument,
    **{f"executor: results of {name}, /s": functools.partial(executor_results, size) for name, size in SIZES.items()},
    "task: one call, ms": lambda turn: turn.latency(lambda: turn.submit(1).result()),
    "task: loop of submit, /s": lambda turn: turn.rate(500, lambda count: results(map(turn.submit, range(count)))),
    # Dask would take most of a round for the longer array.
    "task: map, /s": lambda turn: turn.rate(10_000 if turn.cluster else 3000, lambda n: turn.map(echo, [*range(n)])),
    "task: items and results of 10 kB, /s": lambda turn: turn.rate(
        500, lambda count: turn.map(echo, [f"{text(10_000)}{number}" for number in range(count)])
    ),
    **{f"task: results of {name}, /s": functools.partial(task_results, size) for name, size in SIZES.items()},
    "task: 256 MB in and out, MB/s": large_file,
    "task: 3,000 small files in and out, s": small_files,
    "task: map with a file in and out, /s": own_files,
}

Started = Iterator[tuple[Executor, riftmesh.Cluster | None]]


def local(folder: Path) -> Started:
    with riftmesh.local(folder / SOURCE, slots=SLOTS) as cluster, cluster.executor() as executor:
        yield executor, cluster


def voters(folder: Path) -> Started:
    """The client talks to the leader."""
    command = json.dumps([sys.executable, "-m", "riftmesh", str(folder / SOURCE)])
    table = f'{{ command = {command}, warm = true, env.PYTHONPATH = "{ROOT / "python"}" }}'
    (folder / "tasks.toml").write_text("".join(f"task.{it} = {table}\n" for it in ("echo", "text", "copy", "python")))
    with contextlib.closing(Launcher(folder)) as launcher:
        nodes = launcher.voters(3)
        wait_for("the configuration", lambda: nodes[0].ask("/v1/status")["progress"])
        nodes[0].run("learn", "remove", "hex8_2p")
        options = ("--role", "worker", "--kinds", "evaluate", "--slots", str(SLOTS), "--config", folder / "tasks.toml")
        launcher.node("w", nodes, *options)
        wait_for("its offers", lambda: nodes[0].ask("/v1/tasks/offers"))
        leader = next(node for node in nodes if node.name == nodes[0].ask("/v1/leader")["name"])
        with riftmesh.Cluster(leader.address) as cluster, cluster.executor() as executor:
            yield executor, cluster


def dask(_: Path) -> Started:
    from distributed import Client

    addresses = {"host": "127.0.0.1", "dashboard_address": None, "worker_dashboard_address": None}
    with Client(n_workers=SLOTS, threads_per_worker=1, **addresses) as client:
        yield client.get_executor(pure=False), None


def pool(_: Path) -> Started:
    with ProcessPoolExecutor(SLOTS) as executor:
        yield executor, None


SYSTEMS = {"local": local, "voters": voters, "dask": dask, "pool": pool}


def take_turn(system: str, folder: Path, rows: list[str], scale: float) -> dict[str, float | None]:
    (folder / SOURCE).parent.mkdir()
    (folder / SOURCE).write_text(TASKS)
    start = time.perf_counter()
    with contextlib.contextmanager(SYSTEMS[system])(folder) as (executor, cluster):
        turn = Turn(folder, scale, executor, cluster)
        turn.submit(0).result()
        figures: dict[str, float | None] = {START: time.perf_counter() - start}
        # Every slot gets its processes, with numpy imported, before anything is timed.
        for _ in range(2):
            list(executor.map(total, [numpy.ones(1)] * 20))
            turn.map(echo, [0] * 20)
            turn.map(text, [0] * 20)
            if cluster:
                list(cluster.map("copy", [{}] * 20, progress=False))
        return figures | {row: ROWS[row](turn) for row in rows}


def median(turns: list[dict[str, float | None]], row: str) -> str:
    figures = [figure for turn in turns if (figure := turn[row]) is not None]
    if not figures:
        return ""
    middle = statistics.median(figures)
    return f"{middle:,.0f}" if middle >= 100 else f"{middle:.3g}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=list(SYSTEMS))
    parser.add_argument("--rows", nargs="+", default=[""], metavar="TEXT", help="only the rows with one of these texts")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--scale", type=float, default=1, help="the factor on the numbers of calls, files and MB")
    parser.add_argument("--turn", type=Path, help=argparse.SUPPRESS)
    args = parser.parse_args()
    if not (rows := [row for row in ROWS if any(part in row for part in args.rows)]):
        parser.error("no row has such a text; the rows are:\n" + "\n".join(ROWS))
    if args.turn:
        (args.turn / "figures").write_text(json.dumps(take_turn(args.systems[0], args.turn, rows, args.scale)))
        return
    seen: dict[str, list[dict[str, float | None]]] = {system: [] for system in args.systems}
    for _, system in itertools.product(range(args.rounds), args.systems):
        folder = Path(tempfile.mkdtemp(prefix=f"riftmesh-{system}-"))
        turn = [sys.executable, __file__, *sys.argv[1:], f"--turn={folder}", "--systems", system]
        done = subprocess.run(turn, env=os.environ | {"RIFTMESH_BINARY": str(BINARY)}, capture_output=True, text=True)
        if not (folder / "figures").exists():
            sys.exit(f"{done.stderr[-3000:]}\n{system} has failed; its files are in {folder}")
        seen[system].append(json.loads((folder / "figures").read_text()))
        print(json.dumps({"system": system, **seen[system][-1]}), flush=True)
        shutil.rmtree(folder)
    print(f"| | {' | '.join(seen)} |\n|---|{'--:|' * len(seen)}")
    for row in [START, *rows]:
        print(f"| {row} | {' | '.join(median(turns, row) for turns in seen.values())} |")


if __name__ == "__main__":
    main()
