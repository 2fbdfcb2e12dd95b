//! Fixed fault scenarios, most of which check that a leader is replaced or kept.

use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::{BlobHash, NodeId, Seed};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::copies;
use crate::simulation::{Plan, TICK, start_users};
use crate::users::Users;
use crate::voters::{Voters, lock};

/// A connected majority must serve clients again within this time.
const FAILOVER_MAX: Duration = Duration::from_secs(3);
const ISOLATION_TIME: Duration = Duration::from_secs(4);
/// A reconnected voter must catch up within this time, even if the leader started to send it a snapshot while it was
/// isolated.
const CATCH_UP_MAX: Duration = Duration::from_secs(2);
/// The leader must not change for this long after a voter reconnects.
const SETTLE_TIME: Duration = Duration::from_secs(3);
/// A voter counts as caught up when it lags by at most this many entries.
const BEHIND_MAX: u64 = 50;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scenario {
    /// The leader reaches only one voter, the bridge, which also reaches two others. The fifth voter is isolated. The
    /// majority must elect a new leader, although the bridge is still in contact with the old one.
    Bridge,
    /// The leader can send but not receive, so it cannot commit. The followers must replace it.
    Deaf,
    /// A follower is isolated and reconnects. The leader must not change.
    Comeback,
    /// A voter and a copy of its directory run on two sides of a partition.
    Copied,
}

#[derive(Debug, Clone)]
pub struct ScenarioReport {
    /// The recovery time, or the reason for the failure.
    pub result: Result<Duration, String>,
    /// Hash of everything that happened, in order.
    pub trace: BlobHash,
    pub text: String,
}

/// Runs a scenario. Must be called on a single-threaded runtime with paused time.
pub async fn play(scenario: Scenario, seed: u64) -> ScenarioReport {
    let count = if scenario == Scenario::Copied { 3 } else { 5 };
    let voters = Voters::form(count, Seed(seed)).await;
    let plan = Plan {
        workers: 4,
        voters: 5,
        ..Plan::of(seed)
    };
    let users = Users::of(Arc::clone(&voters));
    let mut tasks = match scenario {
        // This scenario makes its own writes.
        Scenario::Copied => JoinSet::new(),
        _ => start_users(&users, plan),
    };
    let result = match scenario {
        Scenario::Bridge => cut_to_one_link(&voters).await,
        Scenario::Deaf => deafen(&voters).await,
        Scenario::Comeback => isolate_and_reconnect(&voters).await,
        Scenario::Copied => copies::part(&voters, Seed(seed)).await,
    };
    users.end();
    tasks.abort_all();
    while tasks.join_next().await.is_some() {}
    let trace = lock(&voters.trace);
    ScenarioReport {
        result,
        trace: trace.hash(),
        text: trace.text().to_owned(),
    }
}

pub(crate) async fn watch(voters: &Voters, long: Duration) {
    let until = Instant::now() + long;
    while Instant::now() < until {
        sleep(TICK).await;
        voters.check_tick();
    }
}

/// Waits for the group to settle and returns its leader.
async fn settle(voters: &Voters) -> Result<u64, String> {
    watch(voters, Duration::from_secs(3)).await;
    let leader = voters.leader().ok_or("no leader after 3 s")?;
    Ok(leader.node().0)
}

/// Returns `after`, or the first violation that the checker has found.
fn unless_broken(voters: &Voters, after: Duration) -> Result<Duration, String> {
    let purged = voters.leader().and_then(|leader| leader.status().purged);
    let checker = lock(&voters.checker);
    if purged.is_some_and(|purged| purged.0 > checker.committed()) {
        return Err("entries were purged before the checker had read them".to_owned());
    }
    let broken = checker.breaches().first().map(ToString::to_string);
    broken.map_or(Ok(after), Err)
}

async fn cut_to_one_link(voters: &Voters) -> Result<Duration, String> {
    let leader = settle(voters).await?;
    let others: Vec<u64> = (1..=5).filter(|number| *number != leader).collect();
    let (bridge, isolated) = (others[0], others[3]);
    for from in 1..=5 {
        for to in (1..=5).filter(|to| *to != from) {
            let single = |one: u64, other: u64| one == leader && other != bridge;
            if from == isolated || to == isolated || single(from, to) || single(to, from) {
                voters.network.cut(NodeId(from), NodeId(to));
            }
        }
    }
    voters.note(&format!("bridge {bridge} of leader {leader}"));
    measure_failover(leader, voters).await
}

async fn deafen(voters: &Voters) -> Result<Duration, String> {
    let leader = settle(voters).await?;
    for from in (1..=5).filter(|from| *from != leader) {
        voters.network.cut(NodeId(from), NodeId(leader));
    }
    voters.note(&format!("{leader} leads and receives nothing"));
    measure_failover(leader, voters).await
}

/// Measures the time until another voter leads and serves clients.
async fn measure_failover(leader: u64, voters: &Voters) -> Result<Duration, String> {
    voters.check_tick();
    let cut = Instant::now();
    let before = lock(&voters.checker).committed();
    while cut.elapsed() < FAILOVER_MAX {
        sleep(TICK).await;
        voters.check_tick();
        let freed = voters.leader().filter(|node| node.node().0 != leader);
        // Require client commands to commit, not only the new leader's initial entry.
        if freed.is_some() && lock(&voters.checker).committed() > before + 2 {
            return unless_broken(voters, cut.elapsed());
        }
    }
    Err(format!(
        "the majority did not serve again within {FAILOVER_MAX:?}"
    ))
}

async fn isolate_and_reconnect(voters: &Voters) -> Result<Duration, String> {
    let leader = settle(voters).await?;
    let leader_id = || {
        let leader = voters.leader()?;
        Some((leader.node(), leader.status().term))
    };
    let before = leader_id();
    let away = 1 + leader % 5;
    voters.network.isolate(NodeId(away));
    voters.note(&format!("{away} is away"));
    watch(voters, ISOLATION_TIME).await;
    voters.network.heal_all();
    voters.note(&format!("{away} is back"));
    let back = Instant::now();
    let node = voters
        .node(away)
        .ok_or("the voter that came back is down")?;
    let mut caught_up = None;
    while back.elapsed() < SETTLE_TIME {
        watch(voters, TICK).await;
        let after = leader_id();
        if after.is_some() && after != before {
            return Err(format!(
                "{away} came back and the leader changed: {before:?}, {after:?}"
            ));
        }
        let committed = lock(&voters.checker).committed();
        let behind = committed.saturating_sub(node.read(|index, _| index.0));
        if behind <= BEHIND_MAX {
            caught_up.get_or_insert(back.elapsed());
        } else if caught_up.is_none() && back.elapsed() >= CATCH_UP_MAX {
            return Err(format!(
                "{away} came back and is {behind} entries behind after {CATCH_UP_MAX:?}"
            ));
        }
    }
    unless_broken(voters, caught_up.unwrap_or(SETTLE_TIME))
}
