"""What was accepted stays, and what is beyond a limit is refused before the work."""

import hashlib
import json
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import task_options
from nodes import BINARY, TIMEOUT_SECONDS, wait_for
from test_tasks import failing, shell, stop_learning, worker

import riftmesh
from riftmesh import _calls, _uploads


@pytest.fixture(scope="module")
def voter(module_launcher):
    (voter,) = module_launcher.voters()
    stop_learning(voter)
    worker(module_launcher, [voter], slots=4)
    return voter


@pytest.fixture
def cluster(voter):
    with riftmesh.Cluster(voter.address) as client:
        yield client


def is_stored(cluster, data):
    return cluster._transport.get(f"/v1/uploads/{hashlib.sha256(data).hexdigest()}")["stored"]


def nested(depth):
    return json.loads("[" * depth + "]" * depth)


def test_a_deletion_breaks_no_job_with_the_same_bytes(cluster):
    def repeat(_):
        for _ in range(10):
            job = shell(cluster, "echo ok > output/status")
            job.result(TIMEOUT_SECONDS)
            job.delete()

    with ThreadPoolExecutor(4) as threads:
        list(threads.map(repeat, range(4)))


def test_a_stored_piece_waits_for_its_submission(cluster):
    script = "echo stored"
    first = shell(cluster, script)
    first.result(TIMEOUT_SECONDS)
    folder = _uploads.upload(cluster._transport, None, [("run.sh", script.encode())])
    first.delete()
    second = cluster.job(cluster._transport.post("/v1/tasks", {"task": "shell", "input": folder})["id"])
    second.result(TIMEOUT_SECONDS)
    second.delete()
    assert not is_stored(cluster, script.encode())


def test_deleted_jobs_with_equal_outputs_free_their_quota(voter, cluster):
    def write(letter):
        job = shell(cluster, f"yes {letter} | head -c 700000 > output/a", tenant="small")
        job.result(TIMEOUT_SECONDS)
        return job.id

    voter.run("config", "set", "tasks.quota-mib", "1")
    try:
        for job in [write("a"), write("a")]:
            voter.run("job", "delete", job)
        voter.run("job", "delete", write("b"), write("b"))
    finally:
        voter.run("config", "unset", "tasks.quota-mib")


def test_outputs_beyond_the_quota_stay_and_hold_the_tenant(voter, cluster):
    def write():
        return shell(cluster, "head -c 700000 /dev/urandom > output/a", tenant="full")

    def is_named():
        return any(it["code"] == "results-full" for it in voter.ask("/v1/status")["problem_details"])

    first = write()
    first.result(TIMEOUT_SECONDS)
    voter.run("config", "set", "tasks.quota-mib", "1")
    try:
        write().result(TIMEOUT_SECONDS)
        with pytest.raises(riftmesh.Refused, match="tasks.quota-mib"):
            cluster.submit("quiet", tenant="full")
        wait_for("the problem", is_named)
        voter.run("job", "delete", first.id)
        cluster.submit("quiet", tenant="full").result(TIMEOUT_SECONDS)
    finally:
        voter.run("config", "unset", "tasks.quota-mib")


def test_an_expired_job_says_so(voter, cluster):
    job = cluster.submit("quiet", keep="1s")
    wait_for("its expiry", lambda: all(kept["id"] != job.id for kept in cluster.jobs()))
    fate = f"{job} was done, and has expired"
    with pytest.raises(riftmesh.Refused, match=fate):
        job.info()
    assert fate in failing(voter, "job", "show", job.id)
    assert fate in failing(voter, "job", "history", job.id)


def test_no_retry_follows_a_deleted_failure(voter, cluster):
    first = cluster.submit("quiet", labels=["nobody"])
    second = cluster.submit("quiet", after=first)
    first.cancel()
    first.delete()
    assert f"{first} is cancelled" in failing(voter, "job", "retry", second.id)


