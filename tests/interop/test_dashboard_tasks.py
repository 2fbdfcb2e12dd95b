"""Users' tasks and arrays in the dashboard, with Chromium."""

import re
from pathlib import Path
from types import SimpleNamespace

import pytest
from dashboard_steps import (
    card,
    check_views,
    create_key,
    follow,
    order,
    sign_in,
    submit_long_job,
    submit_script,
    wait_for_state,
)
from harness import task_options
from nodes import Launcher, free_port, wait_for
from playwright.sync_api import Locator, Page, Route, expect

WORKER = "ip-10-120-33-207.eu-central-1.compute.internal.example"
SEED = str(2**64 - 1)
ONE_FAILS = """if grep -q '"index": *23\\b' job.json; then echo tried; echo '{"error": "no luck"}' >&3; fi"""
ENDLESS = """echo '{"progress": [4, 10]}' >&3; while :; do echo line $((n += 1)); sleep 0.2; done"""
RESULT = f"""
echo '<b>printed</b>'; printf '\\033[31m10%%\\r100%%\\033[0m\\n'
mkdir output/plots; printf picture >output/plots/a.png
sleep 3
echo '{{"result": {{"seed": {SEED}}}}}' >&3
"""


def state(page: Page) -> Locator:
    return page.locator(".heading .badge")


def row(page: Page, job: str) -> Locator:
    return page.locator(f'tr[data-key="{job}"]')


@pytest.fixture(scope="module")
def lab(module_launcher: Launcher) -> SimpleNamespace:
    """A cluster that does not learn. It has a job of each sort that has ended, and a worker with a long name."""
    api = f"127.0.0.1:{free_port()}"
    (voter,) = module_launcher.voters(1, "--api", api)
    wait_for("the configuration", lambda: voter.ask("/v1/status")["progress"])
    voter.run("learn", "remove", "hex8_2p")
    options = ("--role", "worker", "--kinds", "evaluate", "--slots", "2", *task_options(module_launcher.directory))
    worker = module_launcher.node(WORKER, [voter], *options)
    wait_for("its offer", lambda: voter.ask("/v1/tasks/offers"))
    built_in = submit_long_job(voter, "--tenant", "gone")
    voter.run("job", "cancel", built_in)
    done = submit_script(voter, RESULT, "--param", f"seed={SEED}", "--memory", "64MiB", "--tenant", "lab")
    array = submit_script(voter, ONE_FAILS, "--count", "25")
    # The first screen shows the job that died last.
    wait_for_state(voter, array, "dead")
    dead = submit_script(voter, "echo 'out of cheese' >&2; exit 3")
    for job, ending in ((done, "done"), (dead, "dead")):
        wait_for_state(voter, job, ending)
    return SimpleNamespace(voter=voter, worker=worker, api=api, built_in=built_in, done=done, array=array, dead=dead)


def test_the_first_screen_shows_jobs_and_leads_to_a_dead_one(page: Page, lab: SimpleNamespace) -> None:
    page.goto(lab.voter.url)
    expect(row(page, lab.dead)).to_contain_text("out of cheese; the program exited with code 3")
    expect(card(page, "Learning")).to_have_count(0)
    notice = page.locator("#health").get_by_role("link", name=f"{lab.dead} (shell) has died")
    expect(notice).to_be_in_viewport()
    notice.click()
    expect(page.locator(".failure")).to_contain_text(f"on {WORKER}: out of cheese")
    expect(card(page, "Log").get_by_text("out of cheese")).to_be_in_viewport()
    expect(card(page, "Attempts")).to_contain_text("failed")
    expect(card(page, "Details")).to_contain_text("Exit code3")

    page.go_back()
    figure = page.locator("#health dl div", has_text="Dead jobs").get_by_role("link")
    expect(figure).to_have_text("2")
    figure.click()
    expect(page.locator("tbody tr")).to_contain_text([lab.dead, "1 failed"])
    expect(page.locator(".footer")).to_have_text("2 of 2")


def test_one_list_has_every_sort_of_job(page: Page, lab: SimpleNamespace) -> None:
    page.goto(f"{lab.voter.url}/#jobs")
    rows = page.locator("tbody tr")
    expect(rows).to_contain_text([lab.dead, "shell × 25", lab.done, "Self-play hex8_2p"])
    page.get_by_label("task").select_option("shell")
    expect(rows.filter(has_text="Self-play")).to_have_count(0)
    expect(row(page, lab.done)).to_be_visible()
    page.get_by_label("task").select_option("")
    # All jobs of these two tenants have ended.
    for tenant, job in (("lab", lab.done), ("gone", lab.built_in)):
        page.get_by_label("tenant").select_option(tenant)
        expect(rows.get_by_role("link", name=re.compile(r"^j\d"))).to_have_text([job])
    page.goto(f"{lab.voter.url}/#jobs?source=history&search=exited")
    expect(rows).to_have_count(1)


