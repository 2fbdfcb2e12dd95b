"""A cluster of one node on this machine, for trying tasks."""

import functools
import json
import os
import pickle
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import weakref
from concurrent.futures import Executor
from pathlib import Path
from typing import Any, Unpack

from . import _pickles
from ._binary import binary
from ._options import Options
from ._uploads import PathLike
from .cluster import Cluster
from .errors import Refused, RiftmeshError, Unavailable
from .functions import VERSION
from .worker import PYTHON_TASK

START_SECONDS = 60
# Dask leaves a small threshold in its caller's variables, with which glibc would map each large result anew.
MALLOC = {"MALLOC_MMAP_THRESHOLD_": str(8 << 20), "MALLOC_TRIM_THRESHOLD_": str(32 << 20)}
# Huge pages spare the buffer of each uploaded piece its 4,096 page faults.
MALLOC["GLIBC_TUNABLES"] = "glibc.malloc.hugetlb=1"


def _free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def _tables(sources: list[str]) -> dict[str, str]:
    """Returns a [task.NAME] table for each task of the sources, and one for plain functions."""
    command = [sys.executable, "-m", "riftmesh", *sources]
    path = os.pathsep.join(os.path.abspath(folder) for folder in sys.path)
    environment = os.environ | {"PYTHONPATH": path, "RIFTMESH_TASK": ""}
    listed = subprocess.run([*command, "--list"], env=environment, capture_output=True, text=True)
    if listed.returncode != 0:
        raise RiftmeshError(f"cannot load the tasks:\n{listed.stderr}")
    words, path = json.dumps(command, ensure_ascii=False), json.dumps(path, ensure_ascii=False)
    names = [*listed.stdout.rpartition("tasks:")[2].split(), PYTHON_TASK]
    # The code is the caller's own, and so are the files that it uses.
    table = f"command = {words}\nwarm = true\nconfine = false\nenv.PYTHONPATH = {path}\n"
    return {name: f"[task.{json.dumps(name)}]\n{table}" for name in names}


def _stop(process: subprocess.Popen[bytes], folder: Path, owner: int) -> None:
    # A forked child may hold the node's stdin open, or end first and run this too.
    if os.getpid() != owner:
        return
    process.terminate()
    process.communicate()
    shutil.rmtree(folder, ignore_errors=True)


def _has_ended(process: subprocess.Popen[bytes], owner: int) -> bool:
    if os.getpid() == owner:
        return process.poll() is not None
    # In a forked child, `poll` takes the node for ended, because it is not that process's child.
    try:
        os.kill(process.pid, 0)
    except ProcessLookupError:
        return True
    return False


class LocalCluster(Cluster):
    """A node that ends with this object or this program. Its data ends with it."""

    def __init__(self, sources: list[str], slots: int | None) -> None:
        tables, address = _tables(sources), f"127.0.0.1:{_free_port()}"
        # Large results pass through the log, and sled takes longer for them.
        options = ["--alone", "--lifeline", "--throwaway", "--log-engine=segments", f"--http={address}"]
        command = [binary(), "node", "run", *options]
        folder = Path(tempfile.mkdtemp(prefix="riftmesh-"))
        (folder / "node.toml").write_text("".join(tables.values()), "utf-8")
        command += [f"--dir={folder}/data", f"--config={folder}/node.toml", *([f"--slots={slots}"] if slots else [])]
        with (folder / "log").open("wb") as log:
            process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=log, stderr=log, env=os.environ | MALLOC, start_new_session=True
            )
        super().__init__(address)
        self._tasks, self._has_processes = list(tables), False
        # Jobs keep the transport, so the node lives for as long as they do.
        self._stop = weakref.finalize(self._transport, _stop, process, folder, os.getpid())
        # The variable's key belongs to another cluster.
        self._transport.key = ""
        deadline = time.monotonic() + START_SECONDS
        while not self._offers_all(set(tables)):
            if process.poll() is not None or time.monotonic() > deadline:
                printed = (folder / "log").read_text(errors="replace")[-2000:]
                self.close()
                raise RiftmeshError(f"the node does not start:\n{printed}")
            time.sleep(0.01)
        self._transport.is_gone = functools.partial(_has_ended, process, os.getpid())

    def _offers_all(self, names: set[str]) -> bool:
        try:
            return names <= self.offers().keys()
        except Unavailable:
            return False

    def _text(self, task: str, params: object, options: Options) -> dict[str, Any]:
        text = super()._text(task, params, options)
        # No other worker will ever join.
        if task not in self._tasks:
            raise Refused(f"there is no task {task!r}; this node offers: {', '.join(self._tasks)}", 400)
        return text

    def executor(
        self, *, folder: PathLike | None = None, logs: bool | None = None, **options: Unpack[Options]
    ) -> Executor:
        executor = super().executor(folder=folder, logs=logs, **options)
        # As in a process pool, all processes start together. Otherwise each would hold up the first calls that it gets.
        if not (self._has_processes or options or folder):
            self._has_processes = True
            nothing = {"python": VERSION, "call": _pickles.text(pickle.dumps((int, (), {})))}
            self._submit(self._text(PYTHON_TASK, nothing, {"keep": 1}) | {"count": self.offers()[PYTHON_TASK]}, ())
        return executor

    def close(self) -> None:
        """Stops the node, and deletes its data."""
        super().close()
        self._stop()


def local(*sources: PathLike, slots: int | None = None) -> Cluster:
    """Starts a node that learns nothing, and offers the tasks in `sources` and plain functions.

    A source is a file or a module with @task functions, such as `__file__`.
    """
    if "RIFTMESH_TASK" in os.environ:
        raise RiftmeshError('a worker is importing this file; call `local` below `if __name__ == "__main__":`')
    named = (os.fspath(source) for source in sources)
    return LocalCluster([os.path.abspath(name) if name.endswith(".py") else name for name in named], slots)
