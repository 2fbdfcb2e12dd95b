"""Runs the programs of `cargo xtask bench` and the ladder for a moment. No figure is judged."""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from harness import BINARY, ROOT, free_port, program, wait_for
from learning_run import children
from throttle import Throttle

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


def test_the_ladder_places_a_run_among_frozen_players(tmp_path):
    options = f"builtin --minutes 0.05 --games 4 --calibration-games 1 --dir run --port {free_port(2)}".split()
    command = [sys.executable, ROOT / "bench/ladder.py", BINARY, *options, "--up=--preset smoke --from builtin"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=600)
    assert done.returncode == 0, done.stderr
    score = json.loads(done.stdout)
    assert score["wins"] + score["losses"] == 4
    assert "against builtin@32\n  0.05 min |" in done.stderr


def is_stopped(pid):
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "T"


def test_the_throttle_stops_only_a_workers_job_and_lets_it_go_on():
    # Shells stand in for `up`, a worker and a busy job.
    script = """sh -c '(while :; do :; done) & wait' --role worker & wait"""
    with subprocess.Popen(["sh", "-c", script], start_new_session=True) as up:
        try:
            [worker] = wait_for("the worker", lambda: children(up.pid))
            [job] = wait_for("the job", lambda: children(worker))
            throttle = Throttle(up.pid, 0.05)
            for stopped in (True, False, True):
                wait_for(f"stopped: {stopped}", lambda stopped=stopped: throttle.poll() or is_stopped(job) == stopped)
                assert not is_stopped(worker)
            throttle.release()
            wait_for("the release", lambda: not is_stopped(job))
        finally:
            os.killpg(up.pid, signal.SIGKILL)
