//! Looks up what an effect does not say about its job.

use riftmesh_base::{JobId, Millis, NodeId};
use riftmesh_statemachine::attempt::JobAttempt;
use riftmesh_statemachine::job::JobKind;
use riftmesh_statemachine::{Effect, State};

/// A job at the time of an effect.
#[derive(Debug)]
pub struct JobContext {
    /// `None` for a named task.
    pub kind: Option<JobKind>,
    pub tenant: String,
    /// An array makes no attempts of its own.
    pub is_array: bool,
    pub node: Option<NodeId>,
    /// The attempt that the effect ended. The state has none below level 8.
    pub attempt: Option<JobAttempt>,
    /// The time that the job had waited, if the effect is a grant.
    pub waited: Option<Millis>,
}

impl JobContext {
    /// Returns the context of an effect that starts, concerns or ends an attempt. The state may be ahead of the effect,
    /// so the attempt is found by the entry's cluster time `at`.
    pub fn of(state: &State, effect: &Effect, at: Millis) -> Option<Self> {
        match *effect {
            Effect::JobGranted { job, .. } => Self::running(state, job, at).map(|running| Self {
                waited: waited(state, job, at),
                ..running
            }),
            Effect::JobCancelling { job, .. }
            | Effect::JobCheckpointed { job, .. }
            | Effect::JobYielding { job, .. } => Self::running(state, job, at),
            Effect::JobDone { job }
            | Effect::JobDead { job }
            | Effect::JobCancelled { job }
            | Effect::JobFailed { job, .. }
            | Effect::JobLost { job, .. }
            | Effect::JobReturned { job, .. }
            | Effect::JobGaveWay { job, .. } => {
                let running = Self::running(state, job, at)?;
                let attempt = state.attempts(job).iter().find(|one| one.ended == at);
                Some(Self {
                    node: attempt.map(|attempt| attempt.node),
                    attempt: attempt.cloned(),
                    ..running
                })
            }
            _ => None,
        }
    }

    fn running(state: &State, job: JobId, at: Millis) -> Option<Self> {
        // The record of an array's member ends with it, so only some of its effects could be counted.
        let record = (state.job_record(job)).filter(|it| it.spec.member().is_none())?;
        let ended = state.attempts(job).iter().map(|one| (one.began, one.node));
        let current = record.state.lease().map(|lease| (lease.since, lease.node));
        let holder = ended.chain(current).rfind(|(began, _)| *began <= at);
        Some(Self {
            kind: record.spec.kind(),
            tenant: record.terms.tenant.clone(),
            is_array: record.spec.array().is_some(),
            node: holder.map(|(_, node)| node),
            attempt: None,
            waited: None,
        })
    }
}

fn waited(state: &State, job: JobId, granted: Millis) -> Option<Millis> {
    let record = state.job_record(job)?;
    let earlier = state.attempts(job).iter().filter(|one| one.began < granted);
    let starts = [record.submitted, record.spec.not_before];
    Some(granted.since(earlier.map(|one| one.ended).chain(starts).max()?))
}
