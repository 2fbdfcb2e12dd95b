//! Converts the records of nodes, locks, settings and authorities to API answers, adding dates and node names.

use riftmesh_api::answers::{
    AuthorityAnswer, LockAnswer, RotationAnswer, SettingAnswer, SettingChangeAnswer, WorkAnswer,
};
use riftmesh_base::NodeId;
use riftmesh_base::time::wall_clock;
use riftmesh_statemachine::State;

use crate::jobs::records::{date, node_name};

pub fn work(state: &State, node: NodeId, slow: u64) -> Option<WorkAnswer> {
    let record = state.node_record(node)?;
    Some(WorkAnswer {
        done: record.done,
        failed: record.failed,
        lost: record.lost,
        returned: record.returned,
        slow,
        drained_for: crate::monitoring::health::drain_reason(state, node),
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
    let changes = state.setting_changes(key);
    let dated = changes.map(|change| SettingChangeAnswer {
        at_date: date(state, change.at),
        change: change.clone(),
    });
    dated.collect()
}

pub(super) fn authority(state: &State) -> AuthorityAnswer {
    let names = |nodes: Vec<NodeId>| nodes.iter().map(|it| node_name(state, *it)).collect();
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
