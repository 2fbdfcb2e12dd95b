//! Injects a single fault: picks the victims, starts the fault and heals it.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use serde_json::json;

use super::FaultOutcome::{self, Indeterminate, Installed};
use super::clocks::clock;
use super::jobs::{HungJob, limit_files};
use super::replace::{VOTERS_MIN, may_lose_a_disk, replace};
use super::upgrade::{roll_out, upgrade};
use super::{Fault, Injector, NOT_BACK, SURVIVED, long_writes, missing, network, skip};
use crate::edn::Edn;
use crate::history::{Actor, Kind};
use crate::launch_mode::LaunchMode;
use crate::phase::RunPhase;
use crate::tamper::{SyncFate, Tampering};

/// The paused and running time in each cycle of a starved node, which mimics a CPU quota.
const STARVED: (Duration, Duration) = (Duration::from_millis(90), Duration::from_millis(10));

/// The longest wait for a node to exit after a failed fsync. It notices within a second, then leaves the mesh.
const DYING_MAX: Duration = Duration::from_secs(20);
/// The longest wait for a worker to run a job.
const BUSY_MAX: Duration = Duration::from_secs(10);
/// The time allowed for undraining a worker, after which the fault is indeterminate.
const UNDRAIN_MAX: Duration = Duration::from_secs(60);
/// The longest wait for a revoked worker's rejection. Workers fetch revocations every 15 s, on a busy machine.
const REJECTION_MAX: Duration = Duration::from_secs(45);

pub const NO_VICTIM: &str = "no suitable node is running";
pub const NO_DISKS: &str = "nodes have no disks of their own on loopback; use --net namespaces";

/// Returns the outcome of a fault whose effect was seen, or else the reason for the doubt.
pub fn outcome(was_seen: bool, what: &str, doubt: &str) -> FaultOutcome {
    if was_seen {
        Installed(what.to_owned())
    } else {
        Indeterminate(doubt.to_owned())
    }
}

