"""Errors, filters, event streams, probes and traces, as a program sees them."""

import json
import os
import signal
import subprocess
from datetime import UTC, datetime
from typing import Any

import pytest
from api_client import Api, send, submission, submit, until, wait_for_dates
from nodes import BINARY, Launcher, Server, free_port, wait_for

# Jobs with this option stay ready, because no worker has the label.
PARKED = ("--label", "nobody")
HEALTH = f"127.0.0.1:{free_port()}"


@pytest.fixture(scope="module")
def nodes(module_launcher: Launcher) -> list[Server]:
    """Three voters and a worker with one slot, which all log JSON."""
    with pytest.MonkeyPatch.context() as environment:
        environment.setenv("RIFTMESH_LOG_FORMAT", "json")
        voters = module_launcher.voters(3)
        wait_for_dates(voters[0])
        worker = module_launcher.node("w", voters, "--role", "worker", "--slots", "1", "--health", HEALTH)
    wait_for("the worker's session", lambda: worker.ask("/v1/status")["sessions"])
    return [*voters, worker]


def changes(events: list[dict[str, Any]]) -> list[tuple[str, str]]:
    return [(event["id"], event["data"]["type"]) for event in events if event["event"] == "change"]


def test_errors_are_json_only_for_clients_that_ask(nodes: list[Server]) -> None:
    for api in map(Api, nodes[2:]):
        for path in ("/nothing", "/v1/jobs/j99999", "/v1/jobs/j99999/events"):
            assert api.error(path) == (404, "not-found", False)
        for query in ("since=soon", "node=nobody", "state=lost", "tennant=a"):
            for route in ("jobs", "history", "events"):
                assert api.error(f"/v1/{route}?{query}") == (400, "invalid", False)
        assert api.error("/v1/status", b"{}") == (405, "wrong-method", False)
        assert api.error("/v1/orders", b"{") == (400, "invalid", False)
        assert api.error("/v1/orders", b"{}", "text/plain") == (415, "wrong-content-type", False)
        assert send(f"{api.server.url}/v1/jobs/j99999", headers={"Accept": "*/*"}).read().startswith(b"there is no")


def test_lists_are_filtered_and_paged(nodes: list[Server]) -> None:
    voter, worker = nodes[2:]
    ran = submit(voter, "--tenant", "a&b")
    voter.run("job", "watch", ran)
    parked = [submit(voter, "--tenant", "a&b", *PARKED, configuration="square8_2p") for _ in range(3)][::-1]
    others = [submit(voter, "--tenant", "other", *PARKED) for _ in range(3)]
    voter.run("job", "cancel", others[0])
    voter.run("job", "cancel", parked[0])

    def listed(node: Server, verb: str, *options: str) -> list[str]:
        answer = json.loads(node.run("job", verb, "--json", "--tenant", "a&b", *options))["answer"]
        return [job["id"] for job in (answer if verb == "list" else answer["jobs"])]

    for node in (voter, worker):
        assert listed(node, "list", "--limit", "2") == parked[:2]
        assert listed(node, "list", "--limit", "2", "--before", parked[1]) == [parked[2], ran]
        assert listed(node, "list", "--configuration", "square8_2p", "--state", "ready") == parked[1:]
        assert listed(node, "list", "--node", "w", "--state", "done") == [ran]
        assert listed(node, "history", "--since", "1h") == [parked[0], ran]
        assert listed(node, "history", "--node", "w") == [ran]
        assert listed(node, "history", "--node", "v1") == []
        everything = node.ask("/v1/jobs?tenant=a%26b")
        for since in [job["changed_date"] for job in everything] + ["2999-01-01T00:00:00+01:00"]:
            expected = [job for job in everything if job["changed_date"] >= since]
            assert node.ask(f"/v1/jobs?tenant=a%26b&since={since}") == expected


def test_a_worker_streams_a_job_until_it_ends(nodes: list[Server]) -> None:
    job = submit(nodes[0], games=1_000_000)
    events = Api(nodes[3]).events("/v1/jobs/{id}/events", id=job)
    until(events, lambda event: event["event"] == "progress" and event["data"]["done"] > 0)
    running = until(Api(nodes[1]).events("/v1/events", "node=w"), lambda event: event["event"] == "progress")
    assert running[-1]["data"]["id"] == job
    nodes[0].run("job", "cancel", job)
    rest = until(events, lambda event: event["event"] == "end")
    assert changes(rest)[-1][1] == "job-cancelled"
    assert rest[-1]["data"]["state"] == "cancelled"
    assert next(events, None) is None


