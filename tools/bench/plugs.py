#!/usr/bin/env python3
"""Runs `riftmesh up`, kills processes at random times, and checks that nothing is lost. Standard library only.

    python3 tools/bench/plugs.py --binary target/release/riftmesh --minutes 30 --seed 1

Sends SIGKILL once each, in random order, to the leader, a follower, the worker and a job process. After killing a node,
it measures the time until there is a confirmed leader (in a new term, if the leader was killed), and waits for the node
to return with its old id. After `up` exits, it restarts the cluster, kills all processes at once and restarts it again.
Prints one JSON object on stdout, and exits with 1 if a check failed.
"""

import argparse
import json
import os
import random
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

from local_http import OPENER

T = TypeVar("T")

PORT = 7800
NAMES = ("v1", "v2", "v3", "w1")  # node i answers HTTP on PORT + i


def envelope(path: str, port: int) -> Any:
    """Returns one node's response with its envelope, or None."""
    try:
        with OPENER.open(f"http://127.0.0.1:{port}{path}", timeout=2) as answer:
            return json.load(answer)
    except OSError:
        return None


def ask(path: str, ports: range) -> Any:
    """The first answer of any node, without its envelope."""
    return next((found["answer"] for port in ports if (found := envelope(path, port))), None)


def status_number(pid: int, field: str) -> int:
    """Returns a number from /proc/PID/status, or 0 if the process has exited."""
    try:
        found = re.search(rf"{field}:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())
    except OSError:
        return 0
    return int(found[1]) if found else 0


class Run:
    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        self.data = os.path.join(options.dir or tempfile.mkdtemp(prefix="plugs-"), "data")
        os.makedirs(os.path.dirname(self.data), exist_ok=True)
        self.ports = range(PORT, PORT + len(NAMES))
        self.random = random.Random(options.seed)
        self.memory: dict[str, int] = {}
        self.failed: list[str] = []
        self.notes: list[str] = []

    def say(self, text: str) -> None:
        line = f"[{time.strftime('%H:%M:%S')}] {text}"
        self.notes.append(line)
        print(line, file=sys.stderr, flush=True)

    def check(self, holds: object, text: str) -> None:
        self.say(("ok      " if holds else "FAILED  ") + text)
        if not holds:
            self.failed.append(text)

    def start(self, *until: str) -> subprocess.Popen[bytes]:
        command = [self.options.binary, "up", "--dir", self.data, "--port", str(PORT), *until]
        if self.options.configuration:
            command += ["--configuration", self.options.configuration]
        with open(self.data + ".out", "a") as log:
            return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def processes(self) -> dict[int, tuple[list[str], int]]:
        """Returns {pid: (arguments, parent)} for all processes of this cluster."""
        found = {}
        for entry in filter(str.isdigit, os.listdir("/proc")):
            try:
                args = Path(f"/proc/{entry}/cmdline").read_text().split("\0")
            except OSError:
                continue
            if os.path.basename(args[0]) == "riftmesh":
                found[int(entry)] = (args, status_number(int(entry), "PPid"))
        ours = {pid for pid, (args, _) in found.items() if any(arg.startswith(self.data) for arg in args)}
        ours |= {pid for pid, (_, parent) in found.items() if parent in ours}
        return {pid: found[pid] for pid in ours}

    def node(self, name: str) -> int | None:
        place = os.path.join(self.data, "nodes", name)
        return next((pid for pid, (args, _) in self.processes().items() if place in args), None)

    def children(self) -> list[int]:
        return [pid for pid, (args, _) in self.processes().items() if "exec" in args]

    def leader(self) -> tuple[str, int] | None:
        answer = ask("/v1/leader", self.ports) or {}
        return (answer["name"], answer["term"]) if answer.get("confirmed") and answer.get("name") else None

    def members(self) -> dict[str, Any]:
        return {m["name"]: m for m in ask("/v1/members", self.ports) or []}

    def wait(self, seconds: float, look: Callable[[], T]) -> tuple[T | None, float]:
        """Polls `look`. Returns its first truthy result (None on timeout) and the elapsed time."""
        begin = time.monotonic()
        while time.monotonic() - begin < seconds:
            if found := look():
                return found, time.monotonic() - begin
            time.sleep(0.05)
        return None, seconds

    def watch_memory(self) -> None:
        for pid, (args, _) in self.processes().items():
            name = next((arg for arg in args if re.fullmatch(r"[vw]\d+", arg)), "child")
            if "up" in args[1:2]:
                name = "up"
            self.memory[name] = max(self.memory.get(name, 0), status_number(pid, "VmHWM") // 1024)

    def kill_node(self, name: str, why: str) -> None:
        before = self.members()
        was, pid = self.leader(), self.node(name)
        if was is None or pid is None:
            return self.check(False, f"no leader or no process before killing {name}")
        os.kill(pid, signal.SIGKILL)
        lead = was[0] == name
        found, took = self.wait(20, lambda: (now := self.leader()) and (not lead or now[1] > was[1]) and now)
        self.check(found and took <= 3, f"{why} {name} killed: leader {was} -> {found} after {took:.2f} s")
        member, took = self.wait(60, lambda: self.back(name, pid, before[name]))
        same = member and member["node"] == before[name]["node"]
        self.check(same, f"{name} is back under its id after {took:.1f} s")

    def back(self, name: str, killed: int, before: dict[str, Any]) -> Any:
        """Returns the node's record once it has restarted: a voter must respond, a worker must have a new session."""
        if self.node(name) in (None, killed):
            return None
        member = self.members().get(name, {})
        if member.get("state") != "up":
            return None
        if before.get("session") is None:
            # A follower passes other reads of the status on, and the answer then names the leader.
            return envelope("/v1/status?read=stale", PORT + NAMES.index(name))
        return member.get("session") not in (None, before["session"]) and member

    def pull(self, plug: str) -> None:
        elected, _ = self.wait(60, self.leader)
        if elected is None:
            return self.check(False, f"no leader before killing the {plug}")
        leader = elected[0]
        if plug == "leader":
            self.kill_node(leader, "leader")
        elif plug == "follower":
            self.kill_node(self.random.choice([n for n in NAMES[:3] if n != leader]), "follower")
        elif plug == "worker":
            self.kill_node("w1", "worker")
        else:
            children, _ = self.wait(60, self.children)
            if children is None:
                return self.check(False, "no job process to kill")
            before = self.losses()
            os.kill(self.random.choice(children), signal.SIGKILL)
            found, took = self.wait(60, lambda: self.losses() > before)
            self.check(found, f"a job's child killed: a loss is recorded after {took:.1f} s")

    def jobs(self) -> list[Any]:
        return ask("/v1/jobs?limit=1000", self.ports) or []

    def losses(self) -> int:
        return sum(job["losses"] for job in self.jobs())

    def check_game_counts(self) -> Any:
        """Checks that each finished self-play job has its own segment, and that their games add up to the total."""
        for _ in range(50):
            progress = ask("/v1/progress", self.ports)[0]
            done = [j for j in ask("/v1/jobs?limit=1000&kind=selfplay&state=done", self.ports) or []]
            segments = [o["segment"] for j in done for o in j["outputs"] if "segment" in o]
            if len(done) < 1000 and sum(s["games"] for s in segments) == progress["games"]:
                break
            time.sleep(0.1)
        hashes = {s["hash"] for s in segments}
        self.check(
            len(hashes) == len(segments) == len(done), f"{len(done)} self-play jobs, as many segments, all different"
        )
        self.check(
            sum(s["games"] for s in segments) == progress["games"],
            f"their games add up to the cluster's {progress['games']}",
        )
        burnt = [j["id"] for j in self.jobs() if j["losses"] and j["failures"]]
        self.check(not burnt, f"no lost job counted a failed attempt {burnt}")
        return progress

    def main(self) -> int:
        minutes = self.options.minutes
        up = self.start("--for", f"{minutes}m")
        begin = time.monotonic()
        plugs = ["leader", "follower", "worker", "child"]
        self.random.shuffle(plugs)
        moments = sorted(self.random.uniform(0.2, 0.9) * 60 * minutes for _ in plugs)
        while up.poll() is None:
            self.watch_memory()
            if moments and time.monotonic() - begin > moments[0]:
                moments.pop(0)
                self.pull(plugs.pop(0))
                self.wait(60, lambda: self.children())
                self.check_game_counts()
            time.sleep(2)
        self.check(up.returncode == 0, f"up exited with {up.returncode}")
        report = Path(self.data + ".out").read_text().splitlines()
        self.all_at_once()
        result = {
            "minutes": minutes,
            "seed": self.options.seed,
            "peak_mib": self.memory,
            "failed": self.failed,
            "notes": self.notes,
            "dir": self.data,
        }
        print("\n".join(report), file=sys.stderr)
        print(json.dumps(result, indent=1))
        return 1 if self.failed else 0

    def all_at_once(self) -> None:
        up = self.start()
        self.wait(60, lambda: self.leader() and self.children())
        time.sleep(self.random.uniform(5, 20))
        before, jobs = self.check_game_counts(), {j["id"] for j in self.jobs() if j["state"] == "done"}
        for pid in self.processes():
            os.kill(pid, signal.SIGKILL)
        up.wait()
        self.say(f"all killed at once with {before['games']} games, champion {before['champion']}")
        up = self.start()
        self.wait(60, self.leader)
        after = ask("/v1/progress", self.ports)[0]
        self.check(after["games"] >= before["games"], f"{after['games']} games survived")
        self.check(after["verdicts"][: len(before["verdicts"])] == before["verdicts"], "the verdicts survived")
        self.check(
            after["champion"] == before["champion"] or len(after["verdicts"]) > len(before["verdicts"]),
            f"champion {after['champion']}",
        )
        self.check(
            jobs <= {j["id"] for j in self.jobs() if j["state"] == "done"}, f"{len(jobs)} finished jobs survived"
        )
        self.wait(60, lambda: ask("/v1/progress", self.ports)[0]["games"] > after["games"])
        self.check_game_counts()
        up.send_signal(signal.SIGTERM)
        self.check(up.wait(60) == 0, "up exited cleanly")


if __name__ == "__main__":
    arguments = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("--binary", default="target/release/riftmesh")
    arguments.add_argument("--minutes", type=int, default=30)
    arguments.add_argument("--seed", type=int, default=1)
    arguments.add_argument("--configuration")
    arguments.add_argument("--dir")
    sys.exit(Run(arguments.parse_args()).main())
