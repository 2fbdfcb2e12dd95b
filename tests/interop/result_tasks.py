"""The tasks that test_right_results.py offers."""

import asyncio
import ctypes
import time
from pathlib import Path

import riftmesh

ONE_AT_A_TIME = asyncio.Semaphore()


@riftmesh.task("same")
def same(value):
    return value


@riftmesh.task("gate")
def gate(path):
    while not Path(path).exists():
        time.sleep(0.02)


@riftmesh.task("write")
def write(files, value=None):
    for name, text in files.items():
        (riftmesh.current_job().output / name).write_text(text)
    return value


@riftmesh.task("diverge")
def diverge():
    (riftmesh.current_job().output / "weights").write_text("hours of work")
    return {"accuracy": 0.5, "loss": float("nan")}


@riftmesh.task("count")
def count(length):
    return "x" * length


@riftmesh.task("inputs")
def inputs():
    return sorted(path.name for path in riftmesh.current_job().input.iterdir())


@riftmesh.task("puts")
def puts(text):
    ctypes.CDLL(None).puts(text.encode())


@riftmesh.task("contend")
async def contend():
    async def hold():
        async with ONE_AT_A_TIME:
            await asyncio.sleep(0)

    await asyncio.gather(hold(), hold())


@riftmesh.task("resume")
async def resume():
    saved = riftmesh.current_job().state / "saved"
    if saved.exists():
        return saved.read_text()
    try:
        print("waiting")
        await asyncio.sleep(600)
    except riftmesh.Stopping:
        await asyncio.sleep(0)
        saved.write_text("half")
        raise


@riftmesh.task("raw")
def raw(result, files):
    """Answers as a program in another language would."""

    def once(_):
        riftmesh.worker._say = say
        say(b'{"result":%s}' % result.encode())

    write(files)
    say, riftmesh.worker._say = riftmesh.worker._say, once


@riftmesh.task("nested")
def nested(depth):
    raw("[" * depth + "]" * depth, {})


@riftmesh.task("part")
def part(number):
    """Reads its own byte of the shared input."""
    import numpy

    job = riftmesh.current_job()
    (job.output / "name").write_text(str(number))
    assert (job.input / "data").stat().st_nlink > 1, "it has a copy of its own"
    return numpy.full(3, numpy.memmap(job.input / "data", mode="r")[number])


@riftmesh.task("gather")
def gather(source=None, unpickle=False):
    job = riftmesh.current_job()
    files = {str(path.relative_to(job.input)): path.read_text() for path in job.input.rglob("*") if path.is_file()}
    return {"results": list(job.results(source, unpickle=unpickle)), "files": files}


@riftmesh.task("train")
def train():
    """Saves once, and then hangs in a write, as does its second attempt."""
    job = riftmesh.current_job()
    if (job.state / "epoch").exists():
        if job.attempt > 2:
            return (job.state / "epoch").read_text(), job.attempt, job.slots
    else:
        (job.state / "epoch").write_text("saved")
        assert job.checkpoint()
    (job.state / "epoch").write_text("torn")
    time.sleep(600)


@riftmesh.task("hoard")
def hoard(mib):
    kept = b"x" * (mib << 20)
    time.sleep(600)
    return len(kept)
