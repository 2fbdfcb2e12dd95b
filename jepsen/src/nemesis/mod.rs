//! The nemesis injects faults and records each fault and its outcome in the history.

mod clocks;
mod copy;
mod fault;
mod injector;
mod jobs;
mod long_writes;
mod network;
mod power;
mod prerequisites;
mod replace;
mod revoke;
mod schedule;
mod upgrade;

use std::sync::Arc;

use crate::cluster::Cluster;
use crate::edn::Edn;
use crate::history::{Actor, Kind, Recorder};
use crate::phase::RunPhase;
use crate::workload::Process;

pub use clocks::RATE_OFF_MAX;
pub use fault::Fault;
use injector::{FaultInjector, FaultStart};
pub use prerequisites::missing;
pub use replace::replace;
pub use schedule::{Planned, Schedule, length};
pub use upgrade::{old_commands_still_read, reach_own_level};

pub const HEAL: &str = "heal";

/// The outcome suffix for a process that kept running after a failed fsync. Checkers treat this suffix and the
/// following suffixes as violations.
pub const SURVIVED: &str = "; it went on";

/// The outcome suffix for a voter that failed to restart after a power cut or with a full disk.
pub const NOT_BACK: &str = "; it did not start again";

/// The outcome suffix for a hung job that its worker did not kill.
pub const LEFT_HANGING: &str = "; it still hangs";

/// The outcome suffix for a leader that was elected although no vote could be synced.
pub const ELECTED: &str = "; it was elected all the same";

/// The outcome suffix if a copied voter exited, or if its copy kept running or exited for another reason.
pub const NOT_DETECTED: &str = "; it was not detected";

/// The outcome suffix for an MTU fault during which no large write succeeded.
pub const BLOCKED: &str = "; none came through";

/// The outcome suffix for an upgrade in which a step failed.
pub const NOT_UPGRADED: &str = "; the upgrade failed";

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FaultOutcome {
    /// The fault's effect was observed.
    Installed(String),
    /// The fault may or may not have taken effect.
    Indeterminate(String),
}

pub struct Nemesis<'a> {
    cluster: Arc<Cluster>,
    recorder: Arc<Recorder>,
    /// The client used to find the leader and send orders.
    admin: Process<'a>,
    schedule: Schedule,
}

impl<'a> Nemesis<'a> {
    pub fn new(
        cluster: Arc<Cluster>,
        recorder: Arc<Recorder>,
        admin: Process<'a>,
        schedule: Schedule,
    ) -> Self {
        Self {
            cluster,
            recorder,
            admin,
            schedule,
        }
    }

    /// Injects faults until the phase ends, and heals the last fault before returning.
    pub fn run_until(&mut self, phase: &RunPhase) -> anyhow::Result<()> {
        while let Some(planned) = self.schedule.next() {
            if !phase.wait(planned.quiet / 2) {
                break;
            }
            // A node may exit some time after its fault was healed.
            self.supervise()?;
            if !phase.wait(planned.quiet / 2) {
                break;
            }
            self.inject(planned, phase)?;
            self.supervise()?;
        }
        Ok(())
    }

    /// Restarts nodes that have exited. Their logs are checked at the end of the run.
    fn supervise(&self) -> anyhow::Result<()> {
        (0..self.cluster.nodes().len()).try_for_each(|number| self.cluster.start(number))
    }

    /// Injects, holds and heals one fault. Heals it even if the phase ends first.
    fn inject(&mut self, planned: Planned, phase: &RunPhase) -> anyhow::Result<()> {
        let name = planned.fault.to_string();
        self.record(Kind::Invoke, &name, Edn::Nil, None)?;
        let mut injector = FaultInjector::new(&self.cluster, &self.admin, planned.seed);
        let mut active = match injector.begin(planned.fault)? {
            FaultStart::Skipped(why) => return self.record(Kind::Fail, &name, Edn::Nil, Some(why)),
            FaultStart::Active(active) => active,
        };
        let nodes = active.nodes.iter().map(|node| Edn::from(node.as_str()));
        let value = Edn::map([
            ("nodes", Edn::Vector(nodes.collect())),
            ("what", Edn::from(active.what.as_str())),
        ]);
        self.record(Kind::Info, &name, value, None)?;
        tracing::info!(fault = name, nodes = ?active.nodes, active.what, "fault injected");
        // These faults are meaningful only if they outlast a timeout (lease, path MTU detection, job silence), so they
        // run in full even if the phase ends.
        let whole = RunPhase::default();
        let phase = match planned.fault {
            Fault::PauseWorker | Fault::Mtu | Fault::HangJob => &whole,
            _ => phase,
        };
        injector.hold(&mut active, planned.hold, phase)?;
        let outcome = injector.end(active)?;
        let (word, detail) = match outcome {
            FaultOutcome::Installed(detail) => ("installed", detail),
            FaultOutcome::Indeterminate(detail) => ("indeterminate", detail),
        };
        tracing::info!(fault = name, outcome = word, detail, "fault healed");
        let value = Edn::map([
            ("fault", Edn::keyword(name)),
            ("outcome", Edn::keyword(word)),
            ("detail", Edn::from(detail.as_str())),
        ]);
        self.record(Kind::Info, HEAL, value, None)
    }

    fn record(&self, kind: Kind, f: &str, value: Edn, error: Option<String>) -> anyhow::Result<()> {
        Ok(self
            .recorder
            .record(Actor::Nemesis, kind, f, value, error)?)
    }
}
