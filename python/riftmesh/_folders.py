"""Folders with their links and empty folders. `cluster/tasks/src/folder/listing.rs` has the same rules."""

import os
import stat
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

from .errors import InTheWay, Refused, RiftmeshError


@dataclass(frozen=True)
class Link:
    """A link that stays inside its folder."""

    target: str


class EmptyFolder:
    """A folder that no other name implies."""


# Text is the path of a file, and bytes are its contents.
Entry = str | bytes | Link | EmptyFolder


def stays_inside(name: str, target: str) -> bool:
    """A target may go up only at its start. There it passes real folders, so no chain of such links leaves the top."""
    parts = [] if target == "." else target.split("/")
    up = next((n for n, part in enumerate(parts) if part != ".."), len(parts))
    return up <= name.count("/") and not {"", ".", ".."} & set(parts[up:])


def entries(name: str, path: str) -> Iterator[tuple[str, Entry]]:
    """Yields a file, or all in a folder in a fixed order. A link that leaves it stands for what it leads to."""
    prefix = str(PurePosixPath(name))
    return _visit("" if prefix == "." else prefix, os.path.realpath(path), "")


def _visit(prefix: str, top: str, own: str) -> Iterator[tuple[str, Entry]]:
    place, whole = f"{top}/{own}" if own else top, f"{prefix}/{own}" if prefix and own else prefix or own
    if stat.S_ISLNK(mode := os.lstat(place).st_mode):
        if stays_inside(own, target := os.readlink(place)):
            yield whole, Link(target)
        elif (real := Path(os.path.realpath(place, strict=True))).is_relative_to(top):
            yield whole, Link(os.path.relpath(real, os.path.dirname(place)))
        elif Path(place).is_relative_to(real):
            raise Refused(f"{whole!r} is a link to a folder that contains it", 400)
        else:
            yield from entries(whole, str(real))
    elif stat.S_ISREG(mode):
        yield whole, place
    elif not stat.S_ISDIR(mode):
        raise Refused(f"{whole!r} is a FIFO, a socket or a device; only files, folders and links can be sent", 400)
    elif inner := sorted(os.listdir(place)):
        for part in inner:
            yield from _visit(prefix, top, f"{own}/{part}" if own else part)
    elif whole:
        yield whole, EmptyFolder()


def place_link(folder: Path, name: str, target: str) -> None:
    """Makes a link, in the place of any file of its name."""
    path = folder / name
    if not stays_inside(name, target):
        raise RiftmeshError(f"the link {name!r} leaves its folder")
    # From behind a link that is there already, the target would mean another place.
    if path.parent.resolve() != (folder.resolve() / name).parent:
        raise InTheWay(f"a link is on the way to {path}; give another folder")
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    path.symlink_to(target)
