//! The node-to-node client. It calls voters over QUIC, authenticated by this node's certificate.

mod rounds;

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt};
use riftmesh_api::client::CallFailure;
use riftmesh_api::orders::Levels;
use riftmesh_base::mutex::Mutex;
use riftmesh_base::{
    BlobHash, ConfigurationName, FencingToken, JobId, LogIndex, NodeId, SessionId,
};
use riftmesh_httpd::context::current_key;
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::command::{Body, Sequence};
use riftmesh_statemachine::reply::{Refusal, Reply};
use riftmesh_transport::link::{BoxFuture, CallError, Peer, SharedLink, Target};
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use self::rounds::{Attempt, Next, Rounds, attempt_timeout};
use super::gossip::SharedMesh;
use super::protocol::exchange::{Exchange, Exchanged};
use super::protocol::{GrantProgress, Holder, KeyedRequest, Located, Request, Response, call};
use crate::runtime::config::hosts::HostList;

/// Handles requests in this process, if this node is a voter.
pub trait LocalService: Send + Sync + 'static {
    fn handle(&self, caller: Caller, request: Request) -> BoxFuture<'_, Response>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Caller {
    Own,
    /// Another node, identified by its certificate.
    Peer(Peer),
}

pub trait VoterDirectory: Send + Sync + 'static {
    /// Returns all known voters, or the seeds if no voter is known.
    fn voters(&self) -> Vec<Target>;
}

const LEVELS_WAIT: Duration = Duration::from_millis(500);

/// Sends requests to the voters, with leader discovery and retries. At most one command is outstanding, and each has
/// its own sequence number.
pub struct NodeClient {
    link: SharedLink,
    directory: Arc<dyn VoterDirectory>,
    local: Option<(NodeId, Arc<dyn LocalService>)>,
    leader: Mutex<Option<Holder>>,
    turn: AtomicUsize,
    sequence: tokio::sync::Mutex<Sequence>,
    /// The highest level that a voter has said the cluster is at. A level never falls.
    level: AtomicU32,
}

impl NodeClient {
    /// Creates a client. `id` must be random and never used before.
    pub fn new(
        link: SharedLink,
        directory: Arc<dyn VoterDirectory>,
        local: Option<(NodeId, Arc<dyn LocalService>)>,
        id: u64,
    ) -> Self {
        Self {
            link,
            directory,
            local,
            leader: Mutex::new(None),
            turn: AtomicUsize::new(0),
            sequence: Sequence::new(id, LogIndex(0)).into(),
            level: AtomicU32::new(0),
        }
    }

    /// Marks all later proposals as newer than the entry at `index`, so that the state machine can tell them from
    /// retries whose deduplication record it has evicted.
    pub async fn observe(&self, index: LogIndex) {
        self.sequence.lock().await.observe(index);
    }

    /// Proposes a command. It is applied at most once, however often it is retried. After [`CallFailure::Unknown`] it
    /// may still take effect.
    pub async fn propose(&self, body: Body, deadline: Duration) -> Result<Reply, CallFailure> {
        let end = Instant::now() + deadline;
        // Held across the call on purpose: the state machine remembers one command per client.
        let Ok(mut sequence) = timeout_at(end, self.sequence.lock()).await else {
            let why = "an earlier command of this client is still in flight".to_owned();
            return Err(CallFailure::Unavailable(why));
        };
        let mut request = Request::repeatable(body);
        loop {
            if let Request::Propose(command) = &mut request {
                command.origin = Some(sequence.advance());
            }
            let left = end.saturating_duration_since(Instant::now());
            let (index, reply) = match self.ask(&request, left, true).await? {
                Response::Applied { index, reply } => (index, reply),
                Response::Forbidden { reason } => {
                    return Err(CallFailure::Refused(Refusal::Invalid(reason)));
                }
                other => return Err(unexpected(&other)),
            };
            sequence.observe(index);
            match reply {
                // The client is not in the deduplication table, and its last seen index is too old. No attempt was
                // lost, so the command was not applied. Retry with a new sequence number and the current index.
                Reply::Refused(Refusal::Forgotten { .. }) => {}
                Reply::Refused(refusal) => return Err(CallFailure::Refused(refusal)),
                reply => return Ok(reply),
            }
        }
    }

