//! `node list|show|drain|undrain|retire`: the nodes of the roster, and what becomes of them.

use std::time::{Duration, Instant};

use clap::Args;
use riftmesh_api::answers::{
    DeviceReport, Envelope, MemberAnswer, ProtocolRange, RaftAnswer, WorkAnswer,
};
use riftmesh_api::client::{AskError, Asker};
use riftmesh_api::orders::{Order, OrderAnswer};
use riftmesh_base::duration::parse_duration;
use riftmesh_base::{Millis, NodeId, Role};

use crate::cli::Exit;
use crate::cli::common::members::{
    MemberFilter, fetch_filtered_members, format_address, format_state,
};
use crate::cli::common::nodes::{
    fetch_members, fetch_named_member, find, find_member, require_listed,
};
use crate::cli::common::order::{report_failure, send_order};
use crate::cli::common::query::AskArgs;
use crate::cli::common::units::micros;
use crate::output::{eprint_line, json, print_freshness, print_line, table};

/// The interval at which a draining node is polled.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Options of `node list`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  riftmesh node list --active --role worker
  riftmesh node list --draining --json
Exit codes: 0 listed, 3 no node answered")]
pub struct ListArgs {
    #[command(flatten)]
    filter: MemberFilter,
    /// Omit nodes that are drained, down or have left
    #[arg(long)]
    active: bool,
    #[command(flatten)]
    ask: AskArgs,
}

/// Options of a command that acts on one node.
#[derive(Debug, Clone, Args)]
pub struct NamedNode {
    /// Name or id of the node, as `riftmesh members` lists it
    node: String,
    #[command(flatten)]
    ask: AskArgs,
}

/// Options of `node drain`.
#[derive(Debug, Clone, Args)]
#[command(after_help = DRAIN_EXAMPLES)]
pub struct DrainArgs {
    #[command(flatten)]
    target: NamedNode,
    /// Requeue the node's remaining jobs after this time, such as 10m. Default: let them finish
    #[arg(long, value_parser = parse_duration)]
    within: Option<Duration>,
    /// Wait up to this long for the node to become idle
    #[arg(long, value_parser = parse_duration)]
    wait: Option<Duration>,
}

/// The examples in the help of `node drain` and `node undrain`.
pub const DRAIN_EXAMPLES: &str = "\
Examples, on a voter's machine:
  riftmesh node drain gpu-1                        no new work; running jobs finish
  riftmesh node drain gpu-1 --within 10m --wait 11m
  riftmesh node undrain gpu-1
The drain status survives restarts; `node list` and `members` show it. A job that is taken back is requeued
immediately, which counts as a loss and not as a failed attempt.
Exit codes: 0 it is drained (with --wait: and holds no job), 1 refused or not in time, 3 no node answered, 4 outcome unknown";

/// Options of `node retire`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Example, on a voter's machine:
  riftmesh node retire gpu-1 --reason \"rental ended\" --within 10m
The node is drained, its certificate is revoked and it is unregistered; its data directory can never rejoin.
If interrupted, run the command again. Remove a voter with `raft remove-voter` first. A voter holds the certificate
authority's key, so only deleting the credential from its machine keeps it out.
Exit codes: 0 retired, 1 refused or not in time (run it again to resume), 3 no node answered, 4 outcome unknown")]
pub struct RetireArgs {
    #[command(flatten)]
    target: NamedNode,
    /// Reason to record
    #[arg(long)]
    reason: String,
    /// Time allowed for the node's running jobs to finish
    #[arg(long, value_parser = parse_duration, default_value = "10m")]
    within: Duration,
    /// Extra time to wait for the node after --within
    #[arg(long, value_parser = parse_duration, default_value = "1m")]
    wait: Duration,
}

