#!/usr/bin/env bash
# Trains the networks of src/builtin in 267 minutes of one core:  bash tools/bench/builtin.sh target/release/riftmesh runs/builtin
# It writes them to the folder `networks` there. Timing decides the order of jobs, so every run gives other weights.
# Without a folder, it measures the binary's networks at the budget of level 8, in about 7 processor minutes.
set -euo pipefail
binary="${1:?usage: bash tools/bench/builtin.sh BINARY [NEW_FOLDER]}" runs="${2:-}"

if [[ -z "$runs" ]]; then
    for configuration in {square8,hex8,square19,hexagonal}_{2,3,4}p; do
        case "$configuration" in
        *8_2p) games=100 ;;
        *8_*) games=60 ;;
        *) games=12 ;;
        esac
        for opponent in two-turn racer wall-builder; do
            "$binary" match "$configuration" builtin@64 "$opponent" --games "$games" --seed 11 --device cpu
        done
    done
    exit
fi
mkdir -p "$runs/networks"

# Takes a configuration, the network to start from or nothing, and the minutes to learn. A second call learns on.
learn() {
    RAYON_NUM_THREADS=1 "$binary" up --voters 1 --slots 1 --configuration "$1" --dir "$runs/$1" --port 7900 \
        ${2:+--from "$runs/networks/$2"} &
    sleep "$3m"
    rm -rf "${runs:?}/networks/$1"
    "$binary" model export latest --out "$runs/networks/$1" --addr 127.0.0.1:7900
    kill $! && wait
}

learn hex8_2p "" 10
learn hex8_3p hex8_2p 15
learn hex8_4p hex8_3p 10
learn square8_2p "" 40
learn square8_3p square8_2p 6
learn square8_4p square8_3p 6
learn square8_2p "" 60
learn square19_2p "" 60
learn hexagonal_2p "" 60
