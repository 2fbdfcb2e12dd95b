"""Many runs of one task, whose results come as a stream."""

import sys
import time
from collections import deque
from collections.abc import Iterator
from concurrent.futures import Future
from pathlib import Path
from typing import Any

from ._json import readable, with_arrays
from ._threads import Crew
from ._uploads import PathLike
from .errors import RiftmeshError, TaskError, Unavailable
from .job import Job, Remote, Watcher

# The longest wait for results, after which the progress line is drawn again.
WAIT_SECONDS = 2.0
FETCHES_AT_ONCE = 4


def is_watched() -> bool:
    """True in a terminal or a notebook."""
    return "ipykernel" in sys.modules or (sys.stderr is not None and sys.stderr.isatty())


class _Progress:
    """One line on stderr with the count and the time left."""

    def __init__(self, name: str, is_shown: bool | None) -> None:
        self._name = name
        self._is_shown = is_watched() if is_shown is None else is_shown
        self._first: tuple[float, int] | None = None
        self._drawn, self._width = 0.0, 0

    def show(self, counts: dict[str, int]) -> None:
        now, ended = time.monotonic(), counts["completed"] + counts["failed"]
        began, before = self._first = self._first or (now, ended)
        if not self._is_shown or now - self._drawn < 0.1:
            return
        line = f"{self._name}: {ended:,} of {counts['count']:,}"
        if counts["failed"]:
            line += f", {counts['failed']:,} failed"
        if ended > before:
            minutes, seconds = divmod(round((counts["count"] - ended) * (now - began) / (ended - before)), 60)
            line += f", {minutes}:{seconds:02} left"
        print(f"\r{line:{self._width}}", end="", file=sys.stderr, flush=True)
        self._drawn, self._width = now, len(line)

    def clear(self) -> None:
        if self._width:
            print(f"\r{'':{self._width}}\r", end="", file=sys.stderr, flush=True)


class Array(Remote):
    """A submitted array. Iterating over it yields each member's result once, and can be repeated."""

    def __init__(
        self,
        watcher: Watcher,
        record: dict[str, Any],
        ordered: bool = True,
        return_exceptions: bool = False,
        progress: bool | None = None,
    ) -> None:
        super().__init__(watcher.transport, record["id"])
        self._watcher, self._task, self._count = watcher, record["task"], int(record["array"]["count"])
        self._ordered, self._return_exceptions, self._progress = ordered, return_exceptions, progress

    def __repr__(self) -> str:
        return f"<Array {self} of {self._count:,} {self._task}>"

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[Any]:
        return (value for _, value in self.items())

    def items(self) -> Iterator[tuple[int, Any]]:
        """Yields the index and the result of each member."""
        ended = self._endings()
        for member in _in_order(ended) if self._ordered else ended:
            index = member["index"]
            try:
                if member["status"] != "completed":
                    raise TaskError(f"{self}.{index}", member["error"])
                if member.get("result_in_file") is False:
                    value = with_arrays(readable(member.get("result")))
                else:
                    value = Remote(self._transport, self.id, index)._value(member)
            except RiftmeshError as error:
                if isinstance(error, Unavailable) or not self._return_exceptions:
                    raise
                value = error
            yield index, value

    def member(self, index: int) -> Job:
        """Returns one member as a job of its own."""
        return Job(self._watcher, self._transport.get(self._path, {"index": index}))

    def fetch(self, out: PathLike = ".", *, force: bool = False) -> list[Path]:
        """Downloads the output files of each member as it ends, into a subfolder that is named by its index.

        If a member has failed, it raises that error at the end, unless the array returns its exceptions.
        Only with `force` does it replace files that have other contents.
        """
        paths, failure = [], None
        crew, fetching = Crew(FETCHES_AT_ONCE), deque[Future[list[Path]]]()
        for member in self._endings():
            if member["status"] != "completed":
                failure = failure or TaskError(f"{self}.{member['index']}", member["error"])
            if member.get("has_files"):
                folder = Path(out).expanduser() / str(member["index"])
                remote = Remote(self._transport, self.id, member["index"])
                if len(fetching) == FETCHES_AT_ONCE:
                    paths += fetching.popleft().result()
                fetching.append(crew.submit(remote._download, folder, force))
        for fetched in fetching:
            paths += fetched.result()
        if failure and not self._return_exceptions:
            raise failure
        return paths

    def cancel(self) -> None:
        """Stops the members that run, and starts no more."""
        self._change("cancel")

    def retry(self) -> None:
        """Runs the members again that have failed or never ran. The array must have ended."""
        self._change("retry")

    def _endings(self) -> Iterator[dict[str, Any]]:
        seen, cursor, cause, is_first = bytearray(self._count), 0, "", True
        progress = _Progress(f"{self._task} {self}", self._progress)
        try:
            while True:
                page = self._transport.get(f"{self._path}/results", {"cursor": cursor}, WAIT_SECONDS)
                if is_first and not page["ended"] and page["array"]["queued"] == self._count:
                    self._warn_unless_offered(self._task)
                is_first = False
                progress.show(page["array"])
                for member in page["results"]:
                    if not seen[member["index"]]:
                        seen[member["index"]] = True
                        if not cause and member["status"] != "completed":
                            cause = f"{self}.{member['index']} failed first:\n{member['error'].rstrip()}\n"
                        yield member
                if page["ended"]:
                    break
                cursor = page["cursor"]
        except KeyboardInterrupt as interrupt:
            attach, stop = f'cluster.array("{self}")', f"riftmesh job cancel {self}"
            interrupt.add_note(f"{self} runs on; `{attach}` attaches to it again, and `{stop}` stops it")
            raise
        finally:
            progress.clear()
        if 0 in seen:
            error = f"{cause}it has not run, because the array ended: {self.info()['note']}"
            yield from ({"index": n, "status": "error", "error": error} for n, has in enumerate(seen) if not has)


def _in_order(members: Iterator[dict[str, Any]]) -> Iterator[dict[str, Any]]:
    early, following = {}, 0
    for member in members:
        early[member["index"]] = member
        while following in early:
            yield early.pop(following)
            following += 1
