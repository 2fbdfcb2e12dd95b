"""Long tasks outlive their workers and the quorum, and one task cannot spoil a machine."""

import json
import os
import shutil
import signal
import sys
import zlib

import pytest
from nodes import TIMEOUT_SECONDS, wait_for
from test_tasks import shell, stop_learning, worker

import riftmesh

# It saves after each epoch, and then pauses.
TRAINING = """
epoch=$(cat state/epoch 2>/dev/null || echo 0)
echo "starting at $epoch"
while [ "$epoch" -lt {epochs} ]; do
    epoch=$((epoch + 1))
    echo $epoch > state/epoch
    echo "epoch $epoch"
    echo '{{"checkpoint": true}}' >&3
    read -r answer <&3
    sleep {pause}
done
echo "{{\\"result\\": $epoch}}" >&3
"""


def log_of(job):
    return "".join(job.logs())


def starts(job):
    return [int(line.split()[-1]) for line in log_of(job).splitlines() if line.startswith("starting at")]


@pytest.fixture(scope="module")
def voter(module_launcher):
    (voter,) = module_launcher.voters()
    stop_learning(voter)
    worker(module_launcher, [voter], slots=3)
    return voter


@pytest.fixture
def cluster(voter):
    with riftmesh.Cluster(voter.address) as client:
        yield client


def test_a_training_goes_on_from_its_checkpoint_after_its_machine_is_wiped(launcher):
    (voter,) = launcher.voters()
    stop_learning(voter)
    first = worker(launcher, [voter])
    with riftmesh.Cluster(voter.address) as cluster:
        job = shell(cluster, TRAINING.format(epochs=1, pause=600))
        wait_for("the checkpoint", lambda: job.info().get("has_state"))
        first.process.kill()
        first.process.wait()
        shutil.rmtree(launcher.directory / first.address.split(":")[1], ignore_errors=True)
        worker(launcher, [voter], name="other")
        assert job.result(TIMEOUT_SECONDS) == 1
        assert starts(job) == [0, 1]


def test_a_training_runs_on_without_a_leader_and_keeps_its_lease(launcher):
    (voter,) = launcher.voters()
    stop_learning(voter)
    node = worker(launcher, [voter])
    with riftmesh.Cluster(voter.address) as cluster:
        job = shell(cluster, TRAINING.format(epochs=36, pause=1))
        wait_for("a checkpoint", lambda: job.info().get("has_state"))
        voter.process.send_signal(signal.SIGSTOP)
        try:
            # That is longer than a session's time to live.
            folder = launcher.directory / node.address.split(":")[1] / "work"
            wait_for(
                "its last epoch",
                lambda: any(it.read_text() == "36\n" for it in folder.glob("*/job/state/epoch")),
            )
        finally:
            voter.process.send_signal(signal.SIGCONT)
        assert job.result(TIMEOUT_SECONDS) == 36
        assert starts(job) == [0]


def test_a_task_outlives_its_workers_session_unless_it_was_granted_elsewhere(launcher):
    (voter,) = launcher.voters()
    stop_learning(voter)
    node = worker(launcher, [voter])
    # A leader that hears from no worker would wait for minutes.
    other = worker(launcher, [voter], name="other")
    go = "until [ -e state/go ]; do sleep 0.1; done"
    with riftmesh.Cluster(voter.address) as cluster:
        voter.run("node", "drain", "other")
        kept = shell(cluster, f"echo starting at 0; {go}", node="w")
        moved = shell(cluster, f"echo $$ > state/pid; {go}")
        folder = launcher.directory / node.address.split(":")[1] / "work"
        (pid,) = wait_for("both", lambda: starts(kept) and list(folder.glob("*/job/state/pid")))
        voter.run("node", "undrain", "other")
        node.process.send_signal(signal.SIGSTOP)
        try:
            wait_for("the new grant", lambda: moved.info()["node"] == other.name)
        finally:
            node.process.send_signal(signal.SIGCONT)
        wait_for("the end of the old attempt", lambda: not pid.exists())
        for state in folder.glob("*/job/state"):
            (state / "go").touch()
        kept.result(TIMEOUT_SECONDS)
        assert starts(kept) == [0] and kept.info()["losses"] == 1


