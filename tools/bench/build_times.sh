#!/usr/bin/env bash
# Times a release build of a fresh clone, and a rebuild after one help text has changed. Downloads are not timed.
# Usage: tools/bench/build_times.sh NEW_FOLDER
set -euo pipefail
clone="${1:?name a folder for the clone}"
git clone --quiet "$(dirname "$0")/../.." "$clone"
cd "$clone"
unset CARGO_TARGET_DIR
cargo fetch --quiet --locked --target host-tuple

timed() {
    SECONDS=0
    cargo run --quiet --locked --release -- up --help >help.txt
    echo "$1: $SECONDS s"
}

timed "first build"
sed -i '0,/^    \/\/\/ /s//&Changed: /' src/cli/up.rs
timed "after a change of one help text"
grep -q 'Changed: ' help.txt
