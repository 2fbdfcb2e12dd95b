//! Injects a single fault: picks the victims, starts the fault and heals it.

use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;

use super::clocks::{WallClock, clock};
use super::copy::{CopiedVoter, copy_voter};
use super::jobs::{FileLimit, HungJob};
use super::long_writes::LongWrites;
use super::network::{self, Links};
use super::power::{BrokenDisk, break_disk};
use super::replace::{VOTERS_MIN, may_lose_a_disk, replace};
use super::revoke::{readmit, revoke};
use super::upgrade::{roll_out, upgrade};
use super::{Fault, FaultOutcome, NOT_BACK, SURVIVED, missing};
use crate::cluster::Cluster;
use crate::launch_mode::LaunchMode;
use crate::net::wire::Tally;
use crate::phase::RunPhase;
use crate::tamper::{SyncFate, Tampering};
use crate::workload::Process;

/// The paused and running time in each cycle of a starved node, which mimics a CPU quota.
const STARVED: (Duration, Duration) = (Duration::from_millis(90), Duration::from_millis(10));

/// The longest wait for a node to exit after a failed fsync. It notices within a second, then leaves the mesh.
const DYING_MAX: Duration = Duration::from_secs(20);
/// The longest wait for a worker to run a job.
const BUSY_MAX: Duration = Duration::from_secs(10);
/// The time allowed for undraining a worker, after which the fault is indeterminate.
const UNDRAIN_MAX: Duration = Duration::from_secs(60);

const NO_VICTIM: &str = "no suitable node is running";
const NO_ID: &str = "the node did not report its id";

pub enum FaultStart {
    Skipped(String),
    Active(Active),
}

fn skipped(why: &str) -> anyhow::Result<FaultStart> {
    Ok(FaultStart::Skipped(why.to_owned()))
}

/// Returns the outcome of a fault whose effect was seen, or else the reason for the doubt.
fn outcome(was_seen: bool, what: String, doubt: &str) -> FaultOutcome {
    if was_seen {
        FaultOutcome::Installed(what)
    } else {
        FaultOutcome::Indeterminate(doubt.to_owned())
    }
}

pub struct Active {
    pub nodes: Vec<String>,
    pub what: String,
    undo: Undo,
}

enum Undo {
    Start(Vec<usize>),
    Resume(usize),
    /// Pause and resume this node repeatedly during the fault.
    Strobe(usize),
    /// Heal the network. Holds the frame counters from before the fault.
    Mend(Tally),
    /// Toggle these links during the fault, then heal the network.
    Flap(Tally, Links),
    /// Send large writes during the fault, then heal the network.
    RestoreMtu(Tally, LongWrites),
    /// Restore the power or replace the disk.
    RepairDisk(BrokenDisk),
    Free(usize),
    /// Add this wiped node as a voter in place of its old id.
    Replace(usize, String),
    /// Undrain the worker with this id.
    Undrain(String),
    /// Check whether the worker has killed the job.
    Unhang(HungJob),
    /// Let this worker open files again.
    Unlimit(usize, FileLimit),
    /// Replace this revoked worker with a new node.
    Readmit(usize),
    /// Detach `strace`. The flag is true if fsyncs were failed rather than delayed.
    Untamper(usize, Tampering, bool),
    /// Heal the partition between a voter and its copy.
    Join(Box<CopiedVoter>),
    /// Report the outcome of a fault that ended while it was being injected.
    Report(FaultOutcome),
    /// Restart the node normally. Holds the wall clock to move during the fault, if any.
    Relaunch(usize, Option<WallClock>),
    /// Move every node to the build under test.
    Upgrade,
    Rollout,
}

pub struct FaultInjector<'a> {
    cluster: &'a Cluster,
    admin: &'a Process<'a>,
    rng: StdRng,
}

impl<'a> FaultInjector<'a> {
    pub fn new(cluster: &'a Cluster, admin: &'a Process<'a>, seed: u64) -> Self {
        Self {
            cluster,
            admin,
            rng: StdRng::seed_from_u64(seed),
        }
    }

