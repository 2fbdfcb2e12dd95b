//! The `copy` fault: runs a voter and a copy of its data directory, then partitions the network so that each has a
//! majority on its side.

use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::power::RestartOutcome;
use super::{FaultOutcome, Injector, NOT_DETECTED, skip};
use crate::net::rule::Rule;
use crate::phase::RunPhase;

/// A process that finds itself to be the copy exits with these words.
const DETECTED: &str = "a data directory was copied";
/// The delay between starting the copy and partitioning the network.
const PARTITION_DELAY: Duration = Duration::from_secs(4);
/// The time within which the copy must exit after the network heals.
const ENDS_MAX: Duration = Duration::from_secs(10);
/// The time for which the original must keep running after the copy has exited. It meets the voters of the copy's side
/// only after the network heals.
const SURVIVES_MIN: Duration = Duration::from_secs(2);

impl Injector<'_> {
    /// Copies a voter, starts the copy in the namespace of another, and reports whether only the copy exited.
    pub fn copy(&mut self) -> anyhow::Result<FaultOutcome> {
        let cluster = self.cluster;
        let why = "nodes are on one machine on loopback; use --net namespaces";
        ensure!(cluster.nodes()[0].namespace.is_some(), skip(why));
        let too_few = || skip("needs two running voters");
        let number = self.voter().ok().with_context(too_few)?;
        let mut others = self.running(true);
        others.retain(|other| *other != number);
        let host = self.one_of(&others).ok().with_context(too_few)?;
        cluster.kill(number)?;
        let mut node = cluster.copy(number, host)?;
        cluster.start(number)?;
        // A FUSE disk has no creation times, so the voters accept whichever process is first.
        if self.power(number).is_ok() {
            let failure = match self.wait_for_restart(number) {
                RestartOutcome::Back => None,
                RestartOutcome::Ended(message) => Some(judge(Some(message), None, 0)),
                RestartOutcome::Late => {
                    let why = "the original did not catch up in time";
                    Some(FaultOutcome::Indeterminate(why.to_owned()))
                }
            };
            if let Some(outcome) = failure {
                return self.hold(&[number], "copied").map(|()| outcome);
            }
        }
        node.start()?;
        RunPhase::default().wait(PARTITION_DELAY);
        let voters = cluster.voters();
        // These voters form a majority together with the copy.
        let others = (0..voters).filter(|voter| ![number, host].contains(voter));
        let others = others.take((voters / 2).saturating_sub(1));
        let there: Vec<_> = others.chain([host]).collect();
        let before = cluster.wire().tally();
        cluster.wire().set(|from, to| Rule {
            cut: there.contains(&from) != there.contains(&to),
            ..Rule::default()
        });
        self.hold(&[number], "copied")?;
        let frames = cluster.wire().tally().since(&before).cut;
        cluster.wire().heal();
        let ended = RunPhase::default().wait_until(ENDS_MAX, || node.has_ended());
        let exited = RunPhase::default().wait_until(SURVIVES_MIN, || !cluster.is_running(number));
        let original = exited.then(|| cluster.exit_message(number));
        Ok(judge(original, ended.then(|| node.exit_message()), frames))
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
