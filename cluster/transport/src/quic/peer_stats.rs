//! Per-peer traffic statistics and call limits. Byte counts are read from quinn on demand.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use quinn::Connection;
use riftmesh_base::NodeId;
use riftmesh_base::traffic::PeerTraffic;
use tokio::sync::Semaphore;

use super::CLOSED;
use crate::link::Lane;

/// The maximum number of peers tracked individually, equal to the mesh size limit. At the limit, a disconnected peer's
/// counts are moved to a shared entry. If all peers are connected, new ones use the shared entry.
const PEERS_MAX: usize = 16_384;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OversizeCounts {
    /// Outgoing datagrams that exceeded the size limit and were refused.
    pub refused: u64,
    /// Outgoing datagrams that exceeded only the path MTU and were sent on a stream.
    pub streamed: u64,
    /// Incoming datagrams that exceeded the size limit and were dropped.
    pub dropped: u64,
}

#[derive(Default)]
pub(super) struct EndpointStats {
    peers: Mutex<BTreeMap<NodeId, Arc<PeerStats>>>,
    others: Arc<PeerStats>,
    refused: AtomicU64,
    streamed: AtomicU64,
    dropped: AtomicU64,
}

impl EndpointStats {
    /// Returns the peer's entry, or the shared entry if there is no room.
    pub(super) fn of(&self, node: NodeId) -> Arc<PeerStats> {
        let mut peers = lock(&self.peers);
        if let Some(stats) = peers.get(&node) {
            return Arc::clone(stats);
        }
        if peers.len() >= PEERS_MAX && !self.close_one(&mut peers) {
            return Arc::clone(&self.others);
        }
        Arc::clone(peers.entry(node).or_default())
    }

    /// Evicts a peer that has no connections. Returns false if there is none.
    fn close_one(&self, peers: &mut BTreeMap<NodeId, Arc<PeerStats>>) -> bool {
        // Every user of an entry holds a reference, and no new reference can be taken while the map is locked.
        let mut idle = peers
            .iter()
            .filter(|(_, stats)| Arc::strong_count(stats) == 1);
        let Some(gone) = idle.next().map(|(node, _)| *node) else {
            return false;
        };
        if let Some(stats) = peers.remove(&gone) {
            self.others.take_over(&stats);
        }
        true
    }

    /// Closes all but the newest `max` incoming connections of a peer, so that it cannot use up all slots. Does nothing
    /// for peers on the shared entry.
    pub(super) fn keep_latest(&self, node: NodeId, max: usize) {
        let Some(stats) = lock(&self.peers).get(&node).cloned() else {
            return;
        };
        // These references must outlive the lock guard, as in `bytes`.
        let live: Vec<_> = {
            let tracked = lock(&stats.tracked);
            tracked.live.iter().filter_map(Weak::upgrade).collect()
        };
        let connections = live.iter().map(|traffic| &traffic.connection);
        let theirs: Vec<_> = connections
            .filter(|connection| connection.side().is_server())
            .filter(|connection| connection.close_reason().is_none())
            .collect();
        let excess = theirs.len().saturating_sub(max);
        for connection in &theirs[..excess] {
            tracing::debug!(peer = %node, max, "the oldest of too many connections was ended");
            connection.close(CLOSED, b"this node has too many connections here");
        }
    }

    /// Returns the peer's traffic if it is tracked individually.
    pub(super) fn peer(&self, node: NodeId) -> Option<PeerTraffic> {
        let stats = lock(&self.peers).get(&node).cloned();
        stats.map(|stats| stats.read())
    }

    pub(super) fn total(&self) -> PeerTraffic {
        let all: Vec<_> = lock(&self.peers).values().cloned().collect();
        let all = all.iter().chain([&self.others]);
        all.fold(PeerTraffic::default(), |sum, stats| {
            let one = stats.read();
            PeerTraffic {
                bytes_sent: sum.bytes_sent + one.bytes_sent,
                bytes_received: sum.bytes_received + one.bytes_received,
                calls_made: sum.calls_made + one.calls_made,
                calls_answered: sum.calls_answered + one.calls_answered,
                datagrams_sent: sum.datagrams_sent + one.datagrams_sent,
                datagrams_received: sum.datagrams_received + one.datagrams_received,
            }
        })
    }

    pub(super) fn refused(&self) {
        add(&self.refused);
    }

    pub(super) fn streamed(&self) {
        add(&self.streamed);
    }

    pub(super) fn dropped(&self) {
        add(&self.dropped);
    }

    pub(super) fn oversize(&self) -> OversizeCounts {
        OversizeCounts {
            refused: read(&self.refused),
            streamed: read(&self.streamed),
            dropped: read(&self.dropped),
        }
    }
}

#[derive(Default)]
pub(super) struct PeerStats {
    calls_made: AtomicU64,
    calls_answered: AtomicU64,
    datagrams_sent: AtomicU64,
    datagrams_received: AtomicU64,
    tracked: Mutex<Connections>,
    calls: OnceLock<Arc<PeerPermits>>,
}

/// The permits for one peer's concurrent calls, per lane.
pub(super) struct PeerPermits([Arc<Semaphore>; 3]);

