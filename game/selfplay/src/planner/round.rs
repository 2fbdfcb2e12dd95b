//! Plans one round for all configurations together, as a pure function of a copy of the state.

use std::collections::BTreeSet;
use std::num::NonZeroU16;

use riftmesh_api::answers::LearningState;
use riftmesh_base::limits::SUBMIT_JOBS_MAX;
use riftmesh_base::{JobId, Millis, NodeId};
use riftmesh_statemachine::accounts::ConfigurationWeights;
use riftmesh_statemachine::job::{DeviceNeed, JobKind, JobPhase};
use riftmesh_statemachine::roster::abilities::{RECIPES_LABEL, is_node_label};
use riftmesh_statemachine::setting::{Expected, SettingWrite};
use riftmesh_statemachine::{Body, State};

use super::backlog::refill;
use super::effort::{Effort, efforts};
use super::facts::{self, LoopSnapshot, OwnJob};
use super::fleet::Fleet;
use super::jobs::{PlannedJob, submissions};
use super::keys::START;
use super::settings::LoopSettings;
use super::sizing::Sizing;
use super::start::StartOptions;
use super::steps::{Judged, next_steps};
use super::usage::{LoopUsage, node_speeds};
use crate::gpu_room::PRIORITY_OWN_GPU;
use crate::promotion::lineage::{NetworkOrigin, with_origins};

/// Queued self-play is replaced at this age if a training or match is due, before ageing lifts it over such jobs.
const SELFPLAY_AGE_MAX: Millis = Millis::from_secs(150);
/// A training waits this long for its node. The state does not know every reason for which a node takes no job.
const TIE_WAIT_MAX: Millis = Millis::from_secs(30);
/// By this many networks, the GPUs have played enough to tell the fastest.
const NETWORKS_TO_SETTLE: usize = 4;

pub struct LoopInput {
    pub effort: Effort,
    pub copy: LoopSnapshot,
    pub usage: LoopUsage,
    /// The slot-time of its jobs since the shares last changed.
    pub used: Millis,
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

pub struct RoundInput {
    pub loops: Vec<LoopInput>,
    pub fleet: Fleet,
    /// The weights that the state has.
    weights: ConfigurationWeights,
    /// The scheduler's jobs for configurations that do not learn, and the guests that da96ae3 has left queued.
    unwanted: Vec<JobId>,
}

impl RoundInput {
    /// Copies the input. `gone` has the nodes that gossip reports as down or left.
    pub fn of(state: &State, gone: &BTreeSet<NodeId>) -> Self {
        let efforts = efforts(state);
        let unwanted = unwanted_jobs(state, &efforts);
        let usages = efforts.iter().map(|it| LoopUsage::of(state, &it.name));
        let usages: Vec<_> = usages.collect();
        let fleet = Fleet::of(state, gone, &node_speeds(usages.iter()));
        let loops = efforts.into_iter().zip(usages).map(|(mut effort, usage)| {
            effort.entry.settings.sends_recipe = fleet.has_recipes;
            LoopInput {
                copy: LoopSnapshot::of(state, &effort.entry.settings, gone),
                usage,
                used: state.time_used(&effort.name),
                effort,
            }
        });
        Self {
            loops: loops.collect(),
            fleet,
            weights: state.configuration_weights().clone(),
            unwanted,
        }
    }

    pub fn learning(&self) -> impl Iterator<Item = &LoopInput> {
        let loops = self.loops.iter();
        loops.filter(|input| input.effort.state == LearningState::Learning)
    }

    /// Returns the commands to propose, in order.
    pub fn commands(&self, judged: &mut Judged) -> Vec<Body> {
        let mut bodies = Vec::from_iter(self.publish_weights());
        let mut jobs = Vec::new();
        let mut fleet = self.fleet.clone();
        for input in self.learning() {
            let sizing = input.sizing(&self.fleet);
            let facts = facts::of(&input.copy, &sizing);
            let (commands, due) = next_steps(&input.copy, facts, input.settings(), judged);
            bodies.extend(commands);
            let due = due.into_iter();
            jobs.extend(due.map(|job| place(job, &input.copy, &sizing, &mut fleet)));
            for device in [DeviceNeed::Cuda, DeviceNeed::Any] {
                jobs.extend(refill(input, &self.fleet, device));
            }
        }
        let label = self.fleet.has_recipes.then(|| RECIPES_LABEL.to_owned());
        for job in &mut jobs {
            job.labels.extend(label.clone());
            job.labels.sort();
        }
        let cancelled = self.unwanted.iter().copied().map(Body::cancel);
        bodies.extend(cancelled.chain(self.outdated(&jobs)).take(SUBMIT_JOBS_MAX));
        bodies.extend(submissions(&jobs, self.fleet.gpu_share_mib()));
        bodies
    }

