"""Pickles whose large parts are files, so that what many calls share is hashed, sent and stored once."""

import binascii
import contextvars
import functools
import io
import itertools
import mmap
import os
import pickle
import threading
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple, cast

# The folder in `input` for these files.
FOLDER = ".riftmesh"
# From this size on, pickle writes a value, or a frame of small ones, in a call of its own.
BLOB_BYTES_MIN = 64 << 10
# An item has room for two pickles with this much outside their files.
INLINE_BYTES_MAX = 256 << 10
SHELF_BYTES, SHELF_BLOBS = 256 << 20, 4096

# While a call is pickled, the futures among its arguments. While it is unpickled, what gives their results.
met_futures = contextvars.ContextVar[dict[Any, int]]("met_futures")
result_of = contextvars.ContextVar[Callable[[int], Any]]("result_of")


@functools.cache
def _pickler() -> type[pickle.Pickler]:
    """Importing cloudpickle takes a quarter of a worker's start, and many results do without it."""
    try:
        from cloudpickle import Pickler
    except ImportError:
        # Without it, only what the other side can import has a pickle.
        return pickle.Pickler
    return cast("type[pickle.Pickler]", Pickler)


def text(data: bytes) -> str:
    return binascii.b2a_base64(data, newline=False).decode()


def dumps(value: object) -> bytes:
    if type(value) in (type(None), bool, int, float, str, bytes):
        return pickle.dumps(value, 5)
    file = io.BytesIO()
    _pickler()(file, 5).dump(value)
    return file.getvalue()


def loads(encoded: str) -> Any:
    return pickle.loads(binascii.a2b_base64(encoded))


def future_result(number: int) -> Any:
    """Stands for a future in a pickle."""
    return result_of.get()(number)


class Blob:
    """A large part of a pickle, as it was when its call was submitted."""

    def __init__(self, data: bytes) -> None:
        self.data, self.name = data, f"{FOLDER}/{os.urandom(16).hex()}"
        self.uses = 0


class Pickled(NamedTuple):
    # The pickle as text, or else its `stream` of texts and names of files in a list each, and its `buffers`' files.
    form: str | dict[str, list[Any]]
    blobs: Sequence[Blob]
    inline_bytes: int
    futures: Sequence[Any]


class _Writer:
    def __init__(self) -> None:
        self.parts: list[bytes] = []

    def write(self, data: bytes) -> None:
        self.parts.append(data)


class Shelf:
    """The latest blobs. A caller may change an argument at any time, so only its bytes tell whether it is the same.

    Comparing them is some ten times quicker than hashing them.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._blobs: dict[tuple[int, bytes], Blob] = {}

    def pickle(self, value: object, met: Sequence[Any] = (), inline_bytes_max: int = INLINE_BYTES_MAX) -> Pickled:
        """Pickles a value. Its futures are numbered after those that another pickle of the call has `met`."""
        writer, futures = _Writer(), {future: number for number, future in enumerate(met)}
        buffers: list[Blob] = []

        def is_in_band(buffer: pickle.PickleBuffer) -> bool:
            if is_large := buffer.raw().nbytes >= BLOB_BYTES_MIN:
                buffers.append(self._blob(buffer.raw()))
            return not is_large

        before = met_futures.set(futures)
        try:
            _pickler()(writer, 5, buffer_callback=is_in_band).dump(value)
        finally:
            met_futures.reset(before)
        first = writer.parts[0]
        if len(writer.parts) == 1 and not buffers and len(first) < min(BLOB_BYTES_MIN, inline_bytes_max):
            return Pickled(text(first), (), len(first), list(futures))
        parts = list(self._shared(writer.parts))
        if (inline_bytes := sum(len(part) for part in parts if isinstance(part, bytes))) > inline_bytes_max:
            parts, inline_bytes = [self._blob(b"".join(writer.parts))], 0
        blobs = [*buffers, *(part for part in parts if isinstance(part, Blob))]
        self._make_room(sum(len(blob.data) for blob in blobs))
        stream = [text(part) if isinstance(part, bytes) else [part.name] for part in parts]
        form: dict[str, list[Any]] = {"stream": stream, "buffers": [blob.name for blob in buffers]}
        return Pickled(form, blobs, inline_bytes + 50 * len(blobs), list(futures))

    def _shared(self, parts: list[bytes]) -> Iterator[bytes | Blob]:
        for is_large, run in itertools.groupby(parts, lambda part: len(part) >= BLOB_BYTES_MIN):
            data = b"".join(run)
            yield self._blob(data) if is_large else data

    def _blob(self, data: bytes | memoryview) -> Blob:
        key = len(data), bytes(data[:: len(data) // 256 | 1])
        with self._lock:
            blob = self._blobs.pop(key, None)
            # Unlike `==`, this compares a view as quickly as bytes.
            if blob is None or not (blob.data is data or blob.data.startswith(data)):
                blob = Blob(bytes(data))
            self._blobs[key] = blob
        return blob

    def _make_room(self, newest_bytes: int) -> None:
        with self._lock:
            excess = sum(size for size, _ in self._blobs) - max(SHELF_BYTES, newest_bytes)
            while excess > 0 or len(self._blobs) > SHELF_BLOBS:
                excess -= len(self._blobs.pop(next(iter(self._blobs))).data)


def load(form: str | dict[str, list[Any]], folder: Callable[[], Path]) -> Any:
    """Reads a pickle on the worker. Its large buffers are mapped, and what a call writes to them stays its own."""
    if isinstance(form, str):
        return loads(form)
    parts = (binascii.a2b_base64(it) if isinstance(it, str) else _mapped(folder() / it[0]) for it in form["stream"])
    return pickle.loads(b"".join(parts), buffers=[_mapped(folder() / name) for name in form["buffers"]])


def _mapped(path: Path) -> mmap.mmap | bytearray:
    with path.open("rb") as file:
        # Each mapping keeps a descriptor open, and a model may have thousands of small buffers.
        is_large = path.stat().st_size >= 8 << 20
        return mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY) if is_large else bytearray(file.read())