def test_a_task_shows_what_went_in_and_what_came_out(page: Page, lab: SimpleNamespace) -> None:
    page.goto(f"{lab.voter.url}/#job/{lab.done}")
    expect(card(page, "Result")).to_contain_text(f'"seed": {SEED}')
    expect(card(page, "Details")).to_contain_text(re.compile(f"{SEED}.*at its peak · 64 MiB reserved", re.DOTALL))
    expect(card(page, "Log").locator(".log")).to_have_text("<b>printed</b>\n100%")

    asked: list[str] = []
    page.on("request", lambda request: asked.append(request.url) if "/file?" in request.url else None)
    button = page.get_by_role("button", name="Download plots/a.png")
    with page.expect_download() as download:
        button.click()
    assert (download.value.suggested_filename, Path(download.value.path()).read_text()) == ("a.png", "picture")
    # The second half of a double click, which comes after a small file has arrived.
    button.dispatch_event("click", {"detail": 2})
    with page.expect_request(re.compile("/v1/jobs")):
        follow(page, "Jobs")
    assert len(asked) == 1


def test_a_download_goes_on_where_it_broke_and_can_be_stopped(page: Page, lab: SimpleNamespace) -> None:
    # The first answer breaks after three bytes, and the second download never gets one.
    page.add_init_script("""const real = fetch, ranges = (window.ranges = []);
        window.fetch = async (path, options) => {
            if (!path.includes("/file?")) return real(path, options);
            const count = ranges.push(options.headers.Range ?? "all"), parts = [new TextEncoder().encode("pic")];
            if (count === 2) return real(path, options);
            if (count > 2) throw new TypeError("no network");
            const pull = (stream) => (parts.length ? stream.enqueue(parts.pop()) : setTimeout(() => stream.error()));
            return new Response(new ReadableStream({ pull }, { highWaterMark: 0 }));
        };""")
    page.goto(f"{lab.voter.url}/#job/{lab.done}")
    button = page.get_by_role("button", name="Download plots/a.png")
    with page.expect_download() as download:
        button.click()
    assert Path(download.value.path()).read_text() == "picture"
    assert page.evaluate("ranges") == ["all", "bytes=3-"]
    button.click()
    expect(page.locator("#result")).to_contain_text("Trying again…")
    page.get_by_role("button", name="Stop").click()
    expect(page.locator("#result")).to_be_empty()


def test_a_running_task_is_followed_cancelled_and_retried(page: Page, lab: SimpleNamespace) -> None:
    job = submit_script(lab.voter, ENDLESS)
    page.goto(lab.voter.url)
    expect(card(page, "Running").locator("tr", has_text=job)).to_contain_text("40%")
    follow(page, job)
    log = card(page, "Log").locator(".log")
    expect(log).to_contain_text("line 1")
    expect(log).to_contain_text(f"line {len(log.inner_text().splitlines()) + 1}")
    lines = log.inner_text().splitlines()
    assert lines == [f"line {number + 1}" for number in range(len(lines))]
    order(page, f"Cancel {job}")
    expect(state(page)).to_have_text("cancelled")
    order(page, f"Retry {job}")
    expect(log).to_contain_text("the next attempt begins")
    lab.voter.run("job", "cancel", job)
    wait_for_state(lab.voter, job, "cancelled")
    lab.voter.run("job", "delete", job)
    expect(page.locator("main")).to_contain_text("deleted")
    expect(state(page)).to_have_count(0)


def test_an_array_shows_its_failed_member_first(page: Page, lab: SimpleNamespace) -> None:
    page.goto(f"{lab.voter.url}/#job/{lab.array}")
    members = card(page, "Members")
    rows = members.locator("tbody tr")
    expect(rows.first).to_contain_text(re.compile(f"{lab.array}.23dead.*no luck"))
    expect(members.get_by_role("navigation")).to_have_text("25 in all1 failed0 running0 not run24 done")
    follow(page, "Next page")
    expect(rows.locator("td:first-child")).to_have_text([f"{lab.array}.{index}" for index in (19, 20, 21, 22, 24)])
    follow(page, "1 failed")
    expect(rows).to_have_count(1)
    follow(page, f"{lab.array}.23")
    expect(card(page, "Log")).to_contain_text("tried")
    member = f"/v1/tasks/{lab.array}?index=23"
    ended, retries = lab.voter.ask(member)["completed_at"], []

    def lose_the_answer(route: Route) -> None:
        retries.append(route.fetch())
        route.abort()

    page.route(re.compile("/retry$"), lose_the_answer)
    order(page, f"Retry {lab.array}.23")
    expect(page.locator("#result")).to_contain_text(f"Retry {lab.array}.23: it is")
    wait_for("its second run", lambda: lab.voter.ask(member)["completed_at"] not in (None, ended))
    wait_for_state(lab.voter, lab.array, "dead")
    assert len(retries) == 1

    page.goto(f"{lab.voter.url}/#job/j{int(lab.array[1:]) + 24}")
    expect(page.locator("main").get_by_role("link", name=f"{lab.array}.23")).to_be_visible()


