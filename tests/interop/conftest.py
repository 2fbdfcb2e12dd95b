"""Fixtures for the tests against outside programs. Run them with `pytest -rs tests/interop`."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
from harness import program
from local_http import owner_key
from nodes import TIMEOUT_SECONDS, Launcher, Server
from playing import start_heuristic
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


@pytest.fixture(scope="module")
def heuristic(chromium: Browser, module_launcher: Launcher) -> Server:
    """A server of /play whose answers depend only on the requests."""
    return start_heuristic(module_launcher)


def sign_in_by_itself(tab: Page) -> None:
    """Makes `goto` follow the owner's link first, when it opens a node's dashboard for the first time."""
    goto, known = tab.goto, set()

    def with_key(url: str, **options: Any) -> Any:
        parts = urlsplit(url)
        key = owner_key(url) if parts.scheme == "http" and parts.path in ("", "/") else None
        if key and key not in known:
            known.add(key)
            goto(f"http://{parts.netloc}/#key={key}")
            tab.wait_for_function("() => !location.hash")
            goto("about:blank")
        return goto(url, **options)

    tab.goto = with_key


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
        sign_in_by_itself(tab)
        yield tab
    assert not errors
