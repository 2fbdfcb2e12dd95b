//! The [`Link`] trait for sending and receiving messages, implemented over QUIC and in memory.

use std::fmt;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use riftmesh_base::{BlobHash, NodeId, Role};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::blob::BlobFetch;

pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// An address to dial and the node expected there. Seeds are dialled with `node: None`, which accepts any node of the
/// cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Target {
    /// The id that the peer's certificate must carry, if known.
    pub node: Option<NodeId>,
    pub address: SocketAddr,
}

impl Target {
    pub fn any_node_at(address: SocketAddr) -> Self {
        Self {
            node: None,
            address,
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.node {
            Some(node) => write!(f, "{node} at {}", self.address),
            None => write!(f, "the node at {}", self.address),
        }
    }
}

/// A peer whose certificate was checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Peer {
    pub node: NodeId,
    pub role: Role,
    /// True if that certificate says that the peer joined with a token.
    pub has_token: bool,
    /// The peer's source address.
    pub address: SocketAddr,
}

/// A class of calls. Each lane has its own concurrency limit, so that lanes cannot starve each other. Raft also has its
/// own connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Lane {
    Raft,
    Client,
    /// Membership calls too large for a datagram: metadata bodies, stream pings, push-pull.
    Mesh,
    /// Questions about the peer itself, which a worker may answer too. On the wire these are [`Lane::Client`] calls,
    /// because older nodes end a shared stream at an unknown lane. So the handler must check the caller's role.
    Inspect,
    /// [`Lane::Client`] calls that the peer keeps until it has news. Silence is normal during these, so the caller
    /// sends no pings.
    Poll,
}

impl Lane {
    /// Returns true if a node with this role may make calls on the lane.
    pub(crate) fn may_ask(self, role: Role) -> bool {
        match self {
            Self::Raft => role == Role::Voter,
            Self::Client | Self::Mesh | Self::Inspect | Self::Poll => true,
        }
    }

    /// Returns true if a node with this role may serve the lane. This stops a worker from posing as a voter.
    pub(crate) fn may_answer(self, role: Role) -> bool {
        match self {
            Self::Raft | Self::Client | Self::Poll => role == Role::Voter,
            Self::Mesh | Self::Inspect => true,
        }
    }
}

impl fmt::Display for Lane {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Raft => "raft",
            Self::Client => "client",
            Self::Mesh => "mesh",
            Self::Inspect => "inspect",
            Self::Poll => "poll",
        })
    }
}

/// An error from a call. The variant shows whether the peer may have executed the request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// Connecting was refused, unroutable or timed out. The peer did not receive the request.
    #[error("{target} is unreachable: {reason}")]
    Unreachable { target: Target, reason: String },
    /// The peer is not the expected node, or a certificate was rejected. Retrying will not help.
    #[error("{target} was refused: {reason}")]
    Untrusted { target: Target, reason: String },
    /// The request was sent, but the response timed out or was invalid. The peer may have executed the request.
    #[error("no answer in time: {0}; the request may have been carried out")]
    Unknown(String),
    /// The connection ended before the response arrived, because the peer restarted, left or closed it. The peer may
    /// have executed the request.
    #[error("the connection ended: {0}; the request may have been carried out")]
    Lost(String),
    /// The peer refused the request without executing it, for example because it is overloaded or does not serve the
    /// lane.
    #[error("refused by the peer: {0}")]
    Refused(String),
    /// A message exceeds its size limit. An oversized request is not executed.
    #[error("{what} of {bytes} bytes exceeds the limit of {max}")]
    TooLarge {
        /// The kind of message: `request`, `reply`, `datagram` or `blob`.
        what: &'static str,
        bytes: u64,
        max: u64,
    },
    /// A received blob does not match its hash and was discarded. The peer's copy is corrupt, so try another peer.
    #[error("{target} sent a damaged blob: {reason}")]
    Corrupt { target: Target, reason: String },
    /// Writing a blob to the local disk failed, and it was discarded. Trying another peer will not help.
    #[error("storing the blob failed here: {0}")]
    Local(String),
}

impl CallError {
    pub(crate) fn unreachable(target: Target, reason: impl ToString) -> Self {
        let reason = reason.to_string();
        Self::Unreachable { target, reason }
    }
}

/// Fails if `message`, of the kind `what`, is longer than `max`.
pub(crate) fn check_size(what: &'static str, message: &[u8], max: usize) -> Result<(), CallError> {
    let (bytes, max) = (message.len() as u64, max as u64);
    (bytes <= max).ok_or(CallError::TooLarge { what, bytes, max })
}

/// A handler's refusal; its text reaches the caller as [`CallError::Refused`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refused(pub String);

/// Handles incoming messages. A node has one handler, shared by all connections.
pub trait Handler: Send + Sync + 'static {
    /// Handles a call in its own task. The endpoint limits the concurrency of each lane.
    fn call(&self, from: Peer, lane: Lane, request: Bytes)
    -> BoxFuture<'_, Result<Bytes, Refused>>;

    /// Handles a gossip datagram. Must not block. Datagrams may be lost, duplicated and reordered.
    fn datagram(&self, _from: Peer, _payload: Bytes) {}

    /// Decides whether a peer may have a blob, before [`Self::blob`] is asked for it.
    fn permit_blob(&self, _from: Peer, _hash: BlobHash) -> BoxFuture<'_, Result<(), Refused>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Returns the path of a blob if this node can serve it.
    fn blob(&self, _from: Peer, _hash: BlobHash) -> Option<std::path::PathBuf> {
        None
    }

    /// Returns the handler for join requests, or `None` if this node does not accept them.
    fn join_handler(&self) -> Option<&dyn JoinHandler> {
        None
    }
}

