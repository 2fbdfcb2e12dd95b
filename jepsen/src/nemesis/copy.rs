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
/// The time for which the original must keep running after the copy has exited. It meets the voters of the copy's side
/// only after the network heals.
const SURVIVES_MIN: Duration = Duration::from_secs(2);

pub struct CopiedVoter {
    original: usize,
    node: CopiedNode,
    before: Tally,
}

/// Copies voter `number`, starts the copy in the namespace of voter `host`, and partitions it from the original.
///
/// The outer error is a harness failure. The inner one is the outcome if the original has to start first and does not
/// come back.
pub fn copy_voter(
    cluster: &Cluster,
    admin: &Process<'_>,
    number: usize,
    host: usize,
) -> anyhow::Result<Result<CopiedVoter, FaultOutcome>> {
    cluster.kill(number)?;
    let mut node = cluster.copy(number, host)?;
    cluster.start(number)?;
    let disk = cluster.nodes()[number].disk.as_ref();
    if disk.is_some_and(|disk| disk.power().is_some()) {
        // A FUSE disk has no creation times, so the voters accept whichever process is first.
        match wait_for_restart(cluster, admin, number) {
            RestartOutcome::Back => {}
            RestartOutcome::Ended(message) => return Ok(Err(judge(Some(message), None, 0))),
            RestartOutcome::Late => {
                let why = "the original did not catch up in time";
                return Ok(Err(FaultOutcome::Indeterminate(why.to_owned())));
            }
        }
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
    Ok(Ok(CopiedVoter {
        original: number,
        node,
        before,
    }))
}

impl CopiedVoter {
    /// Heals the network and reports whether only the copy exited.
    pub fn end(mut self, cluster: &Cluster) -> FaultOutcome {
        let tally = cluster.wire().tally().since(&self.before);
        cluster.wire().heal();
        let ended = RunPhase::default().wait_until(ENDS_MAX, || self.node.has_ended());
        let has_exited =
            RunPhase::default().wait_until(SURVIVES_MIN, || !cluster.is_running(self.original));
        let original = has_exited.then(|| cluster.exit_message(self.original));
        judge(original, ended.then(|| self.node.exit_message()), tally.cut)
    }
}

/// Judges by the exit messages, because a panic also ends a process.
fn judge(original: Option<String>, copy: Option<String>, frames_cut: u64) -> FaultOutcome {
    if let Some(message) = original {
        return FaultOutcome::Installed(format!("the original said: {message}{NOT_DETECTED}"));
    }
    match copy {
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
    fn only_the_copy_must_exit_and_because_it_is_one() {
        let detected = Some("error: a data directory was copied: voter 1");
        for (original, copy, is_violation) in [
            (None, detected, false),
            (None, Some("thread 'main' panicked at a.rs:1"), true),
            (None, None, true),
            (detected, detected, true),
        ] {
            let outcome = judge(original.map(str::to_owned), copy.map(str::to_owned), 1);
            let FaultOutcome::Installed(text) = outcome else {
                panic!("{original:?} and {copy:?} were not judged");
            };
            assert_eq!(text.ends_with(NOT_DETECTED), is_violation, "{text}");
        }
    }
}
