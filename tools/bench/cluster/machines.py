"""Real nodes in one folder, which a trial starts, stops and wipes."""

import itertools
import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parent.parent))

from local_http import OPENER

VOTERS = ("v1", "v2", "v3")


def shell(line: str) -> None:
    subprocess.run(line, shell=True, check=True)


def isolate() -> None:
    """Starts this program again in mount, network and PID namespaces of its own, unless it is in them."""
    if os.getpid() != 1:
        room = "unshare --mount --net --pid --fork --kill-child=SIGKILL --mount-proc --"
        os.execvp("unshare", [*room.split(), sys.executable, *sys.argv])
    shell("ip link set lo up && mount -t tmpfs none /run")


def wait(what: str, holds: Callable[[], object], seconds: float = 300) -> float:
    """Returns the seconds until `holds` is true. A node that does not answer counts as false."""
    begin = time.monotonic()
    while time.monotonic() < begin + seconds:
        with suppress(OSError):
            if holds():
                return time.monotonic() - begin
        time.sleep(0.1)
    raise TimeoutError(f"{what}: not within {seconds} s")


@dataclass
class Machine:
    home: Path
    address: str
    http: str
    command: list[str]
    process: subprocess.Popen[bytes] | None = None

    @property
    def data(self) -> Path:
        return self.home / "data"

    def start(self) -> None:
        with (self.home / "log").open("ab") as log:
            self.process = subprocess.Popen(self.command, cwd=self.home, stdout=log, stderr=log)

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def terminate(self) -> float:
        """Sends SIGTERM, and returns the seconds until the exit."""
        assert self.process
        begin = time.monotonic()
        self.process.terminate()
        assert self.process.wait(60) == 0
        return time.monotonic() - begin

    def wipe(self) -> None:
        self.kill()
        # A job that outlives its node for a moment may still write.
        while self.data.exists():
            shutil.rmtree(self.data, ignore_errors=True)

    def blob(self, name: str) -> Path:
        return self.data / "blobs" / name[:2] / name

    def blob_bytes(self) -> int:
        """Counts partial and damaged files too."""
        total = 0
        for folder, _, names in os.walk(self.data / "blobs"):
            for name in names:
                with suppress(FileNotFoundError):
                    total += os.stat(f"{folder}/{name}").st_size
        return total

    def memory(self, field: str) -> int:
        assert self.process
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.split(f"{field}:")[1].split()[0]) * 1024

    def log(self) -> str:
        return (self.home / "log").read_text()


class Site:
    def __init__(self, binary: Path, folder: Path) -> None:
        self.binary, self.folder = binary, folder
        self.machines: dict[str, Machine] = {}
        self.ports = itertools.count(7700)
        self.seeds: list[str] = []
        self.asked = "v1"
        self.offline("cluster create --out credential")

    def __getitem__(self, name: str) -> Machine:
        return self.machines[name]

    def add(self, name: str, options: str, host: str = "127.0.0.1", wrapper: str = "") -> Machine:
        """Prepares a machine. The voters have to be added before any machine starts."""
        port = next(self.ports)
        (self.folder / name).mkdir(exist_ok=True)
        machine = Machine(self.folder / name, f"{host}:{port}", f"127.0.0.1:{port}", [])
        line = f"node run --dir data --name {name} --listen {machine.address} --http {machine.http} {options}"
        trust = [] if "--join" in options else ["--credential", str(self.folder / "credential")]
        machine.command = [*wrapper.split(), str(self.binary), *line.split(), *trust]
        self.machines[name] = machine
        return machine

    def start(self, name: str) -> Machine:
        machine = self[name]
        if "--seeds" not in machine.command:
            machine.command += ["--seeds", ",".join(self.seeds)]
        machine.start()
        return machine

    def found(self, voters: int = 3, options: str = "") -> None:
        """Starts voters, each in a zone of its own. Those that have been added already keep their options."""
        names = VOTERS[:voters]
        for name in names:
            if name not in self.machines:
                self.add(name, f"--zone zone-{name} {options}")
            self[name].command += ["--preset", "smoke", "--bootstrap-expect", str(voters)]
        self.seeds = [self[name].address for name in names]
        for name in names:
            self.start(name)
        wait("the stores", lambda: self.ask("files/risk")["copies_games"] and len(self.stores()) == voters)
        wait("the configuration", lambda: self.ask("status")["progress"])

    def worker(self, name: str, options: str = "--slots 1") -> Machine:
        self.add(name, f"--role worker {options}")
        return self.start(name)

    def offline(self, line: str) -> str:
        done = subprocess.run([self.binary, *line.split()], cwd=self.folder, capture_output=True, text=True)
        if done.returncode:
            raise OSError(f"{line}: {done.stdout}{done.stderr}")
        return done.stdout

    def run(self, line: str) -> str:
        return self.offline(f"{line} --addr {self[self.asked].http}")

    def ask(self, route: str) -> Any:
        with OPENER.open(f"http://{self[self.asked].http}/v1/{route}", timeout=10) as answer:
            return json.load(answer)["answer"]

    def stores(self) -> list[Any]:
        return [store for store in self.ask("files/risk")["stores"] if store["is_up"]]

    def games(self) -> list[str]:
        return [file["hash"] for file in self.ask("data/hex8_2p")]

    def networks(self) -> list[str]:
        """Returns the newest first."""
        return [model["entry"]["record"]["hash"] for model in self.ask("models")]

    def champion(self) -> str | None:
        return next((model["entry"]["record"]["hash"] for model in self.ask("models") if model["champion"]), None)

    def problems(self, code: str) -> list[Any]:
        return [problem for problem in self.ask("status")["problem_details"] if problem["code"] == code]

    def pause(self) -> None:
        self.run("learn pause hex8_2p")
        wait("the last jobs", lambda: not any(member["jobs"] for member in self.ask("members")))

    def close(self) -> None:
        for machine in self.machines.values():
            machine.kill()