/// Runs `node list`.
pub fn list(args: &ListArgs) -> anyhow::Result<Exit> {
    let mut envelope = match fetch_filtered_members(&Asker::new(&args.ask.addr), &args.filter) {
        Ok(envelope) => envelope,
        Err(error) => return Ok(report_failure(&error)),
    };
    let active = |member: &MemberAnswer| {
        !member.draining && ["up", "suspect"].contains(&member.state.as_str())
    };
    envelope
        .answer
        .retain(|member| !args.active || active(member));
    if args.ask.json {
        json(&envelope)?;
    } else {
        table(
            &[
                "NAME",
                "ID",
                "ROLE",
                "STATE",
                "JOBS",
                "SLOTS",
                "TAKEN BACK IN",
                "LABELS",
            ],
            envelope.answer.iter().map(row),
        );
        print_freshness(&envelope);
    }
    Ok(Exit::Ok)
}

fn row(member: &MemberAnswer) -> Vec<String> {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    vec![
        member.name.clone(),
        member.node.to_string(),
        or_dash(member.role.map(|role| role.to_string())),
        format_state(member),
        member.jobs.to_string(),
        member.slots.to_string(),
        or_dash(member.drained_in_ms.map(|ms| Millis(ms).to_string())),
        or_dash(Some(member.labels.join(" ")).filter(|labels| !labels.is_empty())),
    ]
}

/// Runs `node show`.
pub fn show(args: &NamedNode) -> anyhow::Result<Exit> {
    let shown = fetch_members(&args.ask).and_then(|envelope| {
        let member = find_member(&args.node, envelope.answer.clone())?;
        Ok(envelope.with(member))
    });
    let envelope = match shown {
        Ok(envelope) => envelope,
        Err(error) => return Ok(report_failure(&error)),
    };
    if args.ask.json {
        json(&envelope)?;
    } else {
        for (name, value) in details(&envelope.answer) {
            print_line(&format!("{name:<12}{value}"));
        }
        print_freshness(&envelope);
    }
    Ok(Exit::Ok)
}

fn details(member: &MemberAnswer) -> Vec<(&'static str, String)> {
    let unknown = || "unknown".to_owned();
    let since = member.since_ms.map(|ms| format!(" for {}", Millis(ms)));
    let taken_back = member
        .drained_in_ms
        .map(|ms| format!(", its jobs are taken back in {}", Millis(ms)));
    let labels = if member.labels.is_empty() {
        "none".to_owned()
    } else {
        member.labels.join(" ")
    };
    let work = match member.session {
        Some(session) => format!(
            "{} jobs, {} slots, session {session}",
            member.jobs, member.slots
        ),
        None => "no session: it runs no jobs".to_owned(),
    };
    let mut lines = vec![
        ("name", member.name.clone()),
        ("id", member.node.to_string()),
        (
            "role",
            member.role.map_or_else(unknown, |role| role.to_string()),
        ),
        (
            "state",
            [format_state(member)]
                .into_iter()
                .chain(since)
                .chain(taken_back)
                .collect::<String>(),
        ),
        (
            "address",
            [format_address(member)]
                .into_iter()
                .chain(member.advertised.clone())
                .collect::<Vec<_>>()
                .join(", "),
        ),
        ("http", member.http.clone().unwrap_or_else(unknown)),
        (
            "incarnation",
            member
                .generation
                .map_or_else(unknown, |generation| generation.to_string()),
        ),
        ("version", member.version.clone().unwrap_or_else(unknown)),
        ("protocol", member.protocols.map_or_else(unknown, protocols)),
        ("round trip", member.rtt_us.map_or_else(unknown, micros)),
        ("work", work),
        (
            "outcomes",
            member.work.as_ref().map_or_else(unknown, outcomes),
        ),
        (
            "zone",
            member.zone.clone().unwrap_or_else(|| "none".to_owned()),
        ),
        ("labels", labels),
    ];
    let record = member.work.as_ref();
    if let Some(trouble) = record.and_then(|work| work.trouble.clone()) {
        lines.push(("trouble", trouble));
    }
    if let Some(left) = record.and_then(|work| work.rests_for_ms) {
        lines.push(("rests", format_cooldown(Millis(left))));
    }
    if let Some(reported) = &member.report {
        lines.push((
            "load",
            format!(
                "{} of {} cores, {} of {} MiB of memory, {} ago",
                percent(reported.report.load.cpu_percent),
                reported.report.load.cores,
                reported.report.load.memory_used_mib,
                reported.report.load.memory_mib,
                Millis(reported.age_ms),
            ),
        ));
        lines.extend(
            reported
                .report
                .devices
                .iter()
                .map(|device| ("gpu", gpu(device))),
        );
    }
    lines
}

