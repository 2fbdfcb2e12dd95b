//! The pool of outgoing connections, one per peer address and class.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::Shared;
use quinn::{ClientConfig, Connection, ConnectionError, Endpoint};
use riftmesh_base::NodeId;
use riftmesh_base::mutex::Mutex;
use riftmesh_base::time::wall_clock;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout};

use super::calls::Calls;
use super::certificate_checks::CertificateChecks;
use super::closed_ports::ClosedPorts;
use super::dial_limiter::{DialLimiter, DialPermit};
use super::frame::{self, Kind, Outcome};
use super::peer_stats::ConnectionStats;
use super::relay::canonical;
use super::settings::{DialConfigs, QuicSettings};
use super::{REJECTED, dial_errors};
use crate::address_book::{AddressBook, first};
use crate::identity::{CertificateFacts, NodeName};
use crate::link::{BoxFuture, CallError, Lane, Target};
use crate::relayed;

/// A connection is dropped from the pool after being unused for this long.
const UNUSED_MAX: Duration = Duration::from_secs(300);
/// The limit on unused time for gossip connections. In a mesh of 2,000 a node probes each peer every 23 minutes, and
/// keeping the connection alive for that long is cheaper than a new handshake.
const UNUSED_GOSSIP_MAX: Duration = Duration::from_secs(1_800);
/// A connection with pending calls is replaced after receiving nothing for this long. A shorter time would affect busy
/// or distant peers, which may miss a few short deadlines.
const SILENCE_MAX: Duration = Duration::from_millis(1_500);

/// The purpose of a connection. Separate connections keep Raft, small calls, blobs and relayed packets from delaying
/// each other. Gossip connections are numerous and rarely used, so they have a longer idle timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Class {
    Consensus,
    General,
    Gossip,
    Bulk,
    Relay,
}

impl From<Lane> for Class {
    fn from(lane: Lane) -> Self {
        match lane {
            Lane::Raft => Self::Consensus,
            Lane::Client | Lane::Inspect | Lane::Poll => Self::General,
            Lane::Mesh => Self::Gossip,
        }
    }
}

impl Class {
    fn unused_max(self) -> Duration {
        match self {
            Self::Gossip => UNUSED_GOSSIP_MAX,
            Self::Consensus | Self::General | Self::Bulk | Self::Relay => UNUSED_MAX,
        }
    }
}

/// A connection on which both sides accepted the other's certificate.
pub(super) struct Dialled {
    pub(super) connection: Connection,
    pub(super) address: SocketAddr,
    pub(super) peer: CertificateFacts,
    pub(super) traffic: Arc<ConnectionStats>,
    /// The end of the handshake.
    since: Instant,
    /// The count of received packets, and the time at which it was last seen to change.
    progress: Mutex<(u64, Instant)>,
    /// The multiplexed stream for small calls, opened on first use.
    calls: Mutex<Option<Arc<Calls>>>,
    runtime: Handle,
}

impl Dialled {
    pub(super) fn node(&self) -> NodeId {
        self.peer.name.node
    }

    /// Returns the multiplexed stream for small calls, opening it if needed.
    pub(super) async fn calls(&self) -> Result<Arc<Calls>, ConnectionError> {
        let existing = self.calls.lock().clone();
        if let Some(calls) = existing.filter(|calls| !calls.is_lost()) {
            return Ok(calls);
        }
        // If two callers race, both streams work and the later one is kept.
        let calls = Arc::new(Calls::open(&self.connection, &self.runtime).await?);
        *self.calls.lock() = Some(Arc::clone(&calls));
        Ok(calls)
    }

    pub(super) fn packets(&self) -> u64 {
        self.connection.stats().udp_rx.datagrams
    }

    /// Returns true if no packet has arrived for `SILENCE_MAX`.
    fn is_silent(&self) -> bool {
        self.note_progress().elapsed() >= SILENCE_MAX
    }

    /// Returns true if an earlier check saw new packets within `within`. Called before each use, to detect the first
    /// use after a long idle period.
    pub(super) fn is_fresh(&self, within: Duration) -> bool {
        let (_, noted) = *self.progress.lock();
        self.note_progress();
        noted.elapsed() < within
    }

