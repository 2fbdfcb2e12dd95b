"""Runs plain functions as jobs of the task `python`. They travel as pickles, so both sides must trust each other."""

import base64
import contextlib
import functools
import os
import pickle
import re
import sys
import traceback
import uuid
from collections.abc import Callable
from concurrent.futures import Executor, Future
from concurrent.futures import wait as wait_for
from typing import Any, ParamSpec, TypeVar

from ._process import PerProcess
from .cluster import Cluster, Options
from .errors import Refused, RiftmeshError, TaskError, Unavailable
from .job import Job, Remote
from .worker import FAILURE_FOLDER, Failure, Fatal, Stopping, current_job, is_stopping

P = ParamSpec("P")
T = TypeVar("T")

TASK = "python"
VERSION = f"{sys.version_info.major}.{sys.version_info.minor}"
# A larger call travels as a file.
INLINE_BYTES_MAX = 11 << 10
CALL_FILE = "call.pickle"
# The output of a call that has raised.
EXCEPTION_FILE = "exception.pickle"
# The number of calls whose jobs stay for their logs after their results have arrived.
RECEIVED_KEPT = 100


def _dumps(value: object) -> bytes:
    try:
        import cloudpickle
    except ImportError:
        # Without it, only what the other side can import has a pickle.
        return pickle.dumps(value)
    return bytes(cloudpickle.dumps(value))


def _text(data: bytes) -> str:
    return base64.b64encode(data).decode()


def _name(function: object) -> str:
    while isinstance(function, functools.partial):
        function = function.func
    if type(function).__name__ == "BatchedCalls" and (calls := getattr(function, "items", None)):
        # That is how joblib wraps its users' functions.
        return _name(calls[0][0])
    return str(getattr(function, "__name__", type(function).__name__))


def run(python: str, call: str | None = None) -> dict[str, str]:
    """The worker's side."""
    if python != VERSION:
        raise Fatal(f"the function is from Python {python}, and this worker runs Python {VERSION}")
    data = (current_job().input / CALL_FILE).read_bytes() if call is None else base64.b64decode(call)
    try:
        function, arguments, keywords = pickle.loads(data)
    except (ImportError, AttributeError) as error:
        raise Fatal(f"cannot load the function: {error}; install its module and cloudpickle on both sides") from None
    process = os.getpid()
    try:
        return {"returned": _text(_dumps(function(*arguments, **keywords)))}
    except BaseException as error:
        if isinstance(error, Stopping) or is_stopping() or os.getpid() != process:
            raise
        # The caller gets the traceback even of an exception that has no pickle.
        with contextlib.suppress(Exception):
            pickled, folder = _dumps(error), current_job().output / FAILURE_FOLDER
            folder.mkdir(exist_ok=True)
            (folder / EXCEPTION_FILE).write_bytes(pickled)
        text = traceback.format_exc()
        # Lists of jobs show an error's last line.
        cause = traceback.format_exception_only(error)[-1 if isinstance(error, SyntaxError) else 0].splitlines()[0]
        raise Failure(f"{text}{_name(function)} raised {cause:.120}") from None


class Call(Job):
    """The job of one call."""

    is_received = False

    def _outcome(self, record: dict[str, Any]) -> tuple[Any, BaseException | None]:
        result, failure = super()._outcome(record)
        # A failed job stays, so that it can be looked at and retried.
        self.is_received = failure is None
        if failure is None and "returned" in result:
            return pickle.loads(base64.b64decode(result["returned"])), None
        # The package of the last release answers an exception as a result.
        failure = failure or TaskError(str(self), result["traceback"])
        if not result and not record["has_files"]:
            return None, failure
        try:
            error = pickle.loads(base64.b64decode(result["raised"]) if result else self._read("output", EXCEPTION_FILE))
        except (Unavailable, TimeoutError):
            raise
        except Exception:
            return None, failure
        error.__cause__ = failure
        return None, error


class FunctionExecutor(Executor):
    """Makes a job of each call. An exception comes back as itself, with the remote traceback as its cause."""

    def __init__(self, cluster: Cluster, options: Options) -> None:
        if "name" in options:
            raise ValueError("an executor submits many jobs, so it takes no name")
        if TASK not in cluster.offers():
            raise Refused("no worker offers the task `python`; add [task.python] to its node.toml")
        self._cluster = cluster
        self._options: Options = {"keep": "1h", **options}
        self._deletes = "keep" not in options
        # A forked child neither waits for its parent's calls nor cancels them.
        self._open = PerProcess[dict[Job, None]](dict)
        self._is_shut_down = False

    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        if self._is_shut_down:
            raise RuntimeError("cannot schedule new futures after shutdown")
        call = _dumps((fn, args, kwargs))
        is_small = len(call) <= INLINE_BYTES_MAX
        params = {"python": VERSION, "call": _text(call) if is_small else None}
        name = re.sub(r"[^\w.]", "", _name(fn), flags=re.ASCII)
        options: Options = {**self._options, "name": f"{name:.40}-{uuid.uuid4().hex}"}
        record = self._cluster._submit(TASK, params, {} if is_small else {CALL_FILE: call}, options)
        job, calls = Call(self._cluster._watcher, record), self._open.get()
        calls[job] = None
        job.add_done_callback(calls.pop)
        if self._deletes:
            job.add_done_callback(self._delete_older)
        return job

    def _delete_older(self, call: Future[Any]) -> None:
        """Deletes the job of an earlier call whose future has its result, or a long loop would use up the room."""
        if not (isinstance(call, Call) and call.is_received):
            return
        received, transport = self._cluster._received.get(), self._cluster._transport
        received.append(call.id)
        while len(received) > RECEIVED_KEPT:
            # A job that cannot be deleted now expires after its hour.
            with contextlib.suppress(RiftmeshError), transport.limited(patience=0):
                Remote(transport, received.popleft()).delete()

    def cancel_calls(self, *, spare_running: bool) -> None:
        """Cancels the open calls. The newest go first, so that none of them takes a slot that an older one frees."""
        for job in reversed(self._open.get().copy()):
            if not (spare_running and job.running()):
                job.cancel()

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        self._is_shut_down = True
        if cancel_futures:
            self.cancel_calls(spare_running=True)
        if wait:
            wait_for(self._open.get().copy())
