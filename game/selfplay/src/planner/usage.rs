//! Measures the speed of the learning loops' jobs.
//!
//! Everything comes from the attempts in the replicated state, so a new leader continues with the same figures.

use std::collections::BTreeMap;

use riftmesh_base::{BlobHash, ConfigurationName, Millis, NetShape, NodeId};
use riftmesh_learning::train::{DRAWS_PER_NEWEST_ROW, TrainSettings, reads_newest_rows};
use riftmesh_statemachine::State;
use riftmesh_statemachine::job::{DeviceNeed, JobKind, JobPhase, Output, StoredJob};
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
    /// The budget of self-play.
    simulations: u64,
    ended: Millis,
    /// The shape that was trained or that played, if a network did.
    shape: Option<NetShape>,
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
    /// The self-play jobs that GPUs run now.
    gpu_jobs: u32,
    /// The time of the last change of a setting that makes earlier speeds useless.
    pub since: Millis,
    /// The champion's shape, which self-play has.
    pub playing_shape: Option<NetShape>,
}

impl LoopUsage {
    pub fn of(state: &State, name: &ConfigurationName) -> Self {
        let keys = SPEED_KEYS.map(|key| [setting_key(None, key), setting_key(Some(name), key)]);
        let mut changes = state.setting_changes(None);
        let change = changes.find(|it| it.key == START || keys.as_flattened().contains(&it.key));
        // Earlier jobs had other parameters.
        let since = change.map_or(Millis(0), |change| change.at);
        let players = state.scheduled_jobs().filter(|(job, _)| {
            job.spec.kind() == Some(JobKind::Selfplay)
                && job.spec.configuration() == Some(name)
                && job.spec.needs.device == DeviceNeed::Cuda
                && job.state.phase() == JobPhase::Leased
        });
        let mut usage = Self {
            gpu_jobs: players.count() as u32,
            since,
            playing_shape: shape_of(state, name, state.champion(name)),
            ..Self::default()
        };
        for kind in JobKind::ALL {
            for device in [DeviceNeed::Any, DeviceNeed::Cuda] {
                // Many GPUs end their jobs in waves, so their rate needs two jobs of each.
                let most = match (kind, device) {
                    (JobKind::Selfplay, DeviceNeed::Cuda) => {
                        JOBS_MAX.max(2 * usage.gpu_jobs as usize)
                    }
                    _ => JOBS_MAX,
                };
                let done = state.done_jobs(name, kind, device);
                let own = done
                    .take(most + FOREIGN_JOBS_MAX)
                    .take_while(|job| job.submitted >= since)
                    .filter(|job| job.is_planned());
                let samples = usage.samples.entry((kind, device)).or_default();
                for job in own.take(most) {
                    let Ok(work) = serde_json::from_str(&job.spec.payload) else {
                        continue;
                    };
                    if let Some(Output::Segment(segment)) = job.outputs.first() {
                        usage.rows += u64::from(segment.rows);
                        usage.games += u64::from(segment.games);
                    }
                    usage.draws.extend(draws(state, job, &work));
                    // Jobs from before the shape grew were faster.
                    let shape = samples.first().map(|newest| newest.shape);
                    let is_alike = |sample: &Sample| shape.is_none_or(|it| it == sample.shape);
                    samples.extend(sample(state, job, &work).filter(is_alike));
                }
            }
        }
        usage
    }

