//! Lints specific to this repository. Each rule is a pure function from the source tree to findings, so that a test can
//! show that it fires.

mod banned;
mod folders;
mod graph;
mod layout;
mod links;
mod names;
mod size;
mod tokens;
mod tree;

use std::fmt;
use std::path::Path;

use tree::SourceTree;

/// Errors fail the check. Warnings are only printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    Warning,
    Error,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Finding {
    severity: Severity,
    path: String,
    /// The 1-based line number, or 0 for the whole file.
    line: usize,
    /// The problem and its fix.
    message: String,
}

impl Finding {
    fn error(path: &str, line: usize, message: impl Into<String>) -> Self {
        Self {
            severity: Severity::Error,
            path: path.to_owned(),
            line,
            message: message.into(),
        }
    }

    fn warning(path: &str, line: usize, message: impl Into<String>) -> Self {
        Self {
            severity: Severity::Warning,
            ..Self::error(path, line, message)
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let severity = match self.severity {
            Severity::Warning => "warning",
            Severity::Error => "error",
        };
        match self.line {
            0 => write!(f, "{severity}: {}: {}", self.path, self.message),
            line => write!(f, "{severity}: {}:{line}: {}", self.path, self.message),
        }
    }
}

type Rule = fn(&SourceTree) -> Vec<Finding>;

const RULES: &[Rule] = &[
    graph::crate_edges,
    graph::pure_crates,
    folders::module_layers,
    size::file_length,
    size::function_length,
    size::comment_width,
    banned::banned_code,
    banned::banned_text,
    names::unique_public_types,
    layout::root_entries,
    layout::machine_paths,
    links::markdown_links,
];

/// Checks the tree at `root`, printing every finding.
pub fn run(root: &Path) -> anyhow::Result<()> {
    let tree = SourceTree::read(root)?;
    let mut findings: Vec<_> = RULES.iter().flat_map(|rule| rule(&tree)).collect();
    findings.sort_by(|a, b| {
        (a.severity, &a.path, a.line, &a.message).cmp(&(b.severity, &b.path, b.line, &b.message))
    });
    for finding in &findings {
        eprintln!("{finding}");
    }
    let errors = findings
        .iter()
        .filter(|finding| finding.severity == Severity::Error)
        .count();
    if errors > 0 {
        anyhow::bail!("tidy found {errors} errors");
    }
    eprintln!("tidy: {} files are in order", tree.files.len());
    Ok(())
}
