//! Data loss faults. Power cuts lose unsynced data; fake fsyncs and bit flips lose acknowledged data.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::FaultOutcome::{self, Indeterminate, Installed};
use super::injector::{NO_DISKS, NO_VICTIM, outcome};
use super::replace::{CATCH_UP_MAX, VOTERS_MIN, may_lose_a_disk, replace};
use super::{ELECTED, Fault, Injector, NOT_BACK, skip};
use crate::disk::{ForgetfulDisk, PowerCut, SectorLoss};
use crate::phase::RunPhase;

/// The longest wait for an fsync to start before the power is cut anyway.
const SYNC_MAX: Duration = Duration::from_secs(2);
/// The pause after blocking a voter's fsyncs. The others get ahead of it meanwhile, and an early acknowledgement has
/// time to reach its client.
const BLOCKED_FOR: Duration = Duration::from_millis(300);
/// The longest wait for SIGSTOP to take effect.
const STOP_MAX: Duration = Duration::from_secs(2);
/// The longest wait for a restarted voter to catch up or exit.
const BACK_MAX: Duration = Duration::from_secs(60);
/// The number of bits to flip. Most of a log file is obsolete, so it takes many flips to hit live data.
const BITS: usize = 64;

pub enum RestartOutcome {
    /// The node is a voter, has a leader and has caught up.
    Back,
    /// The node exited with this message.
    Ended(String),
    /// The node neither caught up nor exited within [`BACK_MAX`].
    Late,
}

