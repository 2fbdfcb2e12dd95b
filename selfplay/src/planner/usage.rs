//! Measures the time that configurations have used and the speed of their jobs.
//!
//! Everything comes from the attempts in the replicated state, so a new leader continues with the same figures.

use std::collections::BTreeMap;

use riftmesh_base::{ConfigurationName, Millis, NodeId};
use riftmesh_statemachine::State;
use riftmesh_statemachine::job::{DeviceNeed, JobKind, JobPhase, Output, StoredJob};

use super::keys::{SHARES, START, setting_key};

/// Time that was used longer ago is forgotten.
const HORIZON: Millis = Millis::from_secs(3_600);
/// The number of finished jobs to look at, which bounds the time for which the state is locked.
const JOBS_MAX: usize = 2_000;
/// The number of recent jobs that give a speed.
const SAMPLES: usize = 8;
/// The keys whose change makes earlier speeds useless.
const SPEED_KEYS: [&str; 4] = ["shape", "budget", "batch", "engines"];

/// A job that was done in one attempt.
#[derive(Debug, Clone, Copy)]
struct Sample {
    node: NodeId,
    millis: f64,
    /// Games or training steps.
    units: f64,
}

/// The recent work of one configuration.
#[derive(Debug, Clone, Default)]
pub struct LoopUsage {
    /// Milliseconds of ended attempts since the shares last changed.
    spent: BTreeMap<DeviceNeed, u64>,
    /// Newest first.
    samples: BTreeMap<(JobKind, DeviceNeed), Vec<Sample>>,
    /// Jobs submitted before this time had other parameters.
    comparable_since: Millis,
}

impl LoopUsage {
    fn new(state: &State, name: &ConfigurationName) -> Self {
        let keys = SPEED_KEYS
            .iter()
            .flat_map(|key| [setting_key(None, key), setting_key(Some(name), key)]);
        let keys: Vec<_> = keys.chain([START.to_owned()]).collect();
        let change = state
            .setting_changes(None)
            .find(|change| keys.contains(&change.key));
        Self {
            comparable_since: change.map_or(Millis(0), |change| change.at),
            ..Self::default()
        }
    }

    /// Returns the milliseconds that ended attempts have taken on `device`.
    pub fn spent(&self, device: DeviceNeed) -> f64 {
        self.spent.get(&device).map_or(0.0, |millis| *millis as f64)
    }

    /// Returns the milliseconds per game or training step, if they are known.
    pub fn unit_cost(&self, kind: JobKind, device: DeviceNeed) -> Option<f64> {
        self.recent(kind, device).map(unit_cost)
    }

    /// Returns the mean length of recent jobs in milliseconds.
    pub fn job_cost(&self, kind: JobKind, device: DeviceNeed) -> Option<f64> {
        let recent = self.recent(kind, device)?;
        Some(recent.iter().map(|sample| sample.millis).sum::<f64>() / recent.len() as f64)
    }

    fn recent(&self, kind: JobKind, device: DeviceNeed) -> Option<&[Sample]> {
        self.samples.get(&(kind, device))?.chunks(SAMPLES).next()
    }

    fn add(&mut self, state: &State, job: &StoredJob, since: Millis) {
        let (device, attempts) = (job.spec.needs.device, state.attempts(job.id));
        let is_done = job.state.phase() == JobPhase::Done;
        *self.spent.entry(device).or_default() += match attempts {
            // Level 7 records no attempts. The time since submission is the closest that it has.
            [] if is_done => job.changed.since(job.submitted.max(since)).0,
            _ => attempts
                .iter()
                .map(|attempt| attempt.ended.since(attempt.began.max(since)).0)
                .sum::<u64>(),
        };
        if let [attempt] = attempts
            && job.submitted >= self.comparable_since
            && let Some(units) = comparable_units(state, job).filter(|units| *units > 0)
        {
            let millis = attempt.ended.since(attempt.began).0.max(1) as f64;
            let samples = self.samples.entry((job.spec.kind, device)).or_default();
            samples.push(Sample {
                node: attempt.node,
                millis,
                units: units as f64,
            });
        }
    }
}

/// Returns the work of a finished job, unless its players cost much less or more than those of the next jobs.
fn comparable_units(state: &State, job: &StoredJob) -> Option<u64> {
    match job.outputs.first()? {
        Output::Segment(segment) => {
            let has_champion = state.champion(&job.spec.configuration).is_some();
            (segment.model.is_some() == has_champion).then_some(segment.games.into())
        }
        Output::Match(played) => (played.opponent.simulations() > 0)
            .then(|| u64::from(played.wins) + u64::from(played.losses)),
        Output::Model(_) => Some(job.progress.1),
    }
}

fn unit_cost(samples: &[Sample]) -> f64 {
    let millis: f64 = samples.iter().map(|sample| sample.millis).sum();
    millis / samples.iter().map(|sample| sample.units).sum::<f64>()
}

/// The recent work of the learning loops. Jobs that users submit do not count.
#[derive(Debug, Clone, Default)]
pub struct ClusterUsage {
    /// The cluster time from which time is accounted.
    pub since: Millis,
    pub loops: BTreeMap<ConfigurationName, LoopUsage>,
}

impl ClusterUsage {
    pub fn of<'a>(state: &State, names: impl Iterator<Item = &'a ConfigurationName>) -> Self {
        let changed = state
            .setting(SHARES)
            .map_or(Millis(0), |shares| shares.changed);
        let since = changed.max(state.now().since(HORIZON));
        let mut loops: BTreeMap<_, _> = names
            .map(|name| (name.clone(), LoopUsage::new(state, name)))
            .collect();
        let ended = state.ended().take(JOBS_MAX).filter(|job| job.is_planned());
        for job in state.scheduled_jobs().map(|(job, _)| job).chain(ended) {
            if let Some(usage) = loops.get_mut(&job.spec.configuration) {
                usage.add(state, job, since);
            }
        }
        Self { since, loops }
    }

    /// Returns the speed of each measured node, where 1 is the mean of all nodes that did the same work.
    pub fn node_speeds(&self) -> BTreeMap<NodeId, f64> {
        let mut times = BTreeMap::<NodeId, (f64, f64)>::new();
        for samples in self.loops.values().flat_map(|usage| usage.samples.values()) {
            let cost = unit_cost(samples);
            for sample in samples {
                let (usual, taken) = times.entry(sample.node).or_default();
                *usual += cost * sample.units;
                *taken += sample.millis;
            }
        }
        times
            .into_iter()
            .map(|(node, (usual, taken))| (node, usual / taken))
            .collect()
    }
}
