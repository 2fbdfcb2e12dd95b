//! Places guests: jobs that hold no slot, and take turns with the other learning jobs of one worker, their host.
//!
//! Workers can give time only to configurations whose jobs they hold. Guests make sure that each configuration has
//! enough jobs to use its share, and that trainings and matches start at once.

use std::collections::BTreeMap;

use riftmesh_base::{ConfigurationName, Millis};
use riftmesh_statemachine::bounds::CLASSES_MAX;
use riftmesh_statemachine::job::{DeviceNeed, JobKind, JobPhase};
use riftmesh_statemachine::roster::abilities::node_label;

use super::fleet::FleetWorker;
use super::jobs::PlannedJob;
use super::plan::{TRAINING_BYTES_MAX, training_bytes};
use super::quotas::lag;
use super::round::{LoopInput, RoundInput};

/// A configuration that is further behind in virtual time gets one more job, because its hosts are too crowded.
const LAG_TOLERATED: Millis = Millis(1_000);
/// Each guest may be a job class of its own, and most classes must be left for other people's jobs.
const GUESTS_MAX: u32 = CLASSES_MAX as u32 / 4;

/// A worker with the learning jobs that it holds or is about to get.
struct Host<'a> {
    worker: &'a FleetWorker,
    label: String,
    /// The slots that learning jobs hold.
    busy: u32,
    jobs: BTreeMap<&'a ConfigurationName, u32>,
    /// The expected memory of each training, in bytes.
    trainings: Vec<u64>,
}

impl<'a> Host<'a> {
    fn add(&mut self, name: &'a ConfigurationName, training_bytes: Option<u64>) {
        *self.jobs.entry(name).or_default() += 1;
        self.trainings.extend(training_bytes);
    }

    fn count(&self, name: &ConfigurationName) -> u32 {
        self.jobs.get(name).copied().unwrap_or(0)
    }

    /// A suspended training keeps its memory. So together they get no more than the largest training per slot would.
    fn has_memory_for(&self, bytes: u64) -> bool {
        self.trainings.iter().sum::<u64>() + bytes
            <= u64::from(self.worker.learning_slots) * TRAINING_BYTES_MAX
    }
}

/// The placement of guests in one round.
pub struct GuestPlacement<'a> {
    round: &'a RoundInput,
    hosts: Vec<Host<'a>>,
    /// The share of each configuration whose self-play works.
    shares: BTreeMap<&'a ConfigurationName, f64>,
    /// The unfinished matches of each configuration.
    matches: BTreeMap<&'a ConfigurationName, u32>,
    /// The free slots of workers that never play, less the jobs that wait for them.
    idle_slots: BTreeMap<JobKind, u32>,
}

