//! Tests specific to the QUIC endpoint: limits, invalid frames and small MTUs.

mod addresses;
mod bulk;
mod fairness;
mod gossip;
mod join;
mod not_a_node;
mod restart;
mod rotation;
mod traffic;
mod trust;

use std::assert_matches;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use riftmesh_base::time::wall_clock;
use riftmesh_base::{BlobHash, Millis, Role};
use tokio::net::UdpSocket;
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::frame::Outcome;
use super::*;
use crate::authority::ClusterAuthority;
use crate::fixtures::{
    ANY_PORT, CLUSTER, DEADLINE, HOUR, ask, authority, bind, hello, issue, other_cluster,
    own_runtime, until,
};
use crate::identity::NodeName;
use crate::link::{JoinHandler, Peer, Refused};
use crate::relayed;

/// A handler that blocks calls until it is given permits, and sends datagrams to a channel.
struct BlockingHandler {
    /// Gains a permit for each call received.
    entered: Semaphore,
    permits: Semaphore,
    datagrams: mpsc::Sender<Bytes>,
}

impl BlockingHandler {
    fn new(permits: usize) -> (Arc<Self>, mpsc::Receiver<Bytes>) {
        let (datagrams, received) = mpsc::channel(16);
        let handler = Self {
            entered: Semaphore::new(0),
            permits: Semaphore::new(permits),
            datagrams,
        };
        (Arc::new(handler), received)
    }
}

impl Handler for BlockingHandler {
    fn call(&self, _: Peer, _: Lane, request: Bytes) -> BoxFuture<'_, Result<Bytes, Refused>> {
        Box::pin(async move {
            self.entered.add_permits(1);
            let _permit = self.permits.acquire().await.unwrap();
            Ok(match request.strip_prefix(b"five times ") {
                Some(body) => body.repeat(5).into(),
                None => request,
            })
        })
    }
    fn datagram(&self, _: Peer, payload: Bytes) {
        self.datagrams.try_send(payload).unwrap();
    }
    fn join_handler(&self) -> Option<&dyn JoinHandler> {
        Some(self)
    }
}

impl JoinHandler for BlockingHandler {
    fn handle_join(&self, _: SocketAddr, request: Bytes) -> BoxFuture<'_, Result<Bytes, Refused>> {
        self.entered.add_permits(1);
        Box::pin(std::future::ready(Ok(request)))
    }
}

/// A node that echoes calls and join requests at once.
struct Echo {
    link: Arc<QuicLink>,
    datagrams: mpsc::Receiver<Bytes>,
}

impl Echo {
    fn start(credential: &NodeCredential) -> Self {
        let (link, (handler, datagrams)) = (bind(credential), BlockingHandler::new(100));
        link.serve(handler);
        Self { link, datagrams }
    }

    /// Calls whichever node is at the address of `to`.
    async fn call(&self, to: &Self) -> Result<Bytes, CallError> {
        hello(&self.link, Target::any_node_at(to.link.local_address())).await
    }
}

fn target(link: &QuicLink) -> Target {
    at(link, link.local_address())
}

/// Returns a target that expects the node of `link` at `address`.
fn at(link: &QuicLink, address: SocketAddr) -> Target {
    let node = Some(link.node());
    Target { node, address }
}

fn behind(relay: SocketAddr, link: &QuicLink) -> Target {
    at(link, relayed::through(relay, link.node()).unwrap())
}

async fn socket() -> UdpSocket {
    UdpSocket::bind(ANY_PORT).await.unwrap()
}

struct Pair {
    authority: ClusterAuthority,
    alice: Arc<QuicLink>,
    bob: Arc<QuicLink>,
    handler: Arc<BlockingHandler>,
    datagrams: mpsc::Receiver<Bytes>,
}

impl Pair {
    fn new() -> Self {
        Self::with(|_| {})
    }

    fn with(adjust: impl FnOnce(&mut QuicSettings)) -> Self {
        let mut settings = QuicSettings::default();
        adjust(&mut settings);
        let authority = authority();
        let [alice, bob] = [1, 2].map(|node| {
            let credential = issue(&authority, node, Role::Voter);
            QuicLink::bind(ANY_PORT, &credential, settings.clone()).unwrap()
        });
        let (handler, datagrams) = BlockingHandler::new(0);
        bob.serve(handler.clone());
        Self {
            authority,
            alice,
            bob,
            handler,
            datagrams,
        }
    }

