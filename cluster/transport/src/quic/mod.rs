//! The QUIC implementation of [`Link`]: one endpoint per node, acting as both client and server.
//!
//! A node dials up to four connections to a peer, on demand: for Raft, gossip, other calls, and blobs. It makes calls
//! only on outgoing connections and serves only incoming ones, so simultaneous dials do not conflict.

mod calls;
mod certificate_checks;
mod chunks;
mod closed_ports;
mod dial_errors;
mod dial_limiter;
mod exchange;
mod frame;
mod join_endpoint;
mod pace;
mod peer_stats;
mod pool;
mod relay;
mod send_budget;
mod serve;
mod settings;
#[cfg(test)]
mod tests;
mod transfer;
mod udp;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quinn::{ConnectionError, Endpoint, ServerConfig, TokioRuntime, VarInt};
use riftmesh_base::limits::{DATAGRAM_BYTES_MAX, MESSAGE_BYTES_MAX};
use riftmesh_base::traffic::PeerTraffic;
use riftmesh_base::{ClusterId, NodeId};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::certificate_checks::CertificateChecks;
use self::chunks::CHUNK_BYTES_MAX;
use self::closed_ports::{ClosedPorts, REPORT_TTL};
use self::exchange::{Stream, call_result, may_answer};
use self::frame::Kind;
use self::join_endpoint::JoinEndpoint;
use self::pool::{Class, Dialled, Pool};
use self::relay::{ARRIVALS_MAX, RelayServer, RelaySocket, Tunnels};
use self::serve::Server;
use self::udp::Udp;
use crate::address_book::AddressBook;
use crate::blob::BlobFetch;
use crate::identity::{CredentialError, NodeCredential};
use crate::link::{
    Attachment, BoxFuture, CallError, Handler, Lane, Link, Target, check_size, retry_if_lost,
};

pub use self::certificate_checks::RejectedPeers;
pub use self::join_endpoint::request_join;
pub use self::peer_stats::OversizeCounts;
pub use self::settings::QuicSettings;

/// A pending call checks that its peer is alive after receiving no packets for this long.
const LIVENESS_CHECK_AFTER: Duration = Duration::from_millis(300);
/// The maximum backoff between liveness checks during a long call.
const LIVENESS_BACKOFF_MAX: Duration = Duration::from_secs(5);
/// The time to wait for the ack of a liveness ping. A more distant peer is checked again later.
const PING_TIMEOUT: Duration = Duration::from_millis(100);
/// A datagram that needs a new connection waits this long for it.
const DATAGRAM_DIAL: Duration = Duration::from_secs(1);
/// The time that `close` waits for peers to be notified.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The application close codes sent to peers: normal close, certificate rejected, and port found closed.
const CLOSED: VarInt = VarInt::from_u32(0);
const REJECTED: VarInt = VarInt::from_u32(1);
const GONE: VarInt = VarInt::from_u32(2);