    pub fn begin(&mut self, fault: Fault) -> anyhow::Result<FaultStart> {
        if let Some(why) = missing(fault, self.cluster.binaries()) {
            return Ok(FaultStart::Skipped(why));
        }
        match fault.kind() {
            Fault::KillLeader
            | Fault::KillFollower
            | Fault::KillWorker
            | Fault::KillQuorum
            | Fault::KillAll => self.kill(fault),
            Fault::Pause | Fault::PauseLeader | Fault::PauseWorker | Fault::Starve => {
                self.stop(fault)
            }
            Fault::DiskFull => self.fill_disk(fault),
            _ if fault.cuts_power() => self.break_disk(fault),
            Fault::Wipe => self.wipe(fault),
            Fault::WipeWorker => self.wipe_worker(),
            Fault::Drain => self.drain(),
            Fault::HangJob => self.hang_job(),
            Fault::NoFiles => self.limit_files(),
            Fault::SlowSync | Fault::SyncError => self.tamper(fault),
            Fault::ClockBase | Fault::ClockRate | Fault::ClockJump | Fault::ClockStrobe => {
                self.relaunch(fault)
            }
            Fault::Expire | Fault::MixVersions => self.relaunch(fault),
            Fault::Upgrade => Ok(self.active(&[], "on the old build", Undo::Upgrade)),
            Fault::Rollout => Ok(self.active(&[], "of all nodes", Undo::Rollout)),
            Fault::Revoke => self.revoke(),
            Fault::Copy => self.copy(fault),
            _ => self.break_wire(fault),
        }
    }

    /// Keeps the fault active for `time`, or until the phase ends.
    pub fn hold(
        &mut self,
        active: &mut Active,
        time: Duration,
        phase: &RunPhase,
    ) -> anyhow::Result<()> {
        let began = Instant::now();
        match &mut active.undo {
            Undo::Strobe(number) => {
                while began.elapsed() < time && self.cluster.is_running(*number) {
                    self.cluster.pause(*number)?;
                    let goes_on = phase.wait(STARVED.0);
                    self.cluster.resume(*number)?;
                    if !goes_on || !phase.wait(STARVED.1) {
                        break;
                    }
                }
            }
            Undo::Flap(_, links) => {
                while began.elapsed() < time {
                    links.install(self.cluster.wire());
                    let down = Duration::from_millis(self.rng.random_range(200..1_500));
                    let goes_on = phase.wait(down);
                    self.cluster.wire().heal();
                    let up = Duration::from_millis(self.rng.random_range(100..1_000));
                    if !goes_on || !phase.wait(up) {
                        break;
                    }
                }
            }
            Undo::Relaunch(_, Some(wall)) => wall.drive(time, phase, &mut self.rng)?,
            Undo::RestoreMtu(_, writes) => writes.write_for(time, self.admin, &mut self.rng),
            _ => {
                phase.wait(time);
            }
        }
        Ok(())
    }

