"""Trials of users' programs. They need Pillow and mosquitto."""

import json
import os
import re
import subprocess
import sys
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path

from machines import VOTERS, Machine, Site, shell, wait

ROOT = Path(__file__).resolve().parents[3]
PACKAGE = ROOT / "python"
EMPTY = 'import riftmesh\nriftmesh.task("empty")(lambda number=None: None)\n'


def task_site(site: Site, options: str = "") -> str:
    """Founds a cluster that learns nothing, writes the workers' tasks, and returns the voters' addresses."""
    site.found(options=options)
    site.run("learn remove hex8_2p")
    (site.folder / "empty.py").write_text(EMPTY)
    tables = ["[task]", 'shell.command = ["sh", "input/run.sh"]', 'true.command = ["true"]']
    for name, source in (("empty", site.folder / "empty.py"), ("resize", ROOT / "examples/pictures.py")):
        command = json.dumps([sys.executable, "-m", "riftmesh", str(source)])
        tables.append(f'{name} = {{ command = {command}, warm = true, env.PYTHONPATH = "{PACKAGE}" }}')
    (site.folder / "tasks.toml").write_text("\n".join(tables))
    return ",".join(site[name].http for name in VOTERS)


def task_worker(site: Site, name: str, slots: int = 1) -> Machine:
    machine = site.worker(name, f"--slots {slots} --config {site.folder}/tasks.toml")
    wait("its offer", lambda: any(name in offer["nodes"] for offer in site.ask("tasks/offers")))
    return machine


def script_job(site: Site, script: str, options: str = "") -> str:
    (site.folder / "run.sh").write_text(script)
    return site.run(f"job submit --task shell --input run.sh --attempts 1 {options}").strip()


