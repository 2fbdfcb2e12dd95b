"""What a task may use of its machine, and when its process is replaced."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from harness import program
from nodes import TIMEOUT_SECONDS, free_port, wait_for

import riftmesh

TABLES = """
[task]
shell.command = ["sh", "./shell.sh"]
wider = { command = ["sh", "./shell.sh"], allow-read = ["~/data"], allow-write = ["~/out"], hide = ["~/data/private"] }
free = { command = ["sh", "./shell.sh"], confine = false }
home.command = ["sh", "HOME/shell.sh"]
venv.command = ["./tool"]
warm = { command = ["sh", "./warm.sh"], warm = true }
"""
WARM = """. "${0%/*}/lib/version.sh"
while read -r job <&3; do echo "{\\"result\\": [1, $version, $(cat "${0%/*}/weights"), $$]}" >&3; done
"""
TOOL = """import multiprocessing, socket, ssl
from multiprocessing import shared_memory
import editable

shared_memory.SharedMemory(create=True, size=8).unlink()
socket.getaddrinfo("localhost", 80)
if roots := ssl.get_default_verify_paths().cafile:
    ssl.create_default_context(cafile=roots)
with multiprocessing.Manager() as manager, multiprocessing.Pool(1) as pool:
    print(pool.map(abs, manager.list([-1])))
"""


@pytest.fixture(scope="module")
def home(tmp_path_factory):
    """The home folder of the node's user, with a project in `lab`."""
    home = tmp_path_factory.mktemp("home")
    for name, text in {
        **dict.fromkeys(("shell.sh", "lab/shell.sh"), "sh input/run.sh"),
        **dict.fromkeys(("notes", ".ssh/id", "data/a", "data/private", "out/a", "lab/voter.credential"), "text"),
        "lab/node.toml": TABLES.replace("HOME", str(home)),
        "lab/warm.sh": WARM,
        "lab/lib/version.sh": "version=1",
        "lab/weights": "1",
        "lab/tool": f"#!{home}/venv/bin/python\n{TOOL}",
        "package/editable.py": "",
        f".local/lib/python3.{sys.version_info.minor}/site-packages/users_own.py": "",
    }.items():
        (home / name).parent.mkdir(parents=True, exist_ok=True)
        (home / name).write_text(text)
    (home / "lab/tool").chmod(0o755)
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", home / "venv"], check=True)
    (next(home.glob("venv/lib/*/site-packages")) / "editable.pth").write_text(f"{home}/package\n")
    return home


@pytest.fixture(scope="module")
def node(module_launcher, home):
    address = f"127.0.0.1:{free_port()}"
    # The directory lies beside the scripts, and its path is too long for a socket.
    options = ("--config", home / "lab/node.toml", "--dir", home / "lab" / ("node" * 20), "--http", address)
    with pytest.MonkeyPatch.context() as environment:
        environment.setenv("HOME", str(home))
        environment.setenv("A_SECRET", "of the node")
        environment.delenv("PYTHONUSERBASE", raising=False)
        node = module_launcher.start("alone", address, "node", "run", "--alone", "--slots", "1", *options)
    wait_for("its offers", lambda: node.ask("/v1/tasks/offers"))
    return node


@pytest.fixture
def cluster(node):
    with riftmesh.Cluster(node.address) as client:
        yield client


def error_of(cluster, task, script):
    job = cluster.submit(task, files={"run.sh": script.encode()}, attempts=1)
    return str(job.exception(TIMEOUT_SECONDS) or "")


@pytest.mark.parametrize(
    ("task", "script"),
    [
        ("shell", "cat lab/weights /etc/passwd /proc/self/status /sys/devices/system/cpu/online"),
        ("shell", "echo a > $TMPDIR/a && cat $HOME/a > /dev/stdout"),
        ("wider", "cat data/a && touch out/new"),
        ("free", "cat notes && touch new"),
    ],
)
def test_a_task_uses_what_is_on_its_list(cluster, home, task, script):
    assert error_of(cluster, task, f"cd {home} && {script}") == ""


@pytest.mark.parametrize(
    ("task", "script"),
    [
        ("shell", "cat notes"),
        ("shell", "ls data"),
        ("shell", "touch lab/lib/new"),
        ("shell", "cat lab/node.toml"),
        ("shell", "cat lab/voter.credential"),
        ("shell", "cat lab/nodenode*/riftmesh.node"),
        ("home", "cat .ssh/id"),
        ("home", "cat notes"),
        ("wider", "cat data/private"),
        ("wider", "touch data/new"),
    ],
)
def test_a_refusal_names_the_keys_of_the_table(cluster, home, task, script):
    error = error_of(cluster, task, f"cd {home} && {script}")
    assert "Permission denied" in error and f"allow-read and allow-write in [task.{task}]" in error


def test_a_task_cannot_read_the_environment_of_its_node(cluster, node):
    assert "Permission denied" in error_of(cluster, "shell", f"cat /proc/{node.process.pid}/environ")


def test_a_secret_keeps_its_mode(cluster, home):
    folder = home / "lab" / ("node" * 20)
    folder.chmod(0o700)
    assert error_of(cluster, "shell", f"chmod 777 {folder}") == ""
    assert folder.stat().st_mode & 0o777 == 0o700


def test_python_needs_no_key_for_its_environment_or_its_processes(cluster):
    job = cluster.submit("venv", attempts=1)
    job.result(TIMEOUT_SECONDS)
    assert "".join(job.logs()) == "[1]\n"


def test_python_finds_the_packages_of_its_user(cluster):
    python = Path(sys.base_prefix, "bin/python3")
    assert error_of(cluster, "shell", f"{python} -c 'import users_own'") == ""


def test_the_short_name_of_the_temporary_folder_goes_with_the_program(cluster):
    script = b"echo $TMPDIR"
    first = cluster.submit("shell", files={"run.sh": script}, tenant="ana")
    first.result(TIMEOUT_SECONDS)
    # Another tenant gets another process, in the place of the first.
    cluster.submit("shell", files={"run.sh": script}, tenant="bob").result(TIMEOUT_SECONDS)
    wait_for("its removal", lambda: not os.path.lexists("".join(first.logs()).strip()))


def test_a_table_leaves_the_confinement_to_a_container(cluster):
    script = f"{program('unshare')} --user --map-root-user --mount true"
    if subprocess.run(script.split()).returncode != 0:
        pytest.skip("this system allows no namespaces")
    assert error_of(cluster, "free", script) == ""
    assert "the task is confined" in error_of(cluster, "shell", script)


def test_a_warm_process_is_replaced_when_its_files_change(cluster, home):
    def run():
        return cluster.submit("warm", attempts=1).result(TIMEOUT_SECONDS)

    assert run() == run()
    (home / "lab/warm.sh").write_text(WARM.replace("[1,", "[2,"))
    assert run()[:3] == [2, 1, 1]
    (home / "lab/lib/version.sh").write_text("version=2")
    assert run()[:3] == [2, 2, 1]
    (home / "lab/new").write_text("2")
    (home / "lab/new").replace(home / "lab/weights")
    assert run()[:3] == [2, 2, 2]
