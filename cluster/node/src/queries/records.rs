//! Converts state records to API answers, adding dates, node names and related data.

use riftmesh_api::answers::{
    AttemptAnswer, AuthorityAnswer, JobAnswer, LockAnswer, RotationAnswer, SettingAnswer,
    SettingChangeAnswer, WorkAnswer,
};
use riftmesh_api::dates::rfc3339;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{Millis, NodeId};
use riftmesh_statemachine::State;
use riftmesh_statemachine::job::{JobRecord, StoredJob};

use crate::sessions::LiveProgress;

/// Returns the name of a node, or its id if the roster lacks it.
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
    let lease = job.state.lease();
    ended
        .chain(lease.map(|lease| running(lease.node, lease.since)))
        .collect()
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

pub fn work(state: &State, node: NodeId, slow: u64) -> Option<WorkAnswer> {
    let record = state.node_record(node)?;
    Some(WorkAnswer {
        done: record.done,
        failed: record.failed,
        lost: record.lost,
        returned: record.returned,
        slow,
        drained_for: crate::health::drain_reason(state, node),
        trouble: record.describe_failures(),
        rests_for_ms: state.node_cooldown(node).map(|rest| rest.left.0),
    })
}

pub(super) fn locks(state: &State) -> Vec<LockAnswer> {
    let dated = state.locks().map(|lock| LockAnswer {
        since_date: date(state, lock.since),
        until_date: date(state, lock.until),
        record: lock.clone(),
    });
    dated.collect()
}

pub(super) fn settings(state: &State) -> Vec<SettingAnswer> {
    let dated = state.settings().map(|record| SettingAnswer {
        changed_date: date(state, record.changed),
        record: record.clone(),
    });
    dated.collect()
}

pub(super) fn setting_changes(state: &State, key: Option<&str>) -> Vec<SettingChangeAnswer> {
    let dated = state
        .setting_changes(key)
        .map(|change| SettingChangeAnswer {
            at_date: date(state, change.at),
            change: change.clone(),
        });
    dated.collect()
}

pub(super) fn authority(state: &State) -> AuthorityAnswer {
    let names = |nodes: Vec<NodeId>| {
        nodes
            .into_iter()
            .map(|node| node_name(state, node))
            .collect()
    };
    let trusted = state.authorities().into_iter();
    AuthorityAnswer {
        trusted: trusted.map(|known| known.fingerprint).collect(),
        rotation: state.rotation(wall_clock()).map(|rotation| RotationAnswer {
            next: rotation.next.fingerprint,
            phase: rotation.phase,
            begun: rotation.begun,
            done: names(rotation.done),
            awaited: names(rotation.awaited),
        }),
    }
}
