"""A client gets its own job's result, unchanged and from the present code, or else an error."""

import array
import asyncio
import collections
import concurrent.futures
import getpass
import json
import multiprocessing
import os
import signal
import socket
import socketserver
import subprocess
import sys
import threading
import time
from pathlib import Path

import joblib
import numpy
import pytest
from harness import ROOT, program
from nodes import BINARY, TIMEOUT_SECONDS, free_port, wait_for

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


def access(cluster):
    return os.environ | {"RIFTMESH_ADDR": cluster.url, "RIFTMESH_KEY": cluster._transport.key}


def run(cluster, *words, code=0):
    """Returns what a command prints."""
    done = subprocess.run([BINARY, *map(str, words)], env=access(cluster), capture_output=True, text=True)
    assert done.returncode == code, done.stderr
    return done.stdout + done.stderr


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
    assert call.id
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


def test_a_result_that_is_no_json_names_its_field_and_keeps_the_work(cluster, tmp_path):
    job = cluster.submit("diverge")
    with pytest.raises(riftmesh.TaskError, match=r"result\['loss'\]: nan is not JSON"):
        job.fetch(tmp_path)
    assert (tmp_path / "weights").read_text() == "hours of work"
    assert "{'accuracy': 0.5, 'loss': nan}" in "".join(job.logs())


def test_an_unreadable_result_fails_only_its_own_future(cluster, tmp_path):
    gate = gated(cluster, tmp_path / "gate")
    jobs = [cluster.submit("nested", {"depth": depth}, after=gate) for depth in (1, 2000, 2)]
    (tmp_path / "gate").touch()
    assert not concurrent.futures.wait(jobs, TIMEOUT_SECONDS).not_done
    assert (jobs[0].result(), jobs[2].result()) == ([], [[]])
    assert "the result nests more than 100" in str(jobs[1].exception())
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


@pytest.mark.parametrize("edit", ["in place", "renamed", "during the job"])
def test_the_job_after_an_edit_runs_the_new_code(edit, tmp_path, monkeypatch):
    def version(edits):
        import edited

        if edits:
            Path(edited.__file__).write_text("VERSION = 2")
        return edited.VERSION, riftmesh.current_job().attempt, os.getpid()

    (tmp_path / "edited.py").write_text("VERSION = 1")
    monkeypatch.syspath_prepend(tmp_path)
    with riftmesh.local(slots=1) as local, local.executor(attempts=1) as executor:
        old, _, process = executor.submit(version, edit == "during the job").result()
        if edit == "in place":
            (tmp_path / "edited.py").write_text("VERSION = 2")
        if edit == "renamed":
            (tmp_path / "new").write_text("VERSION = 2")
            (tmp_path / "new").replace(tmp_path / "edited.py")
        assert (old, list(executor.map(version, [False] * 3))) == (1, [(2, 1, process)] * 3)


def test_a_confined_task_follows_one_edit_after_another(launcher, tmp_path):
    project, address = tmp_path / "project", f"127.0.0.1:{free_port()}"
    project.mkdir()
    (project / "task.py").write_text("import edited, riftmesh\nriftmesh.task('version')(lambda: edited.VERSION)")
    command, path = json.dumps([sys.executable, "-m", "riftmesh", "./task.py"]), ROOT / "python"
    # Beside the node's own file, the task may read only the very files that were there at its start.
    (project / "node.toml").write_text(f'[task.version]\ncommand = {command}\nwarm = true\nenv.PYTHONPATH = "{path}"')
    options = ("--config", project / "node.toml", "--dir", tmp_path / "data", "--http", address, "--slots", "1")
    node = launcher.start("alone", address, "node", "run", "--alone", *options)
    wait_for("its offer", lambda: node.ask("/v1/tasks/offers"))
    with riftmesh.Cluster(address) as cluster:
        for version in range(3):
            (project / "new").write_text(f"VERSION = {version}")
            (project / "new").replace(project / "edited.py")
            assert cluster.submit("version", attempts=1).result(TIMEOUT_SECONDS) == version


def test_a_process_stays_warm_while_its_code_is_the_same(cluster):
    def jobs_so_far():
        sys.jobs = getattr(sys, "jobs", 0) + 1
        return sys.jobs

    with cluster.executor() as executor:
        assert max(executor.submit(jobs_so_far).result() for _ in range(3)) > 1


def test_what_compiled_code_prints_is_in_its_own_log(cluster):
    for text in ("first", "second"):
        job = cluster.submit("puts", {"text": text})
        job.result()
        assert "".join(job.logs()) == f"{text}\n"


