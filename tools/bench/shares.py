#!/usr/bin/env python3
"""Measures how several configurations learn in one cluster. Prints one JSON line per result. Linux only.

    python3 tools/bench/shares.py target/release/riftmesh together --dir runs/a
    python3 tools/bench/shares.py target/release/riftmesh alone --dir runs/b --configuration hex8_2p --seconds 700
    python3 tools/bench/shares.py target/release/riftmesh twelve --dir runs/c

together  weights 3:1:1 with the leader killed halfway: the shares of processor time, and the strength of the
          champions, with transfer on
alone     one configuration for a number of processor seconds, such as those that `together` reported for it. It
          starts from nothing, or by transfer from the two-player network in --source
twelve    all configurations: the time that each training waits for its start
"""

import argparse
import json
import statistics
import subprocess
from pathlib import Path
from typing import Any

from learning_run import Champion, Run, cluster


def report(result: str, **figures: Any) -> None:
    print(json.dumps({"result": result, **figures}), flush=True)


def report_shares(result: str, run: Run) -> None:
    used = sorted(run.used().items())
    total = sum(seconds for _, seconds in used)
    percent = {name: round(100 * seconds / total, 1) for name, seconds in used}
    report(result, percent=percent, seconds={name: round(seconds) for name, seconds in used}, **run.machine())


def deviation(used: dict[str, float], weights: dict[str, int]) -> float:
    """Returns the largest distance of a share from its target, in percent of that target."""
    per_weight = sum(used.values()) / sum(weights.values())
    return round(max(100 * abs(used.get(name, 0) / per_weight / weight - 1) for name, weight in weights.items()), 1)


def report_strength(binary: str, champions: list[Champion]) -> None:
    """Plays 200 games against the heuristic: the last two-player champion, and all others for their curves."""
    last = {champion.configuration: champion for champion in champions}
    for champion in champions:
        name = champion.configuration
        if name.endswith("_2p") and champion is not last[name]:
            continue
        words = [binary, "match", name, f"{champion.folder}@16", "heuristic", "--games", "200", "--json"]
        played = json.loads(subprocess.run(words, check=True, capture_output=True).stdout)
        report(
            "strength",
            configuration=name,
            seconds=round(champion.seconds),
            transferred=champion.is_transferred,
            **{key: played[key] for key in ("wins", "losses", "interval", "chance")},
        )


def together(options: argparse.Namespace) -> None:
    names = (options.configuration or "hex8_2p,hex8_3p,hex8_4p").split(",")
    with cluster(options, "{}=3,{},{}".format(*names), 3) as run:
        run.command("learn", "set", "all", "transfer", "on")
        run.measure(lambda: run.elapsed() >= options.seconds / 2)
        report_shares("3:1:1 until the leader is killed", run)
        run.kill_leader()
        run.measure(lambda: run.elapsed() >= options.seconds)
        report_shares("3:1:1", run)
        champions = list(run.champions.values())
        weights = dict(zip(names, (3, 1, 1), strict=True))
        report("deviation", percent_of_target=deviation(run.used(), weights))
    report_strength(options.worker_binary, champions)


def crown(run: Run, name: str, network: str) -> None:
    """Makes a network the champion of a configuration, which then gets no more time."""
    run.command("learn", "add", name)
    run.command("model", "import", network)
    run.measure(lambda: any(champion.configuration == name for champion in run.champions.values()))
    run.command("learn", "pause", name)


def alone(options: argparse.Namespace) -> None:
    name = options.configuration or "hex8_2p"
    with cluster(options, name) as run:
        if options.source:
            run.command("learn", "set", name, "transfer", "on")
            crown(run, name.rpartition("_")[0] + "_2p", options.source)
        run.measure(lambda: run.used().get(name, 0) >= options.seconds)
        report_shares("alone", run)
    own = [champion for champion in run.champions.values() if champion.configuration == name]
    report_strength(options.worker_binary, own)


def spread(millis: list[int]) -> dict[str, float]:
    return {"count": len(millis), "median": statistics.median(millis) / 1000, "longest": max(millis) / 1000}


def twelve(options: argparse.Namespace) -> None:
    with cluster(options, "all") as run:
        # With a twelfth of a core, a large board would need an hour for its first training.
        run.command("learn", "set", "all", "training-rows", str(options.training_rows))
        run.measure(lambda: run.elapsed() >= options.seconds)
        report_shares("twelve", run)
        jobs = [run.get(f"/v1/jobs/{job}") for job in run.configurations]
    spans = [(attempt["began"], attempt["ended"]) for job in jobs for attempt in job["attempts"] if attempt["ended"]]
    trainings = [job for job in jobs if job["spec"]["kind"] == "train" and job["attempts"]]
    waits = [(job["submitted"], job["attempts"][0]["began"]) for job in trainings]
    if not waits:
        raise SystemExit("no training was due: raise --seconds or lower --training-rows")
    report(
        "waiting",
        training_wait_seconds=spread([started - due for due, started in waits]),
        job_seconds=spread([ended - began for began, ended in spans]),
        configurations_trained=len({job["spec"]["configuration"] for job in trainings}),
    )


def main() -> None:
    measurements = {"together": together, "alone": alone, "twelve": twelve}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("measurement", choices=measurements)
    parser.add_argument("--dir", type=Path, required=True, help="a new directory for the cluster and its champions")
    parser.add_argument("--configuration", help="three for `together`, one for `alone`")
    parser.add_argument("--seconds", type=float, default=1200)
    parser.add_argument("--source", help="for `alone`: the folder of a two-player network of the same board")
    parser.add_argument("--training-rows", type=int, default=1000, help="for `twelve`")
    parser.add_argument("--slots", type=int, default=2)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--port", type=int, default=7900)
    parser.add_argument("--worker-binary", help="another build for the worker and the final matches")
    options = parser.parse_args()
    options.worker_binary = options.worker_binary or options.binary
    measurements[options.measurement](options)


if __name__ == "__main__":
    main()
