//! Copies the scheduler's inputs for one configuration out of the state.
//!
//! Reading the state blocks the application of entries. So each round takes a copy, whose size does not depend on the
//! queue length, and plans outside the lock.

use std::collections::{BTreeMap, BTreeSet};

use riftmesh_base::{BlobHash, ConfigurationName, JobId, Millis, NodeId};
use riftmesh_statemachine::State;
use riftmesh_statemachine::job::{DeviceNeed, JobKind, JobPhase};
use riftmesh_statemachine::models::StoredModel;
use riftmesh_statemachine::purpose::JobPurpose;
use riftmesh_statemachine::query::PairView;
use riftmesh_statemachine::roster::Role;

use super::plan::SegmentFact;
use super::settings::LoopSettings;

/// An unfinished job that the scheduler submitted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnJob {
    pub job: JobId,
    pub purpose: JobPurpose,
    pub phase: JobPhase,
    pub device: DeviceNeed,
}

/// The part of the state that decides what the loop of one configuration needs.
#[derive(Debug, Clone)]
pub struct LoopCopy {
    /// Jobs that can run at once.
    pub slots: u32,
    /// The loop's unfinished jobs, newest first.
    pub own_jobs: Vec<OwnJob>,
    /// All rows ever accepted, including lost rows.
    pub rows: u64,
    /// The newest available segments that fill the window, oldest first.
    pub segments: Vec<SegmentFact>,
    /// The registered models, oldest first.
    pub models: Vec<StoredModel>,
    /// Candidates that a verdict would promote now.
    pub favoured: BTreeSet<BlobHash>,
    /// Voters, and workers with a session. Blobs on these nodes are not lost.
    pub keepers: BTreeSet<NodeId>,
    pub pairs: Vec<PairView>,
    pub champion: Option<BlobHash>,
    pub previous_champion: Option<BlobHash>,
    /// The number of consecutive dead jobs among the most recently finished, by kind.
    pub deaths: BTreeMap<JobKind, u32>,
    /// The current cluster time.
    pub now: Millis,
    /// The last entry applied.
    pub serial: u64,
    pub level: u32,
}

impl LoopCopy {
    /// Copies the inputs of the loop with these settings. Segments held only by nodes in `gone`, which gossip reports
    /// as down or left, are skipped.
    pub fn of(state: &State, settings: &LoopSettings, gone: &BTreeSet<NodeId>) -> Self {
        let name = &settings.configuration;
        let keepers = state.nodes().filter(|node| {
            let votes = node.record.role == Role::Voter;
            votes || node.session.is_some()
        });
        let keepers: BTreeSet<_> = keepers.map(|node| node.record.id).collect();
        let rows = state.ledger(name).rows;
        let is_available = |node: &NodeId| keepers.contains(node) && !gone.contains(node);
        let segments = segments(state, name, settings.window(rows), is_available);
        let candidates = state.candidates(name).map(|model| model.record.hash);
        let favoured = candidates.filter(|model| state.passes_promotion_test(name, *model));
        let deaths = JobKind::ALL.map(|kind| {
            let deaths = state.deaths_in_a_row(name, kind);
            (kind, u32::try_from(deaths).unwrap_or(u32::MAX))
        });
        Self {
            slots: slots(state, settings.device),
            own_jobs: own_jobs(state, name),
            rows,
            segments,
            models: state.models(name).cloned().collect(),
            favoured: favoured.collect(),
            pairs: state.pairs(name),
            champion: state.champion(name),
            previous_champion: state.previous_champion(name),
            deaths: deaths.into(),
            now: state.now(),
            serial: state.applied().0,
            level: state.level(),
            keepers,
        }
    }
}

/// Returns the newest segments with an available holder, up to `window` rows, oldest first.
fn segments(
    state: &State,
    name: &ConfigurationName,
    window: u64,
    is_available: impl Fn(&NodeId) -> bool,
) -> Vec<SegmentFact> {
    let (mut end, mut covered) = (state.ledger(name).rows, 0);
    let mut segments = Vec::new();
    for entry in state.segments(name) {
        if covered >= window {
            break;
        }
        let rows = entry.record.rows;
        if entry.holders.iter().any(&is_available) {
            covered += u64::from(rows);
            let hash = entry.record.hash;
            segments.push(SegmentFact { hash, rows, end });
        }
        end = end.saturating_sub(u64::from(rows));
    }
    segments.reverse();
    segments
}

/// Returns the number of jobs that can run at once: one per slot, or one per GPU worker for GPU jobs. If no worker has
/// a GPU, returns 1 so that operators see a job waiting in the queue.
fn slots(state: &State, needed: DeviceNeed) -> u32 {
    let sessions = state.sessions();
    match needed {
        DeviceNeed::Any => sessions.map(|session| u32::from(session.slots)).sum(),
        DeviceNeed::Cuda => sessions
            .map(|session| u32::from(session.cuda))
            .reduce(|all, more| all + more)
            .map_or(0, |devices| devices.max(1)),
    }
}

fn own_jobs(state: &State, name: &ConfigurationName) -> Vec<OwnJob> {
    let jobs = state
        .scheduled_jobs()
        .filter(|(job, _)| job.spec.configuration == *name);
    let mut jobs: Vec<_> = jobs
        .map(|(job, purpose)| OwnJob {
            job: job.id,
            purpose,
            phase: job.state.phase(),
            device: job.spec.needs.device,
        })
        .collect();
    jobs.sort_unstable_by_key(|job| std::cmp::Reverse(job.job));
    jobs
}
