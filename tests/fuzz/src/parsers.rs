//! The libFuzzer entry point. `RIFTMESH_FUZZ` names the target. Add failing inputs to its folder in `corpus`, which
//! `cargo test` replays.

#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;

mod targets;

static TARGET: LazyLock<targets::FuzzTarget> = LazyLock::new(|| {
    let wanted = std::env::var("RIFTMESH_FUZZ").unwrap_or_default();
    let found = targets::ALL.into_iter().find(|(name, _)| *name == wanted);
    found.expect("RIFTMESH_FUZZ names a folder of the corpus").1
});

fuzz_target!(|input: &[u8]| TARGET(input));
