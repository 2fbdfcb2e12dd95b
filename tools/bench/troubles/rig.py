"""A cluster on loopback with a mock webhook, and optionally a Prometheus that watches it."""

import json
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parent.parent))

from local_http import OPENER

SECRET = "s3cret-of-the-hook"
GAME = '{"do":"selfplay","beginner":"heuristic","seed":7,"games":1,"simulations":2,"shape":"tiny"}'


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return f"127.0.0.1:{probe.getsockname()[1]}"


def get(address: str, path: str) -> Any:
    with OPENER.open(f"http://{address}{path}", timeout=10) as answer:
        return json.load(answer)


def wait(what: str, holds: Callable[[], object], seconds: float = 240) -> None:
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        with suppress(OSError):
            if holds():
                return
        time.sleep(1)
    raise TimeoutError(f"{what}: not within {seconds} s")


def compile_faults(folder: Path) -> Path:
    library, source = folder / "faults.so", Path(__file__).with_name("faults.c")
    subprocess.run(["cc", "-shared", "-fPIC", "-O1", "-o", library, source], check=True)
    return library


class Rig:
    """Owns the processes of one trouble. Commands go to the voter v1."""

    def __init__(self, binary: Path, faults: Path, folder: Path) -> None:
        self.binary, self.faults, self.folder = binary, faults, folder
        self.credential = ["--credential", str(folder / "credential")]
        self.voters: dict[str, str] = {}
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.closed = threading.Event()
        self.notified: list[dict[str, Any]] = []
        notified = self.notified

        class Webhook(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                notified.extend(json.loads(self.rfile.read(int(self.headers["content-length"])))["firing"])
                self.send_response_only(204)
                self.end_headers()

        self.webhook = HTTPServer(("127.0.0.1", 0), Webhook)
        threading.Thread(target=self.webhook.serve_forever, daemon=True).start()

    def fault(self, node: str, name: str, value: int = 1) -> None:
        (self.folder / node).mkdir(exist_ok=True)
        (self.folder / node / name).write_text(str(value))

    def spawn(self, name: str, command: Sequence[str | Path]) -> subprocess.Popen[bytes]:
        home = self.folder / name
        (home / "data").mkdir(parents=True, exist_ok=True)
        env = {
            **os.environ,
            "LD_PRELOAD": str(self.faults),
            "FAULTS": str(home),
            "RIFTMESH_LOG": "info,openraft=warn,ureq=trace",
        }
        with (home / "log").open("ab") as log:
            self.processes[name] = subprocess.Popen(command, cwd=home, env=env, stdout=log, stderr=log)
        return self.processes[name]

    def node(self, name: str, options: Sequence[str], wrapper: Sequence[str] = ()) -> None:
        address, seeds = self.voters.get(name) or free_address(), ",".join(self.voters.values())
        line = f"node run --dir data --preset smoke --name {name} --listen {address} --http {address} --seeds {seeds}"
        self.spawn(name, [*wrapper, self.binary, *line.split(), *options])

    def start(self, voters: int = 1, workers: int = 1) -> None:
        """Starts a cluster that does not learn, and in which standing still takes seconds instead of minutes."""
        self.spawn("authority", [self.binary, "cluster", "create", "--out", self.credential[1]]).wait()
        self.voters = {f"v{n + 1}": free_address() for n in range(voters)}
        for name in self.voters:
            self.node(name, [*self.credential, "--bootstrap-expect", str(voters)])
        wait("the list of configurations", lambda: self.ask("status")["progress"])
        self.run("config set learning.hex8_2p.state removed")
        self.run("config set health.stalled-after 30s")
        self.run("config set notify.webhook @-", f"http://127.0.0.1:{self.webhook.server_port}/{SECRET}")
        for n in range(workers):
            self.worker(f"w{n + 1}")

    def worker(self, name: str, options: str = "", wrapper: Sequence[str] = ()) -> None:
        self.node(name, [*self.credential, "--role", "worker", "--slots", "1", *options.split()], wrapper)
        wait(name, lambda: any(one["name"] == name and one["session"] for one in self.ask("members")))

    def run(self, line: str, stdin: str = "") -> str:
        """Runs a command, again if a busy machine made it time out."""
        command = [str(self.binary), *line.split(), "--addr", self.voters["v1"]]
        for _ in range(5):
            done = subprocess.run(command, input=stdin, text=True, capture_output=True, check=False)
            if done.returncode not in (3, 4):
                break
        if done.returncode:
            raise RuntimeError(f"{line}: {done.stderr}")
        return done.stdout

    def ask(self, route: str) -> Any:
        return get(self.voters["v1"], f"/v1/{route}")["answer"]

    def submit(self, options: str = "", jobs: int = 1) -> None:
        for _ in range(jobs):
            self.run(f"job submit --configuration hex8_2p --payload {GAME} {options}")

    def repeat(self, seconds: float, act: Callable[[], object]) -> None:
        def loop() -> None:
            while not self.closed.wait(seconds):
                with suppress(RuntimeError):
                    act()

        threading.Thread(target=loop, daemon=True).start()

    def freeze(self, name: str, seconds: float) -> None:
        self.processes[name].send_signal(signal.SIGSTOP)
        time.sleep(seconds)
        self.processes[name].send_signal(signal.SIGCONT)

    def prometheus(self, program: Path, rules: Path) -> str:
        """Starts a Prometheus that scrapes the voters, and returns its address."""
        address, path = free_address(), self.folder / "prometheus.yml"
        scrape = {"job_name": "riftmesh", "static_configs": [{"targets": list(self.voters.values())}]}
        every = {"scrape_interval": "2s", "evaluation_interval": "2s"}
        path.write_text(json.dumps({"global": every, "rule_files": [str(rules)], "scrape_configs": [scrape]}))
        # Debian's build would store its data in /var/lib, together with every other instance.
        options = [f"--config.file={path}", "--storage.tsdb.path=tsdb", f"--web.listen-address={address}"]
        self.spawn("prometheus", [program, *options])
        return address

    def close(self) -> None:
        self.closed.set()
        for process in self.processes.values():
            process.kill()
            process.wait()
        self.webhook.shutdown()

    def leaks(self) -> list[Path]:
        """Returns the logs and data files that hold the webhook's address."""
        return [path for path in self.folder.rglob("*") if path.is_file() and SECRET.encode() in path.read_bytes()]
