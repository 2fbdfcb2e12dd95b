//! The client side of relaying: this node's tunnels to relays.
//!
//! A tunnel is opened when a packet must go through the relay, or when this node attaches to the relay. It is closed
//! once it is idle and has no attachment.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use quinn::{Connection, RecvStream};
use riftmesh_base::NodeId;
use riftmesh_base::mutex::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};

use super::super::CLOSED;
use super::super::exchange::check_outcome;
use super::super::frame::{self as stream_frame, Kind};
use super::super::pool::{Class, Dialled, Pool};
use super::{Arrival, FRAME_BYTES_MAX, STREAM_TIMEOUT, frame, open, pass};
use crate::link::{Attachment, CallError, Target};
use crate::relayed::{self, RelayRoute};

/// Maximum open tunnels. A packet that would need another one is dropped.
const TUNNELS_MAX: usize = 256;
/// The capacity of a tunnel's send queue, which is more than enough for a handshake.
const WAITING_MAX: usize = 256;
/// The idle timeout of a tunnel without an attachment.
const UNUSED_MAX: Duration = Duration::from_secs(60);
const HEARTBEAT_EVERY: Duration = Duration::from_millis(500);
/// An attached tunnel is closed after receiving nothing for this long, which is far below the suspicion timeout.
/// Switching relays is cheap, and a paused relay is as useless as a dead one.
const SILENCE_MAX: Duration = Duration::from_millis(2_500);

/// This node's tunnels, by relay address.
pub(in crate::quic) struct Tunnels {
    /// Set once the endpoint exists. Weak to avoid a cycle, because the endpoint's socket owns this struct.
    pub(in crate::quic) pool: OnceLock<Weak<Pool>>,
    relay_server: Arc<super::RelayServer>,
    tunnels: Mutex<HashMap<SocketAddr, Tunnel>>,
    runtime: Handle,
}

#[derive(Clone)]
struct Tunnel {
    packets: mpsc::Sender<(NodeId, Bytes)>,
    relay_addresses: RelayAddresses,
    state: watch::Receiver<TunnelState>,
    /// Each attachment holds a clone, so the reference count shows whether this node is attached.
    held: Arc<()>,
}

/// The relay address used for each relayed node. Its responses must appear to come from that same address.
type RelayAddresses = Arc<Mutex<HashMap<NodeId, SocketAddr>>>;

#[derive(Debug, Clone)]
enum TunnelState {
    Opening,
    Open { relay: NodeId, round_trip: Duration },
    Closed(CallError),
}

impl Tunnels {
    pub(in crate::quic) fn new(relay_server: Arc<super::RelayServer>) -> Self {
        Self {
            pool: OnceLock::new(),
            relay_server,
            tunnels: Mutex::default(),
            runtime: Handle::current(),
        }
    }

    /// Sends a packet through a relay, best effort.
    pub(super) fn send(self: &Arc<Self>, route: RelayRoute, packet: Bytes) {
        let Some(relay) = route.relay else {
            return;
        };
        if self.relay_server.address_book.is_own(relay) {
            return self.relay_server.send(route.node, &packet);
        }
        if let Some(tunnel) = self.tunnel(relay) {
            tunnel.relay_addresses.lock().insert(route.node, relay);
            // The packet is dropped if the queue is full.
            tunnel.packets.try_send((route.node, packet)).ok();
        }
    }

    /// Keeps this node reachable through `relay` until the result is dropped.
    pub(in crate::quic) async fn attach(
        self: &Arc<Self>,
        relay: SocketAddr,
        within: Duration,
    ) -> Result<Attachment, CallError> {
        let to = Target::any_node_at(relay);
        let unreachable = |reason: &str| CallError::unreachable(to, reason);
        if !relay.ip().to_canonical().is_ipv4() {
            return Err(unreachable("a relay must have an IPv4 address"));
        }
        if self.relay_server.address_book.is_own(relay) {
            return Err(unreachable("a node cannot relay for itself"));
        }
        let tunnel = self.tunnel(relay);
        let tunnel = tunnel.ok_or_else(|| unreachable("too many relays at a time"))?;
        let (mut state, held) = (tunnel.state, tunnel.held);
        let settled = state.wait_for(|state| !matches!(state, TunnelState::Opening));
        let settled = match timeout(within, settled).await {
            Ok(settled) => settled.map(|state| state.clone()),
            Err(_) => return Err(unreachable(&format!("no relay tunnel within {within:?}"))),
        };
        let (node, round_trip) = match settled {
            Ok(TunnelState::Open { relay, round_trip }) => (Some(relay), round_trip),
            Ok(TunnelState::Closed(error)) => return Err(error),
            Ok(TunnelState::Opening) | Err(_) => {
                return Err(unreachable("this node's link is closed"));
            }
        };
        let lost = Box::pin(async move {
            let _held = held;
            let closed = |state: &TunnelState| matches!(state, TunnelState::Closed(_));
            // An error means that the task has ended, so the tunnel is closed too.
            state.wait_for(closed).await.ok();
        });
        Ok(Attachment {
            relay: Target { node, ..to },
            round_trip,
            lost,
        })
    }

