//! Data loss faults. Power cuts lose unsynced data; fake fsyncs and bit flips lose acknowledged data.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::replace::{CATCH_UP_MAX, VOTERS_MIN, may_lose_a_disk, replace};
use super::{ELECTED, Fault, FaultOutcome, NOT_BACK};
use crate::cluster::Cluster;
use crate::disk::{ForgetfulDisk, PowerCut, SectorLoss};
use crate::phase::RunPhase;
use crate::workload::Process;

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

pub enum BrokenDisk {
    /// The voters that lost power, and the data lost.
    Off(Vec<usize>, PowerCut),
    /// The killed leader followed by the voters whose fsyncs block, and the highest term that those voters knew.
    Held(Vec<usize>, i64),
    /// The number and node id of the voter whose fsyncs falsely report success.
    Lying(usize, String),
    /// The number and node id of the stopped voter whose disk had bits flipped.
    Decayed(usize, String),
}

pub enum RestartOutcome {
    /// The node is a voter, has a leader and has caught up.
    Back,
    /// The node exited with this message.
    Ended(String),
    /// The node neither caught up nor exited within [`BACK_MAX`].
    Late,
}

/// The outer error is a harness failure. The inner error is the reason for skipping the fault.
pub fn break_disk(
    fault: Fault,
    cluster: &Cluster,
    admin: &Process<'_>,
    victims: &[usize],
    rng: &mut StdRng,
) -> anyhow::Result<Result<BrokenDisk, String>> {
    if victims
        .iter()
        .any(|victim| power(cluster, *victim).is_err())
    {
        let why = "nodes have no disks of their own on loopback; use --net namespaces";
        return Ok(Err(why.to_owned()));
    }
    if matches!(fault, Fault::PowerCut | Fault::PowerCutAll) {
        let cut = cut_power(cluster, victims, SectorLoss::Some, rng)?;
        return Ok(Ok(BrokenDisk::Off(victims.to_vec(), cut)));
    }
    if fault == Fault::HeldVotes {
        if victims.len() < 2 {
            return Ok(Err("needs two voters".to_owned()));
        }
        let term = hold_votes(cluster, admin, victims)?;
        return Ok(Ok(BrokenDisk::Held(victims.to_vec(), term)));
    }
    let [victim] = *victims else {
        return Ok(Err("needs one voter".to_owned()));
    };
    if !may_lose_a_disk(cluster, admin) {
        return Ok(Err(format!(
            "needs {VOTERS_MIN} or more voters, all caught up"
        )));
    }
    let Some(id) = admin.own_id(&cluster.nodes()[victim]) else {
        return Ok(Err("the node did not report its id".to_owned()));
    };
    if fault == Fault::LyingSync {
        power(cluster, victim)?.lie();
        return Ok(Ok(BrokenDisk::Lying(victim, id)));
    }
    cluster.kill(victim)?;
    flip_bits(&largest_file(disk_of(cluster, victim)?)?, rng)?;
    Ok(Ok(BrokenDisk::Decayed(victim, id)))
}

impl BrokenDisk {
    pub fn what(&self) -> &'static str {
        match self {
            Self::Off(..) => "without power",
            Self::Held(..) => "leader killed, followers' syncs blocked",
            Self::Lying(..) => "its syncs falsely report success",
            Self::Decayed(..) => "killed, and bits flipped in its largest file",
        }
    }

    /// Restarts or replaces the voters and returns the outcome.
    pub fn heal(
        self,
        cluster: &Cluster,
        admin: &Process<'_>,
        rng: &mut StdRng,
    ) -> anyhow::Result<FaultOutcome> {
        match self {
            Self::Off(numbers, cut) => power_up(cluster, admin, &numbers, cut),
            Self::Held(numbers, term) => release_votes(cluster, admin, &numbers, term, rng),
            Self::Lying(number, id) => drop_faked_syncs(cluster, admin, number, &id, rng),
            Self::Decayed(number, id) => {
                cluster.start(number)?;
                let reason = match wait_for_restart(cluster, admin, number) {
                    RestartOutcome::Ended(reason) => format!("it refused to start: {reason}"),
                    RestartOutcome::Back => "it started despite the damage".to_owned(),
                    RestartOutcome::Late => "it was not seen to start or to end".to_owned(),
                };
                // Replace the corrupted disk even if the voter noticed nothing.
                give_new_disk(cluster, admin, number, &id, &reason)
            }
        }
    }
}

