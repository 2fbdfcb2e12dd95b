"""A job as a future."""

import contextlib
import json
import random
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, InvalidStateError
from pathlib import Path
from typing import Any

from ._files import PathLike, download
from ._http import Transport
from .errors import Refused, RiftmeshError, TaskError, Unavailable
from .worker import LARGE_RESULT

WAIT_SECONDS = 30.0
# A job that is submitted during one of the watcher's requests waits for the next. So they are short while jobs are
# being submitted, and grow afterwards, to spare the key's rate limit.
WATCH_SECONDS_MIN, WATCH_SECONDS_MAX = 0.1, 2.0
WATCHED_MAX = 1000
REST_SECONDS_MIN = 0.5
REST_SECONDS_MAX = 60.0


class Remote:
    """A job, an array or a member in the cluster."""

    def __init__(self, transport: Transport, id: str, index: int | None = None) -> None:
        self.id, self.index = id, index
        self._transport, self._path, self._query = transport, f"/v1/tasks/{id}", {"index": index}

    def __str__(self) -> str:
        return self.id if self.index is None else f"{self.id}.{self.index}"

    def info(self, wait: float = 0) -> dict[str, Any]:
        """Returns its record, after waiting up to `wait` seconds for its end."""
        record: dict[str, Any] = self._transport.get(self._path, self._query, wait)
        return record

    def why(self) -> str:
        """Says for each worker what keeps it waiting."""
        answer = self._transport.get(f"{self._path}/why")
        return "\n".join([answer["summary"], *(f"  {one['node']} {one['reason']}" for one in answer["workers"])])

    def files(self) -> list[dict[str, Any]]:
        """Lists the output files of a job that has ended."""
        return list(self._transport.get(f"{self._path}/files", self._query))

    def logs(self, follow: bool = False) -> Iterator[str]:
        """Yields what its last attempt has printed, with `follow` until it has ended."""
        place: dict[str, object] = {}
        while True:
            page = self._transport.get(f"{self._path}/log", {**self._query, **place}, WAIT_SECONDS * follow)
            yield page["text"]
            if page["ended"] or not follow:
                return
            place = {"offset": page["offset"], "attempt": page["attempt"]}

    def delete(self) -> None:
        """Deletes a job or an array that has ended, with its results and files."""
        self._change("delete")

    def _change(self, verb: str) -> Any:
        if self.index is not None:
            raise RiftmeshError(f"{self} is a member; {verb} its array")
        return self._transport.post(f"{self._path}/{verb}", {"client": random.SystemRandom().getrandbits(63)})

    def _download(self, folder: Path, is_wanted: Callable[[str], bool]) -> list[Path]:
        wanted = [file for file in self.files() if is_wanted(file["name"])]
        return [download(self._transport, f"{self._path}/file", self._query, file, folder) for file in wanted]

    def _value(self, result: Any) -> Any:
        """Fetches a result that was too large for the log."""
        if result != {"$file": LARGE_RESULT}:
            return result
        with tempfile.TemporaryDirectory() as folder:
            (path,) = self._download(Path(folder), lambda name: name == LARGE_RESULT)
            return json.loads(path.read_bytes())


class Job(Remote, Future[Any]):
    """A submitted job. It runs on if this program ends."""

    def __init__(
        self, watcher: "Watcher", record: dict[str, Any], decode: Callable[[Any], Any] = lambda value: value
    ) -> None:
        Remote.__init__(self, watcher.transport, record["id"], record["index"])
        Future.__init__(self)
        self._watcher, self._decode = watcher, decode
        self._ending = threading.Lock()
        self._is_awaited, self._rests_until, self._next_rest = False, 0.0, REST_SECONDS_MIN
        self._settle(record)
        if not self.done():
            watcher.add(self)

    def __repr__(self) -> str:
        return f"<Job {self}{', ended' if self.done() else ''}>"

    def result(self, timeout: float | None = None) -> Any:
        """Waits for the job, and returns its result or raises a `TaskError`."""
        end = float("inf") if timeout is None else time.monotonic() + timeout
        # Asking here is quicker than the watcher.
        self._is_awaited = True
        try:
            while not self.done() and (left := end - time.monotonic()) > 0:
                self._settle(self.info(min(left, WAIT_SECONDS)))
        finally:
            self._is_awaited = False
        return super().result(0)

    def cancel(self) -> bool:
        """Cancels the job, also while it runs. Returns False if it has ended otherwise."""
        if not self.done():
            try:
                self._change("cancel")
            except Refused as error:
                if error.status != 409:
                    raise
                return False
            self._settle({"status": "error", "state": "cancelled"})
        return self.cancelled()

    def retry(self) -> "Job":
        """Runs a failed or cancelled job again, and returns a new future for it."""
        return Job(self._watcher, self._change("retry"), self._decode)

    def fetch(self, out: PathLike = ".") -> list[Path]:
        """Waits for the job, and downloads its output files. It replaces files of the same names."""
        self.result()
        return self._download(Path(out).expanduser(), lambda name: name != LARGE_RESULT)

    def _settle(self, record: dict[str, Any], may_wait: bool = True) -> None:
        if record["status"] not in ("completed", "error"):
            return
        if record["state"] == "cancelled":
            # Only the first of two threads may notify the waiters.
            if self._ending.acquire(blocking=False) and Future.cancel(self):
                self.set_running_or_notify_cancel()
            return
        try:
            if record["status"] == "error":
                raise TaskError(str(self), record["error"] or record["note"])
            with contextlib.nullcontext() if may_wait else self._transport.without_patience():
                value = self._value(record["result"])
        except Unavailable:
            # The result is still there, so the future stays open.
            raise
        except Exception as error:
            self._fail(error)
            return
        try:
            value = self._decode(value)
        except Exception as error:
            self._fail(error)
            return
        with contextlib.suppress(InvalidStateError):
            self.set_result(value)

    def _fail(self, error: BaseException) -> None:
        with contextlib.suppress(InvalidStateError):
            self.set_exception(error)


class Watcher:
    """Ends the futures of a cluster from one thread, which runs only while some are open."""

    def __init__(self, transport: Transport) -> None:
        self.transport = transport
        self._lock = threading.Lock()
        self._jobs: list[Job] = []
        self._is_running = False
        self._added = 0.0

    def close(self) -> None:
        """Fails the open futures, which nothing would end any more. Their jobs run on."""
        with self._lock:
            jobs, self._jobs = self._jobs, []
        for job in jobs:
            job._fail(RiftmeshError(f"the client was closed before {job} had ended"))

    def add(self, job: Job) -> None:
        with self._lock:
            self._jobs.append(job)
            self._added = time.monotonic()
            if not self._is_running:
                self._is_running = True
                threading.Thread(target=self._run, name="riftmesh-watcher", daemon=True).start()

    def _run(self) -> None:
        while True:
            time.sleep(0.01)
            with self._lock:
                self._jobs = [job for job in self._jobs if not job.done()]
                self._is_running = bool(self._jobs)
                jobs = [job for job in self._jobs if not job._is_awaited and job._rests_until <= time.monotonic()]
                if not self._is_running:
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
                    job._settle(record, may_wait=False)
                except Unavailable:
                    # Its result may be on stores that are down, and the other jobs must not wait for that.
                    job._rests_until = time.monotonic() + job._next_rest
                    job._next_rest = min(2 * job._next_rest, REST_SECONDS_MAX)
                except Refused as error:
                    job._fail(error)
            elif job.id in unknown:
                job._fail(Refused(f"{job} is no longer kept", 404))
