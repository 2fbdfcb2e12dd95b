//! Reads the repository's files once for all rules.

use std::path::Path;

use super::Finding;
use super::tokens::{SourceToken, tokens};
use crate::shell;

pub struct SourceFile {
    /// Relative to the root, with `/`.
    pub path: String,
    /// The contents, or empty if the file is not UTF-8.
    pub text: String,
    /// Tokens of a Rust file, empty for others.
    pub tokens: Vec<SourceToken>,
}

impl SourceFile {
    fn new(path: &str, text: String) -> anyhow::Result<Self> {
        let source = if path.ends_with(".rs") { &text } else { "" };
        let tokens = tokens(source).map_err(|error| anyhow::anyhow!("{path}: {error}"))?;
        let path = path.to_owned();
        Ok(Self { path, text, tokens })
    }

    /// Returns an error for each line about which `rule` complains.
    pub(super) fn check_lines(
        &self,
        rule: impl Fn(&str) -> Option<String>,
    ) -> impl Iterator<Item = Finding> {
        let lines = (1..).zip(self.text.lines());
        lines
            .filter_map(move |(number, line)| Some(Finding::error(&self.path, number, rule(line)?)))
    }

    pub fn is_rust(&self) -> bool {
        self.path.ends_with(".rs")
    }

    /// True if the path marks test code: `tests.rs`, `*_tests.rs`, a conformance `suite.rs` or `*_suite.rs`, or a file
    /// in a crate's `tests` folder.
    pub fn is_test(&self) -> bool {
        let name = self.path.rsplit('/').next().unwrap_or_default();
        let stem = name.trim_end_matches(".rs");
        let named = |kind: &str| stem == kind || stem.ends_with(&format!("_{kind}"));
        named("tests") || named("suite") || self.path.contains("/tests/")
    }
}

/// Every file that is tracked, or would be by `git add`.
pub struct SourceTree {
    /// Sorted by path.
    pub files: Vec<SourceFile>,
}

impl SourceTree {
    pub fn read(root: &Path) -> anyhow::Result<Self> {
        let listing = "ls-files -z --cached --others --exclude-standard";
        let paths = shell::output(root, "git", listing)?;
        let mut files = Vec::new();
        for path in paths.split('\0').filter(|path| !path.is_empty()) {
            // Skip files that are deleted but still in the index.
            if let Ok(bytes) = std::fs::read(root.join(path)) {
                let text = String::from_utf8(bytes).unwrap_or_default();
                files.push(SourceFile::new(path, text)?);
            }
        }
        Ok(Self::new(files))
    }

    fn new(mut files: Vec<SourceFile>) -> Self {
        files.sort_by(|a, b| a.path.cmp(&b.path));
        Self { files }
    }

    pub fn rust(&self) -> impl Iterator<Item = &SourceFile> {
        self.files.iter().filter(|file| file.is_rust())
    }

    /// True if `path` is a file or a folder of the tree.
    pub fn has(&self, path: &str) -> bool {
        let folder = format!("{path}/");
        let is_it = |file: &SourceFile| file.path == path || file.path.starts_with(&folder);
        path.is_empty() || self.files.iter().any(is_it)
    }
}

#[cfg(test)]
impl SourceTree {
    /// A tree of literal files, for the tests of the rules.
    pub fn of(files: &[(&str, &str)]) -> Self {
        let file = |&(path, text): &(&str, &str)| SourceFile::new(path, text.to_owned()).unwrap();
        Self::new(files.iter().map(file).collect())
    }
}
