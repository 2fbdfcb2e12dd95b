#!/usr/bin/env bash
# Benchmarks this machine with the `riftmesh` binary next to this script: agreement with the reference, evaluation, training
# and self-play. `cargo xtask gpu` packs the binary and the script.
#     gpu.sh [DEVICE [OPTIONS OF riftmesh measure]]      default: cuda:0, then cuda:0 in mixed precision
# Prints a table per device and writes it as JSON to $OUT (default: the current directory).
set -euo pipefail
here="$(cd "$(dirname "$0")" && pwd)"
devices=("${1:-cuda:0}")
[[ $# -gt 0 ]] || devices+=(cuda:0:bf16)
shift || true

# A device that disagrees with the reference sets the exit status, but the remaining devices are still measured.
status=0
for device in "${devices[@]}"; do
    "$here/riftmesh" measure --device "$device" --out "${OUT:-.}/${device//:/-}.json" "$@" || status=$?
done
exit "$status"
