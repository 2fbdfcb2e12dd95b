"""Finds the program `riftmesh`."""

import os
import shutil
from importlib import metadata

from .errors import RiftmeshError


def _from_wheel() -> str | None:
    """An environment that was not activated is not in PATH."""
    try:
        files = metadata.files("riftmesh") or []
    except metadata.PackageNotFoundError:
        return None
    return next((shutil.which(str(file.locate())) for file in files if file.name == "riftmesh"), None)


def binary() -> str:
    """Returns the path of the riftmesh program."""
    path = os.environ.get("RIFTMESH_BINARY") or _from_wheel() or shutil.which("riftmesh")
    if not path:
        raise RiftmeshError("the program `riftmesh` is not in PATH; install it, or name it in RIFTMESH_BINARY")
    return path
