//! Implements openraft's network traits on the transport. Each request is one call with a target node id and a
//! deadline.

use std::collections::BTreeMap;
use std::future::{Future, ready};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use openraft::OptionalSend;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use riftmesh_base::mutex::Mutex;
use riftmesh_base::{BlobHash, NodeId};
use riftmesh_transport::{CallError, Lane, SharedLink, Target};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::copy_detection::RunTracker;
use crate::disk::Disk;
use crate::epoch::{self, Epoch};
use crate::lost_writes::{Acknowledged, Acknowledgements};
use crate::pipeline::{Append, LogEnds, delay_notices};
use crate::types::{Address, Payload, Snapshot, SnapshotBytes, TypeConfig, Vote};
use crate::wire::{Appended, Request, Response, SnapshotPart};

pub(crate) const PART_BYTES: usize = 1 << 20;
/// The timeout after which a snapshot part is resent. It is short so that parts lost in a partition do not delay a
/// follower that is reachable again. Duplicates only cost bandwidth; a duplicate last part waits for the same
/// installation.
const PART_TIMEOUT: Duration = Duration::from_millis(750);
/// The initial backoff after a failed snapshot transfer. It doubles with each failure, up to 32 times this value.
const SNAPSHOT_BACKOFF: Duration = Duration::from_millis(200);

/// The maximum number of unacknowledged appends per follower. A second append keeps a single client from waiting. More
/// would make a busy leader send more and smaller appends.
const APPENDS_OPEN_MAX: usize = 2;

type RpcError = RPCError<TypeConfig>;
/// A follower's response to an append, with its last matching log id on success.
pub(crate) type Answer = Result<AppendResult<TypeConfig>, RpcError>;
type Ballot = Result<VoteResponse<TypeConfig>, RpcError>;
type Answers<'s> = BoxStream<'s, Answer>;

/// Sends Raft requests to any node.
#[derive(Clone)]
pub(crate) struct Network {
    pub link: SharedLink,
    /// Runs the hashing of snapshots.
    disk: Disk,
    /// The members' addresses from gossip, used when the address in the log fails.
    seen: Arc<Mutex<BTreeMap<u64, Seen>>>,
    acknowledged: Arc<Acknowledgements>,
    pub epoch: Epoch,
    /// The nodes that reported this node's epoch as superseded, each with its newer epoch.
    successors: Arc<Mutex<BTreeMap<u64, u64>>>,
    /// An append is given at least this long, so that a slow disk is not mistaken for a dead peer.
    append_deadline: Duration,
    pub runs: Arc<RunTracker>,
    log: watch::Receiver<LogEnds>,
}

#[derive(Debug, Clone, Copy)]
struct Seen {
    address: SocketAddr,
    /// True if this address is in use because the one in the log failed. The log comes first because any node can
    /// gossip a wrong address.
    counts: bool,
}

impl Network {
    pub fn new(
        link: SharedLink,
        disk: Disk,
        epoch: Epoch,
        append_deadline: Duration,
        runs: Arc<RunTracker>,
        log: watch::Receiver<LogEnds>,
    ) -> Self {
        Self {
            runs,
            log,
            link,
            disk,
            epoch,
            successors: Arc::default(),
            seen: Arc::default(),
            acknowledged: Arc::default(),
            append_deadline,
        }
    }

    /// Records a fallback address for a member.
    pub fn note_address(&self, node: NodeId, address: SocketAddr) {
        self.runs.note_peer_address(node.0, address);
        let unseen = Seen {
            address,
            counts: false,
        };
        self.seen.lock().entry(node.0).or_insert(unseen).address = address;
    }

    /// Connects to a member in advance, so that later requests need no handshake.
    pub async fn prepare(&self, to: u64, address: &str, deadline: Duration) {
        if let Ok(target) = self.target(to, address).await {
            let prepared = self.link.prepare(target, Lane::Raft, deadline).await;
            self.note_outcome(target, &prepared);
        }
    }