impl PeerPermits {
    pub(super) fn on(&self, lane: Lane) -> &Arc<Semaphore> {
        let [raft, client, mesh] = &self.0;
        match lane {
            Lane::Raft => raft,
            Lane::Client | Lane::Inspect | Lane::Poll => client,
            Lane::Mesh => mesh,
        }
    }
}

#[derive(Default)]
struct Connections {
    live: Vec<Weak<ConnectionStats>>,
    /// The bytes of closed connections.
    ended: ByteCounts,
    /// The highest total reported so far. Keeps the total monotonic while a closing connection is in neither `live` nor
    /// `ended`.
    read: ByteCounts,
}

/// Bytes sent and bytes received.
#[derive(Debug, Clone, Copy, Default)]
struct ByteCounts(u64, u64);

impl ByteCounts {
    fn plus(self, other: Self) -> Self {
        Self(self.0 + other.0, self.1 + other.1)
    }

    fn max(self, other: Self) -> Self {
        Self(self.0.max(other.0), self.1.max(other.1))
    }
}

impl PeerStats {
    /// Counts the connection's bytes for this peer until the returned value is dropped.
    pub(super) fn open(self: &Arc<Self>, connection: &Connection) -> Arc<ConnectionStats> {
        let traffic = Arc::new(ConnectionStats {
            connection: connection.clone(),
            stats: Arc::clone(self),
        });
        lock(&self.tracked).live.push(Arc::downgrade(&traffic));
        traffic
    }

    /// Returns the permits that limit the peer to `max` concurrent calls per lane, across all its connections.
    pub(super) fn calls(&self, max: usize) -> Arc<PeerPermits> {
        let permits = || Arc::new(PeerPermits([(); 3].map(|()| Arc::new(Semaphore::new(max)))));
        Arc::clone(self.calls.get_or_init(permits))
    }

    /// Adds the counts of an evicted peer.
    fn take_over(&self, gone: &Self) {
        for (own, theirs) in [
            (&self.calls_made, &gone.calls_made),
            (&self.calls_answered, &gone.calls_answered),
            (&self.datagrams_sent, &gone.datagrams_sent),
            (&self.datagrams_received, &gone.datagrams_received),
        ] {
            own.fetch_add(read(theirs), Ordering::Relaxed);
        }
        let bytes = gone.bytes();
        let mut tracked = lock(&self.tracked);
        tracked.ended = tracked.ended.plus(bytes);
    }

    fn bytes(&self) -> ByteCounts {
        // These references must outlive the lock guard, because dropping the last one takes the lock.
        let (live, ended): (Vec<_>, _) = {
            let tracked = lock(&self.tracked);
            let live = tracked.live.iter().filter_map(Weak::upgrade).collect();
            (live, tracked.ended)
        };
        let sum = live
            .iter()
            .fold(ended, |sum, traffic: &Arc<ConnectionStats>| {
                sum.plus(traffic.bytes())
            });
        let mut tracked = lock(&self.tracked);
        tracked.read = tracked.read.max(sum);
        tracked.read
    }

    fn read(&self) -> PeerTraffic {
        let ByteCounts(bytes_sent, bytes_received) = self.bytes();
        PeerTraffic {
            bytes_sent,
            bytes_received,
            calls_made: read(&self.calls_made),
            calls_answered: read(&self.calls_answered),
            datagrams_sent: read(&self.datagrams_sent),
            datagrams_received: read(&self.datagrams_received),
        }
    }
}

pub(super) struct ConnectionStats {
    connection: Connection,
    stats: Arc<PeerStats>,
}

impl ConnectionStats {
    fn bytes(&self) -> ByteCounts {
        let stats = self.connection.stats();
        ByteCounts(stats.udp_tx.bytes, stats.udp_rx.bytes)
    }

    pub(super) fn call_made(&self) {
        add(&self.stats.calls_made);
    }

    pub(super) fn call_answered(&self) {
        add(&self.stats.calls_answered);
    }

    pub(super) fn datagram_sent(&self) {
        add(&self.stats.datagrams_sent);
    }

    pub(super) fn datagram_received(&self) {
        add(&self.stats.datagrams_received);
    }
}

impl Drop for ConnectionStats {
    fn drop(&mut self) {
        let bytes = self.bytes();
        let mut tracked = lock(&self.stats.tracked);
        tracked.ended = tracked.ended.plus(bytes);
        tracked.live.retain(|traffic| traffic.strong_count() > 0);
    }
}

fn add(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

fn read(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Peers beyond the limit share one entry until another peer disconnects. No counts are lost.
    #[test]
    fn tracked_peers_are_bounded() {
        let peer_stats = EndpointStats::default();
        let max = PEERS_MAX as u64;
        let mut here: Vec<_> = (0..max).map(|node| peer_stats.of(NodeId(node))).collect();
        here.iter().for_each(|stats| add(&stats.calls_made));
        let (first, last) = (NodeId(0), NodeId(max));
        add(&peer_stats.of(last).calls_made);
        assert_eq!(peer_stats.peer(last), None);
        assert_eq!(peer_stats.peer(first).unwrap().calls_made, 1);
        here.swap_remove(0);
        add(&peer_stats.of(last).calls_made);
        assert_eq!(peer_stats.peer(last).unwrap().calls_made, 1);
        assert_eq!(peer_stats.peer(first), None);
        assert_eq!(peer_stats.total().calls_made, max + 2);
    }
}
