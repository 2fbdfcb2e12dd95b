//! Turns operators' orders into commands for the leader.

use std::sync::Arc;

use riftmesh_api::answers::Envelope;
use riftmesh_api::orders::{Levels, Order, OrderAnswer, OrderMark, OrderRequest};
use riftmesh_base::{LogIndex, Millis};
use riftmesh_httpd::answer::{AnswerError, Responder};
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::level::LEVEL;
use riftmesh_statemachine::reply::{Refusal, Reply};

use crate::peers::answer::{invalid, refused};
use crate::peers::client::NodeClient;
use crate::peers::protocol::{Request, Response};
use crate::runtime::settings::SettingRegistry;
use crate::worker::handler::JobHandler;

/// Leaves time to answer the user within two seconds.
pub(super) const DEADLINE: std::time::Duration = Millis(1_550).duration();

pub struct CommandHandler {
    pub responder: Responder,
    pub client: Arc<NodeClient>,
    pub settings: SettingRegistry,
    pub jobs: Arc<dyn JobHandler>,
    pub raft: Option<RaftNode>,
}

impl CommandHandler {
    /// Executes an order, deduplicating retries.
    pub async fn order(
        &self,
        request: OrderRequest,
        mark: OrderMark,
    ) -> Result<Envelope<OrderAnswer>, AnswerError> {
        let is_upgrade = matches!(request.order, Order::RaiseLevel);
        self.check(&request.order).map_err(AnswerError::Invalid)?;
        let levels = if is_upgrade {
            self.client.levels().await
        } else {
            Levels::default()
        };
        let command = Request::Propose(request.command(mark, &levels));
        match applied(self.client.ask_leader(command, DEADLINE).await?)?.1 {
            // The outcome is unknown, because the caller may have sent this order before, through any node.
            Reply::Refused(refusal @ Refusal::Forgotten { .. }) => {
                Err(AnswerError::Forgotten(refusal.to_string()))
            }
            Reply::Refused(refusal) => Err(refused(refusal)),
            reply => {
                let mut said = reply.to_string();
                if is_upgrade && levels.at + 1 < LEVEL {
                    said += &format!("; repeat the upgrade to reach level {LEVEL}");
                }
                Ok(self.responder.linearizable(OrderAnswer { said, reply }).0)
            }
        }
    }

    fn check(&self, order: &Order) -> Result<(), String> {
        match order {
            Order::SubmitJobs { jobs, .. } => self.jobs.check(&Vec::from_iter(jobs)),
            Order::SubmitJobsWith { jobs, .. } => {
                let requests = jobs.iter().map(|job| &job.request);
                self.jobs.check(&Vec::from_iter(requests))
            }
            Order::WriteSetting(write) => self.settings.check_write(write),
            _ => Ok(()),
        }
    }

    pub(super) fn own_raft(&self) -> Result<&RaftNode, AnswerError> {
        let why = "this node keeps no copy of the state; ask a voter with --addr";
        self.raft.as_ref().ok_or_else(|| invalid(why))
    }
}

/// Reads the leader's response to a command.
pub(super) fn applied(response: Response) -> Result<(LogIndex, Reply), AnswerError> {
    match response {
        Response::Applied { index, reply } => Ok((index, reply)),
        other => Err(failure(other)),
    }
}

/// Returns the error for a denial, or for a response of the wrong type, after which the request may have taken effect.
pub(super) fn failure(response: Response) -> AnswerError {
    match response {
        Response::Forbidden { reason } => AnswerError::Forbidden(reason),
        other => AnswerError::Unknown(format!("unexpected answer {other:?}")),
    }
}
