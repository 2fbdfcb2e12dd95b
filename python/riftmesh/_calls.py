"""The futures of an executor, and the threads that send their calls and collect their results."""

import contextlib
import functools
import math
import pickle
import sys
import threading
import time
import weakref
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import CancelledError, Future
from typing import Any, NamedTuple

from . import _pickles
from ._pickles import Blob
from ._projects import Snapshot
from ._threads import Crew, is_background
from .errors import Refused, RiftmeshError, TaskError, Unavailable
from .functions import EXCEPTION_FILE
from .job import CANCELLED, Job, Remote, Watcher

# `submit` waits while the calls before it hold more than this.
UNSENT_BYTES_MAX = 256 << 20
# Each open array needs a request of its own. More arrays than threads take turns.
FOLLOWERS = 4
FOLLOW_SECONDS_MIN, FOLLOW_SECONDS_MAX = 0.05, 1.0
# The number of jobs and arrays that stay for their logs after their results have arrived.
RECEIVED_KEPT = 100


class Load(NamedTuple):
    """What a call sends."""

    name: str
    # The arguments of `functions.run`.
    fields: dict[str, Any]
    blobs: Sequence[Blob]
    inline_bytes: int
    futures: Sequence["Call"]
    # The bytes that no earlier call has.
    new_bytes: int
    snapshot: Snapshot | None
    # Submits calls that have the same `send`, and passes each job or array to `Dispatcher.place`.
    send: Callable[[list["Call"]], None]


class Batch:
    """The job or the array in which calls were sent."""

    def __init__(self, id: str, calls: Sequence["Call"]) -> None:
        self.id, self.size = id, len(calls)
        self.open = dict(enumerate(calls))
        self.cursor = self.received = 0
        # The calls that take results from it.
        self.readers = weakref.WeakSet[Call]()
        self.is_kept = self.is_deleted = False


class Call(Job):
    """A call's future. It has an `id` once it is sent, and an `index` if that was in an array."""

    def __init__(self, dispatcher: "Dispatcher", shows_log: bool) -> None:
        super().__init__(dispatcher.watcher, None)
        self._dispatcher, self._shows_log, self._showing = dispatcher, shows_log, threading.Lock()
        self.load: Load | None = None
        self.batch: Batch | None = None
        # The answer to its submission, if it was sent alone. That often has its result already.
        self.answer: dict[str, Any] | None = None
        # The pickle of its result.
        self.returned = ""
        # True once the sender, a cancellation or an error has decided its fate.
        self.is_taken = False
        # Unlike `done`, this takes no lock.
        self.is_open = True

    def __repr__(self) -> str:
        return super().__repr__() if self._place else f"<Job, {'never' if self.done() else 'not yet'} sent>"

    def __reduce__(self) -> tuple[Any, ...]:
        if (futures := _pickles.met_futures.get(None)) is None:
            return super().__reduce__()
        return _pickles.future_result, (futures.setdefault(self, len(futures)),)

    def _address(self) -> tuple[str, int | None]:
        self._await_sending(None)
        return super()._address()

    def _await_sending(self, timeout: float | None) -> None:
        if self._place is None and not self.done():
            with self._dispatcher.changed:
                self._dispatcher.changed.wait_for(lambda: self._place or self.load is None, timeout)

    def _await(self, timeout: float | None) -> None:
        end = math.inf if timeout is None else time.monotonic() + timeout
        self._await_sending(timeout)
        if answer := self.answer:
            self.answer = None
            self._settle(answer, end=end)
        left = None if timeout is None else max(0, end - time.monotonic())
        if self._place and (self._place[1] is None or is_background()):
            super()._await(left)
        else:
            with contextlib.suppress(TimeoutError, CancelledError):
                Future.exception(self, left)

    def _adopt(self) -> None:
        if self._place:
            super()._adopt()
        else:
            self._fail(RiftmeshError("the call was not yet sent when this process was forked; ask in the parent"))

    def _as_source(self) -> tuple[str, int | None]:
        id, index = self._address()
        if self.batch:
            self.batch.is_kept = True
        if index is not None:
            # Until it has succeeded, a job would depend on the other calls that happen to be in its array.
            self.result()
        return id, index

    def _as_dependencies(self) -> list[str]:
        id, index = self._as_source()
        return [id] if index is None else []

    def _how_to_attach(self) -> str:
        return f"{self} runs on; `riftmesh job cancel {self}` stops it"

    def running(self) -> bool:
        return self._place is not None and super().running()

    def cancel(self) -> bool:
        if not self.done() and not self._dispatcher.withdraw(self, None):
            self._await_sending(None)
            if self._place is None:
                # It was refused, and the error is on its way.
                self._settle(CANCELLED)
        return super().cancel()

    def retry(self) -> Job:
        call = Call(self._dispatcher, self._shows_log)
        call._attach(self._change("retry"))
        return call

    def _outcome(self, record: dict[str, Any]) -> tuple[Any, BaseException | None]:
        result, failure = super()._outcome(record)
        if self._shows_log and record.get("has_log"):
            self._show_log(record.get("error") or "")
        if failure is None and "returned" in result:
            self.returned = result["returned"]
            if self.batch and record.get("has_files"):
                # They have yet to be fetched.
                self.batch.is_kept = True
            try:
                return _pickles.loads(result["returned"]), None
            except (Exception, SystemExit) as error:
                raise RiftmeshError(f"cannot unpickle the result of {self}: {error!r}") from error
        # The package of the last release answers an exception as a result.
        failure = failure or TaskError(str(self), result["traceback"])
        if not result and not record.get("has_files"):
            return None, failure
        try:
            raised = _pickles.loads(result["raised"]) if result else pickle.loads(self._read("output", EXCEPTION_FILE))
        except (Unavailable, TimeoutError):
            raise
        except Exception:
            return None, failure
        raised.__cause__ = failure
        return None, raised

    def _show_log(self, error: str) -> None:
        # The result must not depend on its log, and the exception has the traceback already.
        with contextlib.suppress(RiftmeshError, OSError, ValueError):
            text = "".join(self.logs()).removesuffix(f"{error.rstrip()}\n" if error else "")
            # The waiting thread and the watcher may both have the record.
            if self._showing.acquire(blocking=False):
                sys.stdout.write(text)


