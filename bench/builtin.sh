#!/usr/bin/env bash
# Trains the networks of src/builtin in 267 processor minutes:  bash bench/builtin.sh target/release/riftmesh runs/builtin
# It writes them to the folder `networks` there. Timing decides the order of jobs, so every run gives other weights.
set -euo pipefail
usage="usage: bash bench/builtin.sh BINARY NEW_FOLDER"
binary="${1:?$usage}" runs="${2:?$usage}"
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
