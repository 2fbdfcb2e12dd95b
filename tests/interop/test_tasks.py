"""Users' programs as jobs, through the command line and the Python package."""

import concurrent.futures
import json
import multiprocessing
import os
import signal
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from api_client import send
from harness import ROOT, program, task_options
from nodes import BINARY, TIMEOUT_SECONDS, free_port, wait_for
from PIL import Image

import riftmesh

ENVIRONMENT = os.environ | {"PYTHONPATH": str(ROOT / "python"), "RIFTMESH_BINARY": str(BINARY)}


def worker(launcher, voters, name="w", slots=2):
    options = task_options(launcher.directory)
    node = launcher.node(name, voters, "--role", "worker", "--kinds", "evaluate", "--slots", str(slots), *options)
    wait_for("its offer", lambda: any(name in offer["nodes"] for offer in voters[0].ask("/v1/tasks/offers")))
    return node


def stop_learning(voter):
    wait_for("the configuration", lambda: voter.ask("/v1/status")["progress"])
    voter.run("learn", "remove", "hex8_2p")


@pytest.fixture(scope="module")
def nodes(module_launcher):
    """A voter that plays no games, and a worker."""
    (voter,) = module_launcher.voters()
    stop_learning(voter)
    with pytest.MonkeyPatch.context() as environment:
        environment.setenv("A_SECRET", "of the node")
        return voter, worker(module_launcher, [voter])


@pytest.fixture
def cluster(nodes):
    # The worker comes first, and must send the client on.
    with riftmesh.Cluster([nodes[1].address, nodes[0].address]) as client:
        yield client


def shell(cluster, script, **options):
    return cluster.submit("shell", files={"run.sh": script.encode()}, attempts=1, **options)


def said(node, *words):
    """Returns the standard error of a command that succeeds."""
    return subprocess.run([BINARY, *words, "--addr", node.address], capture_output=True, text=True, check=True).stderr


def failing(node, *words):
    done = subprocess.run([BINARY, *words, "--addr", node.address], capture_output=True, text=True)
    assert done.returncode != 0, done.stdout
    return done.stderr


def test_files_go_in_and_out_on_the_command_line(nodes, tmp_path):
    voter, data = nodes[0], os.urandom(17 << 20)
    (tmp_path / "big").write_bytes(data)
    (tmp_path / "run.sh").write_text("cp input/big job.json output; echo copied; echo '{\"result\": 1e400}' >&3")
    submit = ("job", "submit", "--task", "shell", "--input", tmp_path / "run.sh")
    first = voter.run(*submit, "--input", tmp_path / "big", "--param", "width=800").strip()
    second = voter.run(*submit, "--input", f"{first}:big").strip()
    voter.run("job", "fetch", second, "--out", tmp_path / "out")
    assert (tmp_path / "out/big").read_bytes() == data
    assert voter.run("job", "results", first) == "1e400\n"
    assert voter.run("job", "logs", first, "--follow") == "copied\n"
    assert "17.00 MiB" in voter.run("job", "files", first)
    assert '{"width":800}' in voter.run("job", "show", first)
    assert "done" in voter.run("job", "watch", first, second)
    assert "--force" in failing(voter, "job", "fetch", first, "--out", tmp_path / "out")
    with send(f"{voter.url}/v1/tasks/{first}/file?name=big", headers={"Range": "bytes=16777210-16777220"}) as part:
        assert (part.status, part.read()) == (206, data[16777210:16777221])
    voter.run("job", "delete", first)
    assert "has been deleted" in failing(voter, "job", "show", first)