impl<'a> GuestPlacement<'a> {
    /// `competing` has the configurations that can use more self-play.
    pub fn new(round: &'a RoundInput, competing: &[&'a LoopInput]) -> Self {
        let total: f64 = competing.iter().map(|input| input.effort.share).sum();
        let hosts = round.fleet.hosts().map(|worker| Host {
            worker,
            label: node_label(worker.session.node),
            busy: 0,
            jobs: BTreeMap::new(),
            trainings: Vec::new(),
        });
        let idle_slots =
            JobKind::ALL.map(|kind| (kind, round.fleet.idle_slots(kind, DeviceNeed::Any)));
        let mut placement = Self {
            round,
            hosts: hosts.collect(),
            shares: competing
                .iter()
                .map(|input| (&input.effort.name, input.effort.share / total))
                .collect(),
            matches: BTreeMap::new(),
            idle_slots: idle_slots.into(),
        };
        round
            .loops
            .iter()
            .for_each(|input| placement.count_jobs(input));
        placement
    }

    fn count_jobs(&mut self, input: &'a LoopInput) {
        let name = &input.effort.name;
        for job in input
            .copy
            .own_jobs
            .iter()
            .filter(|job| job.device == DeviceNeed::Any)
        {
            *self.matches.entry(name).or_default() += u32::from(job.kind == JobKind::Evaluate);
            let host = self.hosts.iter_mut().find(|host| match job.holder {
                Some(node) => node == host.worker.session.node,
                None => job.is_guest && job.labels.contains(&host.label),
            });
            if let Some(host) = host {
                host.busy += u32::from(!job.is_guest);
                host.add(name, job.training_bytes);
            } else if job.phase == JobPhase::Ready && !job.is_guest {
                self.take_idle_slot(job.kind);
            }
        }
    }

    fn take_idle_slot(&mut self, kind: JobKind) -> bool {
        let idle = self.idle_slots.entry(kind).or_default();
        idle.checked_sub(1).map(|left| *idle = left).is_some()
    }

    /// Makes a training or match a guest, unless it is better off in the queue. Returns `None` for a match that its
    /// configuration's share has no room for.
    pub fn admit(&mut self, mut job: PlannedJob) -> Option<PlannedJob> {
        let input = self
            .round
            .learning()
            .find(|input| input.effort.name == job.spec.configuration)?;
        let (name, kind) = (&input.effort.name, job.spec.kind);
        if self.take_idle_slot(kind) {
            return Some(job);
        }
        if kind == JobKind::Evaluate {
            let slots = self.round.fleet.capacity(kind, DeviceNeed::Any).max(1);
            let matches = self.matches.entry(name).or_default();
            if f64::from(*matches) >= input.effort.share * f64::from(slots) {
                return None;
            }
            *matches += 1;
        }
        // Only a job in the queue is retried on another node, which shows whether the job or the node is at fault.
        if !input.usage.is_failing(kind) {
            let bytes = training_bytes(&job.spec);
            let host = self.least_loaded(|host| {
                host.worker.session.takes(kind)
                    && host.worker.offers(&job.labels)
                    && bytes.is_none_or(|bytes| host.has_memory_for(bytes))
            });
            if let Some(host) = host {
                host.add(name, bytes);
                job.make_guest(&host.label);
            }
        }
        Some(job)
    }

    /// Returns the label of a host for more self-play, or `None` if the configuration has enough jobs.
    pub fn reserve_selfplay(&mut self, name: &'a ConfigurationName) -> Option<String> {
        let accounts = &self.round.accounts;
        let competing = self.shares.keys().filter_map(|name| accounts.get(*name));
        let is_behind = accounts
            .get(name)
            .is_some_and(|account| lag(account, competing) > LAG_TOLERATED);
        // With more jobs than its share of the slots, it can make up for the gap between two of them.
        let wanted = self.entitled_slots(name)? as u32 + 1 + u32::from(is_behind);
        if self.runnable_jobs(name) >= wanted {
            return None;
        }
        let host = self.least_loaded(|host| host.count(name) < host.busy)?;
        host.add(name, None);
        Some(host.label.clone())
    }

    fn entitled_slots(&self, name: &ConfigurationName) -> Option<f64> {
        let busy: u32 = self.hosts.iter().map(|host| host.busy).sum();
        Some(self.shares.get(name)? * f64::from(busy))
    }

    /// Returns the number of a configuration's jobs that could run at once.
    fn runnable_jobs(&self, name: &ConfigurationName) -> u32 {
        self.hosts
            .iter()
            .map(|host| host.count(name).min(host.busy))
            .sum()
    }

    /// Returns the suitable host whose jobs are entitled to the least time per slot. Failing hosts come last.
    fn least_loaded(&mut self, suits: impl Fn(&Host<'a>) -> bool) -> Option<&mut Host<'a>> {
        let guests = self
            .hosts
            .iter()
            .map(|host| host.jobs.values().sum::<u32>() - host.busy);
        if guests.sum::<u32>() >= GUESTS_MAX {
            return None;
        }
        let per_job = self.shares.keys().filter_map(|name| {
            let slots = self.entitled_slots(name)? / f64::from(self.runnable_jobs(name).max(1));
            Some((*name, slots.min(1.0)))
        });
        let per_job: Vec<_> = per_job.collect();
        let load = |host: &Host<'a>| {
            let slots = host.worker.learning_slots;
            let entitled = per_job
                .iter()
                .map(|(name, each)| each * f64::from(host.count(name).min(slots)));
            (1e6 * entitled.sum::<f64>() / f64::from(slots)) as u64
        };
        let suitable = self.hosts.iter_mut().filter(|host| suits(host));
        suitable.min_by_key(|host| (!host.worker.is_reliable, load(host)))
    }
}
