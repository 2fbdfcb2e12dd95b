//! Scenario: a voter's directory is copied and both copies are started, as happens with cloned disks, VM snapshots and
//! restored backups. A partition then puts each copy with one other voter.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use riftmesh_base::{NodeId, Seed};
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::setting::{Expected, SettingWrite};
use riftmesh_statemachine::{Body, Command, Reply};
use tokio::time::Instant;

use crate::scenarios::watch;
use crate::simulation::TICK;
use crate::voters::Voters;

/// One of the two processes with the same node id must stop within this time.
const NOTICED_MAX: Duration = Duration::from_secs(3);
/// The duration of the partition: long enough for each side to elect a leader.
const PARTITION_TIME: Duration = Duration::from_secs(5);
const WRITE_MAX: Duration = Duration::from_millis(300);
/// The time after healing by which there must be one leader with all acknowledged writes.
const HEALED: Duration = Duration::from_secs(5);

/// Runs the scenario with three voters, and returns the time until one copy stopped. Fails if neither or both stopped,
/// if an acknowledged write was lost, or if no write was acknowledged.
pub(crate) async fn part(voters: &Voters, seed: Seed) -> Result<Duration, String> {
    let mut rng = StdRng::seed_from_u64(seed.derive("copy", 0).0);
    watch(voters, Duration::from_secs(3)).await;
    let original = rng.random_range(1..=3);
    let is_stopped = rng.random_bool(0.5);
    if is_stopped {
        voters.crash(original).await;
    }
    let copy = voters.copy_machine(original);
    voters.note(&format!("{copy} is a copy of {original}"));
    if is_stopped {
        started(voters, original).await?;
    }
    started(voters, copy).await?;
    let begin = Instant::now();
    while ended(voters, [original, copy]) == 0 && begin.elapsed() < NOTICED_MAX {
        watch(voters, TICK).await;
    }
    let noticed = begin.elapsed();
    watch(voters, Duration::from_millis(rng.random_range(0..2_000))).await;
    let acknowledged = write_during_partition(voters, original, copy).await;
    watch(voters, HEALED).await;
    let leader = voters
        .leader()
        .ok_or("no leader after the network has healed")?;
    let is_lost = |key: &&String| leader.read(|_, state| state.setting(key).is_none());
    let lost = acknowledged.iter().filter(is_lost).count();
    if lost > 0 || acknowledged.is_empty() {
        let all = acknowledged.len();
        return Err(format!("{lost} of {all} acknowledged writes are lost"));
    }
    match ended(voters, [original, copy]) {
        1 => Ok(noticed),
        count => Err(format!("{count} of two processes with one id have ended")),
    }
}

async fn started(voters: &Voters, machine: u64) -> Result<(), String> {
    let started = voters.start(machine).await;
    started.map_err(|error| format!("{machine} did not start: {error}"))
}

/// Returns how many of these nodes have stopped because they detected a copy.
fn ended(voters: &Voters, machines: [u64; 2]) -> usize {
    let reasons = machines.map(|machine| voters.node(machine)?.status().dead);
    let copied = |reason: &&String| reason.contains("a data directory was copied");
    reasons.iter().flatten().filter(copied).count()
}

/// Partitions the network and writes to every leader. Returns the keys of the acknowledged writes.
async fn write_during_partition(voters: &Voters, original: u64, copy: u64) -> Vec<String> {
    let others: Vec<u64> = (1..=3).filter(|voter| *voter != original).collect();
    let (here, there) = ([original, others[0]], [copy, others[1]]);
    for (one, other) in here.iter().flat_map(|one| there.map(|other| (*one, other))) {
        voters.network.cut(NodeId(one), NodeId(other));
        voters.network.cut(NodeId(other), NodeId(one));
    }
    voters.note(&format!("{here:?} and {there:?} are partitioned"));
    let (begin, mut acknowledged) = (Instant::now(), Vec::new());
    while begin.elapsed() < PARTITION_TIME {
        for machine in voters.running() {
            let key = format!("{machine}.{}", begin.elapsed().as_millis());
            let node = voters.node(machine).filter(|node| node.status().leads());
            if let Some(node) = node
                && write(&node, &key).await
            {
                acknowledged.push(key);
            }
        }
        watch(voters, TICK * 5).await;
    }
    voters.network.heal_all();
    voters.note("healed");
    acknowledged
}

/// Writes a setting. Returns true if the write was acknowledged.
async fn write(node: &RaftNode, key: &str) -> bool {
    let body = Body::WriteSetting(SettingWrite {
        key: key.to_owned(),
        value: Some("here".to_owned()),
        expected: Expected::Any,
        author: "simulation".to_owned(),
        guard: None,
    });
    let command = Command { origin: None, body };
    let outcome = node.propose(command, WRITE_MAX).await;
    outcome.is_ok_and(|(_, reply)| !matches!(reply, Reply::Refused(_)))
}