    /// Proposes a command that needs no reply, with the usual deadline.
    pub async fn commit(&self, body: Body) -> Result<(), CallFailure> {
        self.propose(body, deadlines::COMMAND).await.map(drop)
    }

    /// Sends a request to any voter, with the deadline of a command.
    pub async fn ask_patiently(&self, request: Request) -> Result<Response, CallFailure> {
        self.ask_any(request, deadlines::COMMAND).await
    }

    /// Sends a request to the leader, following redirects and retrying until `deadline`.
    pub async fn ask_leader(
        &self,
        request: Request,
        deadline: Duration,
    ) -> Result<Response, CallFailure> {
        self.ask(&request, deadline, true).await
    }

    /// Sends a request to any voter, preferring the leader. If a query's answer is not confirmed by a quorum, tries the
    /// other voters and falls back to the first answer.
    pub async fn ask_any(
        &self,
        request: Request,
        deadline: Duration,
    ) -> Result<Response, CallFailure> {
        self.ask(&request, deadline, false).await
    }

    pub async fn locate(
        &self,
        configuration: Option<&ConfigurationName>,
        blobs: Vec<BlobHash>,
        deadline: Duration,
    ) -> Result<Vec<Located>, CallFailure> {
        let request = Request::Locate {
            configuration: configuration.cloned(),
            blobs,
        };
        match self.ask_any(request, deadline).await? {
            Response::Located { blobs } => Ok(blobs),
            other => Err(misread(&other)),
        }
    }

    pub async fn holders(
        &self,
        configuration: Option<&ConfigurationName>,
        blob: BlobHash,
    ) -> Result<Vec<Holder>, CallFailure> {
        let places = self.locate(configuration, vec![blob], deadlines::COMMAND);
        let places = places.await?.into_iter();
        Ok(places.flat_map(|it| it.holders).collect())
    }

    /// Returns the feature levels supported by the voters that respond in time.
    pub async fn levels(&self) -> Levels {
        let mut levels = Levels::default();
        let mut answers = self.ask_each(&Request::Level, LEVELS_WAIT);
        while let Some(answer) = answers.next().await {
            if let Response::Level { node, known, at } = answer {
                levels.at = levels.at.max(at);
                levels.known.push((node, known));
            }
        }
        levels
    }

    /// Sends a request to all voters concurrently, and yields each response that arrives in time at once.
    pub fn ask_each(
        &self,
        request: &Request,
        deadline: Duration,
    ) -> impl Stream<Item = Response> + Unpin {
        let ask = |target| self.ask_one(target, request, deadline);
        let calls = FuturesUnordered::from_iter(self.targets().into_iter().map(ask));
        calls.filter_map(std::future::ready)
    }

    pub async fn ask_one(
        &self,
        target: Target,
        request: &Request,
        deadline: Duration,
    ) -> Option<Response> {
        let end = Instant::now() + deadline;
        match self.attempt(target, request, end).await {
            Attempt::Answer(response) => Some(response),
            Attempt::NotDone(_) | Attempt::Lost(_) => None,
        }
    }

