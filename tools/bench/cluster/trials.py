#!/usr/bin/env python3
"""Tries to lose files and results on real nodes, and prints what each trial saw as a line of JSON.

    python3 tools/bench/cluster/trials.py target/release/riftmesh stops scrub

Needs root, iproute2 and `pip install blake3`; `restore` also needs garage and restic. Everything runs in network, mount
and PID namespaces of its own. If a trial fails or misses a limit, the exit code is 1 and its logs stay in a temporary
folder.
"""

import argparse
import json
import os
import random
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from blake3 import blake3
from lines import line, rate
from machines import VOTERS, Machine, Site, isolate, shell, wait
from programs import download, million, pictures, unruly, upload

ENDLESS = '{"do":"selfplay","seed":1,"games":100000,"simulations":8,"shape":"tiny"}'
BUDGET = 96 << 20


def churn(site: Site, minutes: int = 60) -> dict[str, object]:
    """Learns while a worker is wiped every minute, and a store every ten. Copies are counted on the disks."""
    site.found(options=f"--store {BUDGET >> 20}MiB")
    site.worker("nas", f"--slots 0 --store {BUDGET >> 20}MiB --zone cellar")
    site.run("config set learning.keep-networks 16MiB")
    # This is some 1,600 files, and the newest 1,024 are never merged.
    site.run("config set learning.keep-games 60MiB")
    # Only a worker that stays has files that are old enough to merge.
    steady = site.worker("steady")
    workers, stores = ([site.worker("w1"), site.worker("w2")], [site[name] for name in (*VOTERS, "nas")])
    wait("the first games", site.games)
    begin, wiped, fullest = time.monotonic(), 0, 0
    serials: dict[int, str] = {}
    seen: dict[str, float] = {}
    delays: dict[str, float] = {}
    networks: dict[str, float] = {}
    doubled: set[str] = set()
    lost: set[str] = set()
    merged: set[str] = set()

    def watched_games() -> list[str]:
        """The cluster stops listing a file that it has lost, so this adds the newest serials, which are not merged."""
        listed = {file["serial"]: file["hash"] for file in site.ask("data/hex8_2p")}
        merged.update(name for serial, name in listed.items() if serials.get(serial, name) != name)
        serials.update(listed)
        newest = range(max(min(listed, default=0), max(serials) - 1000), max(serials))
        return list({*listed.values(), *(serials[serial] for serial in newest if serial in serials)})

    with ThreadPoolExecutor(1) as operator:
        replacements = []
        while (now := time.monotonic() - begin) < minutes * 60:
            if now // 60 > wiped:
                wiped += 1
                workers[wiped % 2].wipe()
                workers[wiped % 2].start()
                if wiped % 10 == 5:
                    replacements.append(operator.submit(replace_store, site, ("nas", "v2", "v3")[wiped // 10 % 3]))
            with suppress(OSError):
                games, models = watched_games(), site.networks()
                networks |= {name: now for name in models if name not in networks}
                seen |= {name: now for name in games if name not in seen}
                copies = {name: sum(store.blob(name).exists() for store in stores) for name in games + models}
                doubled |= {name for name, count in copies.items() if count >= 2}
                delays |= {name: now - seen[name] for name in games if name in doubled and name not in delays}
                # A file that has left the state in the meantime may be deleted.
                if gone := {name for name, count in copies.items() if count == 0} & doubled:
                    lost |= gone & {*watched_games(), *site.networks()}
            fullest = max(fullest, *(store.blob_bytes() for store in stores))
            time.sleep(0.5)
        for replacement in replacements:
            replacement.result()
    due = [name for name, first in seen.items() if first < minutes * 60 - 10]
    times = [*sorted(networks.values()), minutes * 60]
    logs = "".join(worker.log() for worker in (*workers, steady))
    in_time = 100 * sum(delays.get(name, 11) <= 10 for name in due) / len(due)
    # A job that waits says so every second. Games are optional inputs; networks and checkpoints are needed ones.
    waits = logs.count("inputs are unavailable")
    worker_seconds = (len(workers) + 1) * minutes * 60
    for_games = len(re.findall(r"inputs are unavailable.* error=blob .* needed=0", logs))
    return {
        "passed": not lost and in_time >= 99 and fullest <= BUDGET and not for_games and waits < 0.05 * worker_seconds,
        "workers wiped": wiped,
        "stores wiped": len(replacements),
        "segments": len(due),
        "networks": len(networks),
        "lost after two copies": len(lost),
        "never copied": sum(name not in delays for name in due),
        "two copies within 10 s, %": round(in_time, 2),
        "longest delay, s": round(max(delays.values()), 1),
        "longest time between networks, s": round(max(b - a for a, b in zip(times, times[1:], strict=False))),
        "seconds waited for games": for_games,
        "seconds waited for a network, a checkpoint or a voter": waits - for_games,
        "merged files": len(merged),
        "fullest store, % of budget": round(100 * fullest / BUDGET),
    }


def replace_store(site: Site, name: str) -> None:
    old = next(store["node"] for store in site.stores() if store["name"] == name)
    site[name].wipe()
    if name in VOTERS:
        with suppress(ValueError):
            at = site[name].command.index("--bootstrap-expect")
            del site[name].command[at : at + 2]
        wait("the removal", lambda: site.run(f"raft remove-voter {old}"))
    site[name].start()
    if name in VOTERS:

        def new() -> list[str]:
            members = site.ask("members")
            return [
                one["node"] for one in members if (one["name"], one["state"]) == (name, "up") and one["node"] != old
            ]

        wait("the new voter", lambda: new() and site.run(f"raft add-voter {new()[0]}"))


def stops(site: Site, rounds: int = 100) -> dict[str, object]:
    """Stops a playing worker with SIGTERM and wipes it, and then a training one. The next must go on from there."""
    learn(site, 10)
    worker, seconds, behind, losses = site["w"], [], 0, 0
    # The large batch makes steps slow: on so few games, training stops early after some 1,300 of them.
    training = {"do": "train", "seed": 1, "shape": "tiny", "steps": 500_000, "batch": 1024, "rows": 1}
    training["segments"] = site.games()

    def logged(words: str) -> list[tuple[str, int]]:
        found = re.findall(rf"{words}.* from=\"?(\w+) at (\d+)", worker.log())
        return [(checkpoint, int(done)) for checkpoint, done in found]

    def stop(job: str) -> tuple[str, int]:
        """Returns the checkpoint, which must have all that was reported."""
        before = logged("resuming the job")[-1:] or [("", 0)]
        wait("progress", lambda: site.ask(f"jobs/{job}")["progress"][0] not in (0, before[0][1]))
        time.sleep(random.random())
        reported = site.ask(f"jobs/{job}")["progress"][0]
        seconds.append(worker.terminate())
        worker.wipe()
        saved = logged("the job has stopped")[-1]
        assert saved[1] >= reported, f"{reported} were reported, but {saved} is saved"
        return saved

    def resume() -> tuple[str, int]:
        known = len(logged("resuming the job"))
        worker.start()
        wait("the next attempt", lambda: len(logged("resuming the job")) > known, 90)
        return logged("resuming the job")[-1]

    worker.start()
    for payload, times in ((ENDLESS, rounds), (json.dumps(training).replace(" ", ""), rounds // 10)):
        job = re.findall(r"j\d+", site.run(f"job submit --configuration hex8_2p --payload {payload}"))[0]
        for _ in range(times):
            saved = stop(job)
            behind += saved[1] - resume()[1]
        losses += site.ask(f"jobs/{job}")["losses"]
        # The last checkpoint vanishes, as if its worker had got no time to hand it over.
        for path in site.folder.glob(f"*/data/blobs/*/{stop(job)[0]}*"):
            path.unlink()
        assert resume() == saved, "the job must go on from the earlier checkpoint"
        site.run(f"job cancel {job}")
    return {
        "passed": not behind and not losses and max(seconds) < 10,
        "stops": len(seconds),
        "games and steps lost": behind,
        "losses": losses,
        "median stop, s": round(statistics.median(seconds), 1),
        "longest stop, s": round(max(seconds), 1),
    }


def learn(site: Site, files: int) -> None:
    """Learns until there are a champion and so many files with their copies, and then ends the worker."""
    site.found()
    worker = site.worker("w", "--slots 2")
    wait("a champion", lambda: site.champion() and len(site.games() + site.networks()) >= files, 1800)
    site.pause()
    worker.terminate()
    worker.wipe()
    time.sleep(5)


def is_whole(path: Path) -> bool:
    return path.exists() and blake3(path.read_bytes()).hexdigest() == path.name


def scrub(site: Site) -> dict[str, object]:
    """Damages one copy each of 100 files and scrubs once. Then deletes all copies of the champion."""
    learn(site, 100)
    voters, names = ([site[name] for name in VOTERS], random.sample(site.games() + site.networks(), 100))

    def copies(name: str) -> int:
        return sum(is_whole(voter.blob(name)) for voter in voters)

    wanted = dict.fromkeys(site.games(), 2) | dict.fromkeys(site.networks(), 3)
    for at, name in enumerate(names):
        holders = site.ask("data/hex8_2p")
        listed = next((file["holders"] for file in holders if file["hash"] == name), None)
        held = [store["name"] for store in site.stores() if listed is None or store["node"] in listed]
        path = site[random.choice(held)].blob(name)
        damaged = bytearray(path.read_bytes())
        damaged[random.randrange(len(damaged))] ^= 1 << random.randrange(8)
        if at % 2:
            path.unlink()
        else:
            path.write_bytes(damaged)
    begin, found = time.monotonic(), 0
    for voter in voters:
        command = [str(site.binary), "data", "scrub", "--json", "--addr", voter.http]
        found += json.loads(subprocess.run(command, capture_output=True).stdout)["answer"]["damaged"]
    wait("the repairs", lambda: all(copies(name) >= wanted[name] for name in names), 60)
    repaired, champion = time.monotonic() - begin, site.champion() or ""
    for voter in voters:
        voter.blob(champion).unlink()
    named = wait("the problem", lambda: site.problems("data-lost"))
    problem = site.problems("data-lost")[0]
    return {
        "passed": found == 50 and named < 60,
        "flipped bits found": found,
        "100 files repaired after, s": round(repaired, 1),
        "lost champion named after, s": round(named, 1),
        "status says": [problem["summary"], problem["advice"]],
    }


def disks(site: Site) -> dict[str, object]:
    """Fills the disk of each role to the last byte for 30 s, again and again, while the cluster learns."""
    for name in (*VOTERS, "w", "nas"):
        shell(f"mkdir -p {site.folder}/{name}/data && mount -t tmpfs -o size=512m none {site.folder}/{name}/data")
    site.found()
    site.worker("w")
    site.worker("nas", "--slots 0 --store 200MiB --zone cellar")
    wait("a network", site.networks)
    seen: dict[str, object] = {"passed": True}
    for role, is_greedy in (
        ("worker", True),
        ("store", True),
        ("follower", False),
        ("leader", False),
        ("leader", True),
    ):
        wait("health", lambda: site.run("status"))
        leader = site.ask("leader")["name"]
        follower, site.asked = (name for name in VOTERS if name != leader)
        name = {"worker": "w", "store": "nas", "follower": follower, "leader": leader}[role]
        named, works = fill(site, name, is_greedy)
        seen[f"{role}, filled {'for 30 s' if is_greedy else 'once'}"] = {
            "named after, s": named,
            "works after, s": works,
        }
        seen["passed"] = seen["passed"] and named.get("disk-full", 30) < 10 and works < 15
    return seen


def fill(site: Site, name: str, is_greedy: bool) -> tuple[dict[str, float], float]:
    """Returns the seconds until each problem is named, and those from there being room until there is a new file."""
    filler, named = site[name].data / "filler", dict[str, float]()
    with filler.open("wb", buffering=0) as file:
        begin = None
        while begin is None or time.monotonic() < begin + 30:
            with suppress(OSError):
                while begin is None or is_greedy:
                    file.write(bytes(1 << 20))
            begin = begin or time.monotonic()
            with suppress(OSError):
                for problem in site.ask("status")["problem_details"]:
                    if problem["subject"] == name:
                        named.setdefault(problem["code"], round(time.monotonic() - begin, 1))
            time.sleep(0.2)
    filler.unlink()
    games = set(site.games())
    blobs = set(site[name].data.glob("blobs/*/*"))

    def works() -> bool:
        is_named = any(one["subject"] == name for one in site.ask("status")["problem_details"])
        return not is_named and bool(set(site.games()) - games and set(site[name].data.glob("blobs/*/*")) - blobs)

    return named, round(wait(name, works), 1)


def start_garage(site: Site) -> Machine:
    """Starts an S3 server with one bucket, and points restic at it."""
    home = site.folder / "garage"
    home.mkdir()
    (home / "garage.toml").write_text(
        f'metadata_dir = "{home}/meta"\ndata_dir = "{home}/data"\ndb_engine = "sqlite"\nreplication_factor = 1\n'
        f'rpc_bind_addr = "127.0.0.1:3901"\nrpc_public_addr = "127.0.0.1:3901"\nrpc_secret = "{os.urandom(32).hex()}"\n'
        '[s3_api]\ns3_region = "us-east-1"\napi_bind_addr = "127.0.0.1:3900"\n'
    )
    key, secret = f"GK{os.urandom(12).hex()}", os.urandom(32).hex()
    os.environ.update(
        GARAGE_CONFIG_FILE=str(home / "garage.toml"),
        RESTIC_REPOSITORY="s3:http://127.0.0.1:3900/riftmesh",
        RESTIC_PASSWORD=os.urandom(8).hex(),
        RESTIC_CACHE_DIR=str(home / "cache"),
        AWS_ACCESS_KEY_ID=key,
        AWS_SECRET_ACCESS_KEY=secret,
    )
    server = Machine(home, "", "", ["garage", "server"])
    server.start()
    wait("garage", lambda: subprocess.run(["garage", "status"], capture_output=True).returncode == 0)
    steps = (
        "garage layout assign -z one -c 1G $(garage node id -q | cut -d@ -f1) && garage layout apply --version 1 && "
        f"garage bucket create riftmesh && garage key import --yes {key} {secret} && "
        f"garage bucket allow --read --write --owner riftmesh --key {key}"
    )
    shell(f"({steps}) >>{home}/log 2>&1")
    return server


def restore(site: Site) -> dict[str, object]:
    """Follows docs/operating/backups.md through S3, with every machine and the backup folder destroyed."""
    server = start_garage(site)
    learn(site, 20)
    folder = site.folder / "backups"
    first, second = (json.loads(site.run(f"backup create {folder} --json")) for _ in range(2))
    site.offline(f"backup verify {folder} --drill --credential credential")
    shell(f"restic -q init >/dev/null && restic -q backup {folder}")
    champion, networks = site.champion(), site.networks()
    for name in VOTERS:
        site.machines.pop(name).wipe()
    shutil.rmtree(folder)
    shutil.rmtree(os.environ["RESTIC_CACHE_DIR"])

    begin, site.asked = time.monotonic(), "n1"
    shell(f"restic -q restore latest --target {site.folder}/restored")
    site.seeds = [site.add(name, "").address for name in ("n1", "n2", "n3")]
    site.offline(f"backup restore restored{folder} --dir n1/data --listen {site['n1'].address}")
    for name in ("n1", "n2", "n3"):
        site.start(name)
    site.worker("rental")
    for name in ("n2", "n3"):
        wait(name, lambda name=name: site.run(f"raft add-voter {name}"))  # type: ignore[misc]
    wait("health", lambda: site.run("status"))
    healthy, is_same = (time.monotonic() - begin, site.champion() == champion and site.networks() == networks)
    site.run("learn resume hex8_2p")
    wait("a new network", lambda: site.networks() != networks)
    oldest_new = site.ask("models")[-len(networks) - 1]["entry"]["record"]
    server.kill()
    return {
        "passed": healthy < 60 and is_same and oldest_new["parent"] in networks and second["copied"] == 1,
        "files copied by the first and second backup": [first["copied"], second["copied"]],
        "three voters healthy after, s": round(healthy),
        "same champion and networks": is_same,
        "training goes on from them": oldest_new["parent"] in networks,
    }


def crowd(site: Site, workers: int = 2000) -> dict[str, object]:
    """Lets workers join with tokens and leave, and compares snapshots."""
    site.found(1)
    site.pause()

    def snapshot(name: str) -> int:
        site.run(f"snapshot save {name}")
        return (site.folder / name).stat().st_size

    def visit(number: int) -> None:
        site.add(f"w{number}", f"--join {tokens[number // 1000]} --slots 1")
        machine = site.start(f"w{number}")
        wait("a session", lambda: "session open" in machine.log())
        machine.terminate()
        shutil.rmtree(machine.home)

    tokens = [re.findall(r"riftmesh-join-\S+", site.run("token create --uses 1000"))[0] for _ in range(2)]
    before, grown = snapshot("before"), {}
    with ThreadPoolExecutor(6) as pool:
        for part in range(4):
            list(pool.map(visit, range(part * workers // 4, (part + 1) * workers // 4)))
            grown[f"kB more after {(part + 1) * workers // 4} workers"] = (snapshot(f"after-{part}") - before) // 1000
    # The leader keeps a worker for a minute, in case that it restarts.
    time.sleep(65)
    later = (snapshot("later") - before) // 1000
    return {"passed": later < 100, **grown, "kB more a minute later": later}


TRIALS: dict[str, Callable[..., dict[str, object]]] = {
    trial.__name__: trial
    for trial in (churn, stops, line, rate, scrub, disks, restore, crowd, pictures, million, upload, download, unruly)
}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("trials", nargs="+", choices=TRIALS)
    parser.add_argument("--size", type=int, help="minutes of churn, GiB of a transfer, or the count in other trials")
    args = parser.parse_args()
    isolate()
    has_missed = False
    for name in args.trials:
        site = Site(args.binary.resolve(), Path(tempfile.mkdtemp(prefix=f"riftmesh-{name}-")))
        try:
            seen = TRIALS[name](site, *([args.size] if args.size else []))
        except BaseException:
            print(f"the logs are in {site.folder}", file=sys.stderr)
            raise
        finally:
            site.close()
        print(json.dumps({"trial": name, **seen}), flush=True)
        if seen["passed"]:
            shutil.rmtree(site.folder, ignore_errors=True)
        else:
            has_missed = True
            print(f"{name} has missed a limit; the logs are in {site.folder}", file=sys.stderr)
    return int(has_missed)


if __name__ == "__main__":
    sys.exit(main())
