#!/usr/bin/env python3
"""Plants troubles in real clusters: `status` must name each, the webhook tell it once, and its alert fire.

    python3 tools/bench/troubles/run.py target/release/riftmesh --prometheus /usr/bin/prometheus [--only CODE ...]

Needs Linux, `cc` and `unshare`. Prints one JSON line per trouble, with seconds since its planting, and exits with 1 if
a check failed. The folders of failed troubles are kept.
"""

import argparse
import json
import shutil
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from rig import Rig, compile_faults, get, wait

RULES = Path(__file__).resolve().parents[3] / "docs/monitoring/alerts.yml"
DAY = 86_400
SMALL_DISK = ["unshare", "-rm", "sh", "-c", 'mount -t tmpfs -o size=8m none data && exec "$0" "$@"']


@dataclass(frozen=True)
class Trouble:
    code: str
    subject: str  # A prefix of it.
    plant: Callable[[Rig], object]
    voters: int = 1
    workers: int = 1
    authority_days: int = 0  # The age of the certificate authority.


def lose_quorum(rig: Rig) -> None:
    for name in ("v3", "v4", "v5"):
        rig.processes[name].kill()


def lose_voter_for_good(rig: Rig) -> None:
    rig.run("config set autopilot.replace-after 5s")
    # Only the leader knows what autopilot waits for.
    if rig.ask("leader")["name"] != "v1":
        rig.run("raft transfer-leader v1")
    rig.processes["v3"].kill()


def hang_while_learning(rig: Rig) -> None:
    rig.fault("w1", "hang")
    rig.run("learn add hex8_2p")


def small_disk(rig: Rig) -> None:
    rig.run("config set health.disk-reserve-mib 64")
    rig.worker("small", wrapper=SMALL_DISK)


def slow_disk(rig: Rig) -> None:
    rig.fault("v2", "sync-ms", 150)
    rig.repeat(0.3, lambda: rig.run("config set load x"))


def break_disk(rig: Rig) -> None:
    work = rig.folder / "w1/data/work"
    shutil.rmtree(work, ignore_errors=True)
    work.touch()
    rig.submit()


def faulty_worker(fault: str, options: str = "") -> Callable[[Rig], None]:
    def plant(rig: Rig) -> None:
        rig.fault("w1", fault)
        rig.submit(options)

    return plant


def failing_worker(rig: Rig) -> None:
    rig.fault("w1", "crash")
    rig.repeat(2, lambda: rig.submit(jobs=2))


def idle_gpu(rig: Rig) -> None:
    rig.worker("gpu", "--cuda simulated")
    rig.submit("--label elsewhere")


def learn_with_only(kind: str) -> Callable[[Rig], None]:
    def plant(rig: Rig) -> None:
        rig.worker("w1", f"--kinds {kind}")
        rig.run("learn add hex8_2p")

    return plant


TROUBLES = [
    Trouble("no-quorum", "cluster", lose_quorum, voters=5),
    Trouble("voter-down", "v3", lambda rig: rig.processes["v3"].kill(), voters=3),
    Trouble("autopilot-blocked", "cluster", lose_voter_for_good, voters=3),
    Trouble(
        "leader-unstable", "cluster", lambda rig: rig.repeat(12, lambda: rig.run("raft transfer-leader")), voters=3
    ),
    Trouble("link-flapping", "w1", lambda rig: rig.repeat(6, lambda: rig.freeze("w1", 9)), workers=2),
    Trouble("clock-skew", "v1", lambda rig: rig.fault("v1", "clock-seconds", 7_200), voters=3),
    Trouble("disk-full", "small", small_disk),
    Trouble("disk-slow", "v2", slow_disk, voters=3),
    # Six days pass for the voter, but not for the worker, which therefore does not renew.
    Trouble("certificate-expiring", "w1", lambda rig: rig.fault("v1", "clock-seconds", 6 * DAY)),
    Trouble("authority-expiring", "cluster", lambda rig: None, authority_days=3_600),
    Trouble("no-workers", "cluster", lambda rig: rig.processes["w1"].terminate()),
    Trouble("jobs-unschedulable", "cluster", lambda rig: rig.submit("--label elsewhere")),
    Trouble("jobs-dead", "hex8_2p", faulty_worker("hang", options="--time-limit 1s --attempts 1")),
    Trouble("job-stalled", "j", faulty_worker("hang")),
    Trouble("queue-growing", "cluster", lambda rig: rig.repeat(2, lambda: rig.submit("--slots 2"))),
    Trouble("gpu-idle", "gpu", idle_gpu),
    Trouble("node-cooldown", "w1", break_disk),
    Trouble("node-failing", "w1", failing_worker, workers=2),
    Trouble("node-drained", "w1", failing_worker, workers=5),
    Trouble("replay-differs", "w1", faulty_worker("miscompute")),
    Trouble("nothing-finished", "hex8_2p", hang_while_learning),
    Trouble("nothing-planned", "hex8_2p", learn_with_only("train"), workers=0),
    Trouble("nothing-learned", "hex8_2p", learn_with_only("selfplay"), workers=0),
]