    /// Returns the command that gives the accounts the current shares as weights, if these have changed.
    fn publish_weights(&self) -> Option<Body> {
        let weights = self.learning().map(|input| {
            let weight = (input.effort.share * f64::from(u16::MAX)).round() as u16;
            let weight = NonZeroU16::new(weight).unwrap_or(NonZeroU16::MIN);
            (input.effort.name.clone(), weight)
        });
        let weights = weights.collect();
        (self.weights != weights).then_some(Body::SetWeights { weights })
    }

    /// Returns the commands for queued jobs that should be planned anew, or run elsewhere.
    fn outdated(&self, new: &[PlannedJob]) -> Vec<Body> {
        let outdated = self.learning().flat_map(|input| {
            let has_urgent = new.iter().any(|job| {
                job.spec.kind != JobKind::Selfplay && job.spec.configuration == input.effort.name
            });
            let is_old = move |job: &OwnJob| {
                has_urgent
                    && job.kind == JobKind::Selfplay
                    && !job.has_checkpoint
                    && input.copy.now.since(job.submitted) > SELFPLAY_AGE_MAX
            };
            let (fleet, settings) = (&self.fleet, input.settings());
            let is_misplaced = |job: &OwnJob| fleet.is_misplaced(job, settings.device(job.kind));
            let jobs = input
                .copy
                .own_jobs
                .iter()
                .filter(|job| is_queued(job.phase));
            jobs.filter_map(move |job| {
                // A training keeps its checkpoint if it only needs another machine.
                let can_move = input.copy.has_level_10
                    && job.labels.iter().any(|label| is_node_label(label))
                    && job.device == fleet.device(job.kind, settings.device(job.kind));
                let is_overdue = input.copy.now.since(job.changed) > TIE_WAIT_MAX;
                match (can_move, is_old(job) || is_misplaced(job)) {
                    (true, is_stuck) => {
                        (is_stuck || is_overdue).then_some(Body::Untie { job: job.job })
                    }
                    (false, is_stuck) => is_stuck.then(|| Body::cancel(job.job)),
                }
            })
        });
        outdated.collect()
    }
}

/// Returns the command that makes `own` the cluster's start options, if it has none.
pub fn record_start(state: &State, own: &StartOptions) -> Option<Body> {
    let has_any = own.configurations.names().next().is_some();
    (has_any && state.setting(START).is_none()).then(|| {
        Body::WriteSetting(SettingWrite {
            key: START.to_owned(),
            value: Some(own.to_string()),
            expected: Expected::Absent,
            author: "scheduler".to_owned(),
            guard: None,
        })
    })
}

fn is_queued(phase: JobPhase) -> bool {
    matches!(phase, JobPhase::Delayed | JobPhase::Ready)
}

fn unwanted_jobs(state: &State, efforts: &[Effort]) -> Vec<JobId> {
    let jobs = state.scheduled_jobs().map(|(job, _)| job).filter(|job| {
        let name = job.spec.configuration();
        let effort = efforts.iter().find(|effort| Some(&effort.name) == name);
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

/// Chooses the device for a training or a match, and the node for a training. That stays where the newest network was
/// trained, because any other node would first download the window, and start a new optimiser.
fn place(
    mut job: PlannedJob,
    copy: &LoopSnapshot,
    sizing: &Sizing<'_>,
    fleet: &mut Fleet,
) -> PlannedJob {
    let device = sizing.device(job.spec.kind);
    job.spec.needs.device = device;
    if job.spec.kind == JobKind::Train {
        let trained = with_origins(&copy.models).filter(|(_, it)| *it != NetworkOrigin::Foreign);
        let kept = trained.last().map(|(model, _)| model.record.holder);
        // Below level 10, a tied training could not move.
        let kept = kept.filter(|_| copy.has_level_10);
        // With a GPU of its own it plays no games, by which it could be compared with the others.
        let is_settled = sizing.has_own_trainer() && copy.models.len() >= NETWORKS_TO_SETTLE;
        let trainer = fleet.reserve_trainer(device, kept, is_settled);
        // A GPU that is kept for the trainer claims nobody's self-play.
        let is_awaited = (trainer.as_ref()).is_some_and(|node| fleet.awaited.contains(node));
        if sizing.has_own_trainer() && !is_awaited {
            job.spec.priority = PRIORITY_OWN_GPU;
        }
        job.labels.extend(trainer);
    }
    job
}

#[cfg(test)]
#[path = "round_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "budget_tests.rs"]
mod budget_tests;

#[cfg(test)]
#[path = "gpu_tests.rs"]
mod gpu_tests;

#[cfg(test)]
#[path = "share_tests.rs"]
mod share_tests;
