"""The trials of transfers over a bad line, between two network namespaces."""

import json
import subprocess
import time

from blake3 import blake3
from machines import Machine, Site, shell, wait

NEAR, FAR = "10.0.0.1", "10.0.0.2"
IN_FAR = "ip netns exec far"


def lay_line(speed: str) -> None:
    shell(
        "ip netns delete far 2>/dev/null; ip link delete dev near 2>/dev/null; ip netns add far && "
        "ip link add name near type veth peer name far netns far && "
        f"ip addr add {NEAR}/24 dev near && ip link set dev near up && "
        f"ip -n far addr add {FAR}/24 dev far && ip -n far link set dev far up && ip -n far link set dev lo up && "
        f"tc qdisc add dev near root tbf rate {speed} burst 128k latency 50ms"
    )


def sent() -> int:
    """Returns the bytes that have entered the line, with the headers of all packets."""
    link = json.loads(subprocess.check_output(["ip", "-j", "-s", "link", "show", "dev", "near"]))
    return int(link[0]["stats64"]["tx"]["bytes"])


def import_networks(site: Site, total: int) -> dict[str, int]:
    """Imports variants of one large network, until they have `total` bytes. Returns their sizes."""
    site.offline("selfplay hex8_2p --games 4 --out games")
    site.offline("train games --shape large --steps 1 --batch 1 --out network")
    folder, sizes = site.folder / "network", dict[str, int]()
    weights, manifest = (bytearray((folder / "weights").read_bytes()), json.loads((folder / "manifest").read_text()))
    while sum(sizes.values()) < total:
        # This is the lowest byte of the last number.
        weights[-4] = len(sizes)
        manifest["weights"] = blake3(weights).hexdigest()
        (folder / "weights").write_bytes(weights)
        (folder / "manifest").write_text(json.dumps(manifest))
        site.run("model import network")
        sizes[manifest["weights"]] = len(weights)
    return sizes


def line(site: Site) -> dict[str, object]:
    """Copies 1 GiB twice: undisturbed, and over a line that is down for 35 s after every 20 s, with one restart."""
    lay_line("100mbit")
    site.add("v1", "", NEAR)
    site.found(1)
    site.run("config set blobs.repair-after 1s")
    files = import_networks(site, 1 << 30)

    def has_all(store: Machine) -> bool:
        return all(store.blob(name).exists() for name in files)

    def start(name: str) -> Machine:
        site.add(name, "--role worker --slots 0 --store 4GiB", FAR, IN_FAR)
        return site.start(name)

    idle = site.worker("idle", "--slots 0")
    time.sleep(5)
    at_rest = [idle.memory("VmRSS"), site["v1"].memory("RssAnon")]
    idle.terminate()
    before, calm = sent(), start("calm")
    wait("the undisturbed copy", lambda: has_all(calm))
    undisturbed, peak = sent() - before, calm.memory("VmHWM")
    calm.wipe()
    before, store, cuts, sender = sent(), start("cut"), 0, 0
    while not has_all(store):
        for _ in range(20):
            time.sleep(0 if has_all(store) else 1)
            sender, peak = (max(sender, site["v1"].memory("RssAnon")), max(peak, store.memory("VmHWM")))
        if not has_all(store):
            cuts += 1
            if cuts == 2:
                store.kill()
                store.start()
            shell("ip link set dev near down && sleep 35 && ip link set dev near up")
    disturbed = sent() - before
    is_whole = all(blake3(store.blob(name).read_bytes()).hexdigest() == name for name in files)
    memory = [(peak - at_rest[0]) // 10**6, (sender - at_rest[1]) // 10**6]
    return {
        "passed": is_whole and disturbed < 1.02 * undisturbed and max(memory) < 64,
        "bytes": sum(files.values()),
        "cuts": cuts,
        "whole": is_whole,
        "headers of the undisturbed copy, %": round(100 * (undisturbed / sum(files.values()) - 1), 1),
        "more than the undisturbed copy, %": round(100 * (disturbed / undisturbed - 1), 2),
        "more memory of receiver and sender, MB": memory,
    }


def rate(site: Site) -> dict[str, object]:
    """Two voters copy from a third over a line of 50 Mbit/s, under each kind of limit. Raft uses the same line."""
    lay_line("50mbit")
    site.add("v1", "--upload-limit 5MB/s", NEAR)
    site.add("v2", "--download-limit 1MB/s", FAR, IN_FAR)
    site.add("v3", "--download-limit 20MB/s", FAR, IN_FAR)
    site.found()
    if site.ask("leader")["name"] != "v1":
        site.run("raft transfer-leader v1")
    term = site.ask("leader")["term"]
    import_networks(site, 400 << 20)

    def speed(*names: str) -> float:
        before, begin = sum(site[name].blob_bytes() for name in names), time.monotonic()
        time.sleep(30)
        return round((sum(site[name].blob_bytes() for name in names) - before) / (time.monotonic() - begin) / 1e6, 3)

    download = speed("v2")
    # Otherwise it would also fetch from the other receiver.
    site["v2"].kill()
    upload = speed("v3")
    elections = site.ask("leader")["term"] - term
    holds = abs(download - 1) <= 0.05 and abs(upload / 5 - 1) <= 0.05
    return {"passed": holds and not elections, "MB/s under 1": download, "MB/s under 5": upload, "elections": elections}