    /// Heals the fault and reports whether it took effect.
    pub fn end(&mut self, active: Active) -> anyhow::Result<FaultOutcome> {
        match active.undo {
            Undo::Start(numbers) => {
                for number in numbers {
                    self.cluster.start(number)?;
                }
                Ok(FaultOutcome::Installed(active.what))
            }
            Undo::Resume(number) => {
                let stopped = self.cluster.process_state(number) == Some('T');
                self.cluster.resume(number)?;
                Ok(outcome(stopped, active.what, "the process was not stopped"))
            }
            Undo::Strobe(number) => {
                let runs = self.cluster.is_running(number);
                self.cluster.start(number)?;
                Ok(outcome(runs, active.what, "the process ended meanwhile"))
            }
            Undo::Mend(before) | Undo::Flap(before, _) => {
                Ok(self.heal(&before, |tally| match tally.touched() {
                    0 => {
                        FaultOutcome::Indeterminate(format!("the rule affected no frame: {tally}"))
                    }
                    _ => FaultOutcome::Installed(tally.to_string()),
                }))
            }
            Undo::RestoreMtu(before, writes) => {
                Ok(self.heal(&before, |tally| writes.outcome(tally)))
            }
            Undo::RepairDisk(broken) => broken.heal(self.cluster, self.admin, &mut self.rng),
            Undo::Free(number) => self.free_disk(number),
            Undo::Replace(number, old) => replace(self.cluster, self.admin, number, &old),
            Undo::Undrain(id) => {
                let order = json!({"undrain-node": id});
                let done =
                    RunPhase::default().wait_until(UNDRAIN_MAX, || self.admin.send_order(&order));
                // The checkers decide whether this is a violation.
                let doubt = format!("no voter let {id} work again within {UNDRAIN_MAX:?}");
                Ok(outcome(done, active.what, &doubt))
            }
            Undo::Unhang(job) => Ok(FaultOutcome::Installed(job.end(&active.what))),
            Undo::Unlimit(number, limit) => {
                let held = self.cluster.process(number) == Some(limit.process());
                let lives = self.cluster.is_running(number);
                // The node may have exited because it could not write to its disk. It is then restarted as usual.
                if lives && held {
                    limit.lift()?;
                }
                self.cluster.start(number)?;
                Ok(FaultOutcome::Installed(format!(
                    "{}; process ended: {}",
                    active.what, !lives
                )))
            }
            Undo::Rollout => roll_out(self.cluster),
            Undo::Upgrade => Ok(upgrade(self.cluster, self.admin)),
            Undo::Join(copied) => Ok(copied.end(self.cluster)),
            Undo::Report(outcome) => Ok(outcome),
            Undo::Readmit(number) => readmit(self.cluster, self.admin, number),
            Undo::Untamper(number, tampering, failed) => {
                self.untamper(number, tampering, failed, &active.what)
            }
            Undo::Relaunch(number, _) => {
                let was_active = self.cluster.runs_in_launch_mode(number);
                if self.cluster.is_running(number) {
                    self.cluster.kill(number)?;
                }
                self.cluster.set_launch_mode(number, LaunchMode::Plain);
                self.cluster.start(number)?;
                Ok(outcome(
                    was_active,
                    active.what,
                    "the process ended meanwhile",
                ))
            }
        }
    }

    fn heal(&self, before: &Tally, judge: impl FnOnce(&Tally) -> FaultOutcome) -> FaultOutcome {
        let wire = self.cluster.wire();
        let tally = wire.tally().since(before);
        wire.heal();
        judge(&tally)
    }

    fn kill(&mut self, fault: Fault) -> anyhow::Result<FaultStart> {
        let voters = self.running(true);
        let victims = match fault {
            Fault::KillAll => [voters, self.running(false)].concat(),
            Fault::KillQuorum => {
                let mut voters = voters;
                voters.shuffle(&mut self.rng);
                voters.truncate(self.cluster.voters() / 2 + 1);
                voters
            }
            Fault::KillWorker => Vec::from_iter(self.one_of(&self.running(false))),
            _ => {
                let Some(leader) = self.leader() else {
                    return skipped("no leader is known");
                };
                let leads = fault == Fault::KillLeader;
                let fit: Vec<_> = voters
                    .into_iter()
                    .filter(|voter| (*voter == leader) == leads)
                    .collect();
                Vec::from_iter(self.one_of(&fit))
            }
        };
        if victims.is_empty() {
            return skipped(NO_VICTIM);
        }
        for victim in &victims {
            self.cluster.kill(*victim)?;
        }
        Ok(self.active(&victims, "killed", Undo::Start(victims.clone())))
    }

