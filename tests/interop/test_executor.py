"""The executor behaves as `concurrent.futures` says, however its calls travel."""

import asyncio
import concurrent.futures
import os
import signal
import subprocess
import sys
import threading
import time

import joblib
import numpy
import pytest
from harness import ROOT
from nodes import BINARY, TIMEOUT_SECONDS, wait_for

import riftmesh
from riftmesh import _calls
from riftmesh.job import OFFER_SECONDS
from riftmesh.joblib import ClusterBackend


@pytest.fixture(scope="module")
def cluster():
    with pytest.MonkeyPatch.context() as environment:
        environment.setenv("RIFTMESH_BINARY", str(BINARY))
        with riftmesh.local(ROOT / "tests/interop/result_tasks.py", slots=2) as local:
            yield local


@pytest.fixture
def executor(cluster):
    executor = cluster.executor()
    yield executor
    executor.cancel_calls(spare_running=False)


@pytest.fixture
def sent(cluster, monkeypatch):
    """The paths and bodies of the client's POST requests."""
    request, bodies = cluster._transport.request, []

    def noting(method, path, *rest, **named):
        if method == "POST":
            bodies.append((path, bytes(named["body"])))
        return request(method, path, *rest, **named)

    monkeypatch.setattr(cluster._transport, "request", noting)
    return bodies


def together(cluster, submit):
    """Returns the futures of `submit`, which the sender sees all at once."""
    go = threading.Event()
    cluster._dispatcher.get()._sender.add(go.wait)
    try:
        return submit()
    finally:
        go.set()


def results(futures):
    return [future.result(TIMEOUT_SECONDS) for future in futures]


def waiter(gate):
    def wait(value=None):
        while not gate.exists():
            time.sleep(0.02)
        return value

    return wait


def test_calls_share_an_array_and_fail_alone(cluster, executor):
    calls = together(cluster, lambda: [executor.submit(divmod, 12, number) for number in range(5)])
    assert results(calls[1:]) == [(12, 0), (6, 0), (4, 0), (3, 0)]
    assert isinstance(calls[0].exception(TIMEOUT_SECONDS), ZeroDivisionError)
    assert [str(call) for call in calls] == [f"{calls[0].id}.{index}" for index in range(5)]
    assert isinstance(calls[0].retry().exception(TIMEOUT_SECONDS), ZeroDivisionError)


def test_a_call_ends_before_its_array_however_many_are_open(cluster, executor, tmp_path):
    stuck = cluster.executor(labels=["nobody"])
    for _ in range(_calls.FOLLOWERS + 1):
        assert together(cluster, lambda: [stuck.submit(abs, n) for n in range(4)])[0].id
    works = [waiter(tmp_path / "gate"), abs, abs, abs]
    calls = together(cluster, lambda: [executor.submit(work, 1) for work in works])
    assert (results(calls[1:]), calls[0].done()) == ([1, 1, 1], False)
    stuck.shutdown(cancel_futures=True)


@pytest.mark.parametrize(("options", "jobs"), [({}, 10), ({"chunksize": 4}, 3), ({"buffersize": 2}, 10)])
def test_map_makes_a_job_of_each_chunk(executor, options, jobs):
    def where(a, b):
        return a + b, (riftmesh.current_job().id, riftmesh.current_job().index)

    sums, places = zip(*executor.map(where, range(10), range(11), **options), strict=True)
    assert (sums, len(set(places))) == (tuple(range(0, 20, 2)), jobs)
    with pytest.raises(ValueError, match="chunksize"):
        executor.map(abs, [1], chunksize=0)


def test_a_map_that_times_out_cancels_its_calls(cluster, executor, tmp_path):
    with pytest.raises(TimeoutError):
        next(executor.map(waiter(tmp_path / "gate"), range(50), timeout=0.2))
    wait_for("their end", lambda: not cluster.jobs(status="queued") + cluster.jobs(status="processing"))


def test_one_call_of_an_array_is_cancelled_and_a_shutdown_spares_those_that_run(cluster, executor, tmp_path):
    calls = together(cluster, lambda: [executor.submit(waiter(tmp_path / "gate"), n) for n in range(6)])
    wait_for("their start", lambda: calls[0].running() and calls[1].running())
    assert calls[5].cancel() and not calls[4].done()
    executor.shutdown(wait=False, cancel_futures=True)
    spared = [call for call in calls if not call.cancelled()]
    (tmp_path / "gate").touch()
    assert results(spared) == list(range(len(spared))) and len(spared) >= 2


def test_a_call_that_is_cancelled_in_time_is_never_sent(cluster, executor, sent):
    assert together(cluster, lambda: executor.submit(abs, 1).cancel())
    executor.shutdown()
    assert sent == []