    async fn ask(
        &self,
        request: &Request,
        deadline: Duration,
        leader_only: bool,
    ) -> Result<Response, CallFailure> {
        let begin = Instant::now();
        let end = begin + deadline;
        let mut rounds = Rounds::new(request, begin, end);
        let request = &*with_key(request);
        let mut attempts = FuturesUnordered::new();
        loop {
            let until = match rounds.next(Instant::now()) {
                Next::Finish(outcome) => return outcome,
                Next::Wait(until) => until,
                Next::StartRound => {
                    rounds.begin(self.targets());
                    continue;
                }
                Next::Ask(target) => {
                    let attempt = self.attempt(target, request, end);
                    attempts.push(async move { (target, attempt.await) });
                    continue;
                }
            };
            if attempts.is_empty() {
                sleep_until(until).await;
                continue;
            }
            let Ok(Some((target, attempt))) = timeout_at(until, attempts.next()).await else {
                // Do not start the next call with an unresponsive voter.
                for in_flight in &rounds.in_flight {
                    self.forget(*in_flight);
                }
                continue;
            };
            match &attempt {
                Attempt::Answer(Response::NotLeader { hint, .. }) if hint.is_some() => {
                    *self.leader.lock() = *hint;
                }
                Attempt::Answer(Response::NotLeader { .. })
                | Attempt::NotDone(_)
                | Attempt::Lost(_) => self.forget(target),
                Attempt::Answer(_) => {}
            }
            if let Some(answer) = rounds.take(target, attempt, Instant::now()) {
                if let (true, Some(node)) = (leader_only, target.node) {
                    let address = target.address;
                    *self.leader.lock() = Some(Holder { node, address });
                }
                return Ok(answer);
            }
        }
    }

    async fn attempt(&self, target: Target, request: &Request, end: Instant) -> Attempt {
        if let Some((own, service)) = &self.local
            && target.node == Some(*own)
        {
            return match timeout_at(end, service.handle(Caller::Own, request.clone())).await {
                Ok(response) => Attempt::Answer(response),
                Err(_) => Attempt::Lost("the local request timed out".to_owned()),
            };
        }
        let left = end.saturating_duration_since(Instant::now());
        let left = left.min(attempt_timeout(request));
        let (lane, bytes, from) = (request.lane(), call::encode(request), target.address);
        match self.link.call(target, lane, bytes, left).await {
            Ok(reply) => match call::decode_response(&reply) {
                Ok(response) => Attempt::Answer(response),
                Err(error) => Attempt::Lost(format!("malformed response from {from}: {error}")),
            },
            Err(CallError::Unknown(reason) | CallError::Lost(reason)) => Attempt::Lost(reason),
            Err(error) => Attempt::NotDone(error.to_string()),
        }
    }

    /// Returns the voters as a stack: this node on top, then the cached leader, then the others in rotation.
    fn targets(&self) -> Vec<Target> {
        let mut targets = self.directory.voters();
        if !targets.is_empty() {
            let turn = self.turn.fetch_add(1, Ordering::Relaxed) % targets.len();
            targets.rotate_left(turn);
        }
        if let Some(leader) = self.leader.lock().map(Target::from) {
            targets.retain(|t| t.address != leader.address);
            targets.push(leader);
        }
        // Ask the local voter first, because that is free and it learns of a new leader before the cache does.
        let own = self.local.as_ref().map(|(node, _)| *node);
        if let Some(place) = targets.iter().position(|t| own.is_some() && t.node == own) {
            let own = targets.remove(place);
            targets.push(own);
        }
        targets
    }

    fn forget(&self, target: Target) {
        let is_it = |leader: &mut Holder| leader.address == target.address;
        self.leader.lock().take_if(is_it);
    }