def test_a_stream_resumes_at_any_node_after_any_event(nodes: list[Server]) -> None:
    events = Api(nodes[3]).events("/v1/events", "tenant=resumed")
    start = until(events, lambda event: event["event"] == "live")[-1]["id"]
    submit(nodes[0], "--tenant", "other", *PARKED)
    submit(nodes[0], "--tenant", "resumed")

    def is_done(event: dict[str, Any]) -> bool:
        return bool(event["data"].get("type") == "job-done")

    seen = until(events, is_done)
    assert abs((datetime.now(UTC) - datetime.fromisoformat(seen[-1]["data"]["date"])).total_seconds()) < 3600
    whole = changes(seen)
    assert [name for _, name in whole] == ["job-ready", "jobs-ordered", "job-granted", "job-done"]
    for place, (node, last) in enumerate(zip(nodes, [start, *dict(whole)], strict=False)):
        assert changes(until(Api(node).events("/v1/events", "tenant=resumed", last), is_done)) == whole[place:]
    api = Api(nodes[0])
    for condition, expected in (("state=done", whole[3:]), ("node=w", whole[2:]), ("configuration=hex8_2p", whole)):
        replay = api.events("/v1/events", f"tenant=resumed&since=2020-01-01T00:00:00Z&{condition}")
        assert changes(until(replay, is_done)) == expected
    until(api.events("/v1/events", last="999999999"), lambda event: event["event"] == "gap")


def test_one_trace_id_is_in_the_log_of_client_voters_and_worker(nodes: list[Server]) -> None:
    trace = os.urandom(16).hex()
    header = f"00-{trace}-00000000000000a1-01"
    leader = next(node for node in nodes if node.name == nodes[0].ask("/v1/leader")["name"])
    follower = next(node for node in nodes if node is not leader)
    environment = {**os.environ, "TRACEPARENT": header, "RIFTMESH_LOG_FORMAT": "json"}
    command = [str(BINARY), *submission("--addr", follower.address)]
    client = subprocess.run(command, env=environment, capture_output=True, text=True, check=True)

    def messages(log: str) -> str:
        lines = [json.loads(line) for line in log.split("\n")[:-1] if trace in line]
        return "\n".join(line["fields"]["message"] for line in lines if line["span"]["trace"] == trace)

    assert "sending an order" in messages(client.stderr)
    expected = [(follower, "answered"), (leader, "committed"), (nodes[3], "running a traced job")]
    expected += [(voter, "applied") for voter in nodes[:3]]
    wait_for("the log lines", lambda: all(text in messages(node.log.read_text()) for node, text in expected))
    assert trace in leader.run("job", "show", client.stdout.strip())
    assert send(f"{leader.url}/v1/status", headers={"traceparent": header}).headers["X-Trace-Id"] == trace


def test_probes_and_streams_follow_the_quorum(nodes: list[Server]) -> None:
    leader = nodes[0].ask("/v1/leader")["name"]
    *frozen, voter, worker = sorted(nodes, key=lambda node: node.name != leader)
    urls = [voter.url, worker.url, f"http://{HEALTH}"]
    streams = [Api(node).events("/v1/events", "tenant=later") for node in (voter, worker)]
    for stream in streams:
        until(stream, lambda event: event["event"] == "live")
    try:
        for node in frozen:
            node.process.send_signal(signal.SIGSTOP)
        for stream in streams:
            until(stream, lambda event: event["event"] == "unavailable")
        wait_for("not ready", lambda: all(b"no quorum" in send(f"{url}/readyz").read() for url in urls))
        assert Api(worker).error("/readyz") == (503, "not-ready", True)
        for url in [f"{url}/healthz" for url in urls] + [f"http://{HEALTH}/v1/status"]:
            assert send(url).read() == b"ok\n"
    finally:
        for node in frozen:
            node.process.send_signal(signal.SIGCONT)
    wait_for("ready", lambda: all(send(f"{url}/readyz").status == 200 for url in urls))
    job = submit(voter, "--tenant", "later", *PARKED)
    for stream in streams:
        seen = until(stream, lambda event: event["event"] == "change")
        assert seen[-1]["data"]["job"]["id"] == job
        assert "gap" not in [event["event"] for event in seen]