/// Blocks the followers' fsyncs, then kills the leader (`victims[0]`). Returns the followers' highest term.
fn hold_votes(cluster: &Cluster, admin: &Process<'_>, victims: &[usize]) -> anyhow::Result<i64> {
    let (leader, others) = victims.split_first().context("no leader is known")?;
    for other in others {
        power(cluster, *other)?.hold_syncs(SYNC_MAX);
    }
    let statuses = others.iter();
    let statuses = statuses.filter_map(|other| admin.raft_status(&cluster.nodes()[*other]));
    let term = statuses.map(|raft_status| raft_status.term).max();
    let term = term.context("no voter reported its term")?;
    cluster.kill(*leader)?;
    Ok(term)
}

/// Checks whether a follower was elected, then cuts the followers' power and restarts all voters.
fn release_votes(
    cluster: &Cluster,
    admin: &Process<'_>,
    numbers: &[usize],
    term: i64,
    rng: &mut StdRng,
) -> anyhow::Result<FaultOutcome> {
    let others = &numbers[1..];
    let leads = |number: &&usize| {
        let raft_status = admin.raft_status(&cluster.nodes()[**number]);
        raft_status.is_some_and(|raft_status| raft_status.leads && raft_status.term > term)
    };
    let elected = others.iter().find(leads);
    let cut = cut_power_now(cluster, others, SectorLoss::All, rng)?;
    let outcome = power_up(cluster, admin, numbers, cut)?;
    Ok(match elected {
        Some(elected) => {
            let name = &cluster.nodes()[*elected].name;
            FaultOutcome::Installed(format!("{name} had no durable vote{ELECTED}"))
        }
        None => outcome,
    })
}

fn power_up(
    cluster: &Cluster,
    admin: &Process<'_>,
    numbers: &[usize],
    cut: PowerCut,
) -> anyhow::Result<FaultOutcome> {
    for number in numbers {
        cluster.start(*number)?;
    }
    let detail = format!("{} of {} unsynced sectors lost", cut.lost, cut.unsynced);
    for number in numbers {
        if let RestartOutcome::Ended(message) = wait_for_restart(cluster, admin, *number) {
            let name = &cluster.nodes()[*number].name;
            return Ok(FaultOutcome::Installed(format!(
                "{detail}; {name} said: {message}{NOT_BACK}"
            )));
        }
    }
    Ok(match cut.lost {
        0 => FaultOutcome::Indeterminate("nothing was unsynced".to_owned()),
        _ => FaultOutcome::Installed(detail),
    })
}

/// Drops the data whose fsync was faked. The voter restarts only after the others have all committed entries. Otherwise
/// an entry stored only on this voter and the leader could be lost, which Raft does not tolerate.
fn drop_faked_syncs(
    cluster: &Cluster,
    admin: &Process<'_>,
    number: usize,
    id: &str,
    rng: &mut StdRng,
) -> anyhow::Result<FaultOutcome> {
    let cut = cut_power_now(cluster, &[number], SectorLoss::All, rng)?;
    let lost = format!("{} sectors lost after {} false syncs", cut.lost, cut.lies);
    let name = cluster.nodes()[number].name.as_str();
    if !admin.wait_until_caught_up(CATCH_UP_MAX, Some(name)) {
        let reason = format!("{lost}; the other voters did not catch up");
        return give_new_disk(cluster, admin, number, id, &reason);
    }
    cluster.start(number)?;
    Ok(match wait_for_restart(cluster, admin, number) {
        RestartOutcome::Ended(reason) => {
            let reason = format!("{lost}; it refused to start: {reason}");
            return give_new_disk(cluster, admin, number, id, &reason);
        }
        _ if cut.lies == 0 => FaultOutcome::Indeterminate("nothing was synced".to_owned()),
        RestartOutcome::Back => {
            FaultOutcome::Installed(format!("{lost}; it rejoined despite the loss"))
        }
        RestartOutcome::Late => FaultOutcome::Installed(format!("{lost}; not back yet")),
    })
}