    fn stop(&mut self, fault: Fault) -> anyhow::Result<FaultStart> {
        let fit = match fault {
            Fault::PauseLeader | Fault::StarveLeader => self.leader().into_iter().collect(),
            Fault::PauseWorker => self.running(false),
            _ => [self.running(true), self.running(false)].concat(),
        };
        let Some(victim) = self.one_of(&fit) else {
            return skipped(NO_VICTIM);
        };
        if fault.kind() == Fault::Starve {
            return Ok(self.active(&[victim], "starved", Undo::Strobe(victim)));
        }
        self.cluster.pause(victim)?;
        Ok(self.active(&[victim], "stopped", Undo::Resume(victim)))
    }

    fn break_wire(&mut self, fault: Fault) -> anyhow::Result<FaultStart> {
        let wire = self.cluster.wire();
        let leader = self.leader();
        let nodes = self.cluster.nodes().len();
        let links = match network::links(fault, self.cluster.voters(), nodes, leader, &mut self.rng)
        {
            Ok(links) => links,
            Err(why) => return Ok(FaultStart::Skipped(why)),
        };
        let before = wire.tally();
        links.install(wire);
        let what = links.what.clone();
        let hit = links.hit.clone();
        let undo = match fault {
            Fault::Flapping => Undo::Flap(before, links),
            Fault::Mtu => Undo::RestoreMtu(before, LongWrites::default()),
            _ => Undo::Mend(before),
        };
        Ok(self.active(&hit, &what, undo))
    }

    fn fill_disk(&mut self, fault: Fault) -> anyhow::Result<FaultStart> {
        let Some(victim) = self.voter(fault) else {
            return skipped(NO_VICTIM);
        };
        let Some(disk) = &self.cluster.nodes()[victim].disk else {
            let why = "nodes have no disks of their own on loopback; use --net namespaces";
            return skipped(why);
        };
        disk.fill()?;
        Ok(self.active(&[victim], "its disk filled", Undo::Free(victim)))
    }

    fn free_disk(&self, number: usize) -> anyhow::Result<FaultOutcome> {
        let plan = &self.cluster.nodes()[number];
        let ended = !self.cluster.is_running(number);
        let message = ended.then(|| self.cluster.exit_message(number));
        let mut full = false;
        if let Some(disk) = &plan.disk {
            full = disk.is_full() || disk.has_released_ballast();
            disk.free()?;
        }
        self.cluster.start(number)?;
        Ok(match (message, full) {
            (Some(message), _) => FaultOutcome::Installed(format!("{message}{NOT_BACK}")),
            (None, true) => FaultOutcome::Installed("filled to the end".to_owned()),
            (None, false) => {
                FaultOutcome::Indeterminate("the disk had free space at the end".to_owned())
            }
        })
    }

    fn break_disk(&mut self, fault: Fault) -> anyhow::Result<FaultStart> {
        let victims = match fault {
            Fault::PowerCutAll | Fault::HeldVotes => {
                let leader = self.leader();
                let mut voters = self.running(true);
                // `held-votes` kills the first voter. A power cut takes entries from it that the last one keeps.
                voters.sort_by_key(|voter| Some(*voter) != leader);
                if fault == Fault::PowerCutAll && self.rng.random() {
                    voters.reverse();
                }
                match (fault, leader) {
                    (Fault::HeldVotes, None) => Vec::new(),
                    _ => voters,
                }
            }
            _ => Vec::from_iter(self.voter(fault)),
        };
        if victims.is_empty() {
            return skipped(NO_VICTIM);
        }
        let rng = &mut self.rng;
        Ok(
            match break_disk(fault.kind(), self.cluster, self.admin, &victims, rng)? {
                Ok(broken) => self.active(&victims, broken.what(), Undo::RepairDisk(broken)),
                Err(why) => FaultStart::Skipped(why),
            },
        )
    }

