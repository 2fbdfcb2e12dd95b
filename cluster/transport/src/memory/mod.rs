//! An in-memory network for tests, with seeded latency and loss, one-way partitions (cuts) and crashes.
//!
//! It uses tokio's clock, so a run with paused time is deterministic for a given seed. As with QUIC, packet loss delays
//! calls but drops datagrams. A cut drops packets silently, like a firewall, whereas a stopped node's machine refuses
//! them. There are no certificates, and every node counts as a voter.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::io::SeekFrom;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use riftmesh_base::limits::{DATAGRAM_BYTES_MAX, MESSAGE_BYTES_MAX};
use riftmesh_base::mutex::Mutex;
use riftmesh_base::{NodeId, Role, Seed};
use tokio::io::{AsyncReadExt, AsyncSeekExt};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::address_book::{AddressBook, first};
use crate::blob::{BlobFetch, BlobSink};
use crate::link::{
    Attachment, BoxFuture, CallError, Handler, Lane, Link, Peer, Refused, Target, check_size,
};
use crate::relayed;

/// The retransmission delay after the first loss of a packet. It doubles with each further loss.
const RETRANSMIT_AFTER: Duration = Duration::from_millis(50);
/// A datagram to a node with several addresses waits this long for one of them to answer.
const DATAGRAM_DIAL: Duration = Duration::from_secs(1);
/// The heartbeat interval of a relay attachment. The relay is considered lost after `SILENCE_MAX` without a response.
const HEARTBEAT_EVERY: Duration = Duration::from_millis(500);
const SILENCE_MAX: Duration = Duration::from_millis(2_500);
const CHUNK_BYTES: usize = 64 << 10;

/// A simulated network within this process. Clones share the same network.
#[derive(Clone)]
pub struct MemoryNetwork(Arc<Mutex<NetworkState>>);

struct NetworkState {
    rng: StdRng,
    latency: RangeInclusive<Duration>,
    loss: f64,
    cuts: BTreeSet<(NodeId, NodeId)>,
    /// Nodes that accept no incoming connections.
    hidden: BTreeSet<NodeId>,
    /// The number of attachments for each pair of relay and node.
    attached: BTreeMap<(SocketAddr, NodeId), u64>,
    endpoints: BTreeMap<SocketAddr, Arc<Endpoint>>,
}

/// The endpoint of one run of a node.
struct Endpoint {
    node: NodeId,
    /// The id used for cuts and crashes. Equals `node`, except on a cloned machine.
    machine: NodeId,
    address: SocketAddr,
    handler: watch::Sender<Option<Arc<dyn Handler>>>,
    running: watch::Sender<bool>,
    address_book: Arc<AddressBook>,
}

impl MemoryNetwork {
    /// Creates a network with a latency of 0.2 to 2 ms and no loss.
    pub fn new(seed: Seed) -> Self {
        Self(Arc::new(Mutex::new(NetworkState {
            rng: StdRng::seed_from_u64(seed.0),
            latency: Duration::from_micros(200)..=Duration::from_millis(2),
            loss: 0.0,
            cuts: BTreeSet::new(),
            hidden: BTreeSet::new(),
            attached: BTreeMap::new(),
            endpoints: BTreeMap::new(),
        })))
    }

    /// Sets the range of one-way delays.
    pub fn set_latency(&self, latency: RangeInclusive<Duration>) {
        self.0.lock().latency = latency;
    }

    /// Sets the probability of losing a packet, which must be in `0.0..1.0`.
    pub fn set_loss(&self, loss: f64) {
        assert!((0.0..1.0).contains(&loss), "loss is a share below 1");
        self.0.lock().loss = loss;
    }

    /// Starts an endpoint for `node` at `address`. Stops the node's previous endpoint and any other at this address.
    pub fn link(&self, node: NodeId, address: SocketAddr) -> Arc<MemoryLink> {
        self.link_from(node, address, node)
    }

    /// Starts a second endpoint for a running `node`, as on a cloned machine. Cuts and crashes refer to it as
    /// `machine`.
    pub fn link_from(&self, machine: NodeId, address: SocketAddr, node: NodeId) -> Arc<MemoryLink> {
        self.stop(machine);
        let endpoint = Arc::new(Endpoint {
            node,
            machine,
            address,
            handler: watch::Sender::new(None),
            running: watch::Sender::new(true),
            address_book: Arc::new(AddressBook::new(node, address)),
        });
        let previous = self.0.lock().endpoints.insert(address, endpoint.clone());
        if let Some(previous) = previous {
            previous.running.send_replace(false);
        }
        Arc::new(MemoryLink {
            network: self.clone(),
            endpoint,
        })
    }

