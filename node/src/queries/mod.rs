//! Answers users' queries from a voter's state, its Raft status and gossip.
//!
//! Queries must not delay heartbeats. So answers are built outside the state lock, on blocking threads and with limited
//! concurrency, and concurrent cluster-wide queries share one answer.

pub mod cluster_view;
mod facts;
pub mod forward;
mod history;
pub mod progress;
mod records;
mod shared;
mod sources;
mod stalls;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use riftmesh_base::{Millis, NodeId};
use riftmesh_raft::{AutopilotReport, RaftNode};
use riftmesh_statemachine::query::RosterRow;
use riftmesh_transport::link::{BoxFuture, Target};
use tokio::sync::{Semaphore, watch};
use tokio::task::spawn_blocking;

use self::facts::RatingCache;
use self::shared::Shared;
use self::sources::Sources;
pub use self::stalls::StallWatch;
use super::blobs::BlobAccess;
use super::client::Client;
use super::gossip::SharedMesh;
use super::http::{AnswerError, unconfirmed};
use super::protocol::{Request, Response};
use super::trust::Expiries;
use riftmesh_api::answers::{Query, ReadMode, ReadWish, is_confirmed};

/// The timeout for the linearizable read barrier.
const CONFIRM_MAX: Duration = Duration::from_millis(700);
/// The timeout for asking other voters before a stale answer is given. Together with [`CONFIRM_MAX`] it stays below the
/// HTTP client's 1.6 s per address.
const OTHERS_MAX: Duration = Duration::from_millis(500);
/// The maximum number of jobs per listing, because they are copied under the state lock.
pub const JOBS_LISTED_MAX: u32 = 1_000;
/// The concurrency limit for queries that are not coalesced.
const AT_ONCE: usize = 4;

type Answer = Result<String, AnswerError>;

/// Answers from a voter's own copy of the state.
pub struct Answers {
    sources: Sources,
    /// Forwards queries that this voter cannot confirm. Set after construction, because the client depends on this
    /// value.
    pub(super) client: OnceLock<Arc<Client>>,
    places: Semaphore,
    /// Coalesces cluster-wide queries, keyed by query and read mode.
    shared: Mutex<BTreeMap<String, Arc<Shared<Answer>>>>,
}

impl Answers {
    /// Creates the query handler of the voter called `name`.
    pub fn new(
        name: String,
        raft: RaftNode,
        mesh: SharedMesh,
        blobs: Arc<BlobAccess>,
        expires: watch::Receiver<Expiries>,
        autopilot: watch::Receiver<AutopilotReport>,
    ) -> Self {
        let sources = Sources {
            name,
            raft,
            mesh,
            blobs,
            expires,
            autopilot,
            ratings: Arc::new(RatingCache::default()),
            stalls: Arc::new(StallWatch::default()),
        };
        Self {
            sources,
            client: OnceLock::new(),
            places: Semaphore::new(AT_ONCE),
            shared: Mutex::default(),
        }
    }

    /// Returns the stall detector, which the caller must [run](StallWatch::run).
    pub fn stalls(&self) -> Arc<StallWatch> {
        Arc::clone(&self.sources.stalls)
    }

    /// Answers a query from another node, as a JSON envelope.
    ///
    /// # Errors
    /// Fails if the item does not exist or the query is invalid.
    pub async fn answer(&self, query: Query) -> Result<String, AnswerError> {
        let mode = match self.sources.raft.linearizable(CONFIRM_MAX).await {
            Ok(_) => ReadMode::Linearizable,
            Err(_) => ReadMode::Stale,
        };
        self.told(query, mode).await
    }

