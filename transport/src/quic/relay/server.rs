//! The server side of relaying: accepts tunnels and moves packets between them.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;
use quinn::Connection;
use riftmesh_base::NodeId;
use tokio::sync::mpsc;
use tokio::time::{Duration, Instant};

use super::rate_limit::{Budget, Counters, RelayCounts};
use super::{ARRIVALS_MAX, Arrival, canonical, frame, open, pass};
use crate::address_book::Ways;
use crate::relayed;

/// The number of caller tunnels allowed per attachment slot. Callers only talk to attached nodes, and keep their
/// tunnels for a minute after use.
const CALLERS_PER_PLACE: usize = 4;
/// A tunnel counts as attached if it had a heartbeat within this time.
const TRIED_WITHIN: Duration = Duration::from_secs(5);

/// The relay service that every node offers, within its configured limits.
pub(in crate::quic) struct Switchboard {
    node: NodeId,
    pub(super) ways: Arc<Ways>,
    lines_max: usize,
    bytes_per_second: u32,
    lines: Mutex<HashMap<NodeId, Line>>,
    arrivals: mpsc::Sender<Arrival>,
    /// Queues this node's own packets for a separate task. Sending them directly could deadlock, because the sender
    /// holds a connection's lock and the tunnel may be that same connection.
    own: mpsc::Sender<(NodeId, Bytes)>,
    counters: Counters,
}

struct Line {
    connection: Connection,
    /// The time of the last heartbeat.
    tried: Option<Instant>,
}

impl Line {
    /// Returns true if the node is attached to this relay, and not just calling others through it.
    fn is_held(&self) -> bool {
        self.tried.is_some_and(|at| at.elapsed() < TRIED_WITHIN)
    }
}

/// The relay's end of a tunnel. Dropping it unregisters the tunnel.
pub(in crate::quic) struct Port {
    board: Arc<Switchboard>,
    from: NodeId,
    line: usize,
    budget: Mutex<Budget>,
}

impl Switchboard {
    /// Creates the relay and spawns the task that sends this node's own packets.
    pub(in crate::quic) fn start(
        node: NodeId,
        ways: Arc<Ways>,
        lines_max: usize,
        bytes_per_second: u32,
        arrivals: mpsc::Sender<Arrival>,
    ) -> Arc<Self> {
        let (own, waiting) = mpsc::channel(ARRIVALS_MAX);
        let board = Arc::new(Self {
            node,
            ways,
            lines_max,
            bytes_per_second,
            lines: Mutex::default(),
            arrivals,
            own,
            counters: Counters::default(),
        });
        tokio::spawn(pass_on(Arc::downgrade(&board), waiting));
        board
    }

    /// Registers `connection` as the tunnel of `from`, replacing any earlier one. This resets the node's rate limit,
    /// which gains it no more than the handshake costs.
    ///
    /// # Errors
    /// Returns a message for the peer if this relay is full or has no IPv4 address.
    pub(in crate::quic) fn connect(
        self: &Arc<Self>,
        from: NodeId,
        connection: &Connection,
    ) -> Result<Port, &'static str> {
        if relayed::through(self.ways.home(), from).is_none() {
            return Err("this node relays for nobody: it has no IPv4 address");
        }
        let mut lines = self.lines();
        let held = lines.values().filter(|line| line.is_held()).count();
        let callers = lines.len() - held;
        // It is not yet known whether the new tunnel will be attached, so reject it if either limit is reached.
        let is_full = held >= self.lines_max || callers >= CALLERS_PER_PLACE * self.lines_max;
        if is_full && !lines.contains_key(&from) {
            return Err("this node relays for as many as it can; choose another");
        }
        let line = Line {
            connection: connection.clone(),
            tried: None,
        };
        lines.insert(from, line);
        drop(lines);
        Ok(Port {
            board: Arc::clone(self),
            from,
            line: connection.stable_id(),
            budget: Mutex::new(Budget::new(self.bytes_per_second, Instant::now())),
        })
    }

    /// Sends one of this node's own packets to a node that has a tunnel here.
    pub(super) fn send(&self, to: NodeId, packet: &[u8]) {
        if self.own.try_send((to, frame(self.node, packet))).is_err() {
            self.counters.undeliverable();
        }
    }

    pub(in crate::quic) fn counts(&self) -> RelayCounts {
        self.counters.read(self.lines().len())
    }

    fn deliver(&self, to: NodeId, frame: Bytes) {
        let bytes = frame.len();
        let line = self.lines().get(&to).map(|line| line.connection.clone());
        // Never use a tunnel that is itself relayed, because each packet would generate another.
        let direct = |line: &Connection| relayed::route(canonical(line.remote_address())).is_none();
        if line.filter(direct).is_some_and(|line| pass(&line, frame)) {
            self.counters.passed(bytes);
        } else {
            self.counters.undeliverable();
        }
    }

    fn lines(&self) -> MutexGuard<'_, HashMap<NodeId, Line>> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Sends this node's own packets until the relay is dropped.
async fn pass_on(board: Weak<Switchboard>, mut waiting: mpsc::Receiver<(NodeId, Bytes)>) {
    while let Some((to, message)) = waiting.recv().await
        && let Some(board) = board.upgrade()
    {
        board.deliver(to, message);
    }
}

impl Port {
    /// Records a heartbeat from the tunnel's node.
    pub(in crate::quic) fn tried(&self) {
        if let Some(line) = self.board.lines().get_mut(&self.from) {
            line.tried = Some(Instant::now());
        }
    }

    /// Relays a message from this tunnel. The sender's id is taken from the tunnel's certificate.
    pub(in crate::quic) fn take(&self, message: Bytes) {
        let bytes = message.len();
        let Some((to, packet)) = open(message) else {
            return self.board.counters.malformed();
        };
        let mut budget = self.budget.lock().unwrap_or_else(PoisonError::into_inner);
        let granted = budget.spend(bytes, Instant::now());
        drop(budget);
        if !granted {
            return self.board.counters.over_budget();
        }
        if to != self.board.node {
            return self.board.deliver(to, frame(self.from, &packet));
        }
        let Some(from) = relayed::through(self.board.ways.home(), self.from) else {
            return self.board.counters.undeliverable();
        };
        match self.board.arrivals.try_send(Arrival { from, packet }) {
            Ok(()) => self.board.counters.passed(bytes),
            Err(_) => self.board.counters.undeliverable(),
        }
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        let mut lines = self.board.lines();
        let own = lines.get(&self.from);
        if own.is_some_and(|line| line.connection.stable_id() == self.line) {
            lines.remove(&self.from);
        }
    }
}