    /// Crashes `node`: its running handlers are cancelled, and its machine refuses connections.
    pub fn stop(&self, node: NodeId) {
        for endpoint in self.0.lock().endpoints.values() {
            if endpoint.machine == node {
                endpoint.running.send_replace(false);
            }
        }
    }

    /// Silently drops all further packets from `from` to `to`.
    pub fn cut(&self, from: NodeId, to: NodeId) {
        self.0.lock().cuts.insert((from, to));
    }

    pub fn heal(&self, from: NodeId, to: NodeId) {
        self.0.lock().cuts.remove(&(from, to));
    }

    /// Cuts `node` off from every node known so far, in both directions.
    pub fn isolate(&self, node: NodeId) {
        let mut state = self.0.lock();
        let others: Vec<NodeId> = state.endpoints.values().map(|s| s.machine).collect();
        for other in others.into_iter().filter(|other| *other != node) {
            state.cuts.insert((node, other));
            state.cuts.insert((other, node));
        }
    }

    /// Simulates NAT: `node` can dial, but packets sent to its address are dropped.
    pub fn hide(&self, node: NodeId) {
        self.0.lock().hidden.insert(node);
    }

    pub fn heal_all(&self) {
        self.0.lock().cuts.clear();
    }
}

impl NetworkState {
    /// Returns a packet's delay, or `None` if it is dropped.
    fn trip(&mut self, from: NodeId, to: NodeId, retransmitted: bool) -> Option<Duration> {
        if self.cuts.contains(&(from, to)) {
            return None;
        }
        let mut delay = self.rng.random_range(self.latency.clone());
        let mut penalty = RETRANSMIT_AFTER;
        while self.rng.random_bool(self.loss) {
            if !retransmitted {
                return None;
            }
            delay += penalty;
            penalty *= 2;
        }
        Some(delay)
    }

    /// Returns the endpoint of `node` if it is attached to `relay`.
    fn behind(&self, relay: SocketAddr, node: NodeId) -> Option<Arc<Endpoint>> {
        self.attached.get(&(relay, node))?;
        let mut endpoints = self.endpoints.values();
        endpoints
            .find(|endpoint| endpoint.node == node && endpoint.is_running())
            .cloned()
    }
}

impl Endpoint {
    fn is_running(&self) -> bool {
        *self.running.borrow()
    }

    async fn stopped(&self) {
        // The sender lives in `self`, so waiting cannot fail.
        self.running
            .subscribe()
            .wait_for(|running| !running)
            .await
            .ok();
    }

    async fn handler(&self) -> Option<Arc<dyn Handler>> {
        let mut handler = self.handler.subscribe();
        let served = handler.wait_for(Option::is_some).await.ok()?;
        served.clone()
    }
}

pub struct MemoryLink {
    network: MemoryNetwork,
    endpoint: Arc<Endpoint>,
}

struct Reached {
    endpoint: Arc<Endpoint>,
    relay: Option<NodeId>,
}

impl MemoryLink {
    /// Sleeps for one packet's delay, or forever if the path is cut.
    async fn travel(&self, from: NodeId, to: NodeId) {
        let trip = self.network.0.lock().trip(from, to, true);
        match trip {
            Some(delay) => sleep(delay).await,
            None => std::future::pending().await,
        }
    }

    fn at(&self, address: SocketAddr) -> Option<Arc<Endpoint>> {
        self.network.0.lock().endpoints.get(&address).cloned()
    }

    async fn back(&self, from: &Reached) {
        let own = self.endpoint.machine;
        match from.relay {
            Some(relay) => {
                self.travel(from.endpoint.machine, relay).await;
                self.travel(relay, own).await;
            }
            None => self.travel(from.endpoint.machine, own).await,
        }
    }

