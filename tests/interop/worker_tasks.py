"""The tasks that test_tasks.py offers."""

import multiprocessing
import os
import signal
import socket
import time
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


@riftmesh.task("resume")
def resume():
    job = riftmesh.current_job()
    if (job.state / "saved").exists():
        return (job.state / "saved").read_text(), job.attempt
    try:
        job.progress(40)
        print("working")
        time.sleep(600)
    except riftmesh.Stopping:
        (job.state / "saved").write_text("half")
        raise


@riftmesh.task("snoop")
def snoop(paths, port):
    def works(action, *arguments):
        try:
            action(*arguments)
        except PermissionError:
            return False
        return True

    return {
        "read": [path for path in paths if works(Path(path).read_bytes)],
        "connected": works(socket.create_connection, ("127.0.0.1", port)),
        "variables": sorted(os.environ),
    }


def double(number):
    return 2 * number


@riftmesh.task("pool")
def pool(forks=False):
    if forks:
        with multiprocessing.get_context("fork").Pool(1) as processes:
            return processes.apply(signal.getsignal, [signal.SIGTERM])
    with multiprocessing.get_context("spawn").Pool(1) as processes:
        return processes.map(double, [1, 2])