    fn link(&self, node: u64, handler: Arc<dyn Handler>) -> Arc<QuicLink> {
        self.link_at(ANY_PORT, node, handler)
    }

    fn link_at(&self, at: SocketAddr, node: u64, handler: Arc<dyn Handler>) -> Arc<QuicLink> {
        let credential = issue(&self.authority, node, Role::Voter);
        let link = QuicLink::bind(at, &credential, QuicSettings::default()).unwrap();
        link.serve(handler);
        link
    }

    fn target(&self) -> Target {
        target(&self.bob)
    }

    async fn dialled(&self) -> Arc<Dialled> {
        self.connection(Class::General).await
    }

    async fn connection(&self, class: Class) -> Arc<Dialled> {
        self.alice.pool.get(self.target(), class).await.unwrap()
    }

    async fn call(&self, request: Bytes, deadline: Duration) -> Result<Bytes, CallError> {
        let to = self.target();
        self.alice.call(to, Lane::Client, request, deadline).await
    }
}

/// A full lane refuses calls after the timeout, with an error that names it. Other lanes are unaffected.
#[tokio::test]
async fn full_lanes_refuse() {
    let pair = Pair::with(|settings| {
        settings.calls_per_lane_max = 2;
        settings.permit_timeout = Duration::from_millis(100);
    });
    let call = |lane| ask(&pair.alice, pair.target(), lane, "hello");
    let (first, second) = (call(Lane::Client), call(Lane::Client));
    let others = async {
        let entered = timeout(DEADLINE, pair.handler.entered.acquire_many(2)).await;
        entered.unwrap().unwrap().forget();
        let Err(CallError::Refused(reason)) = call(Lane::Client).await else {
            panic!("a third call was accepted");
        };
        assert!(
            reason.contains("overloaded") && reason.contains("client"),
            "{reason}"
        );
        pair.handler.permits.add_permits(3);
        call(Lane::Raft).await.unwrap();
    };
    let (first, second, ()) = tokio::join!(first, second, others);
    assert!(first.is_ok() && second.is_ok());
}

/// Invalid frames never get a successful response, and the connection stays usable.
#[tokio::test]
async fn junk_frames_are_dropped() {
    let pair = Pair::new();
    let dialled = pair.dialled().await;
    for junk in [
        &b""[..],
        b"\x09\0\0\0\0",
        b"\x02\xff\xff\xff\xff",
        b"\x04\0\0\0\x01x",
        b"\x02\0\0",
        // Multiplexed streams with a truncated chunk, an oversized chunk, an invalid lane, and a multi-chunk request.
        b"\x07\0\0\0\0\x02\0\0",
        b"\x07\0\0\0\0\x02\0\0\0\x01\0\x01\0\0",
        b"\x07\0\0\0\0\x04\0\0\0\x01\0\0\0\0",
        b"\x07\0\0\0\0\x82\0\0\0\x01\0\0\0\x01x",
    ] {
        let (mut send, mut recv) = dialled.connection.open_bi().await.unwrap();
        send.write_all(junk).await.unwrap();
        send.finish().unwrap();
        let reply = timeout(DEADLINE, recv.read_to_end(1_000)).await.unwrap();
        let reply = reply.unwrap_or_default();
        let is_refusal = reply.first().is_none_or(|outcome| *outcome != 0);
        assert!(is_refusal, "{junk:?} was answered with {reply:?}");
    }
    pair.handler.permits.add_permits(1);
    assert_eq!(hello(&pair.alice, pair.target()).await.unwrap(), "hello");
}

