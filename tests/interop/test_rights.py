"""Keys and tokens have only the rights that their makers named."""

import json
import subprocess
from pathlib import Path

import pytest
from api_client import send
from nodes import BINARY, Launcher, Server, free_port, wait_for

SECRET = "a-secret-of-the-tenant"
SELFPLAY = '{"do":"selfplay","seed":7,"games":1,"simulations":2,"shape":"tiny"}'


def attempt(server: Server, *args: str | Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run([BINARY, *args, "--addr", server.address], capture_output=True, text=True, timeout=600)


def join(launcher: Launcher, voter: Server, name: str, *rights: str) -> Server:
    """Starts a worker that offers a store and the task `copy`, with a token that has these rights."""
    token = wait_for("a token", lambda: attempt(voter, "token", "create", *rights).stdout.strip())
    config, address = launcher.directory / f"{name}.toml", f"127.0.0.1:{free_port()}"
    config.write_text('task.copy.command = ["sh", "-c", "cat input/* job.json | tee output/all; test -e input/good"]')
    place = ("--dir", launcher.directory / name, "--listen", address, "--http", address, "--config", config)
    offers = ("--slots", "1", "--kinds", "evaluate", "--store", "1GB")
    worker = launcher.start(name, address, "node", "run", "--join", token, "--name", name, *place, *offers)
    wait_for("its session", lambda: any(it["name"] == name and it["session"] for it in voter.ask("/v1/members")))
    wait_for("its store", lambda: any(it["name"] == name for it in voter.ask("/v1/files/risk")["stores"]))
    return worker


def key(voter: Server, *options: str) -> str:
    return voter.run("key", "create", "--scope", *options).strip()


def submit(voter: Server, file: Path, *options: str) -> str:
    file.write_text(f"{SECRET} in {file}")
    inputs = ("--input", file, "--param", f"password={SECRET}", "--attempts", "1")
    return voter.run("job", "submit", "--task", "copy", *inputs, *options).strip()


def secrets_in(folder: Path) -> list[Path]:
    return [path for path in (folder / "blobs").rglob("*") if path.is_file() and SECRET.encode() in path.read_bytes()]


@pytest.fixture(scope="module")
def voter(module_launcher: Launcher) -> Server:
    (voter,) = module_launcher.voters()
    wait_for("the configuration", lambda: voter.ask("/v1/status")["progress"])
    voter.run("learn", "remove", "hex8_2p")
    wait_for("the newest level", lambda: attempt(voter, "token", "create", "--store").stdout)
    return voter


@pytest.fixture(scope="module")
def rental(module_launcher: Launcher, voter: Server) -> Server:
    return join(module_launcher, voter, "rental")


@pytest.fixture(scope="module")
def jobs(module_launcher: Launcher, voter: Server, rental: Server) -> list[str]:
    """A job of the default tenant that is done and one that is dead, of a worker that may run them."""
    first = submit(voter, module_launcher.directory / "good")
    assert "no worker may run task copy" in voter.run("job", "why", first)
    join(module_launcher, voter, "trusted", "--tasks", "copy")
    second = submit(voter, module_launcher.directory / "bad")
    for job, state in ((first, "done"), (second, "dead")):
        wait_for(state, lambda job=job, state=state: voter.ask(f"/v1/tasks/{job}")["state"] == state)
    return [first, second]


def test_a_worker_is_told_what_its_token_lacks(voter: Server, rental: Server) -> None:
    wait_for("a warning", lambda: "does not let it run copy and store tenants' files" in rental.log.read_text())
    advice = "riftmesh node allow rental --tasks copy --store"
    wait_for("a problem", lambda: any(advice in it["advice"] for it in voter.ask("/v1/status")["problem_details"]))
    assert "may not     run copy and store" in voter.run("node", "show", "rental")


def test_a_token_does_not_stay_in_the_process_list(rental: Server) -> None:
    arguments = Path(f"/proc/{rental.process.pid}/cmdline").read_text()
    assert "rental" in arguments and "riftmesh-join" not in arguments


def test_a_read_key_without_a_tenant_sees_nothing_of_a_task(voter: Server, jobs: list[str]) -> None:
    headers = {"Authorization": f"Bearer {key(voter, 'read', '--name', 'grafana')}"}
    stored = secrets_in(voter.log.parent / voter.address.split(":")[1])
    values = {"{id}": jobs, "{node}": ["trusted", "v1"], "{hash}": [path.name for path in stored]}
    streams = ("/v1/events", "/v1/mesh/events", "/v1/jobs/{id}/events")
    assert stored and SECRET in voter.run("job", "show", jobs[1])
    for path, methods in voter.request("/v1/openapi.json")["paths"].items():
        if "get" not in methods or path in streams:
            continue
        filled = [path.replace(name, value) for name in values if name in path for value in values[name]]
        for route in filled or [path]:
            answer = send(voter.url + route.replace("{configuration}", "hex8_2p"), headers=headers)
            assert SECRET.encode() not in answer.read(), route
    assert send(f"{voter.url}/v1/tasks/{jobs[0]}/file?name=all", headers=headers).status == 403


def test_a_submit_key_has_its_own_tenant_also_through_the_api(voter: Server) -> None:
    made = json.loads(voter.run("key", "create", "--scope", "submit", "--name", "ana", "--json"))
    assert made.pop("key") and made["tenant"] == "ana"
    record = made | {"id": "00000000000000b0", "name": "bob", "tenant": None}
    voter.request("/v1/orders", {"client": 1, "order": {"key": {"create": record}}})
    assert [it["tenant"] for it in voter.ask("/v1/keys") if it["name"] == "bob"] == ["bob"]


def test_a_name_lets_no_key_into_a_tenant_or_past_its_limits(voter: Server) -> None:
    key(voter, "read", "--tenant", "payroll")
    voter.run("queue", "share", "limited", "--jobs", "1")
    job = voter.run("job", "submit", "--task", "nowhere", "--tenant", "former").strip()
    voter.run("job", "cancel", job)
    voter.run("job", "delete", job)
    for name in ("payroll", "limited", "former"):
        assert f"--tenant {name}" in attempt(voter, "key", "create", "--scope", "submit", "--name", name).stderr


def test_a_rotated_key_keeps_its_tenant(voter: Server) -> None:
    key(voter, "submit", "--name", "cleo")
    assert json.loads(voter.run("key", "rotate", "cleo", "--json"))["tenant"] == "cleo"


def test_a_submit_key_adds_no_games(voter: Server) -> None:
    job = ("job", "submit", "--configuration", "hex8_2p", "--payload", SELFPLAY)
    assert "use an admin key" in attempt(voter, *job, "--key", key(voter, "submit")).stderr


def test_a_rental_gets_no_tenants_file_until_it_is_allowed(voter: Server, rental: Server, jobs: list[str]) -> None:
    folder, admin = rental.log.parent, {"Authorization": f"Bearer {key(voter, 'admin')}"}
    assert secrets_in(folder / "rental") == []
    (trusted,) = (it["http"] for it in voter.ask("/v1/members") if it["name"] == "trusted")
    file = secrets_in(folder / "trusted")[0].name
    statuses = [send(f"http://{at}/v1/files/{file}", headers=admin).status for at in (rental.address, trusted)]
    assert statuses == [403, 403] and send(f"{voter.url}/v1/files/{file}", headers=admin).status == 200
    voter.run("node", "allow", "rental", "--store")
    submit(voter, folder / "later", "--label", "nobody")
    assert secrets_in(folder / "rental")
