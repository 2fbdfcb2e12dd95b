"""The steps that the tests of the dashboard share."""

import json
import re
import tempfile
from pathlib import Path

from harness import accessibility_findings
from nodes import Server, wait_for
from playwright.sync_api import Locator, Page, expect

OVERFLOWING_CARDS = """[...document.querySelectorAll(".card")]
    .filter((card) => card.scrollWidth > card.clientWidth).map((card) => card.firstChild.textContent)"""


def submit_long_job(node: Server, *options: str) -> str:
    payload = json.dumps({"do": "selfplay", "seed": 1, "games": 1_000_000, "simulations": 2, "shape": "tiny"})
    out = node.run("job", "submit", "--configuration", "hex8_2p", "--priority", "255", "--payload", payload, *options)
    return str(re.findall(r"j\d+", out)[0])


def order(page: Page, action: str, answer: str | None = None) -> None:
    """Presses a button, and then one in its confirmation, by keyboard."""
    page.get_by_role("button", name=action, exact=True).press("Enter")
    page.get_by_role("dialog").get_by_role("button", name=answer or action).press("Enter")


def card(page: Page, name: str) -> Locator:
    return page.get_by_role("region", name=name, exact=True)


def follow(page: Page, name: str) -> None:
    page.get_by_role("link", name=name, exact=True).first.click()


def create_key(node: Server, *options: str) -> str:
    return str(re.findall(r"rmk_\w+", node.run("key", "create", *options))[0])


def sign_in(page: Page, key: str) -> None:
    page.get_by_label("Key", exact=True).fill(key)
    page.keyboard.press("Enter")


def submit_script(node: Server, script: str, *options: str) -> str:
    """Submits a shell script as a task with one attempt."""
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "run.sh")
        file.write_text(script)
        return node.run("job", "submit", "--task", "shell", "--input", file, "--attempts", "1", *options).strip()


def wait_for_state(node: Server, job: str, state: str) -> None:
    wait_for(f"{job} to be {state}", lambda: node.ask(f"/v1/tasks/{job}")["state"] == state)


def check_views(page: Page, url: str, views: dict[str, str]) -> None:
    """Opens each view until it has its text, and checks that it is accessible and fits a laptop and a phone."""
    for address, text in views.items():
        page.set_viewport_size({"width": 1366, "height": 768})
        page.goto(f"{url}/#{address}")
        expect(page.locator("main")).to_contain_text(re.compile(text))
        expect(page.locator("main .loading, main div.error")).to_have_count(0)
        assert accessibility_findings(page) == [], address
        assert page.evaluate(OVERFLOWING_CARDS) == [], address
        page.set_viewport_size({"width": 360, "height": 740})
        assert page.evaluate(OVERFLOWING_CARDS) == [], address
        assert page.evaluate("document.documentElement.scrollWidth") == 360, address
