//! The routes of users' tasks. Only voters serve them, because a rented worker must not read every tenant's results.

mod files;
mod jobs;
mod lookup;
mod results;
mod submit;
mod surveys;
mod text;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use riftmesh_api::keys::WhoAmI;
use riftmesh_api::tasks::WAIT_MAX;
use riftmesh_base::Scope;
use riftmesh_base::duration::parse_duration_or_zero;
use riftmesh_httpd::answer::{Answer, AnswerError, Responder};
use riftmesh_httpd::route::Route;
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::State;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::reply::{Refusal, Reply};
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::sync::Semaphore;
use tokio::time::Instant;

pub use self::results::RecentReads;
use super::HttpHandlers;
use super::commands::{CommandHandler, applied};
use super::consistency::take_parameter;
use crate::files::BlobAccess;
use crate::jobs::lookup::Viewer;
use crate::jobs::sessions::LiveProgress;
use crate::monitoring::inspector::Inspector;
use crate::peers::answer::{invalid, no_tasks, refused, unavailable};
use crate::peers::client::{NodeClient, deadlines};
use crate::peers::protocol::Request;

pub const UPLOADS_AT_ONCE: usize = 8;
/// The time for which a read waits for a quorum. It spans an election.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval at which a waiting request checks that this voter still hears from a leader.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(2);

type Handler = axum::extract::State<Arc<TaskHandler>>;

pub struct TaskHandler {
    pub responder: Responder,
    /// `None` on a worker.
    pub raft: Option<RaftNode>,
    pub progress: LiveProgress,
    pub client: NodeClient,
    pub blobs: Arc<BlobAccess>,
    pub commands: Arc<CommandHandler>,
    pub inspector: Arc<Inspector>,
    pub uploads: Semaphore,
    pub recent: RecentReads,
}

pub fn routes(handler: &Arc<TaskHandler>, node: &HttpHandlers) -> Vec<Route> {
    let groups = [submit::routes, jobs::routes, surveys::routes, files::routes];
    let routes = groups.iter().flat_map(|group| group(handler));
    routes.chain([lookup::route(handler, node)]).collect()
}

impl TaskHandler {
    fn raft(&self) -> Result<&RaftNode, AnswerError> {
        self.raft.as_ref().ok_or_else(|| no_tasks(&self.responder))
    }

    /// Returns a state that has every change up to now.
    async fn confirmed(&self) -> Result<State, AnswerError> {
        let raft = self.raft()?;
        let barrier = raft.linearizable(CONFIRM_TIMEOUT).await;
        barrier.map_err(|_| unavailable("no quorum confirms an answer now"))?;
        Ok(raft.read(|_, state| state.clone()))
    }

    /// Returns the first state that `is_news`, or the latest after `wait`. This voter's state must be confirmed.
    async fn until(
        &self,
        wait: Duration,
        is_news: impl Fn(&State) -> bool,
    ) -> Result<State, AnswerError> {
        let (raft, end) = (self.raft()?, Instant::now() + wait);
        loop {
            let left = end.saturating_duration_since(Instant::now());
            if raft.wait_until(left.min(CONFIRM_INTERVAL), &is_news).await
                || left <= CONFIRM_INTERVAL
            {
                return Ok(raft.read(|_, state| state.clone()));
            }
            self.confirmed().await?;
        }
    }

    /// Proposes a command that may be applied twice, and waits until this voter has applied it.
    async fn propose(&self, body: Body) -> Result<Reply, AnswerError> {
        let raft = self.raft()?;
        let request = Request::repeatable(body);
        let (index, reply) = applied(self.client.ask_leader(request, deadlines::COMMAND).await?)?;
        let is_applied = |state: &State| state.applied() >= index;
        match reply {
            Reply::Refused(Refusal::Invalid(why)) => Err(AnswerError::Invalid(why)),
            Reply::Refused(refusal) => Err(refused(refusal)),
            _ if raft.wait_until(CONFIRM_TIMEOUT, is_applied).await => Ok(reply),
            _ => Err(AnswerError::Unknown(
                "it is done, but this voter lags behind".to_owned(),
            )),
        }
    }
}

impl<S: Sync> FromRequestParts<S> for Viewer {
    type Rejection = AnswerError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, AnswerError> {
        let caller: WhoAmI = parts.extensions.get().cloned().unwrap_or_default();
        let is_admin = caller.scope == Some(Scope::Admin);
        // Below level 10, a `submit` key may still belong to the default tenant.
        if !is_admin && caller.tenant.is_none() && caller.scope != Some(Scope::Submit) {
            let why = "tasks are private to their tenant, and this key has none; `riftmesh key create --scope read \
                --tenant NAME` makes one that sees a tenant's";
            return Err(AnswerError::Forbidden(why.to_owned()));
        }
        let tenant = caller.tenant.unwrap_or_default();
        Ok(Self { tenant, is_admin })
    }
}

/// The query parameter that [`Wait`] takes.
#[derive(Deserialize, JsonSchema)]
struct WaitParameter {
    /// The longest time for which the answer waits for news, such as `30s`. The most is `60s`.
    #[schemars(with = "Option<String>")]
    wait: String,
}

/// The `wait` of a request. It is removed from the query, so it must precede extractors that parse the rest.
struct Wait(Duration);

impl<S: Sync> FromRequestParts<S> for Wait {
    type Rejection = AnswerError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, AnswerError> {
        let given = take_parameter(&mut parts.uri, "wait").map_err(invalid)?;
        let Some(WaitParameter { wait }) = given else {
            return Ok(Self(Duration::ZERO));
        };
        let time = parse_duration_or_zero(&wait)
            .map_err(|why| invalid(format!("`wait` is invalid: {why}")))?;
        Ok(Self(time.min(WAIT_MAX)))
    }
}
