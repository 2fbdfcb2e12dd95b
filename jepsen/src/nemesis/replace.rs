//! Replaces a voter that lost its disk, as an operator would: removes the old id and adds the new node.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::FaultOutcome;
use crate::cluster::Cluster;
use crate::observed::ObservedRaftStatus;
use crate::phase::RunPhase;
use crate::workload::Process;

/// The time allowed, on a busy machine, for a new node to start, catch up, stay current and become a voter.
const REPLACE_MAX: Duration = Duration::from_secs(120);

/// The longest wait for all voters to catch up before a disk is destroyed.
pub const CATCH_UP_MAX: Duration = Duration::from_secs(30);

/// The smallest cluster in which a majority of the disks survives the loss of one.
pub const VOTERS_MIN: usize = 3;

/// Starts the wiped node `number` and makes it a voter in place of `old`. The outcome is indeterminate, with the
/// reason, if the replacement does not finish in time.
pub fn replace(
    cluster: &Cluster,
    admin: &Process<'_>,
    number: usize,
    old: &str,
) -> anyhow::Result<FaultOutcome> {
    cluster.start(number)?;
    let began = Instant::now();
    let mut last_error = "it does not answer".to_owned();
    let done = RunPhase::default().wait_until(REPLACE_MAX, || {
        let outcome = step(cluster, admin, number, old);
        outcome.map_err(|why| last_error = why).is_ok()
    });
    let seconds = began.elapsed().as_secs_f64();
    Ok(if done {
        FaultOutcome::Installed(format!(
            "killed and wiped; a new voter in its place after {seconds:.1} s"
        ))
    } else {
        FaultOutcome::Indeterminate(format!(
            "killed and wiped; no voter in its place after {seconds:.1} s: {last_error}"
        ))
    })
}

/// Advances the replacement. Returns `Ok` once `old` is removed and the new node reports itself as a voter.
fn step(cluster: &Cluster, admin: &Process<'_>, number: usize, old: &str) -> Result<(), String> {
    let plan = &cluster.nodes()[number];
    let new = admin
        .own_id(plan)
        .filter(|id| id != old)
        .ok_or_else(|| format!("{} does not answer", plan.name))?;
    // The cluster keeps a voter that is listed with a last copy, until the operator says that its disk is gone.
    send_order(cluster, admin, number, &json!({"remove": {"node": old}}))
        .inspect_err(|_| admin.lose_last_copies(old))?;
    let add = json!({"add-voter": {"node": new, "address": plan.mesh.to_string()}});
    send_order(cluster, admin, number, &add)?;
    let knows = |raft_status: &ObservedRaftStatus| {
        raft_status.node == new && raft_status.votes && raft_status.has_leader
    };
    match admin.raft_status(plan) {
        Some(raft_status) if knows(&raft_status) => Ok(()),
        raft_status => Err(format!(
            "it was given its vote and does not know it yet: {raft_status:?}"
        )),
    }
}

/// True if there are at least three voters and all catch up in time. Only then can a disk be destroyed without risking
/// committed entries.
pub fn may_lose_a_disk(cluster: &Cluster, admin: &Process<'_>) -> bool {
    cluster.voters() >= VOTERS_MIN && admin.wait_until_caught_up(CATCH_UP_MAX, None)
}

/// Sends a membership order to the other voters until one responds. Returns `Ok` if the change is complete.
fn send_order(
    cluster: &Cluster,
    admin: &Process<'_>,
    number: usize,
    order: &Value,
) -> Result<(), String> {
    let nodes = cluster.nodes().iter().enumerate();
    let others = nodes.filter(|(other, plan)| plan.voter && *other != number);
    let mut last_error = "no other voter runs".to_owned();
    for (other, plan) in others {
        if !cluster.is_running(other) {
            continue;
        }
        match admin.change_members(plan, order) {
            Ok(answer) if answer["done"] == true => return Ok(()),
            Ok(answer) => return Err(answer["said"].to_string()),
            Err(why) => last_error = why,
        }
    }
    Err(last_error)
}
