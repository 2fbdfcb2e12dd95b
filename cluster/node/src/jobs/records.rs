//! Converts the records of jobs to API answers, adding dates, node names and attempts.

use riftmesh_api::answers::{AttemptAnswer, JobAnswer};
use riftmesh_api::dates::rfc3339;
use riftmesh_base::{Millis, NodeId};
use riftmesh_statemachine::State;
use riftmesh_statemachine::job::{JobRecord, StoredJob};

use super::sessions::LiveProgress;

pub(crate) fn node_name(state: &State, node: NodeId) -> String {
    let entry = state.node(node);
    entry.map_or_else(|| node.to_string(), |entry| entry.record.name.clone())
}

pub fn date(state: &State, at: Millis) -> Option<String> {
    rfc3339(state.date_of(at)?)
}

/// Returns the attempts that the state still retains, and the running one.
pub(super) fn attempts(state: &State, job: &StoredJob) -> Vec<AttemptAnswer> {
    let running = |node: NodeId, began: Millis| AttemptAnswer {
        node,
        name: state.node(node).map(|entry| entry.record.name.clone()),
        outcome: "running".to_owned(),
        reason: None,
        began,
        began_date: date(state, began),
        ended: None,
        ended_date: None,
    };
    let ended = state.attempts(job.id).iter().map(|attempt| AttemptAnswer {
        outcome: attempt.end.word().to_owned(),
        reason: attempt.end.reason(),
        ended: Some(attempt.ended),
        ended_date: date(state, attempt.ended),
        ..running(attempt.node, attempt.began)
    });
    let current = job.state.lease().map(|it| running(it.node, it.since));
    ended.chain(current).collect()
}

/// Returns `None` unless the job is built in.
pub(super) fn job(state: &State, live: &LiveProgress, job: &StoredJob) -> Option<JobAnswer> {
    let record = JobRecord {
        progress: live.of(job),
        ..job.rendered()?
    };
    let time = state.attempt_time(job.id);
    let completed = state.job_record(job.id).and_then(|job| job.processor);
    let processor = completed.or(time.map(|time| time.processor));
    Some(JobAnswer {
        processor_ms: processor.map(|time| time.0),
        suspended_ms: time.map(|time| time.suspended.0),
        submitted_date: date(state, job.submitted),
        changed_date: date(state, job.changed),
        time_limit_ms: state.time_limit(job.id).map(|limit| limit.0),
        trace: state.trace(job.id),
        attempts: attempts(state, job),
        record,
    })
}
