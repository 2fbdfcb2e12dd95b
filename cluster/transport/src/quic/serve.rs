//! The server side: accepts connections and handles their streams and datagrams.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quinn::{Connection, Endpoint, Incoming, RecvStream, SendStream, ServerConfig};
use riftmesh_base::limits::{DATAGRAM_BYTES_MAX, MESSAGE_BYTES_MAX};
use tokio::sync::mpsc::{self, OwnedPermit};
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::timeout;

use super::certificate_checks::CertificateChecks;
use super::chunks::{self, ChunkReader, Message};
use super::frame::{self, FrameError, Kind, Outcome};
use super::join_endpoint::JoinEndpoint;
use super::pace::Pace;
use super::peer_stats::{ConnectionStats, LanePermits};
use super::relay::{FRAME_BYTES_MAX, RelayServer, TunnelEnd, canonical};
use super::send_budget::SendBudget;
use super::settings::QuicSettings;
use super::transfer::{self, BlobRange};
use super::{QuicLink, REJECTED, settings};
use crate::address_book::AddressBook;
use crate::identity::CertificateFacts;
use crate::link::{Handler, Lane, Peer, Refused};
use crate::relayed;

/// The handshake timeout. It is longer than the client's dial timeout.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum incoming connections per node; beyond this the oldest are closed. Allows for five classes at each of four
/// addresses, plus stale connections from before a restart.
const CONNECTIONS_PER_NODE_MAX: usize = 32;
/// The timeout for reading a request, and again for writing its response.
const PEER_TIMEOUT: Duration = Duration::from_secs(30);

/// The size limit of a unidirectional stream, which carries one oversized datagram or tunnel message.
const ONE_WAY_BYTES_MAX: usize = if DATAGRAM_BYTES_MAX > FRAME_BYTES_MAX {
    DATAGRAM_BYTES_MAX
} else {
    FRAME_BYTES_MAX
};

#[derive(Clone)]
struct Caller {
    from: Peer,
    connection: Connection,
    checks: Arc<CertificateChecks>,
    traffic: Arc<ConnectionStats>,
    /// Set once the connection has become a relay tunnel.
    tunnel: Arc<OnceCell<TunnelEnd>>,
    /// The peer's call permits, shared by all its connections.
    open: LanePermits,
}

impl Caller {
    /// Passes a datagram to the relay if this connection is a tunnel, and otherwise to the handler.
    fn dispatch(&self, handler: &dyn Handler, payload: Bytes) {
        // An empty datagram is a tunnel's heartbeat, or a ping.
        match self.tunnel.get() {
            Some(tunnel) if payload.is_empty() => tunnel.heartbeat(),
            Some(tunnel) => tunnel.take(payload),
            None if payload.is_empty() => {}
            None if payload.len() <= DATAGRAM_BYTES_MAX => {
                self.traffic.count(|n| n.datagrams_received += 1);
                handler.datagram(self.from, payload);
            }
            None => {
                self.checks.peer_stats.oversize.lock().dropped += 1;
                tracing::debug!(peer = %self.from.node, bytes = payload.len(), "datagram too long");
            }
        }
    }
}

pub(super) struct Server {
    checks: Arc<CertificateChecks>,
    join_endpoint: Arc<JoinEndpoint>,
    gossip: watch::Receiver<Arc<ServerConfig>>,
    address_book: Arc<AddressBook>,
    relay_server: Arc<RelayServer>,
    handler: Arc<dyn Handler>,
    lanes: LanePermits,
    blobs: Arc<Semaphore>,
    upload_pace: Option<Pace>,
    send_budget: SendBudget,
    connections: Arc<Semaphore>,
    settings: QuicSettings,
}

impl Server {
    pub(super) fn new(link: &QuicLink, handler: Arc<dyn Handler>) -> Self {
        let settings = link.settings.clone();
        Self {
            checks: Arc::clone(&link.checks),
            join_endpoint: Arc::clone(&link.join_endpoint),
            gossip: link.gossip.subscribe(),
            address_book: Arc::clone(&link.address_book),
            relay_server: Arc::clone(&link.relay_server),
            handler,
            lanes: LanePermits::new(settings.calls_per_lane_max),
            blobs: Arc::new(Semaphore::new(settings.blobs_served_max)),
            upload_pace: settings.upload_limit.map(Pace::new),
            send_budget: SendBudget::new(),
            connections: Arc::new(Semaphore::new(settings.connections_accepted_max)),
            settings,
        }
    }

