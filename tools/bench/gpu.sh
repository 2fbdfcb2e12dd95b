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

# Kernels are compiled on first use, which needs CUDA's run-time compiler and headers. They come with the toolkit or
# with Python packages, and their location differs between machine images. A toolkit's `stubs` are only for linking.
first() { find "$1" -xdev -name "$2" -not -path '*/stubs/*' -print -quit 2>/dev/null || true; }
if [[ -n "${CUDA_PATH:-}" ]]; then
    export LD_LIBRARY_PATH="${LD_LIBRARY_PATH:+$LD_LIBRARY_PATH:}$CUDA_PATH/lib64:$CUDA_PATH/lib"
elif [[ "${devices[0]}" == cuda* ]]; then
    compiler="$(first / libnvrtc.so.13)"
    header="${compiler:+$(first "$(dirname "$(dirname "$compiler")")" cuda_runtime.h)}"
    header="${header:-$(first / cuda_runtime.h)}"
    if [[ -z "$compiler" || -z "$header" ]]; then
        echo "error: found no libnvrtc.so.13 with cuda_runtime.h: set CUDA_PATH," \
            "install the CUDA 13.0 toolkit, or run" \
            "\`pip install nvidia-cuda-{nvrtc,runtime,crt,cccl}'==13.0.*'\`" >&2
        exit 2
    fi
    export LD_LIBRARY_PATH="$(dirname "$compiler")${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}"
    export CUDA_PATH="$(dirname "$(dirname "$header")")"
    echo "compiler $compiler, headers below $CUDA_PATH" >&2
fi
# A device that disagrees with the reference sets the exit status, but the remaining devices are still measured.
status=0
for device in "${devices[@]}"; do
    "$here/riftmesh" measure --device "$device" --out "${OUT:-.}/${device//:/-}.json" "$@" || status=$?
done
exit "$status"