/// Formats the outcome counts of a node's jobs.
fn outcomes(work: &WorkAnswer) -> String {
    format!(
        "{} jobs done, {} failed, {} lost, {} given back",
        work.done, work.failed, work.lost, work.returned
    )
}

fn format_cooldown(left: Millis) -> String {
    match left {
        Millis(0) => "it gets one job at a time until one is done".to_owned(),
        left => format!("it gets no work for {left} because of that, then one job to try"),
    }
}

fn protocols(range: ProtocolRange) -> String {
    match (range.oldest, range.newest) {
        (oldest, newest) if oldest == newest => oldest.to_string(),
        (oldest, newest) => format!("{oldest} to {newest}"),
    }
}

fn percent(value: u8) -> String {
    format!("{value} %")
}

fn gpu(device: &DeviceReport) -> String {
    let busy = device.busy_percent.map(percent);
    let memory = match device.memory_mib {
        0 => "memory unknown".to_owned(),
        whole => format!("{} of {whole} MiB", device.memory_used_mib),
    };
    format!(
        "{} {}, driver {}, {memory}, busy {}",
        device.index,
        device.model,
        device.driver,
        busy.unwrap_or_else(|| "unknown".to_owned()),
    )
}

/// Runs `node drain`.
pub fn drain(args: &DrainArgs) -> anyhow::Result<Exit> {
    let ask = &args.target.ask;
    let end = args.wait.map(|wait| Instant::now() + wait);
    let drained = target(&args.target).and_then(|member| {
        let within = args.within.map(Millis::from);
        let node = member.node;
        let envelope = send_order(ask, Order::DrainNode { node, within })?;
        let member = match end {
            Some(end) => wait_until_idle(ask, node, end)?,
            None => member_of(ask, node)?.unwrap_or(member),
        };
        Ok((envelope, member))
    });
    let (envelope, member) = match drained {
        Ok(drained) => drained,
        Err(error) => return Ok(report_failure(&error)),
    };
    if ask.json {
        json(&envelope.with(&member))?;
    } else {
        let name = &member.name;
        print_line(&match (member.jobs, member.drained_in_ms) {
            (0, _) => format!("{name} is drained: it holds no job and gets none"),
            (jobs, None) => format!("{name} gets no new work; {jobs} jobs are left to finish"),
            (jobs, Some(left)) => format!(
                "{name} gets no new work; what is left of {jobs} jobs is taken back in {}",
                Millis(left)
            ),
        });
    }
    Ok(Exit::of(end.is_none() || member.jobs == 0))
}

/// Runs `node undrain`.
pub fn undrain(args: &NamedNode) -> anyhow::Result<Exit> {
    let placed = target(args).and_then(|member| {
        let envelope = send_order(&args.ask, Order::UndrainNode(member.node))?;
        Ok((envelope, member))
    });
    match placed {
        Ok((envelope, _)) if args.ask.json => json(&envelope).map(|()| Exit::Ok),
        Ok((_, member)) => {
            print_line(&format!("{} gets work again", member.name));
            Ok(Exit::Ok)
        }
        Err(error) => Ok(report_failure(&error)),
    }
}

