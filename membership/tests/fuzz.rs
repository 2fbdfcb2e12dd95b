//! Runs the mesh fuzz target on the saved corpus and on seeded random inputs.
//!
//! `membership/fuzz` runs the same target under libFuzzer. Its findings are added to the corpus as regression tests.

#![expect(
    clippy::expect_used,
    reason = "test code: a failed step is a failed test"
)]

#[path = "../fuzz/src/target.rs"]
mod target;

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const COUNT: u64 = 2_000;
const BYTES_MAX: usize = 300;

/// Runs one input, and prints it if the target panics.
fn run(name: &str, input: &[u8]) {
    let outcome = catch_unwind(AssertUnwindSafe(|| target::run(input)));
    assert!(outcome.is_ok(), "{name}: this input fails:\n{input:?}");
}

#[test]
fn corpus_inputs_pass() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus/members");
    for entry in fs::read_dir(&folder).unwrap() {
        let path = entry.unwrap().path();
        run(&path.display().to_string(), &fs::read(&path).unwrap());
    }
}

/// A faulty member can neither crash healthy members nor separate them permanently.
#[test]
fn members_survive_mutated_messages() {
    for seed in 0..COUNT {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut input = vec![0; rng.random_range(1..BYTES_MAX)];
        rng.fill(&mut input[..]);
        run(&format!("seed {seed}"), &input);
    }
}
