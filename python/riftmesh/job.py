"""A job as a future."""

import contextlib
import json
import logging
import math
import os
import random
import threading
import time
import warnings
from collections.abc import Callable, Generator, Iterator
from concurrent.futures import Future, InvalidStateError
from pathlib import Path
from typing import Any, Self

from . import _downloads
from ._http import Transport
from ._json import readable, with_arrays
from ._process import PerProcess
from ._threads import Crew, is_background
from ._uploads import PathLike
from .errors import Refused, RiftmeshError, TaskError, Unavailable
from .worker import LARGE_RESULT

WAIT_SECONDS = 30.0
# A job that is submitted during one of the watcher's requests waits for the next. So they are short while jobs are
# being submitted, and grow afterwards, to spare the key's rate limit.
WATCH_SECONDS_MIN, WATCH_SECONDS_MAX = 0.1, 2.0
WATCHED_MAX = 1000
REST_SECONDS_MIN = 0.5
REST_SECONDS_MAX = 60.0
STAND_IN = {"$file": LARGE_RESULT}
CANCELLED = {"status": "error", "state": "cancelled"}
# After this long in the queue, a client looks whether any worker offers the task.
OFFER_SECONDS = 2.0


class Remote:
    """A job, an array or a member in the cluster."""

    def __init__(self, transport: Transport, id: str | None, index: int | None = None) -> None:
        self._transport, self._place = transport, None if id is None else (id, index)

    def _address(self) -> tuple[str, int | None]:
        if self._place is None:
            raise RiftmeshError("it was never sent to the cluster")
        return self._place

    @property
    def id(self) -> str:
        """The id of the job or the array, such as "j42"."""
        return self._address()[0]

    @property
    def index(self) -> int | None:
        """The index of a member."""
        return self._address()[1]

    @property
    def _path(self) -> str:
        return f"/v1/tasks/{self.id}"

    @property
    def _query(self) -> dict[str, object]:
        return {"index": self.index}

    def _as_source(self) -> tuple[str, int | None]:
        """Returns what `input_from` names."""
        return self._address()

    def _as_dependencies(self) -> list[str]:
        """Returns what `after` names."""
        return [str(self)]

    def __reduce__(self) -> tuple[Any, ...]:
        raise TypeError(f"{self!r} has no pickle; pass its `id` or its result, or name it in `input_from`")

    def __str__(self) -> str:
        return self.id if self.index is None else f"{self.id}.{self.index}"

    def info(self, wait: float = 0) -> dict[str, Any]:
        """Returns its record, after waiting up to `wait` seconds for its end."""
        record: dict[str, Any] = self._transport.get(self._path, self._query, wait)
        return record

    def why(self) -> str:
        """Says for each worker what keeps it waiting."""
        answer = self._transport.get(f"{self._path}/why", self._query)
        return "\n".join([answer["summary"], *(f"  {one['node']} {one['reason']}" for one in answer["workers"])])

    def files(self) -> list[dict[str, Any]]:
        """Lists the output files of a job that has ended. A link to a file counts as that file."""
        return list(self._transport.get(f"{self._path}/files", {**self._query, "folder": "output"}))

    def logs(self, follow: bool = False) -> Iterator[str]:
        """Yields what its attempts have printed, with `follow` until it has ended."""
        place: dict[str, object] = {}
        while True:
            page = self._transport.get(f"{self._path}/log", {**self._query, **place}, WAIT_SECONDS * follow)
            yield page["text"]
            if page["ended"] or not follow:
                return
            place = {"offset": page["offset"], "attempt": page["attempt"]}

    def delete(self) -> None:
        """Deletes a job or an array that has ended, with its results and files."""
        if self.index is not None:
            raise RiftmeshError(f"{self} is a member; delete its array")
        self._change("delete")

    def _change(self, verb: str) -> Any:
        body = {"client": random.SystemRandom().getrandbits(63)}
        member = {} if self.index is None else {"index": self.index}
        return self._transport.post(f"{self._path}/{verb}", body | member)

    def _warn_unless_offered(self, task: str) -> None:
        offered = [offer["task"] for offer in self._transport.get("/v1/tasks/offers")]
        if task not in offered:
            others = ", ".join(offered) or "none"
            warnings.warn(
                f"{self} waits, because no worker offers the task {task!r}; they offer: {others}", stacklevel=4
            )

    def _download(self, folder: Path, force: bool) -> list[Path]:
        query = {**self._query, "folder": "output"}
        try:
            files = self._transport.get(f"{self._path}/files", {**query, "all": "true"})
        except Refused:
            # During a rollout, a voter of the last release knows only files. Any other refusal comes again.
            files = self.files()
        _downloads.download(self._transport, f"{self._path}/file", query, files, folder, force)
        return [folder / file["name"] for file in files if not file.get("folder")]

    def _read(self, kind: str, name: str | None = None) -> bytes:
        """Returns the contents of a file in one of the job's folders. Without a name, that is its only file."""
        query = {**self._query, "folder": kind}
        for file in self._transport.get(f"{self._path}/files", query):
            if name in (None, file["name"]):
                return _downloads.read(self._transport, f"{self._path}/file", query, file)
        raise RiftmeshError(f"{self} has no {name or kind}")

    def _value(self, record: dict[str, Any]) -> Any:
        """Returns the result in a record, or downloads one that was too large for it."""
        if record.get("result_in_file"):
            stored = self._read("result")
        elif "result_in_file" not in record and record.get("has_files") and record.get("result") == STAND_IN:
            # During a rollout, a voter of the last release answers with what stands for the result.
            stored = self._read("output", LARGE_RESULT)
        else:
            return with_arrays(readable(record.get("result")))
        try:
            return with_arrays(json.loads(stored))
        except (RecursionError, ValueError) as error:
            raise RiftmeshError(f"Python cannot read the result of {self}: {error}") from None


