//! Keeps a short backlog of self-play for every configuration. The state's accounts decide whose job is granted next.

use riftmesh_base::Millis;
use riftmesh_statemachine::job::{DeviceNeed, JobKind, JobPhase};
use riftmesh_statemachine::models::ModelState;

use super::facts::LoopSnapshot;
use super::fleet::Fleet;
use super::jobs::PlannedJob;
use super::plan::{backoff_until, selfplay_job};
use super::round::LoopInput;
use super::sizing::Sizing;

/// One more job is queued per this many slots, because several may finish within one round.
const SLOTS_PER_SPARE_JOB: u32 = 16;
/// Shorter self-play is not preempted, because that would save less time than its unfinished games have taken.
const PREEMPTIBLE_FROM: Millis = Millis::from_secs(20);

/// Returns the self-play jobs that a configuration lacks on `device`. It may fill all slots, but only its share of
/// them waits in the queue, where other people's jobs of the same priority stand behind it.
pub fn refill(input: &LoopInput, fleet: &Fleet, device: DeviceNeed) -> Vec<PlannedJob> {
    let (copy, settings, sizing) = (&input.copy, input.settings(), input.sizing(fleet));
    let slots = match sizing.slots(device) {
        0 => return Vec::new(),
        _ if awaits_given_network(copy, &sizing) => return Vec::new(),
        slots => slots + fleet.draining_jobs(device),
    };
    let unfinished_max = slots + slots.div_ceil(SLOTS_PER_SPARE_JOB);
    let ready_max = (input.effort.share * f64::from(unfinished_max)).ceil() as u32;
    let jobs = copy.own_jobs.iter();
    let own = jobs.filter(|job| job.kind == JobKind::Selfplay && job.device == device);
    let unfinished = own.clone().count() as u32;
    let ready = own.filter(|job| job.phase == JobPhase::Ready).count() as u32;
    let wanted = unfinished_max.min(unfinished + ready_max.saturating_sub(ready));
    let suffix = match device {
        DeviceNeed::Any => "",
        DeviceNeed::Cuda => ".gpu",
    };
    let is_long = sizing.job_cost(JobKind::Selfplay, device) >= PREEMPTIBLE_FROM.0 as f64;
    let jobs = (unfinished..wanted).map(|number| {
        let serial = format!("{}.{number}{suffix}", copy.serial);
        let (games, budget) = (sizing.selfplay_games(device), sizing.budget());
        let mut job = selfplay_job(settings, games, budget, &serial);
        job.spec.needs.device = device;
        job.spec.not_before = backoff_until(&copy.deaths, copy.now, JobKind::Selfplay);
        let label = fleet.selfplay_label(settings.selfplay_device, device);
        job.labels.extend(label);
        // A trainer claims self-play before its next training is planned. Games are in surplus then, and steps are not.
        job.is_preemptible = (job.is_preemptible && is_long) || sizing.has_short_jobs();
        job
    });
    jobs.collect()
}

/// True while a run without games judges a network that it was given. The beginner would play meanwhile, and that
/// network would then be trained on a beginner's games.
fn awaits_given_network(copy: &LoopSnapshot, sizing: &Sizing<'_>) -> bool {
    copy.champion.is_none()
        && copy.ledger.rows == 0
        && (copy.models.iter()).any(|model| model.state == ModelState::Candidate)
        // Nobody waits for a verdict that may never come.
        && copy.deaths.get(&JobKind::Evaluate) == Some(&0)
        && sizing.fleet.has_reliable(JobKind::Evaluate, sizing.device(JobKind::Evaluate))
}
