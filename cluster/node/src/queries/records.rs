//! Converts state records to API answers, adding dates, node names and related data.

use riftmesh_api::answers::{
    AttemptAnswer, JobAnswer, SettingAnswer, SettingChangeAnswer, WorkAnswer,
};
use riftmesh_api::dates::rfc3339;
use riftmesh_base::{Millis, NodeId};
use riftmesh_statemachine::State;
use riftmesh_statemachine::job::JobRecord;
use riftmesh_statemachine::setting::{SettingChange, SettingRecord};

pub fn date(state: &State, at: Millis) -> Option<String> {
    rfc3339(state.date_of(at)?)
}

/// Describes a job, with the attempts that the state still retains.
pub fn job(state: &State, record: JobRecord) -> JobAnswer {
    let name = |node: NodeId| state.node(node).map(|entry| entry.record.name.clone());
    let ended = state.attempts(record.id).iter();
    let ended = ended.map(|attempt| AttemptAnswer {
        node: attempt.node,
        name: name(attempt.node),
        outcome: attempt.end.word().to_owned(),
        reason: attempt.end.reason(),
        began: attempt.began,
        began_date: date(state, attempt.began),
        ended: Some(attempt.ended),
        ended_date: date(state, attempt.ended),
    });
    let running = record.state.lease().map(|lease| AttemptAnswer {
        node: lease.node,
        name: name(lease.node),
        outcome: "running".to_owned(),
        reason: None,
        began: lease.since,
        began_date: date(state, lease.since),
        ended: None,
        ended_date: None,
    });
    let time = state.attempt_time(record.id);
    let completed = state.job_record(record.id).and_then(|job| job.processor);
    let processor = completed.or(time.map(|time| time.processor));
    JobAnswer {
        processor_ms: processor.map(|time| time.0),
        suspended_ms: time.map(|time| time.suspended.0),
        submitted_date: date(state, record.submitted),
        changed_date: date(state, record.changed),
        time_limit_ms: state.time_limit(record.id).map(|limit| limit.0),
        trace: state.trace(record.id),
        attempts: ended.chain(running).collect(),
        record,
    }
}

pub fn setting(state: &State, record: &SettingRecord) -> SettingAnswer {
    SettingAnswer {
        changed_date: date(state, record.changed),
        record: record.clone(),
    }
}

pub fn change(state: &State, change: &SettingChange) -> SettingChangeAnswer {
    SettingChangeAnswer {
        at_date: date(state, change.at),
        change: change.clone(),
    }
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
