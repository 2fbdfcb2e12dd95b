//! Accepts HTTP connections and closes them. Their number is bounded, so that clients which leak connections do not
//! harm others.

mod unread_body;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::ErrorKind::{self, ConnectionAborted, ConnectionRefused, ConnectionReset};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::ConnectInfo;
use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper::{Request, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use super::open_files;
use super::slow_clients::with_write_deadline;
use super::tls::ServerTls;

/// The connection limit, unless the limit on open files requires a lower one.
const CONNECTIONS_MAX: u64 = 512;
/// A connection is closed after this time without a complete request. Clients drop idle keep-alive connections sooner.
const REQUEST_WITHIN: Duration = Duration::from_secs(30);
/// A connection is closed after this time without a complete TLS handshake.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(10);
/// The backoff after an accept error that is likely to recur.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The accept errors that concern only one connection.
const CONNECTION_ERRORS: [ErrorKind; 3] = [ConnectionAborted, ConnectionReset, ConnectionRefused];

/// Returns the connection limit. Most file descriptors are reserved for storage.
pub fn limit() -> usize {
    let most = open_files::limit().map_or(CONNECTIONS_MAX, |files| files / 4);
    most.clamp(8, CONNECTIONS_MAX) as usize
}

/// Serves up to `max` connections until the task is dropped. At the limit, a new connection evicts the least recently
/// used one.
pub async fn serve(listener: TcpListener, router: Router, max: usize) {
    accept(listener, router, max, None).await;
}

/// Like [`serve`], over TLS. It also closes the connections of clients that stop reading.
pub async fn serve_tls(listener: TcpListener, router: Router, max: usize, tls: ServerTls) {
    accept(listener, router, max, Some(tls)).await;
}

async fn accept(listener: TcpListener, router: Router, max: usize, tls: Option<ServerTls>) {
    let mut connections = Connections::default();
    loop {
        match listener.accept().await {
            Ok((stream, from)) => {
                connections.make_room(max);
                connections.add(stream, from.ip(), router.clone(), tls.clone());
            }
            Err(error) if CONNECTION_ERRORS.contains(&error.kind()) => {}
            Err(error) => {
                tracing::warn!(%error, "cannot accept an HTTP connection");
                // Close a connection, because the process may be out of file descriptors.
                connections.make_room(connections.all.len());
                sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

#[derive(Default)]
struct Connections {
    all: Vec<Connection>,
    /// A logical clock that orders activity across connections.
    clock: Arc<AtomicU64>,
}

struct Connection {
    from: IpAddr,
    usage: Arc<Usage>,
    task: AbortHandle,
}

#[derive(Default)]
struct Usage {
    clock: Arc<AtomicU64>,
    last: AtomicU64,
    is_answering: AtomicBool,
}

impl Usage {
    fn touch(&self) {
        let now = self.clock.fetch_add(1, Ordering::Relaxed);
        self.last.store(now, Ordering::Relaxed);
    }
}

impl Connections {
    /// Closes connections until fewer than `max` remain: idle ones first, among them those of the address that has
    /// the most, in least recently used order.
    fn make_room(&mut self, max: usize) {
        self.all.retain(|one| !one.task.is_finished());
        while self.all.len() >= max.max(1) {
            let mut counts = BTreeMap::<IpAddr, usize>::new();
            for one in &self.all {
                *counts.entry(one.from).or_default() += 1;
            }
            let use_of = |one: &Connection| {
                let answering = one.usage.is_answering.load(Ordering::Relaxed);
                let last = one.usage.last.load(Ordering::Relaxed);
                (answering, Reverse(counts[&one.from]), last)
            };
            let least = (0..self.all.len()).min_by_key(|at| use_of(&self.all[*at]));
            if let Some(least) = least {
                self.all.swap_remove(least).task.abort();
            }
        }
    }

    fn add(&mut self, stream: TcpStream, from: IpAddr, router: Router, tls: Option<ServerTls>) {
        // Otherwise the last TLS record of a response may wait for a delayed ack.
        if let Err(error) = stream.set_nodelay(true) {
            tracing::trace!(%error, "cannot set TCP_NODELAY");
        }
        let usage = Arc::new(Usage {
            clock: Arc::clone(&self.clock),
            ..Usage::default()
        });
        usage.touch();
        let (peer, own) = (stream.peer_addr().ok(), Arc::clone(&usage));
        let task = match tls {
            Some(tls) => tokio::spawn(serve_encrypted(stream, tls, router, own)).abort_handle(),
            None => tokio::spawn(serve_connection(stream, peer, router, own)).abort_handle(),
        };
        self.all.push(Connection { from, usage, task });
    }
}

/// Completes the TLS handshake and serves the connection. A client that speaks plain HTTP is told so.
async fn serve_encrypted(stream: TcpStream, tls: ServerTls, router: Router, usage: Arc<Usage>) {
    let mut first = [0];
    let Ok(Ok(1)) = timeout(HANDSHAKE_WITHIN, stream.peek(&mut first)).await else {
        return;
    };
    let stream = with_write_deadline(stream);
    // An HTTP method starts with a letter, and a TLS record does not.
    if first[0].is_ascii_uppercase() {
        let text = "this port speaks TLS: start the address with https://";
        let advice = (StatusCode::BAD_REQUEST, text);
        return serve_connection(stream, None, Router::new().fallback(advice), usage).await;
    }
    let handshake = async {
        let acceptor = tls.acceptor().await.ok_or(ErrorKind::NotConnected)?;
        acceptor.accept(stream).await
    };
    match timeout(HANDSHAKE_WITHIN, handshake).await {
        Ok(Ok(stream)) => serve_connection(stream, None, router, usage).await,
        Ok(Err(error)) => tracing::debug!(%error, "a TLS handshake failed"),
        Err(_) => tracing::debug!("a TLS handshake timed out"),
    }
}

/// Serves the requests of one connection, and tells them its `peer`.
async fn serve_connection(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    peer: Option<SocketAddr>,
    router: Router,
    usage: Arc<Usage>,
) {
    let router = TowerToHyperService::new(router);
    let service = service_fn(move |request: Request<Incoming>| {
        let answering = Answering::begin(&usage);
        let (mut request, unread) = unread_body::lend(request);
        if let Some(peer) = peer {
            request.extensions_mut().insert(ConnectInfo(peer));
        }
        let answer = router.call(request);
        async move {
            let response = answer.await?;
            // A refused client must not hold its connection against others, so it counts as idle meanwhile.
            let usage = Arc::clone(&answering.0);
            drop(answering);
            if response.status() != StatusCode::REQUEST_TIMEOUT {
                unread.discard().await;
            }
            let answering = Answering::begin(&usage);
            Ok::<_, !>(response.map(|body| AnswerBody { body, answering }))
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_WITHIN)
        .serve_connection(TokioIo::new(stream), service);
    if let Err(error) = connection.await {
        tracing::trace!(%error, "an HTTP connection ended");
    }
}

struct Answering(Arc<Usage>);

impl Answering {
    fn begin(usage: &Arc<Usage>) -> Self {
        usage.touch();
        usage.is_answering.store(true, Ordering::Relaxed);
        Self(Arc::clone(usage))
    }
}

impl Drop for Answering {
    fn drop(&mut self) {
        self.0.touch();
        self.0.is_answering.store(false, Ordering::Relaxed);
    }
}

/// A response body that records activity when it is polled or dropped.
struct AnswerBody {
    body: Body,
    answering: Answering,
}

impl HttpBody for AnswerBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        self.answering.0.touch();
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::net::SocketAddr;

    use axum::routing::get;
    use futures::{StreamExt as _, stream};
    use riftmesh_base::time::wall_clock;
    use riftmesh_base::{BlobHash, ClusterId};
    use riftmesh_transport::ClusterAuthority;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;
    use crate::tls::{ServerCertifier, certify_server};

    const MOMENT: Duration = Duration::from_secs(5);

    async fn server() -> SocketAddr {
        let endless = || async {
            let ticks = stream::unfold((), |()| async {
                sleep(Duration::from_millis(10)).await;
                Some((Ok::<_, !>("tick\n"), ()))
            });
            Body::from_stream(ticks.boxed())
        };
        let router = Router::new()
            .route("/", get(|| async { "here" }))
            .route("/endless", get(endless));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(serve(listener, router, 4));
        address
    }

    async fn ask(address: SocketAddr, path: &str) -> TcpStream {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut begin = [0; 15];
        let read = timeout(MOMENT, stream.read_exact(&mut begin)).await;
        read.expect("an answer in time").unwrap();
        assert_eq!(&begin, b"HTTP/1.1 200 OK");
        stream
    }

    /// Idle connections must not use up the file descriptors that a voter needs for snapshots.
    #[tokio::test]
    async fn idle_connections_are_evicted_first() {
        let address = server().await;
        let mut watching = ask(address, "/endless").await;
        let mut silent = Vec::new();
        for _ in 0..20 {
            silent.push(TcpStream::connect(address).await.unwrap());
        }
        ask(address, "/").await;
        let mut first = silent.remove(0);
        let closed = timeout(MOMENT, first.read(&mut [0; 8])).await.unwrap();
        // A connection that is dropped ends with or without a reset.
        assert_matches!(closed, Ok(0) | Err(_));
        let mut more = [0; 512];
        for _ in 0..3 {
            let read = timeout(MOMENT, watching.read(&mut more)).await;
            assert!(
                read.unwrap().unwrap() > 0,
                "an active connection must stay open"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_connection_is_closed() {
        let address = server().await;
        let silent = TcpStream::connect(address).await.unwrap();
        let mut half = TcpStream::connect(address).await.unwrap();
        half.write_all(b"GET / HTTP/1.1\r\n").await.unwrap();
        let answered = ask(address, "/").await;
        for mut idle in [silent, half, answered] {
            let mut rest = Vec::new();
            let closed = timeout(2 * REQUEST_WITHIN, idle.read_to_end(&mut rest)).await;
            closed.expect("it is closed").unwrap();
        }
    }

    #[tokio::test]
    async fn the_address_with_the_most_connections_loses_one() {
        let mut connections = Connections::default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let from = |last| IpAddr::from([127, 0, 0, last]);
        for last in [1, 2, 2] {
            let stream = TcpStream::connect(listener.local_addr().unwrap())
                .await
                .unwrap();
            connections.add(stream, from(last), Router::new(), None);
        }
        connections.make_room(3);
        let left: Vec<_> = connections.all.iter().map(|one| one.from).collect();
        assert_eq!(left, [from(1), from(2)]);
    }

    impl ServerCertifier for ClusterAuthority {
        async fn version(&self) -> BlobHash {
            self.fingerprint()
        }

        async fn certify(&self, request: Vec<u8>, names: &[String]) -> anyhow::Result<Vec<u8>> {
            Ok(certify_server(self, &request, names)?)
        }
    }

    #[tokio::test]
    async fn an_unfinished_handshake_is_closed_while_others_are_answered() {
        let authority = ClusterAuthority::create(ClusterId([1; 16]), wall_clock()).unwrap();
        let tls =
            ServerTls::from_certifier(std::sync::Arc::new(authority), vec!["localhost".to_owned()]);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(serve_tls(listener, Router::new(), 4, tls));
        let silent = TcpStream::connect(address).await.unwrap();
        let mut half = TcpStream::connect(address).await.unwrap();
        half.write_all(&[22, 3, 1]).await.unwrap();
        let mut plain = TcpStream::connect(address).await.unwrap();
        plain.write_all(b"GET / HTTP/1.0\r\n\r\n").await.unwrap();
        let mut answer = String::new();
        plain.read_to_string(&mut answer).await.unwrap();
        assert!(answer.ends_with("https://"), "{answer}");
        tokio::time::pause();
        for mut slow in [silent, half] {
            let closed = timeout(3 * HANDSHAKE_WITHIN, slow.read(&mut [0; 8]))
                .await
                .unwrap();
            assert_matches!(closed, Ok(0) | Err(_));
        }
    }
}
