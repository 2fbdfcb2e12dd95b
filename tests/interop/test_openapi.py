"""Holds the OpenAPI descriptions to outside validators, and every route to its description."""

import hashlib
import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from api_client import Api, send, submit, until, wait_for_dates
from generated_client import TASK_ROUTES, GeneratedClient
from harness import ROOT, program
from nodes import BINARY, TIMEOUT_SECONDS, Launcher, Server, free_port, wait_for

CONFIGURATION = "hex8_2p"
# Starts the generator sooner.
QUICK_JAVA = {"JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"}
# Requests to the routes that nodes and `serve` share.
PLAY_BODIES: dict[str, Any] = {
    "/v1/move": {"configuration": CONFIGURATION, "level": 2, "territory": True},
    "/v1/predict": {"positions": ["RR1;hex8;2;A;1;RP;-;-;0::0:0;0;18,0,0/18,0,0;;/;/"]},
    # The second move is illegal, so that the answer has `error`.
    "/v1/board": {"configuration": CONFIGURATION, "moves": ["P30x2", "M30-31"], "positions": True, "partial": True},
}
# Options, paths, constants and links as doc comments write them.
RUST = re.compile(r"\bNone\b|\bSome\(|\w::\w|\b[A-Z]+(_[A-Z]+)+\b|\[`|`(Vec|Option)<")


@pytest.fixture(scope="module")
def serve(module_launcher: Launcher) -> Server:
    address = f"127.0.0.1:{free_port()}"
    server = module_launcher.start("serve", address, "serve", "heuristic", "--listen", address)
    wait_for("readiness", lambda: send(f"{server.url}/readyz").status == 200)
    return server


@pytest.fixture(scope="module")
def cluster(module_launcher: Launcher) -> list[Server]:
    """A voter and a worker that have played, trained and judged, so that few answers are empty."""
    (voter,) = module_launcher.voters()
    wait_for_dates(voter)
    worker = module_launcher.node("w", [voter], "--role", "worker", "--slots", "1")
    voter.run("lock", "acquire", "held", "--for", "10m")
    voter.run("token", "create")
    voter.run("key", "create", "--scope", "read")
    wait_for("two models", lambda: len(voter.ask("/v1/models")) >= 2)
    voter.run("job", "watch", submit(voter))
    # This job keeps the slot, so the models stay as they are.
    running = submit(voter, games=1_000_000)
    wait_for("a running job", lambda: voter.ask(f"/v1/jobs/{running}")["attempts"])
    return [voter, worker]


@pytest.mark.parametrize("validator", [["openapi-spec-validator"], ["openapi-generator-cli", "validate", "-i"]])
def test_validators_accept_the_description(
    validator: list[str], cluster: list[Server], serve: Server, tmp_path: Path
) -> None:
    if validator[0] == "openapi-generator-cli":
        program("java")
    for server in (cluster[0], serve):
        file = tmp_path / f"{server.name}.json"
        file.write_text(json.dumps(Api(server).description))
        subprocess.run([program(validator[0]), *validator[1:], file], check=True, env={**os.environ, **QUICK_JAVA})


def objects_in(value: Any) -> Iterator[dict[str, Any]]:
    if isinstance(value, dict):
        yield value
    for inner in value.values() if isinstance(value, dict) else value if isinstance(value, list) else []:
        yield from objects_in(inner)


def test_descriptions_are_plain(cluster: list[Server], serve: Server) -> None:
    for api in map(Api, (cluster[0], serve)):
        schemas = api.description["components"]["schemas"]
        assert CONFIGURATION in schemas["ConfigurationName"]["enum"]
        for part in objects_in(api.description):
            assert "const" not in part, "generators want `enum`"
            assert all("$ref" in variant for variant in part.get("oneOf", [])), "each variant needs a name"
            if isinstance(text := part.get("description"), str):
                assert not RUST.search(text), "reword the doc comment, or list its constant in openapi/prose.rs"
                types = set(re.findall(r"`((?:[A-Z][a-z]+)+)`", text))
                assert types <= {*schemas, *part.get("enum", [])}, "the doc comment names a type that is not in the API"
            for example in part.get("examples", []):
                api.check(example, part)
        tags = {tag["name"] for tag in api.description["tags"]}
        assert {one["tags"][0] for item in api.description["paths"].values() for one in item.values()} == tags

    api = Api(cluster[0])
    schemas = api.description["components"]["schemas"]
    assert "at most 16," in schemas["Terms"]["properties"]["labels"]["description"]
    assert schemas["JobText"]["examples"]
    given = {one["name"]: one["schema"] for one in api.description["paths"]["/v1/jobs/{id}"]["get"]["parameters"]}
    for name, right, wrong in (("id", "j42", "42"), ("read", "bounded:500", "newest")):
        assert re.search(given[name]["pattern"], right)
        assert not re.search(given[name]["pattern"], wrong)


