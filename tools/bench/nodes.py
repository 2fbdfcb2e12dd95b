"""Starts the real binary on loopback, and reads from it. `tests/interop` and the benchmarks share it."""

import json
import os
import random
import socket
import subprocess
import time
import urllib.request
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

from local_http import OPENER, ROOT

BINARY = Path(os.environ.get("RIFTMESH_BINARY", ROOT / "target/debug/riftmesh")).resolve()
TIMEOUT_SECONDS = 120

T = TypeVar("T")


def free_port(count: int = 1) -> int:
    """Returns the first of `count` consecutive ports that are free for TCP and UDP."""
    while True:
        # Below the range from which the kernel picks the ports of outgoing connections.
        first = random.randrange(10_000, 32_000)
        try:
            for port in range(first, first + count):
                for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                    with socket.socket(type=kind) as probe:
                        probe.bind(("127.0.0.1", port))
        except OSError:
            continue
        return first


def wait_for(what: str, poll: Callable[[], T | None], seconds: float = TIMEOUT_SECONDS) -> T:
    """Polls until the result is truthy. Connection and HTTP errors count as "not yet"."""
    deadline = time.monotonic() + seconds
    last: object = None
    while time.monotonic() < deadline:
        try:
            last = found = poll()
            if found:
                return found
        except OSError as error:
            last = error
        time.sleep(0.1)
    raise AssertionError(f"{what}: not within {seconds} s; last result: {last}")


def riftmesh(*args: str | Path) -> str:
    """Runs a command that must succeed, and returns its standard output."""
    done = subprocess.run([BINARY, *args], capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
    assert done.returncode == 0, f"riftmesh {args} exited with {done.returncode}: {done.stderr}"
    return done.stdout


@dataclass
class Server:
    """A process that answers HTTP at `address` and writes its output to `log`."""

    name: str
    address: str
    process: subprocess.Popen[bytes]
    log: Path

    @property
    def url(self) -> str:
        return f"http://{self.address}"

    def request(self, path: str, body: object = None) -> Any:
        """Sends a GET, or a POST if there is a body, and returns the JSON response."""
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, {"Content-Type": "application/json"})
        with OPENER.open(request, timeout=TIMEOUT_SECONDS) as response:
            return json.load(response)

    def ask(self, path: str) -> Any:
        """Returns a node's answer without its envelope."""
        return self.request(path)["answer"]

    def run(self, *args: str | Path) -> str:
        """Runs a command against this node."""
        return riftmesh(*args, "--addr", self.address)


def knows_leader(server: Server) -> bool:
    """A new cluster calls its leader by its id until the roster has its name."""
    leader = server.ask("/v1/leader")
    return bool(leader["confirmed"] and leader["name"] != leader["node"])


class Launcher:
    """Starts servers in one directory, and stops them all at the end."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.credential = directory / "cluster.credential"
        self.servers: list[Server] = []

    def start(self, name: str, address: str, *args: str | Path, program: Path = BINARY) -> Server:
        """Starts `riftmesh ARGS`, which is to listen at `address`, without waiting for it."""
        log = self.directory / f"{len(self.servers)}.log"
        with log.open("wb") as output:
            process = subprocess.Popen([program, *args], stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        self.servers.append(Server(name, address, process, log))
        return self.servers[-1]

    def node(self, name: str, seeds: list[Server], *options: str | Path) -> Server:
        """Starts a node with the credential: a voter, unless the options say `--role worker`."""
        return self._node(name, free_port(), [seed.address for seed in seeds], *options)

    def _node(self, name: str, port: int, seeds: list[str], *options: str | Path) -> Server:
        if not self.credential.exists():
            riftmesh("cluster", "create", "--out", self.credential)
        address = f"127.0.0.1:{port}"
        return self.start(
            name,
            address,
            *("node", "run", "--name", name, "--preset", "smoke", "--listen", address, "--http", address),
            *("--dir", self.directory / str(port), "--credential", self.credential),
            *("--seeds", ",".join(seeds) or address),
            *options,
        )

    def voters(self, count: int = 1, *options: str | Path) -> list[Server]:
        """Starts a cluster of voters v1, v2, ... that run no jobs, and waits until each knows the leader."""
        port = free_port(count)
        seeds = [f"127.0.0.1:{port + n}" for n in range(count)]
        options = ("--bootstrap-expect", str(count), *options)
        voters = [self._node(f"v{n + 1}", port + n, seeds, *options) for n in range(count)]
        wait_for("a leader", lambda: all(knows_leader(voter) for voter in voters))
        return voters

    def up(self, *options: str | Path) -> Server:
        """Starts `riftmesh up` with the smoke preset and waits for a leader. The address is that of v1."""
        port = free_port(8)
        place = ("--port", str(port), "--dir", str(self.directory / "up"))
        up = self.start("up", f"127.0.0.1:{port}", "up", "--preset", "smoke", "--slots", "1", *place, *options)
        wait_for("a leader", lambda: knows_leader(up))
        return up

    def close(self) -> None:
        """Stops every server and prints the end of its log, which pytest shows for failed tests."""
        for server in self.servers:
            server.process.terminate()
        for server in self.servers:
            try:
                server.process.wait(timeout=15)
            except subprocess.TimeoutExpired:
                server.process.kill()
                server.process.wait()
            print(f"--- {server.name}\n{server.log.read_text(errors='replace')[-2000:]}")
