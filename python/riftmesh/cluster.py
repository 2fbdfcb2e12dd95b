"""The client of a cluster."""

import os
import subprocess
import tempfile
import uuid
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Executor
from pathlib import Path
from typing import Any, Self, Unpack
from urllib.parse import quote

from ._binary import binary
from ._calls import Dispatcher
from ._http import Transport
from ._json import Encoded, encode
from ._options import Options, submission
from ._process import PerProcess
from ._uploads import Files, PathLike, named, send_items, upload
from .array import Array
from .errors import RiftmeshError
from .job import Job, Watcher


class Cluster:
    """Submits jobs and reads their results. Threads may share it.

    `url` names one or several voters, or a login as `@NAME`. `key` is an API key or `@FILE`, and `ca` the file of the
    cluster's authority. They default to RIFTMESH_ADDR, RIFTMESH_KEY and RIFTMESH_CA, then to what `riftmesh login` has
    saved, then to this machine. A request is repeated at other nodes for `patience` seconds.
    """

    def __init__(
        self,
        url: str | Sequence[str] | None = None,
        key: str | None = None,
        *,
        ca: PathLike | None = None,
        patience: float = 60,
    ) -> None:
        self._transport = Transport(url, key, ca, patience)
        self._watcher = watcher = Watcher(self._transport)
        self._dispatcher = PerProcess(lambda: Dispatcher(watcher))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def url(self) -> str:
        """The nodes' addresses, as `--addr` takes them."""
        return ",".join(node.address for node in self._transport.nodes)

    def close(self) -> None:
        """Closes the connections, and fails the futures that are open. Their jobs run on."""
        self._dispatcher.get().close()
        self._watcher.close()
        self._transport.close()

    def submit(self, task: str, params: object = None, *, files: Files = (), **options: Unpack[Options]) -> Job:
        """Submits one job. `files` go to its input folder."""
        return Job(self._watcher, self._submit(self._text(task, params, options), files))

    def map(
        self,
        task: str,
        items: Iterable[Any],
        params: object = None,
        *,
        files: Files = (),
        item_files: Callable[[Any], Files] | None = None,
        ordered: bool = True,
        return_exceptions: bool = False,
        progress: bool | None = None,
        max_fails: int | None = None,
        member_events: bool = False,
        **options: Unpack[Options],
    ) -> Array:
        """Submits an array with one member for each item, and returns its results as they are asked for.

        All members get `params` and `files`, and each gets `item_files(item)`. With a `name`, the same call in a later
        run attaches to the same array.
        """
        text, tenant = self._text(task, params, options), options.get("tenant")
        text |= {"max_fails": max_fails, "member_events": member_events}
        if item_files is not None:
            items = list(items)
            own = ((f"{n}/{name}", file) for n, item in enumerate(items) for name, file in named(item_files(item)))
            text["item_files"] = upload(self._transport, tenant, own)
        record = self._submit(text | send_items(self._transport, tenant, items), files)
        return Array(self._watcher, record, ordered, return_exceptions, progress)

    def job(self, id: str) -> Job:
        """Returns a job that was submitted earlier, such as "j42", or a member, such as "j42.7"."""
        job, _, index = id.partition(".")
        return Job(self._watcher, self._transport.get(f"/v1/tasks/{quote(job, safe='')}", {"index": index or None}))

    def array(self, id: str, *, ordered: bool = True, return_exceptions: bool = False) -> Array:
        """Returns an array that was submitted earlier."""
        record = self._transport.get(f"/v1/tasks/{quote(id, safe='')}")
        if record["array"] is None:
            raise RiftmeshError(f"{id} is a single job; use `job`")
        return Array(self._watcher, record, ordered, return_exceptions)

    def jobs(self, task: str | None = None, status: str | None = None, limit: int = 100) -> list[dict[str, Any]]:
        """Returns the records of the newest jobs and arrays. One with `result_in_file` has no `result`; ask its job."""
        records = self._transport.get("/v1/tasks", {"task": task, "status": status, "limit": limit})["jobs"]
        for record in records:
            if record.get("result_in_file"):
                del record["result"]
        return list(records)

    def offers(self) -> dict[str, int]:
        """Returns the slots that workers offer for each task."""
        return {offer["task"]: offer["slots"] for offer in self._transport.get("/v1/tasks/offers")}

    def executor(
        self, *, folder: PathLike | None = None, logs: bool | None = None, **options: Unpack[Options]
    ) -> Executor:
        """Returns an executor for plain functions. Workers must offer the task `python`.

        The functions run in a copy of `folder`, less what .gitignore names, and can import from it. With `logs`, what
        a call has printed is printed here when it ends. That is the default in a terminal or a notebook.
        """
        from .executor import FunctionExecutor

        return FunctionExecutor(self, options, folder, logs)

    def status(self) -> dict[str, Any]:
        """Returns what `riftmesh status` shows."""
        return dict(self._transport.get("/v1/status"))

    def ratings(self, configuration: str) -> list[dict[str, Any]]:
        """Returns the rated players of a configuration such as "hex8_2p", best first."""
        return list(self._transport.get(f"/v1/ratings/{quote(configuration, safe='')}")["players"])

    def games(self, configuration: str, rows: int = 10_000) -> dict[str, Any]:
        """Returns the newest games as numpy arrays. The binary replays them, so it must be installed here."""
        import numpy

        access = {"RIFTMESH_KEY": self._transport.key, "RIFTMESH_CA": os.fspath(self._transport.ca or "")}
        with tempfile.TemporaryDirectory() as folder:
            segments, archive = Path(folder, "games"), Path(folder, "games.npz")
            pull = ["pull", f"--rows={rows}", f"--out={segments}", f"--addr={self.url}", "--", configuration]
            for command in (pull, ["export", f"--out={archive}", str(segments)]):
                done = subprocess.run([binary(), "data", *command], env=os.environ | access, capture_output=True)
                if done.returncode != 0:
                    raise RiftmeshError(done.stderr.decode(errors="replace").strip())
            with numpy.load(archive, allow_pickle=False) as arrays:
                return dict(arrays)

    def _text(self, task: str, params: object, options: Options) -> dict[str, Any]:
        """Returns a submission without its files, which are uploaded only after all else has been checked."""
        if not isinstance(task, str):
            raise TypeError("a task is given by its name; `cluster.executor()` runs plain functions")
        # A name makes the request safe to repeat.
        name = options.get("name") or uuid.uuid4().hex
        return submission(options) | {"task": task, "params": Encoded(encode(params, "params")), "name": name}

    def _submit(self, text: dict[str, Any], files: Files) -> dict[str, Any]:
        if inputs := list(named(files)):
            text["input"] = upload(self._transport, text.get("tenant"), inputs)
        return dict(self._transport.post("/v1/tasks", text))
