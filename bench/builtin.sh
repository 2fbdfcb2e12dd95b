#!/usr/bin/env bash
# Trains the networks of src/builtin in 101 processor minutes:  bash bench/builtin.sh target/release/riftmesh runs/builtin
# It writes them to the folder `networks` there. Timing decides the order of jobs, so every run gives other weights.
set -euo pipefail
usage="usage: bash bench/builtin.sh BINARY NEW_FOLDER"
binary="${1:?$usage}" runs="${2:?$usage}"
mkdir -p "$runs/networks"

learn() {
    local configuration="$1" minutes="$2" seed="$3" teacher="${4:-}"
    RAYON_NUM_THREADS=1 python3 "$(dirname "$0")/ladder.py" "$binary" --configuration "$configuration" \
        --minutes "$minutes" --seed "$seed" --dir "$runs/$configuration" \
        --up="${teacher:+--from '$runs/networks/$teacher'}"
    cp -r "$runs/$configuration/$configuration-$minutes" "$runs/networks/$configuration"
}

learn hex8_2p 25 3
learn square8_2p 20 1
for board in hex8 square8; do
    learn "${board}_3p" 4 1 "${board}_2p"
    learn "${board}_4p" 4 1 "${board}_2p"
done
learn square19_2p 40 1 square8_2p