    fn wipe(&mut self, fault: Fault) -> anyhow::Result<FaultStart> {
        if !may_lose_a_disk(self.cluster, self.admin) {
            return Ok(FaultStart::Skipped(format!(
                "needs {VOTERS_MIN} or more voters, all caught up: a wipe could lose acknowledged writes"
            )));
        }
        let Some(victim) = self.voter(fault) else {
            return skipped(NO_VICTIM);
        };
        let Some(old) = self.admin.own_id(&self.cluster.nodes()[victim]) else {
            return skipped(NO_ID);
        };
        self.cluster.kill(victim)?;
        self.cluster.wipe(victim)?;
        Ok(self.active(&[victim], "killed and wiped", Undo::Replace(victim, old)))
    }

    fn wipe_worker(&mut self) -> anyhow::Result<FaultStart> {
        let Some(victim) = self.one_of(&self.running(false)) else {
            return skipped(NO_VICTIM);
        };
        self.cluster.kill(victim)?;
        self.cluster.wipe(victim)?;
        Ok(self.active(&[victim], "killed and wiped", Undo::Start(vec![victim])))
    }

    fn drain(&mut self) -> anyhow::Result<FaultStart> {
        let Some(victim) = self.one_of(&self.running(false)) else {
            return skipped(NO_VICTIM);
        };
        let Some(id) = self.admin.own_id(&self.cluster.nodes()[victim]) else {
            return skipped(NO_ID);
        };
        let within = self.rng.random_range(0..2_000);
        let order = json!({"drain-node": {"node": id, "within": within}});
        if !self.admin.send_order(&order) {
            // The order may still have taken effect.
            return Ok(self.active(&[victim], "perhaps drained", Undo::Undrain(id)));
        }
        Ok(self.active(
            &[victim],
            &format!("drained within {within} ms"),
            Undo::Undrain(id),
        ))
    }

    fn hang_job(&mut self) -> anyhow::Result<FaultStart> {
        let busy = |worker: usize| Some((worker, HungJob::of(self.cluster.process(worker)?)?));
        let mut found = None;
        RunPhase::default().wait_until(BUSY_MAX, || {
            found = self.running(false).into_iter().find_map(busy);
            found.is_some()
        });
        let Some((worker, job)) = found else {
            return skipped("no worker runs a job");
        };
        job.begin()?;
        Ok(self.active(&[worker], "a job's process stopped", Undo::Unhang(job)))
    }

    fn limit_files(&mut self) -> anyhow::Result<FaultStart> {
        let victim = self.one_of(&self.running(false));
        let process = victim.and_then(|victim| Some((victim, self.cluster.process(victim)?)));
        let Some((victim, process)) = process else {
            return skipped(NO_VICTIM);
        };
        let limit = FileLimit::begin(process)?;
        let what = "open-file limit lowered";
        Ok(self.active(&[victim], what, Undo::Unlimit(victim, limit)))
    }

    fn revoke(&mut self) -> anyhow::Result<FaultStart> {
        let Some(victim) = self.one_of(&self.running(false)) else {
            return skipped(NO_VICTIM);
        };
        let Some(id) = self.admin.own_id(&self.cluster.nodes()[victim]) else {
            return skipped(NO_ID);
        };
        // An unacknowledged order may still have taken effect.
        let what = if revoke(self.admin, &id) {
            "revoked"
        } else {
            "perhaps revoked"
        };
        Ok(self.active(&[victim], what, Undo::Readmit(victim)))
    }

    fn copy(&mut self, fault: Fault) -> anyhow::Result<FaultStart> {
        if self.cluster.nodes()[0].namespace.is_none() {
            let why = "nodes are on one machine on loopback; use --net namespaces";
            return skipped(why);
        }
        let victim = self.voter(fault);
        let mut others = self.running(true);
        others.retain(|other| Some(*other) != victim);
        let (Some(victim), Some(host)) = (victim, self.one_of(&others)) else {
            return skipped("needs two running voters");
        };
        let undo = match copy_voter(self.cluster, self.admin, victim, host)? {
            Ok(copied) => Undo::Join(Box::new(copied)),
            Err(outcome) => Undo::Report(outcome),
        };
        Ok(self.active(&[victim], "copied", undo))
    }

