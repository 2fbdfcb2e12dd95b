//! Runs the targets of `tests/fuzz` on their corpus, and on seeded mutations of it.

#[path = "../../game/rules/tests/suite/mutate.rs"]
mod mutate;
#[path = "../fuzz/src/targets.rs"]
mod targets;

use std::fs;
use std::panic::catch_unwind;
use std::path::Path;

const MUTATIONS: usize = 200;

#[test]
fn parsers_survive_their_corpus_and_its_mutations() {
    for (name, target) in targets::ALL {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fuzz/corpus");
        let files = fs::read_dir(folder.join(name)).unwrap();
        let mut corpus: Vec<_> = files
            .map(|file| fs::read(file.unwrap().path()).unwrap())
            .collect();
        assert!(!corpus.is_empty(), "{name}");
        corpus.sort();
        let mut mutator = mutate::Mutator::new(1, corpus.clone());
        let mutations = std::iter::repeat_with(|| mutator.next_input()).take(MUTATIONS);
        for input in corpus.into_iter().chain(mutations) {
            let outcome = catch_unwind(|| target(&input));
            assert!(outcome.is_ok(), "{name}: {}", input.escape_ascii());
        }
    }
}
