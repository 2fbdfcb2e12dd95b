"""Runs the benchmarks of `tools/bench` for a moment. No figure is judged.

`builtin.sh` has no short form. `.ci/tools` installs neither RabbitMQ nor Dask.
"""

import json
import os
import re

import pytest
from harness import ROOT, benchmark_result, program, run_benchmark
from nodes import BINARY, free_port

NETWORK = ROOT / "tools/bench/frozen/hex8_2p-5"
BENCH = BINARY.with_name("riftmesh-bench")

# For each script: its options, the programs that it needs, and a pattern of its last line.
SHORT_SCRIPTS = {
    "task_speed.py": ("--systems local voters pool --scale 0.02 --rounds 1", "", r"a file in and out, /s \| \d"),
    "inference.py": (
        "{bench} --core {core} --rounds 1 --configurations hex8_2p --shapes tiny",
        "",
        r"ratios \d",
    ),
    "levels.py": ("{binary} hex8_2p=heuristic --games 2 --levels 2", "", r"\| 2 \| \d"),
    "serving.py": (
        "{binary} {network} --port {port} --clients 1 --rounds 1 --seconds 1 --positions 100",
        "wrk",
        r"ratio \d",
    ),
}


@pytest.mark.parametrize("script", SHORT_SCRIPTS)
def test_a_script_prints_its_result(script, tmp_path):
    options, programs, result = SHORT_SCRIPTS[script]
    for name in programs.split():
        program(name)
    values = {"binary": BINARY, "bench": BENCH, "network": NETWORK, "port": free_port(4)}
    values["core"] = min(os.sched_getaffinity(0))
    assert re.search(result, benchmark_result(script, [word.format(**values) for word in options.split()], tmp_path))


@pytest.mark.parametrize(
    ("peer", "server"), [("nats", "nats-server"), ("rabbitmq", "rabbitmq-server"), ("etcd", "etcd")]
)
def test_a_peer_does_its_work(peer, server, tmp_path):
    program(server)
    done = run_benchmark([BENCH, peer, "--seconds=1", "--rounds=1", "--slots=16", "--callers=8"], tmp_path)
    assert done.returncode == 0, done.stderr
    turn = json.loads(done.stdout)
    assert turn["commits_per_second" if peer == "etcd" else "jobs"] > 0