    pub async fn target(&self, to: u64, address: &str) -> Result<Target, WireError> {
        let (node, seen) = (Some(NodeId(to)), self.seen.lock().get(&to).copied());
        let seen = seen.filter(|seen| seen.counts).map(|seen| seen.address);
        if let Some(address) = seen.or_else(|| address.parse().ok()) {
            return Ok(Target { node, address });
        }
        let unreachable = |reason: String| WireError::Unreachable(format!("{address}: {reason}"));
        let found = tokio::net::lookup_host(address).await;
        let first = found.map_err(|e| unreachable(e.to_string()))?.next();
        let address = first.ok_or_else(|| unreachable("the name has no address".to_owned()))?;
        Ok(Target { node, address })
    }

    /// Switches to the member's other address if the call found it unreachable or untrusted, unless a concurrent call
    /// has already switched.
    pub fn note_outcome<T>(&self, target: Target, outcome: &Result<T, CallError>) {
        if let Err(CallError::Unreachable { .. } | CallError::Untrusted { .. }) = outcome
            && let Some(node) = target.node
            && let Some(seen) = self.seen.lock().get_mut(&node.0)
            && seen.counts == (seen.address == target.address)
        {
            seen.counts = !seen.counts;
        }
    }

    /// Returns the nodes that reported this node's epoch as superseded by a forced recovery.
    pub fn superseded_by(&self) -> Vec<u64> {
        let own = epoch::count(self.epoch.get());
        let mut successors = self.successors.lock().clone();
        successors.retain(|_, epoch| epoch::count(*epoch) > own);
        successors.into_keys().collect()
    }

    pub fn note_superseded(&self, by: u64, successor: u64) -> WireError {
        let (there, here) = (epoch::name(successor), epoch::name(self.epoch.get()));
        let reason = format!(
            "this node belongs to epoch {here} of the cluster, which was abandoned for epoch {there}: start it on an empty directory and add it again"
        );
        if self.successors.lock().insert(by, successor) != Some(successor) {
            tracing::error!(by = %NodeId(by), "{reason}; until then it rejects all requests");
        }
        WireError::Refused(reason)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum WireError {
    /// The peer cannot be reached, or is too slow: wait before the next try.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// The peer received the request and rejected it.
    #[error("{0}")]
    Refused(String),
    /// The response is invalid, or a message exceeds the size limit.
    #[error("{0}")]
    Protocol(String),
}

impl From<CallError> for WireError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::TooLarge { .. } => Self::Protocol(error.to_string()),
            CallError::Refused(_) => Self::Refused(error.to_string()),
            other => Self::Unreachable(other.to_string()),
        }
    }
}

impl From<WireError> for RpcError {
    fn from(error: WireError) -> Self {
        let source = io::Error::other(error.to_string());
        match error {
            WireError::Unreachable(_) | WireError::Refused(_) => Unreachable::new(&source).into(),
            WireError::Protocol(_) => NetworkError::new(&source).into(),
        }
    }
}

/// Ends the stream after the first failure, because later appends depended on the failed one.
fn until_refused<'s>(
    answers: impl Stream<Item = Answer> + Send + 's,
) -> impl Stream<Item = Answer> + Send + 's {
    stream::unfold(Some(Box::pin(answers)), |answers| async {
        let mut answers = answers?;
        let answer = answers.next().await?;
        let goes_on = matches!(answer, Ok(Ok(_)));
        Some((answer, goes_on.then_some(answers)))
    })
}

fn unexpected(response: &Response) -> RpcError {
    WireError::Protocol(format!("unexpected response: {response:?}")).into()
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, node: &Address) -> PeerClient {
        PeerClient {
            network: self.clone(),
            to: target,
            address: node.0.clone(),
            for_snapshots: false,
        }
    }

    /// openraft sends no heartbeat while the last one is open, so a lost one must time out when the next is due.
    async fn new_heartbeat_client(&mut self, target: u64, node: &Address) -> PeerClient {
        let mut client = self.new_client(target, node).await;
        client.network.append_deadline = Duration::ZERO;
        client
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &Address) -> PeerClient {
        PeerClient {
            for_snapshots: true,
            ..self.new_client(target, node).await
        }
    }
}

