"""Both pages behind nginx with a prefix and keys, as the documentation sets that up, in Chromium and in Firefox."""

import re
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest
from dashboard_steps import card, create_key, follow, order, sign_in, submit_script, wait_for_state
from firefox import Firefox
from harness import ROOT, program, task_options
from nodes import Launcher, free_port, wait_for
from playing import OFFERED
from playwright.sync_api import Page, expect

VIEWS = {"hex8_2p": "keep-games", "Nodes": "All 1", "Events": "from the disk of v1", "Files": "No file is lost"}
NGINX = """
daemon off;
master_process off;
pid nginx.pid;
events {{}}
http {{
    access_log off;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi;
    scgi_temp_path scgi;
    server {{
        listen {address};
        if (-f {switch}) {{ return 502; }}
        {location}
    }}
}}
"""


@pytest.fixture(scope="module")
def site(module_launcher: Launcher) -> SimpleNamespace:
    """A node that runs tasks, behind nginx. While the file `switch` exists, nginx answers with its page for 502."""
    nginx, folder = Path(program("nginx")), module_launcher.directory
    api, address, switch = f"127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}", folder / "down"
    work = ("--slots", "1", "--kinds", "evaluate", "--tasks-on-voter", *task_options(folder))
    (node,) = module_launcher.voters(1, "--api", api, *work)
    (location,) = re.findall(r"```nginx\n(.*?)```", (ROOT / "docs/operating/dashboard.md").read_text(), re.DOTALL)
    location = location.replace("127.0.0.1:7443", api)
    (folder / "nginx.conf").write_text(NGINX.format(address=address, switch=switch, location=location))
    options = ("-p", folder, "-c", "nginx.conf", "-e", "stderr")
    proxy = module_launcher.start("nginx", address, *options, program=nginx)
    wait_for("the proxy", lambda: proxy.request("/rift/v1/whoami"))
    wait_for("the offer", lambda: node.ask("/v1/tasks/offers"))
    return SimpleNamespace(node=node, url=f"{proxy.url}/rift", switch=switch)


@pytest.fixture
def switch(site: SimpleNamespace) -> Iterator[Path]:
    yield site.switch
    site.switch.unlink(missing_ok=True)


@pytest.fixture
def array(site: SimpleNamespace) -> str:
    """An array whose second member has printed, written a file and failed."""
    script = """echo printed; echo text >output/a.txt; grep -q '"index": *0' job.json"""
    job = submit_script(site.node, script, "--count", "2")
    wait_for_state(site.node, job, "dead")
    return job


def has_engine_moved(address: str) -> bool:
    return len(re.findall(r"/M\d", address)) >= 2


def test_the_main_paths_in_chromium(page: Page, site: SimpleNamespace, array: str) -> None:
    page.goto(f"{site.url}/")
    sign_in(page, create_key(site.node, "--scope", "admin"))
    for view, text in VIEWS.items():
        follow(page, view)
        expect(page.locator("main")).to_contain_text(text)

    for link in ("Jobs", array, f"{array}.1"):
        follow(page, link)
    expect(card(page, "Log")).to_contain_text("printed")
    with page.expect_download() as download:
        page.get_by_role("button", name="Download a.txt").click()
    assert Path(download.value.path()).read_text() == "text\n"
    follow(page, array)
    order(page, f"Retry {array}")
    expect(page.locator("#result")).to_contain_text(f"Retry {array}:")

    follow(page, "Play")
    while not has_engine_moved(page.url):
        page.locator(OFFERED).first.click()
    assert page.url.startswith(f"{site.url}/play#")


def test_the_main_paths_in_firefox(launcher: Launcher, site: SimpleNamespace, array: str) -> None:
    firefox = Firefox(launcher)
    firefox.tab.navigate(f"{site.url}/")
    firefox.sign_in(create_key(site.node, "--scope", "admin"))
    for view, text in VIEWS.items():
        firefox.follow(view)
        firefox.sees(text)

    for link in ("Jobs", array, f"{array}.1"):
        firefox.follow(link)
    firefox.sees("printed")
    firefox.click("[aria-label='Download a.txt']")
    wait_for("the download", lambda: (firefox.downloads / "a.txt").read_text() == "text\n")
    firefox.follow(array)
    firefox.click(f"button[aria-label='Retry {array}']")
    firefox.click("dialog .primary")
    firefox.sees(f"Retry {array}:")

    firefox.follow("Play")
    while not has_engine_moved(firefox.tab.get_url()):
        firefox.click(OFFERED)


def test_a_proxys_error_page_is_put_into_words(page: Page, site: SimpleNamespace, switch: Path) -> None:
    page.goto(f"{site.url}/#key={create_key(site.node, '--scope', 'read')}")
    expect(card(page, "Nodes")).to_contain_text("v1")
    switch.touch()
    expect(page.locator("#notice")).to_contain_text("gets no answer from the server (status 502)")
    expect(card(page, "Nodes")).to_contain_text("As of")
    expect(page.locator("body")).not_to_contain_text("<html>")
    switch.unlink()
    expect(page.locator("#notice")).to_be_empty()


def test_a_revoked_key_is_replaced(page: Page, site: SimpleNamespace) -> None:
    key = create_key(site.node, "--scope", "read")
    page.goto(f"{site.url}/#key={key}")
    expect(card(page, "Nodes")).to_contain_text("v1")
    site.node.run("key", "revoke", key.split("_")[1])
    expect(page.get_by_role("dialog")).to_contain_text(re.compile("Your key no longer works: .*revoked"))
    sign_in(page, create_key(site.node, "--scope", "read"))
    expect(card(page, "Nodes")).to_contain_text("v1")
