//! The `copy` fault: runs a voter and a copy of its data directory, then partitions the network so that each has a
//! majority on its side.

use std::time::Duration;

use super::power::{RestartOutcome, wait_for_restart};
use super::{FaultOutcome, NOT_DETECTED};
use crate::cluster::Cluster;
use crate::cluster::copied::CopiedNode;
use crate::net::rule::Rule;
use crate::net::wire::Tally;
use crate::phase::RunPhase;
use crate::workload::Process;

/// A process that finds itself to be the copy exits with these words.
const DETECTED: &str = "a data directory was copied";
/// The delay between starting the copy and partitioning the network.
const PARTITION_DELAY: Duration = Duration::from_secs(4);
/// The time within which the copy must exit after the network heals.
const ENDS_MAX: Duration = Duration::from_secs(10);

/// A voter whose copy runs.
pub struct CopiedVoter {
    node: CopiedNode,
    before: Tally,
}

/// Copies voter `number`, starts the copy in the namespace of voter `host`, and partitions it from the original.
/// Returns `None` if the original has to start first and does not come back.
///
/// # Errors
/// Fails if the voter cannot be killed, copied or started.
pub fn copy_voter(
    cluster: &Cluster,
    admin: &Process<'_>,
    number: usize,
    host: usize,
) -> anyhow::Result<Option<CopiedVoter>> {
    cluster.kill(number)?;
    let mut node = cluster.copy(number, host)?;
    cluster.start(number)?;
    let disk = cluster.nodes()[number].disk.as_ref();
    if disk.is_some_and(|disk| disk.power().is_some()) {
        // A FUSE disk has no creation times, so the voters accept whichever process is first.
        let RestartOutcome::Back = wait_for_restart(cluster, admin, number) else {
            return Ok(None);
        };
    }
    node.start()?;
    RunPhase::default().wait(PARTITION_DELAY);
    let voters = cluster.voters();
    // These voters form a majority together with the copy.
    let others = (0..voters).filter(|voter| ![number, host].contains(voter));
    let there: Vec<_> = others
        .take((voters / 2).saturating_sub(1))
        .chain([host])
        .collect();
    let before = cluster.wire().tally();
    cluster.wire().set(|from, to| Rule {
        cut: there.contains(&from) != there.contains(&to),
        ..Rule::default()
    });
    Ok(Some(CopiedVoter { node, before }))
}

impl CopiedVoter {
    /// Heals the network and reports whether the copy exited.
    pub fn end(mut self, cluster: &Cluster) -> FaultOutcome {
        let tally = cluster.wire().tally().since(&self.before);
        cluster.wire().heal();
        let ended = RunPhase::default().wait_until(ENDS_MAX, || self.node.has_ended());
        judge(ended.then(|| self.node.exit_message()), tally.cut)
    }
}

/// Judges by the copy's exit message, because a panic also ends it.
fn judge(exit_message: Option<String>, frames_cut: u64) -> FaultOutcome {
    match exit_message {
        None => FaultOutcome::Installed(format!("the copy went on{NOT_DETECTED}")),
        Some(message) if !message.contains(DETECTED) => {
            FaultOutcome::Installed(format!("the copy said: {message}{NOT_DETECTED}"))
        }
        Some(_) if frames_cut == 0 => {
            FaultOutcome::Indeterminate("the partition dropped no frame".to_owned())
        }
        Some(message) => FaultOutcome::Installed(format!("the copy said: {message}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_must_exit_because_it_is_one() {
        for (message, is_violation) in [
            (Some("error: a data directory was copied: voter 1"), false),
            (Some("thread 'main' panicked at a.rs:1"), true),
            (None, true),
        ] {
            let FaultOutcome::Installed(text) = judge(message.map(str::to_owned), 1) else {
                panic!("{message:?} was not judged");
            };
            assert_eq!(text.ends_with(NOT_DETECTED), is_violation, "{text}");
        }
    }
}