class Job(Remote, Future[Any]):
    """A submitted job. It runs on if this program ends."""

    def __init__(self, watcher: "Watcher", record: dict[str, Any] | None) -> None:
        Remote.__init__(self, watcher.transport, None)
        Future.__init__(self)
        self._watcher = watcher
        self._rests_until, self._next_rest = 0.0, REST_SECONDS_MIN
        self._is_offer_checked = False
        if record is not None:
            self._attach(record)

    def _attach(self, record: dict[str, Any]) -> None:
        self._place = record["id"], record["index"]
        with contextlib.suppress(Unavailable):
            self._settle(record)
        if not self.done():
            self._watcher.add(self)

    def __await__(self) -> Generator[Any, None, Any]:
        """Waits without blocking the event loop. Cancelling the wait cancels the job, unless it is shielded."""
        import asyncio

        def pass_on(_: object) -> None:
            # The loop may have ended before the job.
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(ended.set)

        def cancel() -> None:
            with contextlib.suppress(RiftmeshError), self._transport.limited(patience=0):
                self.cancel()

        loop, ended = asyncio.get_running_loop(), asyncio.Event()
        self.add_done_callback(pass_on)
        try:
            yield from ended.wait().__await__()
        except asyncio.CancelledError:
            # `asyncio.wrap_future` would make this request in the loop, and so hold up the timeout that causes it.
            threading.Thread(target=cancel).start()
            raise
        if self.cancelled():
            raise asyncio.CancelledError
        return self.result()

    def __repr__(self) -> str:
        return f"<Job {self}{', ended' if self.done() else ''}>"

    @property
    def _condition(self) -> threading.Condition:
        """Every use of a future begins here, also in `wait`. So here a forked child makes the future its own."""
        if self._process != os.getpid():
            with self._watcher.lock():
                if self._process != os.getpid():
                    # The waiters and callbacks are the parent's, and must not run twice.
                    self._waiters.clear()
                    self._done_callbacks: list[Callable[[Self], object]] = []
                    self._condition = threading.Condition()
            self._adopt()
        return self._own_condition

    @_condition.setter
    def _condition(self, condition: threading.Condition) -> None:
        self._own_condition, self._ending, self._is_awaited = condition, threading.Lock(), False
        self._process = os.getpid()

    def _adopt(self) -> None:
        self._watcher.add(self)

    def _how_to_attach(self) -> str:
        return (
            f'{self} runs on; `cluster.job("{self}")` attaches to it again, and `riftmesh job cancel {self}` stops it'
        )

    def result(self, timeout: float | None = None) -> Any:
        """Waits for the job, and returns its result or raises a `TaskError`."""
        if not self.done():
            self._await(timeout)
        return super().result(0)

    def exception(self, timeout: float | None = None) -> BaseException | None:
        """Waits for the job, and returns what `result` would raise."""
        end = None if timeout is None else time.monotonic() + timeout
        # The watcher outlasts an outage, but cannot end a future while it runs the callback that asks.
        if is_background():
            self._await(timeout)
        return super().exception(None if end is None else max(0, end - time.monotonic()))

    def running(self) -> bool:
        """Asks the cluster whether a worker runs the job."""
        return not self.done() and self.info()["status"] == "processing"

    def add_done_callback(self, fn: Callable[[Self], object]) -> None:
        """Calls `fn` with the job when it has ended. An exception in it is logged."""

        def guarded(_: object) -> None:
            try:
                fn(self)
            except BaseException as error:
                if _is_interrupt(error):
                    raise
                logging.getLogger("concurrent.futures").exception("exception calling callback for %r", self)

        super().add_done_callback(guarded)

    def _await(self, timeout: float | None) -> None:
        """Asks until the job has ended or the time is over, which is quicker than the watcher."""
        end = math.inf if timeout is None else time.monotonic() + timeout
        try:
            while not self.done() and (left := end - time.monotonic()) > 0:
                self._is_awaited = True
                with self._transport.limited(end=end):
                    record = self.info(min(left, WAIT_SECONDS if self._is_offer_checked else OFFER_SECONDS))
                    if record["status"] == "queued" and not self._is_offer_checked and left > OFFER_SECONDS:
                        self._warn_unless_offered(record["task"])
                self._is_offer_checked |= left > OFFER_SECONDS
                self._settle(record, end=end)
        except KeyboardInterrupt as interrupt:
            interrupt.add_note(self._how_to_attach())
            raise
        finally:
            self._is_awaited = False

    def cancel(self) -> bool:
        """Cancels the job, also while it runs. Returns False if it has ended otherwise."""
        if not self.done():
            try:
                self._change("cancel")
            except Refused as error:
                if error.status != 409:
                    raise
                return False
            self._settle(CANCELLED)
        return self.cancelled()

    def retry(self) -> "Job":
        """Runs a failed or cancelled job or member again, and returns a new future for it."""
        return Job(self._watcher, self._change("retry"))

    def fetch(self, out: PathLike = ".", *, force: bool = False) -> list[Path]:
        """Waits for the job, and downloads its output files. Only `force` replaces files that have other contents.

        If the job has failed, it raises that error after it has downloaded what the job has left.
        """
        self._await(None)
        has_files = not self.cancelled() and (self.exception() is None or self.info()["has_files"])
        paths = self._download(Path(out).expanduser(), force) if has_files else []
        self.result()
        return paths

    def _outcome(self, record: dict[str, Any]) -> tuple[Any, BaseException | None]:
        """Returns the result and the exception of a job that has ended."""
        if record["status"] == "error":
            return None, TaskError(str(self), record["error"] or record["note"])
        return self._value(record), None

    def _settle(self, record: dict[str, Any], patience: float | None = None, end: float = math.inf) -> None:
        if record["status"] not in ("completed", "error"):
            return
        if record.get("state") == "cancelled":
            # Only the first of two threads may notify the waiters.
            if self._ending.acquire(blocking=False) and Future.cancel(self):
                self.set_running_or_notify_cancel()
            return
        try:
            if patience is None and end == math.inf:
                value, failure = self._outcome(record)
            else:
                with self._transport.limited(patience=patience, end=end):
                    value, failure = self._outcome(record)
        except BaseException as error:
            is_late = isinstance(error, TimeoutError) and time.monotonic() >= end
            if is_late or isinstance(error, Unavailable) or _is_interrupt(error):
                # The result is still there, so the future stays open.
                raise
            value, failure = None, error
        if failure is not None:
            self._fail(failure)
            return
        with contextlib.suppress(InvalidStateError):
            self.set_result(value)

    def _fail(self, error: BaseException) -> None:
        with contextlib.suppress(InvalidStateError):
            self.set_exception(error)