impl Injector<'_> {
    pub fn break_disk(&mut self) -> Result<FaultOutcome> {
        let victims = match self.fault {
            Fault::PowerCutAll | Fault::HeldVotes => {
                let (leader, mut voters) = (self.leader(), self.running(true));
                // `held-votes` kills the first voter. A power cut takes entries from it that the last one keeps.
                voters.sort_by_key(|voter| Some(*voter) != leader);
                if self.fault == Fault::PowerCutAll && self.rng.random() {
                    voters.reverse();
                }
                let lacks_leader = self.fault == Fault::HeldVotes && leader.is_none();
                ensure!(!voters.is_empty() && !lacks_leader, skip(NO_VICTIM));
                voters
            }
            _ => vec![self.voter()?],
        };
        let have_power = victims.iter().all(|victim| self.power(*victim).is_ok());
        ensure!(have_power, skip(NO_DISKS));
        match self.fault {
            Fault::HeldVotes => self.hold_votes(&victims),
            Fault::LyingSync => self.fake_syncs(victims[0]),
            Fault::BitFlip => self.decay(victims[0]),
            _ => self.black_out(&victims),
        }
    }

    /// Cuts the voters' power, if possible while each is blocked in an fsync.
    fn black_out(&mut self, victims: &[usize]) -> Result<FaultOutcome> {
        for victim in victims {
            self.power(*victim)?.hold_syncs(SYNC_MAX);
            RunPhase::default().wait(BLOCKED_FOR);
        }
        let cut = self.cut_power(victims, SectorLoss::Some)?;
        self.hold(victims, "without power")?;
        self.power_up(victims, cut)
    }

    /// Blocks the followers' fsyncs and kills the leader, `victims[0]`. Then checks whether a follower was elected, and
    /// cuts the followers' power.
    fn hold_votes(&mut self, victims: &[usize]) -> Result<FaultOutcome> {
        ensure!(victims.len() > 1, skip("needs two voters"));
        let (nodes, others) = (self.cluster.nodes(), &victims[1..]);
        for other in others {
            self.power(*other)?.hold_syncs(SYNC_MAX);
        }
        let status = |other: &usize| self.admin.raft_status(&nodes[*other]);
        let term = others.iter().filter_map(status).map(|it| it.term).max();
        let term = term.context("no voter reported its term")?;
        self.cluster.kill(victims[0])?;
        self.hold(victims, "leader killed, followers' syncs blocked")?;
        let leads = |other: &&usize| status(other).is_some_and(|it| it.leads && it.term > term);
        let elected = others.iter().find(leads).map(|other| &nodes[*other].name);
        let cut = self.cut_power(others, SectorLoss::All)?;
        let outcome = self.power_up(victims, cut)?;
        Ok(match elected {
            Some(name) => Installed(format!("{name} had no durable vote{ELECTED}")),
            None => outcome,
        })
    }

    fn power_up(&self, numbers: &[usize], cut: PowerCut) -> Result<FaultOutcome> {
        for number in numbers {
            self.cluster.start(*number)?;
        }
        let detail = format!("{} of {} unsynced sectors lost", cut.lost, cut.unsynced);
        for number in numbers {
            if let RestartOutcome::Ended(message) = self.wait_for_restart(*number) {
                let name = &self.cluster.nodes()[*number].name;
                let detail = format!("{detail}; {name} said: {message}{NOT_BACK}");
                return Ok(Installed(detail));
            }
        }
        Ok(outcome(cut.lost > 0, &detail, "nothing was unsynced"))
    }

    /// Returns the id of a voter whose disk may be destroyed now.
    fn expendable(&self, number: usize) -> Result<String> {
        let why = format!("needs {VOTERS_MIN} or more voters, all caught up");
        ensure!(may_lose_a_disk(self.cluster, self.admin), skip(why));
        self.id_of(number)
    }

    /// Fakes fsyncs, and then drops their data. The voter restarts only after the others have all committed entries.
    /// Otherwise an entry stored only on this voter and the leader could be lost, which Raft does not tolerate.
    fn fake_syncs(&mut self, number: usize) -> Result<FaultOutcome> {
        let id = self.expendable(number)?;
        self.power(number)?.lie();
        self.hold(&[number], "its syncs falsely report success")?;
        let cut = self.cut_power(&[number], SectorLoss::All)?;
        let lost = format!("{} sectors lost after {} false syncs", cut.lost, cut.lies);
        let name = self.cluster.nodes()[number].name.as_str();
        if !self.admin.wait_until_caught_up(CATCH_UP_MAX, Some(name)) {
            let reason = format!("{lost}; the other voters did not catch up");
            return self.give_new_disk(number, &id, &reason);
        }
        self.cluster.start(number)?;
        Ok(match self.wait_for_restart(number) {
            RestartOutcome::Ended(reason) => self.give_new_disk(
                number,
                &id,
                &format!("{lost}; it refused to start: {reason}"),
            )?,
            _ if cut.lies == 0 => Indeterminate("nothing was synced".to_owned()),
            RestartOutcome::Back => Installed(format!("{lost}; it rejoined despite the loss")),
            RestartOutcome::Late => Installed(format!("{lost}; not back yet")),
        })
    }

    fn decay(&mut self, number: usize) -> Result<FaultOutcome> {
        let id = self.expendable(number)?;
        self.cluster.kill(number)?;
        flip_bits(
            &largest_file(&self.cluster.directory(number))?,
            &mut self.rng,
        )?;
        self.hold(&[number], "killed, and bits flipped in its largest file")?;
        self.cluster.start(number)?;
        let reason = match self.wait_for_restart(number) {
            RestartOutcome::Ended(reason) => &format!("it refused to start: {reason}"),
            RestartOutcome::Back => "it started despite the damage",
            RestartOutcome::Late => "it was not seen to start or to end",
        };
        // Replace the corrupted disk even if the voter noticed nothing.
        self.give_new_disk(number, &id, reason)
    }

    fn give_new_disk(&self, number: usize, id: &str, reason: &str) -> Result<FaultOutcome> {
        if self.cluster.is_running(number) {
            self.cluster.kill(number)?;
        }
        self.cluster.wipe(number)?;
        Ok(match replace(self.cluster, self.admin, number, id)? {
            Installed(how) => Installed(format!("{reason}; {how}")),
            Indeterminate(how) => Indeterminate(format!("{reason}; {how}")),
        })
    }

    /// Waits until a restarted voter has caught up or exited.
    pub fn wait_for_restart(&self, number: usize) -> RestartOutcome {
        let status = || self.admin.raft_status(&self.cluster.nodes()[number]);
        let (mut ended, least) = (false, self.admin.committed());
        let done = RunPhase::default().wait_until(BACK_MAX, || {
            ended = !self.cluster.is_running(number);
            ended || status().is_some_and(|status| status.is_caught_up(least))
        });
        match (ended, done) {
            (true, _) => RestartOutcome::Ended(self.cluster.exit_message(number)),
            (false, true) => RestartOutcome::Back,
            (false, false) => RestartOutcome::Late,
        }
    }

    /// Cuts the power and kills the victims. Pauses them first, so that they send nothing after losing their disk.
    fn cut_power(&mut self, victims: &[usize], loss: SectorLoss) -> Result<PowerCut> {
        let (mut all, mut running) = (PowerCut::default(), victims.to_vec());
        running.retain(|victim| self.cluster.is_running(*victim));
        for victim in &running {
            self.cluster.pause(*victim)?;
        }
        let stopped = |victim: &usize| self.cluster.process_state(*victim) == Some('T');
        RunPhase::default().wait_until(STOP_MAX, || running.iter().all(stopped));
        for victim in victims {
            let disk = self.power(*victim)?;
            let cut = disk.cut_power(loss, &mut self.rng);
            all.unsynced += cut.unsynced;
            all.lost += cut.lost;
            all.lies += cut.lies;
            self.cluster.kill(*victim)?;
            disk.restore_power();
        }
        Ok(all)
    }

    pub fn power(&self, number: usize) -> Result<ForgetfulDisk> {
        let disk = self.cluster.nodes()[number].disk.as_ref();
        let power = disk.and_then(|disk| disk.power.clone());
        power.context("the power of its disk cannot be cut")
    }
}