fn give_new_disk(
    cluster: &Cluster,
    admin: &Process<'_>,
    number: usize,
    id: &str,
    reason: &str,
) -> anyhow::Result<FaultOutcome> {
    if cluster.is_running(number) {
        cluster.kill(number)?;
    }
    cluster.wipe(number)?;
    Ok(match replace(cluster, admin, number, id)? {
        FaultOutcome::Installed(how) => FaultOutcome::Installed(format!("{reason}; {how}")),
        FaultOutcome::Indeterminate(how) => FaultOutcome::Indeterminate(format!("{reason}; {how}")),
    })
}

/// Waits until a restarted voter has caught up or exited.
pub fn wait_for_restart(cluster: &Cluster, admin: &Process<'_>, number: usize) -> RestartOutcome {
    let plan = &cluster.nodes()[number];
    let (mut ended, least) = (false, admin.committed());
    let done = RunPhase::default().wait_until(BACK_MAX, || {
        ended = !cluster.is_running(number);
        ended
            || admin
                .raft_status(plan)
                .is_some_and(|raft_status| raft_status.is_caught_up(least))
    });
    match (ended, done) {
        (true, _) => RestartOutcome::Ended(cluster.exit_message(number)),
        (false, true) => RestartOutcome::Back,
        (false, false) => RestartOutcome::Late,
    }
}

/// Cuts the voters' power, if possible while each is blocked in an fsync.
fn cut_power(
    cluster: &Cluster,
    victims: &[usize],
    loss: SectorLoss,
    rng: &mut StdRng,
) -> anyhow::Result<PowerCut> {
    for victim in victims {
        power(cluster, *victim)?.hold_syncs(SYNC_MAX);
        RunPhase::default().wait(BLOCKED_FOR);
    }
    cut_power_now(cluster, victims, loss, rng)
}

/// Cuts the power and kills the victims. Pauses them first, so that they send nothing after losing their disk.
fn cut_power_now(
    cluster: &Cluster,
    victims: &[usize],
    loss: SectorLoss,
    rng: &mut StdRng,
) -> anyhow::Result<PowerCut> {
    let mut all = PowerCut::default();
    let running = victims.iter();
    let running: Vec<_> = running
        .filter(|victim| cluster.is_running(**victim))
        .collect();
    for victim in &running {
        cluster.pause(**victim)?;
    }
    let stopped = |victim: &&usize| cluster.process_state(**victim) == Some('T');
    RunPhase::default().wait_until(STOP_MAX, || running.iter().all(stopped));
    for victim in victims {
        let cut = power(cluster, *victim)?.cut_power(loss, rng);
        all.unsynced += cut.unsynced;
        all.lost += cut.lost;
        all.lies += cut.lies;
        cluster.kill(*victim)?;
        power(cluster, *victim)?.restore_power();
    }
    Ok(all)
}

fn disk_of(cluster: &Cluster, number: usize) -> anyhow::Result<&Path> {
    let disk = cluster.nodes()[number].disk.as_ref();
    Ok(disk.context("it has no disk of its own")?.at())
}

fn power(cluster: &Cluster, number: usize) -> anyhow::Result<&ForgetfulDisk> {
    let disk = cluster.nodes()[number].disk.as_ref();
    let power = disk.and_then(|disk| disk.power());
    power.context("the power of its disk cannot be cut")
}

/// Returns the largest file under `folder`, which normally holds the Raft log.
fn largest_file(folder: &Path) -> anyhow::Result<PathBuf> {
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
fn flip_bits(path: &Path, rng: &mut StdRng) -> anyhow::Result<()> {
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
