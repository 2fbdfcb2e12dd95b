"""The tasks that test_right_results.py offers."""

import os
import time
from pathlib import Path

import riftmesh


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
    return {"accuracy": 0.5, "loss": float("nan")}


@riftmesh.task("nested")
def nested(depth):
    """Answers as a program in another language would."""
    os.write(3, b'{"result":%s%s}\n' % (b"[" * depth, b"]" * depth))
    os._exit(0)