/// Returns the largest file under `folder`, which normally holds the Raft log.
fn largest_file(folder: &Path) -> Result<PathBuf> {
    let (mut folders, mut largest) = (vec![folder.to_owned()], (0, None));
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder)? {
            let entry = entry?;
            // Stored events and log messages can be larger, but damage to them is harmless.
            if entry.file_name() == "events" || entry.file_name() == "logs" {
                continue;
            }
            let data = entry.metadata()?;
            if data.is_dir() {
                folders.push(entry.path());
            } else if data.len() > largest.0 {
                largest = (data.len(), Some(entry.path()));
            }
        }
    }
    largest.1.context("there is no file to damage")
}

/// Flips bits in non-zero bytes only, because zero bytes may be unused space.
fn flip_bits(path: &Path, rng: &mut StdRng) -> Result<()> {
    let mut bytes = std::fs::read(path)?;
    let used: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
    for _ in 0..BITS.min(used.len()) {
        bytes[used[rng.random_range(0..used.len())]] ^= 1 << rng.random_range(0..8);
    }
    std::fs::write(path, bytes).with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng as _;

    /// Only non-zero bytes change.
    #[test]
    fn the_largest_file_is_damaged() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("log")).unwrap();
        std::fs::write(folder.path().join("small"), [1; 100]).unwrap();
        let path = folder.path().join("log/db");
        let whole = [vec![7; 1_000], vec![0; 1_000]].concat();
        std::fs::write(&path, &whole).unwrap();
        assert_eq!(largest_file(folder.path()).unwrap(), path);
        flip_bits(&path, &mut StdRng::seed_from_u64(1)).unwrap();
        let damaged = std::fs::read(&path).unwrap();
        assert_ne!(damaged[..1_000], whole[..1_000]);
        assert_eq!(damaged[1_000..], whole[1_000..]);
    }
}