    /// Connects to the first address of `to` that responds.
    async fn reach(&self, to: Target) -> Result<Reached, CallError> {
        let address_book = self.endpoint.address_book.to(to).into_iter();
        let tries = address_book.map(|address| self.reach_at(Target { address, ..to }));
        let reached = first(tries)
            .await
            .map_err(|mut failures| failures.swap_remove(0))?;
        let (own, endpoint) = (&self.endpoint, &reached.endpoint);
        own.address_book.answered(endpoint.node, endpoint.address);
        let is_hidden = self.network.0.lock().hidden.contains(&own.machine);
        if !is_hidden && reached.relay.is_none() {
            endpoint.address_book.dialled_from(own.node, own.address);
        }
        Ok(reached)
    }

    /// Connects to one address, through a relay if needed, and checks that the expected node is there.
    async fn reach_at(&self, to: Target) -> Result<Reached, CallError> {
        let Some(route) = relayed::route(to.address) else {
            let endpoint = self.dial(to).await?;
            return Ok(Reached {
                endpoint,
                relay: None,
            });
        };
        let Some(address) = route.relay else {
            let reason = "it is a dial-out node whose relay is not known".to_owned();
            return Err(CallError::Unreachable { target: to, reason });
        };
        let relay = self.dial(Target::any_node_at(address));
        let relay = relay.await?.node;
        self.travel(relay, route.node).await;
        let endpoint = self.network.0.lock().behind(address, route.node);
        match endpoint {
            Some(endpoint) => Self::expect(to, &endpoint).map(|()| Reached {
                endpoint,
                relay: Some(relay),
            }),
            // A relay silently drops packets for nodes that are not attached.
            None => std::future::pending().await,
        }
    }

    fn expect(to: Target, endpoint: &Endpoint) -> Result<(), CallError> {
        match to.node {
            Some(node) if node != endpoint.node => Err(CallError::Untrusted {
                target: to,
                reason: format!("the address belongs to node {}", endpoint.node),
            }),
            _ => Ok(()),
        }
    }

    async fn dial(&self, to: Target) -> Result<Arc<Endpoint>, CallError> {
        if !self.endpoint.is_running() {
            return Err(CallError::unreachable(to, "this node's link is closed"));
        }
        let resident = self.at(to.address).map(|endpoint| endpoint.machine);
        let resident = resident.or(to.node).unwrap_or_default();
        self.travel(self.endpoint.machine, resident).await;
        if self.network.0.lock().hidden.contains(&resident) {
            std::future::pending::<()>().await;
        }
        let Some(endpoint) = self.at(to.address).filter(|endpoint| endpoint.is_running()) else {
            self.travel(resident, self.endpoint.machine).await;
            return Err(CallError::unreachable(to, "connection refused"));
        };
        Self::expect(to, &endpoint).map(|()| endpoint)
    }

