#!/usr/bin/env bash
# Trains the networks of src/builtin in 267 processor minutes:  bash bench/builtin.sh target/release/riftmesh runs/builtin
# It writes them to the folder `networks` there. Timing decides the order of jobs, so every run gives other weights.
# Without a folder, it measures the binary's networks at the budget of level 8, in about 7 processor minutes.
set -euo pipefail
binary="${1:?usage: bash bench/builtin.sh BINARY [NEW_FOLDER]}" runs="${2:-}"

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

# Takes a configuration, the network to start from or nothing, and the minutes at which a network is kept.
learn() {
    local configuration="$1" teacher="$2" last="${*: -1}"
    RAYON_NUM_THREADS=1 python3 "$(dirname "$0")/ladder.py" "$binary" --configuration "$configuration" \
        --minutes "${@:3}" --dir "$runs/$configuration" --up="${teacher:+--from '$runs/$teacher'}"
    cp -r "$runs/$configuration/$configuration-$last" "$runs/networks/$configuration"
}

learn hex8_2p "" 10
learn hex8_3p networks/hex8_2p 15
learn hex8_4p networks/hex8_3p 10
learn square8_2p "" 40 100
learn square8_3p square8_2p/square8_2p-40 6
learn square8_4p networks/square8_3p 6
learn square19_2p "" 60
learn hexagonal_2p "" 60
