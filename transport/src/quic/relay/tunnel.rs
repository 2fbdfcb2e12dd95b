//! The client side of relaying: this node's tunnels to relays.
//!
//! A tunnel is opened when a packet must go through the relay, or when this node attaches to the relay. It is closed
//! once it is idle and has no attachment.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use quinn::{Connection, RecvStream};
use riftmesh_base::NodeId;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};

use super::super::CLOSED;
use super::super::exchange::judge;
use super::super::frame::{self as stream_frame, Kind, Outcome};
use super::super::pool::{Class, Dialled, Pool};
use super::{Arrival, FRAME_BYTES_MAX, STREAM_PATIENCE, frame, open, pass};
use crate::link::{Attachment, CallError, Target};
use crate::relayed::{self, Route};

/// Maximum open tunnels. A packet that would need another one is dropped.
const LINES_MAX: usize = 256;
/// The capacity of a tunnel's send queue, which is more than enough for a handshake.
const WAITING_MAX: usize = 256;
/// The idle timeout of a tunnel without an attachment.
const UNUSED_MAX: Duration = Duration::from_secs(60);
/// The heartbeat interval of a tunnel with an attachment.
const BEAT: Duration = Duration::from_millis(500);
/// An attached tunnel is closed after receiving nothing for this long, which is far below the suspicion timeout.
/// Switching relays is cheap, and a paused relay is as useless as a dead one.
const SILENCE_MAX: Duration = Duration::from_millis(2_500);

/// This node's tunnels, by relay address.
pub(in crate::quic) struct Lines {
    /// Set once the endpoint exists. Weak to avoid a cycle, because the endpoint's socket owns this struct.
    pool: OnceLock<Weak<Pool>>,
    board: Arc<super::Switchboard>,
    arrivals: mpsc::Sender<Arrival>,
    lines: Mutex<HashMap<SocketAddr, Line>>,
    runtime: Handle,
}

/// A handle to a tunnel's task.
#[derive(Clone)]
struct Line {
    packets: mpsc::Sender<(NodeId, Bytes)>,
    names: Names,
    state: watch::Receiver<LineState>,
    /// Each attachment holds a clone, so the reference count shows whether this node is attached.
    held: Arc<()>,
}

/// The relay address used for each relayed node. Its responses must appear to come from that same address.
type Names = Arc<Mutex<HashMap<NodeId, SocketAddr>>>;

#[derive(Debug, Clone)]
enum LineState {
    Laying,
    Open { relay: NodeId, round_trip: Duration },
    Closed(CallError),
}

impl Lines {
    pub(in crate::quic) fn new(
        board: Arc<super::Switchboard>,
        arrivals: mpsc::Sender<Arrival>,
    ) -> Self {
        Self {
            pool: OnceLock::new(),
            board,
            arrivals,
            lines: Mutex::default(),
            runtime: Handle::current(),
        }
    }

    /// Dials through `pool` from now on.
    pub(in crate::quic) fn dial_with(&self, pool: &Arc<Pool>) {
        self.pool.get_or_init(|| Arc::downgrade(pool));
    }

    /// Sends a packet through a relay, best effort.
    pub(super) fn send(self: &Arc<Self>, route: Route, packet: Bytes) {
        let Some(relay) = route.relay else {
            return;
        };
        if self.board.ways.is_own(relay) {
            return self.board.send(route.node, &packet);
        }
        if let Some(line) = self.line(relay) {
            lock(&line.names).insert(route.node, relay);
            // The packet is dropped if the queue is full.
            line.packets.try_send((route.node, packet)).ok();
        }
    }

    /// Keeps this node reachable through `relay` until the result is dropped.
    pub(in crate::quic) async fn attach(
        self: &Arc<Self>,
        relay: SocketAddr,
        within: Duration,
    ) -> Result<Attachment, CallError> {
        let to = Target::anybody_at(relay);
        let unreachable = |reason: &str| CallError::Unreachable {
            target: to,
            reason: reason.to_owned(),
        };
        if !relay.ip().to_canonical().is_ipv4() {
            return Err(unreachable("a relay has an IPv4 address"));
        }
        if self.board.ways.is_own(relay) {
            return Err(unreachable("a node is no relay for itself"));
        }
        let line = self.line(relay);
        let line = line.ok_or_else(|| unreachable("too many relays at a time"))?;
        let (mut state, held) = (line.state, line.held);
        let settled = state.wait_for(|state| !matches!(state, LineState::Laying));
        let settled = match timeout(within, settled).await {
            Ok(settled) => settled.map(|state| state.clone()),
            Err(_) => return Err(unreachable(&format!("no line within {within:?}"))),
        };
        match settled {
            Ok(LineState::Open {
                relay: node,
                round_trip,
            }) => Ok(Attachment::new(
                Target {
                    node: Some(node),
                    address: relay,
                },
                round_trip,
                async move {
                    let _held = held;
                    let closed = |state: &LineState| matches!(state, LineState::Closed(_));
                    // An error means that the task has ended, so the tunnel is closed too.
                    state.wait_for(closed).await.ok();
                },
            )),
            Ok(LineState::Closed(error)) => Err(error),
            Ok(LineState::Laying) | Err(_) => Err(unreachable("this node's link is closed")),
        }
    }

