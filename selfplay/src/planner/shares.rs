//! Divides the time of the workers between the configurations, by weighted fair queueing.
//!
//! All configurations share one short backlog of self-play. Its next job goes to the configuration that has used the
//! least time for its share. CPUs and GPUs are accounted separately, because their seconds are not comparable.

use riftmesh_base::Millis;
use riftmesh_statemachine::job::{DeviceNeed, JobKind, JobPhase};

use super::jobs::PlannedJob;
use super::plan::{backoff_until, selfplay_job};
use super::round::{LoopInput, RoundInput};
use super::sizing::Sizing;

/// One more job is queued per this many slots, because several may finish within one round.
const SLOTS_PER_SPARE_JOB: u32 = 16;
/// Shorter self-play is not preempted, because that would save less time than its unfinished games have taken.
const PREEMPTIBLE_FROM: Millis = Millis::from_secs(20);

/// The account of one configuration on one kind of device.
struct Account<'a> {
    input: &'a LoopInput,
    sizing: Sizing<'a>,
    device: DeviceNeed,
    /// The milliseconds used, including the expected length of unfinished jobs.
    charged: f64,
    /// The number of self-play jobs that it may have.
    backlog_max: u32,
    /// Its unfinished self-play jobs.
    selfplay: u32,
    /// Those of them that wait for a retry, and so keep no slot busy.
    delayed: u32,
    not_before: Millis,
}

impl<'a> Account<'a> {
    fn open(round: &'a RoundInput, input: &'a LoopInput, device: DeviceNeed) -> Self {
        let (copy, sizing) = (&input.copy, input.sizing(&round.fleet));
        let jobs = || copy.own_jobs.iter().filter(|job| job.device == device);
        let unfinished = jobs().map(|job| {
            let expected = Millis(sizing.job_cost(job.kind, device) as u64);
            let began = job.leased.unwrap_or(copy.now);
            (began + expected)
                .max(copy.now)
                .since(began.max(round.since))
                .0 as f64
        });
        let selfplay = || jobs().filter(|job| job.kind == JobKind::Selfplay);
        let slots = match sizing.slots(device) {
            0 => 0,
            slots => slots + round.fleet.draining_jobs(device),
        };
        Self {
            charged: input.usage.spent(device) + unfinished.sum::<f64>(),
            backlog_max: slots + slots.div_ceil(SLOTS_PER_SPARE_JOB),
            selfplay: selfplay().count() as u32,
            delayed: selfplay()
                .filter(|job| job.phase == JobPhase::Delayed)
                .count() as u32,
            not_before: backoff_until(&copy.deaths, copy.now, JobKind::Selfplay),
            input,
            sizing,
            device,
        }
    }

    /// Returns the time used per share, after `jobs` more self-play jobs.
    fn virtual_time(&self, jobs: f64) -> f64 {
        (self.charged + jobs * self.sizing.job_cost(JobKind::Selfplay, self.device))
            / self.input.effort.share
    }

    /// Returns the place in line. Comparing the middle of the next job favours neither long nor short jobs.
    fn turn(&self) -> f64 {
        self.virtual_time(0.5)
    }

    /// True if the configuration can use the time that others leave to it.
    fn competes(&self) -> bool {
        self.backlog_max > 0 && self.delayed == 0 && self.not_before == Millis(0)
    }

    fn add_selfplay(&mut self) -> PlannedJob {
        let (settings, device) = (self.input.settings(), self.device);
        let suffix = if device == DeviceNeed::Cuda {
            ".gpu"
        } else {
            ""
        };
        let serial = format!("{}.{}{suffix}", self.input.copy.serial, self.selfplay);
        let mut job = selfplay_job(settings, self.sizing.selfplay_games(device), &serial);
        let cost = self.sizing.job_cost(JobKind::Selfplay, device);
        job.spec.needs.device = device;
        job.spec.not_before = self.not_before;
        job.labels.extend(
            self.sizing
                .fleet
                .selfplay_label(settings.selfplay_device, device),
        );
        job.is_preemptible &= cost >= PREEMPTIBLE_FROM.0 as f64;
        self.charged += cost;
        self.selfplay += 1;
        self.delayed += u32::from(self.not_before > Millis(0));
        job
    }
}

/// Returns the jobs to submit: the trainings that are `due`, the matches that their configurations can afford, and
/// self-play to fill the backlog.
pub fn share_out(round: &RoundInput, due: Vec<PlannedJob>) -> Vec<PlannedJob> {
    let (on_gpu, on_any) = due
        .into_iter()
        .partition(|job| job.spec.needs.device == DeviceNeed::Cuda);
    let mut jobs = share_by_jobs(round, DeviceNeed::Cuda, on_gpu);
    jobs.extend(share_by_jobs(round, DeviceNeed::Any, on_any));
    jobs
}

fn share_by_jobs(
    round: &RoundInput,
    device: DeviceNeed,
    mut jobs: Vec<PlannedJob>,
) -> Vec<PlannedJob> {
    let mut accounts: Vec<_> = round
        .learning()
        .map(|input| Account::open(round, input, device))
        .collect();
    let is_spare = round.fleet.idle_slots(JobKind::Evaluate, device) > 0;
    jobs.retain(|job| admit(&mut accounts, job, is_spare));
    while let Some(account) = next_to_play(&mut accounts) {
        jobs.push(account.add_selfplay());
    }
    jobs
}

/// Charges a training or match to its account. Returns false for a match of a configuration that is ahead of its share,
/// because a verdict on a large board would otherwise take the cluster for half an hour.
fn admit(accounts: &mut [Account<'_>], job: &PlannedJob, is_spare: bool) -> bool {
    let competing = accounts.iter().filter(|account| account.competes());
    let limit = competing
        .map(|account| account.virtual_time(1.0))
        .fold(f64::INFINITY, f64::min);
    let mut accounts = accounts.iter_mut();
    let Some(own) = accounts.find(|account| account.input.effort.name == job.spec.configuration)
    else {
        return false;
    };
    let is_admitted = job.spec.kind == JobKind::Train || is_spare || own.virtual_time(0.0) <= limit;
    if is_admitted {
        own.charged += own.sizing.job_cost(job.spec.kind, own.device);
    }
    is_admitted
}

/// Returns the account that gets the next self-play job, or `None` if the backlog is full.
fn next_to_play<'a, 'b>(accounts: &'a mut [Account<'b>]) -> Option<&'a mut Account<'b>> {
    let backlog: u32 = accounts
        .iter()
        .map(|account| account.selfplay - account.delayed)
        .sum();
    let has_room = accounts.iter().any(|account| backlog < account.backlog_max);
    let open = accounts
        .iter_mut()
        .filter(|account| has_room && account.selfplay < account.backlog_max);
    open.min_by(|a, b| a.turn().total_cmp(&b.turn()))
}