    fn tamper(&mut self, fault: Fault) -> anyhow::Result<FaultStart> {
        let Some(victim) = self.voter(fault) else {
            return skipped(NO_VICTIM);
        };
        let Some(id) = self.cluster.process(victim) else {
            return skipped("it has just ended");
        };
        let fails = fault.kind() == Fault::SyncError;
        let (fate, what) = if fails {
            (SyncFate::Fails, "its syncs fail".to_owned())
        } else {
            let late = Duration::from_millis(self.rng.random_range(50..600));
            let what = format!("its syncs take {late:?} longer");
            (SyncFate::Late(late), what)
        };
        let log = self.cluster.harness_file(victim, "strace");
        let tampering = Tampering::begin(id, fate, &log)?;
        Ok(self.active(&[victim], &what, Undo::Untamper(victim, tampering, fails)))
    }

    fn untamper(
        &self,
        number: usize,
        tampering: Tampering,
        failed: bool,
        what: &str,
    ) -> anyhow::Result<FaultOutcome> {
        let met = tampering.end()?;
        let ended = || !self.cluster.is_running(number);
        let lives = if failed && met > 0 {
            !RunPhase::default().wait_until(DYING_MAX, ended)
        } else {
            !ended()
        };
        self.cluster.start(number)?;
        if met == 0 {
            let why = "no sync was intercepted".to_owned();
            return Ok(FaultOutcome::Indeterminate(why));
        }
        let after = match (failed, lives) {
            (false, _) => "",
            (true, false) => "; it ended",
            (true, true) => SURVIVED,
        };
        Ok(FaultOutcome::Installed(format!(
            "{what}, {met} of them{after}"
        )))
    }

    /// Restarts a voter with a skewed clock or from another build.
    fn relaunch(&mut self, fault: Fault) -> anyhow::Result<FaultStart> {
        let Some(victim) = self.voter(fault) else {
            return skipped(NO_VICTIM);
        };
        let file = self.cluster.harness_file(victim, "clock");
        let (launch_mode, wall) = match (fault, self.cluster.binaries().other.as_deref()) {
            (Fault::MixVersions, Some(other)) => (LaunchMode::Program(other.to_owned()), None),
            _ => clock(fault, file, &mut self.rng)?,
        };
        let what = format!("restarted with {launch_mode:?}");
        self.cluster.kill(victim)?;
        self.cluster.set_launch_mode(victim, launch_mode);
        self.cluster.start(victim)?;
        Ok(self.active(&[victim], &what, Undo::Relaunch(victim, wall)))
    }

    fn active(&self, victims: &[usize], what: &str, undo: Undo) -> FaultStart {
        let name = |victim: &usize| self.cluster.nodes()[*victim].name.clone();
        FaultStart::Active(Active {
            nodes: victims.iter().map(name).collect(),
            what: what.to_owned(),
            undo,
        })
    }

    /// Returns the running voters, or the running workers if `voters` is false.
    fn running(&self, voters: bool) -> Vec<usize> {
        let nodes = self.cluster.nodes().iter().enumerate();
        let fit =
            nodes.filter(|(number, plan)| plan.voter == voters && self.cluster.is_running(*number));
        fit.map(|(number, _)| number).collect()
    }

    fn leader(&self) -> Option<usize> {
        let name = self.admin.leader()?;
        let leads = self
            .cluster
            .nodes()
            .iter()
            .position(|plan| plan.name == name)?;
        self.cluster.is_running(leads).then_some(leads)
    }

    /// Picks the victim: the leader for a leader fault (none if unknown), otherwise a random running voter.
    fn voter(&mut self, fault: Fault) -> Option<usize> {
        if fault.hits_leader() {
            self.leader()
        } else {
            self.one_of(&self.running(true))
        }
    }

    fn one_of(&mut self, fit: &[usize]) -> Option<usize> {
        fit.choose(&mut self.rng).copied()
    }
}