    /// Returns the tunnel to `relay`, opening it if needed. Reuses a tunnel to another address of the same node,
    /// because a relay accepts only one tunnel per node.
    fn line(self: &Arc<Self>, relay: SocketAddr) -> Option<Line> {
        let mut lines = lock(&self.lines);
        if let Some(line) = lines.get(&relay) {
            return Some(line.clone());
        }
        let ways = &self.board.ways;
        let mut others = lines.iter();
        if let Some((_, line)) = others.find(|(other, _)| ways.are_one(**other, relay)) {
            return Some(line.clone());
        }
        if lines.len() >= LINES_MAX {
            return None;
        }
        let (packets, waiting) = mpsc::channel(WAITING_MAX);
        let (report, state) = watch::channel(LineState::Laying);
        let line = Line {
            packets,
            names: Names::default(),
            state,
            held: Arc::new(()),
        };
        let inlet = Inlet {
            arrivals: self.arrivals.clone(),
            relay,
            names: Arc::clone(&line.names),
        };
        let task = Task {
            lines: Arc::clone(self),
            to: Target::anybody_at(relay),
            inlet,
            held: Arc::clone(&line.held),
            report,
        };
        lines.insert(relay, line.clone());
        self.runtime.spawn(task.run(waiting));
        Some(line)
    }
}

/// The task that opens, runs and closes a tunnel.
struct Task {
    lines: Arc<Lines>,
    /// The relay's address.
    to: Target,
    inlet: Inlet,
    held: Arc<()>,
    report: watch::Sender<LineState>,
}

impl Task {
    async fn run(self, waiting: mpsc::Receiver<(NodeId, Bytes)>) {
        let ended = match self.lay().await {
            Ok((connection, node)) => {
                self.report.send_replace(LineState::Open {
                    relay: node,
                    round_trip: connection.rtt(),
                });
                let reason = self.work(&connection, waiting).await;
                connection.close(CLOSED, reason.as_bytes());
                self.unreachable(reason)
            }
            Err(error) => error,
        };
        tracing::debug!(relay = %self.to, %ended, "a line to a relay ended");
        // Remove the entry before reporting, so that a retry opens a new tunnel.
        lock(&self.lines.lines).remove(&self.to.address);
        self.report.send_replace(LineState::Closed(ended));
    }

    /// Dials the relay and requests a tunnel.
    async fn lay(&self) -> Result<(Connection, NodeId), CallError> {
        let to = self.to;
        let pool = self.lines.pool.get().and_then(Weak::upgrade);
        let pool = pool.ok_or_else(|| self.unreachable("this node's link is closed"))?;
        let dialled = self.dial(&pool).await?;
        let lost = |reason: String| CallError::Unreachable { target: to, reason };
        let asked = async {
            let opened = dialled.connection.open_bi().await;
            let (mut send, mut recv) = opened.map_err(|error| lost(error.to_string()))?;
            stream_frame::write_request(&mut send, Kind::Relay, Bytes::new())
                .await
                .map_err(|error| lost(error.to_string()))?;
            let (outcome, body): (Outcome, Bytes) = stream_frame::read_reply(&mut recv)
                .await
                .map_err(|error| lost(error.to_string()))?;
            judge(to, outcome, body).map(drop)
        };
        let answered = timeout(STREAM_PATIENCE, asked).await;
        answered.unwrap_or_else(|_| Err(self.unreachable("it does not answer as a relay")))?;
        Ok((dialled.connection.clone(), dialled.node()))
    }

    /// Connects to the relay at any of its addresses.
    async fn dial(&self, pool: &Pool) -> Result<Dialled, CallError> {
        let address = self.to.address;
        for node in self.lines.board.ways.owners(address) {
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
        let mut beat = tokio::time::interval(BEAT);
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
                    let is_held = Arc::strong_count(&self.held) > 2;
                    if received() != packets || !is_held {
                        (packets, heard) = (received(), Instant::now());
                    }
                    if is_held && heard.elapsed() >= SILENCE_MAX {
                        return "silent";
                    }
                    if !is_held && used.elapsed() >= UNUSED_MAX {
                        return "unused";
                    }
                    if is_held {
                        // The heartbeat is an empty datagram, which the relay acks. A failure is noticed by the next
                        // read.
                        connection.send_datagram(Bytes::new()).ok();
                    }
                }
            }
        }
    }

    fn unreachable(&self, reason: &str) -> CallError {
        CallError::Unreachable {
            target: self.to,
            reason: reason.to_owned(),
        }
    }
}

/// Delivers the packets from a tunnel to the endpoint's socket.
#[derive(Clone)]
struct Inlet {
    arrivals: mpsc::Sender<Arrival>,
    relay: SocketAddr,
    names: Names,
}

impl Inlet {
    fn deliver(&self, message: Bytes) {
        let Some((from, packet)) = open(message) else {
            return;
        };
        let relay = lock(&self.names).get(&from).copied();
        if let Some(from) = relayed::through(relay.unwrap_or(self.relay), from) {
            // The packet is dropped if the queue is full.
            self.arrivals.try_send(Arrival { from, packet }).ok();
        }
    }

    /// Receives a packet that was sent as a stream because it did not fit a datagram.
    async fn read(self, mut stream: RecvStream) {
        if let Ok(Ok(message)) = timeout(STREAM_PATIENCE, stream.read_to_end(FRAME_BYTES_MAX)).await
        {
            self.deliver(message.into());
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
