"""Jobs that feed others, jobs that outlast an attempt, and what they ask of a worker."""

import json
import os
import sys

import numpy
import pytest
from harness import ROOT
from nodes import BINARY, TIMEOUT_SECONDS, free_port, wait_for

import riftmesh
from riftmesh import _json, _options


@pytest.fixture(scope="module")
def cluster():
    with pytest.MonkeyPatch.context() as environment:
        environment.setenv("RIFTMESH_BINARY", str(BINARY))
        with riftmesh.local(ROOT / "tests/interop/result_tasks.py", slots=2) as local:
            yield local


def gathered(cluster, sources, **params):
    return cluster.submit("gather", params, input_from=sources, attempts=1).result(TIMEOUT_SECONDS)


def test_a_hundred_members_read_one_input_and_a_job_reduces_them(cluster):
    data = os.urandom(2 << 20)
    parts = cluster.map("part", range(100), files={"data": data})
    whole = gathered(cluster, parts)
    assert numpy.array_equal(whole["results"], [[byte] * 3 for byte in data[:100]])
    assert whole["files"] == {f"{number}/name": str(number) for number in range(100)}


def test_a_source_is_kept_until_the_job_that_reads_it_has_ended(cluster, tmp_path):
    start, gate = (cluster.submit("gate", {"path": tmp_path / name}) for name in ("start", "gate"))
    source = cluster.submit("same", {"value": 7}, keep=2, after=[start])
    reader = cluster.submit("gather", input_from=source, after=[gate], attempts=1)
    (tmp_path / "start").touch()
    source.result(TIMEOUT_SECONDS)
    unread = cluster.submit("same", {"value": 8}, keep=2).id
    wait_for("the expiry", lambda: unread not in [job["id"] for job in cluster.jobs()])
    (tmp_path / "gate").touch()
    assert reader.result(TIMEOUT_SECONDS)["results"] == [7]


def test_files_are_fetched_beside_a_result_that_no_answer_has_room_for(cluster, tmp_path):
    def write():
        for name in "ab":
            (riftmesh.current_job().output / name).write_text(name)
        return bytes(13 << 20)

    paths = cluster.executor().submit(write).fetch(tmp_path)
    assert [path.read_text() for path in paths] == ["a", "b"]


def test_sources_come_in_their_order_and_into_their_folders(cluster):
    def write(value):
        return {"files": {"a": value[0]}, "value": value}

    long, array = cluster.submit("write", write("l" * 5000)), cluster.map("write", [write("x"), write("y" * 300_000)])
    sources = {"one": (long, "a"), "member": array.member(1), "deep/all": [array], "named": f"{array}.0"}
    whole = gathered(cluster, sources)
    assert whole["results"] == ["l" * 5000, "y" * 300_000, "x", "y" * 300_000, "x"]
    assert whole["files"] == {"one/a": "l", "member/a": "y", "deep/all/0/a": "x", "deep/all/1/a": "y", "named/a": "x"}
    assert gathered(cluster, sources, source=3)["results"] == ["x"]


def test_an_executors_futures_feed_a_task(cluster):
    with cluster.executor() as executor:
        calls = [executor.submit(abs, -number) for number in range(20)]
        assert gathered(cluster, calls, unpickle=True)["results"] == list(range(20))
        assert cluster.submit("same", {"value": 1}, after=calls).result(TIMEOUT_SECONDS) == 1


@pytest.mark.parametrize(
    "array",
    [
        numpy.array([[1.5, numpy.nan], [numpy.inf, 0]], "f4").T,
        numpy.arange(6, dtype=">i2")[::2],
        numpy.zeros((0, 3), bool),
        numpy.array(["é", "ab"]),
        numpy.array(["2027-01-05"], "datetime64[ns]"),
    ],
)
def test_an_array_in_a_result_keeps_its_type_and_shape(array):
    (back,) = _json.with_arrays(json.loads(_json.encode({"a": [array]}, packs_arrays=True)))["a"]
    numpy.testing.assert_array_equal(back, array, strict=True)
    assert back.flags.writeable


@pytest.mark.parametrize("dtype", ["O", "f8,O", "nonsense", None, "f8"])
def test_a_wrong_array_in_a_result_is_an_error(dtype):
    with pytest.raises(riftmesh.RiftmeshError, match="numpy array"):
        _json.with_arrays({"$numpy": {"dtype": dtype, "shape": [2], "data": "AAAAAAAAAAA="}})