def test_async_jobs_share_their_event_loop(cluster):
    assert [cluster.submit("contend", attempts=1).result() for _ in range(3)] == [None] * 3


def test_an_async_job_saves_its_state_when_it_is_preempted(cluster, request):
    job = cluster.submit("resume", gives_way=True, slots=2)
    request.addfinalizer(job.cancel)
    next(text for text in job.logs(follow=True) if text)
    cluster.submit("same", {"value": 1}, priority=200).result(TIMEOUT_SECONDS)
    assert job.result(TIMEOUT_SECONDS) == "half"


def test_a_function_that_raises_is_a_failed_job_that_can_be_retried(cluster, tmp_path):
    def fit():
        return (tmp_path / "data").read_text()

    call = cluster.executor().submit(fit)
    assert call.exception(TIMEOUT_SECONDS).filename == str(tmp_path / "data")
    assert "fit raised FileNotFound" in run(cluster, "job", "tasks", "python", "--status", "error", "--limit", 1)
    for command in ("show", "logs"):
        printed = run(cluster, "job", command, call)
        assert "in fit\n" in printed and "fit raised FileNotFoundError" in printed
    (tmp_path / "data").write_text("there")
    run(cluster, "job", "retry", call)
    assert cluster.job(call.id).exception(TIMEOUT_SECONDS) is None


@pytest.mark.parametrize(
    "error", [SystemExit(3), KeyboardInterrupt(), asyncio.CancelledError(), TimeoutError(), ValueError("x" * 10_000)]
)
def test_any_exception_comes_back_as_itself_after_one_run(cluster, error):
    def throw():
        print("attempt", riftmesh.current_job().attempt)
        raise error

    call = cluster.executor().submit(throw)
    with pytest.raises(type(error)) as caught:
        call.result(TIMEOUT_SECONDS)
    assert (caught.value.args, call.info()["state"], call.info()["retry_count"]) == (error.args, "dead", 0)
    assert next(call.logs()).startswith("attempt 1\n")


def test_a_failed_call_outlasts_the_deletion_of_later_ones(cluster, monkeypatch):
    monkeypatch.setattr("riftmesh._calls.RECEIVED_KEPT", 0)
    executor = cluster.executor()
    failed = executor.submit(int, "x")
    failed.exception(TIMEOUT_SECONDS)
    later = executor.submit(int, "1")
    later.result(TIMEOUT_SECONDS)
    wait_for("its deletion", lambda: later.id not in [job["id"] for job in cluster.jobs("python")])
    assert failed.info()["state"] == "dead"


def test_an_exception_without_a_pickle_comes_back_as_its_traceback(cluster):
    def throw():
        raise ValueError(threading.Lock())

    assert "throw raised ValueError" in cluster.executor().submit(throw).exception(TIMEOUT_SECONDS).traceback


@pytest.mark.parametrize("length", [5000, 17 << 20])
def test_every_client_gets_a_large_result(cluster, length):
    value, text = "x" * length, f'"{"x" * length}"\n'
    job, members = cluster.submit("count", {"length": length}), cluster.map("count", [1, length])
    assert concurrent.futures.wait([job], TIMEOUT_SECONDS).done
    assert (job.result(), list(members), members.member(1).result()) == (value, ["x", value], value)
    assert run(cluster, "job", "results", job) == text
    assert run(cluster, "job", "submit", "--task", "count", "--param", f"length={length}", "--wait").startswith(text)
    assert f"1\t{text}" in run(cluster, "job", "results", members)
    assert json.loads(run(cluster, "job", "show", f"{members}.1", "--json"))["result"] == value
    assert len(run(cluster, "job", "show", job)) < 1000
    listed, info, is_large = cluster.jobs("count", limit=1)[0], job.info(), length > 1 << 20
    assert (info["result_in_file"], listed["result_in_file"]) == (is_large, is_large)
    assert (info["result"], listed.get("result")) == ((STAND_IN, None) if is_large else (value, value))
    assert job.files() == []


def test_a_result_that_no_answer_has_room_for_is_found_by_its_stand_in(cluster):
    def ask(path):
        return cluster._transport.get(f"/v1/tasks/{path}")

    job, members = cluster.submit("count", {"length": 17 << 20}), cluster.map("count", [17 << 20])
    assert job.result(TIMEOUT_SECONDS) == next(iter(members))
    member = ask(f"{members}/results")["results"][0]
    for record in (ask(job), member):
        assert (record["result"], record["result_in_file"], record["has_files"]) == (STAND_IN, True, True)
    assert [file["name"] for file in ask(f"{job}/files")] == [STAND_IN["$file"]]
    assert job.files() == []


