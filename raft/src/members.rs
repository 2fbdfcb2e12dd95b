//! Executes membership changes and leadership transfers one at a time, each validated against the current membership.
//!
//! A node becomes a voter in steps: it joins as a learner, catches up, stays caught up for a while and is then
//! promoted. Each call takes the next possible step of an order and reports what is missing. The caller repeats the
//! order on the current leader until it is done. Orders are therefore idempotent and need no state that outlives a
//! leader.

use std::sync::Weak;
use std::time::Duration;

use openraft::RaftMetrics;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::raft::Precondition;
use riftmesh_base::consensus::{MemberOrder, RaftRole, RaftStatus};
use riftmesh_base::{LogIndex, Millis, NodeId};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout, timeout_at};

use crate::error::{MemberError, ReadError, SHUTTING_DOWN};
use crate::membership_rules::{self, Change, ConditionTimers, Verdict};
use crate::node::{Inner, RaftNode};
use crate::types::TypeConfig;
use crate::wire::ReadRefusal;

pub(crate) const ORDERS_MAX: usize = 16;
/// The interval for checking the learners' progress and for unfinished joint changes.
const CHECK_EVERY: Duration = Duration::from_millis(250);
pub(crate) const HANDOVER_MAX: Duration = Duration::from_secs(2);
/// The commit timeout. After it the outcome is unknown, and a half-done joint change is finished later.
const COMMIT_MAX: Duration = Duration::from_secs(5);
/// The wait for a new leader's first commit, after which the caller repeats its order.
const FIRST_COMMIT_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MemberProgress {
    /// The order is complete. The text describes the result.
    Done(String),
    /// The order is incomplete and must be repeated. The text says what is missing.
    Waiting(String),
}

impl RaftNode {
    /// Takes the next step of an order. Only works on the leader. `expected` is the membership index that the caller
    /// saw ([`RaftStatus::members_index`]); if it is outdated, nothing is changed.
    pub async fn change_members(
        &self,
        order: MemberOrder,
        expected: Option<LogIndex>,
        deadline: Duration,
    ) -> Result<MemberProgress, MemberError> {
        let until = Instant::now() + deadline;
        let (reply, outcome) = oneshot::channel();
        let ask = QueuedOrder {
            order,
            expected,
            until,
            reply,
        };
        let busy = || MemberError::Refused("other changes are waiting; try again".to_owned());
        let stopped = || MemberError::Stopped(SHUTTING_DOWN.to_owned());
        self.0.orders.try_send(ask).map_err(|e| match e {
            mpsc::error::TrySendError::Full(_) => busy(),
            mpsc::error::TrySendError::Closed(_) => stopped(),
        })?;
        let late =
            |_| MemberError::Unknown(format!("no outcome within {}", Millis::from(deadline)));
        let outcome = timeout_at(until, outcome).await.map_err(late)?;
        outcome.map_err(|_| stopped())?
    }

    /// Transfers leadership to `to`, or to the caught-up voter that responded last, and returns the new leader. It is
    /// refused if `to`, or every other voter, is lagging or unresponsive. The outcome is unknown if leadership has not
    /// moved by the deadline.
    pub async fn transfer_leader(
        &self,
        to: Option<NodeId>,
        deadline: Duration,
    ) -> Result<NodeId, MemberError> {
        let status = leader_status(self)?;
        let successor = membership_rules::transfer_target(&status, to)?;
        let trigger = self.0.core.trigger().transfer_leader(successor.0).await;
        trigger.map_err(|fatal| MemberError::Stopped(fatal.to_string()))?;
        let has_moved = |now: &RaftMetrics<TypeConfig>| {
            now.current_leader.is_some_and(|id| id != status.node.0)
        };
        let wait = self.0.core.wait(Some(deadline));
        let moved = wait.metrics(has_moved, "leadership is being transferred");
        let limit = Millis::from(deadline);
        let late =
            |_| MemberError::Unknown(format!("{successor} did not take over within {limit}"));
        let leader = moved.await.map_err(late)?.current_leader;
        Ok(leader.map_or(successor, NodeId))
    }
}

pub(crate) struct QueuedOrder {
    order: MemberOrder,
    expected: Option<LogIndex>,
    until: Instant,
    reply: oneshot::Sender<Result<MemberProgress, MemberError>>,
}

/// Executes orders sequentially, tracks learners and finishes joint changes left by a previous leader. Holds a strong
/// reference only while working, so that it ends when the node is dropped.
pub(crate) async fn run(node: Weak<Inner>, mut asks: mpsc::Receiver<QueuedOrder>) {
    let mut timers = ConditionTimers::default();
    let mut turn = interval(CHECK_EVERY);
    turn.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let ask = tokio::select! {
            ask = asks.recv() => match ask {
                Some(ask) => Some(ask),
                None => return,
            },
            _ = turn.tick() => None,
        };
        let Some(node) = node.upgrade().map(RaftNode) else {
            return;
        };
        let status = node.status();
        timers.note_caught_up(&status, Instant::now());
        finish_joint_change(&node, &status).await;
        if let Some(ask) = ask.filter(|ask| ask.until > Instant::now()) {
            let outcome = carry_out(&node, &timers, &ask).await;
            // Fails when the caller has gone.
            drop(ask.reply.send(outcome));
        }
    }
}

