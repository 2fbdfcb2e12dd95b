"""Runs the benchmarks for a moment: the crates' examples and the scripts of `tools/bench`. No figure is judged.

Left out are those without a short form: `plugs.py`, `builtin.sh`, `build_times.sh`, all trials but one, all troubles
but one, the peers of `task_speed.py`, and the example `rates`, which needs a build with burn.
"""

import json
import os
import re
import subprocess

import pytest
from harness import (
    BINARY,
    ROOT,
    benchmark_result,
    free_port,
    program,
    run_benchmark,
)

NETWORK = ROOT / "tools/bench/frozen/hex8_2p-5"
SHORT_RUNS = {
    "playouts": "0.1 hex8_2p",
    "mesh_simulation": "10",
    "mesh_live": "handshakes blob",
    "voters": "--seconds 0.2 --rounds 1 --kills 1 --jobs 500 --commands 1000",
    "call_bench": "",
    "soak": "2 hex8_2p",
}
# The examples that print text, with their options and a pattern of the last line.
SHORT_TEXT_RUNS = {
    "log_growth": ("6400", r"\d"),
    "questions": ("{binary} 1", r"\d"),
    "row_cost": ("", r"\| \d"),
}

# For each script: its options, the programs that it needs, and a pattern of its last line.
SHORT_SCRIPTS = {
    "api_load.py": ("{binary} --seconds 2 --clients 6", "wrk nginx openssl", "whoami|no election"),
    "cluster/task_speed.py": (
        "{binary} --systems riftmesh --count 100 --rounds 1",
        "unshare ip",
        "riftmesh: .* ms alone",
    ),
    "cluster/trials.py": ("{binary} million --size 100", "unshare ip", '"results": 100,'),
    "inference.py": (
        "{examples}/measured --core {core} --rounds 1 --configurations hex8_2p --shapes tiny",
        "",
        r"ratios \d",
    ),
    "levels.py": ("{binary} hex8_2p=heuristic --games 2 --levels 2", "", r"\| 2 \| \d"),
    "serving.py": (
        "{binary} {network} --port {port} --clients 1 --rounds 1 --seconds 1 --positions 100",
        "wrk",
        r"ratio \d",
    ),
    "shares.py": ("{binary} alone --dir run --seconds 1 --port {port}", "", '"result": "(alone|strength)"'),
    "troubles/run.py": ("{binary} --only voter-down --notify-after 1", "cc", '"notified": 1,'),
    "troubles/slow_disks.py": ("{binary} 1 --seconds 1", "cc", r" [1-9]\d* of \d+ writes confirmed"),
    "window.py": ("{binary} --port {port} --rows 1 --workers 1 --segments 1 --steps 5 --pairs 1", "", '"ratio"'),
    "window_memory.py": ("{binary} --rows 1000 --games 4 --steps 2", "", '"peak_megabytes"'),
}


def lines(path, options, folder):
    done = run_benchmark([path, *options.split()], folder)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


def figures(path, options, folder):
    return [json.loads(line) for line in lines(path, options, folder)]


@pytest.mark.parametrize("name", SHORT_RUNS)
def test_a_benchmark_prints_figures(name, tmp_path):
    assert figures(BINARY.parent / "examples" / name, SHORT_RUNS[name], tmp_path)


@pytest.mark.parametrize("name", SHORT_TEXT_RUNS)
def test_a_benchmark_prints_text(name, tmp_path):
    options, result = SHORT_TEXT_RUNS[name]
    assert re.search(result, lines(BINARY.parent / "examples" / name, options.format(binary=BINARY), tmp_path)[-1])


@pytest.mark.parametrize("script", SHORT_SCRIPTS)
def test_a_script_prints_its_result(script, tmp_path):
    options, programs, result = SHORT_SCRIPTS[script]
    for name in programs.split():
        program(name)
    if "unshare" in programs and subprocess.run(["unshare", "--mount", "--net", "true"]).returncode != 0:
        pytest.skip("this user may not make namespaces")
    values = {"binary": BINARY, "examples": BINARY.parent / "examples", "network": NETWORK, "port": free_port(4)}
    values["core"] = min(os.sched_getaffinity(0))
    assert re.search(result, benchmark_result(script, [word.format(**values) for word in options.split()], tmp_path))


def test_the_dashboard_is_measured_on_a_large_state(tmp_path):
    program("chromium")
    subprocess.run([BINARY.parent / "examples/large_state", tmp_path / "state"], check=True, timeout=600)
    assert "| `#nodes` |" in benchmark_result(
        "dashboard.py", [BINARY, "state", "--seconds=1", "--view=nodes"], tmp_path
    )


@pytest.mark.parametrize("peer", ["nats", "rabbitmq"])
def test_a_peer_of_the_queue_runs_jobs(peer, tmp_path):
    program(f"{peer}-server")
    [turn] = figures(BINARY.with_name("riftmesh-bench"), f"{peer} --seconds 1 --rounds 1 --slots 16", tmp_path)
    assert turn["jobs"] > 0