/// Sends Raft requests to one member.
pub(crate) struct PeerClient {
    network: Network,
    to: u64,
    address: String,
    for_snapshots: bool,
}

impl PeerClient {
    async fn call(&self, request: Request, deadline: Duration) -> Result<Response, RpcError> {
        let call = self.network.call(self.to, &self.address, request, deadline);
        call.await.map_err(Into::into)
    }

    async fn ask_for_vote(&self, request: Request, option: &RPCOption) -> Ballot {
        match self.call(request, option.hard_ttl()).await? {
            Response::Vote(response) => Ok(response),
            other => Err(unexpected(&other)),
        }
    }

    /// Sends an append and returns the follower's last matching log id. `place` is its position in the pipelined
    /// stream.
    async fn append(&self, place: usize, rpc: Append, option: &RPCOption) -> Answer {
        let (leader, from, last) = (rpc.vote, rpc.prev_log_id, rpc.last_log_id());
        // Read this before sending, so that a conflict is only compared with acks that preceded it.
        let known = self.network.acknowledged.of(self.to, leader);
        let request = match place {
            0 => Request::Append(rpc),
            _ => Request::AppendNext(rpc),
        };
        let deadline = option.hard_ttl().max(self.network.append_deadline);
        let response = match self.call(request, deadline).await? {
            Response::Append(response) => response,
            other => return Err(unexpected(&other)),
        };
        if let Some(known) = known
            && response == Appended::Conflict
            && from <= Some(known.last)
        {
            return Err(self.remind(known, deadline).await);
        }
        if place > 0 && response == Appended::Conflict {
            // This result is only used if all earlier appends succeeded. The conflict then means that this append
            // overtook them, not that the logs differ.
            let reason = "an append arrived before its predecessor";
            return Err(WireError::Protocol(reason.to_owned()).into());
        }
        let result = response.into_result(from, last);
        let result = result.ok_or_else(|| unexpected(&Response::Append(response)))?;
        if let Ok(Some(last)) = result {
            self.network.acknowledged.note(self.to, leader, last);
        }
        Ok(result)
    }

    /// Notifies a follower that it rejected entries it had acknowledged. The conflict is hidden from openraft, which
    /// trusts followers and panics on log reversion when debug assertions are enabled.
    async fn remind(&self, known: Acknowledged, deadline: Duration) -> RpcError {
        let (follower, entry) = (NodeId(self.to), known.last.index);
        let answer = self.call(Request::Remind(known), deadline).await;
        tracing::error!(%follower, entry, ?answer, "a follower rejected entries that it had acknowledged");
        let reason = format!("{follower} has lost entries that it had acknowledged");
        WireError::Unreachable(reason).into()
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
        deadline: Duration,
    ) -> Result<SnapshotResponse<TypeConfig>, RpcError> {
        let SnapshotBytes(image) = snapshot.snapshot;
        let hash = self.hash_of(&image, image.len()).await?;
        let mut offset = self.held(vote, &image, hash, deadline).await?;
        loop {
            let end = image.len().min(offset + PART_BYTES);
            let part = SnapshotPart {
                vote,
                last_log_id: snapshot.meta.last_log_id,
                membership: snapshot.meta.last_membership.clone(),
                total: image.len() as u64,
                hash,
                offset: offset as u64,
                bytes: Payload(image[offset..end].into()),
            };
            let send = || Request::Snapshot(part.clone());
            match self.call_with_retry(send, deadline).await? {
                Response::Installed(response) => {
                    if let Some(last) = part.last_log_id
                        && response.vote == vote
                    {
                        self.network.acknowledged.note(self.to, vote, last);
                    }
                    return Ok(response);
                }
                Response::PartTaken if end < image.len() => offset = end,
                other => return Err(unexpected(&other)),
            }
        }
    }

    /// Hashes the first `length` bytes of a snapshot on the blocking pool, because hashing up to 256 MiB would delay
    /// heartbeats.
    async fn hash_of(&self, image: &Arc<Vec<u8>>, length: usize) -> Result<BlobHash, RpcError> {
        let image = Arc::clone(image);
        let hash = move || BlobHash::of(&image[..length]);
        let hashed = self.network.disk.run(hash);
        let failed =
            |e: io::Error| WireError::Unreachable(format!("could not hash the snapshot: {e}"));
        Ok(hashed.await.map_err(failed)?)
    }

