//! Plans one round for all configurations together, as a pure function of a copy of the state.

use std::collections::BTreeSet;

use riftmesh_api::answers::LearningState;
use riftmesh_base::limits::SUBMIT_JOBS_MAX;
use riftmesh_base::{JobId, Millis, NodeId};
use riftmesh_statemachine::job::{JobKind, JobPhase};
use riftmesh_statemachine::roster::abilities::LISTS_LABEL;
use riftmesh_statemachine::setting::{Expected, SettingWrite};
use riftmesh_statemachine::{Body, State};

use super::effort::{Effort, efforts};
use super::facts::{self, LoopCopy, OwnJob};
use super::fleet::Fleet;
use super::jobs::{PlannedJob, submissions};
use super::keys::{SHARES, START};
use super::settings::LoopSettings;
use super::shares::share_out;
use super::sizing::Sizing;
use super::start::StartOptions;
use super::steps::{Judged, next_steps};
use super::usage::{ClusterUsage, LoopUsage};

/// Queued self-play is replaced at this age if other jobs wait, before ageing lifts it over the least urgent of them.
const SELFPLAY_AGE_MAX: Millis = Millis::from_secs(150);

/// The planner's input for one configuration.
pub struct LoopInput {
    pub effort: Effort,
    pub copy: LoopCopy,
    pub usage: LoopUsage,
}

impl LoopInput {
    pub fn settings(&self) -> &LoopSettings {
        &self.effort.entry.settings
    }

    pub fn sizing<'a>(&'a self, fleet: &'a Fleet) -> Sizing<'a> {
        Sizing {
            settings: self.settings(),
            share: self.effort.share,
            usage: &self.usage,
            ledger: self.copy.ledger,
            fleet,
        }
    }
}

/// The planner's input for all configurations.
pub struct RoundInput {
    pub loops: Vec<LoopInput>,
    pub fleet: Fleet,
    /// The cluster time from which time is accounted.
    pub since: Millis,
    recorded_shares: Option<String>,
    /// The scheduler's jobs for configurations that do not learn, and the guests that da96ae3 has left queued.
    unwanted: Vec<JobId>,
    level: u32,
}

impl RoundInput {
    /// Copies the input. `gone` has the nodes that gossip reports as down or left.
    pub fn of(state: &State, gone: &BTreeSet<NodeId>) -> Self {
        let efforts = efforts(state);
        let mut usage = ClusterUsage::of(state, efforts.iter().map(|effort| &effort.name));
        let fleet = Fleet::of(state, gone, &usage.node_speeds());
        let unwanted = unwanted_jobs(state, &efforts);
        let loops = efforts.into_iter().map(|effort| LoopInput {
            copy: LoopCopy::of(state, &effort.entry.settings, gone),
            usage: usage.loops.remove(&effort.name).unwrap_or_default(),
            effort,
        });
        Self {
            loops: loops.collect(),
            fleet,
            since: usage.since,
            recorded_shares: state.setting(SHARES).map(|shares| shares.value.clone()),
            unwanted,
            level: state.level(),
        }
    }

    /// Returns the configurations that get jobs.
    pub fn learning(&self) -> impl Iterator<Item = &LoopInput> {
        self.loops
            .iter()
            .filter(|input| input.effort.state == LearningState::Learning)
    }

    /// Returns the commands to propose, in order.
    pub fn commands(&self, judged: &mut Judged) -> Vec<Body> {
        let mut bodies = Vec::from_iter(self.record_shares());
        let mut due = Vec::new();
        let mut fleet = self.fleet.clone();
        for input in self.learning() {
            let facts = facts::of(&input.copy, &input.sizing(&self.fleet));
            let (commands, jobs) = next_steps(&input.copy, facts, input.settings(), judged);
            bodies.extend(commands);
            due.extend(
                jobs.into_iter()
                    .map(|job| place(job, input.settings(), &mut fleet)),
            );
        }
        let jobs = share_out(self, due);
        let cancelled = self.unwanted.iter().copied().chain(self.outdated(&jobs));
        bodies.extend(cancelled.take(SUBMIT_JOBS_MAX).map(Body::cancel));
        bodies.extend(submissions(&jobs, self.fleet.gpu_share_mib()));
        bodies
            .into_iter()
            .map(|body| body.at_level(self.level))
            .collect()
    }

