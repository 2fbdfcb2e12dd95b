//! The libFuzzer entry point for the parsers. Add failing inputs to `corpus/parsers/`, which `cargo test` replays.

#![no_main]

use libfuzzer_sys::fuzz_target;

mod target;

fuzz_target!(|input: &[u8]| target::run(input));
