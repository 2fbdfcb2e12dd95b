"""Runs plain functions as jobs of the task `python`."""

import itertools
import json
import os
import re
import sys
import threading
import time
import uuid
import weakref
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Executor, Future
from concurrent.futures import wait as wait_for
from typing import Any, ParamSpec, TypeVar

from . import _pickles
from ._calls import Batch, Call, Load
from ._json import Encoded
from ._options import Options, submission
from ._pickles import Blob, Pickled, Shelf
from ._process import PerProcess
from ._projects import Project, Snapshot
from ._uploads import PathLike, Remembered, send_items, upload
from .array import is_watched
from .cluster import Cluster
from .errors import Refused, Unavailable
from .functions import VERSION, name_of
from .worker import PYTHON_TASK

P = ParamSpec("P")
T = TypeVar("T")

# Fewer calls are single jobs, because an array's items cost commits, and each array a thread that follows it.
ARRAY_CALLS_MIN = 4
ARRAY_CALLS_MAX, ARRAY_BYTES_MAX = 20_000, 64 << 20
# The node's limits on the parameters of a job, its inputs, and the files of an array's members.
PARAMS_BYTES_MAX, INPUTS_MAX, ARRAY_FILES_MAX = 16 << 10, 64, 50_000
# A larger function is sent once for a whole `map`, and not with each item.
MAPPED_BYTES_MAX = 8 << 10
# `map` hands its calls on at this interval, so that its first ones share an array too.
HANDOVER_SECONDS = 0.02
# The only open call waits this long for its result in the request that submits it, which spares a second request.
LONE_WAIT = "20ms"

_FIELDS = json.JSONEncoder(separators=(",", ":"))

_executors: "weakref.WeakSet[FunctionExecutor]" = weakref.WeakSet()
_is_exiting = False


def _finish_calls() -> None:
    """`concurrent.futures` promises that a program ends only after its futures. Ctrl-C and outages end it at once."""
    global _is_exiting
    _is_exiting = True
    if not isinstance(getattr(sys, "last_value", None), KeyboardInterrupt | Unavailable):
        for executor in list(_executors):
            executor.shutdown()


# The standard executors use this too. With `atexit`, no thread could be started any more.
threading._register_atexit(_finish_calls)  # type: ignore[attr-defined]


