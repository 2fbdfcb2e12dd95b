"""The folder that an executor sends with its calls, as it is when each is submitted."""

import hashlib
import json
import os
import subprocess
import threading
import time
import warnings
from pathlib import PurePosixPath
from typing import Any, NamedTuple

from ._binary import binary
from ._folders import EmptyFolder, Entry, Link
from ._http import Transport
from ._json import encode
from ._uploads import SETTLED_SECONDS, Remembered, upload
from .errors import RiftmeshError

CHANGES_BEFORE_WARNING = 10


class Snapshot(NamedTuple):
    """An uploaded state of the folder."""

    input: dict[str, Any]
    digest: str


def _stamp(path: str) -> tuple[int, int] | None:
    try:
        found = os.stat(path)
    except OSError:
        return None
    return found.st_ino, found.st_ctime_ns


class Project:
    """Uploads a folder again whenever it has changed."""

    def __init__(self, folder: str, transport: Transport, tenant: str | None) -> None:
        self._folder, self._transport, self._tenant = folder, transport, tenant
        self._lock = threading.Lock()
        self._uploaded: Remembered = {}
        self._latest: Snapshot | None = None
        # The files and folders whose stamps would show a change since.
        self._stamps: dict[str, tuple[int, int] | None] = {}
        self._is_settled = False
        # The number of snapshots in a row that differed from the one before.
        self._changes = 0

    def snapshot(self) -> Snapshot:
        with self._lock:
            if self._latest and self._is_settled and not self._changed():
                return self._latest
            changed, before = self._changed(), self._latest
            try:
                taken = self._take()
            except FileNotFoundError:
                # An editor's or a program's temporary file has gone since the listing.
                taken = self._take()
            self._changes = self._changes + 1 if taken != before else 0
            if self._changes == CHANGES_BEFORE_WARNING:
                names = ", ".join(filter(os.path.isfile, changed)) or self._folder
                why = "so each call sends it and starts a new process; if it is a log, name it in .gitignore"
                warnings.warn(f"{names} keeps changing, {why}", stacklevel=4)
            return taken

    def send_again(self) -> None:
        """Uploads all pieces, because the cluster may no longer keep them."""
        with self._lock:
            self._uploaded = {}
            self._take()

    def _changed(self) -> list[str]:
        return [path for path, stamp in self._stamps.items() if _stamp(path) != stamp]

    def _take(self) -> Snapshot:
        settled = time.time_ns() - int(SETTLED_SECONDS * 1e9)
        entries = self._list()
        names = {str(part) for name in entries for part in (name, *PurePosixPath(name).parents)} | {"."}
        stamps = {path: _stamp(path) for path in (os.path.join(self._folder, name) for name in names)}
        sent = upload(self._transport, self._tenant, sorted(entries.items()), self._uploaded)
        self._latest, self._stamps = Snapshot(sent, hashlib.sha256(encode(sent)).hexdigest()), stamps
        # The clock of files is coarse, so a second change right after the first might not show.
        self._is_settled = all(stamp is None or stamp[1] < settled for stamp in stamps.values())
        return self._latest

    def _list(self) -> dict[str, Entry]:
        command = [binary(), "run", "--list", f"--folder={self._folder}", "--json"]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True)
        if done.returncode != 0:
            raise RiftmeshError(f"cannot list {self._folder}: {done.stderr.decode(errors='replace').strip()}")
        listed = json.loads(done.stdout)
        links = {name: Link(target) for name, target in listed["links"].items()}
        return {**listed["files"], **links, **{name: EmptyFolder() for name in listed["folders"]}}