impl Injector<'_> {
    /// Injects the fault, heals it, and reports whether it took effect.
    pub fn run(&mut self) -> Result<FaultOutcome> {
        if let Some(why) = missing(self.fault, self.cluster.binaries()) {
            bail!(skip(why));
        }
        match self.fault.kind() {
            Fault::KillLeader
            | Fault::KillFollower
            | Fault::KillWorker
            | Fault::KillQuorum
            | Fault::KillAll => self.kill(),
            Fault::Pause | Fault::PauseLeader | Fault::PauseWorker | Fault::Starve => self.stop(),
            Fault::DiskFull => self.fill_disk(),
            _ if self.fault.cuts_power() => self.break_disk(),
            Fault::Wipe => self.wipe(),
            Fault::WipeWorker => self.wipe_worker(),
            Fault::Drain => self.drain(),
            Fault::HangJob => self.hang_job(),
            Fault::NoFiles => self.limit_files(),
            Fault::SlowSync | Fault::SyncError => self.tamper(),
            Fault::ClockBase | Fault::ClockRate | Fault::ClockJump | Fault::ClockStrobe => {
                self.relaunch()
            }
            Fault::Expire | Fault::MixVersions => self.relaunch(),
            Fault::Upgrade => {
                self.hold(&[], "on the old build")?;
                Ok(upgrade(self.cluster, self.admin))
            }
            Fault::Rollout => {
                self.hold(&[], "of all nodes")?;
                roll_out(self.cluster)
            }
            Fault::Revoke => self.revoke(),
            Fault::Copy => self.copy(),
            _ => self.break_wire(),
        }
    }

    /// Records that the fault has started.
    fn announce(&self, victims: &[usize], what: &str) -> Result<()> {
        let name = |victim: &usize| self.cluster.nodes()[*victim].name.as_str();
        let (fault, nodes) = (
            self.fault.to_string(),
            Vec::from_iter(victims.iter().map(name)),
        );
        tracing::info!(fault, ?nodes, active.what = what, "fault injected");
        let value = Edn::map([("nodes", Edn::from_iter(nodes)), ("what", what.into())]);
        let recorder = self.admin.recorder();
        Ok(recorder.record(Actor::Nemesis, Kind::Info, &fault, value, None)?)
    }

    /// Records that the fault has started, and waits until it is to be healed.
    pub fn hold(&self, victims: &[usize], what: &str) -> Result<()> {
        self.announce(victims, what)?;
        self.phase.wait(self.time);
        Ok(())
    }

    fn kill(&mut self) -> Result<FaultOutcome> {
        let mut voters = self.running(true);
        let victims = match self.fault {
            Fault::KillAll => [voters, self.running(false)].concat(),
            Fault::KillQuorum => {
                voters.shuffle(&mut self.rng);
                voters.truncate(self.cluster.voters() / 2 + 1);
                voters
            }
            Fault::KillWorker => vec![self.worker()?],
            _ => {
                let leader = self.leader().context(skip("no leader is known"))?;
                voters.retain(|voter| (*voter == leader) == (self.fault == Fault::KillLeader));
                vec![self.one_of(&voters)?]
            }
        };
        ensure!(!victims.is_empty(), skip(NO_VICTIM));
        for victim in &victims {
            self.cluster.kill(*victim)?;
        }
        self.hold(&victims, "killed")?;
        for victim in victims {
            self.cluster.start(victim)?;
        }
        Ok(Installed("killed".to_owned()))
    }

    fn stop(&mut self) -> Result<FaultOutcome> {
        let fit = match self.fault {
            Fault::PauseLeader | Fault::StarveLeader => self.leader().into_iter().collect(),
            Fault::PauseWorker => self.running(false),
            _ => [self.running(true), self.running(false)].concat(),
        };
        let victim = self.one_of(&fit)?;
        if self.fault.kind() == Fault::Starve {
            return self.starve(victim);
        }
        self.cluster.pause(victim)?;
        self.hold(&[victim], "stopped")?;
        let stopped = self.cluster.process_state(victim) == Some('T');
        self.cluster.resume(victim)?;
        Ok(outcome(stopped, "stopped", "the process was not stopped"))
    }

    fn starve(&self, victim: usize) -> Result<FaultOutcome> {
        self.announce(&[victim], "starved")?;
        let began = Instant::now();
        while began.elapsed() < self.time && self.cluster.is_running(victim) {
            self.cluster.pause(victim)?;
            let goes_on = self.phase.wait(STARVED.0);
            self.cluster.resume(victim)?;
            if !goes_on || !self.phase.wait(STARVED.1) {
                break;
            }
        }
        let runs = self.cluster.is_running(victim);
        self.cluster.start(victim)?;
        Ok(outcome(runs, "starved", "the process ended meanwhile"))
    }

    fn break_wire(&mut self) -> Result<FaultOutcome> {
        let (wire, leader) = (self.cluster.wire(), self.leader());
        let (voters, nodes) = (self.cluster.voters(), self.cluster.nodes().len());
        let links = network::links(self.fault, voters, nodes, leader, &mut self.rng);
        let links = links.map_err(|why| anyhow::anyhow!(skip(why)))?;
        let before = wire.tally();
        links.install(wire);
        self.announce(&links.hit, &links.what)?;
        let mut writes = None;
        match self.fault {
            Fault::Flapping => self.flap(&links),
            Fault::Mtu => {
                writes = Some(long_writes::write_for(self.time, self.admin, &mut self.rng))
            }
            _ => _ = self.phase.wait(self.time),
        }
        let tally = wire.tally().since(&before);
        wire.heal();
        Ok(match (writes, tally.touched()) {
            (Some(writes), _) => writes.outcome(&tally),
            (None, 0) => Indeterminate(format!("the rule affected no frame: {tally}")),
            (None, _) => Installed(tally.to_string()),
        })
    }

    fn flap(&mut self, links: &network::Links) {
        let began = Instant::now();
        while began.elapsed() < self.time {
            links.install(self.cluster.wire());
            let down = Duration::from_millis(self.rng.random_range(200..1_500));
            let goes_on = self.phase.wait(down);
            self.cluster.wire().heal();
            let up = Duration::from_millis(self.rng.random_range(100..1_000));
            if !goes_on || !self.phase.wait(up) {
                break;
            }
        }
    }

    fn fill_disk(&mut self) -> Result<FaultOutcome> {
        let victim = self.voter()?;
        let disk = self.cluster.nodes()[victim].disk.as_ref();
        let disk = disk.context(skip(NO_DISKS))?;
        disk.fill()?;
        self.hold(&[victim], "its disk filled")?;
        let ended = !self.cluster.is_running(victim);
        let message = ended.then(|| self.cluster.exit_message(victim));
        let full = disk.is_full() || disk.has_released_ballast();
        disk.free()?;
        self.cluster.start(victim)?;
        let doubt = "the disk had free space at the end";
        Ok(match message {
            Some(message) => Installed(format!("{message}{NOT_BACK}")),
            None => outcome(full, "filled to the end", doubt),
        })
    }

    fn wipe(&mut self) -> Result<FaultOutcome> {
        let why = format!(
            "needs {VOTERS_MIN} or more voters, all caught up: a wipe could lose acknowledged writes"
        );
        ensure!(may_lose_a_disk(self.cluster, self.admin), skip(why));
        let victim = self.voter()?;
        let old = self.id_of(victim)?;
        self.cluster.kill(victim)?;
        self.cluster.wipe(victim)?;
        self.hold(&[victim], "killed and wiped")?;
        replace(self.cluster, self.admin, victim, &old)
    }

    fn wipe_worker(&mut self) -> Result<FaultOutcome> {
        let victim = self.worker()?;
        self.cluster.kill(victim)?;
        self.cluster.wipe(victim)?;
        self.hold(&[victim], "killed and wiped")?;
        self.cluster.start(victim)?;
        Ok(Installed("killed and wiped".to_owned()))
    }

    fn drain(&mut self) -> Result<FaultOutcome> {
        let victim = self.worker()?;
        let id = self.id_of(victim)?;
        let within = self.rng.random_range(0..2_000);
        let order = json!({"drain-node": {"node": id, "within": within}});
        // An unacknowledged order may still have taken effect.
        let what = if self.admin.send_order(&order) {
            &format!("drained within {within} ms")
        } else {
            "perhaps drained"
        };
        self.hold(&[victim], what)?;
        let order = json!({"undrain-node": id});
        let done = RunPhase::default().wait_until(UNDRAIN_MAX, || self.admin.send_order(&order));
        // The checkers decide whether this is a violation.
        let doubt = format!("no voter let {id} work again within {UNDRAIN_MAX:?}");
        Ok(outcome(done, what, &doubt))
    }

    fn hang_job(&self) -> Result<FaultOutcome> {
        let busy = |worker: usize| Some((worker, HungJob::of(self.cluster.process(worker)?)?));
        let mut found = None;
        RunPhase::default().wait_until(BUSY_MAX, || {
            found = self.running(false).into_iter().find_map(busy);
            found.is_some()
        });
        let (worker, job) = found.context(skip("no worker runs a job"))?;
        job.begin()?;
        let what = "a job's process stopped";
        self.hold(&[worker], what)?;
        Ok(Installed(job.end(what)))
    }

    fn limit_files(&mut self) -> Result<FaultOutcome> {
        let victim = self.worker()?;
        let process = self.cluster.process(victim).context(skip(NO_VICTIM))?;
        let before = limit_files(process, None)?;
        let what = "open-file limit lowered";
        self.hold(&[victim], what)?;
        let is_same = self.cluster.process(victim) == Some(process);
        let ended = !self.cluster.is_running(victim);
        // The node may have exited because it could not write to its disk. It is then restarted as usual.
        if is_same && !ended {
            limit_files(process, Some(before))?;
        }
        self.cluster.start(victim)?;
        Ok(Installed(format!("{what}; process ended: {ended}")))
    }

    /// Revokes a worker's certificate, waits until voters reject its queries, and replaces it with a new node.
    fn revoke(&mut self) -> Result<FaultOutcome> {
        let victim = self.worker()?;
        let revocation = json!({"node": self.id_of(victim)?, "reason": "a fault of the harness"});
        let order = json!({"revoke-certificate": revocation});
        // An unacknowledged order may still have taken effect.
        let is_sure = self.admin.send_order(&order);
        let what = if is_sure {
            "revoked"
        } else {
            "perhaps revoked"
        };
        self.hold(&[victim], what)?;
        // A worker can confirm the leader only by forwarding the query to a voter. Require ten consecutive failures, so
        // that brief overload is not mistaken for rejection.
        let mut refused = 0;
        let turned_away = RunPhase::default().wait_until(REJECTION_MAX, || {
            let leader = self.admin.leader_by(&self.cluster.nodes()[victim]);
            refused = if leader.is_some() { 0 } else { refused + 1 };
            refused >= 10
        });
        self.cluster.end(victim)?;
        self.cluster.wipe(victim)?;
        self.cluster.start(victim)?;
        let what = "rejected, then replaced by a new node";
        let doubt = "voters still answered the revoked node";
        Ok(outcome(turned_away, what, doubt))
    }

    fn tamper(&mut self) -> Result<FaultOutcome> {
        let victim = self.voter()?;
        let id = self.cluster.process(victim);
        let id = id.context(skip("it has just ended"))?;
        let fails = self.fault.kind() == Fault::SyncError;
        let (fate, what) = if fails {
            (SyncFate::Fails, "its syncs fail".to_owned())
        } else {
            let late = Duration::from_millis(self.rng.random_range(50..600));
            let what = format!("its syncs take {late:?} longer");
            (SyncFate::Late(late), what)
        };
        let tampering = Tampering::begin(id, fate, &self.cluster.harness_file(victim, "strace"))?;
        self.hold(&[victim], &what)?;
        let met = tampering.end()?;
        let ended = || !self.cluster.is_running(victim);
        let after = if !fails || met == 0 {
            ""
        } else if RunPhase::default().wait_until(DYING_MAX, ended) {
            "; it ended"
        } else {
            SURVIVED
        };
        self.cluster.start(victim)?;
        let what = format!("{what}, {met} of them{after}");
        Ok(outcome(met > 0, &what, "no sync was intercepted"))
    }

    /// Restarts a voter with a skewed clock or from another build.
    fn relaunch(&mut self) -> Result<FaultOutcome> {
        let victim = self.voter()?;
        let file = self.cluster.harness_file(victim, "clock");
        let launch_mode = match (self.fault, &self.cluster.binaries().other) {
            (Fault::MixVersions, Some(other)) => LaunchMode::Program(other.clone()),
            _ => clock(self.fault, file.clone(), &mut self.rng)?,
        };
        let what = format!("restarted with {launch_mode:?}");
        self.cluster.kill(victim)?;
        self.cluster.set_launch_mode(victim, launch_mode);
        self.cluster.start(victim)?;
        self.announce(&[victim], &what)?;
        self.drive_clock(&file)?;
        let was_active = self.cluster.runs_in_launch_mode(victim);
        if self.cluster.is_running(victim) {
            self.cluster.kill(victim)?;
        }
        self.cluster.set_launch_mode(victim, LaunchMode::Plain);
        self.cluster.start(victim)?;
        Ok(outcome(was_active, &what, "the process ended meanwhile"))
    }

    /// Returns the running voters, or the running workers if `voters` is false.
    pub fn running(&self, voters: bool) -> Vec<usize> {
        let nodes = self.cluster.nodes();
        let fits = |node: &usize| nodes[*node].voter == voters && self.cluster.is_running(*node);
        (0..nodes.len()).filter(fits).collect()
    }

    pub fn leader(&self) -> Option<usize> {
        let leader = self.cluster.number_of(&self.admin.leader()?)?;
        self.cluster.is_running(leader).then_some(leader)
    }

    /// Picks the victim: the leader for a leader fault, otherwise a random running voter.
    pub fn voter(&mut self) -> Result<usize> {
        if self.fault.hits_leader() {
            self.leader().context(skip(NO_VICTIM))
        } else {
            self.one_of(&self.running(true))
        }
    }

    fn worker(&mut self) -> Result<usize> {
        self.one_of(&self.running(false))
    }

    pub fn one_of(&mut self, fit: &[usize]) -> Result<usize> {
        fit.choose(&mut self.rng).copied().context(skip(NO_VICTIM))
    }

    pub fn id_of(&self, number: usize) -> Result<String> {
        let id = self.admin.own_id(&self.cluster.nodes()[number]);
        id.context(skip("the node did not report its id"))
    }
}