    /// Reports endings and claims jobs. An exchange that waits for work gets an empty answer when `hurry` is cancelled.
    ///
    /// [`Refusal::SessionOver`] means that the session has ended, or holds jobs that the worker cannot learn of. After
    /// any other failure the exchange may be repeated.
    pub async fn exchange(
        &self,
        mut exchange: Exchange,
        hurry: &CancellationToken,
    ) -> Result<Exchanged, CallFailure> {
        let (session, may_wait) = (exchange.session, exchange.may_wait());
        // During a rollout, the leader may be of a build that cannot decode what a later level has added.
        if let Some(needed @ 10..) = exchange.endings.iter().map(Body::first_level).max() {
            let level = self.level(needed, deadlines::COMMAND).await?;
            let endings = exchange.endings.into_iter();
            exchange.endings = endings.map(|body| body.at_level(level)).collect();
        }
        let deadline = deadlines::COMMAND + exchange.upload_time();
        let answer = tokio::select! {
            biased;
            answer = self.ask_leader(Request::Exchange(exchange), deadline) => answer?,
            () = hurry.cancelled(), if may_wait => return Ok(Exchanged::default()),
        };
        match answer {
            Response::Exchanged(answer) => Ok(answer),
            Response::SessionOver => Err(CallFailure::Refused(Refusal::SessionOver(session))),
            other => Err(unexpected(&other)),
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

/// The failure of a request without side effects whose answer is of the wrong type.
pub(crate) fn misread(answer: &dyn std::fmt::Debug) -> CallFailure {
    CallFailure::Unavailable(format!("unexpected answer {answer:?}"))
}

fn unexpected(answer: &Response) -> CallFailure {
    CallFailure::Unknown(format!("unexpected answer {answer:?}"))
}

pub mod deadlines {
    use riftmesh_base::limits::KEEPALIVE_EVERY;

    use super::Duration;

    /// For a keep-alive. Shorter than the keep-alive interval.
    pub const KEEPALIVE: Duration = Duration::from_millis(1_800);
    const _: () = assert!(KEEPALIVE.as_millis() < KEEPALIVE_EVERY.0 as u128);
    /// For a command whose loss costs only time.
    pub const COMMAND: Duration = Duration::from_secs(10);
    /// For a user's query, which must be answered within 2 s.
    pub const QUERY: Duration = Duration::from_millis(1_500);
}

#[cfg(test)]
pub(crate) mod tests;

#[cfg(test)]
mod eviction_tests;

/// Attaches the API key of the current HTTP request, if there is one, to a request that changes the cluster. The leader
/// decides what the key may change.
fn with_key(request: &Request) -> Cow<'_, Request> {
    let Some(key) = current_key() else {
        return Cow::Borrowed(request);
    };
    let request = match request.clone() {
        Request::Propose(command) => KeyedRequest::Propose(command),
        Request::Members { order, expected } => KeyedRequest::Members { order, expected },
        other => return Cow::Owned(other),
    };
    Cow::Owned(Request::Keyed { key, request })
}

/// Creates clients with distinct ids, so that their commands do not queue behind one another.
#[derive(Clone)]
pub struct ClientFactory {
    pub(crate) node: NodeId,
    pub(crate) mesh: SharedMesh,
    pub(crate) link: SharedLink,
    pub(crate) seeds: HostList,
    pub(crate) own: Option<(Arc<dyn LocalService>, RaftNode)>,
}

impl ClientFactory {
    pub fn make(&self) -> NodeClient {
        let local = self.own.clone().map(|(service, _)| (self.node, service));
        let directory = Arc::new(self.clone());
        NodeClient::new(Arc::clone(&self.link), directory, local, rand::random())
    }

    /// Returns `None` on a worker.
    pub(crate) fn raft(&self) -> Option<RaftNode> {
        self.own.as_ref().map(|(_, raft)| raft.clone())
    }
}

/// Lists the voters known from gossip and from Raft, falling back to the seeds.
impl VoterDirectory for ClientFactory {
    fn voters(&self) -> Vec<Target> {
        let mut targets = self.mesh.voters();
        for member in self.own.iter().flat_map(|(_, raft)| raft.members()) {
            if member.voter
                && self.mesh.address_of(member.node).is_none()
                && let Ok(address) = member.address.parse()
            {
                let node = Some(member.node);
                targets.push(Target { node, address });
            }
        }
        if targets.is_empty() {
            targets.extend(self.seeds.addresses().into_iter().map(Target::any_node_at));
        }
        targets
    }
}
