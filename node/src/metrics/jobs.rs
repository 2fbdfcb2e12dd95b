//! Counts the ends of jobs and attempts, and their waiting and running times.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use riftmesh_base::Millis;
use riftmesh_base::histogram::DurationHistogram;
use riftmesh_statemachine::Effect;
use riftmesh_statemachine::attempt::AttemptEnd;
use riftmesh_statemachine::command::Loss;
use riftmesh_statemachine::job::{JobKind, JobPhase};

use super::Exposition;
use super::job_context::JobContext;

/// The number of waiting-time histograms with a tenant's name. Tenants come and go, so later ones share a label.
const NAMED_WAITS_MAX: usize = 64;
/// The label of the remaining tenants.
const OTHER_TENANTS: &str = "(other)";
/// The range of buckets, in seconds.
const JOB_TIMES: RangeInclusive<f64> = 0.1..=50_000.0;

/// Job statistics for the time in which this node led.
#[derive(Debug, Clone, Default)]
pub struct JobMetrics {
    jobs: BTreeMap<(JobKind, JobPhase), u64>,
    /// Keyed by kind, outcome and reason.
    attempts: BTreeMap<(JobKind, &'static str, &'static str), u64>,
    waits: BTreeMap<(JobKind, String), DurationHistogram>,
    runs: BTreeMap<JobKind, DurationHistogram>,
}

impl JobMetrics {
    /// Counts an effect on a job.
    pub fn record(&mut self, effect: &Effect, job: &JobContext) {
        if let Some(waited) = job.waited {
            self.record_wait(job.kind, &job.tenant, waited);
        }
        if let Some(phase) = final_phase(effect) {
            *self.jobs.entry((job.kind, phase)).or_default() += 1;
        }
        let end = job.attempt.as_ref().map(|attempt| &attempt.end);
        if let Some((outcome, reason)) = attempt_labels(effect, end) {
            *self
                .attempts
                .entry((job.kind, outcome, reason))
                .or_default() += 1;
        }
        if let (Effect::JobDone { .. }, Some(attempt)) = (effect, &job.attempt) {
            let took = attempt.ended.since(attempt.began).duration();
            self.runs.entry(job.kind).or_default().record(took);
        }
    }

    fn record_wait(&mut self, kind: JobKind, tenant: &str, waited: Millis) {
        let mut key = (kind, tenant.to_owned());
        if self.waits.len() >= NAMED_WAITS_MAX && !self.waits.contains_key(&key) {
            key.1 = OTHER_TENANTS.to_owned();
        }
        self.waits.entry(key).or_default().record(waited.duration());
    }

    /// Adds the metrics to a scrape.
    pub fn write(&self, out: &mut Exposition) {
        let mut family = out.counter("riftmesh_jobs_ended_total", "Jobs that have ended.");
        for kind in JobKind::ALL {
            // Zeros let `increase` see the first dead job.
            for phase in JobPhase::ALL.into_iter().filter(|phase| phase.is_final()) {
                let count = self.jobs.get(&(kind, phase)).copied().unwrap_or(0);
                let kind = kind.to_string();
                family.sample(&[("kind", &kind), ("state", phase.as_str())], count as f64);
            }
        }
        let mut family = out.counter("riftmesh_attempts_ended_total", "Attempts that have ended.");
        for (&(kind, outcome, reason), &count) in &self.attempts {
            let kind = kind.to_string();
            let labels = [("kind", &*kind), ("outcome", outcome), ("reason", reason)];
            family.sample(&labels, count as f64);
        }
        let mut family = out.histogram(
            "riftmesh_job_wait_duration_seconds",
            "Time to a grant from the submission, start time or previous attempt.",
            JOB_TIMES,
        );
        for ((kind, tenant), waits) in &self.waits {
            family.sample(&[("kind", &kind.to_string()), ("tenant", tenant)], waits);
        }
        let mut family = out.histogram(
            "riftmesh_job_run_duration_seconds",
            "Running time of successful attempts.",
            JOB_TIMES,
        );
        for (kind, runs) in &self.runs {
            family.sample(&[("kind", &kind.to_string())], runs);
        }
    }
}

fn final_phase(effect: &Effect) -> Option<JobPhase> {
    match effect {
        Effect::JobDone { .. } => Some(JobPhase::Done),
        Effect::JobCancelled { .. } => Some(JobPhase::Cancelled),
        Effect::JobDead { .. } => Some(JobPhase::Dead),
        _ => None,
    }
}

/// Returns the outcome and reason if the effect ends an attempt. A job's error text is never a label.
fn attempt_labels(
    effect: &Effect,
    end: Option<&AttemptEnd>,
) -> Option<(&'static str, &'static str)> {
    Some(match (effect, end) {
        (Effect::JobDone { .. }, _) => ("done", ""),
        (Effect::JobFailed { .. }, Some(AttemptEnd::TimedOut)) => ("failed", "time-limit"),
        (Effect::JobFailed { .. }, _) => ("failed", "error"),
        (Effect::JobLost { reason, .. }, _) => ("lost", loss_label(*reason)),
        (Effect::JobReturned { reason, .. }, _) => ("returned", loss_label(*reason)),
        (Effect::JobGaveWay { .. }, _) => ("preempted", ""),
        (Effect::JobCancelled { .. }, Some(AttemptEnd::Cancelled)) => ("cancelled", ""),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenants_cannot_add_series_without_end() {
        let mut metrics = JobMetrics::default();
        for tenant in (0..1_000).chain([0]) {
            metrics.record_wait(JobKind::Train, &tenant.to_string(), Millis(5));
        }
        let count = |tenant: &str| metrics.waits[&(JobKind::Train, tenant.to_owned())].count;
        assert_eq!(metrics.waits.len(), NAMED_WAITS_MAX + 1);
        assert_eq!((count("0"), count(OTHER_TENANTS)), (2, 936));
    }
}
