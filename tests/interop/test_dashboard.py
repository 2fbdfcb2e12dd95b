"""Drives the dashboard with Chromium."""

import json
import os
import re
import signal
import subprocess
from pathlib import Path
from typing import Any

import pytest
from api_client import wait_for_dates
from dashboard_steps import card, check_views, create_key, follow, order, sign_in, submit_long_job
from harness import accessibility_findings, program
from nodes import BINARY, Launcher, Server, free_port, riftmesh, wait_for
from playwright.sync_api import Browser, Page, Route, expect
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator

from riftmesh import Cluster

MARKUP = "<script>alert(1)</script>"


@pytest.fixture(scope="module")
def learned(module_launcher: Launcher) -> Server:
    """A paused cluster that has a rated model and a dead job. Whether it has a champion is chance."""
    up = module_launcher.up("--voters", "1")
    wait_for("a rated model", lambda: up.ask("/v1/models/1")["rating_milli_elo"] is not None)
    wait_for("its losses", lambda: any(point["losses"] for point in up.ask("/v1/curves")[0]["points"]))
    up.run("learn", "pause", "hex8_2p")
    wait_for("the last job", lambda: not any(up.ask("/v1/status")["jobs"][state] for state in ("ready", "running")))
    job = submit_long_job(up, "--attempts", "1", "--time-limit", "1s")
    wait_for("its death", lambda: up.ask(f"/v1/jobs/{job}")["state"] == "dead")
    return up


def test_two_clicks_say_why_a_job_died_and_where(page: Page, learned: Server) -> None:
    job = learned.ask("/v1/jobs?state=dead")[0]["id"]
    page.goto(learned.url)
    page.locator("#health dl div", has_text="Dead jobs").get_by_role("link").click()
    follow(page, job)
    expect(page.locator(".failure")).to_have_text(re.compile("on w1: .*longer than its time limit"))
    lines = card(page, "Log on w1").locator(".log div div")
    expect(lines.filter(has_text="WARN the job took longer")).to_be_in_viewport()
    assert set(re.findall(r"\bj\d+", " ".join(lines.all_inner_texts()))) == {job}

    page.go_back()
    expect(page.get_by_label("state")).to_have_value("dead")


def test_every_view_is_accessible_and_fits_a_phone(page: Page, learned: Server) -> None:
    job = learned.ask("/v1/jobs?state=dead")[0]["id"]
    views = {
        "overview": "changed with revision",
        "learning/hex8_2p": "keep-games",
        "jobs": "slots in use",
        f"job/{job}": "job process started",
        "nodes": "All 2",
        "node/w1": "These are the node's last",
        "models": "hex8_2p #1",
        "model/1:hex8_2p": "#1, budget",
        "problems": "died",
        "problem/jobs-dead/hex8_2p/self-play": f"riftmesh job show {job}",
        "events": "from the disk of v1",
        "files": "No file is lost",
    }
    requested: list[str] = []
    page.on("request", lambda request: requested.append(request.url))
    check_views(page, learned.url, views)
    assert all(url.startswith(learned.url) for url in requested)


def test_a_wrong_address_says_what_is_wrong(page: Page, learned: Server) -> None:
    for address, text in {
        "constructor": "No such page",
        "job/7%": "looks like j42",
        "job/j999999": "Neither the queue nor the archive",
        "jobs?state=sleepy": 'No job has the state "sleepy"',
        "jobs?configuration=x&from=y": "The address has a",
        "jobs?kind=self-play&state=dead": "1 of 1",
        "job/j1.0": "Nothing to show",
        "model/": "hex8_2p #1",
        "game/": "Nodes up",
        "game/hex9_2p": "no such configuration",
        "game/hex8_2p/abc": "Nothing to show: abc is not",
        "node/nobody": "no such node",
        "model/999:hex8_2p": "no model of hex8_2p has the number 999",
        "learning/hex9_2p": "no such configuration",
        "problem/disk-full/w1": "w1 does not have this problem now",
    }.items():
        page.goto(f"{learned.url}/#{address}")
        expect(page.locator("main")).to_contain_text(text)