def names_in_paths(voter: Server) -> dict[str, str]:
    """Returns a value for each parameter that the paths of a node have."""
    return {
        "id": voter.ask("/v1/jobs?state=done")[0]["id"],
        "hash": voter.ask(f"/v1/data/{CONFIGURATION}")[0]["hash"],
        "model": "1",
        "node": "w",
        "configuration": CONFIGURATION,
        "path": "base.css",
    }


def test_a_generated_client_reads_a_degraded_cluster_and_runs_a_job(cluster: list[Server], tmp_path: Path) -> None:
    voter = cluster[0]
    unschedulable = submit(voter, "--label", "nobody")
    generated = GeneratedClient(voter, tmp_path)
    wait_for("a problem", lambda: generated.call("get", "/v1/status").answer.health == "degraded")
    generated.call_reads(**names_in_paths(voter))
    assert generated.call("get", "/v1/jobs/{id}", "j999999", status=404).error.code == "not-found"

    models = generated.models
    payload = models.PayloadEvaluate(
        do=models.PayloadEvaluateDo.EVALUATE,
        seed=1,
        shape=models.NetShape.TINY,
        candidate=models.PlayerName.HEURISTIC,
        opponent=models.PlayerName.RANDOM,
        games=2,
    )
    body = models.JobText(configuration=models.ConfigurationName(CONFIGURATION), payload=payload, priority=255)
    (job,) = generated.call("post", "/v1/jobs", body=body).answer
    # Another long job takes the slot afterwards, so the models still stay as they are.
    running = [one["id"] for one in voter.ask("/v1/jobs?state=running")]
    submit(voter, games=1_000_000)
    voter.run("job", "cancel", unschedulable, *running)
    wait_for("the job", lambda: generated.call("get", "/v1/jobs/{id}", job).answer.state == "done")


def test_a_generated_client_reads_serve(serve: Server, tmp_path: Path) -> None:
    GeneratedClient(serve, tmp_path).call_reads(path="api.js")


def test_the_documented_program_submits_and_waits(launcher: Launcher) -> None:
    (node,) = launcher.voters(1, "--slots", "1")
    (code,) = re.findall(
        r"## Submitting jobs.*?```python\n(.*?)```", (ROOT / "docs/programming/api.md").read_text(), re.DOTALL
    )
    command = [sys.executable, "-c", code.replace("http://127.0.0.1:7700", node.url)]
    environment = {**os.environ, "no_proxy": "127.0.0.1", "PATH": str(BINARY.parent)}
    assert "done" in subprocess.check_output(command, env=environment, text=True, timeout=TIMEOUT_SECONDS)


def test_models_are_filtered_and_paged(cluster: list[Server]) -> None:
    def listed(query: str) -> list[str]:
        return [model["entry"]["record"]["hash"] for model in cluster[1].ask(f"/v1/models?{query}")]

    models = listed("")
    assert listed("limit=1") == models[:1]
    assert listed(f"before={models[0]}&configuration={CONFIGURATION}&since=2020-01-01T00:00:00Z") == models[1:]
    for query in ("configuration=square8_2p", "state=rolled-back", "since=2999-01-01T00:00:00Z"):
        assert listed(query) == []


def call_reads(api: Api, **names: str) -> None:
    for method, route in sorted(api.uncalled):
        if method == "get":
            api.call(method, route, **names)


