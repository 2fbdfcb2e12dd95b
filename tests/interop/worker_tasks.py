"""The tasks that test_tasks.py offers."""

import multiprocessing
import os
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import riftmesh


@riftmesh.task("echo")
def echo(value=None, **rest):
    print("a stray line")
    if value == "crash":
        os.abort()
    return {1} if value == "set" else rest or value


@riftmesh.task("odd")
def odd(number, unless):
    if number % 2 and not Path(unless).exists():
        raise riftmesh.Fatal(f"{number} is odd")
    return number


def work(_):
    time.sleep(1)
    print("working", flush=True)
    time.sleep(600)


@riftmesh.task("resume")
def resume(within=None):
    job = riftmesh.current_job()
    if (job.state / "saved").exists():
        return (job.state / "saved").read_text(), job.attempt
    try:
        job.progress(40)
        if within == "executor":
            with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as processes:
                list(processes.map(work, range(4)))
        if within == "pool":
            with multiprocessing.get_context("fork").Pool(3) as processes:
                processes.map(work, [0])
        work(0)
    except riftmesh.Stopping:
        (job.state / "saved").write_text("half")
        raise


@riftmesh.task("snoop")
def snoop(paths):
    def works(action, *arguments):
        try:
            action(*arguments)
        except PermissionError:
            return False
        return True

    return {
        "read": [path for path in paths if works(Path(path).read_bytes)],
        "variables": sorted(os.environ),
    }


def double(number):
    return 2 * number


@riftmesh.task("pool")
def pool():
    with multiprocessing.get_context("spawn").Pool(1) as processes:
        return processes.map(double, [1, 2])
