"""Uploads and downloads of any size. Both are checked by SHA-256, and go on from where they broke."""

import hashlib
import http.client
import itertools
import os
import tempfile
from collections.abc import Iterable, Iterator, Mapping, Sized
from pathlib import Path, PurePosixPath
from typing import Any

from ._folders import EmptyFolder, Entry, Link, entries, place_link
from ._http import Query, Transport
from ._json import encode, nesting
from .errors import InTheWay, Refused, RiftmeshError

PathLike = str | os.PathLike[str]
# Paths, whose last parts become the names, or names with a path or the contents.
Files = PathLike | Iterable[PathLike] | Mapping[str, PathLike | bytes]

PIECE_BYTES = 16 << 20
CHUNK_BYTES = 256 << 10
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
            yield from entries(name, Path(source).expanduser())


class _Pieces:
    """Cuts a stream into pieces, and uploads those that the cluster lacks."""

    def __init__(self, transport: Transport, tenant: str | None) -> None:
        self._transport, self._query = transport, {"tenant": tenant}
        self._piece = bytearray()
        self._sent: list[str] = []

    def add(self, chunks: Iterable[bytes]) -> dict[str, Any]:
        digest, size = hashlib.sha256(), 0
        for chunk in chunks:
            digest.update(chunk)
            size += len(chunk)
            rest = memoryview(chunk)
            while len(rest) >= (room := PIECE_BYTES - len(self._piece)):
                self._piece += rest[:room]
                self._send()
                rest = rest[room:]
            self._piece += rest
        return {"bytes": size, "sha256": digest.hexdigest()}

    def finish(self) -> list[str]:
        if self._piece:
            self._send()
        return self._sent

    def _send(self) -> None:
        sha256 = hashlib.sha256(self._piece).hexdigest()
        path, headers = f"/v1/uploads/{sha256}", {"Content-Type": "application/octet-stream"}
        if not self._transport.get(path, self._query)["stored"]:
            read = http.client.HTTPResponse.read
            self._transport.request(
                "POST", path, self._query, body=self._piece, headers=lambda: headers, wait=COPY_SECONDS, read=read
            )
        self._sent.append(sha256)
        self._piece.clear()


def upload(transport: Transport, tenant: str | None, listed: Iterable[tuple[str, Entry]]) -> dict[str, Any]:
    """Uploads files, and returns the folder for a submission."""
    layout: dict[str, Any] = {}

    def files() -> Iterator[tuple[str, Path | bytes]]:
        for name, entry in listed:
            if isinstance(entry, EmptyFolder):
                layout.setdefault("folders", []).append(name)
            elif not isinstance(entry, Link):
                yield name, entry
            elif layout.setdefault("links", {}).setdefault(name, entry.target) != entry.target:
                raise Refused(f"two links are called {name!r}", 400)

    return _send_files(transport, tenant, files()) | layout


def _send_files(transport: Transport, tenant: str | None, files: Iterable[tuple[str, Path | bytes]]) -> dict[str, Any]:
    pieces, listed, files = _Pieces(transport, tenant), [], list(itertools.islice(files, FILES_MAX + 1))
    sizes = (len(source) if isinstance(source, bytes) else source.stat().st_size for _, source in files)
    if len(files) > FILES_MAX or sum(sizes) > FOLDER_BYTES_MAX:
        raise Refused(f"a job's folder has at most {FILES_MAX:,} files and {FOLDER_BYTES_MAX >> 30} GiB", 400)
    for name, source in files:
        if isinstance(source, bytes):
            listed.append({"name": name, **pieces.add([source])})
            continue
        with source.open("rb") as file:
            executable = bool(os.fstat(file.fileno()).st_mode & 0o100)
            chunks = iter(lambda: file.read(CHUNK_BYTES), b"")
            listed.append({"name": name, "executable": executable, **pieces.add(chunks)})
    return {"files": listed, "pieces": pieces.finish()}