    pub(super) async fn run(self: Arc<Self>, endpoint: Endpoint) {
        while let Some(incoming) = endpoint.accept().await {
            // Under load, validate the source address with a Retry, so that spoofed packets cannot occupy slots. Always
            // do so for the join endpoint, which has few slots.
            let half = self.settings.connections_accepted_max / 2;
            let is_crowded =
                self.connections.available_permits() <= half || settings::JOINING.is_on(&incoming);
            if is_crowded && !incoming.remote_address_validated() && incoming.may_retry() {
                // Cannot fail, because `may_retry` is true.
                incoming.retry().ok();
                continue;
            }
            let Ok(permit) = self.connections.clone().try_acquire_owned() else {
                tracing::warn!(from = %incoming.remote_address(), "refused: too many connections");
                incoming.refuse();
                continue;
            };
            let server = self.clone();
            tokio::spawn(async move {
                server.accept(incoming).await;
                drop(permit);
            });
        }
    }

    async fn accept(self: &Arc<Self>, incoming: Incoming) {
        if settings::JOINING.is_on(&incoming) {
            let Some(handler) = self.handler.join_handler() else {
                return incoming.refuse();
            };
            let joining = self.join_endpoint.open(incoming, handler, &self.checks);
            return joining.await;
        }
        let address = canonical(incoming.remote_address());
        let handshake = async {
            if settings::GOSSIP.is_on(&incoming) {
                let config = self.gossip.borrow().clone();
                return incoming.accept_with(config)?.await;
            }
            incoming.await
        };
        let connection = match timeout(HANDSHAKE_TIMEOUT, handshake).await {
            Ok(Ok(connection)) => connection,
            Ok(Err(error)) => {
                self.checks.note_failed(address, &error);
                return tracing::debug!(%address, %error, "handshake failed");
            }
            Err(_) => return tracing::debug!(%address, "handshake took too long"),
        };
        match self.checks.check(&connection) {
            Ok(facts) => self.serve_connection(&connection, &facts, address).await,
            Err(reason) => tracing::warn!(%address, reason = reason.text, "refused"),
        }
    }

    /// Serves a connection until it closes or the peer's certificate becomes invalid.
    async fn serve_connection(
        self: &Arc<Self>,
        connection: &Connection,
        facts: &CertificateFacts,
        address: SocketAddr,
    ) {
        let from = Peer {
            node: facts.name.node,
            role: facts.role,
            has_token: facts.has_token,
            address,
        };
        self.address_book.dialled_from(from.node, address);
        let peer_stats = &self.checks.peer_stats;
        let stats = peer_stats.of(from.node);
        let permits = || LanePermits::new(self.settings.calls_per_peer_max);
        let caller = Caller {
            from,
            connection: connection.clone(),
            checks: Arc::clone(&self.checks),
            traffic: stats.open(connection),
            tunnel: Arc::default(),
            open: stats.calls.get_or_init(permits).clone(),
        };
        peer_stats.keep_latest(from.node, CONNECTIONS_PER_NODE_MAX);
        let end = self.checks.invalidated(facts);
        tokio::pin!(end);
        loop {
            tokio::select! {
                reason = &mut end => {
                    tracing::warn!(%address, reason = reason.text, "a connection was ended");
                    self.checks.refusals.note(reason.label);
                    return connection.close(REJECTED, reason.text.as_bytes());
                }
                stream = connection.accept_bi() => {
                    let Ok((send, recv)) = stream else { return };
                    let (server, caller) = (self.clone(), caller.clone());
                    tokio::spawn(async move {
                        if let Err(error) = server.answer(caller, send, recv).await {
                            tracing::debug!(peer = %from.node, %error, "request dropped");
                        }
                    });
                }
                stream = connection.accept_uni() => {
                    let Ok(recv) = stream else { return };
                    tokio::spawn(large_datagram(self.handler.clone(), caller.clone(), recv));
                }
                datagram = connection.read_datagram() => {
                    let Ok(payload) = datagram else { return };
                    caller.dispatch(self.handler.as_ref(), payload);
                }
            }
        }
    }

