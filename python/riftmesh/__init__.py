"""Runs functions and programs as jobs of a riftmesh cluster.

cluster = riftmesh.Cluster("https://node-a:7443", key)
print(cluster.submit("resize", {"width": 800}, files=["photo.jpg"]).result())
"""

import importlib
from typing import TYPE_CHECKING

from .errors import InTheWay, Refused, RiftmeshError, TaskError, Unavailable
from .worker import Fatal, RunningJob, Stopping, current_job, task

if TYPE_CHECKING:
    from ._options import Options
    from .array import Array
    from .cluster import Cluster
    from .job import Job
    from .node import local
else:
    _CLIENT = {"Options": "_options", "Array": "array", "Cluster": "cluster", "Job": "job", "local": "node"}

    def __getattr__(name: str) -> object:
        """Imports the client at its first use, because that takes longer than all the rest of a task's start."""
        if name not in _CLIENT:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(importlib.import_module(f".{_CLIENT[name]}", __name__), name)

    def __dir__() -> list[str]:
        return [*globals(), *_CLIENT]


__all__ = [
    "Array",
    "Cluster",
    "Fatal",
    "InTheWay",
    "Job",
    "Options",
    "Refused",
    "RiftmeshError",
    "RunningJob",
    "Stopping",
    "TaskError",
    "Unavailable",
    "current_job",
    "local",
    "task",
]
