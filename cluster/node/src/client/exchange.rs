//! The worker's side of an [`Exchange`]. Below level 9 any voter may be of da96ae3, so it is made of separate calls.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use riftmesh_api::client::CallFailure;
use riftmesh_base::limits::SESSION_TTL;
use riftmesh_statemachine::command::{Body, Command};
use riftmesh_statemachine::reply::{Refusal, Reply};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{NodeClient, deadlines};
use crate::protocol::exchange::{Exchange, Exchanged};
use crate::protocol::{Request, Response, WORK_WAIT};

/// The backoff after a separate claim that was granted nothing.
const CLAIM_PAUSE: Duration = Duration::from_millis(500);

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
        let has_level_9 = tokio::select! {
            has_level_9 = self.has_level_9() => has_level_9?,
            () = hurry.cancelled(), if may_wait => return Ok(Exchanged::default()),
        };
        if !has_level_9 {
            return self.exchange_in_parts(exchange, hurry).await;
        }
        // During a rollout, the leader may be of a build that cannot decode what a later level has added.
        if let Some(needed @ 10..) = exchange.endings.iter().map(Body::first_level).max() {
            let (level, endings) = (self.level(needed).await?, exchange.endings.into_iter());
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

    pub(super) async fn has_level_9(&self) -> Result<bool, CallFailure> {
        Ok(self.level(9).await? >= 9)
    }

    /// Returns the cluster's level. It asks a voter unless the level is known to have reached `wanted`.
    async fn level(&self, wanted: u32) -> Result<u32, CallFailure> {
        if self.level.load(Ordering::Relaxed) < wanted
            && let Response::Level { at, .. } =
                self.ask_any(Request::Level, deadlines::COMMAND).await?
        {
            self.level.fetch_max(at, Ordering::Relaxed);
        }
        Ok(self.level.load(Ordering::Relaxed))
    }

    async fn exchange_in_parts(
        &self,
        exchange: Exchange,
        hurry: &CancellationToken,
    ) -> Result<Exchanged, ExchangeError> {
        let mut answer = Exchanged::default();
        if !exchange.may_wait() {
            // A job's last progress would be refused after its ending.
            let endings = exchange.endings.into_iter().enumerate();
            let (first, then): (Vec<_>, _) =
                endings.partition(|(_, body)| matches!(body, Body::Progress { .. }));
            for commands in [first, then] {
                let reports = commands
                    .into_iter()
                    .map(async |(position, body)| (position, self.report(body).await));
                for (position, refusal) in join_all(reports).await {
                    answer.refused.extend(refusal?.map(|why| (position, why)));
                }
            }
            return Ok(answer);
        }
        let Some(room) = exchange.room else {
            hurry.run_until_cancelled(sleep(CLAIM_PAUSE)).await;
            return Ok(answer);
        };
        let wait = Request::WaitWork {
            kinds: room.kinds.clone(),
            slots: room.slots,
            cuda: room.cuda,
        };
        let wait = self.ask_leader(wait, WORK_WAIT.duration() + Duration::from_secs(1));
        if hurry.run_until_cancelled(wait).await.transpose()?
            != Some(Response::Work { ready: true })
        {
            return Ok(answer);
        }
        // Retry for the whole TTL, because grants in a lost response would stay leased to this session.
        let claim = self.claim(room.claim(exchange.session), SESSION_TTL.duration());
        answer.jobs = claim.await.map_err(|failure| match failure {
            CallFailure::Unknown(why) => {
                ExchangeError::SessionLost(format!("a claim was never answered: {why}"))
            }
            other => other.into(),
        })?;
        if answer.jobs.is_empty() {
            hurry.run_until_cancelled(sleep(CLAIM_PAUSE)).await;
        }
        Ok(answer)
    }

    /// Proposes an ending below level 9, which needs no origin, and returns its refusal.
    async fn report(&self, body: Body) -> Result<Option<Refusal>, CallFailure> {
        // The leader may be an old build whose protocol gossip has not told yet.
        let body = body.at_level(8);
        let request = Request::Propose(Command { origin: None, body });
        match self.ask_leader(request, deadlines::COMMAND).await {
            Ok(Response::Applied {
                reply: Reply::Refused(refusal),
                ..
            })
            | Err(CallFailure::Refused(refusal)) => Ok(Some(refusal)),
            Ok(Response::Applied { .. }) => Ok(None),
            Ok(other) => Err(unexpected(&other)),
            Err(failure) => Err(failure),
        }
    }
}

fn unexpected(answer: &Response) -> CallFailure {
    CallFailure::Unknown(format!("unexpected answer {answer:?}"))
}
