"""Checks the metrics, the alert rules and the dashboard's queries with promtool and a real Prometheus."""

import json
import os
import re
import subprocess
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest
from harness import ROOT, program
from local_http import OPENER
from nodes import Launcher, Server, free_port, wait_for

FILES = ROOT / "docs/monitoring"
FIRING = 'count by (alertname, severity) (ALERTS{alertstate="firing"})'
# Set RIFTMESH_ALERT_WAIT=2m to run the rules unchanged.
ALERT_WAIT = os.environ.get("RIFTMESH_ALERT_WAIT", "1s")


def promtool(*args: str | Path, text: str = "") -> None:
    done = subprocess.run([program("promtool"), *args], input=text, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def scrape(node: Server) -> str:
    with OPENER.open(node.url + "/metrics", timeout=10) as response:
        return str(response.read().decode())


def query(prometheus: Server, expression: str) -> Any:
    return prometheus.request("/api/v1/query?" + urlencode({"query": expression}))["data"]["result"]


def firing(prometheus: Server) -> set[str]:
    return {series["metric"]["alertname"] for series in query(prometheus, FIRING)}


def start_prometheus(launcher: Launcher, voters: list[Server]) -> Server:
    """Starts Prometheus with the documented configuration, but these voters and short intervals."""
    folder, address = launcher.directory, f"127.0.0.1:{free_port()}"
    config = (FILES / "prometheus.yml").read_text().replace("15s", "1s")
    config = re.sub(r"127\.0\.0\.1:770(\d)", lambda port: voters[int(port[1])].address, config)
    (folder / "prometheus.yml").write_text(config)
    (folder / "alerts.yml").write_text((FILES / "alerts.yml").read_text().replace("for: 2m", f"for: {ALERT_WAIT}"))
    log = folder / "prometheus.log"
    command = [program("prometheus"), "--config.file=prometheus.yml", "--storage.tsdb.path=tsdb"]
    with log.open("wb") as output:
        process = subprocess.Popen([*command, f"--web.listen-address={address}"], cwd=folder, stderr=output)
    launcher.servers.append(Server("prometheus", address, process, log))
    return launcher.servers[-1]


def dashboard_queries() -> list[str]:
    text = (FILES / "grafana.json").read_text()
    for variable, value in {"$job": "riftmesh", "$__rate_interval": "1m", "$__interval": "1s"}.items():
        text = text.replace(variable, value)
    return [target["expr"] for panel in json.loads(text)["panels"] for target in panel.get("targets", [])]


def rule_case(code: str, severity: str) -> dict[str, object]:
    """A problem that stands for three minutes fires its own alert and no other. A note fires none."""
    name = "Riftmesh" + code.title().replace("-", "")
    alerts = [] if severity == "note" else [{"labels": f'{{alertname="{name}",severity="{severity}"}}', "value": 1}]
    series = f'riftmesh_problems{{job="riftmesh",code="{code}",severity="{severity}"}}'
    expected = {"105s": [], "2m": alerts, "195s": []}
    return {
        "name": code,
        "interval": "15s",
        "input_series": [{"series": series, "values": "1x12 0x4"}],
        "promql_expr_test": [{"expr": FIRING, "eval_time": at, "exp_samples": of} for at, of in expected.items()],
    }


def test_rules_and_configuration() -> None:
    promtool("check", "config", FILES / "prometheus.yml")
    promtool("check", "rules", FILES / "alerts.yml")
    promtool("test", "rules", FILES / "alerts.test.yml")


def test_each_problem_code_has_its_alert(voter: Server, tmp_path: Path) -> None:
    wait_for("the leader's metrics", lambda: "riftmesh_raft_is_leader 1" in scrape(voter))
    kinds = re.findall(r'riftmesh_problems\{code="(.+?)",severity="(.+?)"', scrape(voter))
    rules = FILES / "alerts.yml"
    assert set(re.findall(r'code="(.+?)"', rules.read_text())) == {code for code, level in kinds if level != "note"}
    cases = [rule_case(code, severity) for code, severity in kinds]
    tests = tmp_path / "tests.json"
    tests.write_text(json.dumps({"rule_files": [str(rules)], "evaluation_interval": "15s", "tests": cases}))
    promtool("test", "rules", tests)


@pytest.fixture
def voters(launcher: Launcher) -> list[Server]:
    program("prometheus")
    program("promtool")
    return launcher.voters(3)


def test_prometheus_watches_a_cluster_learn_and_fail(launcher: Launcher, voters: list[Server]) -> None:
    worker = launcher.node("hidden", voters, "--role", "worker", "--slots", "1", "--dial-out")
    prometheus = start_prometheus(launcher, voters)
    for expression in ['up{instance="hidden"} == 1', "count(riftmesh_games_total > 0) == 1"]:
        wait_for(expression, partial(query, prometheus, expression), 300)
    for text in map(scrape, [*voters, worker]):
        promtool("check", "metrics", text=text)
    wait_for("no alert", lambda: not firing(prometheus))

    voters[2].process.kill()
    wait_for("the alert for one voter", lambda: firing(prometheus) == {"RiftmeshVoterDown"}, 300)
    for expression in dashboard_queries():
        if re.search("riftmesh_(gpu|device|champion)_", expression):
            query(prometheus, expression)  # It must be valid, but this cluster may have no GPU and no champion.
        else:
            wait_for(expression, partial(query, prometheus, expression))
    voters[1].process.kill()
    wait_for("the alert for the quorum", lambda: "RiftmeshNoQuorum" in firing(prometheus), 300)
    voters[0].process.kill()
    worker.process.kill()
    wait_for("the alert for the cluster", lambda: "RiftmeshUnreachable" in firing(prometheus), 300)