def test_errors_of_pickling_and_submitting_come_from_the_future(cluster, executor):
    assert isinstance(executor.submit(id, threading.Lock()).exception(TIMEOUT_SECONDS), TypeError)
    assert isinstance(cluster.executor(slots=0).submit(abs, 1).exception(TIMEOUT_SECONDS), riftmesh.Refused)


def test_a_program_ends_only_after_its_calls(cluster, tmp_path):
    submit = f"submit(os.mkdir, {str(tmp_path / 'ran')!r})"
    code = f"import os, riftmesh; riftmesh.Cluster({cluster.url!r}).executor().{submit}"
    subprocess.run([sys.executable, "-c", code], env=os.environ | {"PYTHONPATH": str(ROOT / "python")}, check=True)
    assert (tmp_path / "ran").exists()


@pytest.mark.parametrize("make", [numpy.ones, lambda size: bytearray(b"\1" * 8 * size), lambda size: [1.0] * size])
def test_a_large_argument_travels_once_for_each_of_its_states(executor, sent, make):
    def spoil(data, _):
        seen, data[7777] = data[7777], 9
        return seen

    data = make(1_100_000)
    calls = [executor.submit(spoil, data, n) for n in range(6)]
    data[7777] = 2
    calls += [executor.submit(spoil, data, n) for n in range(6)]
    assert results(calls) == [1] * 6 + [2] * 6
    assert sum(len(body) for _, body in sent) < 3 * 8_800_000


def test_joblib_sends_shared_data_once(cluster, sent):
    data = numpy.random.rand(500_000)
    with joblib.parallel_config(backend=ClusterBackend(cluster)):
        assert joblib.Parallel(batch_size=1)(joblib.delayed(numpy.take)(data, n) for n in range(12)) == list(data[:12])
    assert sum(len(body) for _, body in sent) < 2 * data.nbytes


def test_an_argument_that_the_cluster_has_dropped_is_sent_again(executor):
    data = os.urandom(100_000)
    first = executor.submit(len, data)
    first.result(TIMEOUT_SECONDS)
    first.delete()
    assert executor.submit(len, data).result(TIMEOUT_SECONDS) == len(data)


@pytest.mark.parametrize("size", [20_000, 100_000, 2_000_000])
def test_each_call_gets_its_own_data_and_returns_it(executor, size):
    data = [os.urandom(size) for _ in range(5)]
    assert list(executor.map(bytes, data)) == data
    assert executor.submit(bytes, data[0]).result(TIMEOUT_SECONDS) == data[0]


def test_results_of_100_kb_need_no_files(cluster, executor):
    calls = together(cluster, lambda: [executor.submit(os.urandom, 100_000) for _ in range(4)])
    assert [len(result) for result in results(calls)] == [100_000] * 4
    assert cluster._transport.get(f"/v1/tasks/{calls[0].id}/files", {"index": 0, "folder": "result"}) == []


def test_a_future_stands_for_a_result_that_the_client_does_not_send(cluster, executor, sent):
    parts = together(cluster, lambda: [executor.submit(os.urandom, 50_000) for _ in range(100)])
    assert parts[0].id
    failed, some = together(cluster, lambda: [executor.submit(int, text) for text in "x123"])[:2]
    whole = executor.submit(lambda parts, *, more: (b"".join(parts), more), parts, more={"a": some})
    assert whole.result(TIMEOUT_SECONDS) == (b"".join(results(parts)), {"a": 1})
    assert list(executor.map(lambda other: some + other, [some, 2])) == [2, 3]
    assert sum(len(body) for _, body in sent) < 50_000
    assert executor.submit(abs, executor.submit(abs, failed)).exception(TIMEOUT_SECONDS) is failed.exception()


def test_futures_beyond_the_inputs_of_a_job_or_without_their_jobs_still_work(executor, sent):
    parts = [executor.submit(abs, 0)]
    for _ in range(70):
        parts.append(executor.submit((1).__add__, parts[-1]))
    assert executor.submit(sum, parts).result(TIMEOUT_SECONDS) == sum(range(71))
    assert sum(b'"sum-' in body for _, body in sent) == 1
    parts[1].delete()
    assert executor.submit(sum, parts[:3]).result(TIMEOUT_SECONDS) == 3