    /// Runs `work` until it ends, the deadline passes or this node stops.
    async fn bounded<T>(
        &self,
        deadline: Duration,
        work: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, CallError> {
        tokio::select! {
            biased;
            result = timeout(deadline, work) => {
                result.unwrap_or_else(|_| Err(CallError::Unknown(format!("no answer within {deadline:?}"))))
            }
            () = self.endpoint.stopped() => Err(CallError::Unknown("this node's link was closed".to_owned())),
        }
    }

    async fn exchange(&self, to: Target, lane: Lane, request: Bytes) -> Result<Bytes, CallError> {
        let reached = self.reach(to).await?;
        let endpoint = &reached.endpoint;
        let died = |_| CallError::Unknown(format!("{} aborted the call", endpoint.node));
        let lost = || CallError::Lost(format!("connection to {}", endpoint.node));
        // Spawn a task so that, as on a real network, the handler keeps running if the caller gives up.
        let work = tokio::spawn(answer(endpoint.clone(), self.peer(), lane, request));
        let reply = work.await.map_err(died)?.ok_or_else(lost)?;
        self.back(&reached).await;
        match reply {
            Ok(reply) => check_size("reply", &reply, MESSAGE_BYTES_MAX).map(|()| reply),
            Err(Refused(reason)) => Err(CallError::Refused(reason)),
        }
    }

    async fn download(&self, from: Target, fetch: BlobFetch<'_>) -> Result<u64, CallError> {
        let mut sink = BlobSink::open(&fetch).await?;
        let received = self.copy(from, &fetch, &mut sink).await;
        sink.finish(from, &fetch, received).await
    }

    async fn copy(
        &self,
        from: Target,
        fetch: &BlobFetch<'_>,
        sink: &mut BlobSink,
    ) -> Result<(), CallError> {
        let reached = self.bounded(fetch.silence, self.reach(from)).await?;
        let endpoint = &reached.endpoint;
        let lost = || CallError::Lost(format!("connection to {}", endpoint.node));
        let handler = self
            .bounded(fetch.silence, async {
                endpoint.handler().await.ok_or_else(lost)
            })
            .await?;
        let permit = handler.permit_blob(self.peer(), fetch.hash).await;
        permit.map_err(|refused| CallError::Refused(refused.0))?;
        let missing = || CallError::Refused(format!("no blob {} here", fetch.hash));
        let path = handler.blob(self.peer(), fetch.hash).ok_or_else(missing)?;
        let mut file = tokio::fs::File::open(path).await.map_err(|_| missing())?;
        let length = file.metadata().await.map_err(|_| missing())?.len();
        fetch.check_size(length)?;
        file.seek(SeekFrom::Start(sink.length()))
            .await
            .map_err(|_| missing())?;
        let mut chunk = vec![0; CHUNK_BYTES];
        loop {
            let arrival = async {
                self.back(&reached).await;
                endpoint.is_running().ok_or_else(lost)
            };
            self.bounded(fetch.silence, arrival).await?;
            match file.read(&mut chunk).await.map_err(|_| missing())? {
                0 => return Ok(()),
                read => sink.write(&chunk[..read]).await?,
            }
        }
    }

    /// Returns a datagram's recipient and its delay, which is `None` if the datagram is dropped. Returns `None` if the
    /// port is closed.
    fn route_datagram(&self, address: SocketAddr) -> Option<(Arc<Endpoint>, Option<Duration>)> {
        let own = self.endpoint.machine;
        let mut state = self.network.0.lock();
        let at = |state: &NetworkState, address| {
            let endpoint = state.endpoints.get(&address).cloned();
            endpoint.filter(|endpoint| endpoint.is_running())
        };
        let Some(route) = relayed::route(address) else {
            let endpoint = at(&state, address)?;
            let trip = state.trip(own, endpoint.machine, false);
            let hidden = state.hidden.contains(&endpoint.machine);
            return Some((endpoint, trip.filter(|_| !hidden)));
        };
        let relay = at(&state, route.relay?)?;
        let first = state.trip(own, relay.node, false);
        let second = state.trip(relay.node, route.node, false);
        let Some(endpoint) = state.behind(relay.address, route.node) else {
            return Some((relay, None));
        };
        Some((
            endpoint,
            first.zip(second).map(|(first, second)| first + second),
        ))
    }

    async fn ping(&self, at: Target) -> Result<NodeId, CallError> {
        let reached = self.reach(at).await?;
        self.back(&reached).await;
        Ok(reached.endpoint.node)
    }

    fn peer(&self) -> Peer {
        Peer {
            node: self.endpoint.node,
            role: Role::Voter,
            has_token: false,
            address: self.endpoint.address,
        }
    }
}

/// Keeps a node attached to a relay until dropped.
struct Tunnel {
    network: MemoryNetwork,
    key: (SocketAddr, NodeId),
}

impl Tunnel {
    fn new(network: &MemoryNetwork, relay: SocketAddr, node: NodeId) -> Self {
        let key = (relay, node);
        *network.0.lock().attached.entry(key).or_insert(0) += 1;
        Self {
            network: network.clone(),
            key,
        }
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        let mut state = self.network.0.lock();
        if let Some(count) = state.attached.get_mut(&self.key) {
            *count -= 1;
            if *count == 0 {
                state.attached.remove(&self.key);
            }
        }
    }
}

/// Runs the handler of `endpoint`. Returns `None` if the endpoint stops first.
async fn answer(
    endpoint: Arc<Endpoint>,
    from: Peer,
    lane: Lane,
    request: Bytes,
) -> Option<Result<Bytes, Refused>> {
    let work = async { Some(endpoint.handler().await?.call(from, lane, request).await) };
    tokio::select! {
            biased;
        reply = work => reply,
        () = endpoint.stopped() => None,
    }
}

impl Link for MemoryLink {
    fn serve(&self, handler: Arc<dyn Handler>) {
        let first = self.endpoint.handler.send_if_modified(|slot| {
            let free = slot.is_none();
            if free {
                *slot = Some(handler);
            }
            free
        });
        if !first {
            tracing::error!(node = %self.endpoint.node, "serve was called twice; the first handler stays");
        }
    }

