"""Uploads of any size. They travel in pieces, of which the cluster is sent only those that it lacks."""

import hashlib
import http.client
import itertools
import os
import tempfile
import time
import zlib
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sized
from concurrent.futures import Future
from io import FileIO
from pathlib import Path
from typing import IO, Any, NamedTuple

from ._folders import EmptyFolder, Entry, Link, entries
from ._http import Transport
from ._json import Encoded, encode, nesting
from ._threads import Crew
from .errors import Refused

PathLike = str | os.PathLike[str]
# Paths, whose last parts become the names, or names with a path or the contents.
Files = PathLike | Iterable[PathLike] | Mapping[str, PathLike | bytes]
# The files and pieces of earlier uploads, by the names and stamps of those files. A name must always stand for the
# same bytes, unless it has a path. The cluster refuses a submission whose pieces it no longer keeps.
Remembered = dict[tuple[tuple[str, object], ...], tuple[list[dict[str, Any]], list[str]]]

PIECE_BYTES = 16 << 20
PIECES_AT_ONCE = 4
# Asking for a piece costs the cluster a commit, like sending it.
UNASKED_BYTES_MAX = 16 << 10
# The usual size of a piece of small files. It grows with the folder, which may have only 4,096 pieces.
GRAIN_BYTES_MIN, GRAINS_MAX, GRAINED_BYTES_MAX = 1 << 20, 256, 16 << 30
REMEMBERED_FILES_MAX = 100_000
# A file's times are coarse, so they do not show a change that comes this soon after the one before.
SETTLED_SECONDS = 2
# Fewer items travel in the submission, which spares commits.
INLINE_ITEMS_BYTES_MAX = 4 << 20
# The node's limits, which are checked here before anything is uploaded.
MEMBERS_MAX, ITEM_BYTES_MAX, NESTING_MAX = 10_000_000, 1 << 20, 100
FILES_MAX, FOLDER_BYTES_MAX = 50_000, 64 << 30
# The node answers an upload when the piece has its second copy.
COPY_SECONDS = 120


def named(files: Files) -> Iterator[tuple[str, Entry]]:
    """Yields each entry with its name in the input folder. Folders are listed in a fixed order."""
    if isinstance(files, str | os.PathLike):
        files = [files]
    pairs = files.items() if isinstance(files, Mapping) else ((Path(path).name, path) for path in files)
    for name, source in pairs:
        if isinstance(source, bytes):
            yield name, source
        else:
            yield from entries(name, os.path.expanduser(source))


class _File(NamedTuple):
    name: str
    source: str | bytes
    size: int
    executable: bool = False
    stamp: object = None

    @classmethod
    def of(cls, name: str, source: str | bytes) -> "_File":
        if isinstance(source, bytes):
            return cls(name, source, len(source))
        found = os.stat(source)
        is_settled = time.time() - found.st_ctime > SETTLED_SECONDS
        stamp = (found.st_ino, found.st_size, found.st_mtime_ns, found.st_ctime_ns) if is_settled else object()
        return cls(name, source, found.st_size, bool(found.st_mode & 0o100), stamp)

    def chunks(self) -> Iterator[bytes | memoryview]:
        if isinstance(self.source, bytes):
            yield from (memoryview(self.source)[at : at + PIECE_BYTES] for at in range(0, self.size, PIECE_BYTES))
            return
        with FileIO(self.source) as file:
            # A buffer for a whole piece would cost a small file more than its reading.
            yield from _chunks(file, min(max(self.size, 4096), PIECE_BYTES))


def _chunks(file: IO[bytes], size: int) -> Iterator[bytes]:
    return iter(lambda: file.read(size), b"")


