"""Packs the tested binary with `cargo xtask dist`, and uses each package."""

import os
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest
from harness import ROOT, program
from nodes import BINARY, riftmesh


def output(*command: str | Path, **options) -> str:
    return subprocess.check_output(command, text=True, **options)


@pytest.fixture(scope="module")
def packages(tmp_path_factory: pytest.TempPathFactory) -> Path:
    program("dpkg-deb")
    out, environment = tmp_path_factory.mktemp("dist"), {**os.environ, "CARGO_MANIFEST_DIR": str(ROOT / "tools/xtask")}
    output(BINARY.with_name("riftmesh-xtask"), "dist", "--binary", BINARY, "--out", out, env=environment)
    assert output("sha256sum", "--check", "SHA256SUMS", cwd=out).count("OK") == 3
    return out


def test_the_tarball_and_the_deb_have_the_binary_and_its_help(packages: Path, tmp_path: Path) -> None:
    output("tar", "-xf", *packages.glob("*.tar.gz"), "--strip-components=1", "-C", tmp_path)
    output("dpkg-deb", "--extract", *packages.glob("*.deb"), tmp_path)
    for prefix in (tmp_path, tmp_path / "usr"):
        assert output(prefix / "bin/riftmesh", "--version") == riftmesh("--version")
        assert (prefix / "share/man/man1/riftmesh-node-run.1.gz").is_file()
        assert "rollout" in (prefix / "share/bash-completion/completions/riftmesh").read_text()
    assert "ExecStart=/usr/bin/riftmesh " in (tmp_path / "lib/systemd/system/riftmesh.service").read_text()


def test_the_wheel_has_no_data_descriptors_which_the_package_index_refuses(packages: Path) -> None:
    with zipfile.ZipFile(*packages.glob("*.whl")) as wheel:
        assert {entry.flag_bits & 8 for entry in wheel.infolist()} == {0}


def test_the_wheel_alone_runs_a_task(packages: Path, tmp_path: Path) -> None:
    output(sys.executable, "-m", "venv", "--without-pip", tmp_path)
    python = tmp_path / "bin/python"
    output(sys.executable, "-m", "pip", "--python", python, "install", "--no-index", *packages.glob("*.whl"))
    assert output(python, ROOT / "examples/hello.py", env={"PATH": os.devnull}).startswith("144\n")
