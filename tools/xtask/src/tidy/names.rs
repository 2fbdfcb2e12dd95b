//! Checks that public type names are unique across the workspace.

use std::collections::BTreeMap;

use super::Finding;
use super::tokens::SourceToken;
use super::tree::SourceTree;

/// Reports public structs, enums, traits, unions and aliases that share a name, at the later path.
pub fn unique_public_types(tree: &SourceTree) -> Vec<Finding> {
    let mut first: BTreeMap<&str, (&str, usize)> = BTreeMap::new();
    let mut findings = Vec::new();
    let files = tree.rust().filter(|file| !file.is_test());
    for file in files.filter(|file| is_product(&file.path)) {
        for (name, line) in public_types(&file.tokens) {
            match first.get(name) {
                Some((path, at)) => {
                    let message = format!(
                        "`{name}` is also the name of a public type at {path}:{at}; rename one of them"
                    );
                    findings.push(Finding::error(&file.path, line, message));
                }
                None => {
                    first.insert(name, (&file.path, line));
                }
            }
        }
    }
    findings
}

/// True for the sources of libraries and binaries, as opposed to integration tests, examples and benches.
fn is_product(path: &str) -> bool {
    path.starts_with("src/") || path.contains("/src/")
}

/// Returns the name and the line of every `pub` type. `pub(crate)` types are ignored.
fn public_types(tokens: &[SourceToken]) -> impl Iterator<Item = (&str, usize)> {
    tokens
        .array_windows()
        .filter_map(|[public, keyword, name]| {
            let keywords = ["struct", "enum", "trait", "union", "type"];
            let is_type = public.text == "pub" && keywords.contains(&keyword.text.as_str());
            // `pub struct $name` in a macro has no name yet.
            (is_type && name.text != "$").then_some((name.text.as_str(), name.line))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The same public name in two crates is refused; private, test and macro names are not.
    #[test]
    fn a_second_definition_is_found() {
        let tree = SourceTree::of(&[
            (
                "cluster/base/src/a.rs",
                "pub struct NodeView;\nmacro_rules! m { () => { pub struct $name; } }",
            ),
            (
                "raft/src/b.rs",
                "\npub enum NodeView {}\npub(crate) struct Other;\nstruct Mine;",
            ),
            (
                "raft/src/c.rs",
                "#[cfg(test)]\nmod tests { pub struct NodeView; }\npub(crate) struct Other;",
            ),
            ("raft/examples/d.rs", "pub struct NodeView;"),
        ]);
        let findings = unique_public_types(&tree);
        assert_eq!(findings.len(), 1, "{findings:?}");
        assert_eq!(
            (findings[0].path.as_str(), findings[0].line),
            ("raft/src/b.rs", 2)
        );
        assert!(findings[0].message.contains("cluster/base/src/a.rs:1"));
    }
}
