"""`riftmesh run`, and logging in with one line, as a user types them."""

import json
import os
import random
import re
import signal
import subprocess
from pathlib import Path

import pytest
from nodes import BINARY, TIMEOUT_SECONDS, Launcher, Server, free_port, wait_for

Done = subprocess.CompletedProcess[str]


class Desk:
    """A user with a home, a project's folder and perhaps a node to ask."""

    def __init__(self, place: Path, node: Server | None) -> None:
        self.home, self.folder = place / "home", place / "project"
        self.home.mkdir(parents=True)
        self.folder.mkdir()
        self.env = {"PATH": os.environ["PATH"], "HOME": str(self.home)}
        if node:
            self.env["RIFTMESH_ADDR"] = node.address

    def write(self, files: dict[str, str]) -> None:
        for name, text in files.items():
            (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
            (self.folder / name).write_text(text)

    def type(self, *args: str | Path, code: int = 0, stdin: str = "") -> Done:
        options = {"cwd": self.folder, "env": self.env, "input": stdin, "timeout": TIMEOUT_SECONDS}
        done = subprocess.run([BINARY, *args], capture_output=True, text=True, check=False, **options)
        assert done.returncode == code, done
        return done

    def shell(self, line: str, *options: str | Path, code: int = 0, stdin: str = "") -> Done:
        return self.type("run", *options, "--", "sh", "-c", line, code=code, stdin=stdin)

    def results(self, done: Done) -> dict[str, str]:
        return contents(self.folder / "riftmesh-results" / job_of(done))


def contents(folder: Path) -> dict[str, str]:
    return {str(path.relative_to(folder)): path.read_text() for path in folder.rglob("*") if path.is_file()}


def job_of(done: Done) -> str:
    return re.findall(r"submitted (j\d+)", done.stderr)[0]


def idle_voter(launcher: Launcher, *options: str) -> Server:
    (voter,) = launcher.voters(1, *options)
    wait_for("the configuration", lambda: voter.ask("/v1/status")["progress"])
    voter.run("learn", "remove", "hex8_2p")
    return voter


def offering(voter: Server) -> list[str]:
    return [node for it in voter.ask("/v1/tasks/offers") if it["task"] == "any-command" for node in it["nodes"]]


@pytest.fixture(scope="module")
def voter(module_launcher: Launcher) -> Server:
    voter = idle_voter(module_launcher, "--api", f"127.0.0.1:{free_port()}")
    for name in ("w1", "w2"):
        module_launcher.node(name, [voter], "--role", "worker", "--slots", "2", "--kinds", "evaluate", "--any-code")
    wait_for("both workers", lambda: len(offering(voter)) == 2)
    return voter


@pytest.fixture
def desk(tmp_path: Path, voter: Server) -> Desk:
    return Desk(tmp_path, voter)


def test_three_edits_give_three_results(desk: Desk) -> None:
    desk.write({"main.sh": '. lab/model.sh; echo "$version $SEED"; echo $version > version.txt'})
    for version in "123":
        desk.write({"lab/model.sh": f"version={version}"})
        done = desk.type("run", "--env", "SEED=a b", "--", "sh", "main.sh")
        assert (done.stdout, desk.results(done)) == (f"{version} a b\n", {"version.txt": f"{version}\n"})
    assert (desk.folder / "riftmesh-results/.gitignore").read_text() == "*\n"


@pytest.mark.parametrize("git", [{}, {".git/HEAD": ""}])
def test_the_list_needs_no_cluster_and_has_only_the_project(tmp_path: Path, git: dict[str, str]) -> None:
    desk = Desk(tmp_path, None)
    (tmp_path / ".gitignore").write_text("*\n")
    sent = {".gitignore": ".env\n*.log\n/data/\n", "a.py": "", "lab/.gitignore": "!kept.log\n", "lab/kept.log": ""}
    left = [".env", "a.log", "data/big", "lab/__pycache__/a.pyc", "env/pyvenv.cfg", "riftmesh-results/j1/a"]
    desk.write(sent | git | dict.fromkeys(left, ""))
    (desk.folder / "link").symlink_to("a.py")
    os.mkfifo(desk.folder / "control")
    listed = json.loads(desk.type("run", "--list", "--json").stdout)
    assert (list(listed["files"]), list(listed["links"])) == (list(sent), ["link"])
    assert desk.type("run", "--list", "--folder", "lab").stdout == ".gitignore\nkept.log\n"


def test_bad_input_is_refused_before_any_request(tmp_path: Path) -> None:
    desk = Desk(tmp_path, None)
    desk.env["RIFTMESH_ADDR"] = f"127.0.0.1:{free_port()}"
    for folder in (desk.home, tmp_path):
        assert "home folder" in desk.shell("true", "--folder", folder, code=1).stderr
    for options in (["--gpus", "0"], ["--env", "UNSET"], ["--each-node", "--count", "2"], ["--attach", "j1"]):
        desk.shell("true", *options, code=64)
    desk.type("job", "submit", "--file", "jobs.json", "--memory", "1GB", code=64)
    desk.write(dict.fromkeys(map(str, range(50_001)), ""))
    assert "more than 50000 files" in desk.shell("true", code=1).stderr


def test_an_ignored_file_travels_only_as_an_input(desk: Desk) -> None:
    desk.write({".gitignore": ".env\ndata\n", ".env": "secret", "data/a": "a", "data/b": "b"})
    done = desk.shell("find . -type f | sort", "--input", "data/a")
    assert done.stdout.split() == ["./.gitignore", "./data/a"]


def test_an_input_is_found_through_a_link_in_the_project(desk: Desk) -> None:
    desk.write({".gitignore": "*.npy\n", "sets/v2/a.npy": "a"})
    (desk.folder / "data").symlink_to("sets/v2")
    assert desk.shell("cat data/a.npy", "--input", "data/a.npy").stdout == "a"


def test_a_failure_keeps_its_code_and_its_files(desk: Desk) -> None:
    done = desk.shell("echo half > part; echo why >&2; exit 7", "--memory", "100MiB", code=7)
    assert (done.stdout, desk.results(done)) == ("why\n", {"part": "half\n"})
    shown = " ".join(desk.type("job", "show", job_of(done)).stdout.split())
    assert "exit code 7" in shown and "100 MiB asked for" in shown and not re.search("name [0-9a-f]{32}", shown)
    desk.type("job", "fetch", job_of(done), "--out", "again", code=1)
    assert contents(desk.folder / "again") == {"part": "half\n"}


def test_results_replace_no_file_unasked(desk: Desk) -> None:
    desk.write({"notes": "mine"})
    done = desk.shell("echo new > notes", "--out", ".", code=1)
    assert "--force" in done.stderr and contents(desk.folder) == {"notes": "mine"}
    desk.type("run", "--attach", job_of(done), "--out", ".", "--force")
    assert contents(desk.folder) == {"notes": "new\n"}
    desk.type("run", "--attach", job_of(done), "--out", "out")
    assert desk.type("run", "--list").stdout == "notes\n"


def test_small_and_large_files_come_back_whole(desk: Desk) -> None:
    sizes = {f"data/{number}": number for number in range(300)} | {"data/150.bin": 20 << 20, "data/7.bin": 1 << 20}
    files = {name: random.randbytes(size // 2).hex() for name, size in sizes.items()}
    desk.write(files)
    done = desk.shell("mkdir copy; cp -r data copy")
    assert desk.results(done) == {f"copy/{name}": text for name, text in files.items()}
    desk.type("job", "fetch", job_of(done), "copy/data/10", "copy/data/12", "copy/data/99", "--out", "some")
    assert contents(desk.folder / "some/copy") == {name: files[name] for name in ("data/10", "data/12", "data/99")}


def test_items_fan_out_and_feed_a_second_stage(desk: Desk) -> None:
    done = desk.shell("echo got {}; echo {} > part", "--items", "-", stdin='"a"\n"b"\n')
    array = job_of(done)
    assert sorted(done.stdout.splitlines()) == [f"[{array}.0] got a", f"[{array}.1] got b"]
    assert desk.results(done) == {"0/part": "a\n", "1/part": "b\n"}
    assert re.search(r'item +"b"', desk.type("job", "show", f"{array}.1").stdout)
    inputs = ("--input", f"parts={array}:", "--input", f"{array}.1:part")
    assert desk.shell("cat parts/0/part parts/1/part part", *inputs).stdout == "a\nb\nb\n"


def test_one_member_is_retried_or_cancelled_alone(desk: Desk, voter: Server) -> None:
    array = job_of(desk.shell("exit $((RIFTMESH_INDEX > 0 ? 9 : 0))", "--count", "3", code=9))
    desk.type("job", "retry", f"{array}.1")
    assert voter.ask(f"/v1/tasks/{array}?index=2")["status"] == "error"
    waiting = desk.shell("true", "--count", "2", "--label", "nowhere", "--detach").stdout.strip()
    desk.type("job", "cancel", f"{waiting}.1")
    assert [voter.ask(f"/v1/tasks/{waiting}?index={index}")["status"] for index in (0, 1)] == ["queued", "error"]
    assert "no worker suits it" in desk.type("job", "show", waiting).stdout
    desk.type("job", "cancel", waiting)


def test_a_run_goes_to_one_node_or_to_each(desk: Desk, voter: Server) -> None:
    for name in ("w1", "w2"):
        assert voter.ask(f"/v1/tasks/{job_of(desk.shell('true', '--node', name))}")["node"] == name
    done = desk.shell("printf here | tee seen", "--each-node", "--out", "out")
    assert sorted(done.stdout.splitlines()) == ["[w1] here", "[w2] here"]
    assert sorted(contents(desk.folder / "out")) == [".gitignore", "w1/seen", "w2/seen"]
    for job, name in re.findall(r"(j\d+) is for (\w+)", done.stderr):
        assert voter.ask(f"/v1/tasks/{job}")["node"] == name


def test_ctrl_c_leaves_the_job_running(desk: Desk) -> None:
    command = [BINARY, "run", "--", "sh", "-c", "echo begun; sleep 3; echo ended | tee end; exit 5"]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, cwd=desk.folder, env=desk.env, **pipes) as process:
        assert process.stdout.readline() == "begun\n"
        process.send_signal(signal.SIGINT)
        advice = process.communicate(timeout=TIMEOUT_SECONDS)[1]
    (job,) = re.findall(r"riftmesh run --attach (j\d+)", advice)
    assert process.returncode == 130 and f"riftmesh job cancel {job}" in advice
    assert desk.type("run", "--attach", job, code=5).stdout == "begun\nended\n"
    assert contents(desk.folder / "riftmesh-results" / job) == {"end": "ended\n"}


def test_only_changed_pieces_travel(desk: Desk, voter: Server) -> None:
    blobs = voter.log.parent / voter.address.split(":")[1] / "blobs"

    def newly_stored() -> int:
        before = set(blobs.rglob("*"))
        desk.shell("true")
        return sum(path.stat().st_size for path in set(blobs.rglob("*")) - before if path.is_file())

    desk.write({f"lab/{number}.py": random.randbytes(10_000).hex() for number in range(200)})
    desk.write({"weights": random.randbytes(5_000_000).hex()})
    assert newly_stored() >= 14_000_000
    desk.write({"lab/0.py": "shorter", "a.py": "new"})
    assert 0 < newly_stored() < 1_000_000


def test_a_colleague_logs_in_with_one_line_and_needs_the_right(tmp_path: Path, desk: Desk) -> None:
    plain = desk.type("key", "create", "--scope", "read")
    assert re.fullmatch(r"rmk_\w+\n", plain.stdout) and "riftmesh-login-" not in plain.stderr
    line = desk.type("key", "create", "--scope", "submit", "--name", "ana", "--login").stdout
    ana = Desk(tmp_path / "ana", None)
    assert "damaged" in ana.type(*line[:-9].split()[1:], code=1).stderr
    ana.type(*line.split()[1:], "--name", "lab")
    assert "keys.python" in ana.shell("true", code=1).stderr
    desk.type("config", "set", "keys.python", "true")
    assert ana.shell("echo hello").stdout == "hello\n"
    line = json.loads(desk.type("key", "rotate", "ana", "--json").stdout)["login"]
    ana.type("login", "-", "--name", "lab", stdin=line)
    wait_for("the new key", lambda: subprocess.run([BINARY, "job", "list"], env=ana.env, check=False).returncode == 0)


def test_it_says_which_flag_or_right_is_missing(tmp_path: Path, launcher: Launcher) -> None:
    voter = idle_voter(launcher)
    desk = Desk(tmp_path / "desk", voter)
    assert "--any-code" in desk.shell("true", code=1).stderr
    assert "no voter runs with --api" in desk.type("key", "create", "--scope", "read", "--login", code=1).stderr
    assert "no keys" in desk.type("key", "list").stdout
    token, address = voter.run("token", "create").strip(), f"127.0.0.1:{free_port()}"
    place = ("--dir", tmp_path / "rental", "--listen", address, "--http", address, "--slots", "1")
    launcher.start("rental", address, "node", "run", "--join", token, "--name", "rental", "--any-code", *place)
    wait_for("its offer", lambda: any(it.get("withheld", {}).get("tasks") for it in voter.ask("/v1/members")))
    assert "riftmesh node allow rental --tasks any-command" in desk.shell("true", code=1).stderr


def test_keys_and_the_directories_of_nodes_are_not_sent(tmp_path):
    desk = Desk(tmp_path, None)
    desk.write(dict.fromkeys(["a.py", ".env", "lab.key", "up/cluster.credential", "n/riftmesh.node", "n/log"], ""))
    assert desk.type("run", "--list").stdout == "a.py\n"
