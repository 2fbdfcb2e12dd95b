#!/usr/bin/env python3
"""Times empty tasks from submission to result, in turns with Celery, Dask, Ray and HyperQueue. Each has two slots.

    RIFTMESH_BINARY=target/release/riftmesh python3 tools/bench/task_speed.py

Needs root, redis-server and `pip install celery[redis] distributed ray hyperqueue`. Everything runs in network and PID
namespaces of its own. It prints a line of JSON for each turn, and then the medians.
"""

import argparse
import itertools
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import wait
from pathlib import Path
from typing import Any

from local_http import ROOT
from nodes import Launcher, Server, wait_for

SLOTS = 2
ALONE = 300
EMPTY = 'import riftmesh\nriftmesh.task("empty")(lambda number=None: None)\n'
REDIS = "redis://127.0.0.1:6379"
CELERY_APP = f"""
from celery import Celery
app = Celery(broker="{REDIS}", backend="{REDIS}")
app.conf.worker_prefetch_multiplier = 64
@app.task(name="empty")
def empty(number): pass
"""

Figures = dict[str, float]


def rate(run: Callable[[int], object], count: int) -> float:
    run(100)
    begin = time.perf_counter()
    run(count)
    return round(count / (time.perf_counter() - begin))


def median_ms(run: Callable[[], object]) -> float:
    times = []
    for _ in range(ALONE):
        begin = time.perf_counter()
        run()
        times.append(time.perf_counter() - begin)
    return round(statistics.median(times) * 1000, 2)


def warm(many: Callable[[int], object], one: Callable[[], object], count: int) -> Figures:
    many(100)
    return {"ms alone": median_ms(one), "warm a second": rate(many, count)}


def empty(_: int) -> None:
    pass


def isolate() -> None:
    """Starts this program again in mount, network and PID namespaces of its own, unless it is in them."""
    if os.getpid() != 1:
        room = "unshare --mount --net --pid --fork --kill-child=SIGKILL --mount-proc --"
        os.execvp("unshare", [*room.split(), sys.executable, *sys.argv])
    subprocess.run("ip link set lo up && mount -t tmpfs none /run", shell=True, check=True)


def start_nodes(launcher: Launcher) -> Server:
    """Starts three voters that learn nothing, and a worker with the tasks `empty` and `true`. Returns the leader."""
    voters = launcher.voters(3)
    wait_for("the configuration", lambda: voters[0].ask("/v1/status")["progress"])
    voters[0].run("learn", "remove", "hex8_2p")
    source, config = launcher.directory / "empty.py", launcher.directory / "tasks.toml"
    source.write_text(EMPTY)
    command = json.dumps([sys.executable, "-m", "riftmesh", str(source)])
    table = f'command = {command}, warm = true, env.PYTHONPATH = "{ROOT / "python"}"'
    config.write_text(f'[task]\ntrue.command = ["true"]\nempty = {{ {table} }}')
    launcher.node("w", voters, "--role", "worker", "--slots", str(SLOTS), "--config", config)
    wait_for("its offers", lambda: voters[0].ask("/v1/tasks/offers"))
    leader = voters[0].ask("/v1/leader")["name"]
    return next(voter for voter in voters if voter.name == leader)


def ours(args: argparse.Namespace, folder: Path) -> Figures:
    import riftmesh

    launcher, clients = Launcher(folder), itertools.count(1)
    try:
        cluster = riftmesh.Cluster(start_nodes(launcher).address)
        order = {"write-setting": {"key": "notes.bench", "value": "1", "expected": "any", "author": "bench"}}
        commit = median_ms(lambda: cluster._transport.post("/v1/orders", {"client": next(clients), "order": order}))
        figures = warm(
            lambda count: list(cluster.map("empty", range(count), progress=False)),
            lambda: cluster.submit("empty").result(),
            args.count,
        )
        cold = rate(lambda count: list(cluster.map("true", range(count), progress=False)), args.count // 10)
        singly = rate(lambda count: wait([cluster.submit("empty") for _ in range(count)]), args.count // 10)
        return {
            **figures,
            "a second with one submit each": singly,
            "cold a second": cold,
            "ms for a lone commit": commit,
        }
    finally:
        launcher.close()


def celery(args: argparse.Namespace, folder: Path) -> Figures:
    from celery.result import ResultSet

    (folder / "app.py").write_text(CELERY_APP)
    scope: dict[str, Any] = {"__name__": "app"}
    exec(CELERY_APP, scope)
    quiet: dict[str, Any] = {"cwd": folder, "stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    subprocess.Popen(["redis-server", "--save", ""], **quiet)
    time.sleep(1)
    subprocess.Popen([sys.executable, "-m", "celery", "-A", "app", "worker", f"--concurrency={SLOTS}"], **quiet)
    send = scope["app"].tasks["empty"].delay
    return warm(lambda count: ResultSet(list(map(send, range(count)))).join_native(), lambda: send(0).get(), args.count)


def dask(args: argparse.Namespace, _: Path) -> Figures:
    from distributed import Client

    client = Client(n_workers=SLOTS, threads_per_worker=1, dashboard_address=None, host="127.0.0.1")
    return warm(
        lambda count: client.gather(client.map(empty, range(count), pure=False)),
        lambda: client.submit(empty, 0, pure=False).result(),
        args.count,
    )


def ray(args: argparse.Namespace, _: Path) -> Figures:
    import ray

    ray.init(num_cpus=SLOTS, include_dashboard=False, _node_ip_address="127.0.0.1")
    send = ray.remote(empty).remote
    return warm(lambda count: ray.get(list(map(send, range(count)))), lambda: ray.get(send(0)), args.count)


def hyperqueue(args: argparse.Namespace, folder: Path) -> Figures:
    from hyperqueue import Job, LocalCluster
    from hyperqueue.cluster import WorkerConfig

    cluster = LocalCluster(str(folder), WorkerConfig(cores=SLOTS))
    client = cluster.client()

    def run(count: int) -> None:
        job = Job()
        for _ in range(count):
            job.program(["true"], stdout=None, stderr=None)
        assert client.wait_for_jobs([client.submit(job)])

    return {"cold a second": rate(run, args.count // 10)}


SYSTEMS = {"riftmesh": ours, "celery": celery, "dask": dask, "ray": ray, "hyperqueue": hyperqueue}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=list(SYSTEMS))
    parser.add_argument("--count", type=int, default=100_000, help="warm tasks; cold ones are a tenth of that")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--turn", type=Path, help=argparse.SUPPRESS)
    args = parser.parse_args()
    if args.turn:
        # Whatever the system has started ends with this process.
        isolate()
        (args.turn / "figures").write_text(json.dumps(SYSTEMS[args.systems[0]](args, args.turn)))
        return
    seen = defaultdict[str, list[Figures]](list)
    for _, name in itertools.product(range(args.rounds), args.systems):
        folder = Path(tempfile.mkdtemp(prefix=f"riftmesh-{name}-"))
        turn = [sys.executable, __file__, f"--turn={folder}", f"--count={args.count}", "--systems", name]
        done = subprocess.run(turn, capture_output=True, text=True)
        if not (folder / "figures").exists():
            sys.exit(f"{done.stderr[-3000:]}\n{name} has failed; its files are in {folder}")
        seen[name].append(json.loads((folder / "figures").read_text()))
        print(json.dumps({"system": name, **seen[name][-1]}), flush=True)
        shutil.rmtree(folder)
    for name, turns in seen.items():
        print(f"{name}: " + ", ".join(f"{statistics.median(one[key] for one in turns):g} {key}" for key in turns[0]))


if __name__ == "__main__":
    main()
