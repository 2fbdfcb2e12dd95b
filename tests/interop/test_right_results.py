"""A client gets its own job's result, unchanged and from the present code, or else an error."""

import array
import collections
import concurrent.futures
import json
import multiprocessing
import signal
import sys
import threading
import time
from pathlib import Path

import joblib
import numpy
import pytest
from harness import BINARY, TIMEOUT_SECONDS, wait_for

import riftmesh
from riftmesh.joblib import ClusterBackend

FORK = multiprocessing.get_context("fork")
pytestmark = pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")


@pytest.fixture(scope="module", autouse=True)
def binary():
    with pytest.MonkeyPatch.context() as environment:
        environment.setenv("RIFTMESH_BINARY", str(BINARY))
        yield


@pytest.fixture(scope="module")
def cluster(binary):
    with riftmesh.local(Path(__file__).with_name("result_tasks.py"), slots=2) as local:
        yield local


def in_children(*works):
    """Runs each function in a forked child, all at once, and fails if one of them does."""
    children = [FORK.Process(target=work, daemon=True) for work in works]
    for child in children:
        child.start()
    for child in children:
        child.join(TIMEOUT_SECONDS)
    assert [child.exitcode for child in children] == [0] * len(children)


def gated(cluster, gate):
    """Returns a job that ends when the file exists."""
    return cluster.submit("gate", {"path": gate})


def test_forked_children_get_their_own_results(cluster):
    def ask(first):
        for number in range(first, first + 10):
            assert cluster.submit("same", {"value": number}).result(TIMEOUT_SECONDS) == number

    cluster.offers()
    in_children(*(lambda first=first: ask(first) for first in (0, 100, 200, 300)))


def test_a_future_that_is_open_at_a_fork_ends_in_both_and_calls_back_once(cluster, tmp_path):
    def child():
        (tmp_path / "gate").touch()
        assert concurrent.futures.wait([job], TIMEOUT_SECONDS).done

    def note(_):
        with (tmp_path / "calls").open("a") as calls:
            calls.write("called\n")

    job = gated(cluster, tmp_path / "gate")
    job.add_done_callback(note)
    in_children(child)
    assert concurrent.futures.wait([job], TIMEOUT_SECONDS).done
    assert wait_for("the callback", (tmp_path / "calls").read_text) == "called\n"


def test_a_child_needs_no_lock_that_a_thread_held_at_the_fork(cluster, tmp_path):
    def hold():
        with job._condition, cluster._watcher.lock():
            held.set()
            forked.wait()

    def child():
        (tmp_path / "gate").touch()
        job.result(TIMEOUT_SECONDS)

    job, held, forked = gated(cluster, tmp_path / "gate"), threading.Event(), threading.Event()
    threading.Thread(target=hold, daemon=True).start()
    held.wait()
    try:
        in_children(child)
    finally:
        forked.set()


def test_a_child_that_closes_everything_leaves_its_parents_calls_and_node(cluster, tmp_path):
    def child():
        assert not cluster._transport.is_gone()
        executor.shutdown(cancel_futures=True)
        cluster.close()

    executor = cluster.executor(after=gated(cluster, tmp_path / "gate"))
    call = executor.submit(abs, -2)
    in_children(child)
    (tmp_path / "gate").touch()
    assert call.result(TIMEOUT_SECONDS) == 2


def test_fetch_replaces_a_file_only_with_force(cluster, tmp_path):
    job = cluster.submit("write", {"files": {"a": "new", "b": "new"}})
    (tmp_path / "b").write_text("own")
    with pytest.raises(riftmesh.InTheWay, match="force=True"):
        job.fetch(tmp_path)
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {"b": "own"}
    assert job.fetch(tmp_path, force=True) == job.fetch(tmp_path) == [tmp_path / "a", tmp_path / "b"]
    assert (tmp_path / "b").read_text() == "new"


def test_the_fetch_of_an_array_replaces_a_file_only_with_force(cluster, tmp_path):
    members = cluster.map("write", [{"files": {"a": "new"}}])
    (path,) = members.fetch(tmp_path)
    path.write_text("own")
    with pytest.raises(FileExistsError):
        members.fetch(tmp_path)
    assert members.fetch(tmp_path, force=True)[0].read_text() == "new"


class Labelled:
    def tolist(self):
        return [1.5, 2.5]


@pytest.mark.parametrize(
    ("value", "words"),
    [
        (Labelled(), "Labelled is not JSON"),
        (numpy.array(["2027-01-05"], "datetime64[ns]"), "datetime64"),
        (numpy.timedelta64(3, "ns"), "timedelta64"),
        (numpy.zeros(1, [("north", "f8")]), "north"),
        (numpy.ma.array([1, 2], mask=[0, 1]), "masked"),
        (collections.namedtuple("Fit", "slope")(1), "_asdict"),
        ({1: "a", "1": "b"}, "the key 1"),
        ({None: 1}, "the key None"),
        (numpy.array([{2: 3}]), "the key 2"),
        (numpy.array([1, numpy.inf]), r"\[1\]: inf"),
    ],
)
def test_a_value_that_would_change_is_refused_with_its_place(cluster, value, words):
    with pytest.raises((TypeError, ValueError), match=rf"^params\['value'\]\[0\].*{words}"):
        cluster.submit("same", {"value": [value]})
    with pytest.raises((TypeError, ValueError), match=rf"^items\[1\].*{words}"):
        cluster.map("same", [0, value])