#[derive(Debug, thiserror::Error)]
pub enum BindError {
    #[error("cannot listen on {address}: {error}")]
    Socket {
        address: SocketAddr,
        error: std::io::Error,
    },
    #[error(transparent)]
    Credential(#[from] CredentialError),
}

/// A node's QUIC endpoint. It may be used from any tokio runtime; its own work runs on the one it was bound on.
pub struct QuicLink {
    node: NodeId,
    cluster: ClusterId,
    endpoint: Endpoint,
    address: SocketAddr,
    pool: Arc<Pool>,
    tunnels: Arc<Tunnels>,
    relay_server: Arc<RelayServer>,
    address_book: Arc<AddressBook>,
    sent: Arc<AtomicU64>,
    checks: Arc<CertificateChecks>,
    join_endpoint: Arc<JoinEndpoint>,
    gossip: watch::Sender<Arc<ServerConfig>>,
    download_pace: Option<pace::Pace>,
    settings: QuicSettings,
    runtime: Handle,
    serving: AtomicBool,
}

impl QuicLink {
    /// Listens on `address` (port 0 picks a free port) as the node in `credential`. Must be called within a tokio
    /// runtime, which then runs the endpoint's tasks. Incoming calls wait until [`Link::serve`].
    pub fn bind(
        address: SocketAddr,
        credential: &NodeCredential,
        settings: QuicSettings,
    ) -> Result<Arc<Self>, BindError> {
        let server = settings::server(credential, &settings)?;
        let client = settings::client(credential, &settings)?;
        let failed = |error| BindError::Socket { address, error };
        let socket = settings::socket(address).map_err(failed)?;
        let address = socket.local_addr().map_err(failed)?;
        let (arrived, arrivals) = mpsc::channel(ARRIVALS_MAX);
        let address_book = Arc::new(AddressBook::new(credential.node(), address));
        let book = Arc::clone(&address_book);
        let relay_server = RelayServer::start(credential.node(), book, &settings, arrived);
        let tunnels = Arc::new(Tunnels::new(Arc::clone(&relay_server)));
        let ports = Arc::new(ClosedPorts::default());
        let udp = Udp::new(socket, Arc::clone(&ports)).map_err(failed)?;
        let socket = RelaySocket::new(Arc::new(udp), Arc::clone(&tunnels), arrivals);
        let sent = Arc::clone(&socket.sent);
        let endpoint = Endpoint::new_with_abstract_socket(
            settings::endpoint(credential)?,
            Some(server.usual),
            Arc::new(socket),
            Arc::new(TokioRuntime),
        )
        .map_err(failed)?;
        let trusted = credential.trusted_keys()?;
        let checks = Arc::new(CertificateChecks::new(credential.cluster(), trusted));
        let (checking, book) = (Arc::clone(&checks), Arc::clone(&address_book));
        let pool = Pool::new(endpoint.clone(), checking, book, ports, client, &settings);
        let pool = Arc::new(pool);
        tunnels.pool.get_or_init(|| Arc::downgrade(&pool));
        Ok(Arc::new(Self {
            node: credential.node(),
            cluster: credential.cluster(),
            address,
            endpoint,
            pool,
            tunnels,
            relay_server,
            address_book,
            sent,
            checks,
            join_endpoint: Arc::new(JoinEndpoint::new(credential)?),
            gossip: watch::Sender::new(server.gossip),
            download_pace: settings.download_limit.map(pace::Pace::new),
            settings,
            runtime: Handle::current(),
            serving: AtomicBool::new(false),
        }))
    }

    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Uses `credential` for new connections. Existing connections stay open unless their peer's authority is no longer
    /// trusted. A credential for another node or cluster is refused, and nothing changes.
    pub fn renew(&self, credential: &NodeCredential) -> Result<(), CredentialError> {
        let trusted = credential.trusted_keys()?;
        if (credential.node(), credential.cluster()) != (self.node, self.cluster) {
            let name = credential.facts.name.to_string();
            return Err(CredentialError::WrongCluster(name));
        }
        let server = settings::server(credential, &self.settings)?;
        let client = settings::client(credential, &self.settings)?;
        self.join_endpoint.renew(credential)?;
        self.endpoint.set_server_config(Some(server.usual));
        self.gossip.send_replace(server.gossip);
        *self.pool.configs.lock() = client;
        if self.checks.trust(trusted) {
            self.pool.close_untrusted();
        }
        Ok(())
    }

    /// Like [`QuicLink::renew`], but also sets credentials from other authorities. The join endpoint presents the one
    /// whose authority the joining node trusts.
    pub fn renew_with_others(
        &self,
        credential: &NodeCredential,
        others: Vec<NodeCredential>,
    ) -> Result<(), CredentialError> {
        *self.join_endpoint.others.lock() = others;
        self.renew(credential)
    }

    /// Replaces the set of revoked nodes. Their connections are closed and new ones are rejected.
    pub fn revoke(&self, nodes: BTreeSet<NodeId>) {
        if self.checks.revoke(nodes) {
            self.pool.close_untrusted();
        }
    }

    /// Returns the number of connections rejected because of the peer's certificate, by reason.
    pub fn refusals(&self) -> BTreeMap<&'static str, u64> {
        self.checks.refusals.counts()
    }

