"""Fixtures for the tests against outside programs. Run them with `pytest -rs tests/interop`."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from harness import TIMEOUT_SECONDS, Launcher, Server, program
from playwright.sync_api import Browser, Page, expect, sync_playwright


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


@pytest.fixture(scope="module")
def chromium() -> Iterator[Browser]:
    """The system's Chromium, without a window."""
    path = program("chromium")
    expect.set_options(timeout=TIMEOUT_SECONDS * 1000)
    # Each new window would otherwise spend over a second of a core on the address bar's hidden popups.
    options = ["--no-proxy-server", "--disable-gpu", "--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup"]
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=path, args=options)


@pytest.fixture
def page(chromium: Browser) -> Iterator[Page]:
    """A tab that fails the test on an uncaught exception or a violation of the content security policy."""
    errors: list[str] = []
    # The certificate of `--api` comes from the test cluster's own authority.
    with chromium.new_context(reduced_motion="reduce", has_touch=True, ignore_https_errors=True) as context:
        tab = context.new_page()
        tab.set_default_timeout(TIMEOUT_SECONDS * 1000)
        tab.on("pageerror", lambda error: errors.append(str(error)))
        tab.on("console", lambda line: errors.append(line.text) if "Content Security Policy" in line.text else None)
        yield tab
    assert not errors
