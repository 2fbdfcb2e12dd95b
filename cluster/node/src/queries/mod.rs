//! Answers users' queries from a voter's state, its Raft status and gossip.
//!
//! Queries must not delay heartbeats. So answers are built on blocking threads and with limited
//! concurrency, and concurrent cluster-wide queries share one answer.

pub(crate) mod cluster_view;
mod coalescer;
mod event_page;
pub(crate) mod forward;
mod history;
pub(crate) mod inspector;
pub(crate) mod job_page;
pub mod records;
mod sources;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use futures::{Stream, StreamExt};
use riftmesh_api::filter::JobListQuery;
use riftmesh_base::{Millis, NodeId};
use riftmesh_raft::AutopilotReport;
use riftmesh_statemachine::query::RosterRow;
use riftmesh_transport::link::{BoxFuture, Target};
use tokio::sync::{Semaphore, watch};
use tokio::task::spawn_blocking;

use self::coalescer::Coalescer;
use self::sources::Sources;
use super::client::NodeClient;
use super::health::HealthMonitor;
use super::protocol::{Request, Response, is_lookup};
use super::trust::Expiries;
use crate::blobs::BlobAccess;
use crate::service::{may_be_behind, unconfirmed};
use crate::sessions::LiveProgress;
use crate::settings::SettingRegistry;
use crate::view::{VoterServices, WorkloadView};
use riftmesh_api::answers::{
    Query, QuorumAnswer, ReadConsistency, ReadMode, VoterAnswer, is_confirmed,
};
use riftmesh_httpd::answer::{AnswerError, from_json};

const CONFIRM_TIMEOUT: Duration = Duration::from_millis(700);
/// The timeout for asking other voters before a stale answer is given. Together with [`CONFIRM_TIMEOUT`] it stays below
/// the HTTP client's 1.6 s per address.
const FORWARD_TIMEOUT: Duration = Duration::from_millis(500);
pub const JOBS_LISTED_MAX: u32 = 1_000;
const CONCURRENCY: usize = 4;

type Answer = Result<String, AnswerError>;

pub struct QueryHandler {
    sources: Sources,
    /// Forwards queries that this voter cannot confirm. Set after construction, because the client depends on this
    /// value.
    pub(super) client: OnceLock<Arc<NodeClient>>,
    permits: Semaphore,
    /// Coalesces cluster-wide queries, keyed by query and read mode.
    coalescer: Mutex<BTreeMap<String, Arc<Coalescer<Answer>>>>,
}

impl QueryHandler {
    pub fn new(
        name: String,
        VoterServices {
            raft,
            mesh,
            blobs,
            files,
            progress,
        }: VoterServices,
        workload: Arc<dyn WorkloadView>,
        settings: SettingRegistry,
        expires: watch::Receiver<Expiries>,
        autopilot: watch::Receiver<AutopilotReport>,
    ) -> Self {
        let health = HealthMonitor::new(
            files,
            expires,
            autopilot.clone(),
            settings,
            workload.clone(),
            progress.clone(),
        );
        let sources = Sources {
            name,
            raft,
            mesh,
            blobs,
            progress,
            autopilot,
            workload,
            health: Arc::new(health),
        };
        Self {
            sources,
            client: OnceLock::new(),
            permits: Semaphore::new(CONCURRENCY),
            coalescer: Mutex::default(),
        }
    }

    /// Returns the monitor of problems, which the caller must drive.
    pub fn health(&self) -> Arc<HealthMonitor> {
        Arc::clone(&self.sources.health)
    }

    pub(crate) fn blobs(&self) -> Arc<BlobAccess> {
        Arc::clone(&self.sources.blobs)
    }

    pub(crate) fn progress(&self) -> &LiveProgress {
        &self.sources.progress
    }

    pub fn workload(&self) -> Arc<dyn WorkloadView> {
        Arc::clone(&self.sources.workload)
    }

