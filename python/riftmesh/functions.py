"""Runs plain functions as jobs of the task `python`. They travel as pickles, so both sides must trust each other."""

import base64
import contextlib
import pickle
import sys
import traceback
from collections.abc import Callable
from concurrent.futures import Executor, Future
from concurrent.futures import wait as wait_for
from typing import Any, ParamSpec, TypeVar

from ._process import PerProcess
from .cluster import Cluster, Options
from .errors import Refused, TaskError
from .job import Job
from .worker import Fatal, current_job

P = ParamSpec("P")
T = TypeVar("T")

TASK = "python"
VERSION = f"{sys.version_info.major}.{sys.version_info.minor}"
# A larger call travels as a file.
INLINE_BYTES_MAX = 11 << 10
CALL_FILE = "call.pickle"


def _dumps(value: object) -> bytes:
    try:
        import cloudpickle
    except ImportError:
        # Without it, only what the other side can import has a pickle.
        return pickle.dumps(value)
    return bytes(cloudpickle.dumps(value))


def _text(data: bytes) -> str:
    return base64.b64encode(data).decode()


def run(python: str, call: str | None = None) -> dict[str, str]:
    """The worker's side."""
    if python != VERSION:
        raise Fatal(f"the function is from Python {python}, and this worker runs Python {VERSION}")
    data = (current_job().input / CALL_FILE).read_bytes() if call is None else base64.b64decode(call)
    try:
        function, arguments, keywords = pickle.loads(data)
    except (ImportError, AttributeError) as error:
        raise Fatal(f"cannot load the function: {error}; install its module and cloudpickle on both sides") from None
    try:
        return {"returned": _text(_dumps(function(*arguments, **keywords)))}
    except Exception as error:
        raised = {"traceback": traceback.format_exc()}
        with contextlib.suppress(Exception):
            raised["raised"] = _text(_dumps(error))
        return raised


class Call(Job):
    """The job of one call."""

    def _outcome(self, record: dict[str, Any]) -> tuple[Any, BaseException | None]:
        result, failure = super()._outcome(record)
        if failure is not None:
            return None, failure
        if "returned" in result:
            return pickle.loads(base64.b64decode(result["returned"])), None
        remote = TaskError("the function", result["traceback"])
        try:
            error = pickle.loads(base64.b64decode(result["raised"]))
        except Exception:
            return None, remote
        error.__cause__ = remote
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
        # A forked child neither waits for its parent's calls nor cancels them.
        self._open = PerProcess[dict[Job, None]](dict)
        self._is_shut_down = False

    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        if self._is_shut_down:
            raise RuntimeError("cannot schedule new futures after shutdown")
        call = _dumps((fn, args, kwargs))
        is_small = len(call) <= INLINE_BYTES_MAX
        params = {"python": VERSION, "call": _text(call) if is_small else None}
        record = self._cluster._submit(TASK, params, {} if is_small else {CALL_FILE: call}, self._options)
        job, calls = Call(self._cluster._watcher, record), self._open.get()
        calls[job] = None
        job.add_done_callback(calls.pop)
        return job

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
