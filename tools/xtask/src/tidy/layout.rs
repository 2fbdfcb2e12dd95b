//! Checks the entries at the repository root, and that no file contains a machine-specific path.

use std::collections::BTreeSet;

use super::Finding;
use super::tree::SourceTree;

/// The only entries allowed at the root.
const ROOT: &[&str] = &[
    ".cargo",
    ".ci",
    ".gitattributes",
    ".github",
    ".gitignore",
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "Cargo.lock",
    "Cargo.toml",
    "LICENSE-APACHE",
    "LICENSE-MIT",
    "README.md",
    "clippy.toml",
    "cluster",
    "deny.toml",
    "deploy",
    "docs",
    "examples",
    "game",
    "jepsen",
    "membership",
    "python",
    "raft",
    "rustfmt.toml",
    "src",
    "storage",
    "tests",
    "tools",
];

/// Prefixes of home directories.
const MACHINE: &[&str] = &["/home/", "/root/", "/Users/", "C:\\Users\\"];

pub fn root_entries(tree: &SourceTree) -> Vec<Finding> {
    let paths = tree.files.iter().map(|file| &file.path);
    let mut entries: BTreeSet<_> = paths.filter_map(|path| path.split('/').next()).collect();
    entries.retain(|entry| !ROOT.contains(entry));
    let message = "does not belong at the root: decisions go to docs/adr, history to CHANGELOG.md, code to a crate";
    let error = |entry| Finding::error(entry, 0, message);
    entries.into_iter().map(error).collect()
}

pub fn machine_paths(tree: &SourceTree) -> Vec<Finding> {
    let rule = |line: &str| {
        let path = MACHINE.iter().find(|path| names_machine(line, path))?;
        Some(format!(
            "`{path}` is a path of one machine; make it relative, or an argument"
        ))
    };
    // Skip this file, which lists the prefixes.
    let files = tree.files.iter();
    let others = files.filter(|file| file.path != "tools/xtask/src/tidy/layout.rs");
    others.flat_map(|file| file.check_lines(rule)).collect()
}

/// True if `path` starts a path in `line`, rather than being part of a longer path or a URL.
fn names_machine(line: &str, path: &str) -> bool {
    line.match_indices(path).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        !before.is_some_and(|c| c.is_alphanumeric() || "._-/}".contains(c))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stray_file_at_the_root_is_found() {
        let tree = SourceTree::of(&[("PLAN.md", ""), ("src/lib.rs", ""), ("notes/a.md", "")]);
        let found: Vec<_> = root_entries(&tree).into_iter().map(|f| f.path).collect();
        assert_eq!(found, ["PLAN.md", "notes"]);
    }

    /// URLs and relative paths are not reported.
    #[test]
    fn a_machine_path_is_found() {
        let text = "see https://example.org/home/x\nlet a = \"/home/ann/x\";\n./home/x";
        let findings = machine_paths(&SourceTree::of(&[("docs/a.md", text)]));
        assert_eq!(findings.iter().map(|f| f.line).collect::<Vec<_>>(), [2]);
    }
}
