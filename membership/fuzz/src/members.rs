//! The libFuzzer entry point for mesh messages. Add failing inputs to `corpus/members/`, where `cargo test` runs them
//! as regression tests.

#![no_main]

use libfuzzer_sys::fuzz_target;

mod target;

fuzz_target!(|input: &[u8]| target::run(input));
