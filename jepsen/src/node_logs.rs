//! Searches the nodes' logs for violations that no client may have noticed.

use std::path::Path;

use anyhow::Context;

use crate::cluster::{self, Cluster, NodePlan};
use crate::verdict::Finding;

/// A voter logs this error when a leader has replaced one of its committed entries. A later snapshot can hide such a
/// log conflict from the comparison of the replicas.
const CONFLICT: &str = "the leader's log conflicts with committed entry";

/// Each property, with the text that shows its violation.
const PROPERTIES: [(&str, &str); 2] = [
    ("nobody panicked", "panicked at"),
    ("committed entries stay", CONFLICT),
];

pub fn check(folder: &Path, cluster: &Cluster) -> anyhow::Result<[Finding; 2]> {
    let mut logs = Vec::new();
    for plan in cluster.nodes() {
        logs.push((plan.name.as_str(), read(folder, plan)?));
    }
    Ok(judge(&logs))
}

/// Checks that the worker of the old build took part. Otherwise the other workers would hide that it cannot.
pub fn old_worker_got_jobs(folder: &Path, worker: &NodePlan) -> anyhow::Result<Finding> {
    const PROPERTY: &str = "old worker gets jobs";
    let grants = read(folder, worker)?.matches(" granted job=").count();
    Ok(match grants {
        0 => Finding::unknown(PROPERTY, format!("{} logged no grant", worker.name)),
        _ => Finding::valid(PROPERTY, format!("{grants} grants to {}", worker.name)),
    })
}

fn read(folder: &Path, node: &NodePlan) -> anyhow::Result<String> {
    let path = cluster::log_path(folder, node);
    let log = std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(String::from_utf8_lossy_owned(log))
}

fn judge(logs: &[(&str, String)]) -> [Finding; 2] {
    PROPERTIES.map(|(property, text)| {
        for (node, log) in logs {
            if let Some(line) = log.lines().find(|line| line.contains(text)) {
                return Finding::invalid(property, format!("{node}: {}", line.trim()));
            }
        }
        Finding::valid(property, format!("{} logs", logs.len()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::Validity::{Invalid, Valid};

    #[test]
    fn a_line_in_any_log_violates_its_property() {
        for (line, expected) in [
            ("INFO became leader".to_owned(), [Valid, Valid]),
            (
                "thread 'main' panicked at a.rs:1".to_owned(),
                [Invalid, Valid],
            ),
            (format!("ERROR {CONFLICT} 1425"), [Valid, Invalid]),
        ] {
            let findings = judge(&[("v1", String::new()), ("v2", line)]);
            assert_eq!(findings.map(|finding| finding.validity), expected);
        }
    }

    #[test]
    fn voters_use_the_words_that_are_searched_for() {
        assert!(include_str!("../../raft/src/serve.rs").contains(CONFLICT));
    }
}