def test_lists_and_changes_take_tasks_arrays_and_members(nodes, cluster):
    voter = nodes[0]

    def listed(*words):
        return [line.split()[0] for line in voter.run("job", *words).splitlines() if line.startswith("j")]

    failed = shell(cluster, "exit 3", tenant="mixed")
    assert failed.exception(TIMEOUT_SECONDS)
    waiting = cluster.submit("nowhere", labels=["nobody"], tenant="mixed")
    array = cluster.map("shell", [0], files={"run.sh": b"sleep 600"}, tenant="mixed")
    member = f"{array.id}.0"
    wait_for("its member", lambda: member in listed("list", "--node", "w"))
    assert listed("list", "--tenant", "mixed") == [array.id, waiting.id, failed.id]
    assert listed("list", "--task", "shell", "--tenant", "mixed", "--state", "running") == [array.id]
    assert listed("history", "--tenant", "mixed") == listed("history", failed.id) == [failed.id]
    assert "  attempts" in voter.run("job", "show", failed.id)
    as_json = json.loads(voter.run("job", "list", "--tenant", "mixed", "--json"))
    assert (as_json["answer"], "tasks" in as_json) == ([], False)
    assert len(json.loads(voter.run("job", "list", "--tenant", "mixed", "--tasks", "--json"))["jobs"]) == 3
    assert json.loads(voter.run("job", "history", "--tenant", "mixed", "--json"))["answer"]["jobs"] == []

    # Programs that do not ask for tasks, and keys that may not see them, get none.
    assert voter.ask("/v1/jobs?tenant=mixed") == []
    for tenant in ([], ["--tenant", "other"]):
        key = voter.run("key", "create", "--scope", "read", *tenant).strip()
        assert listed("list", "--tenant", "mixed", "--key", key) == []
        assert listed("history", "--tenant", "mixed", "--key", key) == []
        assert "is a task" in failing(voter, "job", "show", failed.id, "--key", key)

    cancel = ("job", "cancel", "--tenant", "mixed", "--state", "ready", "--yes")
    assert "leaving out 1 matching task" in said(voter, *cancel)
    assert waiting.info()["state"] == "ready"
    assert "cancelled 1 of 1 job" in voter.run(*cancel, "--tasks")
    voter.run("job", "retry", waiting.id)
    own = voter.run("key", "create", "--scope", "submit", "--tenant", "mixed").strip()
    assert "cancelled 1 of 1 job" in voter.run(*cancel, "--key", own)
    assert "has no member 0" in failing(voter, "job", "cancel", f"{waiting.id}.0")
    voter.run("job", "cancel", member)
    wait_for("its end", lambda: array.id in listed("history", "--tenant", "mixed"))
    assert listed("history", member) == [member]
    voter.run("job", "retry", member)
    voter.run("job", "cancel", array.id)


def test_a_worker_never_omits_tasks_silently(nodes, cluster):
    voter, other = nodes
    job = cluster.submit("nowhere", labels=["nobody"], tenant="far")
    key = ("--key", voter.run("key", "create", "--scope", "submit", "--tenant", "far").strip())
    status = [BINARY, "queue", "status", *key, "--addr", other.address]
    wait_for("the key", lambda: subprocess.run(status, capture_output=True).returncode == 0)
    for verb in ("list", "history"):
        assert "tasks are left out" in said(other, "job", verb, *key)
    cancel = ("job", "cancel", "--state", "ready", "--tenant", "far", "--yes", *key)
    assert "ask a voter" in failing(other, *cancel)
    assert "found 1 job" in said(voter, *cancel, "--addr", other.address)
    assert job.info()["state"] == "cancelled"


def test_a_watch_outlives_a_task_that_is_deleted(nodes, cluster):
    first, second = (cluster.submit("nowhere", labels=["nobody"]).id for _ in range(2))
    nodes[0].run("job", "cancel", first)
    command = [BINARY, "job", "watch", first, second, "--addr", nodes[0].address]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as watch:
        assert "cancelled" in watch.stdout.readline()
        nodes[0].run("job", "delete", first)
        nodes[0].run("job", "cancel", second)
        assert f"{second} nowhere cancelled" in watch.communicate(timeout=TIMEOUT_SECONDS)[0]
    assert watch.returncode == 1