    /// Counts the bytes of UDP datagrams.
    pub fn bytes_sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }

    /// Returns the traffic exchanged with `peer`, or `None` if no connection with it is on record.
    pub fn traffic(&self, peer: NodeId) -> Option<PeerTraffic> {
        self.checks.peer_stats.peer(peer)
    }

    pub fn total_traffic(&self) -> PeerTraffic {
        self.checks.peer_stats.total()
    }

    pub fn oversize(&self) -> OversizeCounts {
        *self.checks.peer_stats.oversize.lock()
    }

    /// Returns QUIC's round-trip time estimate for each peer that this node has dialled.
    pub fn round_trips(&self) -> BTreeMap<NodeId, Duration> {
        self.pool.round_trips()
    }

    /// Runs `begin` on a connection before the deadline, redialling once if the connection is closed. The retry is safe
    /// because `begin` sends no request.
    async fn begin<T>(
        &self,
        attempt: Attempt,
        begin: impl AsyncFn(&Dialled) -> Result<T, ConnectionError>,
    ) -> Result<(Arc<Dialled>, T), CallError> {
        let Attempt { to, class, .. } = attempt;
        let twice = async {
            let dialled = self.pool.get(to, class).await?;
            if let Ok(begun) = begin(&dialled).await {
                return Ok((dialled, begun));
            }
            let dialled = self.pool.get(to, class).await?;
            let lost = |error| CallError::unreachable(to, format!("connection lost: {error}"));
            let begun = begin(&dialled).await.map_err(lost)?;
            Ok((dialled, begun))
        };
        let begun = timeout_at(attempt.end, twice).await;
        begun.map_err(|_| no_connection(to, attempt.deadline))?
    }

    /// Awaits `exchange`, failing if the deadline passes or the peer's port is found closed.
    async fn await_response<T>(
        &self,
        attempt: Attempt,
        dialled: &Dialled,
        exchange: Pin<&mut impl Future<Output = Result<T, CallError>>>,
    ) -> Result<T, CallError> {
        let Attempt { to, class, .. } = attempt;
        tokio::select! {
            result = timeout_at(attempt.end, exchange) => result.unwrap_or_else(|_| {
                self.pool.suspect(class, dialled);
                let reason = format!("{to} did not answer within {:?}", attempt.deadline);
                Err(CallError::Unknown(reason))
            }),
            () = wait_for_closed_port(&self.pool, class, dialled, attempt.is_poll) => {
                dialled.connection.close(GONE, b"your port is closed");
                Err(CallError::Unknown(format!("{to} has gone: its port is closed")))
            }
        }
    }

    /// Opens a stream and runs `exchange` on it, all before the deadline. The stream may have more to read.
    async fn request<T>(
        &self,
        attempt: Attempt,
        exchange: impl AsyncFnOnce(&mut Stream) -> Result<T, CallError>,
    ) -> Result<(Stream, T), CallError> {
        let open = async |dialled: &Dialled| dialled.connection.open_bi().await;
        let (dialled, (send, recv)) = self.begin(attempt, open).await?;
        let mut stream = Stream {
            dialled: Arc::clone(&dialled),
            send,
            recv,
        };
        let answer = self
            .await_response(attempt, &dialled, pin!(exchange(&mut stream)))
            .await?;
        Ok((stream, answer))
    }

    /// Makes a call on the connection's multiplexed stream.
    async fn small_call(
        &self,
        to: Target,
        lane: Lane,
        request: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        let mut attempt = Attempt::new(to, lane.into(), deadline);
        attempt.is_poll = lane == Lane::Poll;
        let open = async |dialled: &Dialled| dialled.calls().await;
        let (dialled, calls) = self.begin(attempt, open).await?;
        may_answer(to, lane, &dialled)?;
        let exchange = pin!(async {
            let asked = calls.ask(lane, request).await;
            let mut asked =
                asked.ok_or_else(|| CallError::unreachable(to, "the connection was lost"))?;
            dialled.traffic.count(|n| n.calls_made += 1);
            call_result(to, asked.answer().await)
        });
        self.await_response(attempt, &dialled, exchange).await
    }

    async fn greet(
        &self,
        at: Target,
        class: Class,
        deadline: Duration,
    ) -> Result<NodeId, CallError> {
        let greet =
            async move |stream: &mut Stream| stream.ask(at, Kind::Hello, Bytes::new()).await;
        let request = |left| self.request(Attempt::new(at, class, left), greet);
        let (stream, _) = retry_if_lost(deadline, request).await?;
        Ok(stream.dialled.node())
    }

    /// Returns true if the port at the node's verified address was recently reported closed, or is within the timeout.
    async fn is_reported_closed<F: Future<Output = ()>>(
        &self,
        of: Target,
        within: Duration,
        report: impl FnOnce(SocketAddr, Instant) -> F,
    ) -> bool {
        let Some(address) = self.address_book.verified_address(of) else {
            return false;
        };
        let now = Instant::now();
        let lately = now.checked_sub(REPORT_TTL).unwrap_or(now);
        timeout(within, report(address, lately)).await.is_ok()
    }

    async fn send_datagram(&self, to: Target, payload: Bytes) -> Result<(), CallError> {
        check_size("datagram", &payload, DATAGRAM_BYTES_MAX)
            .inspect_err(|_| self.checks.peer_stats.oversize.lock().refused += 1)?;
        let dialled = self.for_datagrams(to).await?;
        let is_fresh = dialled.is_fresh(self.settings.idle);
        self.put(&dialled, to, payload.clone()).await?;
        if is_fresh {
            return Ok(());
        }
        // The peer may have restarted while the connection was idle. It then resets the connection on receiving this
        // packet.
        let ended = timeout(DATAGRAM_DIAL, dialled.connection.closed()).await;
        if ended.is_ok() {
            let dialled = self.for_datagrams(to).await?;
            return self.put(&dialled, to, payload).await;
        }
        // A live peer would have acked by now. Drop a silent connection, because another address may work.
        self.pool.suspect(Class::Gossip, &dialled);
        Ok(())
    }

    async fn for_datagrams(&self, to: Target) -> Result<Arc<Dialled>, CallError> {
        let dialled = timeout(DATAGRAM_DIAL, self.pool.get(to, Class::Gossip)).await;
        dialled.map_err(|_| no_connection(to, DATAGRAM_DIAL))?
    }

    /// Sends `payload` as a QUIC datagram, or on a stream if it does not fit.
    async fn put(&self, dialled: &Dialled, to: Target, payload: Bytes) -> Result<(), CallError> {
        let connection = &dialled.connection;
        let sent = if connection.max_datagram_size() >= Some(payload.len()) {
            connection.send_datagram(payload).map_err(|e| e.to_string())
        } else {
            // The path MTU is too small for this datagram.
            self.checks.peer_stats.oversize.lock().streamed += 1;
            timeout(DATAGRAM_DIAL, send_as_stream(connection, &payload))
                .await
                .unwrap_or_else(|_| Err("the peer takes no more datagrams".to_owned()))
        };
        sent.map_err(|reason| CallError::unreachable(to, reason))?;
        dialled.traffic.count(|n| n.datagrams_sent += 1);
        Ok(())
    }
}

