//! The faults `upgrade` and `rollout`: restart the nodes of a running cluster in the documented order.

use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use serde_json::{Value, json};

use super::{FaultOutcome, NOT_UPGRADED};
use crate::client::Api;
use crate::cluster::{Cluster, NodePlan};
use crate::launch_mode::LaunchMode;
use crate::phase::RunPhase;
use crate::verdict::Finding;
use crate::workload::Process;

const STEP_MAX: Duration = Duration::from_secs(90);
/// The time for which the clients use each mix of builds.
const BETWEEN_STEPS: Duration = Duration::from_secs(6);
const SCRAPE_MAX: Duration = Duration::from_secs(3);

/// The commands of the old build that must read the upgraded cluster. `job show` follows with the newest job.
const READS: [&str; 16] = [
    "status",
    "leader",
    "quorum",
    "members",
    "node list",
    "raft status",
    "job list",
    "job history",
    "queue status",
    "model list",
    "learn list",
    "data list",
    "config get",
    "config history",
    "lock list",
    "silence list",
];

/// Upgrades the cluster. If a step fails, the outcome ends with [`NOT_UPGRADED`].
pub fn upgrade(cluster: &Cluster, admin: &Process<'_>) -> FaultOutcome {
    let detail = take_steps(cluster, admin);
    FaultOutcome::Installed(detail.unwrap_or_else(|why| format!("{why:#}{NOT_UPGRADED}")))
}

/// Runs `riftmesh rollout` on the first voter's machine. If it misses a node, the outcome ends with [`NOT_UPGRADED`].
pub fn roll_out(cluster: &Cluster) -> anyhow::Result<FaultOutcome> {
    let voter = &cluster.nodes()[0];
    let mut command = cluster.command(&["rollout", "--addr", &voter.http.to_string()]);
    let output = voter.within(|| command.output())??;
    let [nodes, message] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    Ok(FaultOutcome::Installed(
        if output.status.success() && nodes.lines().count() == cluster.nodes().len() {
            message.trim().to_owned()
        } else {
            format!("{nodes}{message}{NOT_UPGRADED}")
        },
    ))
}

fn take_steps(cluster: &Cluster, admin: &Process<'_>) -> anyhow::Result<String> {
    let founded = eventually(|| cluster_level(cluster))?;
    let mut newest = founded;
    // The list has the voters first.
    for (number, node) in cluster.nodes().iter().enumerate() {
        let old = eventually(|| build_level(node))?;
        cluster.kill(number)?;
        cluster.set_launch_mode(number, LaunchMode::Plain);
        restart(cluster, admin, number)?;
        newest = eventually(|| build_level(node))?;
        let name = &node.name;
        ensure!(
            newest > old,
            "{name} went from a build of level {old} to one of level {newest}"
        );
    }
    eventually(|| {
        admin.send_order(&json!("raise-level"));
        let level = cluster_level(cluster)?;
        ensure!(
            level == newest && level > founded,
            "the level went from {founded} to {level}, and the build's is {newest}"
        );
        Ok(())
    })?;
    let name = eventually(|| admin.leader().context("no leader is known"))?;
    let leader = cluster.number_of(&name);
    let leader = leader.with_context(|| format!("the leader {name} is not a node of this run"))?;
    cluster.kill(leader)?;
    // The pause leaves time for another voter to take over.
    RunPhase::default().wait(BETWEEN_STEPS);
    restart(cluster, admin, leader)?;
    let level = eventually(|| cluster_level(cluster))?;
    ensure!(level == newest, "the level fell to {level} with {name}");
    let nodes = cluster.nodes().len();
    Ok(format!(
        "{nodes} nodes went from level {founded} to {level}, then the leader {name} was killed"
    ))
}

/// Brings a new cluster to the level of its build. Its first leader does that too, but only while it leads.
pub fn reach_own_level(cluster: &Cluster, admin: &Process<'_>) -> anyhow::Result<()> {
    eventually(|| {
        let (level, own) = (cluster_level(cluster)?, build_level(&cluster.nodes()[0])?);
        if level < own {
            admin.send_order(&json!("raise-level"));
            bail!("the new cluster stays at level {level} of {own}");
        }
        Ok(())
    })
}

/// Starts a node and waits for the voters, so that the next step never takes away a majority.
fn restart(cluster: &Cluster, admin: &Process<'_>, number: usize) -> anyhow::Result<()> {
    cluster.start(number)?;
    ensure!(
        admin.wait_until_caught_up(STEP_MAX, None),
        "the voters did not catch up after {} restarted with: {}",
        cluster.nodes()[number].name,
        cluster.exit_message(number)
    );
    RunPhase::default().wait(BETWEEN_STEPS);
    Ok(())
}