/// Multiplexed calls each get their own response, long or short. A cancelled call leaks no state, and a lost stream is
/// replaced.
#[tokio::test]
async fn calls_share_a_stream() {
    let pair = Pair::new();
    let body = |number: usize| Bytes::from(vec![number as u8; number * 97]);
    let call = |number| pair.call(body(number), DEADLINE);
    // Connect first, so that the next call need not dial within its short deadline.
    let first = pair.dialled().await.calls().await.unwrap();
    let given_up = pair.call("x".into(), Duration::from_millis(50));
    assert_matches!(given_up.await, Err(CallError::Unknown(_)));
    assert_eq!(first.waiting(), 0);
    pair.handler.permits.add_permits(100);
    // The last requests exceed the chunk size and use dedicated streams.
    let replies = futures::future::join_all((0..200).map(call)).await;
    for (number, reply) in replies.into_iter().enumerate() {
        assert_eq!(reply.unwrap(), body(number));
    }
    let doubled = |number| {
        let request = [&b"five times "[..], &body(number)[..]].concat();
        pair.call(request.into(), DEADLINE)
    };
    let replies = futures::future::join_all((0..150).map(doubled)).await;
    for (number, reply) in replies.into_iter().enumerate() {
        assert_eq!(reply.unwrap(), body(number).repeat(5));
    }
    let second = pair.dialled().await.calls().await.unwrap();
    assert!(Arc::ptr_eq(&first, &second), "one stream for all of them");

    pair.dialled().await.connection.close(CLOSED, b"");
    assert_eq!(call(3).await.unwrap(), body(3));
    assert!(first.is_lost());
}

/// A datagram sent as a stream is delivered, an empty one is ignored, and an oversized one is counted and dropped.
#[tokio::test]
async fn large_datagrams_take_a_stream() {
    let mut pair = Pair::new();
    let dialled = pair.dialled().await;
    dialled.connection.send_datagram(Bytes::new()).unwrap();
    send_as_stream(&dialled.connection, b"as a stream")
        .await
        .unwrap();
    let received = timeout(DEADLINE, pair.datagrams.recv()).await.unwrap();
    assert_eq!(received.unwrap(), "as a stream");
    send_as_stream(&dialled.connection, &[0; DATAGRAM_BYTES_MAX + 1])
        .await
        .unwrap();
    until("it is counted", || pair.bob.oversize().dropped > 0).await;
    assert!(pair.datagrams.try_recv().is_err(), "it was passed on");
}

/// Simulates a NAT for `client`. It uses the first socket of `outside`, and the second after a restart. Responses to
/// the first are then lost.
async fn translate(
    client: SocketAddr,
    inside: &UdpSocket,
    outside: [&UdpSocket; 2],
    server: SocketAddr,
    restarted: &AtomicBool,
) {
    let (mut request, mut answer) = (vec![0; 1 << 16], vec![0; 1 << 16]);
    loop {
        let way = outside[usize::from(restarted.load(Ordering::SeqCst))];
        tokio::select! {
            came = inside.recv_from(&mut request) => {
                let (length, from) = came.unwrap();
                // Ignore closed-port probes, which come from a separate socket.
                if from != client {
                    continue;
                }
                let way = outside[usize::from(restarted.load(Ordering::SeqCst))];
                way.send_to(&request[..length], server).await.unwrap();
            }
            came = way.recv_from(&mut answer) => {
                let (length, _) = came.unwrap();
                inside.send_to(&answer[..length], client).await.unwrap();
            }
        }
    }
}

/// A connection survives NAT rebinding without a redial, and is still attributed to the same node.
#[tokio::test]
async fn connections_survive_another_address() {
    let pair = Pair::new();
    pair.handler.permits.add_permits(2);
    let (inside, first, second) = (socket().await, socket().await, socket().await);
    let through = at(&pair.bob, inside.local_addr().unwrap());
    let restarted = AtomicBool::new(false);
    let calling = async {
        for is_restarted in [false, true] {
            restarted.store(is_restarted, Ordering::SeqCst);
            assert_eq!(hello(&pair.alice, through).await.unwrap(), "hello");
        }
    };
    let (client, server) = (pair.alice.local_address(), pair.bob.local_address());
    tokio::select! {
        () = translate(client, &inside, [&first, &second], server, &restarted) => {}
        () = calling => {}
    }
    assert_eq!(pair.bob.endpoint.open_connections(), 1, "it dialled again");
    let answered = pair.bob.traffic(pair.alice.node()).unwrap().calls_answered;
    assert_eq!(answered, 2, "both are the same node's");
}

