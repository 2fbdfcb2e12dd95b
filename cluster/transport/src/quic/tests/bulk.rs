//! Tests that bulk transfers on a saturated path do not block small messages.

use std::sync::atomic::AtomicUsize;

use tempfile::TempDir;

use super::*;
use crate::BlobFetch;

/// The path's bandwidth in each direction. `ROUTER_BYTES` is the size of its queue.
const PATH_BYTES_PER_SECOND: usize = 600_000;
const ROUTER_BYTES: usize = 40_000;
/// Large enough to take a few seconds on the slow path.
const BLOB_BYTES: usize = 2 << 20;
/// The size of a large mesh's view.
const VIEW_BYTES: usize = 4 << 20;
/// The number of sequential calls that must complete during the transfer. If they were blocked, only one or two would.
const CALLS: usize = 12;

/// Simulates one direction of a slow path. Packets from `from` enter at `inlet` and leave from `outlet` for `to`. They
/// are dropped if the queue is full.
async fn one_way(from: SocketAddr, inlet: &UdpSocket, outlet: &UdpSocket, to: SocketAddr) {
    let (sender, mut queue) = mpsc::channel::<Vec<u8>>(1_024);
    let waiting = AtomicUsize::new(0);
    let reading = async {
        let mut buffer = vec![0; 1 << 16];
        loop {
            let (length, who) = inlet.recv_from(&mut buffer).await.unwrap();
            let fits = waiting.load(Ordering::SeqCst) + length <= ROUTER_BYTES;
            if who == from && fits && sender.try_send(buffer[..length].to_vec()).is_ok() {
                waiting.fetch_add(length, Ordering::SeqCst);
            }
        }
    };
    let writing = async {
        let mut free = Instant::now();
        while let Some(packet) = queue.recv().await {
            let takes = packet.len() as f64 / PATH_BYTES_PER_SECOND as f64;
            free = free.max(Instant::now()) + Duration::from_secs_f64(takes);
            tokio::time::sleep_until(free).await;
            outlet.send_to(&packet, to).await.unwrap();
            waiting.fetch_sub(packet.len(), Ordering::SeqCst);
        }
    };
    tokio::join!(reading, writing);
}

/// Serves one blob, answers calls, and counts datagrams.
struct BlobServer {
    hash: BlobHash,
    folder: TempDir,
    datagrams: AtomicUsize,
}

impl BlobServer {
    fn new() -> Arc<Self> {
        let (bytes, folder) = (vec![42; BLOB_BYTES], tempfile::tempdir().unwrap());
        std::fs::write(folder.path().join("source"), &bytes).unwrap();
        Arc::new(Self {
            hash: BlobHash::of(&bytes),
            folder,
            datagrams: AtomicUsize::new(0),
        })
    }
}

impl Handler for BlobServer {
    fn call(&self, _: Peer, _: Lane, request: Bytes) -> BoxFuture<'_, Result<Bytes, Refused>> {
        let answer = match &request[..] {
            b"view" => vec![0; VIEW_BYTES].into(),
            _ => request,
        };
        Box::pin(std::future::ready(Ok(answer)))
    }
    fn datagram(&self, _: Peer, _: Bytes) {
        self.datagrams.fetch_add(1, Ordering::SeqCst);
    }
    fn blob(&self, _: Peer, _: BlobHash) -> Option<PathBuf> {
        Some(self.folder.path().join("source"))
    }
}

/// Asserts that calls on all lanes and gossip get through while `reader` fetches the blob.
async fn assert_small_messages_pass(reader: &QuicLink, to: Target, blob_server: &BlobServer) {
    let into = blob_server.folder.path().join("blob");
    let fetching = reader.fetch(to, BlobFetch::new(blob_server.hash, &into, 12 * DEADLINE));
    let answered = AtomicUsize::new(0);
    let calling = async {
        for lane in [Lane::Client, Lane::Mesh, Lane::Raft].into_iter().cycle() {
            let call = reader.call(to, lane, "x".into(), 12 * DEADLINE);
            assert_eq!(call.await.unwrap(), "x");
            answered.fetch_add(1, Ordering::SeqCst);
            reader.datagram(to, "gossip".into()).await.unwrap();
        }
    };
    tokio::select! {
        fetched = fetching => assert_eq!(fetched, Ok(BLOB_BYTES as u64)),
        () = calling => {}
    }
    let answered = answered.into_inner();
    let heard = blob_server.datagrams.load(Ordering::SeqCst);
    eprintln!("{answered} calls were answered, {heard} datagrams arrived");
    assert!(answered >= CALLS, "{answered} calls were answered");
    assert!(heard >= CALLS, "{heard} datagrams arrived");
}

/// Simulates both directions of a slow path. `client` reaches `server` at the address of `inside`.
async fn slow_path(
    client: SocketAddr,
    inside: &UdpSocket,
    outside: &UdpSocket,
    server: SocketAddr,
) {
    tokio::join!(
        one_way(client, inside, outside, server),
        one_way(server, outside, inside, client),
    );
}

#[tokio::test]
async fn a_blob_leaves_room_for_calls_and_gossip() {
    let blob_server = BlobServer::new();
    let pair = Pair::new();
    let (inside, outside) = (socket().await, socket().await);
    let server = pair.link(3, blob_server.clone());
    let to = at(&server, inside.local_addr().unwrap());
    let reader = &pair.alice;
    tokio::select! {
        () = slow_path(reader.local_address(), &inside, &outside, server.local_address()) => {}
        () = assert_small_messages_pass(reader, to, &blob_server) => {}
    }
}

/// The blob comes from a dial-out node, all of whose traffic shares one slow tunnel.
#[tokio::test]
async fn a_blob_does_not_block_a_relay_tunnel() {
    let blob_server = BlobServer::new();
    let pair = Pair::new();
    let (inside, outside) = (socket().await, socket().await);
    let hidden = pair.link(3, blob_server.clone());
    let relay = pair.bob.local_address();
    let to = behind(relay, &hidden);
    let fetching = async {
        let attached = hidden.attach(inside.local_addr().unwrap(), DEADLINE).await;
        let _attachment = attached.unwrap();
        assert_small_messages_pass(&pair.alice, to, &blob_server).await;
    };
    tokio::select! {
        () = slow_path(hidden.local_address(), &inside, &outside, relay) => {}
        () = fetching => {}
    }
}

#[tokio::test]
async fn a_large_view_does_not_block_pings() {
    let pair = Pair::new();
    let (inside, outside) = (socket().await, socket().await);
    let server = pair.link(3, BlobServer::new());
    let to = at(&server, inside.local_addr().unwrap());
    let reader = &pair.alice;
    let ask = |what: &'static str| reader.call(to, Lane::Mesh, what.into(), 12 * DEADLINE);
    let short = async {
        let traffic = || server.traffic(reader.node());
        let is_asked = || traffic().is_some_and(|it| it.calls_answered > 0);
        until("the view is asked for", is_asked).await;
        ask("x").await.unwrap()
    };
    let both = async {
        tokio::select! {
            _ = ask("view") => panic!("the long answer came first"),
            answer = short => assert_eq!(answer, "x"),
        }
    };
    tokio::select! {
        () = slow_path(reader.local_address(), &inside, &outside, server.local_address()) => {}
        () = both => {}
    }
}
