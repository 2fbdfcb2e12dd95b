//! Checks the dependencies between workspace crates, and that pure crates depend on nothing that does I/O.

use super::Finding;
use super::tokens::{find, pattern};
use super::tree::SourceTree;

/// Each member's folder without its group, and the members that it may depend on. A new edge needs an ADR.
const EDGES: &[(&str, &str)] = &[
    ("base", ""),
    ("userio", "base"),
    ("rules", "base"),
    ("rules/fuzz", "rules"),
    ("search", "base rules"),
    ("learning", "base userio rules search"),
    ("play", "base rules search learning"),
    ("site", "base rules search learning play"),
    ("statemachine", "base"),
    ("storage", "base"),
    ("transport", "base userio"),
    ("membership", "base userio transport"),
    ("membership/fuzz", "base membership"),
    ("raft", "base statemachine storage transport"),
    ("tasks", "base userio"),
    // Every client program compiles these.
    ("api", "base userio statemachine"),
    ("httpd", "api base userio statemachine transport"),
    // The cluster alone: it must not know the game.
    (
        "node",
        "api httpd base userio statemachine storage transport membership raft tasks",
    ),
    (
        "selfplay",
        "api httpd node base userio rules search learning play statemachine transport raft",
    ),
    (
        "",
        "api httpd node selfplay base userio rules search learning statemachine storage transport membership raft \
         tasks",
    ),
    // A black-box test, which may share only the basic types.
    ("jepsen", "base"),
    // Uses jepsen's faulty disk to test the log.
    (
        "tests",
        "jepsen base statemachine storage transport membership raft",
    ),
    (
        "tests/fuzz",
        "api base learning node statemachine tasks userio",
    ),
    (
        "bench",
        "api base httpd learning node raft rules statemachine storage transport",
    ),
    ("xtask", ""),
];

/// Crates that take time, randomness and I/O as arguments.
const PURE: &[&str] = &["base", "rules", "search", "play", "site", "statemachine"];
/// Pure modules inside crates that also do I/O.
const PURE_MODULES: &[&str] = &["membership/src/agent/"];
/// Dependencies that bring in a runtime, networking, disk access or a device.
const IMPURE: &[&str] = &[
    "tokio",
    "quinn",
    "sled",
    "openraft",
    "openraft-rt",
    "foca",
    "burn",
    "cubecl",
    "axum",
    "ureq",
    "rustls",
    "rustix",
    "sysinfo",
];

/// The one exception: `base::time` reads the operating system's clocks for everybody.
const CLOCK_READER: (&str, &str) = ("base", "rustix");

const GROUPS: [&str; 3] = ["cluster/", "game/", "tools/"];
const PREFIX: &str = "riftmesh-";

/// Reports dependencies between members that are not in [`EDGES`].
pub fn crate_edges(tree: &SourceTree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (manifest, folder, dependency) in dependencies(tree) {
        let Some(to) = dependency.strip_prefix(PREFIX) else {
            continue;
        };
        // A crate may depend on itself to enable its own features in tests.
        if to == folder {
            continue;
        }
        let message = match EDGES.iter().find(|(from, _)| *from == folder) {
            Some((_, allowed)) if allowed.split(' ').any(|name| name == to) => continue,
            Some((_, allowed)) => format!(
                "`{folder}` may not depend on `{to}` (only on: {}); imports go one way, see ARCHITECTURE.md",
                allowed.replace(' ', ", ")
            ),
            None => format!(
                "`{folder}` is not in the allowed crate graph; add it to tools/xtask/src/tidy/graph.rs"
            ),
        };
        findings.push(Finding::error(manifest, 0, message));
    }
    findings
}

/// Reports uses of [`IMPURE`] dependencies in pure crates and modules.
pub fn pure_crates(tree: &SourceTree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (manifest, folder, name) in dependencies(tree) {
        if PURE.contains(&folder) && IMPURE.contains(&&*name) && (folder, &*name) != CLOCK_READER {
            let message = format!(
                "`{folder}` is pure and may not depend on `{name}`; put the adapter in a driver crate"
            );
            findings.push(Finding::error(manifest, 0, message));
        }
    }
    let is_pure = |path: &str| PURE_MODULES.iter().any(|module| path.starts_with(module));
    for file in tree.rust().filter(|file| is_pure(&file.path)) {
        // The agent wraps foca and returns its effects as values, so foca is allowed.
        for name in IMPURE.iter().filter(|name| **name != "foca") {
            let ident = pattern(&name.replace('-', "_"));
            findings.extend(find(&file.tokens, &ident).map(|line| {
                let message =
                    format!("this module is pure and may not name `{name}`; use the driver");
                Finding::error(&file.path, line, message)
            }));
        }
    }
    findings
}

