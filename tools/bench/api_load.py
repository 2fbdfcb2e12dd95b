#!/usr/bin/env python3
"""Measures `/v1/status` over TLS with a key beside nginx, and a leader's heartbeats under slow clients.

    tools/bench/api_load.py target/release/riftmesh

Starts three voters and nginx on loopback, with the same certificate. Needs wrk, nginx and openssl on PATH. Exits with 1
if a request fails or the leader changes.
"""

import argparse
import asyncio
import http.client
import json
import random
import re
import resource
import shutil
import socket
import ssl
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

from local_http import owner_headers

T = TypeVar("T")
HOST = "127.0.0.1"
NGINX_CONFIG = """
# When root starts it, its workers would otherwise be a user who cannot read the folder.
user root;
daemon off; worker_processes 2; pid nginx.pid;
events {{}}
http {{
  access_log off; keepalive_requests 100000000; open_file_cache max=8; default_type application/json;
  client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
  server {{
    listen {host}:{port} ssl; ssl_protocols TLSv1.3; ssl_certificate cert.pem; ssl_certificate_key key.pem;
    location = /v1/status {{ alias status.json; }}
  }}
}}
"""


@dataclass
class Server:
    """An HTTPS listener on loopback, and the key to send."""

    port: int
    tls: ssl.SSLContext
    key: str

    def get(self, path: str) -> bytes:
        """Sends one request on a new connection."""
        with closing(http.client.HTTPSConnection(HOST, self.port, context=self.tls, timeout=10)) as connection:
            connection.request("GET", path, headers={"Authorization": f"Bearer {self.key}"})
            response = connection.getresponse()
            if response.status != 200:
                raise OSError(f"{path}: {response.status} {response.read()!r}")
            return response.read()


def raft_status(port: int) -> dict[str, Any]:
    """Reads a voter's status without a read barrier, which would send heartbeats of its own."""
    with closing(http.client.HTTPConnection(HOST, port, timeout=10)) as connection:
        connection.request("GET", "/v1/raft?read=stale", headers=owner_headers(f"http://{HOST}:{port}"))
        return dict(json.load(connection.getresponse())["answer"]["status"])


def free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server((HOST, 0))).getsockname()[1] for _ in range(count)]


def retry(attempt: Callable[[], T]) -> T:
    deadline = time.monotonic() + 60
    while True:
        try:
            return attempt()
        except (OSError, subprocess.CalledProcessError, StopIteration):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)


class Processes(ExitStack):
    """Runs programs in a temporary folder, and stops them on exit."""

    def __init__(self) -> None:
        super().__init__()
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory()))

    def run(self, program: str, line: str) -> str:
        command = [program, *line.split()]
        return subprocess.check_output(command, cwd=self.folder, text=True, stderr=subprocess.PIPE).strip()

    def start(self, program: str, line: str) -> None:
        process = subprocess.Popen([program, *line.split()], cwd=self.folder, stderr=subprocess.DEVNULL)
        self.callback(process.wait)
        self.callback(process.terminate)


def start_cluster(processes: Processes, binary: str) -> tuple[int, Server, str]:
    """Returns the leader's plain port, its HTTPS listener, and a key for the slow clients."""
    processes.run(binary, "cluster create --out credential")
    processes.run(
        "openssl",
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem "
        f"-subj /CN=bench -addext subjectAltName=IP:{HOST}",
    )
    ports = free_ports(6)
    apis = dict(zip(ports[:3], ports[3:], strict=True))
    seeds = ",".join(f"{HOST}:{port}" for port in apis)
    for port, api in apis.items():
        processes.start(
            binary,
            f"node run --dir {port} --name n{port} --credential credential --bootstrap-expect 3 --seeds {seeds} "
            f"--listen {HOST}:{port} --http {HOST}:{port} --api {HOST}:{api} "
            "--api-cert cert.pem --api-cert-key key.pem",
        )
    key = retry(lambda: processes.run(binary, f"key create --scope read --addr {seeds}"))
    slow_key = processes.run(binary, f"key create --scope submit --addr {seeds}")
    leader = retry(lambda: next(port for port in apis if raft_status(port)["role"] == "leader"))
    tls = ssl.create_default_context(cafile=processes.folder / "cert.pem")
    return leader, Server(apis[leader], tls, key), slow_key


def start_nginx(processes: Processes, leader: Server) -> Server:
    """Serves the bytes of the leader's status."""
    status = leader.get("/v1/status")
    nginx = Server(free_ports(1)[0], leader.tls, leader.key)
    (processes.folder / "status.json").write_bytes(status)
    (processes.folder / "nginx.conf").write_text(NGINX_CONFIG.format(host=HOST, port=nginx.port))
    processes.start("nginx", f"-p {processes.folder} -c nginx.conf -e stderr")
    if retry(lambda: nginx.get("/v1/status")) != status:
        sys.exit("nginx serves other bytes")
    print(f"the status has {len(status)} bytes")
    return nginx


