//! The conformance suite for [`Link`], run on the in-memory network and on QUIC over loopback.

mod addresses;
mod blobs;

use std::assert_matches;
use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use riftmesh_base::limits::{DATAGRAM_BYTES_MAX, MESSAGE_BYTES_MAX};
use riftmesh_base::time::wall_clock;
use riftmesh_base::{BlobHash, NodeId, Role, Seed};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use self::addresses::{
    closed_ports_count_only_at_verified_addresses, the_address_that_answers_is_found,
};
use self::blobs::{blobs_are_verified, broken_downloads_go_on_where_they_broke};
use crate::BlobFetch;
use crate::fixtures::{ANY_PORT, DEADLINE, ask, authority, hello, issue, own_runtime};
use crate::{
    BoxFuture, CallError, ClusterAuthority, Handler, Lane, Link, MemoryNetwork, NodeCredential,
    Peer, QuicLink, QuicSettings, Refused, SharedLink, Target, relayed,
};

const ALICE: NodeId = NodeId(0xa);
const BOB: NodeId = NodeId(0xb);
const CAROL: NodeId = NodeId(0xc);
const DAVE: NodeId = NodeId(0xd);

/// Starts and kills nodes on one kind of network.
trait Rig {
    fn start(&self, node: NodeId, address: Option<SocketAddr>, handler: Script) -> SharedLink;
    /// Stops a node without closing its connections, like `kill -9`.
    async fn kill(&self, node: NodeId);
    /// Blocks incoming connections to a node, if the network supports that.
    fn hide(&self, _node: NodeId) {}
    /// Returns the address of a closed port on a running machine.
    fn closed_port(&self) -> SocketAddr;
    /// Returns an address that silently drops packets, like a firewall.
    fn silent(&self) -> SocketAddr;
}

impl Rig for MemoryNetwork {
    fn start(&self, node: NodeId, address: Option<SocketAddr>, handler: Script) -> SharedLink {
        let address = address.unwrap_or_else(|| ([10, 0, 0, node.0 as u8], 7000).into());
        let link = self.link(node, address);
        link.serve(Arc::new(handler));
        link
    }

    async fn kill(&self, node: NodeId) {
        self.stop(node);
    }

    fn hide(&self, node: NodeId) {
        MemoryNetwork::hide(self, node);
    }

    fn closed_port(&self) -> SocketAddr {
        ([10, 0, 0, 99], 7000).into()
    }

    fn silent(&self) -> SocketAddr {
        let node = NodeId(98);
        let address = ([10, 0, 0, 98], 7000).into();
        self.link(node, address);
        self.hide(node);
        address
    }
}

/// Runs each node on its own runtime. Shutting the runtime down kills the node.
struct QuicRig {
    authority: ClusterAuthority,
    /// Each node's credential as PEM, reused when the node restarts.
    credentials: Mutex<BTreeMap<NodeId, String>>,
    runtimes: Mutex<BTreeMap<NodeId, (Runtime, SocketAddr)>>,
    /// A socket that is never read.
    silent: UdpSocket,
}

impl QuicRig {
    fn new() -> Self {
        Self {
            authority: authority(),
            credentials: Mutex::default(),
            runtimes: Mutex::default(),
            silent: UdpSocket::bind(ANY_PORT).unwrap(),
        }
    }

    fn credential(&self, node: NodeId) -> NodeCredential {
        let now = wall_clock();
        let mut credentials = self.credentials.lock().unwrap();
        let issued = || issue(&self.authority, node.0, Role::Voter).to_pem();
        let pem = credentials.entry(node).or_insert_with(issued);
        NodeCredential::from_pem(pem, now).unwrap()
    }
}

impl Rig for QuicRig {
    fn start(&self, node: NodeId, address: Option<SocketAddr>, handler: Script) -> SharedLink {
        let runtime = own_runtime();
        let _inside = runtime.enter();
        let address = address.unwrap_or(ANY_PORT);
        let link =
            QuicLink::bind(address, &self.credential(node), QuicSettings::default()).unwrap();
        link.serve(Arc::new(handler));
        let entry = (runtime, link.local_address());
        self.runtimes.lock().unwrap().insert(node, entry);
        link
    }

