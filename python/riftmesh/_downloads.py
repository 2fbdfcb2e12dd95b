"""Downloads of any size. They are checked by SHA-256, and go on from where they broke."""

import hashlib
import http.client
import os
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import Future
from io import FileIO
from pathlib import Path
from typing import Any

from ._folders import place_link
from ._http import Query, Transport
from ._threads import Crew
from .errors import InTheWay, Refused, RiftmeshError

# An entry of the list of a job's files.
Listed = Mapping[str, Any]

CHUNK_BYTES = 1 << 20
# A larger file has a request of its own, is hashed beside it, and is resumed by a later call.
LARGE_BYTES = 4 << 20


def download(transport: Transport, path: str, query: Query, files: Sequence[Listed], folder: Path, force: bool) -> None:
    """Downloads what the folder lacks of `files`, which are all entries of a job's folder in the node's order."""
    # All places are checked first, so that a refusal leaves the folder as it was.
    missing = {file["name"] for file in files if not _is_there(file, folder, force)}
    for parent in {name.rpartition("/")[0] for name in missing}:
        (folder / parent).mkdir(parents=True, exist_ok=True)
    for start, run in _runs(files, missing):
        if len(run) > 1:
            try:
                _Receiver(run, folder, force).fetch(transport, path, query, start)
                continue
            except Refused as error:
                # During a rollout, a voter of the last release wants a name. Any other refusal comes again.
                if error.status != 400:
                    raise
        for file in run:
            _Receiver([file], folder, force).fetch(transport, path, {**query, "name": file["name"]}, 0)
    for file in files:
        if file["name"] in missing and "link" in file:
            place_link(folder, file["name"], file["link"])
        elif file.get("folder"):
            (folder / file["name"]).mkdir(exist_ok=True)


def read(transport: Transport, path: str, query: Query, file: Listed) -> bytes:
    """Returns the contents of a listed file."""
    data = b"".join(_chunks(transport, path, {**query, "name": file["name"]}, 0, file["bytes"]))
    if hashlib.sha256(data).hexdigest() != file["sha256"]:
        raise RiftmeshError(f"the download of {file['name']} has a wrong SHA-256; ask for it again")
    return data


def _runs(files: Sequence[Listed], missing: set[str]) -> Iterator[tuple[int, list[Listed]]]:
    """Yields the missing files that one request can bring, with their place in the stream of all files."""
    run: list[Listed] = []
    start = end = 0
    for file in files:
        if "link" in file or file.get("folder"):
            continue
        is_missing = file["name"] in missing
        if run and not (is_missing and max(file["bytes"], run[0]["bytes"]) <= LARGE_BYTES):
            yield start, run
            run = []
        if is_missing:
            start = start if run else end
            run.append(file)
        end += file["bytes"]
    if run:
        yield start, run


def _chunks(transport: Transport, path: str, query: Query, start: int, end: int) -> Iterator[bytes]:
    """Yields a range of bytes. A stream that breaks is asked for again, so any progress renews the patience."""

    def begin(response: http.client.HTTPResponse) -> bytes:
        if not (first := response.read(CHUNK_BYTES)):
            raise http.client.IncompleteRead(b"")
        return first

    while start < end:
        headers = {"Range": f"bytes={start}-{end - 1}"}
        with transport.opened("GET", path, query, headers=headers, read=begin) as (chunk, response):
            while chunk:
                start += len(chunk)
                yield chunk
                try:
                    chunk = response.read(CHUNK_BYTES)
                except (OSError, http.client.HTTPException):
                    break


class _Receiver:
    """Divides a stream among files. Until its digest is right, a file has another name."""

    def __init__(self, files: Sequence[Listed], folder: Path, force: bool) -> None:
        self._files, self._folder, self._force = files, folder, force
        self._hasher, self._hashing = Crew(1), deque[Future[None]]()

    def fetch(self, transport: Transport, path: str, query: Query, start: int) -> None:
        end, rest = start + sum(file["bytes"] for file in self._files), memoryview(b"")
        chunks = None
        for file in self._files:
            target, is_large = os.path.join(self._folder, file["name"]), file["bytes"] > LARGE_BYTES
            partial = os.path.join(os.path.dirname(target), f".riftmesh-{file['sha256'][:16]}.part")
            with FileIO(partial, "a+" if is_large else "w") as output:
                digest, left = hashlib.sha256(), file["bytes"]
                if is_large:
                    output.seek(0)
                    digest = hashlib.file_digest(output, lambda: hashlib.sha256())
                    start, left = start + output.tell(), left - output.tell()
                chunks = chunks or _chunks(transport, path, query, start, end)
                while left > 0:
                    rest = rest or memoryview(next(chunks))
                    part, rest = rest[:left], rest[left:]
                    left -= len(part)
                    if is_large:
                        self._hashing.append(self._hasher.submit(digest.update, part))
                        self._await_hashes(but=8)
                    else:
                        digest.update(part)
                    while part:
                        part = part[output.write(part) :]
            self._await_hashes(but=0)
            self._place(file, partial, target, digest.hexdigest())
        # At its end, the stream gives its connection back.
        deque(chunks or (), 0)

    def _await_hashes(self, but: int) -> None:
        while len(self._hashing) > but:
            self._hashing.popleft().result()

    def _place(self, file: Listed, partial: str, target: str, sha256: str) -> None:
        if sha256 != file["sha256"]:
            os.unlink(partial)
            raise RiftmeshError(f"the download of {file['name']} has a wrong SHA-256, and was deleted; fetch it again")
        if file["executable"]:
            os.chmod(partial, os.stat(partial).st_mode | 0o100)
        if not self._force:
            # A file may have appeared during a long download.
            _is_there(file, self._folder, force=False)
        os.replace(partial, target)


def _is_there(file: Listed, folder: Path, force: bool) -> bool:
    """True if the folder has a listed file already. Without `force`, anything else of its name is an error."""
    name = file["name"]
    if name.startswith("/") or ".." in name.split("/"):
        raise RiftmeshError(f"the file name {name!r} leaves its folder")
    if not os.path.lexists(os.path.join(folder, name)):
        return False
    target = folder / name
    if "link" in file:
        is_same = target.is_symlink() and os.readlink(target) == file["link"]
    elif file.get("folder"):
        is_same = target.is_dir()
    else:
        is_same = target.is_file() and target.stat().st_size == file["bytes"] and _digest(target) == file["sha256"]
    if not (is_same or force):
        raise InTheWay(f"{target} exists, with other contents; give another folder, or `force=True`")
    return bool(is_same)


def _digest(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