def test_members_are_cancelled_and_retried_alone_or_together(page: Page, lab: SimpleNamespace, tmp_path: Path) -> None:
    items = tmp_path / "items.jsonl"
    items.write_text("".join(f'"item {index}"\n' for index in range(4)))
    array = submit_script(lab.voter, "sleep 600", "--items", str(items))
    page.goto(f"{lab.voter.url}/#job/{array}.3")
    expect(card(page, "Details")).to_contain_text('"item 3"')
    order(page, f"Cancel {array}.3")
    expect(state(page)).to_have_text("cancelled")
    follow(page, array)
    rows = card(page, "Members").locator("tbody tr")
    expect(rows).to_contain_text([".3cancelled", ".0running", ".1running", ".2ready"])
    order(page, f"Cancel {array}")
    expect(state(page)).to_have_text("cancelled")
    expect(card(page, "Members")).to_contain_text("0 running3 not run")
    order(page, f"Retry {array}")
    expect(card(page, "Members")).to_contain_text("0 failed2 running2 queued")
    lab.voter.run("job", "cancel", array)
    wait_for_state(lab.voter, array, "cancelled")


def test_a_job_says_why_it_waits(page: Page, lab: SimpleNamespace) -> None:
    page.goto(f"{lab.voter.url}/#job/{lab.built_in}")
    order(page, f"Retry {lab.built_in}")
    expect(card(page, "Why it waits")).to_contain_text(re.compile(f"no worker offers.*{WORKER}"))
    lab.voter.run("job", "cancel", lab.built_in)

    # Without a script, the member fails.
    retry = ("--attempts", "2", "--backoff", "1h")
    array = lab.voter.run("job", "submit", "--task", "shell", "--count", "1", *retry).strip()
    for job in (f"{array}.0", array):
        page.goto(f"{lab.voter.url}/#job/{job}")
        expect(page.locator("h1")).to_have_text(re.compile(f" {job}$"))
        expect(card(page, "Why it waits")).to_contain_text(re.compile(rf"{array}\.0 waits .* before its next attempt"))
    lab.voter.run("job", "cancel", array)
    wait_for_state(lab.voter, array, "cancelled")
    assert lab.voter.ask(f"/v1/tasks/{lab.array}/why?index=0")["summary"] == f"{lab.array}.0 has ended"


def test_tasks_that_cannot_be_shown_are_not_denied(page: Page, lab: SimpleNamespace) -> None:
    main = page.locator("main")
    page.goto(f"{lab.worker.url}/#jobs")
    expect(main).to_contain_text(f"Users' tasks are left out: {WORKER} is a worker")
    expect(row(page, lab.built_in)).to_be_visible()

    page.goto(f"https://{lab.api}/#jobs")
    sign_in(page, create_key(lab.voter, "--scope", "read"))
    expect(main).to_contain_text("only a key of their tenant sees them")
    page.goto(f"https://{lab.api}/#job/{lab.done}")
    expect(main).to_contain_text("is a task")

    page.get_by_role("button", name="Forget key").click()
    sign_in(page, create_key(lab.voter, "--scope", "read", "--tenant", "lab"))
    expect(card(page, "Result")).to_be_visible()
    follow(page, "Jobs")
    expect(page.get_by_label("task").locator("option")).to_have_text(["Any task", "shell (1)"])
    expect(row(page, lab.dead)).to_have_count(0)
    ask = "async (path) => (await import('/assets/api.js')).call(path).catch((error) => error.status)"
    assert page.evaluate(ask, f"v1/tasks/{lab.array}/members") == page.evaluate(ask, "v1/tasks/j999999/members") == 404
    assert page.evaluate(ask, "v1/tasks/counts")["answer"].get("last_dead") is None


def test_the_views_of_tasks_are_accessible_and_have_room_for_a_long_name(page: Page, lab: SimpleNamespace) -> None:
    views = {
        "overview": "has died",
        "jobs": "exited with",
        f"job/{lab.done}": "a.png",
        f"job/{lab.array}": "no luck",
        "nodes": WORKER,
    }
    check_views(page, lab.voter.url, views)
