"""Holds the workers of `riftmesh up` to a part of a core each, so that one machine can stand in for many slow ones."""

import contextlib
import os
import signal
import time
from pathlib import Path

from learning_run import children, processor_seconds

# An idle worker saves up its share of at most this time.
SAVED_SECONDS = 1.0


class Throttle:
    """Stops a worker's jobs while the worker and they are ahead of their share. The worker itself keeps running, so it
    stays a member of the cluster."""

    def __init__(self, up: int, share: float) -> None:
        self.up, self.share = up, share
        self.polled = time.monotonic()
        self.used: dict[int, float] = {}
        self.allowed: dict[int, float] = {}

    def poll(self) -> None:
        now = time.monotonic()
        earned, self.polled = self.share * (now - self.polled), now
        for worker in filter(is_worker, children(self.up)):
            # A job that ends between two readings of /proc is missing from the sum for a moment.
            used = self.used[worker] = max(self.used.get(worker, 0), processor_seconds(worker))
            self.allowed[worker] = min(self.allowed.get(worker, 0) + earned, used + self.share * SAVED_SECONDS)
            signal_jobs(worker, signal.SIGSTOP if used > self.allowed[worker] else signal.SIGCONT)

    def release(self) -> None:
        """Lets the jobs run again, because a stopped one cannot end when `up` does."""
        for worker in filter(is_worker, children(self.up)):
            signal_jobs(worker, signal.SIGCONT)


def is_worker(pid: int) -> bool:
    with contextlib.suppress(OSError):  # The process has ended.
        return "--role\0worker\0" in Path(f"/proc/{pid}/cmdline").read_text()
    return False


def signal_jobs(worker: int, number: signal.Signals) -> None:
    for job in children(worker):
        with contextlib.suppress(ProcessLookupError):
            os.kill(job, number)