    async fn answer(
        self: Arc<Self>,
        caller: Caller,
        send: SendStream,
        mut recv: RecvStream,
    ) -> Result<(), FrameError> {
        let (kind, length) = with_peer_timeout(frame::read_kind(&mut recv)).await?;
        let from = caller.from;
        match kind {
            Kind::Hello => reply(send, Outcome::Done, Bytes::new()).await,
            Kind::Call(lane) => {
                caller.traffic.count(|n| n.calls_answered += 1);
                self.call(&caller, lane, length, send, recv).await
            }
            Kind::Calls => self.calls(caller, send, recv).await,
            Kind::Blob => {
                caller.traffic.count(|n| n.calls_answered += 1);
                self.blob(from, length, send, recv).await
            }
            Kind::Relay if relayed::route(from.address).is_some() => {
                let reason = "a relay tunnel cannot itself be relayed";
                refuse(send, reason).await
            }
            Kind::Relay => {
                // A repeated request reuses the existing tunnel.
                let connect = async || self.relay_server.connect(from.node, &caller.connection);
                match caller.tunnel.get_or_try_init(connect).await {
                    Ok(_) => reply(send, Outcome::Done, Bytes::new()).await,
                    Err(reason) => refuse(send, reason).await,
                }
            }
            Kind::Join => Err(FrameError::Lost(
                "a join request on an authenticated connection".to_owned(),
            )),
        }
    }

    /// Handles the calls on a multiplexed stream concurrently.
    async fn calls(
        self: Arc<Self>,
        caller: Caller,
        send: SendStream,
        recv: RecvStream,
    ) -> Result<(), FrameError> {
        let (replies, queue) = mpsc::channel(self.settings.calls_per_peer_max);
        tokio::spawn(async move {
            if let Err(error) = chunks::write_all(send, queue).await {
                tracing::debug!(%error, "replies dropped");
            }
        });
        let mut requests = ChunkReader::new(recv);
        // Stop once the peer no longer reads responses, even if it keeps sending. Pending responses are discarded.
        while let Some(request) = tokio::select! {
            request = requests.next() => request?,
            () = replies.closed() => None,
        } {
            let lane = match Kind::of(request.tag)? {
                Kind::Call(lane) if request.is_last => lane,
                _ => return Err(FrameError::Unknown(request.tag)),
            };
            caller.traffic.count(|n| n.calls_answered += 1);
            // Backpressure: stop reading while too many responses on this stream are pending or unwritten.
            let Ok(permit) = replies.clone().reserve_owned().await else {
                return Ok(());
            };
            let mut answer = Answer {
                permit: Some(permit),
                number: request.number,
            };
            let (server, from, open) = (Arc::clone(&self), caller.from, caller.open.clone());
            tokio::spawn(async move {
                match server.admit(from, &open, lane).await {
                    // The peer's permit is held until the response is written, which throttles a peer that does not
                    // read.
                    Ok((own, permit)) => {
                        let (outcome, body) = server.handle(from, lane, request.body).await;
                        drop(permit);
                        answer.send(outcome, body, Some(own));
                    }
                    Err(reason) => answer.send(Outcome::Refused, reason, None),
                }
            });
        }
        Ok(())
    }

    /// Checks the caller's role and acquires the per-peer and per-lane permits. On failure, returns the refusal
    /// message.
    async fn admit(
        &self,
        from: Peer,
        open: &LanePermits,
        lane: Lane,
    ) -> Result<(OwnedSemaphorePermit, OwnedSemaphorePermit), Bytes> {
        if !lane.may_ask(from.role) {
            return Err(format!("a {} does not call on lane {lane}", from.role).into());
        }
        let own = self.permit(open.on(lane)).await;
        let own = own.ok_or_else(|| self.overloaded(lane))?;
        let permit = self.permit(self.lanes.on(lane)).await;
        Ok((own, permit.ok_or_else(|| self.overloaded(lane))?))
    }

    async fn handle(&self, from: Peer, lane: Lane, request: Bytes) -> (Outcome, Bytes) {
        match self.handler.call(from, lane, request).await {
            Ok(body) if body.len() > MESSAGE_BYTES_MAX => {
                (Outcome::ReplyTooLarge, body.len().to_string().into())
            }
            Ok(body) => (Outcome::Done, body),
            Err(Refused(reason)) => (Outcome::Refused, reason.into()),
        }
    }