class Dispatcher:
    """Sends the calls of a cluster's executors. Those that come during one submission share the next."""

    def __init__(self, watcher: Watcher) -> None:
        self.watcher, self._transport = watcher, watcher.transport
        # Its holder must not use a future, because `wait` takes their locks first.
        self.changed = threading.Condition()
        self._ready: list[Call] = []
        self._unsent_bytes, self._sends = 0, 0
        # It also cancels the calls of a `map` that Ctrl-C has ended.
        self._sender = Crew(1, delays_exit=True)
        self._followers, self._chores = Crew(FOLLOWERS), Crew(1)
        self._followed: set[Batch] = set()
        self._received = deque[Batch]()

    def add(self, calls: Iterable[Call]) -> None:
        """Sends calls, each once the futures among its arguments have ended."""
        ready = []
        for call in calls:
            if call.load and call.load.futures:
                self._hold(call, call.load.futures)
            elif call.load:
                ready.append(call)
        self._release(ready)

    def _hold(self, call: Call, sources: Sequence[Call]) -> None:
        """The cluster could wait instead, but only for whole arrays, and all of their calls would have to succeed."""
        awaited = set(sources)

        def arrive(source: Call) -> None:
            if source.cancelled() or Future.exception(source):
                # A long chain of calls would end in one recursion otherwise.
                error = None if source.cancelled() else Future.exception(source)
                self._chores.add(functools.partial(self.withdraw, call, error))
                return
            with self.changed:
                if source.batch:
                    source.batch.readers.add(call)
                awaited.remove(source)
                if awaited:
                    return
            self._release([call])

        for source in sources:
            source.add_done_callback(arrive)

    def _release(self, calls: list[Call]) -> None:
        if not calls:
            return
        with self.changed:
            if self._unsent_bytes > UNSENT_BYTES_MAX and not is_background():
                self.changed.wait_for(lambda: self._unsent_bytes <= UNSENT_BYTES_MAX or not self._sends)
            is_first = not self._ready
            self._ready += calls
            self._unsent_bytes += sum(call.load.new_bytes for call in calls if call.load)
            self._sends += is_first
        if is_first:
            self._sender.add(self._send_ready)

    def _send_ready(self) -> None:
        by_executor: dict[Callable[[list[Call]], None], list[Call]] = {}
        with self.changed:
            ready, self._ready, taken_bytes = self._ready, [], self._unsent_bytes
            for call in ready:
                if call.load and not call.is_taken:
                    call.is_taken = True
                    by_executor.setdefault(call.load.send, []).append(call)
        try:
            for send, calls in by_executor.items():
                try:
                    send(calls)
                except BaseException as error:
                    self.refuse_later(calls, error)
        finally:
            with self.changed:
                self._unsent_bytes -= taken_bytes
                self._sends -= 1
                self.changed.notify_all()

    def refuse(self, calls: Iterable[Call], error: BaseException | None) -> None:
        """Ends those calls that are not sent, with an error or else as cancelled."""
        for call in calls:
            if call._place is None:
                call._settle(CANCELLED) if error is None else call._fail(error)
                call.load = None
        with self.changed:
            self.changed.notify_all()

    def refuse_later(self, calls: list[Call], error: BaseException) -> None:
        """For the sender, which must run no callback, because that may wait for another call to be sent."""
        with self.changed:
            for call in calls:
                call.load = None
            self.changed.notify_all()
        self._chores.add(functools.partial(self.refuse, calls, error))

    def withdraw(self, call: Call, error: BaseException | None) -> bool:
        """Like `refuse`, unless the sender has taken the call."""
        with self.changed:
            was_taken, call.is_taken = call.is_taken or call._place is not None, True
        if not was_taken:
            self.refuse([call], error)
        return not was_taken

    def place(self, calls: Sequence[Call], record: dict[str, Any]) -> None:
        """Takes note of the job or the array that runs these calls."""
        batch, is_array = Batch(record["id"], calls), record["array"] is not None
        with self.changed:
            for index, call in enumerate(calls):
                call._place, call.batch, call.load = (batch.id, index if is_array else None), batch, None
            if is_array:
                self._followed.add(batch)
            else:
                calls[0].answer = record
            self.changed.notify_all()
        if is_array:
            self._followers.add(functools.partial(self._follow, batch), first=True)
        else:
            # This thread must not end the future, because a callback may wait for another call to be sent.
            self.watcher.add(calls[0])

    def _follow(self, batch: Batch) -> None:
        """Reads one page of an array's results."""
        before = batch.cursor
        try:
            wait = max(FOLLOW_SECONDS_MAX / (1 + self._followers.backlog()), FOLLOW_SECONDS_MIN)
            page = self._transport.get(f"/v1/tasks/{batch.id}/results", {"cursor": batch.cursor}, wait)
            for member in page["results"]:
                if call := batch.open.get(member["index"]):
                    # Only a member's own record tells a cancellation from a failure.
                    is_clear = member["status"] == "completed" or member.get("has_files")
                    try:
                        call._settle(member if is_clear else call.info())
                    except Refused as error:
                        call._fail(error)
            batch.cursor = page["cursor"]
            if page["ended"] and batch.open:
                record = Remote(self._transport, batch.id).info()
                for call in list(batch.open.values()):
                    call._settle(record | {"error": f"it has not run, because its array ended: {record['note']}"})
        except Unavailable:
            # The jobs outlast an outage, and so do their futures.
            time.sleep(FOLLOW_SECONDS_MAX)
        except Exception as error:
            for call in list(batch.open.values()):
                call._fail(error)
        if batch.open:
            self._followers.add(functools.partial(self._follow, batch), first=batch.cursor > before)
        else:
            with self.changed:
                self._followed.discard(batch)

    def note_end(self, call: Call, deletes: bool) -> None:
        """Deletes earlier jobs whose futures have their results, or a long loop would use up the tenant's room."""
        call.is_open = False
        if (batch := call.batch) is None:
            return
        # A failed job stays, so that it can be looked at and retried.
        is_received = not call.cancelled() and Future.exception(call) is None
        with self.changed:
            del batch.open[call.index or 0]
            batch.received += is_received
            if not (deletes and batch.received == batch.size):
                return
            self._received.append(batch)
            if len(self._received) <= RECEIVED_KEPT:
                return
        self._chores.add(self._delete_older)

    def _delete_older(self) -> None:
        while len(self._received) > RECEIVED_KEPT:
            with self.changed:
                batch = self._received.popleft()
                batch.is_deleted = not batch.is_kept and not any(it.is_open for it in batch.readers)
            # A job that cannot be deleted now expires after its hour.
            with contextlib.suppress(RiftmeshError), self._transport.limited(patience=0):
                if batch.is_deleted:
                    Remote(self._transport, batch.id).delete()

    def cancel(self, calls: Sequence[Call], *, spare_running: bool) -> None:
        """Cancels calls. The newest go first, so that none of them takes a slot that an older one frees."""
        sent: dict[Batch | None, list[Call]] = {}
        for call in [call for call in reversed(calls) if not call.done() and not self.withdraw(call, None)]:
            call._await_sending(None)
            sent.setdefault(call.batch, []).append(call)
        for batch, own in sent.items():
            if batch and self._cancel_whole(batch, own, spare_running):
                continue
            for call in own:
                if not (spare_running and call.running()):
                    call.cancel()

    def _cancel_whole(self, batch: Batch, calls: list[Call], spare_running: bool) -> bool:
        array = Remote(self._transport, batch.id)
        if calls[0].index is None or not set(batch.open.copy().values()) <= set(calls):
            return False
        if spare_running:
            counts = array.info()["array"]
            if counts["queued"] < len(calls):
                return False
        try:
            array._change("cancel")
        except Refused as error:
            if error.status != 409:
                raise
        for call in calls:
            call._settle(CANCELLED)
        return True

    def abandon(self, calls: Sequence[Call]) -> None:
        """Cancels calls in the background, so that a timeout holds while the cluster does not answer."""

        def cancel() -> None:
            with contextlib.suppress(RiftmeshError), self._transport.limited(patience=0):
                self.cancel(rest, spare_running=False)

        if rest := [call for call in calls if not call.done() and not self.withdraw(call, None)]:
            self._sender.add(cancel)

    def close(self) -> None:
        """Sends the calls that are ready, and fails the futures of arrays."""
        with self.changed:
            if not is_background():
                self.changed.wait_for(lambda: not self._sends)
            calls = [call for batch in self._followed for call in batch.open.values()]
        for call in calls:
            call._fail(RiftmeshError(f"the client was closed before {call} had ended"))
