//! The `copy` fault: runs a voter and a copy of its data directory, then partitions the network so that each has a
//! majority on its side.

use std::time::Duration;

use super::{BOTH_STAYED, FaultOutcome};
use crate::cluster::Cluster;
use crate::cluster::copied::CopiedNode;
use crate::net::rule::Rule;
use crate::net::wire::Tally;
use crate::phase::RunPhase;

/// The original's lead on a FUSE disk. That has no creation times, so the voters accept whichever process is first.
const HEAD_START: Duration = Duration::from_secs(3);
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
///
/// # Errors
/// Fails if the voter cannot be killed, copied or started.
pub fn copy_voter(cluster: &Cluster, number: usize, host: usize) -> anyhow::Result<CopiedVoter> {
    cluster.kill(number)?;
    let mut node = cluster.copy(number, host)?;
    cluster.start(number)?;
    let disk = cluster.nodes()[number].disk.as_ref();
    if disk.is_some_and(|disk| disk.power().is_some()) {
        RunPhase::default().wait(HEAD_START);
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
    Ok(CopiedVoter { node, before })
}

impl CopiedVoter {
    /// Heals the network and reports whether the copy exited.
    pub fn end(mut self, cluster: &Cluster) -> FaultOutcome {
        let tally = cluster.wire().tally().since(&self.before);
        cluster.wire().heal();
        let ended = RunPhase::default().wait_until(ENDS_MAX, || self.node.has_ended());
        match (ended, tally.cut) {
            (false, _) => FaultOutcome::Installed(format!("a copy was started{BOTH_STAYED}")),
            (true, 0) => FaultOutcome::Indeterminate("the partition dropped no frame".to_owned()),
            (true, _) => {
                FaultOutcome::Installed(format!("the copy said: {}", self.node.exit_message()))
            }
        }
    }
}
