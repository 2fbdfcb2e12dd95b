"""Folders arrive as they were, into a job and out of it, through the command line and through Python."""

import os
import subprocess

import pytest
from harness import task_options
from nodes import BINARY, TIMEOUT_SECONDS, free_port, wait_for

import riftmesh

TREE = {"p": None, "p/logs": None, "p/w": None, "p/w/9": "nine", "p/last": "-> w/9", "p/w/up": "-> ..", "p/far": "far"}


@pytest.fixture(scope="module")
def node(module_launcher):
    address, folder = f"127.0.0.1:{free_port()}", module_launcher.directory
    options = (*task_options(folder), "--dir", folder / "data", "--http", address)
    node = module_launcher.start("alone", address, "node", "run", "--alone", "--slots", "1", *options)
    wait_for("its offers", lambda: node.ask("/v1/tasks/offers"))
    return node


@pytest.fixture
def cluster(node):
    with riftmesh.Cluster(node.address) as client:
        yield client


@pytest.fixture
def project(tmp_path):
    """A folder that arrives as TREE, and a script that copies it to the output."""
    for folder in ("p/logs", "p/w"):
        (tmp_path / folder).mkdir(parents=True)
    for name, text in {"p/w/9": "nine", "outside": "far", "run.sh": "cp -a input/p output"}.items():
        (tmp_path / name).write_text(text)
    for name, target in {"p/last": tmp_path / "p/w/9", "p/w/up": "..", "p/far": "../outside"}.items():
        (tmp_path / name).symlink_to(target)
    return tmp_path / "p", tmp_path / "run.sh"


def tree(top):
    def describe(path):
        return f"-> {path.readlink()}" if path.is_symlink() else None if path.is_dir() else path.read_text()

    paths = (top / folder / name for folder, folders, files in os.walk(top) for name in folders + files)
    return {str(path.relative_to(top)): describe(path) for path in paths}


def shell(cluster, script, **options):
    return cluster.submit("shell", files={"run.sh": script.encode()}, attempts=1, **options)


def test_a_folder_goes_in_and_out_on_the_command_line(node, project, tmp_path):
    job = node.run("job", "submit", "--task", "shell", "--input", project[0], "--input", project[1]).strip()
    for _ in range(2):
        node.run("job", "fetch", job, "--out", tmp_path / "out")
    assert tree(tmp_path / "out") == TREE
    node.run("job", "fetch", job, "p/last", "--out", tmp_path / "one")
    assert (tmp_path / "one/p/last").read_text() == "nine" and not (tmp_path / "one/p/far").exists()


def test_a_folder_goes_in_and_out_in_python(cluster, project, tmp_path):
    job = cluster.submit("shell", files=project)
    for _ in range(2):
        job.fetch(tmp_path / "out")
    assert tree(tmp_path / "out") == TREE
    assert [(file["name"], file["bytes"]) for file in job.files()] == [("p/far", 3), ("p/last", 4), ("p/w/9", 4)]


def test_each_member_gets_its_own_folder(cluster, project, tmp_path):
    cluster.map("shell", [0], files=[project[1]], item_files=lambda _: [project[0]]).fetch(tmp_path / "out")
    assert tree(tmp_path / "out/0") == TREE


def test_a_link_names_the_input_of_another_job(cluster):
    first = shell(cluster, "echo w > output/epoch9; ln -s epoch9 output/last")
    assert shell(cluster, "grep w input/last", input_from=[(first, "last")]).exception(TIMEOUT_SECONDS) is None


def test_a_fifo_is_refused_by_its_name(node, cluster, project):
    os.mkfifo(project[0] / "control")
    with pytest.raises(riftmesh.Refused, match="p/control.* is a FIFO"):
        cluster.submit("shell", files=project)
    command = [BINARY, "job", "submit", "--task", "shell", "--input", project[0], "--addr", node.address]
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
    assert done.returncode == 1 and '"p/control" is a FIFO' in done.stderr


def test_odd_files_do_not_fail_a_finished_job(cluster, tmp_path):
    job = shell(cluster, r"cd output; mkfifo pipe; printf a > $(printf 'n\377'); printf b > ~/b; ln -s ~/b b")
    job.fetch(tmp_path)
    assert tree(tmp_path) == {"n%FF": "a", "b": "b"}
    assert '"pipe" is a FIFO' in "".join(job.logs())


def test_a_link_out_of_the_job_fails_it_but_the_other_files_stay(cluster, tmp_path_factory, tmp_path):
    outside = tmp_path_factory.mktemp("outside") / "secret"
    outside.write_text("secret")
    with pytest.raises(riftmesh.TaskError, match='"leak" is a link out of'):
        shell(cluster, f"printf a > output/a; ln -s {outside} output/leak").fetch(tmp_path)
    assert tree(tmp_path) == {"a": "a"}