    /// Returns the milliseconds per training row or match game, if they are known. For self-play they are per game and
    /// simulation of the budget. Until a new `shape` has been measured, they follow from those of the last.
    pub fn unit_cost(
        &self,
        kind: JobKind,
        device: DeviceNeed,
        shape: Option<NetShape>,
    ) -> Option<f64> {
        let recent = self.recent(kind, device)?;
        let cost = match (kind, device) {
            // A GPU's training with a new batch compiles kernels for minutes, and a short one is mostly its start.
            (JobKind::Train, DeviceNeed::Cuda) => {
                let mut costs = Vec::from_iter(recent.chunks(1).map(unit_cost));
                costs.sort_by(f64::total_cmp);
                costs[costs.len() / 4]
            }
            // The speed of a GPU's job swings with its neighbours, so all jobs count.
            (JobKind::Selfplay, DeviceNeed::Cuda) => unit_cost(&self.samples[&(kind, device)]),
            _ => unit_cost(recent),
        };
        let shapes = shape.zip(recent[0].shape);
        Some(cost * shapes.map_or(1.0, |(shape, measured)| relative_work(shape, measured)))
    }

    /// Returns the number of self-play jobs that GPUs run at the measured speed, which includes that they share a GPU.
    /// Slow rentals often leave before a job ends, so no more count than the finished jobs account for.
    pub fn gpu_players(&self) -> f64 {
        let samples = self.samples.get(&(JobKind::Selfplay, DeviceNeed::Cuda));
        let running = self.gpu_jobs as usize;
        let samples = samples.filter(|samples| samples.len() >= running);
        let Some([later @ .., oldest]) = samples.map(Vec::as_slice) else {
            return running as f64;
        };
        let worked: f64 = later.iter().map(|sample| sample.millis).sum();
        let time = later.first().unwrap_or(oldest).ended.since(oldest.ended);
        (worked / time.0.max(1) as f64).min(running as f64)
    }

    /// Returns the budget that all recent self-play on one kind of device has had at least, if it has gone on `after`.
    pub fn steady_budget(&self, after: Millis) -> u64 {
        let least = |device| {
            let recent = self.recent(JobKind::Selfplay, device)?;
            let is_steady = recent.len() == SAMPLES && recent[0].ended >= after;
            let budgets = recent.iter().map(|sample| sample.simulations);
            budgets.min().filter(|_| is_steady)
        };
        least(DeviceNeed::Any)
            .max(least(DeviceNeed::Cuda))
            .unwrap_or(0)
    }

    /// Returns the mean length of recent jobs in milliseconds.
    pub fn job_cost(&self, kind: JobKind, device: DeviceNeed) -> Option<f64> {
        let recent = self.recent(kind, device)?;
        Some(recent.iter().map(|sample| sample.millis).sum::<f64>() / recent.len() as f64)
    }

    pub fn rows_per_game(&self) -> Option<f64> {
        (self.rows > 0).then(|| self.rows as f64 / self.games.max(1) as f64)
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
        let newest = match reads_newest_rows(&settings, each) {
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
        simulations: work.simulations,
        ended: attempt.ended,
        shape: match job.outputs.first()? {
            Output::Model(model) => model.shape.parse().ok(),
            Output::Segment(segment) => shape_of(state, job.spec.configuration()?, segment.model),
            Output::Match(_) => None,
        },
    })
}

fn shape_of(state: &State, name: &ConfigurationName, model: Option<BlobHash>) -> Option<NetShape> {
    state.model(name, model?)?.record.shape.parse().ok()
}

/// Returns how many times as much work a network of `shape` takes as one of `unit`.
pub fn relative_work(shape: NetShape, unit: NetShape) -> f64 {
    let work = |shape: NetShape| (shape.blocks() * shape.channels().pow(2)) as f64;
    work(shape) / work(unit)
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
        Output::Model(model) => {
            let parent = (model.parent).and_then(|it| state.model(job.spec.configuration()?, it));
            // A GPU's first training of a shape mostly compiles kernels and downloads the window.
            let is_warm = job.spec.needs.device == DeviceNeed::Any
                || parent.is_some_and(|it| {
                    it.record.holder == model.holder && it.record.shape == model.shape
                });
            draws(state, job, work)
                .map(|(_, drawn)| drawn)
                .filter(|_| is_warm)
        }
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
            simulations: 1,
            ended: Millis(0),
            shape: None,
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