def test_a_task_goes_on_from_its_checkpoint_after_its_time_limit(cluster):
    job = cluster.submit("train", time_limit=3, backoff=0, attempts=3, slots=2)
    assert job.result(TIMEOUT_SECONDS) == ["saved", 3, 2]


def test_a_job_over_its_memory_ends_with_that_reason(cluster):
    job = cluster.submit("hoard", {"mib": 300}, memory="150MB", attempts=1)
    assert "memory" in job.exception(TIMEOUT_SECONDS).traceback
    assert job.info()["memory_mib"] == 144 < job.info()["peak_memory_mib"]


def test_sizes_are_read_as_on_the_command_line():
    sizes = {2048: 2048, "2048": 2048, "8GiB": 8192, " 1.5 gib ": 1536, "24 GB": 22_889, "1.50 MB": 2, "6G": 5723}
    assert {size: _options._mebibytes(size) for size in sizes} == sizes
    for wrong in ("", "GiB", "-1", "1,5 GB", "1 5GB", "8 gigs"):
        with pytest.raises(ValueError, match="memory"):
            _options._mebibytes(wrong)


def test_a_job_asks_for_its_node_and_its_gpus(cluster):
    first = cluster.submit("same", {"value": 1})
    first.result(TIMEOUT_SECONDS)
    assert cluster.submit("same", {"value": 2}, node=first.info()["node"]).result(TIMEOUT_SECONDS) == 2
    with pytest.raises(riftmesh.Refused, match="elsewhere"):
        cluster.submit("same", node="elsewhere")
    waiting = cluster.submit("same", gpus=2)
    assert waiting.info(0.2)["status"] == "queued" and waiting.cancel()


def test_one_member_is_cancelled_and_retried(cluster, tmp_path):
    array = cluster.map("gate", [{"path": tmp_path / "gate"}] * 4, return_exceptions=True)
    last = array.member(3)
    assert last.cancel()
    (tmp_path / "gate").touch()
    assert [isinstance(result, riftmesh.TaskError) for result in array] == [False, False, False, True]
    assert not array.member(0).cancel()
    assert last.retry().result(TIMEOUT_SECONDS) is None


def test_many_files_come_in_one_request_and_a_large_one_resumes(cluster, tmp_path, monkeypatch):
    files = {f"f{number:02}": str(number) * number for number in range(50)} | {"large": "x" * (5 << 20)}
    source, asked, opened = tmp_path / "source.json", [], cluster._transport.opened
    source.write_text(json.dumps(files))

    def write():
        for name, text in json.loads(source.read_text()).items():
            (riftmesh.current_job().output / name).write_text(text)

    def noting(method, path, query, **rest):
        if path.endswith("/file"):
            asked.append(rest["headers"]["Range"])
        return opened(method, path, query, **rest)

    job, out = cluster.executor().submit(write), tmp_path / "out"
    job.result(TIMEOUT_SECONDS)
    out.mkdir()
    (out / f".riftmesh-{job.files()[-1]['sha256'][:16]}.part").write_text("x" * 1000)
    (out / "f10").write_text(files["f10"])
    monkeypatch.setattr(cluster._transport, "opened", noting)
    job.fetch(out)
    assert {path.name: path.read_text() for path in out.iterdir()} == files
    assert len(asked) == 3 and asked[-1].startswith("bytes=1000-")


def test_a_script_finds_its_job(launcher, tmp_path):
    script = """import riftmesh
job = riftmesh.current_job()
(job.state / "epoch").write_text("1")
(job.output / "seen").write_text(f"{job.id} {job.slots} {job.checkpoint()}")
"""
    address = f"127.0.0.1:{free_port()}"
    options = ("--any-code", "--dir", tmp_path / "data", "--http", address)
    node = launcher.start("alone", address, "node", "run", "--alone", *options)
    wait_for("its offers", lambda: node.ask("/v1/tasks/offers"))
    with riftmesh.Cluster(address) as cluster:
        files = {"train.py": script.encode(), "riftmesh": ROOT / "python/riftmesh"}
        python = "/usr/bin/python3" if os.path.exists("/usr/bin/python3") else sys.executable
        job = cluster.submit("any-command", {"command": [python, "-B", "train.py"]}, files=files, attempts=1)
        job.fetch(tmp_path / "out")
    assert (tmp_path / "out/seen").read_text() == f"{job} 1 True"
