"""Drives the dashboard with Chromium."""

import json
import re
from typing import Any

from harness import Launcher, Server, free_port, wait_for
from playwright.sync_api import Page, Route, expect

MARKUP = "<script>alert(1)</script>"


def submit_long_job(node: Server, *options: str) -> str:
    payload = json.dumps({"do": "selfplay", "seed": 1, "games": 1_000_000, "simulations": 2, "shape": "tiny"})
    out = node.run("job", "submit", "--configuration", "hex8_2p", "--priority", "255", "--payload", payload, *options)
    return str(re.findall(r"j\d+", out)[0])


def order(page: Page, action: str, answer: str | None = None) -> None:
    """Presses a button, and then one in its confirmation, by keyboard."""
    page.get_by_role("button", name=action, exact=True).press("Enter")
    page.get_by_role("dialog").get_by_role("button", name=answer or action).press("Enter")


def test_it_shows_and_steers_a_running_up(page: Page, launcher: Launcher) -> None:
    up = launcher.up("--voters", "1")
    assert f"{up.url}/ " in up.log.read_text()
    requested: list[str] = []
    page.on("request", lambda request: requested.append(request.url))
    # Without the polling timer, only server-sent events can update the page.
    page.add_init_script("window.setInterval = () => 0")

    def with_a_match(route: Route) -> None:
        """Promote is offered only for a candidate that has played."""
        models = up.ask("/v1/models?state=candidate")
        for model in models:
            model["entry"]["evidence"]["wins"] += 1
        route.fulfill(json={"answer": models})

    page.route(re.compile("/v1/models"), with_a_match)
    page.goto(up.url)
    expect(page.locator("#connection")).to_have_text("Live")
    expect(page.locator("#health")).to_contain_text("v1 leads")

    wait_for("a trained model", lambda: up.ask("/v1/models?state=candidate"))
    job = submit_long_job(up)
    expect(page.locator("#running li", has_text=job)).to_contain_text(re.compile(r"on w1.*\d of 1,000,000"))
    expect(page.locator("#nodes li", has_text="w1")).to_contain_text(re.compile("worker.*CPU.*Self-play"))
    expect(page.get_by_role("img", name="Losses")).to_be_visible()

    # The long job holds the only slot, so the newest candidate cannot finish its matches.
    order(page, f"Promote #{up.ask('/v1/models?state=candidate')[0]['entry']['number']}")
    expect(page.locator("#result")).to_contain_text("undecided")

    order(page, "Drain w1", "Back")
    assert not any(member["draining"] for member in up.ask("/v1/members"))
    order(page, "Drain w1")
    expect(page.get_by_role("button", name="Undrain w1")).to_be_focused()
    order(page, f"Cancel {job}")
    expect(page.locator("#running")).to_contain_text("No job is running")
    wait_for("the cancellation", lambda: up.ask(f"/v1/jobs/{job}")["state"] == "cancelled")

    page.set_viewport_size({"width": 360, "height": 740})
    assert page.evaluate("document.documentElement.scrollWidth") == 360
    assert all(url.startswith(up.url) for url in requested)
    page.unroute_all(behavior="wait")


def test_it_survives_the_leader_the_quorum_and_its_own_node(page: Page, launcher: Launcher) -> None:
    voters = launcher.voters(3)
    name = voters[0].ask("/v1/leader")["name"]
    own, other, leader = sorted(voters, key=lambda voter: voter.name == name)
    page.goto(own.url)
    health = page.locator("#health")
    expect(health).to_contain_text(f"{leader.name} leads")

    leader.process.kill()
    expect(health).to_contain_text(re.compile(f"({own.name}|{other.name}) leads"))
    queued = page.locator("#queue li", has_text=submit_long_job(own))
    expect(queued).to_be_visible()

    other.process.kill()
    expect(health).to_contain_text("No quorum")
    page.reload()
    expect(health).to_contain_text("no confirmed leader")
    expect(page.locator("#nodes li")).to_have_count(3)
    expect(queued).to_be_visible()

    own.process.kill()
    expect(health).to_contain_text("Health unknown")
    expect(page.locator("#notice")).to_contain_text(f"No answer from {own.address}")
    expect(queued).to_be_visible()


def test_a_key_decides_what_is_shown(page: Page, launcher: Launcher) -> None:
    api = f"127.0.0.1:{free_port()}"
    (voter,) = launcher.voters(1, "--api", api)
    job = submit_long_job(voter, "--tenant", "lab")

    def sign_in(*options: str) -> None:
        page.get_by_label("Key", exact=True).fill(re.findall(r"rmk_\w+", voter.run("key", "create", *options))[0])
        page.keyboard.press("Enter")
        expect(page.locator("#queue")).to_contain_text(job)
        expect(page.locator("#connection")).to_have_text("Live")

    page.goto(f"https://{api}/")
    page.get_by_label("Key", exact=True).fill("wrong")
    page.keyboard.press("Enter")
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("key")
    expect(page.locator("main")).to_be_hidden()

    sign_in("--scope", "read")
    expect(page.locator("main button")).to_have_count(0)
    page.get_by_role("button", name="Forget key").click()
    sign_in("--scope", "submit", "--tenant", "lab")
    expect(page.locator("main button")).to_have_count(1)
    order(page, f"Cancel {job}")
    expect(page.locator("#result")).to_contain_text(job)
    assert voter.ask(f"/v1/jobs/{job}")["state"] == "cancelled"


def with_markup(value: Any) -> Any:
    """Appends markup to each string of an answer, except the two kinds that select what is drawn."""
    if isinstance(value, dict):
        return {key: item if key in ("health", "state") else with_markup(item) for key, item in value.items()}
    if isinstance(value, list):
        return [with_markup(item) for item in value]
    return value + MARKUP if isinstance(value, str) else value


def test_markup_in_every_field_stays_text(page: Page, launcher: Launcher) -> None:
    """The node refuses markup in some fields, so the test puts it into the node's answers, with a GPU and a verdict."""
    (voter,) = launcher.voters(1, "--slots", "1", "--zone", "zone", "--label", "label")
    submit_long_job(voter, "--tenant", "tenant", "--key", MARKUP)

    def rewrite(route: Route) -> None:
        path = route.request.url.removeprefix(voter.url)
        answer = voter.ask(path)
        if path == "/v1/status":
            answer["problem_details"] = [{"severity": "warning", "summary": "summary", "advice": "advice"}]
            for progress in answer["progress"]:
                progress["verdicts"] = [{"number": 1, "promoted": False, "reason": "reason"}]
        if path.startswith("/v1/members") and answer[0]["report"]:
            answer[0]["report"]["devices"] = [
                {"model": "gpu", "busy_percent": 5, "memory_mib": 9, "memory_used_mib": 1}
            ]
        route.fulfill(json={"answer": with_markup(answer)})

    page.route(re.compile("/v1/(status|members|jobs|models|curves)"), rewrite)
    page.goto(voter.url)
    for field in ("v1", "zone", "label", "tenant", "hex8_2p", "summary", "advice", "reason", "gpu"):
        expect(page.locator("main")).to_contain_text(field + MARKUP)
    page.get_by_role("button", name="Drain").click()
    expect(page.get_by_role("dialog")).to_contain_text(f"Drain v1{MARKUP}?")
    expect(page.locator("body script")).to_have_count(0)
    page.unroute_all(behavior="wait")