    /// Answers an HTTP query. If this node cannot confirm the read, because it is not a voter yet or any more or cannot
    /// reach the leader, it asks the other voters. `Query::Raft` describes the local node and is never forwarded.
    async fn answer_person(&self, query: Query, wish: ReadWish) -> Result<String, AnswerError> {
        // Queries about current leadership always try a confirmed read first.
        let is_of_now = matches!(
            query,
            Query::Status | Query::Leader | Query::Quorum | Query::Raft
        );
        match wish {
            ReadWish::Stale => return self.told(query, ReadMode::Stale).await,
            ReadWish::Bounded(age) if !is_of_now && self.is_within(age) => {
                return self.told(query, ReadMode::Bounded).await;
            }
            ReadWish::Newest | ReadWish::Linearizable | ReadWish::Bounded(_) => {}
        }
        if self.sources.raft.linearizable(CONFIRM_MAX).await.is_ok() {
            // Only the leader knows the voters' replication lag.
            if query == Query::Quorum
                && let Some(json) = self.ask_leader(&query).await
            {
                return Ok(json);
            }
            return self.told(query, ReadMode::Linearizable).await;
        }
        if query != Query::Raft
            && let Some(json) = self.ask_voters(&query).await
        {
            return Ok(json);
        }
        match wish {
            ReadWish::Newest | ReadWish::Stale => self.told(query, ReadMode::Stale).await,
            ReadWish::Bounded(age) if self.is_within(age) => {
                self.told(query, ReadMode::Bounded).await
            }
            ReadWish::Linearizable | ReadWish::Bounded(_) => Err(unconfirmed()),
        }
    }

    /// True if this node's state is no older than `age`.
    fn is_within(&self, age: Millis) -> bool {
        self.sources
            .raft
            .staleness()
            .is_some_and(|most| most <= age)
    }

    /// The first confirmed answer of the voters.
    async fn ask_voters(&self, query: &Query) -> Option<String> {
        let request = Request::Query(query.clone());
        let answers = self.client.get()?.ask_each(&request, OTHERS_MAX).await;
        answers.into_iter().find_map(confirmed)
    }

    /// The confirmed answer of the leader, if another voter leads.
    async fn ask_leader(&self, query: &Query) -> Option<String> {
        let status = self.sources.raft.status();
        let leader = status.leader.filter(|leader| *leader != status.node)?;
        let target = Target {
            node: Some(leader),
            address: self.sources.mesh.address_of(leader)?,
        };
        let request = Request::Query(query.clone());
        let client = self.client.get()?;
        confirmed(client.ask_one(target, &request, OTHERS_MAX).await?)
    }

    async fn told(&self, query: Query, mode: ReadMode) -> Answer {
        match query {
            Query::Status | Query::Members | Query::Models | Query::Progress | Query::Queue => {
                let shared = self.shared(&query, mode);
                shared.get(self.made(query, mode)).await
            }
            query => {
                let place = self.places.acquire().await;
                let _place =
                    place.map_err(|closed| AnswerError::Unavailable(closed.to_string()))?;
                self.made(query, mode).await
            }
        }
    }

    fn shared(&self, query: &Query, mode: ReadMode) -> Arc<Shared<Answer>> {
        let mut shared = self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(shared.entry(format!("{query:?} {mode}")).or_default())
    }

    async fn made(&self, query: Query, mode: ReadMode) -> Answer {
        let sources = self.sources.clone();
        let made = spawn_blocking(move || sources.answer(&query, mode)).await;
        made.map_err(|ended| AnswerError::Unavailable(ended.to_string()))?
    }
}

impl super::http::Answerer for Answers {
    fn answer(&self, query: Query, wish: ReadWish) -> BoxFuture<'_, Result<String, AnswerError>> {
        Box::pin(self.answer_person(query, wish))
    }
}

/// Returns the answer if a quorum confirmed it.
fn confirmed(answer: Response) -> Option<String> {
    match answer {
        Response::Answer { json } if is_confirmed(&json) => Some(json),
        _ => None,
    }
}

/// The name of a node in the roster.
pub fn name_of(roster: &[RosterRow], node: NodeId) -> Option<String> {
    roster
        .iter()
        .find(|row| row.node.record.id == node)
        .map(|row| row.node.record.name.clone())
}
