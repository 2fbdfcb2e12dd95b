"""Runs each program of `cargo xtask bench` for a moment, so that none breaks unseen. No figure is judged."""

import json
import subprocess

import pytest
from harness import BINARY, program

SHORT_RUNS = {
    "playouts": "0.1 hex8_2p",
    "mesh_simulation": "10",
    "mesh_live": "handshakes blob",
    "voters": "--seconds 0.2 --rounds 1 --kills 1 --jobs 500 --commands 1000",
    "call_bench": "",
}


def figures(path, options, folder):
    done = subprocess.run([path, *options.split()], cwd=folder, capture_output=True, text=True, timeout=600)
    assert done.returncode == 0, done.stderr
    return [json.loads(line) for line in done.stdout.splitlines()]


@pytest.mark.parametrize("name", SHORT_RUNS)
def test_a_benchmark_prints_figures(name, tmp_path):
    assert figures(BINARY.parent / "examples" / name, SHORT_RUNS[name], tmp_path)


@pytest.mark.parametrize("peer", ["nats", "rabbitmq"])
def test_a_peer_of_the_queue_runs_jobs(peer, tmp_path):
    program(f"{peer}-server")
    [turn] = figures(BINARY.with_name("riftmesh-bench"), f"{peer} --seconds 1 --rounds 1 --slots 16", tmp_path)
    assert turn["jobs"] > 0