/// Concurrent first calls share a connection, Raft gets its own, and a full pool evicts the least recently used one.
#[tokio::test]
async fn connections_are_shared_and_bounded() {
    let pair = Pair::with(|settings| settings.connections_dialled_max = 2);
    pair.handler.permits.add_permits(100);
    let call = |lane| ask(&pair.alice, pair.target(), lane, "hello");
    let calls = (0..50).map(|_| call(Lane::Client));
    let replies = futures::future::join_all(calls).await;
    assert!(replies.iter().all(Result::is_ok));
    let general = pair.dialled().await;
    assert_eq!(pair.alice.endpoint.open_connections(), 1);
    call(Lane::Raft).await.unwrap();
    assert_eq!(pair.alice.endpoint.open_connections(), 2);
    let bulk = pair.connection(Class::Bulk).await;
    let again = pair.dialled().await;
    assert_ne!(again.connection.stable_id(), general.connection.stable_id());
    drop((bulk, general, again));
    let open = || pair.alice.endpoint.open_connections();
    until("one is evicted", || open() <= 2).await;
}

#[tokio::test]
async fn gossip_connections_send_fewer_keep_alives() {
    let pair = Pair::with(|settings| settings.keep_alive = Duration::from_millis(20));
    let gossip = pair.connection(Class::Gossip).await;
    let calls = pair.dialled().await;
    let sent = |dialled: &Dialled| dialled.connection.stats().frame_tx.ping;
    let (gossip_before, calls_before) = (sent(&gossip), sent(&calls));
    until("20 pings", || sent(&calls) >= calls_before + 20).await;
    // Allow for a few pings that are not keep-alives.
    assert!(sent(&gossip) < gossip_before + 10);
}

/// A client without a certificate cannot make a call with any combination of ALPN protocol and connection id prefix.
#[tokio::test]
async fn clients_without_a_certificate_cannot_call() {
    let pair = Pair::new();
    let mut roots = rustls::RootCertStore::empty();
    roots
        .add(pair.authority.certificate().to_vec().into())
        .unwrap();
    let stranger = Endpoint::client(ANY_PORT).unwrap();
    let name = NodeName::any_with_role(Role::Voter, pair.bob.cluster);
    let dial = async |protocol: &[u8], marked: bool| {
        let provider = crate::crypto_provider();
        let mut tls = rustls::ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_root_certificates(roots.clone())
            .with_no_client_auth();
        tls.alpn_protocols = vec![protocol.to_vec()];
        let crypto = quinn::crypto::rustls::QuicClientConfig::try_from(tls).unwrap();
        let mut config = quinn::ClientConfig::new(Arc::new(crypto));
        if marked {
            config.initial_dst_cid_provider(Arc::new(|| settings::JOINING.id()));
        }
        let address = pair.bob.local_address();
        let connection = stranger
            .connect_with(config, address, &name)
            .unwrap()
            .await?;
        // The client's handshake completes before the server notices the missing certificate.
        let (mut send, mut recv) = connection.open_bi().await?;
        frame::write(&mut send, Kind::Call(Lane::Client).byte(), "x".into())
            .await
            .ok();
        recv.read_to_end(100).await.ok();
        Err::<(), _>(connection.closed().await)
    };
    for (protocol, marked) in [
        (&b"riftmesh/4"[..], false),
        (b"riftmesh-join/1", false),
        (b"riftmesh/4", true),
        (b"riftmesh-join/1", true),
    ] {
        let ended = timeout(DEADLINE, dial(protocol, marked)).await;
        ended.expect("the connection stayed open").unwrap_err();
    }
    assert_eq!(
        pair.handler.entered.available_permits(),
        0,
        "a call came in"
    );
    let refusals = pair.bob.refusals();
    assert_eq!(refusals["no-certificate"], 1);
    assert_eq!(
        refusals["other-protocol"], 2,
        "including on the join endpoint"
    );
}

