//! Lints specific to this repository. Each rule is a pure function from the source tree to findings, so that a test can
//! show that it fires.

mod banned;
mod count;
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

/// Errors fail the check. Warnings are only counted, or printed on request.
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

/// Checks the tree at `root`, and prints its errors and its counts of lines.
pub fn run(root: &Path, lists_warnings: bool) -> anyhow::Result<()> {
    let tree = SourceTree::read(root)?;
    let mut findings: Vec<_> = RULES.iter().flat_map(|rule| rule(&tree)).collect();
    findings.sort_by(|a, b| {
        (a.severity, &a.path, a.line, &a.message).cmp(&(b.severity, &b.path, b.line, &b.message))
    });
    let (errors, warnings): (Vec<_>, Vec<_>) = findings
        .iter()
        .partition(|finding| finding.severity == Severity::Error);
    if lists_warnings {
        warnings.iter().for_each(|warning| eprintln!("{warning}"));
    } else {
        eprintln!(
            "tidy: {} files and functions are longer than they should be; --warnings lists them",
            warnings.len()
        );
    }
    errors.iter().for_each(|error| eprintln!("{error}"));
    eprintln!(
        "tidy: {} lines of Rust, of which {} are product code without comments and blanks",
        count::all_lines(&tree),
        count::product_lines(&tree)
    );
    anyhow::ensure!(errors.is_empty(), "tidy found {} errors", errors.len());
    eprintln!("tidy: {} files are in order", tree.files.len());
    Ok(())
}