def observe(trouble: Trouble, rig: Rig, args: argparse.Namespace, result: dict[str, Any]) -> None:
    def matching(problems: list[dict[str, Any]]) -> list[dict[str, Any]]:
        return [one for one in problems if one["code"] == trouble.code and one["subject"].startswith(trouble.subject)]

    def is_named() -> bool:
        result["summary"] = [one["summary"] for one in matching(rig.ask("status")["problem_details"])]
        return bool(result["summary"])

    def fires() -> bool:
        alerts = get(prometheus, "/api/v1/alerts")["data"]["alerts"]
        return any(alert["state"] == "firing" and alert["labels"].get("code") == trouble.code for alert in alerts)

    rig.fault("authority", "clock-seconds", -trouble.authority_days * DAY)
    rig.start(trouble.voters, trouble.workers)
    rig.run(f"config set notify.after {args.notify_after}s")
    checks: dict[str, Callable[[], object]] = {"status": is_named, "webhook": lambda: matching(rig.notified)}
    if args.prometheus:
        rules = rig.folder / "alerts.yml"
        rules.write_text(RULES.read_text().replace("for: 2m", f"for: {args.notify_after}s"))
        prometheus, checks["alert"] = rig.prometheus(args.prometheus.resolve(), rules), fires
    planted = time.monotonic()
    trouble.plant(rig)
    for name, check in checks.items():
        wait(name, check)
        result[name] = round(time.monotonic() - planted)
    # Long enough for a second voter's turn to tell of a lost quorum.
    time.sleep(40 if trouble.code == "no-quorum" else 6)
    result["notified"] = len(matching(rig.notified))


def check(trouble: Trouble, faults: Path, args: argparse.Namespace) -> bool:
    rig = Rig(args.binary.resolve(), faults, Path(tempfile.mkdtemp(prefix=f"trouble-{trouble.code}-")))
    result: dict[str, Any] = {"code": trouble.code}
    try:
        observe(trouble, rig, args, result)
    except (OSError, RuntimeError) as error:
        result["error"] = str(error)
    finally:
        rig.close()
    result["leaks"] = [str(path) for path in rig.leaks()]
    passed = result.get("notified") == 1 and not result["leaks"]
    if passed:
        shutil.rmtree(rig.folder)
    else:
        result["folder"] = str(rig.folder)
    print(json.dumps(result), flush=True)
    return passed


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--only", nargs="+", metavar="CODE", choices=[trouble.code for trouble in TROUBLES])
    parser.add_argument("--prometheus", type=Path, help="the program; without it, alerts are not checked")
    parser.add_argument("--notify-after", type=int, default=120, metavar="SECONDS", help="also for the alerts")
    parser.add_argument("--parallel", type=int, default=4, help="clusters at a time")
    args = parser.parse_args()
    chosen = [trouble for trouble in TROUBLES if not args.only or trouble.code in args.only]
    with tempfile.TemporaryDirectory() as folder, ThreadPoolExecutor(args.parallel) as pool:
        faults = compile_faults(Path(folder))
        return int(False in list(pool.map(lambda trouble: check(trouble, faults, args), chosen)))


if __name__ == "__main__":
    sys.exit(main())
