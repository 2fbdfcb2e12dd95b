//! The worker's side of an [`Exchange`] and of a keep-alive.

use std::sync::atomic::Ordering;
use std::time::Duration;

use riftmesh_api::client::CallFailure;
use riftmesh_base::{FencingToken, JobId, SessionId};
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::reply::Refusal;
use tokio_util::sync::CancellationToken;

use super::{NodeClient, deadlines, unexpected};
use crate::peers::protocol::exchange::{Exchange, Exchanged};
use crate::peers::protocol::{GrantProgress, Request, Response};

#[derive(Debug, thiserror::Error)]
pub enum ExchangeError {
    /// The session has ended, or holds jobs that the worker cannot learn of.
    #[error("{0}")]
    SessionLost(String),
    /// The exchange may be repeated.
    #[error(transparent)]
    Call(CallFailure),
}

impl From<CallFailure> for ExchangeError {
    fn from(failure: CallFailure) -> Self {
        match failure {
            CallFailure::Refused(over @ Refusal::SessionOver(_)) => {
                Self::SessionLost(over.to_string())
            }
            other => Self::Call(other),
        }
    }
}

impl NodeClient {
    /// Reports endings and claims jobs. An exchange that waits for work gets an empty answer when `hurry` is cancelled.
    pub async fn exchange(
        &self,
        mut exchange: Exchange,
        hurry: &CancellationToken,
    ) -> Result<Exchanged, ExchangeError> {
        let (session, may_wait) = (exchange.session, exchange.may_wait());
        // During a rollout, the leader may be of a build that cannot decode what a later level has added.
        if let Some(needed @ 10..) = exchange.endings.iter().map(Body::first_level).max() {
            let level = self.level(needed, deadlines::COMMAND).await?;
            let endings = exchange.endings.into_iter();
            exchange.endings = endings.map(|body| body.at_level(level)).collect();
        }
        let answer = tokio::select! {
            biased;
            answer = self.ask_leader(Request::Exchange(exchange), deadlines::COMMAND) => answer?,
            () = hurry.cancelled(), if may_wait => return Ok(Exchanged::default()),
        };
        match answer {
            Response::Exchanged(answer) => Ok(answer),
            Response::SessionOver => {
                Err(CallFailure::Refused(Refusal::SessionOver(session)).into())
            }
            other => Err(unexpected(&other).into()),
        }
    }

    /// Returns the cluster's level. It asks a voter unless the level is known to have reached `wanted`.
    pub(crate) async fn level(&self, wanted: u32, deadline: Duration) -> Result<u32, CallFailure> {
        let known = self.level.load(Ordering::Relaxed);
        if known >= wanted {
            return Ok(known);
        }
        match self.ask_any(Request::Level, deadline).await? {
            Response::Level { at, .. } => {
                self.level.fetch_max(at, Ordering::Relaxed);
                Ok(at)
            }
            other => Err(unexpected(&other)),
        }
    }

    pub async fn keep_alive(
        &self,
        session: SessionId,
        held: &[(JobId, FencingToken)],
        progress: GrantProgress,
    ) -> Result<Response, CallFailure> {
        let held = held.to_vec();
        let request = Request::KeepAlive {
            session,
            held,
            progress,
        };
        self.ask_leader(request, deadlines::KEEPALIVE).await
    }
}