def test_a_task_waits_for_its_delay_and_recurs(nodes, cluster):
    late = cluster.submit("nowhere", delay="1h")
    assert late.info()["state"] == "delayed"
    late.cancel()
    shell(cluster, "true", every="1h", name="hourly", tenant="series").result(TIMEOUT_SECONDS)
    later, first = nodes[0].ask("/v1/tasks?tenant=series")["jobs"]
    assert (first["name"], later["name"], later["state"]) == (None, "hourly", "delayed")
    voter = nodes[0]
    voter.run("job", "delete", first["id"])
    assert shell(cluster, "true", every="1h", name="hourly", tenant="series").id == later["id"]
    for other in ({"every": "2h"}, {}):
        with pytest.raises(riftmesh.Refused, match="has this name"):
            shell(cluster, "true", name="hourly", tenant="series", **other)
    nodes[0].run("job", "cancel", later["id"])
    assert "single job" in failing(nodes[0], "job", "submit", "--task", "quiet", "--count", "2", "--every", "1h")


def test_jobs_are_futures(cluster):
    values = [2**100, 0.1 + 0.2, "é" * 3000, {"z": 1, "a": [None]}]
    jobs = [cluster.submit("echo", {"value": value}) for value in values]
    assert not concurrent.futures.wait(jobs, TIMEOUT_SECONDS).not_done
    assert repr([job.result() for job in jobs]) == repr(values)
    assert "".join(jobs[0].logs()) == "a stray line\n"
    with pytest.raises(riftmesh.TaskError, match="SIGABRT"):
        cluster.submit("echo", "crash", attempts=2, backoff=0).result()
    waiting = cluster.submit("echo", labels=["nobody"])
    assert "w lacks the label nobody" in waiting.why()
    assert waiting.cancel() and concurrent.futures.wait([waiting], TIMEOUT_SECONDS).done


def test_an_array_is_found_by_its_name_and_retries_its_failures(cluster, tmp_path):
    def odd(count=6):
        return cluster.map("odd", range(count), {"unless": str(tmp_path / "fixed")}, name="odd", return_exceptions=True)

    array = odd()
    assert [isinstance(result, riftmesh.TaskError) for result in array] == [False, True] * 3
    assert 'raise riftmesh.Fatal(f"{number} is odd")' in array.member(3).exception().traceback
    (tmp_path / "fixed").touch()
    array.retry()
    assert (odd().id, list(odd())) == (array.id, list(range(6)))
    with pytest.raises(riftmesh.Refused, match="has this name"):
        odd(7)


def test_a_failed_array_shows_its_latest_cause(nodes, cluster, tmp_path):
    script = b"grep -q '\"index\":0' job.json && sleep 600; cat job.json; exit 1"
    array = cluster.map("shell", range(2), files={"run.sh": script}, attempts=1, max_fails=0)
    for read in (list, lambda array: array.fetch(tmp_path)):
        with pytest.raises(riftmesh.TaskError, match="exited with code 1"):
            read(array)
    wait_for("its members' end", lambda: array.info()["array"]["processing"] == 0)
    array.retry()
    assert array.info(60)["state"] == "dead"
    (failure,) = nodes[0].ask(f"/v1/tasks/{array}/results")["results"]
    assert failure["error"] == array.member(1).exception().traceback


def test_ordinary_python_works(cluster):
    array = cluster.map("echo", [1])
    assert cluster.submit("pool", after=array).result(TIMEOUT_SECONDS) == [2, 4]
    unsendable = cluster.submit("echo", "set", after=array.id, backoff="1h")
    assert "set is not JSON" in str(unsendable.exception(TIMEOUT_SECONDS))


def test_a_future_outlasts_an_outage(cluster, monkeypatch):
    post, outages = cluster._transport.post, [riftmesh.Unavailable("no voter answers")] * 2

    def unreliable(path, *rest, **named):
        if path == "/v1/tasks/wait" and outages:
            raise outages.pop()
        return post(path, *rest, **named)

    monkeypatch.setattr(cluster._transport, "post", unreliable)
    assert (shell(cluster, "sleep 1").exception(TIMEOUT_SECONDS), outages) == (None, [])


def test_old_results_are_read_from_files(cluster):
    items = [f"{n:01000}" for n in range(2500)]
    gate = shell(cluster, "sleep 5")
    array = cluster.map("echo", items, after=gate)
    gate.result()
    before = task_files(cluster)
    assert list(array) == items
    wait_for("pages", lambda: task_files(cluster) > before)
    assert (list(array), array.member(7).result()) == (items, items[7])