    /// Answers a query from another node, as a JSON envelope. It also fails if only a quorum could tell.
    pub async fn answer(&self, query: Query) -> Result<String, AnswerError> {
        match self.read_mode().await {
            ReadMode::Stale => self.answer_unconfirmed(query).await,
            mode => self.answer_locally(query, mode).await,
        }
    }

    pub async fn job_page(&self, query: JobListQuery) -> Result<String, AnswerError> {
        let (mode, sources) = (self.read_mode().await, self.sources.clone());
        let _permit = self.permits.acquire().await.map_err(unavailable)?;
        spawn_blocking(move || sources.job_page(&query, mode))
            .await
            .map_err(unavailable)?
    }

    async fn read_mode(&self) -> ReadMode {
        match self.sources.raft.linearizable(CONFIRM_TIMEOUT).await {
            Ok(_) => ReadMode::Linearizable,
            Err(_) => ReadMode::Stale,
        }
    }

    /// Answers an HTTP query. If this node cannot confirm the read, because it is not a voter yet or any more or cannot
    /// reach the leader, it asks the other voters. `Query::Raft` describes the local node and is never forwarded.
    async fn answer_http(
        &self,
        query: Query,
        consistency: ReadConsistency,
    ) -> Result<String, AnswerError> {
        // Queries about current leadership always try a confirmed read first.
        let is_about_leadership = matches!(
            query,
            Query::Status | Query::Leader | Query::Quorum | Query::Raft
        );
        match consistency {
            ReadConsistency::Stale => return self.answer_locally(query, ReadMode::Stale).await,
            ReadConsistency::Bounded(age) if !is_about_leadership && self.is_within(age) => {
                return self.answer_locally(query, ReadMode::Bounded).await;
            }
            ReadConsistency::Newest
            | ReadConsistency::Linearizable
            | ReadConsistency::Bounded(_) => {}
        }
        if self
            .sources
            .raft
            .linearizable(CONFIRM_TIMEOUT)
            .await
            .is_ok()
        {
            return self.answer_locally(query, ReadMode::Linearizable).await;
        }
        if query != Query::Raft
            && let Some(answer) = self.ask_voters(&query).await
            && (answer.is_ok() || consistency == ReadConsistency::Newest)
        {
            return answer;
        }
        match consistency {
            ReadConsistency::Newest | ReadConsistency::Stale => {
                self.answer_unconfirmed(query).await
            }
            ReadConsistency::Bounded(age) if self.is_within(age) => {
                self.answer_locally(query, ReadMode::Bounded).await
            }
            ReadConsistency::Linearizable | ReadConsistency::Bounded(_) => Err(unconfirmed()),
        }
    }

    /// Answers from a state that may be old. An error has no `mode` to say so, and callers take "not found" as final.
    async fn answer_unconfirmed(&self, query: Query) -> Answer {
        match self.answer_locally(query, ReadMode::Stale).await {
            Err(AnswerError::NotFound(why)) => Err(may_be_behind(&self.sources.name, &why)),
            answer => answer,
        }
    }

    fn is_within(&self, age: Millis) -> bool {
        self.sources
            .raft
            .staleness()
            .is_some_and(|most| most <= age)
    }

    /// The first confirmed answer of the voters, or else their refusal, which a quorum may not have confirmed.
    async fn ask_voters(&self, query: &Query) -> Option<Answer> {
        let request = Request::Query(query.clone());
        let answers = self.client.get()?.ask_each(&request, FORWARD_TIMEOUT).await;
        match first_confirmed(answers).await {
            Ok(json) => Some(Ok(json)),
            Err(Some(refusal)) if is_lookup(query) => {
                // A voter of da96ae3 also refuses without a quorum, so this node's copy must agree.
                let own = self.answer_locally(query.clone(), ReadMode::Stale).await;
                let agrees = matches!(own, Err(AnswerError::NotFound(_)));
                agrees.then_some(Err(AnswerError::NotFound(refusal)))
            }
            Err(_) => None,
        }
    }

