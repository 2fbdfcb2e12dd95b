"""The steps that the tests of the dashboard share."""

import json
import re

from nodes import Server
from playwright.sync_api import Locator, Page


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
