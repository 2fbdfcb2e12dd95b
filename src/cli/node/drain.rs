//! `node drain`, `node undrain` and `node retire`: take a node out of the work, for a while or for good.

use std::time::{Duration, Instant};

use clap::Args;
use riftmesh_api::answers::RaftAnswer;
use riftmesh_api::orders::Order;
use riftmesh_base::duration::parse_duration;
use riftmesh_base::{Millis, Role};

use super::target::{NamedNode, target, wait_until_idle};
use crate::cli::Exit;
use crate::cli::common::nodes::{fetch_members, find_member, is_running, resolve};
use crate::cli::common::order::send_order;
use crate::cli::common::query::print_done;
use crate::cli::data::lose_last_copies;
use crate::output::{eprint_line, json, print_line};

pub const DRAIN_EXAMPLES: &str = "\
Examples, on a voter's machine:
  riftmesh node drain gpu-1                        no new work; running jobs finish
  riftmesh node drain gpu-1 --within 10m --wait 11m
  riftmesh node undrain gpu-1
The drain status survives restarts; `node list` and `members` show it. Jobs save their work in the last 30 s
of --within and go on elsewhere. Stores copy its files, and do not count on its copies.
Exit codes: 0 done (with --wait: the node holds no job, nor the last copy of a file), 1 refused or not in time, 3 no node answered, 4 outcome unknown";

#[derive(Debug, Clone, Args)]
#[command(after_help = DRAIN_EXAMPLES)]
pub struct DrainArgs {
    #[command(flatten)]
    target: NamedNode,
    /// Requeue the node's remaining jobs after this time, such as 10m. Default: let them finish
    #[arg(long, value_parser = parse_duration)]
    within: Option<Duration>,
    /// Wait up to this long for its jobs to end and its files to be copied
    #[arg(long, value_parser = parse_duration)]
    wait: Option<Duration>,
}

pub fn run(args: &DrainArgs) -> anyhow::Result<Exit> {
    let ask = &args.target.ask;
    let end = args.wait.map(|wait| Instant::now() + wait);
    let (node, within) = (target(&args.target)?.node, args.within.map(Millis::from));
    let envelope = send_order(ask, Order::DrainNode { node, within })?;
    let progress = wait_until_idle(ask, node, end.unwrap_or_else(Instant::now))?;
    let member = &progress.member;
    if ask.json {
        json(&envelope.with(&progress))?;
    } else {
        let name = &member.name;
        print_line(&match (member.jobs, member.drained_in_ms) {
            (0, _) => format!("{name} is drained: it holds no job and gets none"),
            (jobs, None) => format!("{name} gets no new work; jobs left to finish: {jobs}"),
            (jobs, Some(left)) => format!(
                "{name} gets no new work; its unfinished jobs ({jobs}) are taken back in {}",
                Millis(left)
            ),
        });
        match (progress.copying(), progress.warning()) {
            (0, None) => {}
            (0, Some(warning)) => eprint_line(&format!(
                "warning: {warning}; see `riftmesh data risk --without {name}`"
            )),
            (copying, _) => print_line(&format!(
                "files that stores have yet to copy from it: {copying}"
            )),
        }
    }
    // A cluster's only store can be drained of its jobs, but never of its files.
    let has_files = progress.is_needed() && progress.could_be_replaced();
    Ok(Exit::of(
        end.is_none() || (progress.is_settled() && !has_files),
    ))
}

pub fn undrain(args: &NamedNode) -> anyhow::Result<Exit> {
    let member = target(args)?;
    let envelope = send_order(&args.ask, Order::UndrainNode(member.node))?;
    let line = format!("{} gets work again", member.name);
    print_done(&args.ask, &envelope, &line)
}

#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Example, on a voter's machine:
  riftmesh node retire gpu-1 --reason \"rental ended\" --within 10m
The node is drained, stores copy its files, its certificate is revoked and it is unregistered; its data directory can never rejoin.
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
    /// Retire it although it has the last copy of some files
    #[arg(long)]
    lose_files: bool,
}

/// Drains, revokes and removes the node. Each step is safe to repeat.
pub fn retire(args: &RetireArgs) -> anyhow::Result<Exit> {
    let ask = &args.target.ask;
    let members = fetch_members(ask)?;
    let found = resolve(&args.target.node, &members)?;
    found.check_unambiguous().map_err(anyhow::Error::msg)?;
    let member = find_member(&args.target.node, &members)?;
    let node = member.node;
    if member.role == Some(Role::Voter) {
        // Removing a member of Raft from the roster is not enough.
        let raft: RaftAnswer = ask.client().get("/v1/raft")?.answer;
        let name = &member.name;
        anyhow::ensure!(
            raft.status.members.iter().all(|known| known.node != node),
            "{name} is a Raft member; run `riftmesh raft remove-voter {name}` first"
        );
    }
    // Keep an existing drain deadline if it is earlier.
    let within = Millis::from(args.within);
    if !member.draining || member.drained_in_ms.is_none_or(|left| left > within.0) {
        let within = Some(within);
        send_order(ask, Order::DrainNode { node, within })?;
    }
    let end = Instant::now() + args.within + args.wait;
    let progress = wait_until_idle(ask, node, end)?;
    if progress.member.jobs > 0 || !(progress.is_settled() || args.lose_files) {
        eprint_line(
            "it still holds jobs, or files without a copy; run the same command again to resume, or add --lose-files",
        );
        return Ok(Exit::Failed);
    }
    if let Some(warning) = progress.warning().filter(|_| !args.lose_files) {
        let cure = if is_running(&progress.member) {
            "start a store that has room"
        } else {
            "start it, so that stores can copy them"
        };
        anyhow::bail!(
            "{warning}; {cure}, or add --lose-files. `riftmesh data risk --without {node}` lists them"
        );
    }
    if member.role != Some(Role::Voter) {
        let reason = args.reason.clone();
        send_order(ask, Order::RevokeCertificate { node, reason })?;
    }
    if args.lose_files {
        lose_last_copies(ask, node)?;
    }
    let envelope = send_order(ask, Order::ForgetNode(node))?;
    print_done(ask, &envelope, &format!("{} is retired", args.target.node))
}