def upload_items(transport: Transport, tenant: str | None, items: Iterable[object]) -> dict[str, Any]:
    """Uploads the items of an array, once all of them are known to be within the limits."""
    too_many = Refused(f"an array has at most {MEMBERS_MAX:,} members; submit several", 400)
    if isinstance(items, Sized) and len(items) > MEMBERS_MAX:
        raise too_many
    pieces, count = _Pieces(transport, tenant), 0
    with tempfile.SpooledTemporaryFile(PIECE_BYTES) as lines:
        for item in items:
            if count == MEMBERS_MAX:
                raise too_many
            lines.write(_checked_item(item, f"items[{count}]") + b"\n")
            count += 1
        lines.seek(0)
        return {**pieces.add(iter(lambda: lines.read(CHUNK_BYTES), b"")), "count": count, "pieces": pieces.finish()}


def _checked_item(item: object, name: str) -> bytes:
    line = encode(item, name)
    if len(line) > ITEM_BYTES_MAX:
        raise Refused(f"{name} is longer than the 1 MiB of an item; send its data with `item_files`", 400)
    if line.count(b"[") + line.count(b"{") > NESTING_MAX and nesting(line.decode()) > NESTING_MAX:
        raise Refused(f"{name} nests more than {NESTING_MAX} lists and objects; flatten it, or use a file", 400)
    return line


def is_there(file: Mapping[str, Any], folder: Path, force: bool) -> bool:
    """True if the folder has a listed file already. Without `force`, anything else of its name is an error."""
    name = PurePosixPath(file["name"])
    if name.is_absolute() or ".." in name.parts:
        raise RiftmeshError(f"the file name {file['name']!r} leaves its folder")
    target = folder / name
    if "link" in file:
        is_same = target.is_symlink() and os.readlink(target) == file["link"]
    elif file.get("folder"):
        is_same = target.is_dir()
    else:
        is_same = target.is_file() and target.stat().st_size == file["bytes"] and _digest(target) == file["sha256"]
    if is_same:
        return True
    if os.path.lexists(target) and not force:
        raise InTheWay(f"{target} exists, with other contents; give another folder, or `force=True`")
    return False


def download(transport: Transport, path: str, query: Query, file: Mapping[str, Any], folder: Path, force: bool) -> None:
    """Downloads a listed file. Until its digest is right it has another name, under which a later call finds it."""
    name = file["name"]
    target = folder / name
    if "link" in file:
        place_link(folder, name, file["link"])
        return
    if file.get("folder"):
        target.mkdir(parents=True, exist_ok=True)
        return
    target.parent.mkdir(parents=True, exist_ok=True)
    partial = target.with_name(f".riftmesh-{file['sha256'][:16]}.part")
    with partial.open("ab", buffering=0) as output:

        def receive(response: http.client.HTTPResponse) -> None:
            before = output.tell()
            while chunk := _read(response):
                try:
                    while chunk:
                        chunk = chunk[output.write(chunk) :]
                except OSError as error:
                    raise RiftmeshError(f"cannot write {target}: {error}") from error
            if output.tell() == before:
                raise http.client.IncompleteRead(b"")

        while output.tell() < file["bytes"]:
            where = {**query, "name": name}
            transport.request("GET", path, where, headers=lambda: {"Range": f"bytes={output.tell()}-"}, read=receive)
    if _digest(partial) != file["sha256"]:
        partial.unlink()
        raise RiftmeshError(f"the download of {name} has a wrong SHA-256, and was deleted; fetch it again")
    if file["executable"]:
        partial.chmod(partial.stat().st_mode | 0o100)
    if not force:
        # A file may have appeared during a long download.
        is_there(file, folder, force)
    partial.replace(target)


def _read(response: http.client.HTTPResponse) -> bytes:
    """A broken stream ends like a whole one, so that any progress renews the client's patience."""
    try:
        return response.read(CHUNK_BYTES)
    except (OSError, http.client.HTTPException):
        return b""


def _digest(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
