"""The folder that an executor sends with its calls, as it is when each is submitted."""

import hashlib
import json
import os
import subprocess
import threading
import time
from pathlib import PurePosixPath
from typing import Any, NamedTuple

from ._binary import binary
from ._folders import EmptyFolder, Entry, Link
from ._http import Transport
from ._json import encode
from ._uploads import SETTLED_SECONDS, Remembered, upload
from .errors import RiftmeshError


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
        # The latest snapshot, with the files and folders whose stamps would show a change since.
        self._latest: tuple[Snapshot, dict[str, tuple[int, int] | None]] | None = None

    def snapshot(self) -> Snapshot:
        with self._lock:
            if self._latest and all(_stamp(path) == stamp for path, stamp in self._latest[1].items()):
                return self._latest[0]
            settled = time.time_ns() - int(SETTLED_SECONDS * 1e9)
            entries = self._list()
            names = {str(part) for name in entries for part in (name, *PurePosixPath(name).parents)} | {"."}
            stamps = {path: _stamp(path) for path in (os.path.join(self._folder, name) for name in names)}
            sent = upload(self._transport, self._tenant, sorted(entries.items()), self._uploaded)
            taken = Snapshot(sent, hashlib.sha256(encode(sent)).hexdigest())
            # The clock of files is coarse, so a second change right after the first might not show.
            is_settled = all(stamp is None or stamp[1] < settled for stamp in stamps.values())
            self._latest = (taken, stamps) if is_settled else None
            return taken

    def send_again(self, lost: Snapshot) -> bool:
        """Uploads a snapshot that the cluster may no longer keep. Returns False if the folder has changed since."""
        with self._lock:
            self._latest, self._uploaded = None, {}
        return self.snapshot().digest == lost.digest

    def _list(self) -> dict[str, Entry]:
        command = [binary(), "run", "--list", f"--folder={self._folder}", "--json"]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True)
        if done.returncode != 0:
            raise RiftmeshError(f"cannot list {self._folder}: {done.stderr.decode(errors='replace').strip()}")
        listed = json.loads(done.stdout)
        links = {name: Link(target) for name, target in listed["links"].items()}
        return {**listed["files"], **links, **{name: EmptyFolder() for name in listed["folders"]}}
