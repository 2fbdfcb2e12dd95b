"""Fixtures for the tests against outside programs. Run them with `pytest -rs tests/interop`."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from harness import Launcher, Server


@pytest.fixture
def launcher(tmp_path: Path) -> Iterator[Launcher]:
    """Starts servers that are stopped when the test ends."""
    with closing(Launcher(tmp_path)) as started:
        yield started


@pytest.fixture(scope="module")
def module_launcher(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Launcher]:
    """Starts servers that the tests of one file share."""
    with closing(Launcher(tmp_path_factory.mktemp("servers"))) as started:
        yield started


@pytest.fixture
def voter(launcher: Launcher) -> Server:
    """A cluster of one voter that runs no jobs."""
    return launcher.voters()[0]