    async fn kill(&self, node: NodeId) {
        let (runtime, address) = self.runtimes.lock().unwrap().remove(&node).unwrap();
        runtime.shutdown_background();
        let free = async {
            while UdpSocket::bind(address).is_err() {
                tokio::task::yield_now().await;
            }
        };
        timeout(DEADLINE, free)
            .await
            .expect("the socket closes with the runtime");
    }

    fn closed_port(&self) -> SocketAddr {
        // Bind to find a free port, then close it.
        let socket = UdpSocket::bind(ANY_PORT).unwrap();
        socket.local_addr().unwrap()
    }

    fn silent(&self) -> SocketAddr {
        self.silent.local_addr().unwrap()
    }
}

impl Drop for QuicRig {
    fn drop(&mut self) {
        for (_, (runtime, _)) in std::mem::take(&mut *self.runtimes.lock().unwrap()) {
            runtime.shutdown_background();
        }
    }
}

/// A handler whose behaviour is selected by the request's text.
#[derive(Clone, Default)]
struct Script {
    datagrams: Option<mpsc::Sender<(Peer, Bytes)>>,
    blobs: BTreeMap<BlobHash, PathBuf>,
}

impl Handler for Script {
    fn call(
        &self,
        from: Peer,
        lane: Lane,
        request: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, Refused>> {
        Box::pin(async move {
            match &request[..] {
                b"refuse" => Err(Refused("not today".to_owned())),
                b"sleep" => std::future::pending().await,
                b"panic" => panic!("a handler's bug"),
                b"huge" => Ok(vec![0; MESSAGE_BYTES_MAX + 1].into()),
                b"largest" => Ok(vec![1; MESSAGE_BYTES_MAX].into()),
                other => Ok(format!("{} {lane} {}", from.node, other.len()).into()),
            }
        })
    }

    fn datagram(&self, from: Peer, payload: Bytes) {
        if let Some(sender) = &self.datagrams {
            sender.try_send((from, payload)).unwrap();
        }
    }

    fn blob(&self, _from: Peer, hash: BlobHash) -> Option<PathBuf> {
        self.blobs.get(&hash).cloned()
    }
}

fn target(node: NodeId, address: SocketAddr) -> Target {
    let node = Some(node);
    Target { node, address }
}

fn at(node: NodeId, link: &SharedLink) -> Target {
    target(node, link.local_address())
}

#[track_caller]
fn assert_within(started: Instant, limit: Duration) {
    assert!(started.elapsed() < limit, "{:?}", started.elapsed());
}

fn start<const N: usize>(rig: &impl Rig, nodes: [NodeId; N]) -> [SharedLink; N] {
    nodes.map(|node| rig.start(node, None, Script::default()))
}

fn pair(rig: &impl Rig, bob: Script) -> (SharedLink, Target) {
    let alice = rig.start(ALICE, None, Script::default());
    let target = at(BOB, &rig.start(BOB, None, bob));
    (alice, target)
}

/// Each lane delivers the request with the caller's id and returns the response. Messages at the size limit work.
async fn calls_are_answered(rig: &impl Rig) {
    let (alice, bob) = pair(rig, Script::default());
    for lane in [Lane::Raft, Lane::Client, Lane::Mesh] {
        let reply = ask(&alice, bob, lane, "hello").await.unwrap();
        assert_eq!(reply, format!("{ALICE} {lane} 5"));
    }
    let largest = Bytes::from(vec![0; MESSAGE_BYTES_MAX]);
    let reply = alice.call(bob, Lane::Client, largest, DEADLINE).await;
    assert!(reply.unwrap().ends_with(b"8388608"));
    let reply = ask(&alice, bob, Lane::Client, "largest").await;
    assert_eq!(reply.unwrap().len(), MESSAGE_BYTES_MAX);
}

async fn deadlines_hold(rig: &impl Rig) {
    let (alice, bob) = pair(rig, Script::default());
    let started = Instant::now();
    let deadline = Duration::from_millis(300);
    let error = alice
        .call(bob, Lane::Client, "sleep".into(), deadline)
        .await;
    assert_matches!(error, Err(CallError::Unknown(_)));
    assert!((deadline..2 * deadline).contains(&started.elapsed()));
    ask(&alice, bob, Lane::Client, "next").await.unwrap();
}

async fn size_limits_are_enforced(rig: &impl Rig) {
    let (alice, bob) = pair(rig, Script::default());
    let huge = Bytes::from(vec![0; MESSAGE_BYTES_MAX + 1]);
    let exceeded = |error| match error {
        Some(CallError::TooLarge { what, max, .. }) => (what, max as usize),
        other => panic!("{other:?}"),
    };
    let error = alice.call(bob, Lane::Mesh, huge.clone(), DEADLINE).await;
    assert_eq!(exceeded(error.err()), ("request", MESSAGE_BYTES_MAX));
    let error = ask(&alice, bob, Lane::Mesh, "huge").await;
    assert_eq!(exceeded(error.err()), ("reply", MESSAGE_BYTES_MAX));
    let long = huge.slice(..DATAGRAM_BYTES_MAX + 1);
    let error = alice.datagram(bob, long).await;
    assert_eq!(exceeded(error.err()), ("datagram", DATAGRAM_BYTES_MAX));
}

async fn refusals_and_panics_give_different_errors(rig: &impl Rig) {
    let (alice, bob) = pair(rig, Script::default());
    let error = ask(&alice, bob, Lane::Client, "refuse").await;
    assert_eq!(error, Err(CallError::Refused("not today".to_owned())));
    let error = ask(&alice, bob, Lane::Client, "panic").await;
    assert_matches!(error, Err(CallError::Unknown(_)));
}

/// A call to a closed port fails before its deadline. The port is no evidence about a node that was never seen there.
async fn closed_ports_fail_fast(rig: &impl Rig) {
    let (alice, _) = pair(rig, Script::default());
    let nobody = target(BOB, rig.closed_port());
    let started = Instant::now();
    let error = ask(&alice, nobody, Lane::Raft, "hello").await;
    assert_matches!(error, Err(CallError::Unreachable { .. }));
    assert!(started.elapsed() < Duration::from_millis(500));
    assert!(!alice.port_refused(nobody, DEADLINE).await);
}

/// A call for one node is not delivered to another node at that address.
async fn the_wrong_node_is_noticed(rig: &impl Rig) {
    let (alice, bob) = pair(rig, Script::default());
    let error = hello(&alice, target(CAROL, bob.address)).await;
    assert_matches!(error, Err(CallError::Untrusted { .. }));
}

async fn addresses_are_identified(rig: &impl Rig) {
    let (alice, bob) = pair(rig, Script::default());
    let anyone = Target::any_node_at(bob.address);
    assert_eq!(alice.identify(anyone, DEADLINE).await, Ok(BOB));
    ask(&alice, anyone, Lane::Mesh, "hello").await.unwrap();
}

async fn datagrams_arrive(rig: &impl Rig) {
    let (sender, mut datagrams) = mpsc::channel(16);
    let script = Script {
        datagrams: Some(sender),
        blobs: BTreeMap::new(),
    };
    let (alice, bob) = pair(rig, script);
    for size in [1, DATAGRAM_BYTES_MAX] {
        let payload = Bytes::from(vec![7; size]);
        alice.datagram(bob, payload.clone()).await.unwrap();
        let (from, received) = timeout(DEADLINE, datagrams.recv()).await.unwrap().unwrap();
        assert_eq!((from.node, received), (ALICE, payload));
    }
}

async fn many_calls_run_at_once(rig: &impl Rig) {
    let (alice, bob) = pair(rig, Script::default());
    let calls = (0..1_000).map(|size| {
        let alice = alice.clone();
        async move {
            let request = Bytes::from(vec![0; size]);
            let reply = alice.call(bob, Lane::Client, request, 4 * DEADLINE).await;
            assert_eq!(reply.unwrap(), format!("{ALICE} client {size}"));
        }
    });
    futures::future::join_all(calls).await;
}

async fn closing_is_final(rig: &impl Rig) {
    let [alice, bob] = start(rig, [ALICE, BOB]);
    let to_bob = at(BOB, &bob);
    hello(&alice, to_bob).await.unwrap();
    bob.close().await;
    let started = Instant::now();
    let short = Duration::from_secs(2);
    alice
        .call(to_bob, Lane::Client, "hello".into(), short)
        .await
        .unwrap_err();
    let error = hello(&bob, at(ALICE, &alice)).await;
    assert_matches!(error, Err(CallError::Unreachable { .. }));
    assert!(started.elapsed() <= short + short / 10);
}

/// Pending and new calls to a killed peer fail within a second, well before their deadline.
async fn a_killed_peer_is_noticed(rig: &impl Rig) {
    let (alice, bob) = pair(rig, Script::default());
    let caller = alice.clone();
    let waiting = tokio::spawn(async move {
        let call = caller.call(bob, Lane::Client, "sleep".into(), 4 * DEADLINE);
        call.await
    });
    hello(&alice, bob).await.unwrap();
    rig.kill(BOB).await;
    let started = Instant::now();
    let error = waiting.await.unwrap();
    let is_unknown = matches!(error, Err(CallError::Unknown(_) | CallError::Lost(_)));
    assert!(is_unknown, "{error:?}");
    hello(&alice, bob).await.unwrap_err();
    assert_within(started, Duration::from_secs(1));
}

/// A peer that restarts at the same address is reachable within a second, despite stale connections.
async fn a_restarted_peer_is_reached_again(rig: &impl Rig) {
    let (alice, bob) = pair(rig, Script::default());
    for lane in [Lane::Client, Lane::Raft] {
        ask(&alice, bob, lane, "hello").await.unwrap();
    }
    rig.kill(BOB).await;
    rig.start(BOB, Some(bob.address), Script::default());
    let started = Instant::now();
    for lane in [Lane::Client, Lane::Raft] {
        while let Err(error) = ask(&alice, bob, lane, "hello").await {
            assert!(started.elapsed() < Duration::from_secs(1), "{error}");
        }
    }
    assert_within(started, Duration::from_secs(1));
}

/// The first `call_repeatable` after a peer's restart succeeds despite a stale connection. This matters because a lost
/// vote request can cost an election.
async fn repeatable_calls_survive_a_peer_restart(rig: &impl Rig) {
    let (alice, bob) = pair(rig, Script::default());
    let requests = [Bytes::from("hello"), vec![7; 100_000].into()];
    for request in requests {
        for lane in [Lane::Raft, Lane::Mesh] {
            let call = || alice.call_repeatable(bob, lane, request.clone(), DEADLINE);
            call().await.unwrap();
            rig.kill(BOB).await;
            rig.start(BOB, Some(bob.address), Script::default());
            call().await.unwrap();
        }
    }
}

fn behind(relay: &SharedLink, node: NodeId) -> Target {
    target(node, relayed::through(relay.local_address(), node).unwrap())
}

/// Creates a blob in `folder`. Returns its bytes and hash, a handler that serves it, and the receiver of that handler's
/// datagrams.
fn blob_server(folder: &Path) -> (Vec<u8>, BlobHash, Script, mpsc::Receiver<(Peer, Bytes)>) {
    let bytes = vec![42; 1 << 20];
    let (hash, file) = (BlobHash::of(&bytes), folder.join("source"));
    std::fs::write(&file, &bytes).unwrap();
    let (sender, datagrams) = mpsc::channel(16);
    let script = Script {
        datagrams: Some(sender),
        blobs: [(hash, file)].into(),
    };
    (bytes, hash, script, datagrams)
}

/// Peers and the relay itself reach a dial-out node with calls, datagrams and blob fetches. Its own calls go directly.
async fn dial_out_nodes_are_reached_through_a_relay(rig: &impl Rig) {
    let folder = tempfile::tempdir().unwrap();
    let (bytes, hash, script, mut datagrams) = blob_server(folder.path());
    let alice = rig.start(ALICE, None, Script::default());
    let bob = rig.start(BOB, None, script);
    let carol = rig.start(CAROL, None, Script::default());
    rig.hide(BOB);
    let attachment = bob.attach(carol.local_address(), DEADLINE).await.unwrap();
    assert_eq!(attachment.relay(), at(CAROL, &carol));
    let to_bob = behind(&carol, BOB);
    for (from, name) in [(&alice, ALICE), (&carol, CAROL)] {
        for lane in [Lane::Raft, Lane::Client, Lane::Mesh] {
            let reply = ask(from, to_bob, lane, "hello").await;
            assert_eq!(reply.unwrap(), format!("{name} {lane} 5"));
        }
        let payload = Bytes::from(vec![7; DATAGRAM_BYTES_MAX]);
        from.datagram(to_bob, payload.clone()).await.unwrap();
        let (sender, received) = timeout(DEADLINE, datagrams.recv()).await.unwrap().unwrap();
        assert_eq!((sender.node, received), (name, payload));
        let into = folder.path().join(name.to_string());
        let fetched = from
            .fetch(to_bob, BlobFetch::new(hash, &into, 4 * DEADLINE))
            .await;
        assert_eq!(fetched, Ok(bytes.len() as u64));
        assert_eq!(from.identify(to_bob, DEADLINE).await, Ok(BOB));
    }
    let within = Duration::from_millis(300);
    assert!(!alice.port_refused(to_bob, within).await);
    let reply = hello(&bob, at(ALICE, &alice));
    assert_eq!(reply.await.unwrap(), format!("{BOB} client 5"));
}

async fn dial_out_nodes_reach_each_other(rig: &impl Rig) {
    let [alice, bob, carol, dave] = start(rig, [ALICE, BOB, CAROL, DAVE]);
    rig.hide(ALICE);
    rig.hide(BOB);
    let _alices = alice.attach(carol.local_address(), DEADLINE).await.unwrap();
    let _bobs = bob.attach(dave.local_address(), DEADLINE).await.unwrap();
    for (from, name, to) in [
        (&alice, ALICE, behind(&dave, BOB)),
        (&bob, BOB, behind(&carol, ALICE)),
    ] {
        let reply = hello(from, to).await;
        assert_eq!(reply.unwrap(), format!("{name} client 5"));
    }
}

/// A call fails if the relay delivers it to the wrong node, or if the node is not attached.
async fn a_relay_cannot_substitute_another_node(rig: &impl Rig) {
    let [alice, carol, dave] = start(rig, [ALICE, CAROL, DAVE]);
    let _attachment = dave.attach(carol.local_address(), DEADLINE).await.unwrap();
    let wrong = target(BOB, behind(&carol, DAVE).address);
    assert_matches!(hello(&alice, wrong).await, Err(CallError::Untrusted { .. }));
    let short = Duration::from_secs(2);
    for nobody in [behind(&carol, BOB), behind(&alice, BOB)] {
        let error = alice.call(nobody, Lane::Client, "hello".into(), short);
        let error = error.await.unwrap_err();
        assert!(!matches!(error, CallError::Untrusted { .. }), "{error}");
    }
    let error = hello(&alice, target(BOB, relayed::nowhere(BOB))).await;
    assert_matches!(error, Err(CallError::Unreachable { .. }));
}

async fn a_lost_relay_is_replaced(rig: &impl Rig) {
    let [alice, bob, carol, dave] = start(rig, [ALICE, BOB, CAROL, DAVE]);
    rig.hide(BOB);
    let (relay, to_bob) = (carol.local_address(), behind(&carol, BOB));
    drop(carol);
    let attachment = bob.attach(relay, DEADLINE).await.unwrap();
    let reply = hello(&alice, to_bob);
    reply.await.unwrap();
    rig.kill(CAROL).await;
    let noticed = timeout(2 * DEADLINE, attachment.lost()).await;
    noticed.expect("the relay's end is noticed");
    let again = bob.attach(relay, DEADLINE).await;
    assert!(again.is_err(), "{again:?}");
    let _attachment = bob.attach(dave.local_address(), DEADLINE).await.unwrap();
    let reply = hello(&alice, behind(&dave, BOB));
    assert_eq!(reply.await.unwrap(), format!("{ALICE} client 5"));
}

/// Runs every case on both networks.
macro_rules! conformance {
    ($($case:ident),* $(,)?) => {
        mod memory {
            $(#[tokio::test]
            async fn $case() {
                super::$case(&super::MemoryNetwork::new(super::Seed(1))).await;
            })*
        }
        mod quic {
            $(#[tokio::test]
            async fn $case() {
                super::$case(&super::QuicRig::new()).await;
            })*
        }
    };
}

conformance!(
    calls_are_answered,
    deadlines_hold,
    size_limits_are_enforced,
    refusals_and_panics_give_different_errors,
    closed_ports_fail_fast,
    closed_ports_count_only_at_verified_addresses,
    the_wrong_node_is_noticed,
    addresses_are_identified,
    datagrams_arrive,
    blobs_are_verified,
    broken_downloads_go_on_where_they_broke,
    many_calls_run_at_once,
    closing_is_final,
    a_killed_peer_is_noticed,
    a_restarted_peer_is_reached_again,
    repeatable_calls_survive_a_peer_restart,
    dial_out_nodes_are_reached_through_a_relay,
    dial_out_nodes_reach_each_other,
    a_relay_cannot_substitute_another_node,
    a_lost_relay_is_replaced,
    the_address_that_answers_is_found,
);