/// `(manifest path, folder, dependency)` of every member.
fn dependencies(tree: &SourceTree) -> Vec<(&str, &str, String)> {
    let mut out = Vec::new();
    for file in &tree.files {
        let Some(folder) = file.path.strip_suffix("Cargo.toml") else {
            continue;
        };
        let grouped = GROUPS.iter().find_map(|group| folder.strip_prefix(group));
        let folder = grouped.unwrap_or(folder).trim_end_matches('/');
        let Ok(manifest) = file.text.parse::<toml::Table>() else {
            continue;
        };
        let targets = manifest.get("target").and_then(toml::Value::as_table);
        let targets = targets.into_iter().flat_map(|all| all.values());
        for section in targets.filter_map(toml::Value::as_table).chain([&manifest]) {
            for table in ["dependencies", "dev-dependencies", "build-dependencies"] {
                let names = section.get(table).and_then(toml::Value::as_table);
                for name in names.into_iter().flat_map(|names| names.keys()) {
                    out.push((file.path.as_str(), folder, name.clone()));
                }
            }
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A forbidden edge is reported even as a dev-dependency.
    #[test]
    fn an_upward_edge_is_found() {
        let manifest =
            "[dev-dependencies]\nriftmesh-raft.workspace = true\nriftmesh-base.workspace = true";
        let findings = crate_edges(&SourceTree::of(&[("game/rules/Cargo.toml", manifest)]));
        assert_eq!(findings.len(), 1, "{findings:?}");
        let message = &findings[0].message;
        assert!(message.contains("`rules` may not depend on `raft`"));
    }

    #[test]
    fn a_dependency_of_one_target_is_found() {
        let manifest = "[target.'cfg(unix)'.dependencies]\nriftmesh-raft = \"1\"\nrustix = \"1\"";
        let tree = SourceTree::of(&[("game/rules/Cargo.toml", manifest)]);
        assert_eq!((crate_edges(&tree).len(), pure_crates(&tree).len()), (1, 1));
    }

    /// An unlisted member is reported as soon as it depends on another member.
    #[test]
    fn an_unknown_member_is_found() {
        let manifest = "[dependencies]\nriftmesh-base.workspace = true";
        let tree = SourceTree::of(&[("extra/Cargo.toml", manifest)]);
        assert_eq!(crate_edges(&tree).len(), 1);
    }

    /// Every edge points to an earlier entry of the list.
    #[test]
    fn allowed_edges_are_acyclic() {
        for (i, (from, allowed)) in EDGES.iter().enumerate() {
            for to in allowed.split_whitespace() {
                let is_earlier = EDGES[..i].iter().any(|(name, _)| *name == to);
                assert!(is_earlier, "{from} -> {to}");
            }
        }
    }

    /// The list is in the order of its edges, so one pass from its end finds all that `node` may link.
    #[test]
    fn node_reaches_no_crate_of_the_game() {
        let mut reached = vec!["node"];
        for (from, allowed) in EDGES.iter().rev() {
            if reached.contains(from) {
                reached.extend(allowed.split_whitespace());
            }
        }
        for game in ["rules", "search", "learning", "play", "site", "selfplay"] {
            assert!(!reached.contains(&game), "node -> {game}");
        }
    }

    /// Neither a pure crate's manifest nor a pure module may name a runtime.
    #[test]
    fn a_runtime_in_a_pure_crate_or_module_is_found() {
        let (manifest, module) = (
            "cluster/statemachine/Cargo.toml",
            "membership/src/agent/probe.rs",
        );
        let tree = SourceTree::of(&[
            (manifest, "[dependencies]\ntokio = \"1\""),
            (module, "use foca::Foca;\nuse tokio::time::sleep;"),
            ("membership/src/driver.rs", "use tokio::time::sleep;"),
        ]);
        let findings = pure_crates(&tree);
        let places: Vec<_> = findings.iter().map(|f| (f.path.as_str(), f.line)).collect();
        assert_eq!(places, [(manifest, 0), (module, 2)]);
    }
}
