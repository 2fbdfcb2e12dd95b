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
mod schedule;
mod upgrade;

use std::fmt;
use std::time::Duration;

use rand::SeedableRng as _;
use rand::rngs::StdRng;

use crate::cluster::Cluster;
use crate::edn::Edn;
use crate::history::{Actor, Kind};
use crate::phase::RunPhase;
use crate::workload::Process;

pub use clocks::RATE_OFF_MAX;
pub use fault::Fault;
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

/// The error that says why a fault was not injected. All other errors are failures of the harness.
#[derive(Debug)]
struct Skipped(String);

impl fmt::Display for Skipped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn skip(why: impl Into<String>) -> Skipped {
    Skipped(why.into())
}

/// One turn of a fault. Each kind has a method that picks the victims, starts the fault, holds it and heals it.
struct Injector<'a> {
    cluster: &'a Cluster,
    /// The client used to find the leader and send orders.
    admin: &'a Process<'a>,
    fault: Fault,
    /// The fault is held for this time, or until `phase` ends.
    time: Duration,
    phase: &'a RunPhase,
    rng: StdRng,
}

/// Injects faults until the phase ends, and heals the last fault before returning.
pub fn run(admin: &Process<'_>, schedule: Schedule, phase: &RunPhase) -> anyhow::Result<()> {
    for planned in schedule {
        if !phase.wait(planned.quiet / 2) {
            break;
        }
        // A node may exit some time after its fault was healed. The logs are checked at the end of the run.
        admin.cluster().start_all()?;
        if !phase.wait(planned.quiet / 2) {
            break;
        }
        inject(admin, planned, phase)?;
        admin.cluster().start_all()?;
    }
    Ok(())
}

/// Injects, holds and heals one fault. Heals it even if the phase ends first.
fn inject(admin: &Process<'_>, planned: Planned, phase: &RunPhase) -> anyhow::Result<()> {
    let name = planned.fault.to_string();
    let record = |kind, f, value, error| {
        anyhow::Ok(
            admin
                .recorder()
                .record(Actor::Nemesis, kind, f, value, error)?,
        )
    };
    record(Kind::Invoke, name.as_str(), Edn::Nil, None)?;
    // These faults are meaningful only if they outlast a timeout (lease, path MTU detection, job silence), so they
    // run in full even if the phase ends.
    let phase = match planned.fault {
        Fault::PauseWorker | Fault::Mtu | Fault::HangJob => &RunPhase::default(),
        _ => phase,
    };
    let mut injector = Injector {
        cluster: admin.cluster(),
        admin,
        fault: planned.fault,
        time: planned.hold,
        phase,
        rng: StdRng::seed_from_u64(planned.seed),
    };
    let (word, detail) = match injector.run() {
        Ok(FaultOutcome::Installed(detail)) => ("installed", detail),
        Ok(FaultOutcome::Indeterminate(detail)) => ("indeterminate", detail),
        Err(error) => {
            let Skipped(why) = error.downcast()?;
            return record(Kind::Fail, &name, Edn::Nil, Some(why));
        }
    };
    tracing::info!(fault = name, outcome = word, detail, "fault healed");
    let value = Edn::map([
        ("fault", Edn::keyword(&name)),
        ("outcome", Edn::keyword(word)),
        ("detail", Edn::Str(detail)),
    ]);
    record(Kind::Info, HEAL, value, None)
}