def test_the_status_of_the_queue_counts_tasks(nodes, cluster):
    wait_for("an empty queue", lambda: nodes[0].ask("/v1/queue")["live"] == 0)
    gate = shell(cluster, "sleep 600")
    array = cluster.map("echo", range(5), after=gate)
    try:
        assert "\n2 unfinished job(s) are users' tasks" in nodes[0].run("queue", "status")
    finally:
        array.cancel()
        gate.cancel()


def task_files(cluster):
    metrics = send(f"{cluster.url.split(',')[1]}/metrics").read().decode()
    return sum(
        float(line.split()[1]) for line in metrics.splitlines() if line.startswith('riftmesh_files{class="task"')
    )


def is_alive(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().split()[2] != "Z"
    except OSError:
        return False


ESCAPE = "trap '' TERM; setsid sh -c 'sleep 600 & echo $!' ; sleep 600"


def escaped_process(job):
    return int(next(text for text in job.logs(follow=True) if text))


@pytest.mark.parametrize(
    ("script", "reason"),
    [
        ("echo last words; kill -SEGV $$", "last words\nthe program was killed by signal 11"),
        ("cat /dev/zero > output/zeros", "disk-limit of 64 MiB"),
        ("yes | head -c 50000000; exit 3", "exited with code 3"),
        ("echo hello >&3", "descriptor 3 is invalid"),
        ("ln -s /etc/passwd output/a", "is a link"),
    ],
)
def test_a_bad_program_fails_with_its_reason(cluster, script, reason):
    job = shell(cluster, script)
    assert reason in job.exception(TIMEOUT_SECONDS).traceback
    assert len("".join(job.logs())) < 2 << 20


def test_no_process_outlives_its_job(cluster):
    job = shell(cluster, ESCAPE, time_limit=1)
    assert "time limit" in str(job.exception(TIMEOUT_SECONDS))
    assert not is_alive(escaped_process(job))


def test_no_program_outlives_its_reaper(cluster):
    job = shell(cluster, "sleep 600 & echo $PPID $!; wait")
    reaper, child = map(int, next(text for text in job.logs(follow=True) if text).split())
    os.kill(reaper, signal.SIGKILL)
    assert "was killed" in str(job.exception(TIMEOUT_SECONDS))
    wait_for("the end of its child", lambda: not is_alive(child))


def test_the_child_of_a_shell_saves_its_state_when_it_is_preempted(cluster):
    child = "trap 'sleep 1; echo whole > state/a; exit' TERM; echo ready; while :; do sleep 1; done"
    job = shell(cluster, f'cat state/a 2>&- && exit; sh -c "{child}"; exit 1', gives_way=True, slots=2)
    next(text for text in job.logs(follow=True) if text)
    cluster.submit("echo", priority=200).result(TIMEOUT_SECONDS)
    job.result(TIMEOUT_SECONDS)
    assert "".join(job.logs()).endswith("\nwhole\n")


def test_a_save_that_fails_is_not_handed_on(cluster):
    save = """save() { touch state/half; echo '{"error": "no"}' >&3; exit; }; trap save TERM"""
    job = shell(cluster, f"{save}; echo found $(ls state); while :; do sleep 1; done", gives_way=True, slots=2)
    next(text for text in job.logs(follow=True) if text)
    cluster.submit("echo", priority=200).result(TIMEOUT_SECONDS)
    wait_for("the next attempt", lambda: job.info()["state"] == "leased")
    wait_for("its line", lambda: "".join(job.logs()).count("found") == 2)
    printed = "".join(job.logs())
    job.cancel()
    assert printed.endswith("\nfound\n")


@pytest.mark.parametrize("within", ["executor", "pool"])
def test_a_task_with_forked_children_saves_its_state(cluster, within, request):
    job = cluster.submit("resume", {"within": within}, gives_way=True, slots=2)
    # A job that has lost its state would keep all slots from the later tests.
    request.addfinalizer(lambda: job.done() or job.cancel())
    next(text for text in job.logs(follow=True) if text)
    cluster.submit("echo", priority=200).result(TIMEOUT_SECONDS)
    assert job.result(TIMEOUT_SECONDS) == ["half", 1]


@pytest.mark.parametrize(("moment", "method"), [("c_return", "__enter__"), ("call", "__exit__")])
def test_a_stop_leaves_no_lock_of_a_pool_taken(moment, method):
    def stop(frame, event, _):
        if (event, frame.f_code.co_name) == (moment, method):
            riftmesh.worker._stop(signal.SIGTERM, frame)

    lock, handler = multiprocessing.Lock(), signal.getsignal(signal.SIGTERM)
    with pytest.raises(riftmesh.Stopping):
        sys.setprofile(stop)
        with lock:
            pass
    signal.signal(signal.SIGTERM, handler)
    assert lock.acquire(block=False)


def test_futures_end_with_their_local_node(monkeypatch):
    monkeypatch.setenv("RIFTMESH_BINARY", str(BINARY))
    with riftmesh.local() as local:
        job = local.executor().submit(signal.pause)
        _, _, (process, *_), _ = local._stop.peek()
        process.kill()
        assert "has ended" in str(job.exception(30))


def test_a_job_for_the_gpu_ends_the_idle_programs_of_other_tenants(launcher, tmp_path_factory):
    started, config = tmp_path_factory.mktemp("started"), launcher.directory / "gpu.toml"
    # The first two jobs wait for each other, so that each gets a process.
    script = f"""while read -r job <&3; do
        touch {started}/$$
        until [ $(ls {started} | wc -l) -ge 2 ]; do sleep 0.05; done
        printf '{{"result": %s}}\\n' $$ >&3
    done"""
    keys = f"warm = true, gpu = true, allow-write = ['{started}']"
    config.write_text(f"task.pid = {{ command = {json.dumps(['sh', '-c', script])}, {keys} }}")
    (voter,) = launcher.voters()
    stop_learning(voter)
    launcher.node("w", [voter], "--role", "worker", "--kinds", "evaluate", "--gpu", "simulated", "--config", config)
    wait_for("its offer", lambda: voter.ask("/v1/tasks/offers"))
    with riftmesh.Cluster(voter.address) as cluster:
        jobs = [cluster.submit("pid", tenant="ana") for _ in range(2)]
        processes = [Path(f"/proc/{job.result(TIMEOUT_SECONDS)}") for job in jobs]
        assert all(process.exists() for process in processes)
        cluster.submit("pid", tenant="bob", device="cuda").result(TIMEOUT_SECONDS)
    wait_for("their end", lambda: not any(process.exists() for process in processes), 20)


def test_tasks_that_reserve_parts_of_a_gpu_run_at_the_same_time(launcher, tmp_path_factory):
    started, config = tmp_path_factory.mktemp("started"), launcher.directory / "gpu.toml"
    config.write_text(f"task.shell = {{ command = ['sh', 'input/run.sh'], gpu = true, allow-write = ['{started}'] }}")
    (voter,) = launcher.voters()
    stop_learning(voter)
    # No driver reports the memory of a simulated GPU, so the worker is told. The two parts fill it exactly.
    gpu = ("--gpu", "simulated", "--gpu-memory-mib", "1000")
    launcher.node("w", [voter], "--role", "worker", "--kinds", "evaluate", *gpu, "--config", config)
    wait_for("its offer", lambda: voter.ask("/v1/tasks/offers"))
    with riftmesh.Cluster(voter.address) as cluster:

        def submit(own, other, mib):
            # Each task waits for the other's file, so the first never ends if it has the GPU to itself.
            script = f"touch {started}/{own}; until [ -e {started}/{other} ]; do sleep 0.05; done"
            return shell(cluster, script, device="cuda", gpu_memory_mib=mib)

        for job in (submit("a", "b", 400), submit("b", "a", 600)):
            job.result(TIMEOUT_SECONDS)


def test_a_tenant_sees_only_its_own(nodes, cluster):
    def client(tenant):
        key = nodes[0].run("key", "create", "--scope", "submit", "--tenant", tenant)
        return riftmesh.Cluster(nodes[0].address, key)

    ana, bob = client("ana"), client("bob")
    job = shell(ana, "echo private | tee output/a", name="mine")
    job.result()
    assert bob.jobs() == [] and cluster.job(job.id).info()["tenant"] == "ana"
    headers = {"Authorization": f"Bearer {bob._transport.key}"}
    for route in ("", "/log", "/files", "/file?name=a", "/why", "/results"):
        assert send(f"{nodes[0].url}/v1/tasks/{job.id}{route}", headers=headers).status == 404
    assert json.load(send(f"{nodes[0].url}/v1/tasks/events?after=0", headers=headers))["answer"]["events"] == []
    for wrong, why in (
        (lambda: bob.submit("shell", input_from=[job]), "of this tenant"),
        (lambda: bob.submit("shell", tenant="ana"), "another tenant"),
        (lambda: bob.submit("python"), "only admin keys"),
        (lambda: bob.submit("shell", files={"../a": b"a"}), "leaves its folder"),
    ):
        with pytest.raises(riftmesh.Refused, match=why):
            wrong()
    nodes[0].run("config", "set", "tasks.quota-mib", "1")
    try:
        with pytest.raises(riftmesh.Refused, match="quota"):
            bob.submit("shell", files={"a": os.urandom(2 << 20)})
        assert "quota" in str(shell(bob, "head -c 2000000 /dev/urandom > output/a").exception(TIMEOUT_SECONDS))
    finally:
        nodes[0].run("config", "unset", "tasks.quota-mib")


def test_a_task_has_neither_the_nodes_keys_nor_its_variables(nodes, cluster, module_launcher):
    port, folder = nodes[1].address.split(":")[1], module_launcher.directory
    paths = [module_launcher.credential, *(path for path in (folder / port).iterdir() if path.is_file())]
    seen = cluster.submit("snoop", {"paths": paths}).result()
    assert (len(paths) > 1, seen["read"], "A_SECRET" in seen["variables"]) == (True, [], False)


def test_a_voter_offers_no_task_unless_it_is_told_to(launcher):
    voter = launcher.node("v", [], "--bootstrap-expect", "1", "--slots", "1", *task_options(launcher.directory))
    assert voter.process.wait(TIMEOUT_SECONDS) == 1
    assert "--tasks-on-voter" in voter.log.read_text()


def test_a_webhook_and_a_file_get_events_in_order(nodes, cluster, tmp_path):
    received = []

    class Hook(BaseHTTPRequestHandler):
        def do_POST(self):
            received.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            self.send_response(503 if len(received) == 1 else 204)
            self.end_headers()

    server = HTTPServer(("127.0.0.1", 0), Hook)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    lines, once = tmp_path / "events.jsonl", ("events", "publish", "--once", "--task", "quiet", "--position")
    nodes[0].run(*once, tmp_path / "file", "--jsonl", lines)
    job = cluster.submit("quiet")
    job.result()
    # The record goes before its events are stored.
    job.delete()
    wait_for(
        "three lines",
        lambda: nodes[0].run(*once, tmp_path / "file", "--jsonl", lines) or lines.read_text().count("\n") == 3,
    )
    assert [json.loads(line)["type"] for line in lines.open()] == ["queued", "started", "completed"]
    nodes[0].run(
        *once, tmp_path / "hook", "--all", "--form", "cl", "--webhook", f"http://127.0.0.1:{server.server_port}"
    )
    server.shutdown()
    assert [event["event_type"] for event in received] == ["queued", "queued", "processing", "completed"]


def test_work_survives_its_workers_its_leader_and_its_script(launcher, tmp_path):
    voters = launcher.voters(3)
    stop_learning(voters[0])
    addresses, first = ",".join(voter.address for voter in voters), worker(launcher, voters, "first")
    cluster = riftmesh.Cluster(addresses)
    resumed = cluster.submit("resume")
    wait_for("its progress", lambda: resumed.info()["progress"] == 40)
    first.process.terminate()
    first.process.wait(TIMEOUT_SECONDS)
    second = worker(launcher, voters, "second")
    assert resumed.result(TIMEOUT_SECONDS) == ["half", 1]

    port = str(free_port())
    broker = subprocess.Popen([program("mosquitto"), "-p", port])
    listen = [program("mosquitto_sub"), "-h", "127.0.0.1", "-p", port, "-t", "t", "-q", "1", "-c", "-i", "listener"]
    heard = tmp_path / "heard"
    try:
        wait_for("the subscription", lambda: subprocess.run([*listen, "-E"]).returncode == 0)
        publish = ("--mqtt", f"mqtt://127.0.0.1:{port}", "--topic", "t", "--all", "--position", tmp_path / "position")
        launcher.start("publisher", "", "events", "publish", *publish, "--addr", addresses)
        (tmp_path / "in").mkdir()
        for n in range(30):
            Image.new("RGB", (128, 64), (n, 0, 0)).save(tmp_path / f"in/{n:02}.png")
        script = [sys.executable, ROOT / "examples/pictures.py", tmp_path / "in", tmp_path / "out", addresses]
        stubborn = shell(cluster, ESCAPE, slots=2)
        escaped = escaped_process(stubborn)
        with subprocess.Popen(script, env=ENVIRONMENT) as killed:
            # The stubborn job holds every slot, so all pictures are still to do.
            wait_for("the array", lambda: cluster.jobs("resize"))
            leader = voters[0].ask("/v1/leader")["name"]
            for process in (killed, second.process, *(voter.process for voter in voters if voter.name == leader)):
                process.send_signal(signal.SIGKILL)
        wait_for("the end of the dead node's processes", lambda: not is_alive(escaped))
        stubborn.cancel()
        worker(launcher, [voter for voter in voters if voter.name != leader], "third")
        printed = subprocess.check_output(script, env=ENVIRONMENT, text=True, timeout=TIMEOUT_SECONDS)
        assert printed.splitlines() == [f"{n:02}.png 64 32" for n in range(30)]
        assert [Image.open(tmp_path / f"out/{n}/{n:02}.png").getpixel((0, 0))[0] for n in range(30)] == list(range(30))

        def endings():
            with heard.open("a") as output:
                subprocess.run([*listen, "-W", "1"], stdout=output)
            events = map(json.loads, heard.read_text().splitlines())
            return {event["index"] for event in events if (event["task"], event["type"]) == ("resize", "completed")}

        wait_for("every ending", lambda: endings() == {None, *range(30)})
    finally:
        broker.kill()


@pytest.mark.parametrize(
    ("example", "last"),
    [("hello", "332833500"), ("grid_search", "the same as here: True"), ("cl_resize", "completed small.png (40, 30)")],
)
def test_the_examples_run(example, last):
    command = [sys.executable, ROOT / f"examples/{example}.py"]
    assert (
        subprocess.check_output(command, env=ENVIRONMENT, text=True, timeout=TIMEOUT_SECONDS).splitlines()[-1] == last
    )


def test_the_cold_example_runs_on_a_node_alone(launcher, tmp_path):
    address = f"127.0.0.1:{free_port()}"
    options = ("--config", ROOT / "examples/node.toml", "--dir", tmp_path / "data", "--http", address)
    node = launcher.start("alone", address, "node", "run", "--alone", *options)
    wait_for("its offer", lambda: node.ask("/v1/tasks/offers"))
    (tmp_path / "a.txt").write_text("one two two")
    assert node.run("job", "submit", "--task", "words", "--input", tmp_path / "a.txt", "--wait") == '{"words": 3}\n'
    assert node.ask("/v1/jobs") == []


def test_an_executor_runs_plain_functions(cluster):
    with cluster.executor() as executor:
        assert list(executor.map(lambda data: data[::-1], [b"ab", b"a" * 50_000])) == [b"ba", b"a" * 50_000]
        error = executor.submit(int, "x").exception(TIMEOUT_SECONDS)
    assert isinstance(error, ValueError) and "Traceback" in str(error.__cause__)
    with pytest.raises(riftmesh.TaskError, match="from Python 2.7"):
        cluster.submit("python", {"python": "2.7"}).result()
