"""What the tests in this folder need beside nodes: outside programs, benchmarks, tasks and checks of pages."""

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

import pytest
from playwright.sync_api import Page

ROOT = Path(__file__).resolve().parents[2]
AXE = Path(os.environ.get("RIFTMESH_AXE", ROOT / "target/tools/node_modules/axe-core/axe.min.js"))


def program(name: str) -> str:
    """Returns the path of an outside program, or skips the test if it is not on PATH."""
    return shutil.which(name) or pytest.skip(f"{name} is not on PATH")


def run_benchmark(command: list[str | Path], folder: Path) -> subprocess.CompletedProcess[str]:
    """Runs a program in `folder`, and afterwards kills what is left of its process group."""
    # The test's own folder has too long a path for Chromium's socket.
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as scratch:
        options = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True, "start_new_session": True}
        with subprocess.Popen(command, cwd=folder, env={**os.environ, "TMPDIR": scratch}, **options) as process:
            try:
                output, errors = process.communicate(timeout=600)
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
    return subprocess.CompletedProcess(command, process.returncode, output, errors)


def benchmark_result(script: str, options: list[str | Path], folder: Path) -> str:
    """Returns the last line of a script of `tools/bench`. A short run may miss a limit and exit with 1."""
    done = run_benchmark([sys.executable, ROOT / "tools/bench" / script, *options], folder)
    assert done.stdout and "Traceback" not in done.stderr, done.stderr
    return done.stdout.splitlines()[-1]


def task_options(directory: Path) -> tuple[str, Path]:
    """Returns the options with which a node offers the tasks of the tests."""
    tables = ['shell = { command = ["sh", "input/run.sh"], disk-limit = "64MiB" }', 'quiet.command = ["true"]']
    sources = dict.fromkeys(("echo", "odd", "resume", "snoop", "pool", "python"), "tests/interop/worker_tasks.py")
    for name, source in {**sources, "resize": "examples/pictures.py"}.items():
        command, path = json.dumps([sys.executable, "-m", "riftmesh", str(ROOT / source)]), ROOT / "python"
        tables.append(f'{name} = {{ command = {command}, warm = true, env.PYTHONPATH = "{path}" }}')
    (directory / "tasks.toml").write_text("\n".join(["[task]", *tables]))
    return "--config", directory / "tasks.toml"


def accessibility_findings(page: Page) -> list[str]:
    """Returns axe-core's serious and critical findings in light and dark, or skips the test if it is not installed."""
    if not AXE.exists():
        pytest.skip(f"{AXE} is missing; .ci/tools installs it")
    # Unlike a script element, `evaluate` is not subject to the content security policy.
    if not page.evaluate("'axe' in window"):
        page.evaluate(f"() => {{ {AXE.read_text()} }}")
    findings = []
    for scheme in ("dark", "light"):
        page.emulate_media(color_scheme=scheme)
        # Light and dark differ only in their colours.
        rules = {"runOnly": ["color-contrast", "link-in-text-block"]} if scheme == "dark" else {}
        options = {"resultTypes": ["violations"], "preload": False, **rules}
        findings += [
            f"{scheme}: {violation['id']}: {node['html']}: {node['failureSummary']}"
            for violation in page.evaluate("async (options) => (await axe.run(options)).violations", options)
            if violation["impact"] in ("serious", "critical")
            for node in violation["nodes"]
        ]
    return findings
