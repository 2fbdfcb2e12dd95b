//! Per-peer traffic statistics and call limits. Byte counts are read from quinn on demand.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};

use quinn::Connection;
use riftmesh_base::NodeId;
use riftmesh_base::mutex::Mutex;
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
    pub(super) oversize: Mutex<OversizeCounts>,
}

impl EndpointStats {
    /// Returns the peer's entry, or the shared entry if there is no room.
    pub(super) fn of(&self, node: NodeId) -> Arc<PeerStats> {
        let mut peers = self.peers.lock();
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
        let mut idle = peers.extract_if(.., |_, stats| Arc::strong_count(stats) == 1);
        let Some((_, gone)) = idle.next() else {
            return false;
        };
        let gone = gone.read();
        add(&mut self.others.tracked.lock().counted, &gone);
        true
    }

    /// Closes all but the newest `max` incoming connections of a peer, so that it cannot use up all slots. Does nothing
    /// for peers on the shared entry.
    pub(super) fn keep_latest(&self, node: NodeId, max: usize) {
        let Some(stats) = self.peers.lock().get(&node).cloned() else {
            return;
        };
        let (live, _) = stats.connections();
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
        let stats = self.peers.lock().get(&node).cloned();
        stats.map(|stats| stats.read())
    }

    pub(super) fn total(&self) -> PeerTraffic {
        let all: Vec<_> = self.peers.lock().values().cloned().collect();
        let mut total = PeerTraffic::default();
        for stats in all.iter().chain([&self.others]) {
            add(&mut total, &stats.read());
        }
        total
    }
}

#[derive(Default)]
pub(super) struct PeerStats {
    tracked: Mutex<Tracked>,
    /// The permits that limit the peer's concurrent calls, across all its connections.
    pub(super) calls: OnceLock<LanePermits>,
}

/// The permits for concurrent calls, per lane. Clones share them.
#[derive(Clone)]
pub(super) struct LanePermits([Arc<Semaphore>; 3]);

impl LanePermits {
    pub(super) fn new(max: usize) -> Self {
        Self([(); 3].map(|()| Arc::new(Semaphore::new(max))))
    }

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
struct Tracked {
    live: Vec<Weak<ConnectionStats>>,
    /// All calls and datagrams, and the bytes of closed connections.
    counted: PeerTraffic,
    /// The most bytes sent and received that were reported so far. Keeps the totals monotonic while a closing
    /// connection is in neither `live` nor `counted`.
    reported: (u64, u64),
}

impl PeerStats {
    /// Counts the connection's bytes for this peer until the returned value is dropped.
    pub(super) fn open(self: &Arc<Self>, connection: &Connection) -> Arc<ConnectionStats> {
        let traffic = Arc::new(ConnectionStats {
            connection: connection.clone(),
            stats: Arc::clone(self),
        });
        self.tracked.lock().live.push(Arc::downgrade(&traffic));
        traffic
    }

    /// Returns the open connections, and all traffic except their bytes. The references must outlive the lock guard,
    /// because dropping the last one takes the lock.
    fn connections(&self) -> (Vec<Arc<ConnectionStats>>, PeerTraffic) {
        let tracked = self.tracked.lock();
        let live = tracked.live.iter().filter_map(Weak::upgrade).collect();
        (live, tracked.counted)
    }

    fn read(&self) -> PeerTraffic {
        let (live, mut sum) = self.connections();
        for connection in &live {
            add(&mut sum, &connection.bytes());
        }
        let mut tracked = self.tracked.lock();
        sum.bytes_sent = sum.bytes_sent.max(tracked.reported.0);
        sum.bytes_received = sum.bytes_received.max(tracked.reported.1);
        tracked.reported = (sum.bytes_sent, sum.bytes_received);
        sum
    }
}

pub(super) struct ConnectionStats {
    connection: Connection,
    stats: Arc<PeerStats>,
}

impl ConnectionStats {
    fn bytes(&self) -> PeerTraffic {
        let stats = self.connection.stats();
        PeerTraffic {
            bytes_sent: stats.udp_tx.bytes,
            bytes_received: stats.udp_rx.bytes,
            ..PeerTraffic::default()
        }
    }

    /// Counts a call or a datagram.
    pub(super) fn count(&self, count: fn(&mut PeerTraffic)) {
        count(&mut self.stats.tracked.lock().counted);
    }
}

impl Drop for ConnectionStats {
    fn drop(&mut self) {
        let bytes = self.bytes();
        let mut tracked = self.stats.tracked.lock();
        add(&mut tracked.counted, &bytes);
        tracked.live.retain(|traffic| traffic.strong_count() > 0);
    }
}

fn add(sum: &mut PeerTraffic, more: &PeerTraffic) {
    sum.bytes_sent += more.bytes_sent;
    sum.bytes_received += more.bytes_received;
    sum.calls_made += more.calls_made;
    sum.calls_answered += more.calls_answered;
    sum.datagrams_sent += more.datagrams_sent;
    sum.datagrams_received += more.datagrams_received;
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
        let call = |stats: &Arc<PeerStats>| stats.tracked.lock().counted.calls_made += 1;
        here.iter().for_each(call);
        let (first, last) = (NodeId(0), NodeId(max));
        call(&peer_stats.of(last));
        assert_eq!(peer_stats.peer(last), None);
        assert_eq!(peer_stats.peer(first).unwrap().calls_made, 1);
        here.swap_remove(0);
        call(&peer_stats.of(last));
        assert_eq!(peer_stats.peer(last).unwrap().calls_made, 1);
        assert_eq!(peer_stats.peer(first), None);
        assert_eq!(peer_stats.total().calls_made, max + 2);
    }
}