    /// Returns the time at which new packets were last seen.
    fn note_progress(&self) -> Instant {
        let packets = self.packets();
        let (known, at) = &mut *self.progress.lock();
        if packets != *known {
            (*known, *at) = (packets, Instant::now());
        }
        *at
    }
}

/// A dial error, shared by all callers that waited for the dial.
#[derive(Debug, Clone)]
pub(super) enum DialFailure {
    Unreachable(String),
    Untrusted(String),
}

impl DialFailure {
    pub(super) fn classify(self, target: Target) -> CallError {
        match self {
            Self::Unreachable(reason) => CallError::Unreachable { target, reason },
            Self::Untrusted(reason) => CallError::Untrusted { target, reason },
        }
    }

    /// Combines the failures of several addresses. The result is retryable if any address was merely unreachable.
    fn of_all(failures: Vec<(SocketAddr, Self)>) -> Self {
        if let [(_, only)] = &failures[..] {
            return only.clone();
        }
        let is_final = failures
            .iter()
            .all(|(_, failure)| matches!(failure, Self::Untrusted(_)));
        let reasons = failures.into_iter().map(|(address, failure)| {
            let (Self::Unreachable(reason) | Self::Untrusted(reason)) = failure;
            format!("{address}: {reason}")
        });
        let reasons = reasons.collect::<Vec<_>>().join("; ");
        if is_final {
            Self::Untrusted(reasons)
        } else {
            Self::Unreachable(reasons)
        }
    }
}

type Dial = Shared<BoxFuture<'static, Result<Arc<Dialled>, DialFailure>>>;

struct Entry {
    dial: Dial,
    used: Instant,
}

impl Entry {
    /// Returns the connection once the dial has succeeded.
    fn dialled(&self) -> Option<&Arc<Dialled>> {
        self.dial.peek()?.as_ref().ok()
    }

    /// Returns true if the dial is in progress, or the connection is open and the peer's certificate has not expired.
    fn is_usable(&self) -> bool {
        match self.dial.peek() {
            Some(Ok(dialled)) => {
                dialled.connection.close_reason().is_none() && wall_clock() < dialled.peer.expires
            }
            Some(Err(_)) => false,
            None => true,
        }
    }
}

pub(super) struct Pool {
    endpoint: Endpoint,
    checks: Arc<CertificateChecks>,
    address_book: Arc<AddressBook>,
    pub(super) ports: Arc<ClosedPorts>,
    pub(super) configs: Mutex<DialConfigs>,
    dial_timeout: Duration,
    connections_max: usize,
    gossip_dials: Arc<DialLimiter>,
    /// The runtime for dials and connections, which may differ from the callers' runtimes.
    runtime: Handle,
    entries: Mutex<HashMap<(SocketAddr, Class), Entry>>,
}

impl Pool {
    pub(super) fn new(
        endpoint: Endpoint,
        checks: Arc<CertificateChecks>,
        address_book: Arc<AddressBook>,
        ports: Arc<ClosedPorts>,
        configs: DialConfigs,
        settings: &QuicSettings,
    ) -> Self {
        Self {
            endpoint,
            checks,
            address_book,
            ports,
            configs: Mutex::new(configs),
            dial_timeout: settings.dial,
            connections_max: settings.connections_dialled_max,
            gossip_dials: Arc::new(DialLimiter::new(settings.gossip_dials_max)),
            runtime: Handle::current(),
            entries: Mutex::new(HashMap::new()),
        }
    }

    /// Returns the lowest round-trip time among each peer's connections.
    pub(super) fn round_trips(&self) -> BTreeMap<NodeId, Duration> {
        let mut shortest = BTreeMap::new();
        for entry in self.entries.lock().values() {
            if entry.is_usable()
                && let Some(dialled) = entry.dialled()
            {
                let rtt = dialled.connection.rtt();
                let known = shortest.entry(dialled.node()).or_insert(rtt);
                *known = rtt.min(*known);
            }
        }
        shortest
    }

