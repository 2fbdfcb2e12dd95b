//! The server side of relaying: accepts tunnels and moves packets between them.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use quinn::Connection;
use riftmesh_base::NodeId;
use riftmesh_base::mutex::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Duration, Instant};

use super::{ARRIVALS_MAX, Arrival, canonical, frame, open, pass};
use crate::address_book::AddressBook;
use crate::quic::QuicSettings;
use crate::relayed;

/// The number of caller tunnels allowed per attachment slot. Callers only talk to attached nodes, and keep their
/// tunnels for a minute after use.
const CALLERS_PER_SLOT: usize = 4;
/// A tunnel counts as attached if it had a heartbeat within this time.
const HEARTBEAT_TTL: Duration = Duration::from_secs(5);

/// The relay service that every node offers, within its configured limits.
pub(in crate::quic) struct RelayServer {
    node: NodeId,
    pub(super) address_book: Arc<AddressBook>,
    attached_max: usize,
    bytes_per_second: u32,
    pub(in crate::quic) tunnels: Mutex<HashMap<NodeId, Tunnel>>,
    pub(super) arrivals: mpsc::Sender<Arrival>,
    /// Queues this node's own packets for a separate task. Sending them directly could deadlock, because the sender
    /// holds a connection's lock and the tunnel may be that same connection.
    own: mpsc::Sender<(NodeId, Bytes)>,
    /// The packets that were dropped because their sender exceeded its rate limit.
    pub(in crate::quic) over_budget: AtomicU64,
    pub(in crate::quic) malformed: AtomicU64,
}

pub(in crate::quic) struct Tunnel {
    connection: Connection,
    heartbeat: Option<Instant>,
}

impl Tunnel {
    /// Returns true if the node is attached to this relay, and not just calling others through it.
    fn is_attached(&self) -> bool {
        self.heartbeat
            .is_some_and(|at| at.elapsed() < HEARTBEAT_TTL)
    }
}

/// The relay's end of a tunnel. Dropping it unregisters the tunnel.
pub(in crate::quic) struct TunnelEnd {
    relay_server: Arc<RelayServer>,
    from: NodeId,
    tunnel: usize,
    rate_limit: Mutex<RateLimit>,
}

impl RelayServer {
    pub(in crate::quic) fn start(
        node: NodeId,
        address_book: Arc<AddressBook>,
        settings: &QuicSettings,
        arrivals: mpsc::Sender<Arrival>,
    ) -> Arc<Self> {
        let (own, waiting) = mpsc::channel(ARRIVALS_MAX);
        let relay_server = Arc::new(Self {
            node,
            address_book,
            attached_max: settings.relay_attached_max,
            bytes_per_second: settings.relay_bytes_per_second,
            tunnels: Mutex::default(),
            arrivals,
            own,
            over_budget: AtomicU64::new(0),
            malformed: AtomicU64::new(0),
        });
        tokio::spawn(pass_on(Arc::downgrade(&relay_server), waiting));
        relay_server
    }

    /// Registers `connection` as the tunnel of `from`, replacing any earlier one. This resets the node's rate limit,
    /// which gains it no more than the handshake costs. The error is a message for the peer: this relay is full or has
    /// no IPv4 address.
    pub(in crate::quic) fn connect(
        self: &Arc<Self>,
        from: NodeId,
        connection: &Connection,
    ) -> Result<TunnelEnd, &'static str> {
        if relayed::through(self.address_book.home(), from).is_none() {
            return Err("this node cannot relay: it has no IPv4 address");
        }
        let mut tunnels = self.tunnels.lock();
        let held = tunnels.values().filter(|it| it.is_attached()).count();
        let callers = tunnels.len() - held;
        // It is not yet known whether the new tunnel will be attached, so reject it if either limit is reached.
        let is_full = held >= self.attached_max || callers >= CALLERS_PER_SLOT * self.attached_max;
        if is_full && !tunnels.contains_key(&from) {
            return Err("this relay is full; choose another");
        }
        let tunnel = Tunnel {
            connection: connection.clone(),
            heartbeat: None,
        };
        tunnels.insert(from, tunnel);
        drop(tunnels);
        Ok(TunnelEnd {
            relay_server: Arc::clone(self),
            from,
            tunnel: connection.stable_id(),
            rate_limit: Mutex::new(RateLimit::new(self.bytes_per_second, Instant::now())),
        })
    }

    /// Sends one of this node's own packets to a node that has a tunnel here.
    pub(super) fn send(&self, to: NodeId, packet: &[u8]) {
        // The packet is dropped if the queue is full.
        self.own.try_send((to, frame(self.node, packet))).ok();
    }

    fn deliver(&self, to: NodeId, frame: Bytes) {
        let tunnel = self.tunnels.lock().get(&to).map(|it| it.connection.clone());
        // Never use a tunnel that is itself relayed, because each packet would generate another.
        if let Some(tunnel) = tunnel
            && relayed::route(canonical(tunnel.remote_address())).is_none()
        {
            pass(&tunnel, frame);
        }
    }
}

