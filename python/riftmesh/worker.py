"""Turns functions into tasks. A node starts them with `python -m riftmesh FILE`."""

import contextlib
import ctypes
import functools
import itertools
import json
import os
import re
import reprlib
import signal
import stat
import sys
import threading
import time
import traceback
import types
from collections.abc import Callable, Iterator
from pathlib import Path
from types import FrameType
from typing import Any, TypeVar

from ._json import decode, encode, readable, with_arrays
from ._process import PerProcess
from ._sources import Outdated, Sources, handed_over
from .errors import RiftmeshError

F = TypeVar("F", bound=Callable[..., Any])

CHANNEL = 3
# The longest error, and the longest result if the node does not say.
RESULT_BYTES_MAX = 4096
# The output file for a result that is too large for the log.
LARGE_RESULT = ".result.json"
# The tasks of executors and of `riftmesh run`.
PYTHON_TASK, COMMAND_TASK = "python", "any-command"
PROGRESS_SECONDS = 0.1
# The rest of a fencing token is the index of the log entry that made the grant.
TOKEN_ORDINAL_BITS = 16

_NO_ARGUMENTS: dict[str, Any] = {}
_LIKE_STAND_IN = re.compile(rb'{"\$file":"\.+result\.json"}')

TASKS: dict[str, Callable[..., Any]] = {}
_current: "RunningJob | None" = None
_is_stopping = False
_writing, _saving = PerProcess(threading.Lock), PerProcess(threading.Lock)
# The task of asyncio that runs the job's coroutine, and that coroutine.
awaited: tuple[Any, Any] | None = None


class Stopping(BaseException):
    """Raised in a task when its job must stop. To save once more, catch it, write `state` and call `checkpoint`."""


class Fatal(Exception):
    """Raise it for an error that another attempt would not mend."""


class Failure(Fatal):
    """Fails the job for good, with exactly this text."""


class RunningJob:
    """The job that this process runs now."""

    def __init__(self, description: dict[str, Any], folder: Path, has_channel: bool = True) -> None:
        self.id: str = description["id"]
        self.index: int | None = description["index"]
        self.attempt: int = description["attempt"]
        self.params: Any = description["params"]
        self._description, self._folder, self._has_channel = description, folder, has_channel
        self._reported, self._unanswered = 0.0, 0

    @property
    def item(self) -> Any:
        """The item of an array's member."""
        return readable(self._description.get("item"))

    @property
    def slots(self) -> int:
        """The number of the worker's slots that the job has, and so of the cores that it should use."""
        return int(self._newer("slots"))

    @property
    def input_from(self) -> list[str]:
        """The ids of the jobs, arrays and members whose results it has got, in the order of the submission."""
        return list(self._description.get("input_from", ()))

    @property
    def input(self) -> Path:
        """The folder with the job's files."""
        return self._folder / "input"

    @property
    def output(self) -> Path:
        """The folder whose files are kept. For `riftmesh run` that is the one in which the command starts."""
        return self.input if self._description["task"] == COMMAND_TASK else self._folder / "output"

    @property
    def state(self) -> Path:
        """The folder that the next attempt gets, as it was at the last checkpoint."""
        return self._folder / "state"

    def progress(self, done: int, total: int = 100) -> None:
        """Reports progress. It is cheap enough for every step of a loop."""
        if (now := time.monotonic()) - self._reported >= PROGRESS_SECONDS or done >= total:
            self._reported = now
            self._tell({"progress": [max(0, int(done)), max(0, int(total))]})

    def checkpoint(self) -> bool:
        """Has the node copy `state` and publish it in the background. If it returns False, the log says why."""
        # An older node would never answer.
        self._newer("slots")
        with _saving.get():
            _flush()
            self._tell({"checkpoint": True})
            # A stop may have interrupted the wait for an earlier answer.
            self._unanswered += 1
            while self._unanswered:
                line = b""
                while not line.endswith(b"\n"):
                    # What follows the line is not for this reader.
                    if not (byte := os.read(CHANNEL, 1)):
                        raise RiftmeshError("the node has gone")
                    line += byte
                self._unanswered -= 1
        return bool(decode(line)["saved"])

    def results(self, source: int | None = None, *, unpickle: bool = False) -> Iterator[Any]:
        """Yields the results of all sources in `input_from`, or of the one at that position, one at a time.

        Those of an array come in the order of their indexes. Those of an executor's calls need `unpickle`, which lets
        their submitter run any code here.
        """
        from ._pickles import loads

        self._newer("slots")
        for label in self.input_from if source is None else [self.input_from[source]]:
            for _, read in self._results(label):
                yield loads(read()["returned"]) if unpickle else read()

    def _results(self, label: str) -> list[tuple[int, Callable[[], Any]]]:
        """Returns the index of each result of a source, and what reads it."""
        path = self._folder / "results" / f"{label}.jsonl"
        if not path.exists():
            raise Fatal(f"the result of {label} has been deleted")

        def read(start: int) -> Any:
            with path.open("rb") as file:
                file.seek(start)
                line = decode(file.readline())
            value = json.loads((path.parent / line["file"]).read_bytes()) if "file" in line else line["result"]
            return with_arrays(readable(value))

        starts, start = {}, 0
        with path.open("rb") as file:
            for line in file:
                starts[int(line[len(b'{"index":') : line.index(b",")])] = start
                start += len(line)
        return [(index, functools.partial(read, starts[index])) for index in sorted(starts)]

    def _newer(self, field: str) -> Any:
        if field not in self._description:
            raise Fatal("this worker's node is too old for that; upgrade it")
        return self._description[field]

    def _tell(self, message: dict[str, Any]) -> None:
        if not self._has_channel:
            raise RuntimeError("this process has not inherited descriptor 3, over which it would reach the node")
        _say(encode(message))