/// Handles join requests from nodes that have no certificate yet. Callers are unauthenticated.
pub trait JoinHandler: Send + Sync + 'static {
    /// Handles one join request. The request and the response are each limited to `JOIN_BYTES_MAX`.
    fn handle_join(
        &self,
        from: SocketAddr,
        request: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, Refused>>;
}

/// A registration with a relay, which forwards packets to this node until this is dropped; see [`crate::relayed`].
pub struct Attachment {
    pub(crate) relay: Target,
    pub(crate) round_trip: Duration,
    /// Completes when the relay stops responding. It owns the tunnel to the relay, so that dropping the attachment
    /// releases the tunnel.
    pub(crate) lost: BoxFuture<'static, ()>,
}

impl Attachment {
    pub fn relay(&self) -> Target {
        self.relay
    }

    /// Returns the round-trip time to the relay, as measured when attaching.
    pub fn round_trip(&self) -> Duration {
        self.round_trip
    }

    /// Waits until the relay stops responding.
    pub async fn lost(self) {
        self.lost.await;
    }
}

impl fmt::Debug for Attachment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Attachment({})", self.relay)
    }
}

/// Runs `attempt`, and retries it once with the remaining time if it fails with [`CallError::Lost`].
pub(crate) async fn retry_if_lost<T, F: Future<Output = Result<T, CallError>>>(
    deadline: Duration,
    attempt: impl Fn(Duration) -> F,
) -> Result<T, CallError> {
    let end = Instant::now() + deadline;
    match attempt(deadline).await {
        Err(CallError::Lost(_)) => attempt(end.saturating_duration_since(Instant::now())).await,
        outcome => outcome,
    }
}

/// One node's endpoint on the network.
///
/// Create the link, pass it to the components that send, build the [`Handler`] from them, and then call
/// [`serve`](Link::serve). Incoming calls wait until then, or until their deadline.
pub trait Link: Send + Sync + 'static {
    /// Starts passing incoming messages to `handler`. A second call is ignored and logged as an error.
    fn serve(&self, handler: Arc<dyn Handler>);

    /// Sends a request and waits for its reply, both bounded by `MESSAGE_BYTES_MAX`.
    fn call(
        &self,
        to: Target,
        lane: Lane,
        request: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, CallError>>;

    /// Like [`Link::call`], but retries once if the connection is lost, so the request must be idempotent. The first
    /// request after a peer restarts is lost, because the peer resets a stale connection only when it receives a packet
    /// on it.
    fn call_repeatable(
        &self,
        to: Target,
        lane: Lane,
        request: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, CallError>> {
        let call = move |left| self.call(to, lane, request.clone(), left);
        Box::pin(retry_if_lost(deadline, call))
    }

    /// Sends a best-effort datagram of at most `DATAGRAM_BYTES_MAX`. An error means that it was not sent.
    fn datagram(&self, to: Target, payload: Bytes) -> BoxFuture<'_, Result<(), CallError>>;

    /// Downloads a blob and returns its length. The file appears atomically, after it has been verified against its
    /// hash and fsynced. A download that breaks or is dropped leaves its bytes for the next one, from whichever peer.
    fn fetch<'a>(
        &'a self,
        from: Target,
        fetch: BlobFetch<'a>,
    ) -> BoxFuture<'a, Result<u64, CallError>>;

    /// Dials `at` and returns the node id in its certificate.
    fn identify(&self, at: Target, deadline: Duration) -> BoxFuture<'_, Result<NodeId, CallError>>;

    /// Ensures that there is a working connection for `lane`, redialling if needed, so that a later call needs no
    /// handshake.
    fn prepare(
        &self,
        to: Target,
        lane: Lane,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<(), CallError>>;

    /// Replaces the known addresses of `node`. Sends try them all, starting with the one that last worked or the one in
    /// the [`Target`].
    ///
    /// This is not needed for a peer with a single address. It is needed for the local node if its advertised address
    /// differs from its listen address.
    fn set_addresses(&self, node: NodeId, addresses: Vec<SocketAddr>);

    /// Probes the node's port and returns true if its machine responds with "port unreachable".
    ///
    /// Only an address at which this link has authenticated the node is probed, because other addresses may belong to
    /// other machines. The result is only a hint: false proves nothing, and true can be forged.
    fn port_refused(&self, of: Target, within: Duration) -> BoxFuture<'_, bool>;

    /// Like [`Link::port_refused`], but sends no probe and only watches for errors caused by other packets.
    fn closed_port_reported(&self, of: Target, within: Duration) -> BoxFuture<'_, bool>;

    /// Registers with the node at `relay`, so that peers that cannot dial this node can reach it at the address from
    /// [`crate::relayed::through`]. Every node acts as a relay on request, within limits. A relay sees sender and
    /// recipient but cannot decrypt the traffic.
    fn attach(
        &self,
        relay: SocketAddr,
        within: Duration,
    ) -> BoxFuture<'_, Result<Attachment, CallError>>;

    fn local_address(&self) -> SocketAddr;

    /// Stops listening and closes all connections, notifying the peers. Later calls fail with `Unreachable`.
    fn close(&self) -> BoxFuture<'_, ()>;
}

pub type SharedLink = Arc<dyn Link>;