/// Runs `node retire`.
pub fn retire(args: &RetireArgs) -> anyhow::Result<Exit> {
    match retire_node(args) {
        Ok(Some(envelope)) if args.target.ask.json => json(&envelope).map(|()| Exit::Ok),
        Ok(Some(_)) => {
            print_line(&format!("{} is out", args.target.node));
            Ok(Exit::Ok)
        }
        Ok(None) => {
            eprint_line("it still holds jobs; run the same command again to resume");
            Ok(Exit::Failed)
        }
        Err(error) => Ok(report_failure(&error)),
    }
}

/// Drains, revokes and removes the node. Each step is safe to repeat. Returns `None` if the node still holds jobs.
fn retire_node(args: &RetireArgs) -> Result<Option<Envelope<OrderAnswer>>, AskError> {
    let ask = &args.target.ask;
    let found = find(&args.target.node, fetch_members(ask)?.answer).map_err(AskError::Refused)?;
    found.check_unambiguous().map_err(AskError::Refused)?;
    let member = require_listed(&args.target.node, found)?;
    let node = member.node;
    if member.role == Some(Role::Voter) {
        check_not_raft_member(ask, &member)?;
    }
    // Keep an existing drain deadline if it is earlier.
    let within = Millis::from(args.within);
    if !member.draining || member.drained_in_ms.is_none_or(|left| left > within.0) {
        let within = Some(within);
        send_order(ask, Order::DrainNode { node, within })?;
    }
    let end = Instant::now() + args.within + args.wait;
    if wait_until_idle(ask, node, end)?.jobs > 0 {
        return Ok(None);
    }
    if member.role != Some(Role::Voter) {
        let reason = args.reason.clone();
        send_order(ask, Order::RevokeCertificate { node, reason })?;
    }
    send_order(ask, Order::ForgetNode(node)).map(Some)
}

/// Refuses a node that is still a Raft member, because removing it from the roster is not enough.
fn check_not_raft_member(ask: &AskArgs, member: &MemberAnswer) -> Result<(), AskError> {
    let raft: RaftAnswer = Asker::new(&ask.addr).get("/v1/raft")?.answer;
    let members = &raft.status.members;
    if members.iter().any(|known| known.node == member.node) {
        let name = &member.name;
        return Err(AskError::Refused(format!(
            "{name} follows the log; `riftmesh raft remove-voter {name}` comes first"
        )));
    }
    Ok(())
}

/// Waits until the node holds no job or `end` has passed, and returns its latest state.
fn wait_until_idle(ask: &AskArgs, node: NodeId, end: Instant) -> Result<MemberAnswer, AskError> {
    loop {
        let member = member_of(ask, node)?;
        let member = member
            .ok_or_else(|| AskError::Refused(format!("node {node} was removed in the meantime")))?;
        if member.jobs == 0 || Instant::now() >= end {
            return Ok(member);
        }
        std::thread::park_timeout(POLL_INTERVAL);
    }
}

fn member_of(ask: &AskArgs, node: NodeId) -> Result<Option<MemberAnswer>, AskError> {
    let members = fetch_members(ask)?.answer;
    Ok(members.into_iter().find(|member| member.node == node))
}

fn target(args: &NamedNode) -> Result<MemberAnswer, AskError> {
    fetch_named_member(&args.ask, &args.node)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A GPU split into instances reports neither memory nor utilization, but is still listed.
    #[test]
    fn gpu_without_statistics_is_shown() {
        let mut device = DeviceReport {
            index: 1,
            model: "NVIDIA H200".to_owned(),
            driver: "580.95".to_owned(),
            memory_mib: 143_771,
            memory_used_mib: 1_000,
            busy_percent: Some(97),
        };
        let full = "1 NVIDIA H200, driver 580.95, 1000 of 143771 MiB, busy 97 %";
        assert_eq!(gpu(&device), full);
        (device.memory_mib, device.memory_used_mib) = (0, 0);
        device.busy_percent = None;
        let little = "1 NVIDIA H200, driver 580.95, memory unknown, busy unknown";
        assert_eq!(gpu(&device), little);
    }
}