    /// Handles a call on a dedicated stream. Permits are acquired before the body is read, so waiting requests use no
    /// memory.
    async fn call(
        &self,
        caller: &Caller,
        lane: Lane,
        length: u32,
        send: SendStream,
        mut recv: RecvStream,
    ) -> Result<(), FrameError> {
        let from = caller.from;
        let _permits = match self.admit(from, &caller.open, lane).await {
            Ok(permits) => permits,
            Err(reason) => return refuse(send, reason).await,
        };
        let request = match with_peer_timeout(frame::read_body(&mut recv, length)).await {
            Err(FrameError::TooLarge(_)) => {
                let bound = MESSAGE_BYTES_MAX.to_string();
                return reply(send, Outcome::TooLarge, bound.into()).await;
            }
            request => request?,
        };
        let (outcome, body) = self.handle(from, lane, request).await;
        reply(send, outcome, body).await
    }

    async fn blob(
        &self,
        from: Peer,
        length: u32,
        send: SendStream,
        mut recv: RecvStream,
    ) -> Result<(), FrameError> {
        let Some(_permit) = self.permit(&self.blobs).await else {
            return refuse(send, self.overloaded("blob")).await;
        };
        let body = with_peer_timeout(frame::read_body(&mut recv, length)).await?;
        let Some(range) = BlobRange::from_bytes(&body) else {
            return refuse(send, "malformed request for a blob").await;
        };
        if let Err(refused) = self.handler.permit_blob(from, range.hash).await {
            return refuse(send, refused.0).await;
        }
        let opened = match self.handler.blob(from, range.hash) {
            Some(path) => transfer::open_range(&path, range).await,
            None => Err(format!("no blob {} here", range.hash)),
        };
        match opened {
            Ok(file) => {
                let (pace, budget) = (self.upload_pace.as_ref(), self.send_budget.transfer());
                transfer::send_range(file, range, pace, budget, send).await
            }
            Err(reason) => refuse(send, reason).await,
        }
    }

    async fn permit(&self, permits: &Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
        // A permit is nearly always free, and a timer would cost more than taking it.
        if let Ok(permit) = Arc::clone(permits).try_acquire_owned() {
            return Some(permit);
        }
        let acquired = Arc::clone(permits).acquire_owned();
        let waiting = timeout(self.settings.permit_timeout, acquired);
        Box::pin(waiting).await.ok()?.ok()
    }

    fn overloaded(&self, what: impl std::fmt::Display) -> Bytes {
        let within = self.settings.permit_timeout;
        format!("overloaded: no capacity on lane {what} within {within:?}; try again later").into()
    }
}

struct Answer {
    permit: Option<OwnedPermit<Message>>,
    number: u32,
}

impl Answer {
    fn send(&mut self, outcome: Outcome, body: Bytes, own: Option<OwnedSemaphorePermit>) {
        if let Some(permit) = self.permit.take() {
            permit.send(Message {
                tag: outcome as u8,
                number: self.number,
                body,
                _permit: own,
            });
        }
    }
}

impl Drop for Answer {
    /// Fails the call at once if the handler panicked or the runtime is shutting down.
    fn drop(&mut self) {
        self.send(Outcome::Died, Bytes::new(), None);
    }
}

async fn reply(mut send: SendStream, outcome: Outcome, body: Bytes) -> Result<(), FrameError> {
    with_peer_timeout(frame::write(&mut send, outcome as u8, body)).await
}

async fn refuse(send: SendStream, reason: impl Into<Bytes>) -> Result<(), FrameError> {
    reply(send, Outcome::Refused, reason.into()).await
}

async fn with_peer_timeout<T>(
    work: impl Future<Output = Result<T, FrameError>>,
) -> Result<T, FrameError> {
    let slow = |_| FrameError::Lost(format!("the peer took over {PEER_TIMEOUT:?}"));
    timeout(PEER_TIMEOUT, work).await.map_err(slow)?
}

/// Receives a datagram that was sent as a stream because it did not fit a packet.
async fn large_datagram(handler: Arc<dyn Handler>, caller: Caller, mut recv: RecvStream) {
    let peer = caller.from.node;
    match timeout(PEER_TIMEOUT, recv.read_to_end(ONE_WAY_BYTES_MAX)).await {
        Ok(Ok(payload)) => caller.dispatch(handler.as_ref(), payload.into()),
        Ok(Err(error)) => tracing::debug!(%peer, %error, "datagram stream dropped"),
        Err(_) => tracing::debug!(%peer, "datagram stream took too long"),
    }
}
