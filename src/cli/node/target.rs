//! Looks up and waits for the node that a command acts on.

use std::time::{Duration, Instant};

use clap::Args;
use indicatif::{ProgressBar, ProgressFinish};
use riftmesh_api::answers::MemberAnswer;
use riftmesh_api::client::AskError;
use riftmesh_api::files::RiskAnswer;
use riftmesh_base::NodeId;
use serde::Serialize;

use crate::cli::common::nodes::{fetch_members, fetch_named_member, is_running};
use crate::cli::common::query::AskArgs;
use crate::cli::data::risk_path;
use crate::output::count;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Args)]
pub struct NamedNode {
    /// Name or id of the node, as `riftmesh members` lists it
    pub node: String,
    #[command(flatten)]
    pub ask: AskArgs,
}

pub fn target(args: &NamedNode) -> Result<MemberAnswer, AskError> {
    fetch_named_member(&args.ask, &args.node)
}

/// The jobs and files that a draining node still has.
#[derive(Serialize)]
pub struct DrainProgress {
    #[serde(flatten)]
    pub member: MemberAnswer,
    /// The risk of losing the node. `None` if the cluster cannot tell.
    pub risk: Option<RiskAnswer>,
    #[serde(skip)]
    pub risk_error: Option<AskError>,
}

impl DrainProgress {
    fn fetch(ask: &AskArgs, node: NodeId) -> Result<Self, AskError> {
        let mut members = fetch_members(ask)?.answer.into_iter();
        let removed = || AskError::Refused(format!("node {node} was removed in the meantime"));
        let member = members.find(|it| it.node == node).ok_or_else(removed)?;
        let (risk, risk_error) = match ask.client().get(&risk_path(&[node])) {
            Ok(envelope) => (Some(envelope.answer), None),
            Err(error) => (None, Some(error)),
        };
        Ok(Self {
            member,
            risk,
            risk_error,
        })
    }

    /// Returns the number of the node's files that stores have yet to copy.
    pub fn copying(&self) -> u64 {
        self.risk.as_ref().map_or(0, |risk| risk.copying)
    }

    /// True if the node holds no job, and waiting would bring no more copies.
    pub fn is_settled(&self) -> bool {
        let is_known = matches!(self.risk_error, None | Some(AskError::Refused(_)));
        self.member.jobs == 0 && self.copying() == 0 && is_known
    }

    /// True if the node has the last copy of a file, or runs and has one that the other stores should have copied.
    pub fn is_needed(&self) -> bool {
        self.risk.as_ref().is_some_and(|risk| {
            let is_waited_for = self.could_be_replaced() && is_running(&self.member);
            risk.sole_copies > 0 || (is_waited_for && risk.needed_copies > 0)
        })
    }

    /// True if the cluster has another store, which could take the node's files.
    pub fn could_be_replaced(&self) -> bool {
        let mut stores = self.risk.iter().flat_map(|risk| &risk.stores);
        stores.any(|store| store.node != self.member.node)
    }

    /// Says what could be lost with the node.
    pub fn warning(&self) -> Option<String> {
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
pub fn wait_until_idle(
    ask: &AskArgs,
    node: NodeId,
    end: Instant,
) -> Result<DrainProgress, AskError> {
    let line = ProgressBar::new_spinner().with_finish(ProgressFinish::AndClear);
    loop {
        let progress = DrainProgress::fetch(ask, node)?;
        if progress.is_settled() || Instant::now() >= end {
            return Ok(progress);
        }
        let jobs = count(progress.member.jobs, "job");
        let files = count(progress.copying() as usize, "file");
        line.set_message(format!("waiting for {jobs}, and for copies of {files}"));
        std::thread::park_timeout(POLL_INTERVAL);
    }
}
