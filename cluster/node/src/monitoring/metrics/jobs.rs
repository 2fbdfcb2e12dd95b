//! Counts the ends of jobs and attempts, and their waiting and running times.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use riftmesh_base::histogram::DurationHistogram;
use riftmesh_base::{JobId, Millis, NodeId};
use riftmesh_httpd::metrics::exposition::Exposition;
use riftmesh_statemachine::attempt::{AttemptEnd, JobAttempt};
use riftmesh_statemachine::command::Loss;
use riftmesh_statemachine::job::{JobKind, JobPhase};
use riftmesh_statemachine::{Effect, State};

use crate::monitoring::event_page::entered_state;

/// The number of waiting-time histograms with a tenant's name. Tenants come and go, so later ones share a label.
const NAMED_WAITS_MAX: usize = 64;
const OTHER_TENANTS: &str = "(other)";
/// The range of buckets, in seconds.
const JOB_TIMES: RangeInclusive<f64> = 0.1..=50_000.0;

const LOSSES: [Loss; 13] = [
    Loss::Silent,
    Loss::Down,
    Loss::Died,
    Loss::Replaced,
    Loss::Left,
    Loss::Process,
    Loss::TakenBack,
    Loss::Drained,
    Loss::CannotStart,
    Loss::NoSpace,
    Loss::NoDevice,
    Loss::MissingInput,
    Loss::Stalled,
];
const DONE: AttemptLabels = ("done", "");
const FAILED: AttemptLabels = ("failed", "error");
const TIMED_OUT: AttemptLabels = ("failed", "time-limit");
const PREEMPTED: AttemptLabels = ("preempted", "");
const CANCELLED: AttemptLabels = ("cancelled", "");

type AttemptLabels = (&'static str, &'static str);

/// Returns the built-in kinds, and `None` for the tasks.
pub(super) fn kinds() -> impl Iterator<Item = Option<JobKind>> {
    JobKind::ALL.map(Some).into_iter().chain([None])
}

/// All tasks share a label, because users choose their names.
pub(super) fn kind_label(kind: Option<JobKind>) -> String {
    kind.map_or_else(|| "task".to_owned(), |kind| kind.to_string())
}

/// Job statistics for the time in which this node led.
#[derive(Debug, Clone)]
pub struct JobMetrics {
    jobs: BTreeMap<(Option<JobKind>, JobPhase), u64>,
    /// Keyed by kind, outcome and reason.
    attempts: BTreeMap<(Option<JobKind>, &'static str, &'static str), u64>,
    waits: BTreeMap<(Option<JobKind>, String), DurationHistogram>,
    runs: BTreeMap<Option<JobKind>, DurationHistogram>,
}

/// Every series that is known in advance starts at zero, because `rate` does not count a series' first value.
impl Default for JobMetrics {
    fn default() -> Self {
        let mut metrics = Self {
            jobs: BTreeMap::new(),
            attempts: BTreeMap::new(),
            waits: BTreeMap::new(),
            runs: BTreeMap::new(),
        };
        let outcome = |loss: Loss| if loss.is_return() { "returned" } else { "lost" };
        let losses = LOSSES.map(|loss| (outcome(loss), loss_label(loss)));
        // Only a job's first hang is a return.
        let hung_again = ("lost", loss_label(Loss::Stalled));
        let usual = [DONE, FAILED, TIMED_OUT, PREEMPTED, CANCELLED, hung_again];
        // From level 9 on these cost no loss.
        let free = [Loss::Left, Loss::Drained].map(|reason| ("returned", loss_label(reason)));
        for kind in kinds() {
            for phase in JobPhase::ALL.into_iter().filter(|phase| phase.is_final()) {
                metrics.jobs.insert((kind, phase), 0);
            }
            for (outcome, reason) in usual.into_iter().chain(losses).chain(free) {
                metrics.attempts.insert((kind, outcome, reason), 0);
            }
            metrics.waits.entry((kind, String::new())).or_default();
            metrics.runs.entry(kind).or_default();
        }
        metrics
    }
}

impl JobMetrics {
    pub fn record(&mut self, effect: &Effect, job: &JobContext) {
        if let Some(waited) = job.waited {
            self.record_wait(job.kind, &job.tenant, waited);
        }
        if let Some(phase) = entered_state(effect).filter(|phase| phase.is_final()) {
            *self.jobs.entry((job.kind, phase)).or_default() += 1;
        }
        let end = job.attempt.as_ref().map(|attempt| &attempt.end);
        if let Some((outcome, reason)) = attempt_labels(effect, end).filter(|_| !job.is_array) {
            let key = (job.kind, outcome, reason);
            *self.attempts.entry(key).or_default() += 1;
        }
        if let (Effect::JobDone { .. }, Some(attempt)) = (effect, &job.attempt) {
            let took = attempt.ended.since(attempt.began).duration();
            self.runs.entry(job.kind).or_default().record(took);
        }
    }

    fn record_wait(&mut self, kind: Option<JobKind>, tenant: &str, waited: Millis) {
        let mut key = (kind, tenant.to_owned());
        if self.waits.len() >= NAMED_WAITS_MAX && !self.waits.contains_key(&key) {
            key.1 = OTHER_TENANTS.to_owned();
        }
        self.waits.entry(key).or_default().record(waited.duration());
    }