    /// Returns the offset at which to resume a snapshot transfer, based on the prefix that the peer already has.
    async fn held(
        &self,
        vote: Vote,
        image: &Arc<Vec<u8>>,
        hash: BlobHash,
        deadline: Duration,
    ) -> Result<usize, RpcError> {
        if image.len() <= PART_BYTES {
            return Ok(0);
        }
        let ask = || Request::SnapshotHeld { vote, image: hash };
        let (bytes, of_these) = match self.call_with_retry(ask, deadline).await {
            Ok(Response::Held { bytes, hash }) => (bytes, hash),
            Ok(other) => return Err(unexpected(&other)),
            // The peer rejected the query, so send from the start.
            Err(WireError::Refused(_)) => return Ok(0),
            Err(error) => return Err(error.into()),
        };
        let held = usize::try_from(bytes).ok();
        let Some(held) = held.filter(|held| (1..=image.len()).contains(held)) else {
            return Ok(0);
        };
        // Always send at least the last byte, because its response carries the result of the installation.
        let is_the_same = self.hash_of(image, held).await? == of_these;
        let resumed = held.min(image.len() - 1);
        Ok(if is_the_same { resumed } else { 0 })
    }

    /// Retries a request on timeouts until `deadline`. Other errors are returned immediately, because openraft backs
    /// off and retries those.
    async fn call_with_retry(
        &self,
        request: impl Fn() -> Request,
        deadline: Duration,
    ) -> Result<Response, WireError> {
        let until = Instant::now() + deadline;
        loop {
            let end = until.min(Instant::now() + PART_TIMEOUT);
            let within = end.saturating_duration_since(Instant::now());
            let call = self.network.call(self.to, &self.address, request(), within);
            let outcome = call.await;
            let was_silent = outcome.is_err() && Instant::now() >= end;
            if !was_silent || end >= until {
                return outcome;
            }
        }
    }
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = SnapshotBytes;

    async fn append_entries(&mut self, rpc: Append, option: RPCOption) -> Answer {
        self.append(0, rpc, &option).await
    }

    /// Pipelines appends, so that a new entry does not wait for the follower to acknowledge the previous commit notice.
    fn stream_append<'s, S>(
        &'s mut self,
        appends: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<Answers<'s>, RpcError>>
    where
        S: Stream<Item = Append> + OptionalSend + Unpin + 'static,
    {
        let peer: &'s Self = self;
        let appends = delay_notices(appends, peer.network.log.clone());
        let calls = appends.enumerate().map(move |(place, rpc)| {
            let option = option.clone();
            async move { peer.append(place, rpc, &option).await }
        });
        let answers = calls.buffered(APPENDS_OPEN_MAX);
        let answers: Answers<'s> = Box::pin(until_refused(answers));
        Box::pin(ready(Ok(answers)))
    }

    async fn vote(&mut self, rpc: VoteRequest<TypeConfig>, option: RPCOption) -> Ballot {
        self.ask_for_vote(Request::Vote(rpc.into()), &option).await
    }

    async fn pre_vote(&mut self, rpc: VoteRequest<TypeConfig>, option: RPCOption) -> Ballot {
        self.ask_for_vote(Request::PreVote(rpc.into()), &option)
            .await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            sent = self.send_snapshot(vote, snapshot, option.hard_ttl()) => sent.map_err(Into::into),
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    /// Backs off exponentially for snapshots, because each attempt first reads the snapshot, which blocks applying.
    fn backoff(&self) -> Option<Backoff> {
        let pauses = (0_u32..).map(|tries| SNAPSHOT_BACKOFF * (1 << tries.min(5)));
        self.for_snapshots.then(|| Backoff::new(pauses))
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        match self.call(Request::Transfer(rpc), option.hard_ttl()).await? {
            Response::Transfer(response) => Ok(response),
            other => Err(unexpected(&other)),
        }
    }
}