def _groups(files: list[_File]) -> Iterator[list[_File]]:
    """Yields the files that share their pieces. Each file decides alone about a cut, so an edit moves no other."""
    total = sum(file.size for file in files)
    if len(files) > FILES_MAX or total > FOLDER_BYTES_MAX:
        raise Refused(f"a job's folder has at most {FILES_MAX:,} files and {FOLDER_BYTES_MAX >> 30} GiB", 400)
    if total > GRAINED_BYTES_MAX:
        yield files
        return
    grain, group = max(GRAIN_BYTES_MIN, 1 << (total // GRAINS_MAX).bit_length()), list[_File]()
    for file in files:
        if group and file.size >= grain:
            yield group
            group = []
        group.append(file)
        if zlib.crc32(os.fsencode(file.name)) % grain < file.size:
            yield group
            group = []
    if group:
        yield group


class _Pieces:
    """Cuts a stream into pieces. Other threads hash and send them while this one reads on."""

    def __init__(self, transport: Transport, tenant: str | None) -> None:
        self._transport, self._query = transport, {"tenant": tenant}
        self._crew, self._sending = Crew(PIECES_AT_ONCE), deque[Future[str]]()
        self._parts: list[bytes | memoryview] = []
        self._room = PIECE_BYTES
        # The digest of the piece, if that is just one whole file.
        self._known: str | None = None
        self._sent: list[Future[str]] = []

    def add(self, chunks: Iterable[bytes | memoryview]) -> dict[str, Any]:
        digest, size, begins_piece = hashlib.sha256(), 0, not self._parts
        self._known = None
        for chunk in chunks:
            rest = memoryview(chunk)
            while rest:
                part, rest = rest[: self._room], rest[self._room :]
                self._parts.append(part)
                self._room -= len(part)
                if self._room == 0:
                    self._send_piece()
            digest.update(chunk)
            size += len(chunk)
        if begins_piece and 0 < size < PIECE_BYTES:
            self._known = digest.hexdigest()
        return {"bytes": size, "sha256": digest.hexdigest()}

    def cut(self) -> list[Future[str]]:
        """Ends the piece, and returns the digests of all since the last cut. Each comes once its piece is stored."""
        if self._parts:
            self._send_piece()
        sent, self._sent = self._sent, []
        return sent

    def _send_piece(self) -> None:
        piece = self._parts[0] if len(self._parts) == 1 else b"".join(self._parts)
        if len(self._sending) == PIECES_AT_ONCE:
            self._sending.popleft().result()
        self._sending.append(self._crew.submit(self._send, piece, self._known))
        self._sent.append(self._sending[-1])
        self._parts, self._room, self._known = [], PIECE_BYTES, None

    def _send(self, piece: bytes | memoryview, known: str | None) -> str:
        sha256 = known or hashlib.sha256(piece).hexdigest()
        path, headers = f"/v1/uploads/{sha256}", {"Content-Type": "application/octet-stream"}
        if len(piece) <= UNASKED_BYTES_MAX or not self._transport.get(path, self._query)["stored"]:
            read = http.client.HTTPResponse.read
            self._transport.request(
                "POST", path, self._query, body=piece, headers=headers, wait=COPY_SECONDS, read=read
            )
        return sha256


def upload(
    transport: Transport, tenant: str | None, listed: Iterable[tuple[str, Entry]], remembered: Remembered | None = None
) -> dict[str, Any]:
    """Uploads files, and returns the folder for a submission. Those that are `remembered` are not even read."""
    folder: dict[str, Any] = {"files": [], "pieces": []}
    files = []
    for name, entry in itertools.islice(listed, 2 * FILES_MAX):
        if isinstance(entry, EmptyFolder):
            folder.setdefault("folders", []).append(name)
        elif not isinstance(entry, Link):
            files.append(_File.of(name, entry))
        elif folder.setdefault("links", {}).setdefault(name, entry.target) != entry.target:
            raise Refused(f"two links are called {name!r}", 400)
    known = {} if remembered is None else remembered
    pieces, keys, new = _Pieces(transport, tenant), [], {}
    for group in _groups(files):
        keys.append(key := tuple((file.name, file.stamp) for file in group))
        if key not in known:
            sent = [{"name": it.name, "executable": it.executable, **pieces.add(it.chunks())} for it in group]
            new[key] = sent, pieces.cut()
    known.update({key: (sent, [piece.result() for piece in coming]) for key, (sent, coming) in new.items()})
    for key in keys:
        # The newest go last, and are forgotten last.
        sent, digests = known[key] = known.pop(key)
        folder["files"] += sent
        folder["pieces"] += digests
    excess = sum(map(len, known)) - REMEMBERED_FILES_MAX
    while excess > 0:
        excess -= len(known.pop(next(iter(known)))[0])
    return folder


def send_items(transport: Transport, tenant: str | None, items: Iterable[object]) -> dict[str, Any]:
    """Returns the field of a submission for an array's items. It uploads many, once all are within the limits."""
    too_many = Refused(f"an array has at most {MEMBERS_MAX:,} members; submit several", 400)
    if isinstance(items, Sized) and len(items) > MEMBERS_MAX:
        raise too_many
    count = 0
    with tempfile.SpooledTemporaryFile(PIECE_BYTES) as lines:
        for item in items:
            if count == MEMBERS_MAX:
                raise too_many
            lines.write(_checked_item(item, f"items[{count}]") + b"\n")
            count += 1
        if count == 0:
            raise ValueError("there are no items, and an array needs at least one member")
        is_short = lines.tell() <= INLINE_ITEMS_BYTES_MAX
        lines.seek(0)
        if is_short:
            return {"items": Encoded(b"[%s]" % lines.read()[:-1].replace(b"\n", b","))}
        pieces = _Pieces(transport, tenant)
        whole = pieces.add(_chunks(lines, PIECE_BYTES))
        return {"items_upload": {**whole, "count": count, "pieces": [piece.result() for piece in pieces.cut()]}}


def _checked_item(item: object, name: str) -> bytes:
    line = encode(item, name)
    if len(line) > ITEM_BYTES_MAX:
        raise Refused(f"{name} is longer than the 1 MiB of an item; send its data with `item_files`", 400)
    if line.count(b"[") + line.count(b"{") > NESTING_MAX and nesting(line.decode()) > NESTING_MAX:
        raise Refused(f"{name} nests more than {NESTING_MAX} lists and objects; flatten it, or use a file", 400)
    return line
