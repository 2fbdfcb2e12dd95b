#!/usr/bin/env bash
# Runs the commands under "Four machines" in docs/start/setup.md, each in its own network namespace and the worker behind NAT.
# There is no systemd here, so `node run` stands in for `service install`. Then cuts and restores the leader's link. Needs
# root, iproute2, nftables and python3. Run by `cargo xtask netns`.
#
#     tools/bench/three_machines.sh target/release/riftmesh
set -u
binary=$(realpath "${1:-target/release/riftmesh}")
if [ -z "${IN_ROOM:-}" ]; then
    # Re-execute in new mount, network and PID namespaces, so that everything is cleaned up however the script exits.
    IN_ROOM=1 exec unshare --mount --net --pid --fork --kill-child=SIGKILL --mount-proc -- bash "$0" "$binary"
fi
work=$(mktemp -d)
mapfile -t lines < <(sed -n '/^## Four machines/,/^```$/s/^sudo riftmesh service install \([^#]*\).*/\1/p' "$(dirname "$0")/../../docs/start/setup.md")
[ "${#lines[@]}" = 4 ] || { echo "FAILED  the page does not have four commands"; exit 1; }
export XDG_CONFIG_HOME="$work" XDG_STATE_HOME="$work"
# A running node would write into the folder while it is removed.
trap 'kill -9 $(for m in m1 m2 m3 m9; do ip netns pids $m; done) 2>/dev/null; wait 2>/dev/null; rm -rf "$work"' EXIT
# Keep the names that `ip netns` creates out of the host's /run.
mount -t tmpfs none /run || exit 1

machine() { # name, address
    ip netns add "$1"
    ip link add "v$1" type veth peer name "e$1"
    ip link set "v$1" master riftbridge up
    ip link set "e$1" netns "$1"
    ip -n "$1" addr add "$2/24" dev "e$1"
    ip -n "$1" link set "e$1" up
    ip -n "$1" link set lo up
    mkdir "$work/$1"
}

behind_nat() { # name, the machine that is its router
    ip netns add "$1"
    ip -n "$2" link add inside type veth peer name home netns "$1"
    ip -n "$2" addr add 192.168.1.1/24 dev inside
    ip -n "$2" link set inside up
    ip -n "$1" addr add 192.168.1.2/24 dev home
    ip -n "$1" link set home up
    ip -n "$1" link set lo up
    ip -n "$1" route add default via 192.168.1.1
    mkdir "$work/$1"
    ip netns exec "$2" sh -c 'echo 1 >/proc/sys/net/ipv4/ip_forward'
    ip netns exec "$2" nft 'table ip nat { chain out { type nat hook postrouting priority 100; masquerade; }; }'
}

# Tokens are printed only to a terminal.
start() { # machine, host name, options
    (cd "$work/$1" && exec ip netns exec "$1" unshare --uts python3 -c '
import pty, socket, sys
socket.sethostname(sys.argv[1])
pty.spawn([sys.argv[2], "node", "run", *sys.argv[3].split()])' "$2" "$binary" "$3" >node.log 2>&1) &
}

on() { ip netns exec "$1" timeout 15 "$binary" "${@:2}"; }

# Prints the confirmed leader's name, as the worker reports it.
leader() {
    on m9 leader --json 2>/dev/null | python3 -c '
import json, sys
answer = json.load(sys.stdin)["answer"]
print(answer["name"] if answer["confirmed"] else "")' 2>/dev/null
}

wait_for() { # what, seconds, command
    local begin=$(date +%s%N)
    until eval "$3"; do
        if (( $(date +%s%N) - begin > $2 * 1000000000 )); then echo "FAILED  $1"; exit 1; fi
        sleep 0.1
    done
    echo "ok      $1 after $(( ($(date +%s%N) - begin) / 1000000 )) ms"
}

ip link add riftbridge type bridge && ip link set riftbridge up || exit 1
machine m1 10.0.0.1; machine m2 10.0.0.2; machine m3 10.0.0.3; machine router 10.0.0.9
behind_nat m9 router || exit 1
start m1 a "${lines[0]}"
wait_for "the founder prints three tokens" 90 'grep -qs "The tokens are secret" "$work/m1/node.log"'
mapfile -t tokens < <(grep -o 'riftmesh-join-[A-Za-z0-9_-]*' "$work/m1/node.log")
RIFTMESH_JOIN=${tokens[0]} start m2 b "${lines[1]}"
RIFTMESH_JOIN=${tokens[1]} start m3 c "${lines[2]}"
RIFTMESH_JOIN=${tokens[2]} start m9 w "${lines[3]}"
wait_for "there are three voters" 90 'on m1 quorum | grep -q "2 of 3 voters"'
wait_for "the worker has found a relay" 90 'on m1 members --name w | grep -q through'

wait_for "the worker's machine names the leader" 90 '[ -n "$(leader)" ]'
on m9 status; on m9 quorum; on m9 members
wait_for "a job is done" 120 'on m2 job list | grep -q " done "'

old=$(leader)
declare -A place=([a]=m1 [b]=m2 [c]=m3)
ip link set "v${place[$old]}" down
wait_for "a leader other than $old, which is cut off," 60 'new=$(leader); [ -n "$new" ] && [ "$new" != "$old" ]'
on "${place[$old]}" leader
[ $? -eq 2 ] && echo "ok      the isolated voter says that it has no quorum" || { echo "FAILED  it claims a quorum"; exit 1; }
ip link set "v${place[$old]}" up
wait_for "the isolated voter is back" 90 'on "${place[$old]}" quorum >/dev/null'
