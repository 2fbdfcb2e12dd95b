//! Measures the speed of the learning loops' jobs.
//!
//! Everything comes from the attempts in the replicated state, so a new leader continues with the same figures.

use std::collections::BTreeMap;

use riftmesh_base::{ConfigurationName, Millis, NodeId};
use riftmesh_learning::train::{DRAWS_PER_NEWEST_ROW, TrainSettings, reads_newest_rows};
use riftmesh_statemachine::State;
use riftmesh_statemachine::job::{DeviceNeed, JobKind, Output, StoredJob};
use serde::Deserialize;

use super::keys::{START, setting_key};

/// The number of done jobs to look at for each configuration, kind and device. They also give the speeds of nodes.
const JOBS_MAX: usize = 24;
/// The search for them passes at most this many jobs of other people, because every round repeats it.
const FOREIGN_JOBS_MAX: usize = 256;
/// The number of recent jobs that give a speed.
const SAMPLES: usize = 8;
/// A node's speed includes this many imagined jobs of the mean speed, because one job's games may be short by chance.
const PRIOR_JOBS: f64 = 2.0;
/// The keys whose change makes earlier speeds useless.
const SPEED_KEYS: [&str; 6] = [
    "shape",
    "budget",
    "batch",
    "engines",
    "row-percent",
    "quick-percent",
];

/// The fields of a job's payload that give its amount of work; those of other kinds of job are zero. Every round reads
/// them, and parsing the trainings' lists of segments too would take more than half of its time.
#[derive(Default, Deserialize)]
#[serde(default)]
struct PlannedWork {
    simulations: u64,
    steps: u64,
    batch: u64,
    rows: u64,
}

/// A job that was done in one attempt.
#[derive(Debug, Clone, Copy)]
struct Sample {
    node: NodeId,
    millis: f64,
    /// Rows trained on, games of a match, or games of self-play times their budget.
    units: f64,
}

/// The recent work of one configuration. Jobs that people submit do not count.
#[derive(Debug, Clone, Default)]
pub struct LoopUsage {
    /// Newest first.
    samples: BTreeMap<(JobKind, DeviceNeed), Vec<Sample>>,
    /// The rows that each recent training drew, by the number of rows that existed when it was planned.
    draws: BTreeMap<u64, u64>,
    /// The rows and the games of recent self-play.
    rows: u64,
    games: u64,
    /// The stored size of a row.
    row_bytes: f64,
}

impl LoopUsage {
    pub fn of(state: &State, name: &ConfigurationName) -> Self {
        let keys = SPEED_KEYS.map(|key| [setting_key(None, key), setting_key(Some(name), key)]);
        let mut changes = state.setting_changes(None);
        let change = changes.find(|it| it.key == START || keys.as_flattened().contains(&it.key));
        // Earlier jobs had other parameters.
        let since = change.map_or(Millis(0), |change| change.at);
        let ledger = state.ledger(name);
        let mut usage = Self {
            row_bytes: ledger.bytes as f64 / ledger.rows.max(1) as f64,
            ..Self::default()
        };
        for kind in JobKind::ALL {
            for device in [DeviceNeed::Any, DeviceNeed::Cuda] {
                let done = state.done_jobs(name, kind, device);
                let own = done
                    .take(JOBS_MAX + FOREIGN_JOBS_MAX)
                    .take_while(|job| job.submitted >= since)
                    .filter(|job| job.is_planned());
                let samples = usage.samples.entry((kind, device)).or_default();
                for job in own.take(JOBS_MAX) {
                    let Ok(work) = serde_json::from_str(&job.spec.payload) else {
                        continue;
                    };
                    if let Some(Output::Segment(segment)) = job.outputs.first() {
                        usage.rows += u64::from(segment.rows);
                        usage.games += u64::from(segment.games);
                    }
                    usage.draws.extend(draws(state, job, &work));
                    samples.extend(sample(state, job, &work));
                }
            }
        }
        usage
    }

    /// Returns the milliseconds per training row or match game, if they are known. For self-play they are per game and
    /// simulation of the budget.
    pub fn unit_cost(&self, kind: JobKind, device: DeviceNeed) -> Option<f64> {
        self.recent(kind, device).map(unit_cost)
    }

    /// Returns the mean length of recent jobs in milliseconds.
    pub fn job_cost(&self, kind: JobKind, device: DeviceNeed) -> Option<f64> {
        let recent = self.recent(kind, device)?;
        Some(recent.iter().map(|sample| sample.millis).sum::<f64>() / recent.len() as f64)
    }

    pub fn rows_per_game(&self) -> Option<f64> {
        (self.rows > 0).then(|| self.rows as f64 / self.games.max(1) as f64)
    }

    /// Returns the node of the last training on a CPU.
    pub fn last_trainer(&self) -> Option<NodeId> {
        Some(self.recent(JobKind::Train, DeviceNeed::Any)?.first()?.node)
    }

