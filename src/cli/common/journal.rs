//! The journal that local runs write for `riftmesh report`: one JSON line per training report or match, stored next to
//! the results.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::Path;

use anyhow::Context;
use riftmesh_base::{JobId, Seed};
use serde::{Deserialize, Serialize};

use crate::cli::common::files::{append_lines, make_folder, open_lines};

pub const JOURNAL: &str = "journal.ndjson";

const JOURNAL_BYTES_MAX: u64 = 64 << 20;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "entry", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Entry {
    /// Mean losses since the previous line.
    Training {
        configuration: String,
        /// The training run's seed, as in the resulting manifest. Missing in older journals.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        run: Option<Seed>,
        /// The number of optimiser steps since the network was initialized.
        step: u64,
        losses: BTreeMap<String, f64>,
    },
    Match {
        configuration: String,
        /// Identifies the games, so that a replayed match can be deduplicated. Missing in older journals.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        job: Option<JobId>,
        /// The player whose wins are counted.
        player: String,
        opponent: String,
        wins: u32,
        losses: u32,
        /// The openings, by the games won of each. Missing in older journals.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        openings: Vec<u32>,
    },
}

pub struct Journal(File);

impl Journal {
    pub fn open(folder: &Path) -> anyhow::Result<Self> {
        make_folder(folder)?;
        let path = folder.join(JOURNAL);
        let file = open_lines(&path);
        file.map(Self).with_context(|| path.display().to_string())
    }

    /// Appends an entry on a new line, even if the previous line is incomplete.
    pub fn add(&mut self, entry: &Entry) -> anyhow::Result<()> {
        append_lines(&self.0, &(serde_json::to_string(entry)? + "\n")).context(JOURNAL)
    }
}

/// Reads a journal. A line that is torn or was written by a newer build gives an error message. An unterminated last
/// line is ignored, because it is torn or still being written.
pub fn read(path: &Path) -> anyhow::Result<Vec<Result<Entry, String>>> {
    let context = || path.display().to_string();
    let length = fs::metadata(path).with_context(context)?.len();
    anyhow::ensure!(
        length <= JOURNAL_BYTES_MAX,
        "{} has {length} bytes, more than any journal",
        path.display()
    );
    let bytes = fs::read(path).with_context(context)?;
    let end = bytes.iter().rposition(|byte| *byte == b'\n').unwrap_or(0);
    // Split bytes rather than text, because a line may be torn inside a UTF-8 character.
    let lines = bytes[..end].split(|byte| *byte == b'\n').zip(1_usize..);
    // Earlier releases left an empty line after a write that failed before its first byte.
    let entries = lines
        .filter(|(line, _)| !line.is_empty())
        .map(|(line, number)| {
            serde_json::from_slice(line).map_err(|error| format!("line {number}: {error}"))
        });
    Ok(entries.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(step: u64) -> Entry {
        Entry::Training {
            configuration: "hex8_2p".to_owned(),
            run: Some(Seed(step)),
            step,
            losses: BTreeMap::new(),
        }
    }

    /// A line torn by a full disk, even inside a character, does not affect later lines.
    #[test]
    fn torn_line_does_not_affect_later_entries() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(JOURNAL);
        let mut journal = Journal::open(folder.path()).unwrap();
        journal.add(&entry(1)).unwrap();
        let torn = [&fs::read(&path).unwrap()[..], b"{\"entry\":\"match\xc3"].concat();
        fs::write(&path, torn).unwrap();
        assert_eq!(read(&path).unwrap(), [Ok(entry(1))]);
        let mut journal = Journal::open(folder.path()).unwrap();
        journal.add(&entry(2)).unwrap();
        journal.add(&entry(3)).unwrap();
        let mut lines = read(&path).unwrap();
        let problem = lines.remove(1).unwrap_err();
        assert_eq!(lines, [1, 2, 3].map(|step| Ok(entry(step))));
        assert!(problem.starts_with("line 2: "), "{problem}");
    }

    /// Older builds wrote no `run` and `job` fields.
    #[test]
    fn older_journals_are_read() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(JOURNAL);
        let lines = r#"{"entry":"training","configuration":"hex8_2p","step":20,"losses":{"policy":3.5}}
{"entry":"match","configuration":"hex8_2p","player":"heuristic","opponent":"random","wins":9,"losses":1}
"#;
        fs::write(&path, lines).unwrap();
        std::assert_matches!(read(&path).unwrap()[..], [Ok(_), Ok(_)]);
        fs::write(&path, "").unwrap();
        assert!(read(&path).unwrap().is_empty());
    }
}
