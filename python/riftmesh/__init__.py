"""Runs functions and programs as jobs of a riftmesh cluster.

cluster = riftmesh.Cluster("https://node-a:7443", key)
print(cluster.submit("resize", {"width": 800}, files=["photo.jpg"]).result())
"""

from ._options import Options
from .array import Array
from .cluster import Cluster
from .errors import InTheWay, Refused, RiftmeshError, TaskError, Unavailable
from .job import Job
from .node import local
from .worker import Fatal, RunningJob, Stopping, current_job, task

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
