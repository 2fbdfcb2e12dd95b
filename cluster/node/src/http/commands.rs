//! Handles operators' requests: orders, membership changes, snapshots and event streams.

use std::sync::Arc;

use riftmesh_base::{LogIndex, Millis};
use riftmesh_raft::{MemberProgress, RaftNode};
use riftmesh_statemachine::reply::{Refusal, Reply};

use super::events::{Lines, Watchers};
use crate::client::NodeClient;
use crate::protocol::{Request, Response};
use crate::settings::SettingRegistry;
use crate::worker::handler::JobHandler;
use riftmesh_api::answers::{
    Envelope, MemberChangeAnswer, MemberRequest, ReadConsistency, SnapshotAnswer,
};
use riftmesh_api::orders::{Levels, Order, OrderAnswer, OrderMark, OrderRequest};
use riftmesh_httpd::answer::{Answer, AnswerError, Responder};
use riftmesh_statemachine::level::LEVEL;

/// Leaves time to answer the user within two seconds.
const DEADLINE: std::time::Duration = Millis(1_550).duration();
const SAVE_MAX: std::time::Duration = Millis::from_secs(30).duration();

pub struct CommandHandler {
    pub responder: Responder,
    pub client: Arc<NodeClient>,
    pub settings: SettingRegistry,
    pub jobs: Arc<dyn JobHandler>,
    pub raft: Option<RaftNode>,
    pub watchers: Watchers,
}

impl CommandHandler {
    /// Executes an order, deduplicating retries.
    pub async fn order(
        &self,
        request: OrderRequest,
        mark: OrderMark,
    ) -> Result<Envelope<OrderAnswer>, AnswerError> {
        let is_upgrade = matches!(request.order, Order::RaiseLevel);
        let levels = match &request.order {
            Order::RaiseLevel => self.client.levels().await,
            Order::SubmitJobs { jobs, .. } => {
                self.jobs
                    .check(&Vec::from_iter(jobs))
                    .map_err(AnswerError::Invalid)?;
                Levels::default()
            }
            Order::SubmitJobsWith { jobs, .. } => {
                let requests: Vec<_> = jobs.iter().map(|job| &job.request).collect();
                self.jobs.check(&requests).map_err(AnswerError::Invalid)?;
                Levels::default()
            }
            Order::WriteSetting(write) => {
                self.settings
                    .check_write(write)
                    .map_err(AnswerError::Invalid)?;
                Levels::default()
            }
            _ => Levels::default(),
        };
        let command = Request::Propose(request.command(mark, &levels));
        match self.client.ask_leader(command, DEADLINE).await? {
            // The outcome is unknown, because the caller may have sent this order before, through any node.
            Response::Applied {
                reply: Reply::Refused(refusal @ Refusal::Forgotten { .. }),
                ..
            } => Err(AnswerError::Forgotten(refusal.to_string())),
            Response::Applied {
                reply: Reply::Refused(refusal),
                ..
            } => Err(AnswerError::Refused(refusal.to_string())),
            Response::Forbidden { reason } => Err(AnswerError::Forbidden(reason)),
            Response::Applied { reply, .. } => {
                let said = match is_upgrade && levels.at + 1 < LEVEL {
                    true => format!("{reply}; repeat the upgrade to reach level {LEVEL}"),
                    false => reply.to_string(),
                };
                Ok(self.responder.linearizable(OrderAnswer { said, reply }).0)
            }
            other => Err(unexpected(&other)),
        }
    }

    /// Takes the next step of a Raft membership change.
    pub async fn change_members(&self, request: MemberRequest) -> Answer<MemberChangeAnswer> {
        let request = Request::Members {
            order: request.order,
            expected: request.expected,
        };
        match self.client.ask_leader(request, DEADLINE).await? {
            Response::Forbidden { reason } => Err(AnswerError::Forbidden(reason)),
            Response::Members {
                progress,
                members_index,
            } => {
                let (done, message) = match progress {
                    MemberProgress::Done(message) => (true, message),
                    MemberProgress::Waiting(message) => (false, message),
                };
                Ok(self.responder.linearizable(MemberChangeAnswer {
                    done,
                    said: message,
                    members_index,
                }))
            }
            other => Err(unexpected(&other)),
        }
    }

    fn own_raft(&self) -> Result<&RaftNode, AnswerError> {
        self.raft.as_ref().ok_or_else(|| {
            AnswerError::Invalid(
                "this node keeps no copy of the state; ask a voter with --addr".to_owned(),
            )
        })
    }

    /// Streams changes of this node's state from now, or from after the entry `after`.
    pub fn events(&self, after: Option<LogIndex>) -> Result<Lines, AnswerError> {
        self.watchers.watch(self.own_raft()?, after)
    }

    /// Makes a snapshot of this node's state, and returns its file. It has everything that was acknowledged before,
    /// unless the caller accepts a stale one.
    pub async fn saved_snapshot(&self, read: ReadConsistency) -> Result<Vec<u8>, AnswerError> {
        let raft = self.own_raft()?;
        if read != ReadConsistency::Stale && raft.linearizable(DEADLINE).await.is_err() {
            return Err(AnswerError::Unavailable(format!(
                "{} has no quorum and may be behind; `snapshot save --stale` (`?read=stale`) takes its state as it is",
                self.responder.name
            )));
        }
        let unavailable =
            |error: &dyn std::fmt::Display| AnswerError::Unavailable(error.to_string());
        raft.snapshot(SAVE_MAX).await.map_err(|e| unavailable(&e))?;
        let saved = raft.saved().await.map_err(|e| unavailable(&e))?;
        Ok(saved.to_bytes())
    }

    pub async fn snapshot(&self) -> Answer<SnapshotAnswer> {
        let raft = self.own_raft()?;
        match raft.snapshot(DEADLINE).await {
            Ok(index) => Ok(self.responder.linearizable(SnapshotAnswer { index })),
            Err(error) => Err(AnswerError::Unavailable(error.to_string())),
        }
    }
}

/// Returns the error for a response of the wrong type. The request may have taken effect.
fn unexpected(answer: &dyn std::fmt::Debug) -> AnswerError {
    AnswerError::Unknown(format!("unexpected answer {answer:?}"))
}