async fn finish_joint_change(node: &RaftNode, status: &RaftStatus) {
    let is_due = status.leads() && status.joint && status.members_index <= status.committed;
    if !is_due || has_committed_in_term(node).await != Ok(true) {
        return;
    }
    tracing::warn!(members = ?status.members_index, "finishing an incomplete joint membership change");
    // An empty change takes the second step.
    if let Err(error) = write(node, Change::AddVoterIds([].into())).await {
        tracing::warn!(%error, "could not finish the joint membership change");
    }
}

async fn carry_out(
    node: &RaftNode,
    timers: &ConditionTimers,
    ask: &QueuedOrder,
) -> Result<MemberProgress, MemberError> {
    if !has_committed_in_term(node).await? {
        let message = "the new leader has not committed an entry yet".to_owned();
        return Ok(MemberProgress::Waiting(message));
    }
    let status = leader_status(node)?;
    if status.members_index > status.committed {
        let message = "a membership change is in progress".to_owned();
        return Ok(MemberProgress::Waiting(message));
    }
    let steady = node.0.timings.learner_steady;
    let verdict = membership_rules::judge(&ask.order, &status, timers, steady, Instant::now())?;
    if !matches!(verdict, Verdict::Done(_)) {
        same_members(&status, ask.expected)?;
    }
    match verdict {
        Verdict::Done(message) => Ok(MemberProgress::Done(message)),
        Verdict::Wait(message) => Ok(MemberProgress::Waiting(message)),
        Verdict::HandOver => {
            let successor = node.transfer_leader(None, HANDOVER_MAX).await?;
            tracing::info!(%successor, "transferred leadership before being removed");
            Err(MemberError::NotLeader { hint: node.hint() })
        }
        Verdict::Move(to) => {
            let leader = node.transfer_leader(to, HANDOVER_MAX).await?;
            Ok(MemberProgress::Done(format!("{leader} leads")))
        }
        Verdict::Change(change, progress) => write(node, change).await.map(|()| progress),
    }
}

fn leader_status(node: &RaftNode) -> Result<RaftStatus, MemberError> {
    let status = node.status();
    let hint = status.hint();
    (status.role == RaftRole::Leader).ok_or(MemberError::NotLeader { hint })?;
    Ok(status)
}

/// Writes `change` on condition that the membership is still the one that this node currently sees, and waits until it
/// is committed.
async fn write(node: &RaftNode, change: Change) -> Result<(), MemberError> {
    let core = &node.0.core;
    let unchanged = Precondition::LastMembershipLogId {
        last_membership_log_id: *node.metrics().membership_config.log_id(),
    };
    // A demoted voter stays a learner, so that it receives the change.
    let keeps_demoted = !matches!(change, Change::RemoveNodes(_));
    let written = core.change_membership_if(change, keeps_demoted, [unchanged]);
    let late =
        |_| MemberError::Unknown(format!("not committed within {}", Millis::from(COMMIT_MAX)));
    let refusal = match timeout(COMMIT_MAX, written).await.map_err(late)? {
        Ok(_) => return Ok(()),
        Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(refusal))) => refusal,
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => {
            return Err(MemberError::NotLeader { hint: node.hint() });
        }
        Err(RaftError::APIError(other)) => return Err(MemberError::Unknown(other.to_string())),
        Err(RaftError::Fatal(fatal)) => return Err(MemberError::Stopped(fatal.to_string())),
    };
    Err(MemberError::Refused(match refusal {
        ChangeMembershipError::InProgress(_) => {
            "another membership change is in progress; try again when it is done".to_owned()
        }
        ChangeMembershipError::EmptyMembership(_) => "the last voter cannot be removed".to_owned(),
        ChangeMembershipError::LearnerNotFound(missing) => {
            format!("{} is not a member; add it first", NodeId(missing.node_id))
        }
        other => other.to_string(),
    }))
}

/// Confirms leadership with a quorum, and returns true once an entry of this leader's term is committed.
///
/// A deposed leader could otherwise report an order as done based on a stale membership, and a new leader's change
/// could be chosen beside an uncommitted one of its predecessor.
async fn has_committed_in_term(node: &RaftNode) -> Result<bool, MemberError> {
    match node.0.reads.index().await {
        // A read index is never below the first entry of the term.
        Ok(Ok(index)) => {
            let mut applied = node.applied();
            let reached = applied.wait_for(|applied| applied.0 >= index);
            let reached = timeout(FIRST_COMMIT_MAX, reached).await;
            Ok(matches!(reached, Ok(Ok(_))))
        }
        Ok(Err(ReadRefusal::NotLeader | ReadRefusal::NoQuorum(_))) => {
            Err(MemberError::NotLeader { hint: node.hint() })
        }
        Err(ReadError::Overloaded { .. }) => Err(MemberError::Refused(
            "too many reads are waiting; try again".to_owned(),
        )),
        Err(_) => Err(MemberError::Stopped(SHUTTING_DOWN.to_owned())),
    }
}

/// Fails if the membership has changed since entry `expected`.
fn same_members(status: &RaftStatus, expected: Option<LogIndex>) -> Result<(), MemberError> {
    let Some(expected) = expected.filter(|seen| status.members_index != Some(*seen)) else {
        return Ok(());
    };
    let now = status.members_index.map(|index| index.to_string());
    let now = now.as_deref().unwrap_or("unknown");
    Err(MemberError::Refused(format!(
        "the members have changed since you looked: they are those of entry {now}, not {expected}; check them and try again"
    )))
}
