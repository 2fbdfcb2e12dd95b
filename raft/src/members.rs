//! Executes membership changes and leadership transfers one at a time, each validated against the current membership.
//!
//! A node becomes a voter in steps: it joins as a learner, catches up, stays caught up for a while and is then
//! promoted. Each call takes the next possible step of an order and reports what is missing. The caller repeats the
//! order on the current leader until it is done. Orders are therefore idempotent and need no state that outlives a
//! leader.

use std::sync::Weak;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use riftmesh_base::{LogIndex, Millis, NodeId};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout, timeout_at};

use crate::error::MemberError;
use crate::membership_rules::{self, CatchUpTimers, Verdict};
use crate::membership_write;
use crate::node::{Inner, RaftNode};
use crate::reads::NoRound;
use crate::wire::ReadRefusal;
use riftmesh_base::consensus::{MemberOrder, RaftRole, RaftStatus};

const ORDERS_MAX: usize = 16;
/// The interval for checking the learners' progress and for unfinished joint changes.
const CHECK_EVERY: Duration = Duration::from_millis(250);
const HANDOVER_MAX: Duration = Duration::from_secs(2);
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
        let stopped = || MemberError::Stopped("the node is shutting down".to_owned());
        self.0.members.0.try_send(ask).map_err(|e| match e {
            mpsc::error::TrySendError::Full(_) => busy(),
            mpsc::error::TrySendError::Closed(_) => stopped(),
        })?;
        match timeout_at(until, outcome).await {
            Ok(outcome) => outcome.unwrap_or_else(|_| Err(stopped())),
            Err(_) => Err(MemberError::Unknown(format!(
                "no outcome within {}",
                Millis::from(deadline)
            ))),
        }
    }

    /// Transfers leadership to `to`, or to the caught-up voter that responded last, and returns the new leader. It is
    /// refused if `to`, or every other voter, is lagging or unresponsive. The outcome is unknown if leadership has not
    /// moved by the deadline.
    pub async fn transfer_leader(
        &self,
        to: Option<NodeId>,
        deadline: Duration,
    ) -> Result<NodeId, MemberError> {
        let status = self.status();
        if status.role != RaftRole::Leader {
            let hint = status.hint();
            return Err(MemberError::NotLeader { hint });
        }
        let successor = membership_rules::transfer_target(&status, to)?;
        let trigger = self.0.core.trigger().transfer_leader(successor.0).await;
        trigger.map_err(|fatal| MemberError::Stopped(fatal.to_string()))?;
        let own = self.0.node.0;
        let others = move |leader: Option<u64>| leader.is_some_and(|leader| leader != own);
        let wait = self.0.core.wait(Some(deadline));
        let changed = wait
            .metrics(
                |metrics| others(metrics.current_leader),
                "leadership is being transferred",
            )
            .await;
        changed
            .map(|metrics| metrics.current_leader.map_or(successor, NodeId))
            .map_err(|_| {
                MemberError::Unknown(format!(
                    "{successor} did not take over within {}",
                    Millis::from(deadline)
                ))
            })
    }
}

/// The handle to the membership actor, which runs as long as the node.
pub(crate) struct Members(mpsc::Sender<QueuedOrder>);

struct QueuedOrder {
    order: MemberOrder,
    expected: Option<LogIndex>,
    until: Instant,
    reply: oneshot::Sender<Result<MemberProgress, MemberError>>,
}

impl Members {
    /// Returns the handle and the actor. Spawn the actor once the node exists.
    pub fn new() -> (Self, Actor) {
        let (front, asks) = mpsc::channel(ORDERS_MAX);
        let actor = Actor {
            asks,
            catch_up_timers: CatchUpTimers::default(),
        };
        (Self(front), actor)
    }
}

/// Executes orders sequentially, tracks learners and finishes joint changes left by a previous leader.
pub(crate) struct Actor {
    asks: mpsc::Receiver<QueuedOrder>,
    catch_up_timers: CatchUpTimers,
}

