//! Pins every constant of the state machine, because builds with different values would silently diverge.
//!
//! Changing a value needs a new level, and the old value must stay for earlier entries.

use std::fs;
use std::path::{Path, PathBuf};

use crate::common::assert_recorded;

/// Returns all sources below a folder, in the order of their paths.
fn sources(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    let below = paths.into_iter().flat_map(|path| {
        if path.is_dir() {
            sources(&path)
        } else {
            vec![path]
        }
    });
    below.collect()
}

/// Extracts the constants of a source file as `NAME: TYPE = VALUE;`.
fn constants(source: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut lines = source.lines();
    while let Some(line) = lines.next() {
        let Some((before, constant)) = line.split_once("const ") else {
            continue;
        };
        let is_item = ["", "pub ", "pub(crate) "].contains(&before);
        if !is_item || !constant.starts_with(|first: char| first.is_ascii_uppercase()) {
            continue;
        }
        let mut text = constant.to_owned();
        while !text.ends_with(';') {
            text += lines.next().unwrap().trim();
        }
        found.push(text);
    }
    found
}

/// Returns the names in the list of tables as two constants: the first `base`, and the optional sections.
fn sections(state: &str, base: usize) -> [String; 2] {
    let entries = state
        .lines()
        .filter_map(|line| line.trim().split_once(" => "));
    let names = entries
        .map(|(name, _)| name)
        .filter(|name| name.starts_with('"'));
    let names: Vec<_> = names.collect();
    let (always, optional) = names.split_at(base);
    let list =
        |names: &[&str], comma| format!("[&str; {}] = [{},];", names.len(), names.join(comma));
    [
        format!("SECTIONS: {}", list(always, ",")),
        format!("OPTIONAL_SECTIONS: {}", list(optional, ", ")),
    ]
}

/// Run with `RIFTMESH_BLESS=1` after adding a constant.
#[test]
fn constants_keep_their_values() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let sources = sources(&root.join("src")).into_iter();
    let sources: Vec<String> = sources
        // Only the leader runs this rule, outside the log.
        .filter(|path| !path.ends_with("expiry.rs") && !path.ends_with("expiry_tests.rs"))
        .map(|path| fs::read_to_string(path).unwrap())
        .collect();
    let limits = fs::read_to_string(root.join("../base/src/limits.rs")).unwrap();
    let mut limits = constants(&limits);
    limits.retain(|limit| {
        let (name, _) = limit.split_once(':').unwrap();
        sources.iter().any(|source| source.contains(name))
    });
    let own = sources.iter().flat_map(|source| constants(source));
    let mut text = own.chain(limits).collect::<Vec<_>>();
    let base = text
        .iter()
        .position(|constant| constant.starts_with("BASE_SECTIONS:"));
    let base = text
        .remove(base.unwrap())
        .replace(|c: char| !c.is_ascii_digit(), "");
    let state = fs::read_to_string(root.join("src/state.rs")).unwrap();
    text.extend(sections(&state, base.parse().unwrap()));
    text.sort();
    let text = text.join("\n") + "\n";
    assert_recorded("constants.golden", &text);
}