    pub fn write(&self, out: &mut Exposition) {
        let mut family = out.counter("riftmesh_jobs_ended_total", "Jobs that have ended.");
        for (&(kind, phase), &count) in &self.jobs {
            let kind = kind_label(kind);
            family.sample(&[("kind", &kind), ("state", phase.as_str())], count as f64);
        }
        let mut family = out.counter("riftmesh_attempts_ended_total", "Attempts that have ended.");
        for (&(kind, outcome, reason), &count) in &self.attempts {
            let kind = kind_label(kind);
            let labels = [("kind", &*kind), ("outcome", outcome), ("reason", reason)];
            family.sample(&labels, count as f64);
        }
        let help = "Time to a grant from the submission, start time or previous attempt.";
        let mut family = out.histogram("riftmesh_job_wait_duration_seconds", help, JOB_TIMES);
        for ((kind, tenant), waits) in &self.waits {
            family.sample(&[("kind", &kind_label(*kind)), ("tenant", tenant)], waits);
        }
        let help = "Running time of successful attempts.";
        let mut family = out.histogram("riftmesh_job_run_duration_seconds", help, JOB_TIMES);
        for (kind, runs) in &self.runs {
            family.sample(&[("kind", &kind_label(*kind))], runs);
        }
    }
}

/// Returns the outcome and reason if the effect ends an attempt. A job's error text is never a label.
fn attempt_labels(effect: &Effect, end: Option<&AttemptEnd>) -> Option<AttemptLabels> {
    Some(match (effect, end) {
        (Effect::JobDone { .. }, _) => DONE,
        (Effect::JobFailed { .. }, Some(AttemptEnd::TimedOut)) => TIMED_OUT,
        (Effect::JobFailed { .. }, _) => FAILED,
        (Effect::JobLost { reason, .. }, _) => ("lost", loss_label(*reason)),
        (Effect::JobReturned { reason, .. }, _) => ("returned", loss_label(*reason)),
        (Effect::JobGaveWay { .. }, _) => PREEMPTED,
        (Effect::JobCancelled { .. }, Some(AttemptEnd::Cancelled)) => CANCELLED,
        _ => return None,
    })
}

fn loss_label(loss: Loss) -> &'static str {
    match loss {
        Loss::Silent => "silent",
        Loss::Down => "down",
        Loss::Died => "died",
        Loss::Replaced => "replaced",
        Loss::Left => "left",
        Loss::Process => "process",
        Loss::TakenBack => "taken-back",
        Loss::Drained => "drained",
        Loss::CannotStart => "cannot-start",
        Loss::NoSpace => "no-space",
        Loss::NoDevice => "no-device",
        Loss::MissingInput => "missing-input",
        Loss::Stalled => "stalled",
    }
}

/// A job at the time of an effect: what the effect itself does not say about it.
#[derive(Debug)]
pub struct JobContext {
    /// `None` for a task.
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
        let record = state.job_record(job);
        let record = record.filter(|record| record.spec.member().is_none())?;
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

#[cfg(test)]
mod tests {
    use riftmesh_statemachine::Body;
    use riftmesh_statemachine::job::JobOwner;

    use super::*;
    use crate::monitoring::health::world::HealthWorld;

    #[test]
    fn tenants_cannot_add_series_without_end() {
        let mut metrics = JobMetrics::default();
        for tenant in (0..1_000).chain([0]) {
            metrics.record_wait(Some(JobKind::Train), &tenant.to_string(), Millis(5));
        }
        let count = |tenant: &str| metrics.waits[&(Some(JobKind::Train), tenant.to_owned())].count;
        assert_eq!(metrics.waits.len(), NAMED_WAITS_MAX + 1);
        assert_eq!((count("0"), count(OTHER_TENANTS)), (2, 940));
    }

    #[test]
    fn the_end_of_a_named_task_is_counted() {
        let mut world = HealthWorld::at_level(9, 0);
        let job = world.submit_named(JobOwner::User);
        world.apply(Body::cancel(job));
        let effect = Effect::JobCancelled { job };
        let context = JobContext::of(&world.state, &effect, world.now).unwrap();
        let (mut metrics, mut out) = (JobMetrics::default(), Exposition::default());
        metrics.record(&effect, &context);
        metrics.write(&mut out);
        let series = r#"jobs_ended_total{kind="task",state="cancelled"} 1"#;
        assert!(out.text().unwrap().contains(series));
    }

    #[test]
    fn series_exist_before_their_first_event() {
        let mut out = Exposition::default();
        JobMetrics::default().write(&mut out);
        let text = out.text().unwrap();
        for series in [
            r#"attempts_ended_total{kind="train",outcome="failed",reason="error"} 0"#,
            r#"attempts_ended_total{kind="train",outcome="lost",reason="down"} 0"#,
            r#"attempts_ended_total{kind="evaluate",outcome="returned",reason="no-space"} 0"#,
            r#"jobs_ended_total{kind="train",state="dead"} 0"#,
            r#"job_run_duration_seconds_count{kind="train"} 0"#,
        ] {
            assert!(text.contains(series), "{series}");
        }
    }
}