    /// Closes connections to peers that are revoked or whose authority is no longer trusted.
    pub(super) fn close_untrusted(&self) {
        self.entries.lock().retain(|_, entry| {
            let unwelcome = entry.dialled().filter(|dialled| {
                self.checks.is_revoked(dialled.node()) || !self.checks.is_trusted(&dialled.peer)
            });
            if let Some(dialled) = unwelcome {
                let reason = format!("the certificate of {} was revoked", dialled.peer.name);
                dialled.connection.close(REJECTED, reason.as_bytes());
            }
            unwelcome.is_none()
        });
    }

    /// Returns a pooled or new connection to the first address of `target` that responds. Concurrent callers share a
    /// dial, which continues if one of them is cancelled.
    pub(super) async fn get(
        &self,
        target: Target,
        class: Class,
    ) -> Result<Arc<Dialled>, CallError> {
        let addresses = self.address_book.to(target);
        let likeliest = addresses.first();
        let known = likeliest.and_then(|at| self.established(*at, class));
        let is_target = |known: &Arc<Dialled>| target.node.is_none_or(|node| node == known.node());
        let dialled = match known.filter(is_target) {
            Some(known) => known,
            None => {
                let tries = addresses.into_iter().map(|address| async move {
                    let dialled = self.at(address, target.node, class).await;
                    dialled.map_err(|failure| (address, failure))
                });
                // Boxed, because every call would otherwise allocate and copy the room for a dial.
                let dialling = Box::pin(first(tries));
                dialling
                    .await
                    .map_err(|all| DialFailure::of_all(all).classify(target))?
            }
        };
        self.address_book.answered(dialled.node(), dialled.address);
        Ok(dialled)
    }

    /// Returns the connection to `address` if it is established and usable.
    fn established(&self, address: SocketAddr, class: Class) -> Option<Arc<Dialled>> {
        let mut entries = self.entries.lock();
        let entry = entries.get_mut(&(address, class));
        let entry = entry.filter(|entry| entry.is_usable())?;
        entry.used = Instant::now();
        entry.dialled().cloned()
    }

    /// Returns a connection to `address`, checking that the peer is the `expected` node.
    async fn at(
        &self,
        address: SocketAddr,
        expected: Option<NodeId>,
        class: Class,
    ) -> Result<Arc<Dialled>, DialFailure> {
        let mut dialled = self.entry(address, class).await?;
        // The connection may have outlived a node whose address has gone to a new one.
        if expected.is_some_and(|node| node != dialled.node())
            && dialled.since.elapsed() >= SILENCE_MAX
        {
            self.evict(class, &dialled);
            dialled = self.entry(address, class).await?;
        }
        match expected {
            Some(node) if node != dialled.node() => {
                let reason = format!("the address belongs to node {}", dialled.node());
                Err(DialFailure::Untrusted(reason))
            }
            _ => Ok(dialled),
        }
    }

    fn entry(&self, address: SocketAddr, class: Class) -> Dial {
        let mut entries = self.entries.lock();
        let now = Instant::now();
        if let Some(entry) = entries.get_mut(&(address, class))
            && entry.is_usable()
        {
            entry.used = now;
            return entry.dial.clone();
        }
        entries
            .retain(|(_, class), entry| entry.is_usable() && now - entry.used < class.unused_max());
        if entries.len() >= self.connections_max
            && let Some((&oldest, _)) = entries.iter().min_by_key(|(_, entry)| entry.used)
        {
            entries.remove(&oldest);
        }
        let dial = self.dial(address, class);
        let entry = Entry {
            dial: dial.clone(),
            used: now,
        };
        entries.insert((address, class), entry);
        dial
    }

