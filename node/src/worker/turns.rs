//! Chooses the learning jobs that run in a worker's next time slice. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use riftmesh_base::{ConfigurationName, FencingToken, Millis};
use riftmesh_statemachine::job::JobKind;
use riftmesh_statemachine::slicing::TimeAccounts;

/// The length of a time slice: long against the cost of refilling the caches, short against a minute.
pub const SLICE: Millis = Millis(100);
/// Trainings and matches may run this far ahead in virtual time. On several machines it is then their configuration's
/// self-play that gives way.
const HEAD_START: Millis = Millis(1_000);

/// A job that could run.
#[derive(Debug, Clone)]
pub struct Contender {
    pub token: FencingToken,
    pub configuration: ConfigurationName,
    pub kind: JobKind,
    /// The processor time that the accounts do not include yet.
    pub unreported: Millis,
}

/// Returns up to `slots` jobs of the configurations that are furthest behind. Within a configuration, training goes
/// before matches, matches before self-play, and older jobs before newer ones. Jobs without an account go first, so
/// that a paused configuration finishes them.
pub fn next_to_run(
    mut contenders: Vec<Contender>,
    accounts: &TimeAccounts,
    slots: u16,
) -> BTreeSet<FencingToken> {
    contenders.sort_by_key(|job| {
        (
            job.kind == JobKind::Selfplay,
            job.kind != JobKind::Train,
            job.token,
        )
    });
    let mut pending = BTreeMap::<_, Millis>::new();
    for job in &contenders {
        *pending.entry(&job.configuration).or_default() += job.unreported;
    }
    let mut turns = Vec::new();
    for job in &contenders {
        let pending = pending.entry(&job.configuration).or_default();
        let handicap = if job.kind == JobKind::Selfplay {
            HEAD_START
        } else {
            Millis(0)
        };
        let account = accounts.get(&job.configuration);
        turns.push((
            account.map(|account| account.virtual_time(*pending) + handicap),
            job.token,
        ));
        *pending += SLICE;
    }
    turns.sort_by_key(|(turn, _)| *turn);
    turns
        .into_iter()
        .take(slots.into())
        .map(|(_, token)| token)
        .collect()
}

#[cfg(test)]
mod tests {
    use riftmesh_statemachine::job::JobKind::{Evaluate, Selfplay, Train};
    use riftmesh_statemachine::slicing::TimeAccount;

    use super::*;

    /// Returns the positions of the jobs that run. hex8_2p has used 6 s of virtual time, and hex8_3p 10 s.
    fn running(jobs: &[(&str, JobKind, u64)], slots: u16) -> Vec<u64> {
        let accounts = [("hex8_2p", 1_500, 9), ("hex8_3p", 500, 5)].map(|(name, quota, used)| {
            let (quota, used) = (u32::try_into(quota).unwrap(), Millis::from_secs(used));
            (name.parse().unwrap(), TimeAccount { quota, used })
        });
        let jobs = (0..)
            .zip(jobs)
            .map(|(token, (name, kind, unreported))| Contender {
                token: FencingToken(token),
                configuration: name.parse().unwrap(),
                kind: *kind,
                unreported: Millis::from_secs(*unreported),
            });
        let tokens = next_to_run(jobs.collect(), &accounts.into(), slots);
        tokens.into_iter().map(|token| token.0).collect()
    }

    #[test]
    fn a_training_gives_way_until_the_others_have_caught_up() {
        assert_eq!(
            running(&[("hex8_3p", Train, 0), ("hex8_2p", Selfplay, 0)], 1),
            [1]
        );
        assert_eq!(
            running(&[("hex8_3p", Train, 0), ("hex8_2p", Selfplay, 6)], 1),
            [0]
        );
    }

    #[test]
    fn a_configuration_trains_then_judges_then_plays() {
        let jobs = [Selfplay, Selfplay, Evaluate, Train].map(|kind| ("hex8_2p", kind, 0));
        assert_eq!(running(&jobs, 1), [3]);
        assert_eq!(running(&jobs, 2), [2, 3]);
        assert_eq!(running(&jobs, 3), [0, 2, 3]);
    }

    #[test]
    fn a_job_without_an_account_runs_to_its_end() {
        assert_eq!(
            running(&[("hex8_2p", Train, 0), ("hex8_4p", Selfplay, 50)], 1),
            [1]
        );
    }
}
