"""Runs `riftmesh up` with one worker, and reads the processor time of each job process from /proc."""

import argparse
import contextlib
import json
import os
import re
import signal
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from local_http import OPENER

POLL_SECONDS = 0.05
TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")
PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")


@dataclass
class Charge:
    """Processor seconds that a job used since the previous poll."""

    job: str
    seconds: float


@dataclass
class Champion:
    """An exported champion, and the processor seconds that its configuration had used at its promotion."""

    configuration: str
    seconds: float
    folder: Path
    is_transferred: bool


def children(pid: int) -> list[int]:
    found: list[int] = []
    for file in Path(f"/proc/{pid}/task").glob("*/children"):
        with contextlib.suppress(OSError):  # The thread has ended.
            found += map(int, file.read_text().split())
    return found


def seconds_and_bytes(pid: int) -> tuple[float, int]:
    """Returns the processor time and the resident memory of a process."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return sum(map(int, fields[11:13])) / TICKS_PER_SECOND, int(fields[21]) * PAGE_BYTES


class Run:
    """A running cluster and the measurements so far."""

    def __init__(self, binary: str, folder: Path, address: str, pid: int) -> None:
        self.binary, self.folder, self.address, self.pid = binary, folder, address, pid
        self.began = time.monotonic()
        self.charges: list[Charge] = []
        self.champions: dict[str, Champion] = {}
        self.loads: list[float] = []
        self.configurations: dict[str, str] = {}
        self.total = 0.0
        self.worker = 0
        self.peak_bytes = 0
        self.jobs: dict[int, str] = {}
        self.counted: dict[int, float] = {}

    def elapsed(self) -> float:
        return time.monotonic() - self.began

    def get(self, path: str) -> Any:
        """Asks the first voter, and retries for a minute while there is no leader."""
        deadline = time.monotonic() + 60
        while True:
            try:
                with OPENER.open(f"http://{self.address}{path}", timeout=10) as response:
                    return json.load(response)["answer"]
            except OSError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.2)

    def command(self, *words: str) -> None:
        voter = self.get("/v1/leader")["address"]
        subprocess.run([self.binary, *words, "--addr", voter], check=True, stdout=subprocess.DEVNULL)

    def node(self, name: str) -> int:
        option = f"--name\0{name}\0"
        return next(pid for pid in children(self.pid) if option in Path(f"/proc/{pid}/cmdline").read_text())

    def kill_leader(self) -> None:
        os.kill(self.node(self.get("/v1/leader")["name"]), signal.SIGKILL)

    def measure(self, is_over: Callable[[], bool]) -> None:
        """Charges processor time to jobs and exports new champions, until `is_over`."""
        while not is_over():
            for _ in range(20):
                time.sleep(POLL_SECONDS)
                self.poll()
            self.loads.append(os.getloadavg()[0])
            self.export_champions()

    def poll(self) -> None:
        pids, resident = children(self.worker), 0
        self.counted = {pid: self.counted.get(pid, 0) for pid in pids}
        if 0 in self.counted.values():
            started = re.findall(r"job process started.* job=(j\d+) pid=(\d+)", (self.folder / "w1.log").read_text())
            self.jobs = {int(pid): job for job, pid in started}
        for pid in self.jobs.keys() & pids:
            with contextlib.suppress(OSError):  # The job has just ended.
                seconds, size = seconds_and_bytes(pid)
                resident += size
                if added := seconds - self.counted[pid]:
                    self.charges.append(Charge(self.jobs[pid], added))
                    self.counted[pid] = seconds
                    self.total += added
        self.peak_bytes = max(self.peak_bytes, resident)

    def used(self) -> dict[str, float]:
        """Returns each configuration's processor seconds so far."""
        used: dict[str, float] = {}
        for charge in self.charges:
            if charge.job not in self.configurations:
                self.configurations[charge.job] = self.get(f"/v1/jobs/{charge.job}")["spec"]["configuration"]
            name = self.configurations[charge.job]
            used[name] = used.get(name, 0) + charge.seconds
        return used

    def export_champions(self) -> None:
        for progress in self.get("/v1/progress"):
            if progress["champion"] and (model := progress["champion"]["model"]) not in self.champions:
                name, folder = progress["configuration"], self.folder / model[:12]
                self.command("model", "export", model, "--out", str(folder))
                is_transferred = progress["learning"]["transferred_from"] is not None
                self.champions[model] = Champion(name, self.used().get(name, 0), folder, is_transferred)

    def machine(self) -> dict[str, Any]:
        return {
            "cores": os.cpu_count(),
            "median_load": round(statistics.median(self.loads), 1),
            "cores_used_by_jobs": round(self.total / self.elapsed(), 2),
            "peak_megabytes_of_jobs": round(self.peak_bytes / 1e6),
        }


@contextlib.contextmanager
def running(words: list[str], log: Path) -> Iterator[int]:
    with open(log, "w") as file:
        process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
    try:
        yield process.pid
    finally:
        process.terminate()
        process.wait()


@contextlib.contextmanager
def cluster(options: argparse.Namespace, configurations: str, voters: int = 1) -> Iterator[Run]:
    """Starts a new cluster, with the rule for stalls switched off so that weights alone count."""
    folder, port = options.dir, options.port
    folder.mkdir(parents=True)
    first, own = f"127.0.0.1:{port}", f"127.0.0.1:{port + voters}"
    up = f"up --configuration {configurations} --voters {voters} --workers 0 --port {port} --seed {options.seed}"
    worker = f"node run --role worker --name w1 --seeds {first} --listen {own} --http {own}".split()
    worker += ["--slots", str(options.slots)]
    worker += ["--dir", str(folder / "w1"), "--credential", str(folder / "data/cluster.credential")]
    with running([options.binary, *up.split(), "--dir", str(folder / "data")], folder / "up.log") as pid:
        run = Run(options.binary, folder, first, pid)
        while not run.get("/v1/progress"):
            time.sleep(POLL_SECONDS)
        run.command("learn", "set", "all", "stall-after", "off")
        with running([options.worker_binary, *worker], folder / "w1.log") as run.worker:
            run.began = time.monotonic()
            yield run
