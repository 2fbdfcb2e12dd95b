//! The server side of relaying: accepts tunnels and moves packets between them.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;
use quinn::Connection;
use riftmesh_base::NodeId;
use tokio::sync::mpsc;
use tokio::time::{Duration, Instant};

use super::{ARRIVALS_MAX, Arrival, canonical, frame, open, pass};
use crate::address_book::AddressBook;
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
    tunnels: Mutex<HashMap<NodeId, Tunnel>>,
    arrivals: mpsc::Sender<Arrival>,
    /// Queues this node's own packets for a separate task. Sending them directly could deadlock, because the sender
    /// holds a connection's lock and the tunnel may be that same connection.
    own: mpsc::Sender<(NodeId, Bytes)>,
    counters: Counters,
}

struct Tunnel {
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
        attached_max: usize,
        bytes_per_second: u32,
        arrivals: mpsc::Sender<Arrival>,
    ) -> Arc<Self> {
        let (own, waiting) = mpsc::channel(ARRIVALS_MAX);
        let relay_server = Arc::new(Self {
            node,
            address_book,
            attached_max,
            bytes_per_second,
            tunnels: Mutex::default(),
            arrivals,
            own,
            counters: Counters::default(),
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
        let mut tunnels = self.tunnels();
        let held = tunnels
            .values()
            .filter(|tunnel| tunnel.is_attached())
            .count();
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
        if self.own.try_send((to, frame(self.node, packet))).is_err() {
            self.counters.undeliverable();
        }
    }

    pub(in crate::quic) fn counts(&self) -> RelayCounts {
        self.counters.read(self.tunnels().len())
    }

    fn deliver(&self, to: NodeId, frame: Bytes) {
        let bytes = frame.len();
        let tunnel = self
            .tunnels()
            .get(&to)
            .map(|tunnel| tunnel.connection.clone());
        // Never use a tunnel that is itself relayed, because each packet would generate another.
        let direct =
            |tunnel: &Connection| relayed::route(canonical(tunnel.remote_address())).is_none();
        if tunnel
            .filter(direct)
            .is_some_and(|tunnel| pass(&tunnel, frame))
        {
            self.counters.passed(bytes);
        } else {
            self.counters.undeliverable();
        }
    }

    fn tunnels(&self) -> MutexGuard<'_, HashMap<NodeId, Tunnel>> {
        self.tunnels.lock().unwrap_or_else(PoisonError::into_inner)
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
        if let Some(tunnel) = self.relay_server.tunnels().get_mut(&self.from) {
            tunnel.heartbeat = Some(Instant::now());
        }
    }

    /// Relays a message from this tunnel. The sender's id is taken from the tunnel's certificate.
    pub(in crate::quic) fn take(&self, message: Bytes) {
        let bytes = message.len();
        let Some((to, packet)) = open(message) else {
            return self.relay_server.counters.malformed();
        };
        let mut rate_limit = self
            .rate_limit
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let granted = rate_limit.spend(bytes, Instant::now());
        drop(rate_limit);
        if !granted {
            return self.relay_server.counters.over_budget();
        }
        if to != self.relay_server.node {
            return self.relay_server.deliver(to, frame(self.from, &packet));
        }
        let Some(from) = relayed::through(self.relay_server.address_book.home(), self.from) else {
            return self.relay_server.counters.undeliverable();
        };
        match self
            .relay_server
            .arrivals
            .try_send(Arrival { from, packet })
        {
            Ok(()) => self.relay_server.counters.passed(bytes),
            Err(_) => self.relay_server.counters.undeliverable(),
        }
    }
}

impl Drop for TunnelEnd {
    fn drop(&mut self) {
        let mut tunnels = self.relay_server.tunnels();
        let own = tunnels.get(&self.from);
        if own.is_some_and(|tunnel| tunnel.connection.stable_id() == self.tunnel) {
            tunnels.remove(&self.from);
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RelayCounts {
    /// The number of nodes that currently have a tunnel to this relay.
    pub tunnels: u64,
    pub passed: u64,
    pub bytes: u64,
    /// Packets dropped because their sender exceeded its rate limit.
    pub over_budget: u64,
    /// Packets dropped because the recipient has no tunnel or they do not fit its tunnel.
    pub undeliverable: u64,
    pub malformed: u64,
}

#[derive(Debug, Default)]
pub(super) struct Counters {
    passed: AtomicU64,
    bytes: AtomicU64,
    over_budget: AtomicU64,
    undeliverable: AtomicU64,
    malformed: AtomicU64,
}

impl Counters {
    pub(super) fn passed(&self, bytes: usize) {
        self.passed.fetch_add(1, Ordering::Relaxed);
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn over_budget(&self) {
        self.over_budget.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn undeliverable(&self) {
        self.undeliverable.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn malformed(&self) {
        self.malformed.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn read(&self, tunnels: usize) -> RelayCounts {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        RelayCounts {
            tunnels: tunnels as u64,
            passed: read(&self.passed),
            bytes: read(&self.bytes),
            over_budget: read(&self.over_budget),
            undeliverable: read(&self.undeliverable),
            malformed: read(&self.malformed),
        }
    }
}

/// A token bucket that limits a node's bytes per second, with a burst of one second's worth.
#[derive(Debug)]
pub(super) struct RateLimit {
    per_second: u32,
    left: f64,
    at: Instant,
}

impl RateLimit {
    pub(super) fn new(per_second: u32, now: Instant) -> Self {
        Self {
            per_second,
            left: f64::from(per_second),
            at: now,
        }
    }

    /// Takes `bytes` from the bucket. Returns false, taking nothing, if there are too few.
    pub(super) fn spend(&mut self, bytes: usize, now: Instant) -> bool {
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