    /// Returns the tunnel to `relay`, opening it if needed. Reuses a tunnel to another address of the same node,
    /// because a relay accepts only one tunnel per node.
    fn tunnel(self: &Arc<Self>, relay: SocketAddr) -> Option<Tunnel> {
        let mut tunnels = self.tunnels.lock();
        let is_alias = |other: &SocketAddr| self.relay_server.address_book.same_node(*other, relay);
        let alias = || Some(tunnels.iter().find(|(other, _)| is_alias(other))?.1);
        if let Some(tunnel) = tunnels.get(&relay).or_else(alias) {
            return Some(tunnel.clone());
        }
        if tunnels.len() >= TUNNELS_MAX {
            return None;
        }
        let (packets, waiting) = mpsc::channel(WAITING_MAX);
        let (report, state) = watch::channel(TunnelState::Opening);
        let tunnel = Tunnel {
            packets,
            relay_addresses: RelayAddresses::default(),
            state,
            held: Arc::new(()),
        };
        let inlet = Inlet {
            arrivals: self.relay_server.arrivals.clone(),
            relay,
            relay_addresses: Arc::clone(&tunnel.relay_addresses),
        };
        let carrier = Carrier {
            tunnels: Arc::clone(self),
            to: Target::any_node_at(relay),
            inlet,
            held: Arc::clone(&tunnel.held),
            report,
        };
        tunnels.insert(relay, tunnel.clone());
        self.runtime.spawn(carrier.run(waiting));
        Some(tunnel)
    }
}

struct Carrier {
    tunnels: Arc<Tunnels>,
    to: Target,
    inlet: Inlet,
    held: Arc<()>,
    report: watch::Sender<TunnelState>,
}

impl Carrier {
    async fn run(self, waiting: mpsc::Receiver<(NodeId, Bytes)>) {
        let ended = match self.open_tunnel().await {
            Ok((connection, node)) => {
                self.report.send_replace(TunnelState::Open {
                    relay: node,
                    round_trip: connection.rtt(),
                });
                let reason = self.work(&connection, waiting).await;
                connection.close(CLOSED, reason.as_bytes());
                CallError::unreachable(self.to, reason)
            }
            Err(error) => error,
        };
        tracing::debug!(relay = %self.to, %ended, "a relay tunnel closed");
        // Remove the entry before reporting, so that a retry opens a new tunnel.
        self.tunnels.tunnels.lock().remove(&self.to.address);
        self.report.send_replace(TunnelState::Closed(ended));
    }

    async fn open_tunnel(&self) -> Result<(Connection, NodeId), CallError> {
        let to = self.to;
        let pool = self.tunnels.pool.get().and_then(Weak::upgrade);
        let pool = pool.ok_or_else(|| CallError::unreachable(to, "this node's link is closed"))?;
        let dialled = self.dial(&pool).await?;
        let asked = stream_frame::ask(&dialled.connection, Kind::Relay, Bytes::new());
        let (outcome, body) = timeout(STREAM_TIMEOUT, asked)
            .await
            .map_err(|_| CallError::unreachable(to, "it does not answer as a relay"))?
            .map_err(|error| CallError::unreachable(to, error))?;
        check_outcome(to, outcome, body)?;
        Ok((dialled.connection.clone(), dialled.node()))
    }

    /// Connects to the relay at any of its addresses.
    async fn dial(&self, pool: &Pool) -> Result<Arc<Dialled>, CallError> {
        let address = self.to.address;
        for node in self.tunnels.relay_server.address_book.owners(address) {
            let node = Some(node);
            if let Ok(dialled) = pool.get(Target { node, address }, Class::Relay).await {
                return Ok(dialled);
            }
        }
        pool.get(self.to, Class::Relay).await
    }

    /// Moves packets in both directions until the tunnel is lost or unused. Returns the reason.
    async fn work(
        &self,
        connection: &Connection,
        mut waiting: mpsc::Receiver<(NodeId, Bytes)>,
    ) -> &'static str {
        let received = || connection.stats().udp_rx.datagrams;
        let (mut packets, mut heard, mut used) = (received(), Instant::now(), Instant::now());
        let mut beat = tokio::time::interval(HEARTBEAT_EVERY);
        beat.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                packet = waiting.recv() => {
                    let Some((to, packet)) = packet else { return "closed" };
                    used = Instant::now();
                    pass(connection, frame(to, &packet));
                }
                message = connection.read_datagram() => {
                    let Ok(message) = message else { return "lost" };
                    used = Instant::now();
                    self.inlet.deliver(message);
                }
                stream = connection.accept_uni() => {
                    let Ok(stream) = stream else { return "lost" };
                    tokio::spawn(self.inlet.clone().read(stream));
                }
                _ = beat.tick() => {
                    // The map entry and this task each hold one reference.
                    let is_attached = Arc::strong_count(&self.held) > 2;
                    if received() != packets || !is_attached {
                        (packets, heard) = (received(), Instant::now());
                    }
                    if is_attached && heard.elapsed() >= SILENCE_MAX {
                        return "silent";
                    }
                    if !is_attached && used.elapsed() >= UNUSED_MAX {
                        return "unused";
                    }
                    if is_attached {
                        // The heartbeat is an empty datagram, which the relay acks. A failure is noticed by the next
                        // read.
                        connection.send_datagram(Bytes::new()).ok();
                    }
                }
            }
        }
    }
}

/// Delivers the packets from a tunnel to the endpoint's socket.
#[derive(Clone)]
struct Inlet {
    arrivals: mpsc::Sender<Arrival>,
    relay: SocketAddr,
    relay_addresses: RelayAddresses,
}

impl Inlet {
    fn deliver(&self, message: Bytes) {
        let Some((from, packet)) = open(message) else {
            return;
        };
        let relay = self.relay_addresses.lock().get(&from).copied();
        if let Some(from) = relayed::through(relay.unwrap_or(self.relay), from) {
            // The packet is dropped if the queue is full.
            self.arrivals.try_send(Arrival { from, packet }).ok();
        }
    }

    /// Receives a packet that was sent as a stream because it did not fit a datagram.
    async fn read(self, mut stream: RecvStream) {
        if let Ok(Ok(message)) = timeout(STREAM_TIMEOUT, stream.read_to_end(FRAME_BYTES_MAX)).await
        {
            self.deliver(message.into());
        }
    }
}