def test_plain_numbers_and_arrays_arrive_equal(cluster):
    value = [numpy.eye(2, dtype="f4"), numpy.uint64(2**64 - 1), numpy.array(["é"]), array.array("b", [1]), (True,)]
    expected = [[[1.0, 0.0], [0.0, 1.0]], 2**64 - 1, ["é"], [1], [True]]
    assert repr(cluster.submit("same", {"value": value}).result()) == repr(expected)


def test_a_result_that_is_no_json_names_its_field(cluster):
    assert "result['loss']: nan is not JSON" in str(cluster.submit("diverge").exception(TIMEOUT_SECONDS))


def test_an_unreadable_result_fails_only_its_own_future(cluster, tmp_path):
    gate = gated(cluster, tmp_path / "gate")
    jobs = [cluster.submit("nested", {"depth": depth}, after=gate) for depth in (1, 2000, 2)]
    (tmp_path / "gate").touch()
    assert not concurrent.futures.wait(jobs, TIMEOUT_SECONDS).not_done
    assert (jobs[0].result(), jobs[2].result()) == ([], [[]])
    if sys.version_info < (3, 12):
        assert "nested too deeply" in str(jobs[1].exception())
    assert [record["id"] for record in cluster.jobs("nested", limit=3)] == [job.id for job in reversed(jobs)]


def test_an_unreadable_value_leaves_its_neighbours_whole():
    records = [{"params": {"result": '"item": ]'}, "result": "DEEP"}, {"error": '"result":', "result": 1}]
    for unreadable in ("[" * 10**6 + '"]\\""' + "]" * 10**6, "9" * 5000):
        first, second = riftmesh._json.decode(json.dumps(records).replace('"DEEP"', unreadable).encode())
        assert isinstance(first["result"], riftmesh.RiftmeshError)
        assert (first["params"], second) == (records[0]["params"], records[1])


def test_a_callback_that_exits_stops_no_other_future(cluster, tmp_path):
    job, called = gated(cluster, tmp_path / "gate"), threading.Event()
    job.add_done_callback(sys.exit)
    job.add_done_callback(lambda _: called.set())
    (tmp_path / "gate").touch()
    assert called.wait(TIMEOUT_SECONDS)
    assert concurrent.futures.wait([cluster.submit("same", {"value": 1})], TIMEOUT_SECONDS).done


def test_a_callback_can_ask_for_the_exception_of_another_job(cluster, tmp_path):
    job, seen = gated(cluster, tmp_path / "gate"), []
    job.add_done_callback(lambda _: seen.append(cluster.submit("diverge").exception(TIMEOUT_SECONDS)))
    (tmp_path / "gate").touch()
    assert isinstance(wait_for("the callback", lambda: seen)[0], riftmesh.TaskError)


def test_a_timeout_holds_while_the_node_is_frozen(cluster, tmp_path):
    job = gated(cluster, tmp_path / "gate")
    _, _, (process, *_), _ = cluster._stop.peek()
    process.send_signal(signal.SIGSTOP)
    try:
        with pytest.raises(TimeoutError):
            job.result(0.1)
    finally:
        process.send_signal(signal.SIGCONT)
    (tmp_path / "gate").touch()
    assert job.result(TIMEOUT_SECONDS) is None


def test_a_shutdown_cancels_only_the_calls_that_wait(cluster, tmp_path):
    def work(gate=tmp_path / "gate"):
        while not gate.exists():
            time.sleep(0.02)
        return "finished"

    executor = cluster.executor(slots=2)
    first = executor.submit(work)
    wait_for("its start", first.running)
    second = executor.submit(work)
    executor.shutdown(wait=False, cancel_futures=True)
    (tmp_path / "gate").touch()
    assert (first.result(TIMEOUT_SECONDS), second.cancelled()) == ("finished", True)


def test_the_joblib_backend_works_after_an_exception(cluster):
    with joblib.parallel_config(backend=ClusterBackend(cluster)):
        with pytest.raises(ValueError):
            joblib.Parallel()([joblib.delayed(int)("x")])
        assert joblib.Parallel()([joblib.delayed(lambda: riftmesh.current_job().attempt)()]) == [1]


def test_joblib_runs_one_job_in_the_caller(cluster):
    seen = []
    with joblib.parallel_config(backend=ClusterBackend(cluster)):
        joblib.Parallel(n_jobs=1)(joblib.delayed(seen.append)(number) for number in range(2))
    assert seen == [0, 1]
