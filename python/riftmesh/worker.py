"""Turns functions into tasks. A node starts them with `python -m riftmesh FILE`."""

import asyncio
import contextlib
import inspect
import json
import os
import signal
import sys
import threading
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from types import FrameType
from typing import Any, NoReturn, TypeVar

from ._json import encode

F = TypeVar("F", bound=Callable[..., Any])

CHANNEL = 3
RESULT_BYTES_MAX = 4096
# The output file for a result that is too large for the log.
LARGE_RESULT = ".result.json"
PROGRESS_SECONDS = 0.1

TASKS: dict[str, Callable[..., Any]] = {}
_current: "RunningJob | None" = None
_writing = threading.Lock()


class Stopping(BaseException):
    """Raised in a task when its job must stop. What it then writes to `state` is handed to the next attempt."""


class Fatal(Exception):
    """Raise it for an error that another attempt would not mend."""


class RunningJob:
    """The job that this process runs now."""

    def __init__(self, description: dict[str, Any], folder: Path) -> None:
        self.id: str = description["id"]
        self.index: int | None = description["index"]
        self.attempt: int = description["attempt"]
        self.params: Any = description["params"]
        self._folder = folder
        self._reported = 0.0

    @property
    def input(self) -> Path:
        """The folder with the job's files."""
        return self._folder / "input"

    @property
    def output(self) -> Path:
        """The folder whose files are kept when the job succeeds."""
        return self._folder / "output"

    @property
    def state(self) -> Path:
        """The folder that is kept when the job is preempted."""
        return self._folder / "state"

    def progress(self, done: int, total: int = 100) -> None:
        """Reports progress. It is cheap enough for every step of a loop."""
        if (now := time.monotonic()) - self._reported >= PROGRESS_SECONDS or done >= total:
            self._reported = now
            _say(encode({"progress": [max(0, int(done)), max(0, int(total))]}))


def current_job() -> RunningJob:
    """Returns the job of the task that calls it."""
    if _current is None:
        raise RuntimeError("no job is running in this process")
    return _current


def task(name: str) -> Callable[[F], F]:
    """Offers a function under a name. It gets the job's parameters as keyword arguments, and returns JSON.

    An array's item comes as more keyword arguments if it is a dict, and otherwise as the first argument.
    """
    if not isinstance(name, str):
        raise TypeError('write @task("name") over the function')

    def register(function: F) -> F:
        TASKS[name] = function
        return function

    return register


def _say(line: bytes) -> None:
    with _writing:
        rest = memoryview(line + b"\n")
        while rest:
            rest = rest[os.write(CHANNEL, rest) :]


def _call(function: Callable[..., Any], description: dict[str, Any]) -> Any:
    positional: list[Any] = []
    keywords = {}
    for given in (description[part] for part in ("params", "item") if part in description):
        if isinstance(given, dict):
            keywords.update(given)
        else:
            positional.insert(0, given)
    value = function(*positional, **keywords)
    return asyncio.run(value) if inspect.iscoroutine(value) else value


def _answer(function: Callable[..., Any], job: RunningJob, description: dict[str, Any]) -> bytes:
    try:
        value = _call(function, description)
        try:
            result = encode(value, "result")
        except (TypeError, ValueError) as error:
            raise Fatal(f"cannot send the {error}") from None
        if len(result) > RESULT_BYTES_MAX:
            (job.output / LARGE_RESULT).write_bytes(result)
            result = encode({"$file": LARGE_RESULT})
        return b'{"result":%s}' % result
    except Exception as error:
        frames = error.__traceback__
        while frames is not None and frames.tb_frame.f_code.co_filename == __file__:
            frames = frames.tb_next
        text = "".join(traceback.format_exception(type(error), error, frames))
        text = text[-RESULT_BYTES_MAX:].encode(errors="backslashreplace").decode()
        # Without a frame of the user's, the arguments are wrong, and will be again.
        return encode({"error": text, "retry": frames is not None and not isinstance(error, Fatal)})


def _release_interrupted_lock(frame: FrameType | None) -> None:
    """Releases a lock of multiprocessing that `with` is just taking or leaving. Its pool would wait for it for ever."""
    if frame is None or frame.f_globals.get("__name__") != "multiprocessing.synchronize":
        return
    lock: Any = frame.f_locals.get("self")
    if frame.f_code.co_name in ("__enter__", "__exit__") and type(lock).__name__ == "Lock" and lock._semlock._is_mine():
        lock.release()


def _stop(_: int, interrupted: FrameType | None) -> NoReturn:
    # A forked child of a ProcessPoolExecutor would take `Stopping` for its item's error, and begin the next item.
    if any(frame.name == "_process_worker" for frame in traceback.extract_stack()):
        os._exit(1)
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    _release_interrupted_lock(interrupted)
    raise Stopping


def serve(function: Callable[..., Any]) -> None:
    """Runs the one job of a cold task, or those of a warm one until the node closes the channel."""
    global _current
    folder, is_warm = Path.cwd(), os.environ.get("RIFTMESH_WARM") == "1"
    os.set_inheritable(CHANNEL, False)
    signal.signal(signal.SIGTERM, _stop)
    with contextlib.suppress(Stopping), open(CHANNEL if is_warm else "job.json", "rb") as jobs:
        for line in jobs:
            description = json.loads(line.decode())
            _current = RunningJob(description, folder)
            answer = _answer(function, _current, description)
            _current = None
            os.chdir(folder)
            sys.stdout.flush()
            sys.stderr.flush()
            _say(answer)