async fn pass_on(relay_server: Weak<RelayServer>, mut waiting: mpsc::Receiver<(NodeId, Bytes)>) {
    while let Some((to, message)) = waiting.recv().await
        && let Some(relay_server) = relay_server.upgrade()
    {
        relay_server.deliver(to, message);
    }
}

impl TunnelEnd {
    pub(in crate::quic) fn heartbeat(&self) {
        if let Some(tunnel) = self.relay_server.tunnels.lock().get_mut(&self.from) {
            tunnel.heartbeat = Some(Instant::now());
        }
    }

    /// Relays a message from this tunnel. The sender's id is taken from the tunnel's certificate.
    pub(in crate::quic) fn take(&self, message: Bytes) {
        let (server, bytes) = (&self.relay_server, message.len());
        let Some((to, packet)) = open(message) else {
            server.malformed.fetch_add(1, Ordering::Relaxed);
            return;
        };
        if !self.rate_limit.lock().spend(bytes, Instant::now()) {
            server.over_budget.fetch_add(1, Ordering::Relaxed);
        } else if to != server.node {
            server.deliver(to, frame(self.from, &packet));
        } else if let Some(from) = relayed::through(server.address_book.home(), self.from) {
            // The packet is dropped if the queue is full.
            server.arrivals.try_send(Arrival { from, packet }).ok();
        }
    }
}

impl Drop for TunnelEnd {
    fn drop(&mut self) {
        let mut tunnels = self.relay_server.tunnels.lock();
        let own = tunnels.get(&self.from);
        if own.is_some_and(|tunnel| tunnel.connection.stable_id() == self.tunnel) {
            tunnels.remove(&self.from);
        }
    }
}

/// A token bucket that limits a node's bytes per second, with a burst of one second's worth.
#[derive(Debug)]
struct RateLimit {
    per_second: u32,
    left: f64,
    at: Instant,
}

impl RateLimit {
    fn new(per_second: u32, now: Instant) -> Self {
        Self {
            per_second,
            left: f64::from(per_second),
            at: now,
        }
    }

    /// Takes `bytes` from the bucket. Returns false, taking nothing, if there are too few.
    fn spend(&mut self, bytes: usize, now: Instant) -> bool {
        let rate = f64::from(self.per_second);
        self.left = (self.left + (now - self.at).as_secs_f64() * rate).min(rate);
        self.at = now;
        let cost = bytes as f64;
        let granted = cost <= self.left;
        if granted {
            self.left -= cost;
        }
        granted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn rate_limit_allows_a_one_second_burst() {
        let mut now = Instant::now();
        let mut rate_limit = RateLimit::new(1_000, now);
        assert!(rate_limit.spend(1_000, now));
        assert!(!rate_limit.spend(1, now));
        now += Duration::from_millis(100);
        assert!(!rate_limit.spend(102, now));
        assert!(rate_limit.spend(99, now));
        now += Duration::from_secs(60);
        assert!(!rate_limit.spend(1_001, now));
        assert!(rate_limit.spend(1_000, now));
    }
}
