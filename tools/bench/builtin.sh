#!/usr/bin/env bash
# Trains the binary's built-in networks on, each on one core, and writes them to the folder `networks` of a new folder:
#     bash tools/bench/builtin.sh target/release/riftmesh runs/builtin MINUTES CONFIGURATION...
# Timing decides the order of jobs, so every run gives other weights. Copy those that win a match to src/builtin.
# Without a folder, it measures the binary's networks at the budget of level 8.
set -euo pipefail
binary="${1:?usage: bash tools/bench/builtin.sh BINARY [NEW_FOLDER MINUTES CONFIGURATION...]}" runs="${2:-}"

if [[ -z "$runs" ]]; then
    for configuration in {square8,hex8,square19,hexagonal}_{2,3,4}p; do
        case "$configuration" in
        *8_2p) games=100 ;;
        *8_*) games=60 ;;
        *) games=12 ;;
        esac
        for opponent in two-turn racer wall-builder; do
            "$binary" match "$configuration" builtin@128 "$opponent" --games "$games" --seed 11 --device cpu
        done
    done
    exit
fi
minutes="${3:?give the minutes to train}"

# Takes a configuration and a port.
learn() {
    RAYON_NUM_THREADS=1 "$binary" up --voters 1 --slots 1 --configuration "$1" --from builtin --batch 128 \
        --dir "$runs/$1" --port "$2" >"$runs/$1.log" 2>&1 &
    sleep 5
    # Tactics make a row so costly that it pays to draw it more often. The match at the end replaces the verdicts.
    for setting in tactics=quick row-percent=25 draws=10 window=150000 training-rows=8000 verdict-rows=1000000000; do
        "$binary" learn set all "${setting%=*}" "${setting#*=}" --addr "127.0.0.1:$2"
    done
    sleep "${minutes}m"
    "$binary" model export latest --out "$runs/$1-latest" --addr "127.0.0.1:$2"
    "$binary" data pull "$1" --out "$runs/$1-games" --addr "127.0.0.1:$2"
    kill $! && wait
    RAYON_NUM_THREADS=1 "$binary" train "$runs/$1-games" --parent "$runs/$1-latest" --steps 4000 --out "$runs/networks/$1"
    "$binary" match "$1" "$runs/networks/$1@16" builtin@16 --games 180 --device cpu
}

mkdir -p "$runs/networks"
port=7900
for configuration in "${@:4}"; do
    learn "$configuration" "$port" &
    port=$((port + 10))
done
wait