def current_job() -> RunningJob:
    """Returns the job of the task that calls it, or of the script that `riftmesh run` has started."""
    return _current or _job_of_script()


@functools.cache
def _job_of_script() -> RunningJob:
    if "RIFTMESH_JOB" not in os.environ or os.environ.get("RIFTMESH_WARM") == "1":
        raise RuntimeError("no job is running in this process")
    folder = Path(os.environ["RIFTMESH_JOB"])
    try:
        # If a parent has closed the channel, the number may now be a file of this process. Those are not inheritable.
        has_channel = os.get_inheritable(CHANNEL) and stat.S_ISSOCK(os.fstat(CHANNEL).st_mode)
    except OSError:
        has_channel = False
    return RunningJob(decode((folder / "job.json").read_bytes()), folder, has_channel)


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
    with _writing.get():
        line += b"\n"
        while line:
            line = line[os.write(CHANNEL, line) :]


def is_stopping() -> bool:
    """True once the job has been told to stop."""
    return _is_stopping


def _call(function: Callable[..., Any], description: dict[str, Any]) -> Any:
    positional: list[Any] = []
    keywords = {}
    for part in ("params", "item"):
        given = description.get(part, _NO_ARGUMENTS)
        if isinstance(given, RiftmeshError):
            raise Fatal(str(given))
        if isinstance(given, dict):
            keywords.update(given)
        else:
            positional.insert(0, given)
    value = function(*positional, **keywords)
    if not isinstance(value, types.CoroutineType):
        return value
    from ._coroutines import run

    return run(value)


def _result(job: RunningJob, value: object) -> bytes:
    try:
        result = encode(value, "result", packs_arrays=True)
    except (TypeError, ValueError) as error:
        # The work is done, so a picture of its value stays beside its files.
        picture = reprlib.Repr()
        picture.maxdict = picture.maxlist = picture.maxtuple = 100
        picture.maxstring = picture.maxother = 1000
        print("the task has returned", picture.repr(value), file=sys.stderr)
        raise Fatal(f"cannot send the {error}") from None
    if len(result) <= job._description.get("result_bytes_max", RESULT_BYTES_MAX):
        # The task's own result may look like one that stands for a file, but that has no space.
        return result.replace(b":", b": ", 1) if _LIKE_STAND_IN.fullmatch(result) else result
    name = LARGE_RESULT
    while os.path.lexists(job.output / name):
        name = f".{name}"
    (job.output / name).write_bytes(result)
    return encode({"$file": name})


