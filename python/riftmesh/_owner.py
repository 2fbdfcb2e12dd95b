"""Finds the key that a node of this machine has made for its owner, as `cluster/api/src/owner_key.rs` writes it."""

import ipaddress
import os
import stat
import sys
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

SERVICE_FOLDERS = ["/run/riftmesh", "/var/lib/riftmesh/.local/state/riftmesh/keys"]


class OwnerKey(NamedTuple):
    """A key, and the one IP address that it may be sent to."""

    host: str
    key: str


def _folders() -> list[str]:
    folders, temporary = [], f"/var/tmp/riftmesh-keys-{os.geteuid()}"
    with suppress(OSError):
        found = os.lstat(temporary)
        if stat.S_ISDIR(found.st_mode) and found.st_uid == os.geteuid():
            folders.append(temporary)
    states = (os.environ.get("XDG_STATE_HOME", ""), os.path.expanduser("~/.local/state"))
    folders += [f"{state}/riftmesh/keys" for state in states if os.path.isabs(state)][:1]
    return folders + SERVICE_FOLDERS


def _hosts(host: str) -> list[str]:
    # Another account can listen on the loopback address that the node does not use, so a name is never dialled.
    if host == "localhost":
        return ["127.0.0.1", "::1"]
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return []
    plain = str(getattr(address, "ipv4_mapped", None) or address)
    return [{"0.0.0.0": "127.0.0.1", "::": "::1"}.get(plain, plain)]


def _machine() -> str:
    boot, network = "", 0
    with suppress(OSError):
        boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    with suppress(OSError):
        network = os.stat("/proc/thread-self/ns/net").st_ino
    return f"{network}-{boot}"


def _read_live(path: Path) -> str | None:
    """A running node keeps its file locked."""
    import fcntl

    with suppress(OSError), path.open() as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except OSError:
            return file.read().strip()
    return None


def find(host: str, port: int) -> OwnerKey | None:
    """Returns the key of the node that listens there, if this user may read it. It works until that node stops."""
    if sys.platform == "win32":
        return None
    for address in _hosts(host):
        name = f"{address}-{port}-{_machine()}"
        for folder in _folders():
            if key := _read_live(Path(folder, name)):
                return OwnerKey(address, key)
    return None