def test_a_large_result_is_none_of_the_jobs_files(cluster, tmp_path):
    jobs = [cluster.submit("write", {"files": {name: ""}, "value": name * 5000}) for name in "ab"]
    assert cluster.submit("inputs", input_from=jobs).result() == ["a", "b"]
    run(cluster, "job", "fetch", jobs[0], "--out", tmp_path)
    assert jobs[0].fetch(tmp_path) == list(tmp_path.iterdir()) == [tmp_path / "a"]


STAND_IN = {"$file": ".result.json"}


@pytest.mark.parametrize("value", [STAND_IN, "x" * 5000], ids=["like a stand-in", "large"])
def test_a_tasks_own_result_and_file_stay_its_own(cluster, value, tmp_path):
    own = json.dumps("o" * 5000)
    job = cluster.submit("write", {"files": {".result.json": own}, "value": value})
    assert job.result() == value
    assert [path.read_text() for path in job.fetch(tmp_path)] == [own]
    assert cluster.submit("inputs", input_from=job).result() == [".result.json"]


@pytest.mark.parametrize("files", [{}, {"a": ""}, {".result.json": "1"}])
def test_another_programs_result_that_looks_like_a_stand_in_is_unchanged(cluster, files):
    job = cluster.submit("raw", {"result": json.dumps(STAND_IN, separators=",:"), "files": files})
    assert (job.result(), [file["name"] for file in job.files()]) == (STAND_IN, list(files))


def test_a_large_result_that_is_no_json_fails_alone(cluster):
    broken = {"result": json.dumps(STAND_IN, separators=",:"), "files": {".result.json": "}" * 5000}}
    members = cluster.map("raw", [broken, {"result": "1", "files": {}}], return_exceptions=True, slots=2)
    error, other = members
    assert ("cannot read the result" in str(error), other) == (True, 1)
    assert "0\tfailed: its result is not JSON" in run(cluster, "job", "results", members)


@pytest.fixture
def broker(tmp_path):
    """The address of a Mosquitto that takes only the topic `allowed`, and no keep-alive of 0."""
    port = free_port()
    (tmp_path / "acl").write_text("topic readwrite allowed\n")
    settings = [f"listener {port} 127.0.0.1", "allow_anonymous true", f"acl_file {tmp_path}/acl", "max_keepalive 600"]
    # As root it would change to a user who cannot read the access list.
    (tmp_path / "broker.conf").write_text("\n".join([*settings, f"user {getpass.getuser()}", ""]))
    with subprocess.Popen([program("mosquitto"), "-c", tmp_path / "broker.conf"]) as process:
        try:
            wait_for("the broker", lambda: socket.create_connection(("127.0.0.1", port))).close()
            yield f"mqtt://127.0.0.1:{port}"
        finally:
            process.kill()


def publish(cluster, tmp_path, *options, code=0):
    cluster.submit("same", {"value": 1}).result()
    position = ("--position", tmp_path / "position")
    return run(cluster, "events", "publish", "--all", "--once", "--json", *position, *options, code=code)


def test_events_that_a_broker_denies_are_not_sent(cluster, broker, tmp_path):
    printed = publish(cluster, tmp_path, "--mqtt", broker, "--topic", "other", code=1)
    assert "denies events on other" in printed and '"sent"' not in printed
    assert not (tmp_path / "position").exists()


@pytest.mark.parametrize("version", ["5", "3.1.1"])
def test_a_broker_takes_events_in_both_versions(cluster, broker, version, tmp_path):
    printed = publish(cluster, tmp_path, "--mqtt", broker, "--topic", "allowed", "--mqtt-version", version)
    assert json.loads(printed.splitlines()[0])["sent"] > 0


def test_a_broker_without_version_5_leads_to_the_option(cluster, tmp_path):
    class OldBroker(socketserver.BaseRequestHandler):
        def handle(self):
            self.request.recv(1000)
            self.request.sendall(bytes([0x20, 2, 0, 1]))

    with socketserver.TCPServer(("127.0.0.1", 0), OldBroker) as old:
        threading.Thread(target=old.handle_request, daemon=True).start()
        cluster.submit("same", {"value": 1}).result()
        command = [BINARY, "events", "publish", "--all", "--mqtt", f"mqtt://127.0.0.1:{old.server_address[1]}"]
        with subprocess.Popen(command, env=access(cluster), cwd=tmp_path, stderr=subprocess.PIPE) as publisher:
            printed = publisher.stderr.readline()
            publisher.kill()
    assert b"--mqtt-version 3.1.1" in printed