def _answer(function: Callable[..., Any], job: RunningJob, description: dict[str, Any]) -> bytes:
    try:
        return b'{"result":%s}' % _result(job, _call(function, description))
    except Exception as error:
        frames = error.__traceback__
        while frames is not None and frames.tb_frame.f_code.co_filename == __file__:
            frames = frames.tb_next
        text = "".join(traceback.format_exception(type(error), error, frames))
        text = (str(error) if isinstance(error, Failure) else text).encode(errors="backslashreplace").decode()
        # The log has room for all of it.
        with contextlib.suppress(OSError, ValueError):
            print(text.rstrip(), file=sys.__stderr__)
        # Without a frame of the user's, the arguments are wrong, and will be again.
        return encode({"error": text[-RESULT_BYTES_MAX:], "retry": frames is not None and not isinstance(error, Fatal)})


def _release_interrupted_lock(frame: FrameType | None) -> None:
    """Releases a lock of multiprocessing that `with` is just taking or leaving. Its pool would wait for it for ever."""
    if frame is None or frame.f_globals.get("__name__") != "multiprocessing.synchronize":
        return
    lock: Any = frame.f_locals.get("self")
    if frame.f_code.co_name in ("__enter__", "__exit__") and type(lock).__name__ == "Lock" and lock._semlock._is_mine():
        lock.release()


def _stop(_: int, interrupted: FrameType | None) -> None:
    global _is_stopping
    # A forked child of a ProcessPoolExecutor would take `Stopping` for its item's error, and begin the next item.
    if any(frame.name == "_process_worker" for frame in traceback.extract_stack()):
        os._exit(1)
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    _is_stopping = True
    if awaited is not None and not awaited[1].cr_running:
        # An exception from here would end the event loop, and never reach the coroutine.
        awaited[0].get_loop().call_soon_threadsafe(awaited[0].cancel)
        return
    _release_interrupted_lock(interrupted)
    raise Stopping


@functools.cache
def _libc() -> ctypes.CDLL:
    return ctypes.CDLL(None)


def _flush() -> None:
    """Writes out what Python and compiled code have buffered, which would otherwise go to a later job's log."""
    for stream in (sys.stdout, sys.stderr, sys.__stdout__, sys.__stderr__):
        if stream is not None and not getattr(stream, "closed", False):
            stream.flush()
    _libc().fflush(None)


def serve(function: Callable[..., Any], sources: Sources) -> None:
    """Runs the one job of a cold task, or those of a warm one until the node closes the channel."""
    global _current
    home, is_warm = os.getcwd(), os.environ.get("RIFTMESH_WARM") == "1"
    folder, process = Path(home), os.getpid()
    os.set_inheritable(CHANNEL, False)
    signal.signal(signal.SIGTERM, _stop)
    sources.forget_deleted()
    # Once glibc has seen a block of this size freed, it keeps smaller ones, and does not map them anew for each result.
    bytes(4 << 20)
    checked: int | None = None
    with contextlib.suppress(Stopping), open(CHANNEL if is_warm else "job.json", "rb") as jobs:
        for line in itertools.chain(handed_over(), jobs):
            description = decode(line)
            # One look serves all jobs that were granted together, since each was submitted before it.
            entry = int(description["token"].removeprefix("t")) >> TOKEN_ORDINAL_BITS
            try:
                if checked not in (None, entry) and sources.have_changed():
                    raise Outdated
                checked = entry
                _current = RunningJob(description, folder)
                answer = _answer(function, _current, description)
            except Outdated:
                signal.signal(signal.SIGTERM, signal.SIG_DFL)
                os.set_inheritable(CHANNEL, True)
                sources.restart(line)
            _current = None
            _flush()
            if os.getpid() != process:
                # A forked child has left the function too, and must not answer for its parent.
                os._exit(int(answer.startswith(b'{"error"')))
            _say(answer)
            if not is_warm or _is_stopping:
                return
            # The node is busy with the answer meanwhile.
            os.chdir(home)
            sources.note_modules()
    if _current is not None:
        # The stop has interrupted a job, and perhaps a write. With this code the node keeps the last checkpoint.
        sys.exit(128 + signal.SIGTERM)
