//! Reads the repository's files once for all rules.

use std::path::Path;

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
        let listing = [
            "ls-files",
            "-z",
            "--cached",
            "--others",
            "--exclude-standard",
        ];
        let paths = shell::capture(root, "git", &listing)?;
        let mut files = Vec::new();
        for path in paths.split('\0').filter(|path| !path.is_empty()) {
            // Skip files that are deleted but still in the index.
            let Ok(bytes) = std::fs::read(root.join(path)) else {
                continue;
            };
            files.push((
                path.to_owned(),
                String::from_utf8(bytes).unwrap_or_default(),
            ));
        }
        Self::new(files).map_err(anyhow::Error::msg)
    }

    /// Builds a tree from `(path, text)` pairs.
    pub fn new(files: Vec<(String, String)>) -> Result<Self, String> {
        let mut files = files
            .into_iter()
            .map(|(path, text)| {
                let tokens = if path.ends_with(".rs") {
                    tokens(&text).map_err(|error| format!("{path}: {error}"))?
                } else {
                    Vec::new()
                };
                Ok(SourceFile { path, text, tokens })
            })
            .collect::<Result<Vec<_>, String>>()?;
        files.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(Self { files })
    }

    pub fn rust(&self) -> impl Iterator<Item = &SourceFile> {
        self.files.iter().filter(|file| file.is_rust())
    }

    /// True if `path` is a file or a folder of the tree.
    pub fn has(&self, path: &str) -> bool {
        let folder = format!("{path}/");
        path.is_empty()
            || self
                .files
                .iter()
                .any(|file| file.path == path || file.path.starts_with(&folder))
    }
}

#[cfg(test)]
impl SourceTree {
    /// A tree of literal files, for the tests of the rules.
    pub fn of(files: &[(&str, &str)]) -> Self {
        let owned = |(path, text): &(&str, &str)| ((*path).to_owned(), (*text).to_owned());
        Self::new(files.iter().map(owned).collect()).expect("the test's files are Rust")
    }
}