fn no_connection(to: Target, within: Duration) -> CallError {
    CallError::unreachable(to, format!("no connection within {within:?}"))
}

async fn send_as_stream(connection: &quinn::Connection, payload: &[u8]) -> Result<(), String> {
    let mut stream = connection.open_uni().await.map_err(|e| e.to_string())?;
    stream.write_all(payload).await.map_err(|e| e.to_string())?;
    stream.finish().map_err(|e| e.to_string())
}

/// The target of a call, its class of connection, its timeout and the instant at which that expires.
#[derive(Debug, Clone, Copy)]
struct Attempt {
    to: Target,
    class: Class,
    deadline: Duration,
    end: Instant,
    /// True if the peer may stay silent for most of that time.
    is_poll: bool,
}

impl Attempt {
    fn new(to: Target, class: Class, deadline: Duration) -> Self {
        Self {
            to,
            class,
            deadline,
            end: Instant::now() + deadline,
            is_poll: false,
        }
    }
}

/// Completes when the peer's port is found closed. The port is probed only while the connection is silent. A connection
/// that stays silent is removed from the pool, so that new calls redial.
///
/// The waits for reports are boxed, because they are large and most calls end without them.
async fn wait_for_closed_port(pool: &Pool, class: Class, dialled: &Dialled, is_poll: bool) {
    let (mut interval, mut since) = (LIVENESS_CHECK_AFTER, Instant::now());
    if is_poll {
        // Other packets to the peer, such as gossip, must first give a reason to check.
        Box::pin(pool.ports.reported(dialled.address, since)).await;
    }
    loop {
        let (before, begin) = (dialled.packets(), Instant::now());
        sleep(interval).await;
        if dialled.packets() != before {
            // The peer was alive during this interval, so ignore earlier closed-port reports.
            since = begin;
            continue;
        }
        interval = (2 * interval).min(LIVENESS_BACKOFF_MAX);
        // Ping with an empty datagram, which the peer acks and otherwise ignores, even during a long call. If the send
        // fails, the connection is closing and the call will fail anyway.
        dialled.connection.send_datagram(Bytes::new()).ok();
        sleep(PING_TIMEOUT).await;
        if dialled.packets() != before {
            since = begin;
            continue;
        }
        let refused = pool.ports.refused(dialled.address, since);
        let refused = Box::pin(timeout(LIVENESS_CHECK_AFTER, refused));
        if refused.await.is_ok() {
            return;
        }
        pool.suspect(class, dialled);
    }
}