    fn dial(&self, address: SocketAddr, class: Class) -> Dial {
        let endpoint = self.endpoint.clone();
        let configs = self.configs.lock().clone();
        let (config, limiter) = match class {
            Class::Gossip => (configs.gossip, Some(Arc::clone(&self.gossip_dials))),
            Class::Bulk => (configs.bulk, None),
            Class::Consensus | Class::General | Class::Relay => (configs.usual, None),
        };
        let dial_timeout = self.dial_timeout;
        let (checks, ports) = (Arc::clone(&self.checks), Arc::clone(&self.ports));
        let task = self.runtime.spawn(async move {
            let mut permit = match &limiter {
                Some(limiter) => {
                    let too_many = || DialFailure::Unreachable("too many dials are pending".to_owned());
                    Some(limiter.permit().await.ok_or_else(too_many)?)
                }
                None => None,
            };
            let begin = Instant::now();
            let established = establish(&endpoint, config, address, &checks, permit.as_mut());
            tokio::select! {
                result = timeout(dial_timeout, established) => result.unwrap_or_else(|_| {
                    Err(DialFailure::Unreachable(format!("no answer within {dial_timeout:?}")))
                }),
                () = ports.refused(address, begin) => Err(DialFailure::Unreachable("connection refused".to_owned())),
            }
        });
        let result = task.map(|joined| {
            joined.unwrap_or_else(|_| Err(DialFailure::Unreachable("dialling stopped".to_owned())))
        });
        result.boxed().shared()
    }

    /// Removes the connection from the pool if it is silent. Pending calls keep using it, because the peer may only be
    /// paused.
    pub(super) fn suspect(&self, class: Class, dialled: &Dialled) {
        if dialled.is_silent() {
            self.evict(class, dialled);
        }
    }

    /// Makes the next caller dial again. Calls under way keep the connection.
    fn evict(&self, class: Class, dialled: &Dialled) {
        let key = (dialled.address, class);
        let mut entries = self.entries.lock();
        if let Some(current) = entries.get(&key).and_then(Entry::dialled)
            && current.connection.stable_id() == dialled.connection.stable_id()
        {
            entries.remove(&key);
        }
    }
}

/// Dials, checks the peer's certificate, and exchanges a hello to confirm that the peer accepted ours. The hello is
/// needed because a TLS 1.3 client finishes its handshake before the server verifies the client certificate.
async fn establish(
    endpoint: &Endpoint,
    config: ClientConfig,
    address: SocketAddr,
    checks: &CertificateChecks,
    permit: Option<&mut DialPermit<'_>>,
) -> Result<Arc<Dialled>, DialFailure> {
    can_dial(endpoint, address)?;
    let mut connecting = endpoint
        .connect_with(config, address, &NodeName::any_of(checks.cluster))
        .map_err(|error| DialFailure::Unreachable(error.to_string()))?;
    if let Some(permit) = permit {
        permit.first_response(connecting.handshake_data()).await;
    }
    let connection = connecting.await.map_err(|error| {
        checks.note_failed(address, &error);
        dial_errors::classify(&error)
    })?;
    let peer = checks
        .check(&connection)
        .map_err(|reason| DialFailure::Untrusted(reason.text))?;
    match frame::ask(&connection, Kind::Hello, Bytes::new()).await {
        Ok((Outcome::Done, _)) => Ok(Arc::new(Dialled {
            since: Instant::now(),
            progress: Mutex::new((connection.stats().udp_rx.datagrams, Instant::now())),
            calls: Mutex::default(),
            runtime: Handle::current(),
            traffic: checks.peer_stats.of(peer.name.node).open(&connection),
            connection,
            address,
            peer,
        })),
        Ok((outcome, _)) => Err(DialFailure::Unreachable(format!(
            "the peer answered the greeting with {outcome:?}"
        ))),
        Err(error) => Err(match connection.close_reason() {
            Some(closed) => dial_errors::classify(&closed),
            None => DialFailure::Unreachable(error.to_string()),
        }),
    }
}

/// Rejects addresses that quinn would accept but the underlying socket cannot send to.
fn can_dial(endpoint: &Endpoint, address: SocketAddr) -> Result<(), DialFailure> {
    let unreachable = |reason: &str| Err(DialFailure::Unreachable(reason.to_owned()));
    let own = endpoint.local_addr().map(canonical);
    match relayed::route(address) {
        Some(route) if route.relay.is_none() => {
            unreachable("it is a dial-out node whose relay is not known")
        }
        None if canonical(address).is_ipv6() && own.is_ok_and(|own| own.is_ipv4()) => {
            unreachable("it has an IPv6 address, and this node listens on an IPv4 one")
        }
        Some(_) | None => Ok(()),
    }
}