def test_a_project_runs_as_it_is_now(cluster, sent, tmp_path):
    def look():
        import lab.model

        return lab.model.VERSION, sorted(name for name in os.listdir() if name != "__pycache__"), id(lab.model)

    (tmp_path / "lab").mkdir()
    (tmp_path / "data").write_bytes(data := os.urandom(2 << 20))
    for name, text in {".gitignore": ".env\n", ".env": "secret", "lab/__init__.py": ""}.items():
        (tmp_path / name).write_text(text)
    executor = cluster.executor(folder=tmp_path, attempts=1)
    for version in range(3):
        (tmp_path / "lab/model.py").write_text(f"VERSION = {version}")
        seen = results([executor.submit(look) for _ in range(6)])
        assert [one[:2] for one in seen] == [(version, [".gitignore", "data", "lab"])] * 6
    assert sum(data[:100] in body for _, body in sent) == 1
    assert isinstance(cluster.executor().submit(look).exception(TIMEOUT_SECONDS), ModuleNotFoundError)


def test_a_call_gets_the_project_as_it_was_when_it_was_submitted(cluster, tmp_path):
    executor, calls = cluster.executor(folder=tmp_path), []
    with pytest.warns(match="config keeps changing"):
        for number in "0123456789":
            (tmp_path / "config").write_text(number)
            calls.append(executor.submit(lambda: open("config").read()))  # noqa: SIM115
    assert results(calls) == list("0123456789")


def test_a_callback_can_cancel_the_other_calls_after_a_refusal(cluster):
    executor = cluster.executor(after="j999999")
    calls = [executor.submit(abs, number) for number in range(8)]
    for call in calls:
        call.add_done_callback(lambda _: [other.cancel() for other in calls])
    assert not concurrent.futures.wait(calls, TIMEOUT_SECONDS).not_done


def test_a_process_stays_warm_while_its_project_is_the_same(cluster, tmp_path):
    def count():
        import counter

        counter.CALLS += 1
        return counter.CALLS

    (tmp_path / "counter.py").write_text("CALLS = 0")
    executor = cluster.executor(folder=tmp_path)
    assert max(executor.submit(count).result(TIMEOUT_SECONDS) for _ in range(3)) > 1


def test_what_a_call_prints_is_shown(cluster, capsys):
    with cluster.executor(logs=True) as executor:
        list(executor.map(print, "abcd"))
        executor.submit(print, "e")
    assert sorted(capsys.readouterr().out.split()) == list("abcde")


def test_jobs_and_calls_can_be_awaited(cluster, executor, tmp_path):
    async def main():
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(slow, 0.1)
        in_loop = asyncio.get_running_loop().run_in_executor(executor, abs, -3)
        return await asyncio.gather(cluster.submit("same", {"value": 1}), executor.submit(abs, -2), in_loop)

    slow = cluster.submit("gate", {"path": tmp_path / "gate"})
    assert asyncio.run(main()) == [1, 2, 3]
    wait_for("its cancellation", slow.cancelled)


def test_a_callback_can_wait_for_a_call_of_its_own_array(cluster, executor, tmp_path):
    works, seen = [waiter(tmp_path / "first"), waiter(tmp_path / "second"), abs, abs], concurrent.futures.Future()
    calls = together(cluster, lambda: [executor.submit(work, 1) for work in works])
    calls[0].add_done_callback(lambda _: ((tmp_path / "second").touch(), seen.set_result(calls[1].result())))
    (tmp_path / "first").touch()
    assert seen.result(TIMEOUT_SECONDS) == 1


def test_ctrl_c_says_how_to_attach_again(cluster, tmp_path):
    # A shell starts its background jobs with the signal ignored.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    gate = {"path": tmp_path / "gate"}
    job, array = cluster.submit("gate", gate), cluster.map("gate", [gate])
    for wait, attach in ((job.result, f'cluster.job("{job}")'), (lambda: list(array), f'cluster.array("{array}")')):
        threading.Timer(0.3, signal.pthread_kill, [threading.get_ident(), signal.SIGINT]).start()
        with pytest.raises(KeyboardInterrupt) as caught:
            wait()
        assert attach in caught.value.__notes__[0]
    (tmp_path / "gate").touch()
    assert (job.result(TIMEOUT_SECONDS), list(array)) == (None, [None])


def test_mistakes_are_named(cluster, tmp_path):
    with pytest.raises(TypeError, match="executor"):
        cluster.submit(abs, 3)
    with pytest.raises(riftmesh.Refused, match="no task 'sqare'.*same"):
        cluster.submit("sqare")
    with riftmesh.Cluster(cluster.url) as remote, pytest.warns(match="no worker offers the task 'sqare'"):
        job = remote.submit("sqare")
        with pytest.raises(TimeoutError):
            job.result(OFFER_SECONDS + 0.2)
        job.cancel()
    with pytest.raises(FileNotFoundError, match="ca.pem"):
        riftmesh.Cluster("https://127.0.0.1:1", "key", ca=tmp_path / "ca.pem")