def test_an_executor_deletes_the_jobs_whose_results_have_arrived(cluster, monkeypatch):
    monkeypatch.setattr(_calls, "RECEIVED_KEPT", 2)
    for options, kept in [({}, 2), ({"keep": "1h"}, 7)]:
        with cluster.executor(**options) as executor:
            assert [executor.submit(abs, -n).result(TIMEOUT_SECONDS) for n in range(5)] == list(range(5))
        wait_for("the deletions", lambda kept=kept: len(cluster.jobs("python")) == kept, 20)


def test_bad_items_are_refused_before_any_upload(voter, cluster, tmp_path):
    (tmp_path / "input").write_text("never sent")
    (tmp_path / "items").write_text(f'1\n"{"x" * (2 << 20)}"\n')
    files = ("--input", tmp_path / "input", "--items", tmp_path / "items")
    error = failing(voter, "job", "submit", "--task", "quiet", *files)
    assert str(tmp_path / "items") in error and "line 2" in error and "1 MiB" in error
    assert not is_stored(cluster, b"never sent")


@pytest.mark.parametrize(
    ("items", "limit"), [(range(10_000_001), "10,000,000"), (["x" * (2 << 20)], "1 MiB"), ([nested(101)], "100")]
)
def test_python_checks_its_items(cluster, items, limit):
    with pytest.raises(riftmesh.Refused, match=limit):
        cluster.map("quiet", items)


def test_a_voter_checks_uploaded_items(cluster):
    folder = _uploads.upload(cluster._transport, None, [("items", f"1\n{nested(101)}\n".encode())])
    (file,) = folder["files"]
    items = {"count": 2, "bytes": file["bytes"], "sha256": file["sha256"], "pieces": folder["pieces"]}
    with pytest.raises(riftmesh.Refused, match="line 2: it nests"):
        cluster._transport.post("/v1/tasks", {"task": "quiet", "items_upload": items})


def test_inline_items_reach_their_members(cluster):
    items = [1, "é", nested(100)]
    array = cluster._transport.post("/v1/tasks", {"task": "echo", "items": items})
    assert list(cluster.array(array["id"])) == items


def test_a_result_that_is_too_deep_fails_its_job(cluster):
    job = shell(cluster, f"echo '{{\"result\": {nested(101)}}}' >&3")
    assert "the result nests more than 100" in str(job.exception(TIMEOUT_SECONDS))


def test_a_lost_result_fails_its_own_future_and_the_newest_backup(launcher, tmp_path):
    (voter,) = launcher.voters(1, "--slots", "1", "--tasks-on-voter", *task_options(launcher.directory))
    stop_learning(voter)
    large = 'printf \'"%05000d"\' 7 > output/.result.json; echo \'{"result":{"$file":".result.json"}}\' >&3'
    voter.run("backup", "create", tmp_path / "backups")
    with riftmesh.Cluster(voter.address) as cluster:
        lost, other = (shell(cluster, script) for script in (large, "echo '{\"result\": 1}' >&3"))
        wait_for("both jobs", lambda: voter.ask(f"/v1/tasks/{other}")["state"] == "done" and lost.result())
        for file in launcher.directory.glob("*/blobs/*/*"):
            if file.read_bytes().endswith(b'07"'):
                file.unlink()
        # This makes the node compare its disk with the log every second.
        voter.run("config", "set", "blobs.keep-unnamed", "4s")
        wait_for("the loss", lambda: voter.ask("/v1/files/risk").get("losses"))
        assert cluster.job(other.id).result(TIMEOUT_SECONDS) == 1
        with pytest.raises(riftmesh.Refused, match="lost"):
            cluster.job(lost.id).result(TIMEOUT_SECONDS)
        assert voter.ask(f"/v1/tasks/{lost}")["result"] == {"$file": ".result.json"}
    assert "it lacks" in failing(voter, "backup", "create", tmp_path / "backups")
    verified = subprocess.run([BINARY, "backup", "verify", tmp_path / "backups", "--json"], capture_output=True)
    newest = max(path.stem for path in (tmp_path / "backups/backups").iterdir())
    assert (verified.returncode, json.loads(verified.stdout)["backup"]) == (1, newest)