/// Proxies packets between a client and `server` until `stop` fires. Returns the client's packets.
async fn record(tap: &UdpSocket, server: SocketAddr, stop: oneshot::Receiver<()>) -> Vec<Vec<u8>> {
    let (mut client, mut packets) = (None, Vec::new());
    let passing = async {
        let mut buffer = vec![0; 1 << 16];
        loop {
            let (length, from) = tap.recv_from(&mut buffer).await.unwrap();
            let packet = &buffer[..length];
            if from == server {
                tap.send_to(packet, client.unwrap()).await.unwrap();
            } else {
                client = Some(from);
                packets.push(packet.to_vec());
                tap.send_to(packet, server).await.unwrap();
            }
        }
    };
    tokio::select! {
        () = passing => {}
        _ = stop => {}
    }
    packets
}

#[tokio::test]
async fn replayed_packets_are_ignored() {
    let pair = Pair::new();
    pair.handler.permits.add_permits(10);
    let server = pair.bob.local_address();
    let tap = socket().await;
    let through_tap = at(&pair.bob, tap.local_addr().unwrap());
    let (stop, stopped) = oneshot::channel();
    let calling = async {
        let call = hello(&pair.alice, through_tap);
        call.await.unwrap();
        stop.send(()).unwrap();
    };
    let (packets, ()) = tokio::join!(record(&tap, server, stopped), calling);
    assert!(packets.len() > 2, "{} packets", packets.len());
    let other = socket().await;
    for socket in [&tap, &other] {
        for packet in &packets {
            socket.send_to(packet, server).await.unwrap();
        }
    }
    // These calls use a separate connection and arrive after the replayed packets.
    for _ in 0..2 {
        assert_eq!(hello(&pair.alice, pair.target()).await.unwrap(), "hello");
    }
    assert_eq!(pair.handler.entered.available_permits(), 3);
}

/// A relay drops packets over a sender's rate limit and counts malformed ones, without affecting other nodes.
#[tokio::test]
async fn relays_enforce_their_rate_limit() {
    let pair = Pair::with(|settings| settings.relay_bytes_per_second = 64 << 10);
    let bind = |node| bind(&issue(&pair.authority, node, Role::Worker));
    let (hidden, greedy) = (bind(3), bind(4));
    hidden.serve(pair.handler.clone());
    pair.handler.permits.add_permits(10);
    let relay = pair.bob.local_address();
    let _attachment = hidden.attach(relay, DEADLINE).await.unwrap();
    let to_hidden = behind(relay, &hidden);
    let _tunnel = greedy.attach(relay, DEADLINE).await.unwrap();
    let to_relay = Target::any_node_at(relay);
    let tunnel = greedy.pool.get(to_relay, Class::Relay).await.unwrap();
    let mut flood = hidden.node().0.to_be_bytes().to_vec();
    flood.resize(1_000, 0);
    let server = &pair.bob.relay_server;
    let limited = async {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        // Keep sending, because any datagram may be lost.
        while count(&server.over_budget) < 1_000 || count(&server.malformed) == 0 {
            for packet in [flood.clone(), b"junk".to_vec()] {
                let sent = tunnel.connection.send_datagram_wait(packet.into());
                sent.await.unwrap();
            }
        }
    };
    timeout(DEADLINE, limited)
        .await
        .expect("the flood is limited, and the junk counted");
    assert_eq!(server.tunnels.lock().len(), 2);
    let answer = ask(&pair.alice, to_hidden, Lane::Mesh, "hello").await;
    assert_eq!(answer.unwrap(), "hello");
}

#[tokio::test]
async fn attaching_to_a_full_or_invalid_relay_fails() {
    let pair = Pair::with(|settings| settings.relay_attached_max = 0);
    let error = pair.alice.attach(pair.bob.local_address(), DEADLINE).await;
    let error = error.unwrap_err().to_string();
    assert!(error.contains("choose another"), "{error}");
    for (address, why) in [
        ("[::1]:7700".parse().unwrap(), "IPv4"),
        (pair.alice.local_address(), "itself"),
    ] {
        let error = pair.alice.attach(address, DEADLINE).await.unwrap_err();
        assert!(error.to_string().contains(why), "{error}");
    }
}