def _is_interrupt(error: BaseException) -> bool:
    """True for Ctrl-C, which only the main thread gets."""
    return isinstance(error, KeyboardInterrupt) and threading.current_thread() is threading.main_thread()


class _Watched:
    """The open futures of one process."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.jobs: dict[Job, None] = {}
        self.crew, self.is_running = Crew(1), False


class Watcher:
    """Ends the futures of a cluster from one thread, which runs only while some are open."""

    def __init__(self, transport: Transport) -> None:
        self.transport = transport
        self._watched = PerProcess(_Watched)
        self._added = 0.0

    def lock(self) -> contextlib.AbstractContextManager[bool]:
        """Returns this process's lock. Its holder must not use a future, because `wait` takes their locks first."""
        return self._watched.get().lock

    def close(self) -> None:
        """Fails the open futures, which nothing would end any more. Their jobs run on."""
        watched = self._watched.get()
        with watched.lock:
            jobs, watched.jobs = watched.jobs, {}
        for job in jobs:
            job._fail(RiftmeshError(f"the client was closed before {job} had ended"))

    def add(self, job: Job) -> None:
        watched = self._watched.get()
        with watched.lock:
            watched.jobs[job] = None
            self._added = time.monotonic()
            was_running, watched.is_running = watched.is_running, True
        if not was_running:
            watched.crew.add(lambda: self._run(watched))

    def _run(self, watched: _Watched) -> None:
        while True:
            time.sleep(0.01)
            with watched.lock:
                jobs = list(watched.jobs)
            ended = [job for job in jobs if job.done()]
            with watched.lock:
                for job in ended:
                    watched.jobs.pop(job, None)
                watched.is_running = bool(watched.jobs)
                jobs = [job for job in watched.jobs if not job._is_awaited and job._rests_until <= time.monotonic()]
                if not watched.is_running:
                    return
            wait = min(WATCH_SECONDS_MIN + (time.monotonic() - self._added) / 4, WATCH_SECONDS_MAX)
            for start in range(0, len(jobs), WATCHED_MAX):
                some = jobs[start : start + WATCHED_MAX]
                try:
                    self._look(some, 0 if start else wait)
                except Unavailable:
                    # The jobs outlast an outage, and so do their futures.
                    break
                except Exception as error:
                    for job in some:
                        job._fail(error)

    def _look(self, jobs: list[Job], wait: float) -> None:
        ids = [job.id for job in jobs if job.index is None]
        answer = self.transport.post("/v1/tasks/wait", {"ids": ids, "wait": f"{round(wait * 1000)}ms"}, wait)
        ended, unknown = {record["id"]: record for record in answer["ended"]}, set(answer["unknown"])
        for job in jobs:
            if job.index is not None or job.id in ended:
                try:
                    record = ended[job.id] if job.index is None else job.info(0 if ids else wait / len(jobs))
                    job._settle(record, patience=0)
                except Unavailable:
                    # Its result may be on stores that are down, and the other jobs must not wait for that.
                    job._rests_until = time.monotonic() + job._next_rest
                    job._next_rest = min(2 * job._next_rest, REST_SECONDS_MAX)
                except Exception as error:
                    job._fail(error)
            elif job.id in unknown:
                job._fail(Refused(f"{job} is no longer kept", 404))