    /// Estimates the share of recent rows that are trained on. Most trainings read the newest rows. The rest is
    /// random: with `d` such draws for each new row, they miss one with probability `exp(-d)`. Validation rows are
    /// never drawn.
    pub fn trained_share(&self) -> Option<f64> {
        let recent: Vec<_> = self.draws.iter().rev().take(SAMPLES + 1).collect();
        let ((begin, _), later) = recent.split_last()?;
        let played = later.first()?.0 - *begin;
        let drawn: u64 = later.iter().map(|(_, drawn)| **drawn).sum();
        let settings = TrainSettings::default();
        let eligible = 1.0 - settings.validation_share;
        let draws = drawn as f64 / (eligible * played as f64);
        let each = drawn as f64 / later.len() as f64;
        let newest = match reads_newest_rows(&settings, each, self.row_bytes) {
            true => draws / DRAWS_PER_NEWEST_ROW,
            false => 0.0,
        };
        let missed = (1.0 - newest).max(0.0) * (newest - draws).exp();
        Some(eligible * (1.0 - missed))
    }

    fn recent(&self, kind: JobKind, device: DeviceNeed) -> Option<&[Sample]> {
        self.samples.get(&(kind, device))?.chunks(SAMPLES).next()
    }
}

/// Returns the entry of [`LoopUsage::draws`] for a training. It may have stopped before its planned steps.
fn draws(state: &State, job: &StoredJob, work: &PlannedWork) -> Option<(u64, u64)> {
    let Output::Model(model) = job.outputs.first()? else {
        return None;
    };
    let parent = (model.parent).and_then(|hash| state.model(job.spec.configuration()?, hash));
    let steps = (model.steps).saturating_sub(parent.map_or(0, |parent| parent.record.steps));
    Some((work.rows, steps.min(work.steps) * work.batch))
}

fn sample(state: &State, job: &StoredJob, work: &PlannedWork) -> Option<Sample> {
    let [attempt] = state.attempts(job.id) else {
        return None;
    };
    Some(Sample {
        node: attempt.node,
        millis: attempt.ended.since(attempt.began).0.max(1) as f64,
        units: comparable_units(state, job, work).filter(|units| *units > 0)? as f64,
    })
}

/// Returns the work of a finished job, unless its players cost much less or more than those of the next jobs.
fn comparable_units(state: &State, job: &StoredJob, work: &PlannedWork) -> Option<u64> {
    match job.outputs.first()? {
        Output::Segment(segment) => {
            let has_champion = state.champion(job.spec.configuration()?).is_some();
            (segment.model.is_some() == has_champion)
                .then_some(u64::from(segment.games) * work.simulations)
        }
        Output::Match(played) => (played.opponent.simulations() > 0)
            .then(|| u64::from(played.wins) + u64::from(played.losses)),
        Output::Model(_) => draws(state, job, work).map(|(_, drawn)| drawn),
    }
}

fn unit_cost(samples: &[Sample]) -> f64 {
    let millis: f64 = samples.iter().map(|sample| sample.millis).sum();
    millis / samples.iter().map(|sample| sample.units).sum::<f64>()
}

/// Returns the speed of each measured node, where 1 is the mean of all nodes that did the same work.
pub fn node_speeds<'a>(loops: impl Iterator<Item = &'a LoopUsage>) -> BTreeMap<NodeId, f64> {
    let mut times = BTreeMap::<NodeId, (f64, f64, f64)>::new();
    for samples in loops.flat_map(|usage| usage.samples.values()) {
        let cost = unit_cost(samples);
        for sample in samples {
            let (usual, taken, jobs) = times.entry(sample.node).or_default();
            *usual += cost * sample.units;
            *taken += sample.millis;
            *jobs += 1.0;
        }
    }
    let speeds = times.into_iter().map(|(node, (usual, taken, jobs))| {
        (node, (usual / taken).powf(jobs / (jobs + PRIOR_JOBS)))
    });
    speeds.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the speed of a node whose `jobs` each took 60 % of the time of twelve other nodes' jobs.
    fn speed_after(jobs: usize) -> f64 {
        let sample = |node, millis| Sample {
            node: NodeId(node),
            millis,
            units: 1.0,
        };
        let mut samples = vec![sample(0, 60.0); jobs];
        samples.extend((1..=12).map(|node| sample(node, 100.0)));
        let usage = LoopUsage {
            samples: [((JobKind::Selfplay, DeviceNeed::Any), samples)].into(),
            ..LoopUsage::default()
        };
        node_speeds([&usage].into_iter())[&NodeId(0)]
    }

    #[test]
    fn one_short_job_does_not_make_a_node_clearly_faster() {
        assert!(speed_after(1) < 1.2);
        assert!(speed_after(6) > 1.3);
    }
}