    fn call(
        &self,
        to: Target,
        lane: Lane,
        request: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, CallError>> {
        Box::pin(async move {
            check_size("request", &request, MESSAGE_BYTES_MAX)?;
            self.bounded(deadline, self.exchange(to, lane, request))
                .await
        })
    }

    fn datagram(&self, to: Target, payload: Bytes) -> BoxFuture<'_, Result<(), CallError>> {
        Box::pin(async move {
            check_size("datagram", &payload, DATAGRAM_BYTES_MAX)?;
            if !self.endpoint.is_running() {
                return Err(CallError::unreachable(to, "this node's link is closed"));
            }
            let from = self.peer();
            let known = match self.endpoint.address_book.to(to)[..] {
                [only] => Some(only),
                _ => self.endpoint.address_book.verified_address(to),
            };
            let address = match known {
                Some(address) => address,
                None => {
                    self.bounded(DATAGRAM_DIAL, self.reach(to))
                        .await?
                        .endpoint
                        .address
                }
            };
            let Some((endpoint, trip)) = self.route_datagram(address) else {
                return Err(CallError::unreachable(to, "connection refused"));
            };
            if let Some(delay) = trip {
                tokio::spawn(async move {
                    sleep(delay).await;
                    let handler = endpoint.handler.borrow().clone();
                    if let Some(handler) = handler.filter(|_| endpoint.is_running()) {
                        handler.datagram(from, payload);
                    }
                });
            }
            Ok(())
        })
    }

    fn fetch<'a>(
        &'a self,
        from: Target,
        fetch: BlobFetch<'a>,
    ) -> BoxFuture<'a, Result<u64, CallError>> {
        Box::pin(self.download(from, fetch))
    }

    fn identify(&self, at: Target, deadline: Duration) -> BoxFuture<'_, Result<NodeId, CallError>> {
        Box::pin(self.bounded(
            deadline,
            async move { Ok(self.reach(at).await?.endpoint.node) },
        ))
    }

    /// Does nothing, because in-memory calls need no connection.
    fn prepare(&self, _: Target, _: Lane, _: Duration) -> BoxFuture<'_, Result<(), CallError>> {
        Box::pin(ready(Ok(())))
    }

    fn set_addresses(&self, node: NodeId, addresses: Vec<SocketAddr>) {
        self.endpoint.address_book.note(node, addresses);
    }

    fn port_refused(&self, of: Target, within: Duration) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Some(address) = self.endpoint.address_book.verified_address(of) else {
                return false;
            };
            let probe = timeout(within, self.reach_at(Target::any_node_at(address))).await;
            self.endpoint.is_running() && matches!(probe, Ok(Err(CallError::Unreachable { .. })))
        })
    }

    /// The in-memory network records no bounced packets, so this probes the port.
    fn closed_port_reported(&self, of: Target, within: Duration) -> BoxFuture<'_, bool> {
        self.port_refused(of, within)
    }

    fn attach(
        &self,
        relay: SocketAddr,
        within: Duration,
    ) -> BoxFuture<'_, Result<Attachment, CallError>> {
        let target = Target::any_node_at(relay);
        Box::pin(async move {
            let own = MemoryLink {
                network: self.network.clone(),
                endpoint: Arc::clone(&self.endpoint),
            };
            let asked = tokio::time::Instant::now();
            let relay = self.bounded(within, own.ping(target)).await?;
            let tunnel = Tunnel::new(&self.network, target.address, self.endpoint.node);
            let target = Target {
                node: Some(relay),
                ..target
            };
            Ok(Attachment {
                relay: target,
                round_trip: asked.elapsed(),
                lost: Box::pin(async move {
                    let _tunnel = tunnel;
                    while let Ok(Ok(_)) = timeout(SILENCE_MAX, own.ping(target)).await {
                        sleep(HEARTBEAT_EVERY).await;
                    }
                }),
            })
        })
    }

    fn local_address(&self) -> SocketAddr {
        self.endpoint.address
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.endpoint.running.send_replace(false);
        Box::pin(std::future::ready(()))
    }
}

#[cfg(test)]
mod tests;
