"""Reads the logins that `riftmesh login` has saved."""

import os
import tomllib
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from .errors import RiftmeshError

LOCAL_NODES = [f"127.0.0.1:{port}" for port in range(7700, 7704)]


def _saved() -> dict[str, Any]:
    settings = os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config")
    path = Path(settings, "riftmesh/logins.toml")
    try:
        return tomllib.loads(path.read_text("utf-8-sig")) if os.path.exists(path) else {}
    except (OSError, ValueError) as error:
        raise RiftmeshError(f"{path}: {error}; mend it, or delete it and log in again") from None


def resolve(url: str | Sequence[str] | None) -> tuple[Sequence[str], dict[str, Any]]:
    """Returns the addresses that `url` stands for, and the login that has them all, or an empty one."""
    try:
        saved = _saved()
    except RiftmeshError:
        # Addresses that were typed need no login.
        if not url or url[0] == "@":
            raise
        saved = {}
    logins = saved.get("clusters", {})
    url = url or f"@{saved.get('current', 'local')}"
    if url == "@local":
        url = LOCAL_NODES
    elif isinstance(url, str) and url.startswith("@"):
        if url[1:] not in logins:
            raise ValueError(f"there is no login `{url[1:]}`; `riftmesh login` lists them")
        url = logins[url[1:]]["addresses"]
    addresses = url.replace(",", " ").split() if isinstance(url, str) else list(url or ())
    covering = (login for login in logins.values() if set(addresses) <= set(login["addresses"]))
    return addresses, next(covering, {})
