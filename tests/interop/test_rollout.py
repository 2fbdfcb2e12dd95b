"""Founds a cluster with one line on each node, logs in to it, and rolls builds out."""

import json
import os
import shutil
import subprocess
import sys
import termios
import time
import urllib.error
from pathlib import Path

import pytest
from harness import ROOT
from nodes import BINARY, Launcher, Server, free_port, knows_leader, riftmesh, wait_for


def start(launcher: Launcher, name: str, *options: str | Path, program: Path = BINARY) -> Server:
    address = f"127.0.0.1:{free_port()}"
    place = ("--dir", launcher.directory / name, "--listen", address, "--http", address)
    return launcher.start(name, address, "node", "run", "--name", name, *place, *options, program=program)


def found(launcher: Launcher, *options: str, program: Path = BINARY) -> Server:
    founder = start(launcher, "a", "--found", "lab", "--preset", "smoke", *options, program=program)
    wait_for("a leader", lambda: knows_leader(founder))
    return founder


def attempt(server: Server, *args: str | Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run([BINARY, *args, "--addr", server.address], capture_output=True, text=True, timeout=600)


def restarts(cluster: list[Server]) -> list[dict]:
    return [server.ask(f"/v1/nodes/{server.name}/restart") for server in cluster]


def settled(cluster: list[Server]) -> list[dict]:
    """Waits until the first node reaches all others and lists them as up, and returns their restarts."""
    wait_for("all nodes", lambda: [cluster[0].ask(f"/v1/nodes/{node.name}/restart") for node in cluster])
    wait_for("both workers", lambda: cluster[0].ask("/v1/status")["sessions"] == 2)
    wait_for("all members", lambda: all(member["state"] == "up" for member in cluster[0].ask("/v1/members")))
    return restarts(cluster)


def script(path: Path, line: str) -> Path:
    path.unlink(missing_ok=True)
    path.write_text(f"#!/bin/sh\n{line}\n")
    path.chmod(0o755)
    return path


@pytest.fixture(scope="module")
def cluster(module_launcher: Launcher) -> list[Server]:
    founder = found(module_launcher, "--accept-updates")
    create = ("token", "create", "--uses", "2")
    as_voter = ("--role", "voter", "--credential", module_launcher.directory / "a")
    voters = wait_for("a voter's token", lambda: attempt(founder, *create, *as_voter).stdout)
    servers = [founder, *(start(module_launcher, name, "--join", voters, "--accept-updates") for name in "bc")]
    workers = ("--join", founder.run(*create), "--slots", "1", "--kinds", "evaluate", "--accept-updates")
    servers += [start(module_launcher, name, *workers) for name in ("w1", "w2")]
    wait_for("three voters", lambda: len(founder.ask("/v1/quorum")["voters"]) == 3)
    wait_for("two sessions", lambda: founder.ask("/v1/status")["sessions"] == 2)
    return servers


def test_only_voters_get_the_credential(cluster: list[Server]) -> None:
    assert [server.ask("/v1/certificate")["holds_authority"] for server in cluster] == [True] * 3 + [False] * 2
    assert attempt(cluster[3], "status").stdout.startswith("cluster lab: ")
    refused = attempt(cluster[0], "token", "create", "--role", "voter")
    assert (refused.returncode, refused.stdout) == (1, "")
    assert "needs the cluster's credential" in refused.stderr


def test_an_unsigned_binary_is_refused(cluster: list[Server]) -> None:
    before = restarts(cluster)
    build = {"hash": "07" * 32, "expires": int(time.time() * 1000) + 60_000, "signature": ""}
    upload = "/v1/builds?" + "&".join(f"{key}={value}" for key, value in build.items())
    for path, body in [("/v1/nodes/w1/restart", {"id": 1, "within": 9000, "build": build}), (upload, "")]:
        with pytest.raises(urllib.error.HTTPError) as refusal:
            cluster[0].request(path, body)
        assert b"not signed" in refusal.value.read()
    assert [node["latest"] for node in restarts(cluster)] == [node["latest"] for node in before]


@pytest.mark.parametrize(("line", "said"), [("echo broken >&2", "broken"), ("exec sleep 600", "reached no quorum")])
def test_a_bad_build_is_undone_after_one_node(cluster: list[Server], module_launcher: Launcher, line, said) -> None:
    folder, before = module_launcher.directory, settled(cluster)
    bad = script(folder / "bad", line)
    done = attempt(cluster[0], "rollout", "--binary", bad, "--credential", folder / "a", "--within", "5s", "--json")
    assert done.returncode == 1
    assert "left 4 nodes alone" in done.stderr
    outcome = json.loads(done.stdout)
    assert said in outcome["error"]
    after = zip(cluster, before, settled(cluster), strict=True)
    assert [node.name for node, old, new in after if old["latest"] != new["latest"]] == [outcome["name"]]


def test_a_sent_build_reaches_all_in_order_and_outlasts_a_crash(
    cluster: list[Server], module_launcher: Launcher
) -> None:
    folder = module_launcher.directory
    good = script(folder / "good", f'echo the new build >&2; exec "{BINARY}" "$@"')
    rollout = ("rollout", "--binary", good, "--credential", folder / "b", "--watch", "1s", "--json")
    settled(cluster)
    done = attempt(cluster[0], *rollout)
    assert done.returncode == 0, done
    stages = [json.loads(line)["stage"] for line in done.stdout.splitlines()]
    assert stages[:3] + stages[4:] == ["trial", "voter", "voter", "worker"]
    assert all(server.process.poll() is None and "the new build" in server.log.read_text() for server in cluster)
    settled(cluster)
    assert cluster[0].run(*rollout) == ""

    crashed = cluster[-1]
    crashed.process.kill()
    crashed.process.wait()
    cluster[-1] = module_launcher.start(crashed.name, crashed.address, *crashed.process.args[1:])
    assert all(node["sent"] for node in wait_for("the worker", lambda: restarts(cluster)))


def test_a_node_survives_a_bad_installed_file_and_bad_options(launcher: Launcher, tmp_path: Path) -> None:
    installed, options = tmp_path / "riftmesh", tmp_path / "node.toml"
    shutil.copy(BINARY, installed)
    options.write_text("")
    node = found(launcher, "--config", str(options), program=installed)
    script(installed, "exit 3")
    sent = attempt(node, "rollout", "--binary", installed, "--credential", tmp_path / "a")
    assert "without --accept-updates" in sent.stderr
    options.write_text("zoen = 'new'")
    assert "the nearest is `zone`" in attempt(node, "rollout").stdout
    options.write_text("zone = 'new'")
    assert "exit status: 3" in attempt(node, "rollout").stdout
    wait_for("the old build", lambda: node.ask("/v1/members")[0]["zone"] == "new" and knows_leader(node))
    script(installed, f'echo the new build >&2; exec "{BINARY}" "$@"')
    node.run("rollout", "--watch", "1s")
    assert "the new build" in node.log.read_text()


def test_a_worker_that_leaves_does_not_stop_a_rollout(launcher: Launcher) -> None:
    founder = found(launcher)
    token = wait_for("a token", lambda: attempt(founder, "token", "create", "--uses", "2").stdout)
    workers = [start(launcher, name, "--join", token, "--slots", "1", "--kinds", "evaluate") for name in ("w1", "w2")]
    settled([founder, *workers])
    command = [BINARY, "rollout", "--watch", "1s", "--addr", founder.address]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as rollout:
        wait_for("the trial", lambda: restarts(workers)[0]["latest"])
        workers[1].process.terminate()
        said = rollout.communicate(timeout=600)[1]
    assert rollout.returncode == 0, said
    assert "w2 is gone, and is left out" in said
    assert "restarted 2 nodes" in said


def test_a_login_serves_commands_and_python(launcher: Launcher, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    api, authority = f"127.0.0.1:{free_port()}", tmp_path / "lab.pem"
    node = found(launcher, "--api", api)
    key = wait_for("a key", lambda: attempt(node, "key", "create", "--scope", "read").stdout.strip())
    authority.write_text(node.run("cert", "authority"))
    login = [BINARY, "login", f"https://{api}", "--ca", authority]
    assert subprocess.run(login, capture_output=True).returncode != 0
    assert json.loads(riftmesh("login", "--json")) == []
    wait_for("the key to count", lambda: subprocess.run([*login, "--key", key]).returncode == 0)
    authority.unlink()

    saved = tmp_path / "riftmesh/logins.toml"
    assert saved.stat().st_mode & 0o777 == 0o600
    assert "leader a" in riftmesh("leader")
    python = [sys.executable, "-c", "import riftmesh; riftmesh.Cluster().status()"]
    subprocess.run(python, env={**os.environ, "PYTHONPATH": str(ROOT / "python")}, check=True)
    riftmesh("login", "@local")
    assert "leader a" in riftmesh("leader", "--addr", "@lab")
    riftmesh("logout", "lab")
    assert key not in saved.read_text()


def test_service_install_asks_for_a_token_beside_options_of_ones_own(cluster: list[Server], tmp_path: Path) -> None:
    options, token = tmp_path / "etc/riftmesh/node.toml", cluster[0].run("token", "create").strip()
    options.parent.mkdir(parents=True)
    options.write_text("slots = 3\n")
    keyboard, terminal = os.openpty()
    command = [BINARY, "service", "install", "--root", tmp_path]
    with subprocess.Popen(command, stdin=terminal, stderr=terminal) as install, open(keyboard, "r+b", 0) as person:
        os.close(terminal)
        assert b"token" in person.read(100)
        # The program drops what was typed before it turned the echo off.
        wait_for("no echo", lambda: not termios.tcgetattr(person)[3] & termios.ECHO)
        person.write(f"{token}\n".encode())
        assert install.wait(600) == 0
    assert "slots = 3" in options.read_text() and options.with_name("join.token").read_text() == token


def test_service_install_writes_the_options_and_keeps_the_tasks(cluster: list[Server], tmp_path: Path) -> None:
    options, token = tmp_path / "etc/riftmesh/node.toml", cluster[0].run("token", "create").strip()
    install = ("service", "install", "--root", tmp_path)
    riftmesh(*install, "--join", token)
    assert token not in options.read_text()
    assert options.with_name("join.token").read_text() == token
    options.write_text(options.read_text() + '[task.quiet]\ncommand = ["true"]\n')
    riftmesh(*install, "--found", "lab", "--label", "a, b", "--name", 'a "b"', "--tasks-on-voter", "--slots", "1")
    assert "[task.quiet]" in options.read_text()
    assert not options.with_name("join.token").exists()
    subprocess.run([tmp_path / "usr/local/bin/riftmesh", "node", "run", "--check", "--config", options], check=True)
    assert subprocess.run([BINARY, *install, "--fuond", "lab"], capture_output=True).returncode == 64