def measure_reads(name: str, server: Server, path: str, seconds: int) -> None:
    command = ["wrk", "-t1", "-c64", f"-d{seconds}", "--latency", "-H", f"Authorization: Bearer {server.key}"]
    report = subprocess.check_output([*command, f"https://{HOST}:{server.port}{path}"], text=True)
    if "Non-2xx" in report or "Socket errors" in report or " 0 requests in" in report:
        sys.exit(f"requests failed:\n{report}")
    p50, p99, rate = re.findall(r"^\s*(?:50%|99%|Requests/sec:)\s+(\S+)", report, re.MULTILINE)
    print(f"{name:9}{path:23}{float(rate):8.0f} reads/s  p50 {p50:9} p99 {p99}")


async def slow_client(server: Server, key: str, kind: int, opened: list[int]) -> None:
    """Sends a byte a second of a TLS handshake, a header or a body. Reconnects a second after it is thrown out."""
    post = f"POST /v1/orders HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {key}\r\nContent-Type: application/json\r\n"
    start = ["\x16\x03\x01\x10\x00", "GET /v1/status HTTP/1.1\r\nX-Slow: ", f"{post}Content-Length: 9999\r\n\r\n"][kind]
    await asyncio.sleep(2 * random.random())
    while True:
        try:
            _, writer = await asyncio.open_connection(HOST, server.port, ssl=server.tls if kind else None)
            opened.append(kind)
            try:
                writer.write(start.encode())
                while not writer.is_closing():
                    writer.write(b"1")
                    await asyncio.sleep(1)
            finally:
                writer.transport.abort()
        except OSError:
            pass  # The server may close a connection at any point.
        await asyncio.sleep(1)


def observe(port: int, server: Server, seconds: int) -> str:
    """Samples the age of the leader's last quorum ack, and the latency of an ordinary client."""
    ages, latencies = [], []
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        time.sleep(random.uniform(0.1, 0.3))
        status = raft_status(port)
        if status["role"] != "leader" or not status["has_quorum"]:
            raise RuntimeError(f"the leader lost its quorum: {status}")
        ages.append(status["quorum_ack_age"])
        began = time.monotonic()
        server.get("/v1/status?read=stale")
        latencies.append(1000 * (time.monotonic() - began))
    return (
        f"  age of the last quorum ack: median {statistics.median(ages):.0f} ms, max {max(ages)} ms\n"
        f"  {len(latencies)} ordinary reads on new connections: median {statistics.median(latencies):.0f} ms, "
        f"max {max(latencies):.0f} ms"
    )


async def measure_slow_clients(port: int, server: Server, key: str, clients: int, seconds: int) -> None:
    opened: list[int] = []
    tasks = [asyncio.create_task(slow_client(server, key, number % 3, opened)) for number in range(clients)]
    deadline = time.monotonic() + 120
    while len(opened) < clients:
        if time.monotonic() > deadline:
            raise RuntimeError(f"only {len(opened)} slow clients connected; use a quieter machine")
        await asyncio.sleep(0.2)
    report = await asyncio.to_thread(observe, port, server, seconds)
    for task in tasks:
        task.cancel()
    print(f"{clients} slow clients, {len(opened)} connections, observed for {seconds} s\n{report}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--seconds", type=int, default=10, help="length of a run; slow clients get four times as long")
    parser.add_argument("--clients", type=int, default=1000, help="number of slow clients")
    args = parser.parse_args()
    binary = str(args.binary.resolve())
    if missing := [program for program in (binary, "wrk", "nginx", "openssl") if not shutil.which(program)]:
        sys.exit(f"not found: {', '.join(missing)}")
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    with Processes() as processes:
        port, leader, slow_key = start_cluster(processes, binary)
        term = raft_status(port)["term"]
        asyncio.run(measure_slow_clients(port, leader, slow_key, 0, args.seconds))
        asyncio.run(measure_slow_clients(port, leader, slow_key, args.clients, 4 * args.seconds))
        measure_reads("nginx", start_nginx(processes, leader), "/v1/status", args.seconds)
        for path in ("/v1/status", "/v1/status?read=stale", "/v1/whoami"):
            measure_reads("riftmesh", leader, path, args.seconds)
        if raft_status(port)["term"] != term:
            sys.exit("there was an election")
        print("no election")


if __name__ == "__main__":
    main()