impl Link for QuicLink {
    fn serve(&self, handler: Arc<dyn Handler>) {
        if self.serving.swap(true, Ordering::SeqCst) {
            tracing::error!(node = %self.node, "serve was called twice; the first handler stays");
            return;
        }
        let server = Arc::new(Server::new(self, handler));
        self.runtime.spawn(server.run(self.endpoint.clone()));
    }

    fn call(
        &self,
        to: Target,
        lane: Lane,
        request: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, CallError>> {
        // Each kind has its own box, so that a small call allocates and copies less.
        if request.len() <= CHUNK_BYTES_MAX {
            return Box::pin(self.small_call(to, lane, request, deadline));
        }
        Box::pin(async move {
            check_size("request", &request, MESSAGE_BYTES_MAX)?;
            let answer = self.request(Attempt::new(to, lane.into(), deadline), async |stream| {
                may_answer(to, lane, &stream.dialled)?;
                stream.dialled.traffic.count(|n| n.calls_made += 1);
                stream.ask(to, Kind::Call(lane), request).await
            });
            Ok(answer.await?.1)
        })
    }

    fn datagram(&self, to: Target, payload: Bytes) -> BoxFuture<'_, Result<(), CallError>> {
        Box::pin(self.send_datagram(to, payload))
    }

    fn fetch<'a>(
        &'a self,
        from: Target,
        fetch: BlobFetch<'a>,
    ) -> BoxFuture<'a, Result<u64, CallError>> {
        Box::pin(self.download(from, fetch))
    }

    fn identify(&self, at: Target, deadline: Duration) -> BoxFuture<'_, Result<NodeId, CallError>> {
        Box::pin(self.greet(at, Class::General, deadline))
    }

    fn prepare(
        &self,
        to: Target,
        lane: Lane,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<(), CallError>> {
        Box::pin(async move { self.greet(to, lane.into(), deadline).await.map(drop) })
    }

    fn set_addresses(&self, node: NodeId, addresses: Vec<SocketAddr>) {
        self.address_book.note(node, addresses);
    }

    fn port_refused(&self, of: Target, within: Duration) -> BoxFuture<'_, bool> {
        let ports = &self.pool.ports;
        Box::pin(self.is_reported_closed(of, within, |at, since| ports.refused(at, since)))
    }

    fn closed_port_reported(&self, of: Target, within: Duration) -> BoxFuture<'_, bool> {
        let ports = &self.pool.ports;
        Box::pin(self.is_reported_closed(of, within, |at, since| ports.reported(at, since)))
    }

    fn attach(
        &self,
        relay: SocketAddr,
        within: Duration,
    ) -> BoxFuture<'_, Result<Attachment, CallError>> {
        Box::pin(self.tunnels.attach(relay, within))
    }

    fn local_address(&self) -> SocketAddr {
        self.address
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.endpoint.close(CLOSED, b"this node is leaving");
        Box::pin(async move {
            // Peers that miss the close frame will time out.
            timeout(CLOSE_TIMEOUT, self.endpoint.wait_idle()).await.ok();
        })
    }
}
