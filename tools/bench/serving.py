#!/usr/bin/env python3
"""Measures `/v1/predict` and `/v1/move` of `riftmesh serve`, in turns with `onnx_server.py` on the same network.

    tools/bench/serving.py target/release/riftmesh runs/net

Needs wrk, numpy and onnxruntime. The positions come from random games. There are more of them than the server's cache
holds, and each run continues where the last one ended, so a request does not profit from an earlier one.
"""

import argparse
import http.client
import json
import random
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from pathlib import Path

WRK_SCRIPT = """
local requests, sent = {}, 0
function init(args)
  for body in io.lines(args[1]) do
    requests[#requests + 1] = wrk.format("POST", nil, {["Content-Type"] = "application/json"}, body)
  end
  sent = tonumber(args[2])
end
function request() sent = sent + 1; return requests[sent % #requests + 1] end
function done(run, latency)
  local failed = run.errors.status + run.errors.connect + run.errors.read + run.errors.timeout
  print(run.requests, run.duration, failed, latency:percentile(50), latency:percentile(99))
end
"""


@dataclass
class Target:
    """A route, a file with one request body per line, and the number of bodies sent so far."""

    name: str
    url: str
    bodies: Path
    sent: int = 0

    def measure(self, script: Path, clients: int, seconds: int) -> tuple[float, float, float]:
        """Returns the requests per second, and the median and 99th percentile of the latency in milliseconds."""
        load = ["-t1", f"-c{clients}", f"-d{seconds}s", "--timeout=30s"]
        output = run("wrk", *load, "-s", script, self.url, "--", self.bodies, str(self.sent))
        requests, micros, failed, median, high = map(int, output.splitlines()[-1].split())
        if failed:
            sys.exit(f"{failed} requests to {self.name} failed")
        self.sent += requests + clients
        return requests * 1e6 / micros, median / 1e3, high / 1e3


def run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def wait_for_port(port: int) -> None:
    for _ in range(600):
        with suppress(ConnectionRefusedError):
            socket.create_connection(("127.0.0.1", port)).close()
            return
        time.sleep(0.2)
    sys.exit(f"no server listens on port {port}")


def random_positions(port: int, configuration: str, count: int) -> list[str]:
    """Returns distinct positions with a choice, in random order."""
    chance = random.Random(1)
    found: set[str] = set()
    moves: list[str] = []
    with closing(http.client.HTTPConnection("127.0.0.1", port)) as server:
        while len(found) < count:
            body = json.dumps({"configuration": configuration, "moves": moves}).encode()
            server.request("POST", "/v1/board", body, {"Content-Type": "application/json"})
            board = json.load(server.getresponse())
            if len(board["choices"]) > 1:
                found.add(board["position"])
            moves = [*moves, chance.choice(board["choices"])["move"]] if board["choices"] else []
    return chance.sample(sorted(found), count)


def compare(targets: list[Target], script: Path, clients: int, rounds: int, seconds: int) -> None:
    runs = [[target.measure(script, clients, seconds) for target in targets] for _ in range(rounds)]
    for place, target in enumerate(targets):
        rate, median, high = (statistics.median(turn[place][figure] for turn in runs) for figure in range(3))
        print(f"{clients:3} clients  {target.name:8} {rate:7.0f}/s  median {median:7.2f} ms  p99 {high:7.2f} ms")
    ratios = sorted(ours[0] / peer[0] for ours, peer in runs)
    print(f"{'':13}ratio {statistics.median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f})", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("network", type=Path)
    parser.add_argument("--port", type=int, default=18_600, help="the first of two free ports")
    parser.add_argument("--clients", type=int, nargs="+", default=[1, 8, 64])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=3)
    parser.add_argument("--positions", type=int, default=50_000, help="fewer are answered from the cache")
    args = parser.parse_args()
    network = args.network.resolve()
    configuration = json.loads((network / "manifest").read_text())["configuration"]
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))

        def start(*command: str | Path) -> None:
            process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            stack.enter_context(process)
            stack.callback(process.kill)

        start(args.binary, "serve", network, "--listen", f"127.0.0.1:{args.port}")
        model, games, script = folder / "net.onnx", folder / "games.npz", folder / "wrk.lua"
        run(args.binary, "model", "export", network, "--format", "onnx", "--out", model)
        run(args.binary, "selfplay", configuration, "--model", network, "--games", "32", "--out", folder / "games")
        run(args.binary, "data", "export", folder / "games", "--out", games)
        start(sys.executable, Path(__file__).with_name("onnx_server.py"), model, games, str(args.port + 1))
        script.write_text(WRK_SCRIPT)
        wait_for_port(args.port)
        wait_for_port(args.port + 1)
        positions = random_positions(args.port, configuration, args.positions)
        for route, simulations in (("/v1/predict", 0), ("/v1/move", 16)):
            print(f"{route}, {simulations} simulations")
            ours = Target("riftmesh", f"http://127.0.0.1:{args.port}{route}", folder / "ours")
            peer = Target("onnx", f"http://127.0.0.1:{args.port + 1}{route}", folder / "peer")
            with ours.bodies.open("w") as our_bodies, peer.bodies.open("w") as peer_bodies:
                for row, text in enumerate(positions):
                    body = {"position": text, "simulations": simulations} if simulations else {"positions": [text]}
                    print(json.dumps(body), file=our_bodies)
                    print(json.dumps({"row": row, "simulations": simulations}), file=peer_bodies)
            for clients in args.clients:
                compare([ours, peer], script, clients, args.rounds, args.seconds)


if __name__ == "__main__":
    main()
