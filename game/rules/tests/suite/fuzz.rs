//! Runs the fuzz target on its corpus and on deterministic mutations of it.
//!
//! `game/rules/fuzz` runs the same function under libFuzzer. Its findings are added to the corpus as regression tests.

#[path = "../../fuzz/src/target.rs"]
mod target;

use std::fs;
use std::panic::catch_unwind;
use std::path::Path;

use crate::mutate::Mutator;

/// Mutations tried; about ten seconds in the development profile.
const MUTATIONS: usize = 100_000;

fn corpus() -> Vec<(String, Vec<u8>)> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus/parsers");
    let mut inputs: Vec<_> = fs::read_dir(&folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .map(|path| (path.display().to_string(), fs::read(&path).unwrap()))
        .collect();
    inputs.sort();
    assert!(inputs.len() >= 40, "the corpus has {} inputs", inputs.len());
    inputs
}

/// Runs one input, and prints it on failure.
fn run(name: &str, input: &[u8]) {
    let outcome = catch_unwind(|| target::run(input));
    let text = String::from_utf8_lossy(input);
    assert!(outcome.is_ok(), "{name}: this input fails:\n{text}");
}

#[test]
fn the_corpus_passes() {
    for (name, input) in corpus() {
        run(&name, &input);
    }
}

/// Looks for parser panics and for accepted text that does not round-trip.
#[test]
fn mutations_of_the_corpus_pass() {
    let inputs: Vec<Vec<u8>> = corpus().into_iter().map(|(_, input)| input).collect();
    let mut mutator = Mutator::new(0x5eed, inputs);
    for number in 0..MUTATIONS {
        run(&format!("mutation {number}"), &mutator.next_input());
    }
}