def test_a_jobs_log_keeps_up_and_has_the_lines_of_its_trace(page: Page, learned: Server) -> None:
    job = learned.ask("/v1/jobs?state=dead")[0]
    span = f"2030-01-01T00:00:00Z  INFO job{{trace={job['trace']}}}: riftmesh_node: "
    lines = [f"{span}waiting for inputs", f"{span}of the same submission job=j999999"]
    page.route(re.compile("/logs"), lambda route: route.fulfill(json={"answer": {"lines": lines}}))
    page.clock.install()
    page.goto(f"{learned.url}/#job/{job['id']}")
    shown = card(page, "Log on w1").locator(".log div div")
    expect(shown).to_contain_text(["waiting for inputs"])
    lines.append(f"{span}died again")
    page.clock.fast_forward(5000)
    expect(shown).to_contain_text(["waiting for inputs", "died again"])
    expect(shown).to_have_count(2)
    page.unroute_all(behavior="wait")


def test_each_link_to_the_champion_starts_a_level_without_deliberate_mistakes(page: Page, learned: Server) -> None:
    def with_a_champion(route: Route) -> None:
        answer = learned.ask(route.request.url.removeprefix(learned.url))
        for progress in answer.get("progress", []):
            progress["champion"] = {"number": 1, "model": "0" * 64, "rating_milli_elo": 0}
        route.fulfill(json={"answer": answer | {"champion": True}})

    page.route(re.compile("/v1/(status|models/)"), with_a_champion)
    for address, name in {"learning/hex8_2p": "Play champion #1", "model/1": "Play"}.items():
        page.goto(f"{learned.url}/#{address}")
        page.locator("main").get_by_role("link", name=name, exact=True).click()
        expect(page).to_have_url(re.compile("/play#hex8_2p/person/level(7|8|9|10)$"))
    page.unroute_all(behavior="wait")


def test_a_search_for_a_number_finds_only_that_model(page: Page, learned: Server) -> None:
    model = learned.ask("/v1/models/1")
    record = model["entry"]["record"] | {"hash": "a7" * 32}
    models = [model | {"entry": model["entry"] | {"number": number, "record": record}} for number in (1, 7, 17)]
    page.route(re.compile("/v1/models"), lambda route: route.fulfill(json={"answer": models}))
    for search, numbers in {"7": [7], "a7a7": [1, 7, 17], "%2317+hex8": [17]}.items():
        page.goto(f"{learned.url}/#models?search={search}")
        expect(page.locator("tbody a")).to_have_text([f"hex8_2p #{number}" for number in numbers])
    page.unroute_all(behavior="wait")


def test_a_paused_configuration_has_no_length_of_jobs(page: Page, learned: Server) -> None:
    page.goto(f"{learned.url}/#learning/hex8_2p")
    expect(card(page, "Settings").locator("[data-key=job-time] dd")).to_have_text("auto")