/// Repeats `step` until it succeeds, or returns its last error after [`STEP_MAX`].
fn eventually<T>(mut step: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let mut last = step();
    RunPhase::default().wait_until(STEP_MAX, || {
        if last.is_err() {
            last = step();
        }
        last.is_ok()
    });
    last
}

/// Returns the rest of the line that starts with `start` in a node's metrics.
fn sample(node: &NodePlan, start: &str) -> Option<String> {
    let mut found = None;
    let scraped = Api::default().lines(node, "/metrics", SCRAPE_MAX, |line| {
        if let Some(rest) = line.strip_prefix(start) {
            found = Some(rest.to_owned());
        }
    });
    scraped.ok().and(found)
}

/// Returns the highest level that the node's running build knows.
fn build_level(node: &NodePlan) -> anyhow::Result<u32> {
    let level = sample(node, "riftmesh_build_info{").and_then(|labels| {
        let (_, rest) = labels.split_once("level=\"")?;
        rest.split_once('"')?.0.parse().ok()
    });
    level.with_context(|| format!("{} does not report its build", node.name))
}

/// Returns the cluster's level, which only the leader reports.
fn cluster_level(cluster: &Cluster) -> anyhow::Result<u32> {
    let voters = cluster.nodes().iter().filter(|node| node.voter);
    let levels = voters.filter_map(|voter| sample(voter, "riftmesh_cluster_level ")?.parse().ok());
    levels.max().context("no voter reports the level")
}

/// Checks that the command line of the old build reads the upgraded cluster, as text and as JSON.
pub fn old_commands_still_read(cluster: &Cluster) -> Finding {
    const PROPERTY: &str = "old commands still read";
    let both_ways = |command: &str| {
        eventually(|| run_old(cluster, command))?;
        let json = eventually(|| run_old(cluster, &format!("{command} --json")))?;
        serde_json::from_slice::<Value>(&json).with_context(|| format!("`{command} --json`"))
    };
    let show_a_job = || {
        let jobs = both_ways("job list --state done")?;
        let job = jobs["answer"][0]["id"].as_str();
        both_ways(&format!("job show {}", job.context("no job is done")?))
    };
    let results = READS.into_iter().map(both_ways).chain([show_a_job()]);
    let failures = results.filter_map(|result| Some(format!("{:#}", result.err()?)));
    match failures.collect::<Vec<_>>().as_slice() {
        [] => Finding::valid(PROPERTY, format!("{} commands", READS.len() + 1)),
        failures => Finding::invalid(PROPERTY, failures.join("; ")),
    }
}

/// Runs a command of the old build against the first voter, and returns its output if it could read the answer.
fn run_old(cluster: &Cluster, arguments: &str) -> anyhow::Result<Vec<u8>> {
    let voter = &cluster.nodes()[0];
    let old = cluster.binaries().old.as_ref();
    let mut command = Command::new(old.context("there is no old build")?);
    command
        .args(arguments.split(' '))
        .args(["--addr", &voter.http.to_string()])
        .stdin(Stdio::null());
    let output = voter.within(|| {
        // An old build does not look for the owner's key.
        let key = crate::owner_key::find(voter.http).unwrap_or_default();
        command.env("RIFTMESH_KEY", key).output()
    })??;
    // `status` prints a degraded cluster and exits with 1. A busy machine or the restarts can cause that.
    let is_degraded = arguments.starts_with("status")
        && output.status.code() == Some(1)
        && !output.stdout.is_empty();
    if !output.status.success() && !is_degraded {
        let printed = [output.stderr, output.stdout].concat();
        let printed = String::from_utf8_lossy(&printed);
        bail!("`{arguments}` ended with {}: {printed:.600}", output.status);
    }
    Ok(output.stdout)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::tests::{node, serve};

    #[test]
    fn levels_are_read_from_the_metrics() {
        let metrics = "# HELP riftmesh_cluster_level The level.\nriftmesh_cluster_level 8\n\
            riftmesh_build_info{version=\"0.1.1\",level=\"9\"} 1\n";
        let voter = node(serve(vec![("/metrics", metrics.to_owned())]));
        assert_eq!(build_level(&voter).unwrap(), 9);
        assert_eq!(sample(&voter, "riftmesh_cluster_level ").unwrap(), "8");
        assert!(build_level(&node(serve(Vec::new()))).is_err());
    }
}