def test_a_failure_keeps_its_files_its_code_its_state_and_every_log(cluster, tmp_path):
    script = """
    [ -e state/tried ] && echo second && echo half > output/model && exit 7
    touch state/tried; echo '{"checkpoint": true}' >&3; read -r answer <&3; echo "first $answer"; exit 1
    """
    job = cluster.submit("shell", files={"run.sh": script.encode()}, attempts=2, backoff=0)
    with pytest.raises(riftmesh.TaskError):
        job.fetch(tmp_path)
    assert (tmp_path / "model").read_text() == "half\n"
    assert job.info()["exit_code"] == 7
    assert log_of(job) == 'first {"saved":true}\n\nriftmesh: the next attempt begins\nsecond\n'


@pytest.mark.parametrize("code", [0, 1, 143])
def test_a_write_that_the_time_limit_cuts_short_does_not_replace_the_checkpoint(cluster, code):
    script = f"""
    [ -e state/model ] && exec cat state/model
    echo whole > state/model; echo '{{"checkpoint": true}}' >&3; read -r answer <&3
    trap 'exit {code}' TERM; echo torn > state/model; sleep 600 & wait
    """
    job = cluster.submit("shell", files={"run.sh": script.encode()}, time_limit=3, backoff=0)
    job.result(TIMEOUT_SECONDS)
    assert log_of(job) == "whole\n"


def test_a_program_without_descriptors_answers_in_a_file(cluster):
    assert shell(cluster, """printf '{"result": 5}' > messages.jsonl""").result(TIMEOUT_SECONDS) == 5
    assert shell(cluster, "true").result(TIMEOUT_SECONDS) is None


def test_thread_pools_get_the_slots_and_tasks_die_before_the_node(cluster):
    script = "echo $OMP_NUM_THREADS $OPENBLAS_NUM_THREADS $(cat /proc/self/oom_score_adj)"
    for options, expected in [
        ({}, "1 1 1000\n"),
        ({"slots": 2, "memory": "1GB"}, "2 2 100\n"),
    ]:
        job = shell(cluster, script, **options)
        job.result(TIMEOUT_SECONDS)
        assert log_of(job) == expected


def test_a_job_ends_at_its_memory_and_shared_pages_count_once(launcher):
    (tasks := launcher.directory / "big.toml").write_text(
        f"task.big.command = {json.dumps([sys.executable, 'input/a.py'])}"
    )
    (voter,) = launcher.voters(1, "--slots", "1", "--kinds", "evaluate", "--tasks-on-voter", "--config", tasks)
    forks = b"import os, time; data = b'x' * (150 << 20); os.fork(); os.fork(); time.sleep(%d)"
    with riftmesh.Cluster(voter.address) as cluster:
        over = cluster.submit("big", files={"a.py": forks % 600}, memory="100MiB", attempts=1)
        assert "had asked for 100 MiB" in str(over.exception(TIMEOUT_SECONDS))
        assert over.info()["peak_memory_mib"] > 100
        cluster.submit("big", files={"a.py": forks % 2}, memory="300MiB", attempts=1).result(TIMEOUT_SECONDS)
        assert "too little memory" in cluster.submit("big", memory="1000000GB").why()


def test_members_that_change_a_shared_input_do_not_see_each_others_changes(cluster):
    script = b'echo x >> input/data; sleep 0.5; echo "{\\"result\\": $(wc -c < input/data)}" >&3'
    sizes = cluster.map("shell", range(4), files={"run.sh": script, "data": bytes(2 << 20)})
    assert list(sizes) == [(2 << 20) + 2] * 4


def test_a_large_input_lies_once_on_a_worker(cluster, module_launcher):
    def blob_bytes():
        folders = (it.parent for it in module_launcher.directory.glob("*/work") if any(it.glob("program-*")))
        return sum(file.stat().st_size for folder in folders for file in folder.glob("blobs/*/*"))

    data, before = os.urandom(64 << 20), blob_bytes()
    assert list(cluster.executor().map(zlib.crc32, [data] * 2)) == [zlib.crc32(data)] * 2
    assert 0 < blob_bytes() < before + len(data) / 2