class FunctionExecutor(Executor):
    """Makes a job, or a member of an array, of each call. An exception comes back as itself."""

    def __init__(
        self, cluster: Cluster, options: Options, folder: PathLike | None = None, logs: bool | None = None
    ) -> None:
        if "name" in options or "every" in options:
            raise ValueError("an executor submits many jobs, so it takes no name and repeats none")
        if PYTHON_TASK not in cluster.offers():
            raise Refused("no worker offers the task `python`; start one with `--any-code`")
        self._cluster, self._tenant = cluster, options.get("tenant")
        self._text, self._deletes = submission({"keep": "1h", **options}), "keep" not in options
        real = None if folder is None else os.path.realpath(os.path.expanduser(folder), strict=True)
        self._project = PerProcess(lambda: Project(real, cluster._transport, options.get("tenant")) if real else None)
        self._shows_logs = is_watched() if logs is None else logs
        # A forked child neither waits for its parent's calls nor cancels them.
        self._open = PerProcess[dict[Call, None]](dict)
        self._shelf = PerProcess(Shelf)
        self._uploaded: Remembered = {}
        self._is_shut_down = False
        _executors.add(self)

    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """Returns without waiting for a commit. A future of an executor among the arguments stands for its result."""
        call = self._call(name_of(fn), (fn, args, kwargs), None, self._snapshot())
        try:
            call._dispatcher.add([call])
        except BaseException:
            call._dispatcher.withdraw(call, None)
            raise
        return call

    def map(
        self,
        fn: Callable[..., T],
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int = 1,
        buffersize: int | None = None,
    ) -> Iterator[T]:
        """Runs `chunksize` calls in each job. With `buffersize`, only so many jobs are ahead of the reader."""
        if not isinstance(buffersize, int | None):
            raise TypeError("buffersize must be an integer or None")
        for name, number in (("chunksize", chunksize), ("buffersize", buffersize)):
            if number is not None and number < 1:
                raise ValueError(f"{name} must be >= 1")
        end = None if timeout is None else time.monotonic() + timeout
        dispatcher, name = self._cluster._dispatcher.get(), name_of(fn)
        snapshot, process = self._snapshot(), os.getpid()
        mapped, rows = self._shelf.get().pickle(fn, (), MAPPED_BYTES_MAX), zip(*iterables, strict=False)
        chunks, calls = iter(lambda: list(itertools.islice(rows, chunksize)), []), deque[Call]()

        def submit(count: int | None) -> None:
            new, handed = [], time.monotonic()
            try:
                for chunk in itertools.islice(chunks, count):
                    new.append(self._call(name, chunk, mapped, snapshot))
                    calls.append(new[-1])
                    if time.monotonic() - handed > HANDOVER_SECONDS:
                        dispatcher.add(new)
                        new, handed = [], time.monotonic()
                dispatcher.add(new)
            except BaseException:
                dispatcher.abandon(calls)
                raise

        def results() -> Iterator[T]:
            try:
                while calls:
                    if buffersize and not self._is_shut_down:
                        submit(1)
                    values = calls[0].result(None if end is None else end - time.monotonic())[::-1]
                    calls.popleft()
                    while values:
                        yield values.pop()
            finally:
                if os.getpid() == process:
                    dispatcher.abandon(calls)

        submit(buffersize)
        return results()

    def _snapshot(self) -> Snapshot | None:
        project = self._project.get()
        return project.snapshot() if project else None

    def _call(self, name: str, value: object, mapped: Pickled | None, snapshot: Snapshot | None) -> Call:
        if self._is_shut_down:
            raise RuntimeError("cannot schedule new futures after shutdown")
        if _is_exiting:
            raise RuntimeError("cannot schedule new futures after interpreter shutdown")
        call = Call(self._cluster._dispatcher.get(), self._shows_logs)
        try:
            own = self._shelf.get().pickle(value, mapped.futures if mapped else ())
        except Exception as error:
            call.is_taken = True
            call.set_exception(error)
            return call
        fields, blobs, inline_bytes = {"call": own.form}, own.blobs, own.inline_bytes
        if mapped:
            fields["mapped"] = mapped.form
            blobs, inline_bytes = [*blobs, *mapped.blobs], inline_bytes + mapped.inline_bytes
        new_bytes = inline_bytes
        for blob in (blobs := list(dict.fromkeys(blobs))):
            new_bytes += 0 if blob.uses else len(blob.data)
            blob.uses += 1
        call.load = Load(name, fields, blobs, inline_bytes, own.futures, new_bytes, snapshot, self._send)
        self._open.get()[call] = None
        Future.add_done_callback(call, self._note_end)
        return call

    def _note_end(self, call: Any) -> None:
        call._dispatcher.note_end(call, self._deletes)
        del self._open.get()[call]

    def cancel_calls(self, *, spare_running: bool) -> None:
        """Cancels the open calls."""
        self._cluster._dispatcher.get().cancel(list(self._open.get().copy()), spare_running=spare_running)

    def forget_arguments(self) -> None:
        """Frees the copies with which large arguments are compared."""
        self._shelf = PerProcess(Shelf)

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        self._is_shut_down = True
        self.forget_arguments()
        if cancel_futures:
            self.cancel_calls(spare_running=True)
        if wait:
            wait_for(self._open.get().copy())

    def _send(self, calls: list[Call]) -> None:
        dispatcher, project = calls[0]._dispatcher, self._project.get()
        for group in _groups(calls):
            loads = [call.load for call in group if call.load]
            try:
                try:
                    record = self._submit(loads, trusts_cluster=True)
                except Refused:
                    if project:
                        project.send_again()
                    elif not (self._uploaded or loads[0].futures):
                        raise
                    # The cluster may no longer keep what it had. Any other refusal comes again.
                    self._uploaded.clear()
                    record = self._submit(loads, trusts_cluster=False)
            except Unavailable:
                raise
            except Exception as error:
                dispatcher.refuse_later(group, error)
            else:
                dispatcher.place(group, record)

    def _submit(self, loads: list[Load], trusts_cluster: bool) -> dict[str, Any]:
        transport, first = self._cluster._transport, loads[0]
        name = re.sub(r"[^\w.]", "", first.name, flags=re.ASCII)
        text = {**self._text, "task": PYTHON_TASK, "name": f"{name:.40}-{uuid.uuid4().hex}"}
        params: dict[str, Any] = {"python": VERSION}
        in_all = set(first.blobs).intersection(*(load.blobs for load in loads))
        shared = [blob for blob in first.blobs if blob in in_all]
        common: dict[str, Any] = {}
        if first.futures:
            text["input_from"] = list(text["input_from"])
            common["futures"] = self._locate(first.futures, text["input_from"], shared, trusts_cluster)
        if first.snapshot:
            text["input"], params["folder"] = dict(first.snapshot.input), first.snapshot.digest
        if shared:
            files = upload(transport, self._tenant, {it.name: it.data for it in shared}.items(), self._uploaded)
            folder = text.setdefault("input", {})
            folder |= {key: folder.get(key, []) + files[key] for key in files}
        items = [Encoded(_FIELDS.encode(load.fields | common).encode()) for load in loads]
        if len(loads) == 1 and len(items[0]) < PARAMS_BYTES_MAX - 200:
            params |= first.fields | common
        else:
            text |= send_items(transport, self._tenant, items)
            own = [(f"{n}/{it.name}", it.data) for n, load in enumerate(loads) for it in load.blobs if it not in in_all]
            if own:
                text["item_files"] = upload(transport, self._tenant, own)
        wait = LONE_WAIT if len(self._open.get()) == 1 else None
        return dict(transport.post("/v1/tasks", text | {"params": params}, query={"wait": wait}))

    def _locate(self, futures: Sequence[Call], inputs: list[Any], blobs: list[Blob], trusts_cluster: bool) -> list[Any]:
        """Returns where the worker finds each future's result, and adds to the job's `inputs` and `blobs` for that."""
        wanted: dict[Batch, list[Call]] = {}
        for future in futures:
            is_here = trusts_cluster and future._transport is self._cluster._transport
            if is_here and future.batch and not future.batch.is_deleted:
                wanted.setdefault(future.batch, []).append(future)
        places: dict[Call, Any] = {}
        for batch, own in wanted.items():
            is_whole = batch.received == batch.size and (2 * len(own) > batch.size or len(own) > INPUTS_MAX // 4)
            for source in [own] if is_whole else [[future] for future in own]:
                # The uploaded files are an input too.
                if len(inputs) + len(self._text["after"]) < INPUTS_MAX - 1:
                    places |= {future: [len(inputs), future.index or 0] for future in source}
                    into = f"{_pickles.FOLDER}/{len(inputs)}"
                    inputs.append({"job": batch.id, "index": None if is_whole else source[0].index, "into": into})
        for future in futures:
            if future not in places:
                # Its job is gone, or the call has no room for another input. The caller may have changed `result()`.
                result = self._shelf.get().pickle(
                    _pickles.loads(future.returned), (), _pickles.INLINE_BYTES_MAX // len(futures)
                )
                places[future] = result.form
                blobs += result.blobs
        return [places[future] for future in futures]


def _groups(calls: list[Call]) -> Iterator[list[Call]]:
    """Divides calls into jobs and arrays. All members of an array get the same folder, futures and shared blobs."""
    groups: dict[object, list[tuple[Call, Load]]] = {}
    for call in calls:
        if load := call.load:
            key = (load.blobs or load.futures) and (*load.futures, *(it for it in load.blobs if it.uses > 1))
            groups.setdefault((key or (), load.snapshot and load.snapshot.digest), []).append((call, load))
    for group in groups.values():
        if len(group) < ARRAY_CALLS_MIN:
            yield from ([call] for call, _ in group)
            continue
        array: list[Call] = []
        size = files = 0
        for call, load in group:
            size, files = size + load.new_bytes, files + len(load.blobs)
            if array and (len(array) == ARRAY_CALLS_MAX or size > ARRAY_BYTES_MAX or files >= ARRAY_FILES_MAX):
                yield array
                array, size, files = [], load.new_bytes, len(load.blobs)
            array.append(call)
        yield array