def test_every_route_of_a_node_answers_as_described(cluster: list[Server]) -> None:
    voter, worker = cluster
    api = Api(voter)
    api.uncalled = {call for call in api.uncalled if not call[1].startswith(TASK_ROUTES)}
    names = names_in_paths(voter)
    until(api.events("/v1/events", last="0"), lambda event: event["event"] == "progress")
    until(api.events("/v1/jobs/{id}/events", id=names["id"]), lambda event: event["event"] == "end")
    with send(f"{voter.url}/v1/events?after=0") as lines:
        api.check(json.loads(next(lines)), {"$ref": "#/components/schemas/DatedLine"})
    call_reads(api, **names)

    ids = {member["name"]: member["node"] for member in voter.ask("/v1/members")}
    match = {"configuration": CONFIGURATION, "candidate": "heuristic", "opponent": "random", "games": 2, "key": "k"}
    bodies: dict[str, Any] = {
        "/v1/orders": {"client": 1, "order": {"undrain-node": ids["w"]}},
        "/v1/matches": match,
        "/v1/jobs": api.description["components"]["schemas"]["JobText"]["examples"],
        "/v1/data": api.call("get", "/v1/data/{configuration}/{hash}", **names),
        **PLAY_BODIES,
        "/v1/models": api.call("get", "/v1/models/{model}/parcel", **names),
        "/v1/mesh/ping": {"node": ids["w"], "timeout_ms": 1000},
        "/v1/raft/members": {"order": {"add-voter": {"node": ids["v1"], "address": voter.address}}},
        "/v1/webhook/seal": {"address": f"{voter.url}/hook"},
        "/v1/raft/snapshot": None,
        "/v1/files/scrub": None,
        "/v1/certificate/renew": None,
        "/v1/authority/rotate": None,
    }
    for route, body in bodies.items():
        api.call("post", route, body)
    # Without a receiver this can only fail; the end-to-end tests have one.
    assert api.error("/v1/webhook/test", b"null") == (404, "not-found", False)
    Api(worker).call("post", "/v1/mesh/leave")
    called_above = {("post", "/v1/mesh/leave"), ("post", "/v1/webhook/test")}
    in_test_rollout = {("post", "/v1/builds"), ("post", "/v1/nodes/{node}/restart")}
    assert api.uncalled == called_above | in_test_rollout, "every route needs a call in this test"


def test_every_route_of_serve_answers_as_described(serve: Server) -> None:
    api = Api(serve)
    call_reads(api, path="api.js")
    for route, body in PLAY_BODIES.items():
        api.call("post", route, body)
    players = [{"playerNumber": seat, "ringsInHand": 16, "eliminatedRings": 0, "territorySpaces": 0} for seat in (1, 2)]
    game = {
        "id": "g",
        "boardType": "square8",
        "gameStatus": "active",
        "currentPhase": "capture",
        "currentPlayer": 1,
        "board": {"stacks": {"0,0": {"rings": [1, 1, 2]}, "1,0": {"rings": [2]}}},
        "players": players,
        "moveHistory": [{"type": "move_stack", "player": 1, "to": {"x": 0, "y": 0}}],
    }
    request = {"player_number": 1, "game_state": game}
    for route in ("/ai/move", "/ai/evaluate", "/ai/evaluate_position"):
        api.call("post", route, request)
    option = {"targetPosition": {"x": 1, "y": 0}, "landingPosition": {"x": 5, "y": 0}}
    api.call("post", "/ai/choice/{kind}", {"game_state": game, "options": [option]}, kind="capture_direction")
    assert not api.uncalled, "every route needs a call in this test"


def test_every_route_of_tasks_answers_as_described(launcher: Launcher) -> None:
    (node,) = launcher.voters(1, "--slots", "0")
    api, sha256 = Api(node), hashlib.sha256(b"a").hexdigest()
    api.uncalled = {call for call in api.uncalled if call[1].startswith(TASK_ROUTES)}
    wait_for("level 9", lambda: node.request("/v1/tasks", {"task": "t"}))
    api.call("post", "/v1/uploads/{sha256}", b"a", sha256=sha256)
    folder = {"pieces": [sha256], "files": [{"name": "a", "bytes": 1, "sha256": sha256}]}
    job = api.call("post", "/v1/tasks", {"task": "t", "input": folder})["answer"]["id"]
    array = api.call("post", "/v1/tasks", {"task": "t", "count": 2})["answer"]["id"]
    api.call("get", "/v1/tasks/{id}/results", id=array)
    assert api.call("get", "/v1/tasks/{id}/members", query="skip=1", id=array)["answer"]["members"][0]["index"] == 1
    assert api.call("get", "/v1/tasks/{id}/file", query="folder=input&name=a", id=job) == b"a"
    for verb in ("cancel", "retry", "cancel"):
        api.call("post", "/v1/tasks/{id}/" + verb, {}, id=job)
    api.call("post", "/v1/tasks/wait", {"ids": [job]})
    call_reads(api, id=job, sha256=sha256)
    api.call("post", "/v1/tasks/{id}/delete", {}, id=job)
    assert not api.uncalled, "every route needs a call in this test"