def test_charts_are_read_by_pointer_touch_and_keys(page: Page, learned: Server) -> None:
    def two_days(route: Route) -> None:
        """Spreads the last real point over two days, with a loss that falls by 0.01 an hour."""
        (curve,) = learned.ask("/v1/curves")
        curve["points"] = [
            curve["points"][-1]
            | {"date": f"2030-01-{1 + hour // 24:02}T{hour % 24:02}:00:00", "rows": 1000 * hour}
            | {"losses": {"training_policy": 3 - hour / 100}, "champion": 1 + hour // 24, "elo": hour, "elo_error": 5}
            | {"sampled_games": 2, "endings": {"lps_material": 1}}
            for hour in range(48)
        ]
        route.fulfill(json={"answer": [curve]})

    page.route(re.compile("/v1/curves"), two_days)
    page.goto(f"{learned.url}/#learning/hex8_2p")
    loss, rating = (page.locator("figure", has_text=title) for title in ("Policy loss", "Elo over the first champion"))
    plot = loss.get_by_role("slider")
    expect(loss).to_contain_text("Jan 2, 23:00:00training 2.53")
    expect(loss.locator("text").first).to_have_text("2.4")
    expect(rating).to_contain_text("champion 47 (37 to 57), #2")
    expect(page.locator("figure", has_text="Endings")).to_contain_text("last with rings 50")
    plot.hover(position={"x": 1, "y": 20})
    expect(loss).to_contain_text("Jan 1, 00:00:00training 3")
    plot.press("ArrowRight")
    expect(plot).to_have_attribute("aria-valuetext", "Jan 1, 01:00:00; training 2.99")

    page.get_by_role("button", name="1 d").click()
    plot.tap(position={"x": 1, "y": 20})
    expect(loss).to_contain_text("Jan 1, 23:00:00training 2.77")
    page.get_by_role("button", name="by rows").click()
    page.reload()
    rating.get_by_role("slider").press("Home")
    expect(rating).to_contain_text("rows 23,000champion 23 (13 to 33), #1")
    page.unroute_all(behavior="wait")


def test_a_skipped_network_is_not_called_rejected(page: Page, learned: Server) -> None:
    model = learned.ask("/v1/models/1") | {"champion": False, "skipped": True}
    model["entry"]["state"] = {"rejected": {"reason": "a newer model is judged instead"}}
    page.route(re.compile("/v1/models"), lambda route: route.fulfill(json={"answer": [model]}))
    page.goto(f"{learned.url}/#models")
    expect(page.locator("tbody")).to_contain_text("skipped")
    expect(page.locator("main")).not_to_contain_text("rejected")
    page.unroute_all(behavior="wait")


def test_days_are_labelled_across_a_change_of_the_clocks(page: Page, learned: Server) -> None:
    page.context.new_cdp_session(page).send("Emulation.setTimezoneOverride", {"timezoneId": "Europe/Berlin"})
    page.goto(learned.url)
    labels = page.evaluate("""async () => {
        const { chart } = await import("/assets/chart.js");
        const points = [29, 33].map((day) => ({ x: new Date(2030, 2, day).getTime(), y: day }));
        const figure = chart({ title: "Days", series: [{ name: "day", points }], x: { name: "time", isTime: true } });
        return [...figure.querySelectorAll("text[dy='16']")].map((label) => label.textContent);
    }""")
    assert labels == ["Mar 29", "Mar 30", "Mar 31", "Apr 1", "Apr 2"]


def test_a_network_downloads_and_a_game_opens(page: Page, learned: Server, tmp_path: Path) -> None:
    page.goto(f"{learned.url}/#model/1")
    with page.expect_download() as download:
        page.get_by_role("button", name="Download").click()
    subprocess.run([program("tar"), "-xf", download.value.path(), "-C", tmp_path], check=True)
    learned.run("model", "export", "1", "--out", tmp_path / "exported")
    for name in ("manifest", "weights"):
        downloaded = tmp_path / "hex8_2p-1" / name
        assert downloaded.read_bytes() == (tmp_path / "exported" / name).read_bytes()

    newest = learned.ask("/v1/data/hex8_2p?rows=1")[-1]["hash"]
    moves = learned.ask(f"/v1/data/hex8_2p/{newest}/game")["moves"]
    page.route("**/play", lambda route: route.fulfill(body="The board has its own tests."))
    follow(page, "hex8_2p")
    follow(page, "Watch a recent game")
    expect(page).to_have_url(f"{learned.url}/play#hex8_2p/person/person/{'/'.join(moves)}/review0")
    assert not learned.request("/v1/board", {"configuration": "hex8_2p", "moves": moves})["choices"], "it is whole"


def test_tensorboard_reads_the_curves_of_a_cluster_and_of_an_experiment(learned: Server, tmp_path: Path) -> None:
    learned.run("report", "--cluster", "--out", tmp_path / "cluster")
    [curve] = json.loads((tmp_path / "cluster/curves.json").read_text())
    rows = EventAccumulator(str(tmp_path / "cluster/hex8_2p")).Reload().Scalars("rows")
    assert [(it.step, it.value) for it in rows] == [(point["games"], point["rows"]) for point in curve["points"]]

    options = ["--preset", "smoke", "--runs", "2", "--work", "0.002", "--games", "2", "--simulations", "2"]
    riftmesh("experiment", "hex8_2p", *options, "--out", tmp_path / "trial")
    rates = EventAccumulator(str(tmp_path / "trial")).Reload().Scalars("wins_of_b/rate")
    assert [it.step for it in rates] == [1000, 2000]
    last = EventAccumulator(str(tmp_path / "trial/b2")).Reload().Scalars("losses/training_policy")[-1]
    manifest = json.loads((tmp_path / "trial/b2/manifest").read_text())
    assert last.value == pytest.approx(manifest["metrics"]["training_policy"])


def test_a_report_is_one_page_that_needs_no_server(page: Page, learned: Server, tmp_path: Path) -> None:
    learned.run("report", "--cluster", "--out", tmp_path / "cluster")
    page.goto((tmp_path / "cluster/index.html").as_uri())
    page.get_by_role("button", name="1 h").click()
    expect(page.get_by_role("button", name="1 h")).to_have_attribute("aria-pressed", "true")
    loss = page.get_by_role("slider", name="Policy loss")
    expect(loss).to_have_attribute("aria-valuetext", re.compile(r"\d\d:\d\d:\d\d; training \d"))
    assert accessibility_findings(page) == []

    runs = tmp_path / "runs"
    learned.run("data", "pull", "hex8_2p", "--out", runs / "games")
    riftmesh("match", "hex8_2p", "heuristic", "random", "--games", "2", "--out", runs / "match")
    riftmesh("report", runs)
    page.goto((runs / "report/index.html").as_uri())
    expect(page.get_by_role("slider", name="Length of games")).to_be_visible()
    expect(page.locator("table")).to_contain_text(re.compile("Elo over random.*heuristic"))
    assert accessibility_findings(page) == []

    riftmesh("report", runs)
    (runs / "report/index.html").write_text("my own page")
    riftmesh("report", runs)
    assert (runs / "report/index.html").read_text() == "my own page"


def test_it_steers_the_cluster(page: Page, learned: Server) -> None:
    job = submit_long_job(learned)
    page.goto(learned.url)
    expect(card(page, "Running").locator("tr", has_text=job)).to_contain_text(re.compile(r"w1.*\d of 1,000,000"))
    follow(page, "w1")
    order(page, "Drain w1", "Back")
    assert not any(member["draining"] for member in learned.ask("/v1/members"))
    order(page, "Drain w1")
    expect(page.get_by_role("button", name="Undrain w1")).to_be_focused()
    follow(page, job)
    order(page, f"Cancel {job}")
    expect(page.locator(".heading .badge")).to_have_text("cancelled")

    dead = learned.ask("/v1/jobs?state=dead")[0]["id"]
    page.goto(f"{learned.url}/#job/{dead}")
    order(page, f"Retry {dead}")
    expect(page.locator(".heading .badge")).to_have_text("ready")
    learned.run("node", "undrain", "w1")
    expect(page.locator(".heading .badge")).to_have_text("dead")

    def as_a_candidate(route: Route) -> None:
        """Promote is offered only for a candidate that has played."""
        model = learned.ask("/v1/models/1")
        model["entry"] |= {"state": "candidate", "evidence": {"wins": 1, "losses": 0}}
        route.fulfill(json={"answer": model})

    page.route(re.compile("/v1/models/"), as_a_candidate)
    page.goto(f"{learned.url}/#model/1")
    weights = learned.ask("/v1/models/1")["entry"]["record"]["hash"]
    with page.expect_request(lambda request: request.method == "POST") as request:
        order(page, "Promote #1")
    assert json.loads(request.value.post_data or "")["order"]["judge-model"]["model"] == weights
    page.unroute_all(behavior="wait")


def test_the_first_screen_says_which_of_twelve_configurations_has_stalled(page: Page, launcher: Launcher) -> None:
    """The only worker plays no games, so the one configuration that is not paused gets nothing done."""
    (voter,) = launcher.voters(1, "--configuration", "all", "--slots", "1", "--kinds", "train")
    names = wait_for("the list", lambda: [one["configuration"] for one in voter.ask("/v1/progress") if one["learning"]])
    wait_for_dates(voter)
    for name in set(names) - {"square8_3p"}:
        voter.run("learn", "pause", name)
    voter.run("config", "set", "health.stalled-after", "1s")
    page.set_viewport_size({"width": 1366, "height": 660})
    page.goto(voter.url)
    rows = card(page, "Learning").locator("tbody tr")
    expect(rows.first).to_contain_text(re.compile("square8_3pstalled.*no job for over"))
    expect(rows.filter(has_text="paused")).to_have_count(11)
    expect(rows.last).to_be_in_viewport(ratio=1)
    page.set_viewport_size({"width": 390, "height": 664})
    expect(rows.first).to_be_in_viewport(ratio=1)


def test_lists_are_filtered_counted_and_cut(page: Page, voter: Server) -> None:
    wait_for_dates(voter)
    payload = {"do": "selfplay", "seed": 1, "games": 1, "simulations": 2, "shape": "tiny"}
    job = {"configuration": "hex8_3p", "payload": payload}
    ids = voter.request("/v1/jobs", [job | {"key": f"batch-{number}."} for number in range(120)])["answer"]
    voter.run("job", "cancel", *ids[:3])

    def a_fleet(route: Route) -> None:
        (own,) = voter.ask("/v1/members")
        fleet = [
            own | {"node": f"{number:016}", "name": f"w{number}", "role": "worker", "state": state}
            for number, state in enumerate(["down"] * 28 + ["up"] * 60)
        ]
        route.fulfill(json={"answer": [own, *fleet]})

    page.route(re.compile("/v1/members"), a_fleet)
    page.goto(f"{voter.url}/#jobs?configuration=hex8_3p")
    rows, footer = page.locator("tbody tr"), page.locator(".footer").first
    expect(footer).to_contain_text("50 of 120; older jobs follow")
    rows.nth(45).scroll_into_view_if_needed()
    place = page.evaluate("scrollY")
    follow(page, ids[74])
    expect(card(page, "Details")).to_be_visible()
    page.go_back()
    expect(rows.nth(45)).to_be_in_viewport()
    assert page.evaluate("scrollY") == place
    follow(page, "Next page")
    expect(rows.first).to_contain_text(ids[69])
    page.get_by_label("state").select_option(label="cancelled (3)")
    expect(footer).to_have_text("3 of 3")
    page.get_by_label("state").select_option("")
    page.get_by_label("Search").press_sequentially("batch-7.")
    expect(footer).to_contain_text("1 found among 120")
    expect(rows).to_contain_text([ids[7]])

    follow(page, "Nodes")
    expect(footer).to_contain_text("1 to 50 of 61")
    expect(rows.filter(has_text="down")).to_have_count(0)
    expect(page.get_by_label("state").locator("option")).to_have_text(["Any state", "down (28)", "up (61)"])
    page.get_by_label("Search").fill("w27")
    expect(rows).to_contain_text(["w27down"])
    page.get_by_label("Search").fill("")
    follow(page, "28 down")
    expect(rows.filter(has_text="down")).to_have_count(28)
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
    job = submit_long_job(own)
    # A follower learns of a commit after the caller does, and only while the leader lives.
    wait_for("the job in its own copy", lambda: own.ask(f"/v1/jobs/{job}?read=stale"))

    other.process.kill()
    expect(health).to_contain_text("No quorum")
    page.reload()
    expect(health).to_contain_text("no confirmed leader")
    expect(card(page, "Nodes").locator("tbody tr")).to_have_count(3)
    follow(page, "Jobs")
    queued = page.locator("tr", has_text=job)
    expect(queued).to_be_visible()

    own.process.kill()
    expect(page.locator("#state")).to_have_text("Health unknown")
    expect(page.locator("#notice")).to_contain_text(f"No answer from {own.address}")
    expect(queued).to_be_visible()


def test_a_key_decides_what_is_shown(page: Page, launcher: Launcher) -> None:
    api = f"127.0.0.1:{free_port()}"
    (voter,) = launcher.voters(1, "--api", api)
    job = submit_long_job(voter, "--tenant", "lab")

    def use_key(*options: str) -> None:
        sign_in(page, create_key(voter, *options))
        expect(card(page, "Details")).to_contain_text("lab")

    page.goto(f"https://{api}/#job/{job}")
    sign_in(page, "wrong")
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("key")
    expect(page.locator("main")).to_be_empty()

    use_key("--scope", "read")
    expect(page.locator("main button")).to_have_count(0)
    page.get_by_role("button", name="Forget key").click()
    use_key("--scope", "submit", "--tenant", "lab")
    expect(page.locator("main button")).to_have_count(1)
    order(page, f"Cancel {job}")
    expect(page.locator("#result")).to_contain_text(job)
    assert voter.ask(f"/v1/jobs/{job}")["state"] == "cancelled"


def with_markup(value: Any) -> Any:
    """Appends markup to each string of an answer, except those that select what is drawn or asked for, and dates."""
    if isinstance(value, dict):
        plain = re.compile("health|state|node|.*date")
        return {key: item if plain.fullmatch(key) else with_markup(item) for key, item in value.items()}
    if isinstance(value, list):
        return [with_markup(item) for item in value]
    return value + MARKUP if isinstance(value, str) else value


def test_markup_in_every_field_stays_text(page: Page, launcher: Launcher) -> None:
    """The node refuses markup in some fields, so the test puts it into the node's answers, with a GPU and a problem."""
    (voter,) = launcher.voters(1, "--slots", "1", "--zone", "zone", "--label", "label")
    job = submit_long_job(voter, "--tenant", "tenant", "--key", "key")

    def rewrite(route: Route) -> None:
        path = route.request.url.removeprefix(voter.url)
        answer = voter.ask(path)
        if path == "/v1/status":
            answer["problem_details"] = [{"severity": "warning", "summary": "summary", "advice": "advice"}]
        if path.startswith("/v1/members") and answer[0]["report"]:
            answer[0]["report"]["devices"] = [
                {"model": "gpu", "driver": "driver", "busy_percent": 5, "memory_mib": 9, "memory_used_mib": 1}
                | {"name": "cuda:0", "state": "working", "positions_per_second": 7, "rows_per_second": 0}
            ]
        route.fulfill(json={"answer": with_markup(answer)})

    page.route(re.compile("/v1/(status|members|jobs|curves)"), rewrite)
    for address, fields in {
        "overview": ("v1", "hex8_2p", "summary"),
        "problems": ("advice",),
        f"job/{job}": ("tenant", "key"),
        f"node/v1{MARKUP}": ("zone", "label", "gpu"),
    }.items():
        page.goto(f"{voter.url}/#{address}")
        for field in fields:
            expect(page.locator("main")).to_contain_text(field + MARKUP)
    page.get_by_role("button", name="Drain").click()
    expect(page.get_by_role("dialog")).to_contain_text(f"Drain v1{MARKUP}?")
    expect(page.locator("body script")).to_have_count(0)
    page.unroute_all(behavior="wait")


def test_a_notebook_reads_what_the_dashboard_shows(learned: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RIFTMESH_BINARY", str(BINARY))
    with Cluster(learned.address) as cluster:
        assert cluster.status()["leader"]["name"] == "v1"
        assert len(cluster.ratings("hex8_2p")) >= 2
        assert (
            max(
                array.shape[0]
                for array in cluster.games("hex8_2p", rows=100).values()
                if hasattr(array, "ndim") and array.ndim > 2
            )
            >= 100
        )


def test_the_link_that_up_prints_signs_in_until_the_node_restarts(chromium: Browser, launcher: Launcher) -> None:
    up = launcher.up("--voters", "1")

    def links() -> list[str]:
        return re.findall(r"http://\S+/#key=\w+", up.log.read_text())

    (link,) = wait_for("the link", links)
    assert up.log.stat().st_mode & 0o077 == 0
    with chromium.new_page() as page:
        page.goto(up.url)
        expect(page.get_by_role("dialog")).to_contain_text("riftmesh key owner --link")
        page.goto(link)
        expect(card(page, "Nodes")).to_contain_text("v1")
        assert page.url == f"{up.url}/"

        lists = Path(f"/proc/{up.process.pid}/task").glob("*/children")
        for node in " ".join(map(Path.read_text, lists)).split():
            os.kill(int(node), signal.SIGKILL)
        expect(page.get_by_role("dialog")).to_contain_text("riftmesh key owner --link")
        page.goto(wait_for("the next link", lambda: links()[1:])[0])
        expect(card(page, "Nodes")).to_contain_text("v1")