def pictures(site: Site, count: int = 1000) -> dict[str, object]:
    """Resizes pictures while two workers are wiped, and the leader and the script are killed."""
    from PIL import Image

    addresses, folder = task_site(site), site.folder
    workers = [task_worker(site, f"w{n}") for n in range(3)]
    (folder / "in").mkdir()
    for n in range(count):
        Image.new("RGB", (1024, 512), (n % 256, n // 256, 0)).save(folder / f"in/{n:05}.png")
    subprocess.Popen(["mosquitto"], stderr=subprocess.DEVNULL)
    listen = ["mosquitto_sub", "-h", "127.0.0.1", "-t", "riftmesh/events", "-q", "1", "-c", "-i", "listener"]
    wait("the broker", lambda: subprocess.run([*listen, "-E"], capture_output=True).returncode == 0)
    with (folder / "heard").open("w") as heard:
        subprocess.Popen(listen, stdout=heard)
    publish = f"events publish --mqtt mqtt://127.0.0.1 --all --addr {addresses}"
    publisher = subprocess.Popen([site.binary, *publish.split()], cwd=folder)

    script = [sys.executable, str(ROOT / "examples/pictures.py"), "in", "out", addresses]
    environment, begin = os.environ | {"PYTHONPATH": str(PACKAGE)}, time.monotonic()
    with subprocess.Popen(script, cwd=folder, env=environment, stdout=subprocess.PIPE) as first:
        assert first.stdout
        leader = site.ask("leader")["name"]
        site.asked = next(name for name in VOTERS if name != leader)
        for fault in (workers[0].wipe, site[leader].kill, workers[1].wipe, first.kill):
            for _ in range(count // 10):
                first.stdout.readline()
            done_at_kill = site.ask("tasks")["jobs"][0]["array"]["completed"]
            fault()
    printed = subprocess.check_output(script, cwd=folder, env=environment, text=True).splitlines()
    seconds = time.monotonic() - begin

    def endings() -> Counter[int]:
        events = map(json.loads, (folder / "heard").read_text().split("\n")[:-1])
        return Counter(one["index"] for one in events if one["type"] == "completed" and one["index"] is not None)

    with suppress(TimeoutError):
        wait("every ending", lambda: len(endings()) == count, 30)
    publisher.kill()
    colours = [Image.open(folder / f"out/{n}/{n:05}.png").getpixel((0, 0)) for n in range(count)]
    is_right = colours == [(n % 256, n // 256, 0) for n in range(count)]
    is_once = printed == [f"{n:05}.png 64 32" for n in range(count)]
    return {
        "passed": is_right and is_once and len(endings()) == count and done_at_kill < count,
        "done when the script was killed": done_at_kill,
        "results": len(printed),
        "endings heard": len(endings()),
        "heard twice": endings().total() - len(endings()),
        "seconds": round(seconds, 1),
    }


def million(site: Site, count: int = 1_000_000) -> dict[str, object]:
    """Submits one array with an item for each member, and then runs it."""
    task_site(site)
    (site.folder / "items").write_text("".join(f"{n}\n" for n in range(count)))
    before = {name: site[name].memory("VmRSS") for name in VOTERS}

    def growth(field: str) -> int:
        return max(site[name].memory(field) - before[name] for name in VOTERS) // 10**6

    begin = time.monotonic()
    array = site.run("job submit --task empty --items items").strip()
    accepted = time.monotonic() - begin
    time.sleep(2)
    waiting, begin = growth("VmRSS"), time.monotonic()
    task_worker(site, "w", 2)
    results = site.run(f"job results {array}").count("\n")
    return {
        "passed": accepted < 2 and waiting < 20 and results == count,
        "results": results,
        "accepted after seconds": round(accepted, 2),
        "MB more while it waits": waiting,
        "most MB more while it runs": growth("VmHWM"),
        "members a second": round(count / (time.monotonic() - begin)),
    }


def _http_bytes() -> int:
    """Returns the bytes that have passed loopback over TCP. Nodes talk to each other over UDP."""
    counters = subprocess.check_output(["nft", "list", "table", "ip", "trial"], text=True)
    return sum(map(int, re.findall(r"bytes (\d+)", counters)))


def _interrupted(site: Site, line: str, size: int, cuts: int) -> tuple[str, int, int]:
    """Kills a command at equal distances and repeats it. Returns its output, its peak memory and the bytes sent."""
    command, first, peak = [str(site.binary), *line.split()], _http_bytes(), 0
    for cut in range(1, cuts + 2):
        with subprocess.Popen(command, cwd=site.folder, stdout=subprocess.PIPE, text=True) as process:
            while process.poll() is None and (cut > cuts or _http_bytes() - first < size * cut / (cuts + 1)):
                with suppress(OSError, IndexError):
                    status = Path(f"/proc/{process.pid}/status").read_text()
                    peak = max(peak, int(status.split("VmHWM:")[1].split()[0]) * 1024)
                time.sleep(0.1)
            process.kill()
            printed = process.communicate()[0]
    assert process.returncode == 0, line
    return printed, peak, _http_bytes() - first


def _transfer_site(site: Site, gibibytes: int) -> tuple[str, dict[str, int]]:
    """Returns the voters' addresses and each node's memory. It needs nftables, and five times the file's size."""
    addresses = task_site(site, f"--store {3 * gibibytes}GiB")
    task_worker(site, "w")
    shell("nft 'add table ip trial; add chain ip trial out { type filter hook output priority 0; }'")
    shell("nft 'flush table ip trial; add rule ip trial out ip protocol tcp counter'")
    return addresses, {name: one.memory("VmRSS") for name, one in site.machines.items()}


def _transfer_seen(
    site: Site, before: dict[str, int], is_whole: bool, peak: int, sent: int, size: int
) -> dict[str, object]:
    grown = {name: (one.memory("VmHWM") - before[name]) // 10**6 for name, one in site.machines.items()}
    grown["whole client"] = peak // 10**6
    return {
        # Each of the five interruptions may cost a piece of 16 MiB, and headers take the rest.
        "passed": is_whole and max(grown.values()) <= 64 and sent < 1.01 * size + 5 * (16 << 20),
        "whole": is_whole,
        "MB more": grown,
        "% more sent": round(100 * (sent / size - 1), 2),
    }


def upload(site: Site, gibibytes: int = 10) -> dict[str, object]:
    """Sends one file to a job, with five interruptions."""
    (addresses, before), size = _transfer_site(site, gibibytes), gibibytes << 30
    make = f"head -c {size} /dev/urandom | tee large | cksum"
    checksum = subprocess.check_output(make, shell=True, cwd=site.folder, text=True)
    (site.folder / "run.sh").write_text("cksum < input/large")
    submit = f"job submit --task shell --input large --input run.sh --addr {addresses}"
    job, peak, sent = _interrupted(site, submit, size, 5)
    (site.folder / "large").unlink()
    site.run(f"job results {job}")
    return _transfer_seen(site, before, site.run(f"job logs {job}") == checksum, peak, sent, size)


def download(site: Site, gibibytes: int = 10) -> dict[str, object]:
    """Fetches one file that a job has made, with five interruptions."""
    (addresses, before), size = _transfer_site(site, gibibytes), gibibytes << 30
    job = script_job(site, f"head -c {size} /dev/urandom | tee output/large | cksum")
    site.run(f"job results {job}")
    _, peak, sent = _interrupted(site, f"job fetch {job} --addr {addresses}", size, 5)
    checksum = subprocess.check_output("cksum < large", shell=True, cwd=site.folder, text=True)
    return _transfer_seen(site, before, site.run(f"job logs {job}") == checksum, peak, sent, size)


def _sleepers() -> int:
    count = 0
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):
            count += path.read_bytes() == b"sleep\x00601\x00"
    return count


def _final_state(site: Site, job: str, seconds: float) -> str:
    wait("the job's end", lambda: site.ask(f"tasks/{job}?wait=9s")["state"] != "leased", seconds)
    return str(site.ask(f"tasks/{job}")["state"])


def unruly(site: Site) -> dict[str, object]:
    """Runs programs that misbehave. Each also leaves a process behind that has called `setsid` and ignores SIGTERM."""
    task_site(site)
    (site.folder / "w").mkdir()
    shell(f"mount -t tmpfs -o size=2g none {site.folder}/w")
    worker, escape = task_worker(site, "w"), "trap '' TERM; setsid sh -c 'sleep 601 &'; sleep 1\n"
    seen: dict[str, object] = {}
    passed = True
    for name, script, options, reason in (
        ("ignores SIGTERM", "sleep 601", "--time-limit 2s", "time limit"),
        ("crashes", "kill -SEGV $$", "", "SIGSEGV"),
        ("fills the disk", "cat /dev/zero > output/zeros; sleep 601", "", "disk is nearly full"),
        ("prints 1 GB", "yes | head -c 1000000000; exit 3", "", "exited with code 3"),
    ):
        job = script_job(site, escape + script, options)
        wait("its process", _sleepers)
        # A time limit must act at once, but gigabytes take their time on busy cores.
        state = _final_state(site, job, 9 if options else 180)
        seen[name] = {"state": state, "processes left": (left := _sleepers())}
        passed &= state == "dead" and left == 0 and reason in site.run(f"job show {job}")
    seen["worker's MB"] = worker.memory("VmHWM") // 10**6
    script_job(site, escape + "sleep 601")
    wait("its processes", lambda: _sleepers() == 2)
    worker.kill()
    gone = wait("their end", lambda: _sleepers() == 0)
    shell(f"umount -l {site.folder}/w")
    return {"passed": passed and gone < 2, **seen, "seconds after the node's death": round(gone, 2)}
