//! `node drain`, `node undrain` and `node retire`: take a node out of the work, for a while or for good.

use std::time::{Duration, Instant};

use clap::Args;
use indicatif::{ProgressBar, ProgressFinish};
use riftmesh_api::answers::{MemberAnswer, RaftAnswer};
use riftmesh_api::client::AskError;
use riftmesh_api::files::RiskAnswer;
use riftmesh_api::orders::Order;
use riftmesh_base::duration::parse_duration;
use riftmesh_base::{Millis, NodeId, Role};
use serde::Serialize;

use super::{NamedNode, target};
use crate::cli::Exit;
use crate::cli::common::members::{fetch_members, find_member, is_running, resolve};
use crate::cli::common::order::send_order;
use crate::cli::common::query::{AskArgs, print_done};
use crate::cli::data::{lose_last_copies, risk_path};
use crate::output::{count, eprint_line, json, print_line};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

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
    let is_done = progress.is_settled() && !has_files;
    Ok(Exit::of(end.is_none() || is_done))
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

/// The jobs and files that a draining node still has.
#[derive(Serialize)]
struct DrainProgress {
    #[serde(flatten)]
    member: MemberAnswer,
    /// The risk of losing the node. `None` if the cluster cannot tell.
    risk: Option<RiskAnswer>,
    #[serde(skip)]
    risk_error: Option<AskError>,
}

impl DrainProgress {
    /// Returns the number of the node's files that stores have yet to copy.
    fn copying(&self) -> u64 {
        self.risk.as_ref().map_or(0, |risk| risk.copying)
    }

    /// True if the node holds no job, and waiting would bring no more copies.
    fn is_settled(&self) -> bool {
        let is_known = matches!(self.risk_error, None | Some(AskError::Refused(_)));
        self.member.jobs == 0 && self.copying() == 0 && is_known
    }

    /// True if the node has the last copy of a file, or runs and has one that the other stores should have copied.
    fn is_needed(&self) -> bool {
        self.risk.as_ref().is_some_and(|risk| {
            let is_waited_for = self.could_be_replaced() && is_running(&self.member);
            risk.sole_copies > 0 || (is_waited_for && risk.needed_copies > 0)
        })
    }

    /// True if the cluster has another store, which could take the node's files.
    fn could_be_replaced(&self) -> bool {
        let mut stores = self.risk.iter().flat_map(|risk| &risk.stores);
        stores.any(|store| store.node != self.member.node)
    }

    /// Says what could be lost with the node.
    fn warning(&self) -> Option<String> {
        if let Some(error) = &self.risk_error {
            return Some(format!(
                "cannot tell whether other nodes have its files: {error}"
            ));
        }
        let (risk, name) = (self.risk.as_ref()?, &self.member.name);
        let files = |files: u64| count(files as usize, "file");
        let last = match (risk.sole_copies, &risk.losses[..]) {
            (0, _) => {
                let needed = files(risk.needed_copies);
                return (self.is_needed())
                    .then(|| format!("no other store has {needed} of {name}"));
            }
            (sole, []) => files(sole),
            (_, [only]) => only.said.clone(),
            (sole, [first, ..]) => format!("{}, such as {}", files(sole), first.said),
        };
        Some(format!("{name} has the last copy of {last}"))
    }
}

/// Waits until the node holds no job and stores have copied its files, or `end` has passed.
fn wait_until_idle(ask: &AskArgs, node: NodeId, end: Instant) -> Result<DrainProgress, AskError> {
    let line = ProgressBar::new_spinner().with_finish(ProgressFinish::AndClear);
    loop {
        let mut members = fetch_members(ask)?.answer.into_iter();
        let removed = || AskError::Refused(format!("node {node} was removed in the meantime"));
        let member = members.find(|it| it.node == node).ok_or_else(removed)?;
        let risk = ask.client().get(&risk_path(&[node])).map(|it| it.answer);
        let (risk, risk_error) =
            risk.map_or_else(|error| (None, Some(error)), |risk| (Some(risk), None));
        let progress = DrainProgress {
            member,
            risk,
            risk_error,
        };
        if progress.is_settled() || Instant::now() >= end {
            return Ok(progress);
        }
        let jobs = count(progress.member.jobs, "job");
        let files = count(progress.copying() as usize, "file");
        line.set_message(format!("waiting for {jobs}, and for copies of {files}"));
        std::thread::park_timeout(POLL_INTERVAL);
    }
}
