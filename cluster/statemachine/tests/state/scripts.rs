//! Runs the scripts in `tests/data` and compares their output with the recorded output.
//!
//! `RIFTMESH_BLESS=1` rewrites the output; review the diff. Scripts without `upgrade 8` also pin the stored sentences
//! of level 7, which must never change.

use std::fs;

use riftmesh_statemachine::State;
use riftmesh_statemachine::script::Script;

use crate::common::{assert_recorded, data_file};

/// The indentation that marks output lines. All other lines are input.
const OUTPUT_INDENT: &str = "    ";

/// Runs a script, checking the invariants and a snapshot round trip after each line.
fn run_script(name: &str, text: &str) -> String {
    let mut script = Script::new();
    let mut output = String::new();
    for line in text.lines().filter(|line| !line.starts_with(OUTPUT_INDENT)) {
        output += line;
        output += "\n";
        let answers = script.line(line).unwrap_or_else(|e| panic!("{name}: {e}"));
        for answer in answers {
            output += &format!("{OUTPUT_INDENT}{answer}\n");
        }
        let state = script.state();
        assert_eq!(state.validate(), Ok(()), "{name}: after `{line}`");
        assert_eq!(
            State::restore(&state.snapshot()).as_ref(),
            Ok(state),
            "{name}: after `{line}`"
        );
    }
    output
}

#[test]
fn scripts_give_the_recorded_output() {
    let mut scripts = 0;
    for file in fs::read_dir(data_file("")).unwrap() {
        let path = file.unwrap().path();
        if path.extension().is_none_or(|extension| extension != "txt") {
            continue;
        }
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        let recorded = fs::read_to_string(&path).unwrap();
        assert_recorded(&name, &run_script(&name, &recorded));
        scripts += 1;
    }
    assert!(scripts >= 32, "only {scripts} scripts found");
}