impl Actor {
    /// Runs until the node is dropped. Holds a strong reference only while working, so that it does not keep the node
    /// alive.
    pub async fn run(mut self, node: Weak<Inner>) {
        let mut turn = interval(CHECK_EVERY);
        turn.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let ask = tokio::select! {
                ask = self.asks.recv() => match ask {
                    Some(ask) => Some(ask),
                    None => return,
                },
                _ = turn.tick() => None,
            };
            let Some(node) = node.upgrade().map(RaftNode) else {
                return;
            };
            self.look(&node).await;
            if let Some(ask) = ask.filter(|ask| ask.until > Instant::now()) {
                let outcome = self.carry_out(&node, ask.order, ask.expected).await;
                // Fails when the caller has gone.
                drop(ask.reply.send(outcome));
            }
        }
    }

    async fn look(&mut self, node: &RaftNode) {
        let status = node.status();
        self.catch_up_timers.note(&status, Instant::now());
        if !status.leads() || !status.joint {
            return;
        }
        let is_committed = status.members_index <= status.committed;
        if !is_committed || !matches!(has_committed_in_term(node).await, Ok(true)) {
            return;
        }
        tracing::warn!(members = ?status.members_index, "finishing an incomplete joint membership change");
        if let Err(error) = self.apply(node, membership_write::finish()).await {
            tracing::warn!(%error, "could not finish the joint membership change");
        }
    }

    async fn carry_out(
        &mut self,
        node: &RaftNode,
        order: MemberOrder,
        expected: Option<LogIndex>,
    ) -> Result<MemberProgress, MemberError> {
        if !has_committed_in_term(node).await? {
            let message = "the new leader has not committed an entry yet".to_owned();
            return Ok(MemberProgress::Waiting(message));
        }
        let status = node.status();
        if status.role != RaftRole::Leader {
            let hint = status.hint();
            return Err(MemberError::NotLeader { hint });
        }
        if status.members_index > status.committed {
            let message = "a membership change is in progress".to_owned();
            return Ok(MemberProgress::Waiting(message));
        }
        let steady = Millis(node.0.timings.learner_steady.0);
        let verdict = membership_rules::judge(
            &order,
            &status,
            &self.catch_up_timers,
            steady,
            Instant::now(),
        )?;
        if let Verdict::Done(message) = verdict {
            return Ok(MemberProgress::Done(message));
        }
        same_members(&status, expected)?;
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
            Verdict::Change {
                change,
                then,
                message,
            } => {
                self.apply(node, change).await?;
                Ok(match then {
                    membership_rules::Then::Done => MemberProgress::Done(message),
                    membership_rules::Then::Wait => MemberProgress::Waiting(message),
                })
            }
        }
    }

    /// Writes a change on condition that the membership is still the one that this node currently sees.
    async fn apply(
        &self,
        node: &RaftNode,
        change: membership_write::Change,
    ) -> Result<(), MemberError> {
        let seen = {
            let metrics = node.0.core.metrics();
            let metrics = metrics.borrow_watched();
            *metrics.membership_config.log_id()
        };
        let outcome = membership_write::write(&node.0.core, change, seen).await;
        outcome.map_err(|error| match error {
            MemberError::NotLeader { .. } => MemberError::NotLeader { hint: node.hint() },
            other => other,
        })
    }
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
            Ok(timeout(FIRST_COMMIT_MAX, reached)
                .await
                .is_ok_and(|reached| reached.is_ok()))
        }
        Ok(Err(ReadRefusal::NotLeader | ReadRefusal::NoQuorum(_))) => {
            Err(MemberError::NotLeader { hint: node.hint() })
        }
        Err(NoRound::Full) => Err(MemberError::Refused(
            "too many reads are waiting; try again".to_owned(),
        )),
        Err(NoRound::Stopped) => Err(MemberError::Stopped("the node is shutting down".to_owned())),
    }
}

/// Fails if the membership has changed since entry `expected`.
fn same_members(status: &RaftStatus, expected: Option<LogIndex>) -> Result<(), MemberError> {
    match expected {
        Some(expected) if status.members_index != Some(expected) => {
            let now = status
                .members_index
                .map_or_else(|| "unknown".to_owned(), |index| index.to_string());
            Err(MemberError::Refused(format!(
                "the members have changed since you looked: they are those of entry {now}, not {expected}; check them and try again"
            )))
        }
        _ => Ok(()),
    }
}