    /// Records changed shares. Otherwise a configuration whose share rises would make up for the past at once.
    fn record_shares(&self) -> Option<Body> {
        let shares = self
            .learning()
            .map(|input| format!("{}={:.2}%", input.effort.name, 100.0 * input.effort.share));
        let shares: Vec<_> = shares.collect();
        let text = shares.join(",");
        let is_due = self
            .recorded_shares
            .as_ref()
            .map_or(shares.len() > 1, |recorded| *recorded != text);
        is_due.then(|| write(SHARES, text, Expected::Any))
    }

    /// Returns the queued jobs that should be planned anew.
    fn outdated(&self, new: &[PlannedJob]) -> Vec<JobId> {
        let has_urgent = new.iter().any(|job| job.spec.kind != JobKind::Selfplay);
        let outdated = self.learning().flat_map(|input| {
            let is_old = move |job: &OwnJob| {
                has_urgent
                    && job.kind == JobKind::Selfplay
                    && !job.has_checkpoint
                    && input.copy.now.since(job.submitted) > SELFPLAY_AGE_MAX
            };
            // The workers that read lists may have left only those of the first release behind.
            let has_needless_list = move |job: &OwnJob| {
                job.labels.iter().any(|label| label == LISTS_LABEL)
                    && input.copy.window.list.is_none()
                    && self.fleet.capacity(job.kind, job.device) > 0
            };
            let queued = input
                .copy
                .own_jobs
                .iter()
                .filter(|job| is_queued(job.phase));
            queued.filter(move |job| {
                is_old(job)
                    || has_needless_list(job)
                    || self
                        .fleet
                        .is_misplaced(job, input.settings().device(job.kind))
            })
        });
        outdated.map(|job| job.job).collect()
    }
}

/// Returns the command that makes `own` the cluster's start options, if it has none. A cluster that may still have
/// older voters is left as it is until there is work to plan.
pub fn record_start(state: &State, own: &StartOptions) -> Option<Body> {
    let is_needed = state.level() >= 8 || state.sessions().next().is_some();
    let has_any = own.configurations.names().next().is_some();
    (is_needed && has_any && state.setting(START).is_none())
        .then(|| write(START, own.to_string(), Expected::Absent))
}

fn write(key: &str, value: String, expected: Expected) -> Body {
    Body::WriteSetting(SettingWrite {
        key: key.to_owned(),
        value: Some(value),
        expected,
        author: "scheduler".to_owned(),
        guard: None,
    })
}

fn is_queued(phase: JobPhase) -> bool {
    matches!(phase, JobPhase::Delayed | JobPhase::Ready)
}

fn unwanted_jobs(state: &State, efforts: &[Effort]) -> Vec<JobId> {
    let jobs = state.scheduled_jobs().map(|(job, _)| job).filter(|job| {
        let effort = efforts
            .iter()
            .find(|effort| effort.name == job.spec.configuration);
        let phase = job.state.phase();
        match effort.map(|effort| effort.state) {
            // A guest needs no slot, and only a worker that slices time would claim it beside its other jobs.
            Some(LearningState::Learning) => is_queued(phase) && job.spec.needs.slots == 0,
            Some(LearningState::Paused | LearningState::Finished | LearningState::Invalid) => {
                is_queued(phase)
            }
            // Without entries the list is not known yet.
            Some(LearningState::Removed) | None => {
                !efforts.is_empty() && phase != JobPhase::Cancelling
            }
        }
    });
    jobs.map(|job| job.id).collect()
}

/// Chooses the device for a training or a match, and the node for a training.
fn place(mut job: PlannedJob, settings: &LoopSettings, fleet: &mut Fleet) -> PlannedJob {
    let kind = job.spec.kind;
    job.spec.needs.device = fleet.device(kind, settings.device(kind));
    if kind == JobKind::Train {
        let trainer = fleet.reserve_trainer(job.spec.needs.device, &job.labels);
        job.labels.extend(trainer);
        job.labels.sort();
    }
    job
}

#[cfg(test)]
#[path = "round_tests.rs"]
mod tests;