    /// Asks the leader, if another voter leads, how well the voters follow it. Only the leader knows that.
    async fn voters_at_leader(&self) -> Option<Vec<VoterAnswer>> {
        let status = self.sources.raft.status();
        let leader = status.leader.filter(|leader| *leader != status.node)?;
        let target = Target {
            node: Some(leader),
            address: self.sources.mesh.address_of(leader)?,
        };
        let (client, request) = (self.client.get()?, Request::Query(Query::Quorum));
        let json = confirmed(client.ask_one(target, &request, FORWARD_TIMEOUT).await?)?;
        Some(from_json::<QuorumAnswer>(&json).ok()?.answer.voters)
    }

    async fn answer_locally(&self, query: Query, mode: ReadMode) -> Answer {
        match query {
            Query::Status | Query::Members | Query::Models | Query::Progress | Query::Queue => {
                let coalescer = self.coalescer(&query, mode);
                coalescer.get(self.build(query, mode)).await
            }
            query => {
                let permit = self.permits.acquire().await;
                let _permit = permit.map_err(unavailable)?;
                self.build(query, mode).await
            }
        }
    }

    fn coalescer(&self, query: &Query, mode: ReadMode) -> Arc<Coalescer<Answer>> {
        let mut coalescer = self
            .coalescer
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        Arc::clone(coalescer.entry(format!("{query:?} {mode}")).or_default())
    }

    async fn build(&self, query: Query, mode: ReadMode) -> Answer {
        let at_leader = match (&query, mode) {
            (Query::Status | Query::Quorum, ReadMode::Linearizable) => {
                self.voters_at_leader().await.unwrap_or_default()
            }
            _ => Vec::new(),
        };
        let sources = self.sources.clone();
        let build = spawn_blocking(move || sources.answer(&query, mode, &at_leader)).await;
        build.map_err(unavailable)?
    }
}

impl crate::service::QueryService for QueryHandler {
    fn answer(
        &self,
        query: Query,
        consistency: ReadConsistency,
    ) -> BoxFuture<'_, Result<String, AnswerError>> {
        Box::pin(self.answer_http(query, consistency))
    }
}

fn unavailable(error: impl std::fmt::Display) -> AnswerError {
    AnswerError::Unavailable(error.to_string())
}

pub fn to_response(answer: Answer) -> Response {
    match answer {
        Ok(json) => Response::Answer { json },
        Err(error) => Response::Invalid {
            reason: error.to_string(),
        },
    }
}

fn confirmed(answer: Response) -> Option<String> {
    match answer {
        Response::Answer { json } if is_confirmed(&json) => Some(json),
        _ => None,
    }
}

/// Returns the first answer that a quorum confirmed, or else the reason of a refusal, if there is one.
async fn first_confirmed(
    mut answers: impl Stream<Item = Response> + Unpin,
) -> Result<String, Option<String>> {
    let mut refusal = None;
    while let Some(answer) = answers.next().await {
        if let Response::Invalid { reason } = answer {
            refusal = Some(reason);
        } else if let Some(json) = confirmed(answer) {
            return Ok(json);
        }
    }
    Err(refusal)
}

pub fn name_of(roster: &[RosterRow], node: NodeId) -> Option<String> {
    roster
        .iter()
        .find(|row| row.node.record.id == node)
        .map(|row| row.node.record.name.clone())
}

#[cfg(test)]
mod tests {
    use futures::stream::iter;

    use super::*;

    #[tokio::test]
    async fn a_confirmed_answer_beats_an_earlier_refusal() {
        let (reason, json) = ("no job", r#"{"mode":"linearizable"}"#);
        let refusal = || to_response(Err(AnswerError::NotFound(reason.to_owned())));
        let both = iter([refusal(), to_response(Ok(json.to_owned()))]);
        assert_eq!(first_confirmed(both).await, Ok(json.to_owned()));
        let alone = first_confirmed(iter([refusal()])).await;
        assert_eq!(alone, Err(Some(reason.to_owned())));
    }
}
