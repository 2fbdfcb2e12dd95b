//! The join endpoint, for nodes that have no certificate yet.
//!
//! Join connections are recognised by a connection id prefix and use a separate TLS configuration, so that the normal
//! configuration can always require a client certificate. The prefix grants nothing else.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{
    ClientConfig, Connection, Endpoint, IdleTimeout, Incoming, ServerConfig, TokioRuntime,
    TransportConfig, VarInt,
};
use riftmesh_base::limits::JOIN_BYTES_MAX;
use riftmesh_base::mutex::Mutex;
use riftmesh_base::{BlobHash, ClusterId};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::certificate_checks::CertificateChecks;
use super::exchange::check_outcome;
use super::frame::{self, FrameError, Kind, Outcome};
use super::pool::DialFailure;
use super::relay::canonical;
use super::{CLOSED, dial_errors, settings};
use crate::identity::{CredentialError, NodeCredential, NodeName, crypto};
use crate::link::{CallError, JoinHandler, Refused, Target};
use crate::tls;

pub(super) const JOINS_MAX: usize = 32;
/// The timeout for the handshake, and again for reading the request.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for handling a request, which commits a log entry, and sending the response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct JoinEndpoint {
    config: Mutex<Arc<ServerConfig>>,
    /// Credentials for joining nodes that trust a different authority than the issuer of this node's certificate. A
    /// change takes effect at the next [`JoinEndpoint::renew`].
    pub(super) others: Mutex<Vec<NodeCredential>>,
    permits: Semaphore,
}

impl JoinEndpoint {
    pub(super) fn new(credential: &NodeCredential) -> Result<Self, CredentialError> {
        Ok(Self {
            config: Mutex::new(server(&[credential])?),
            others: Mutex::default(),
            permits: Semaphore::new(JOINS_MAX),
        })
    }

    pub(super) fn renew(&self, credential: &NodeCredential) -> Result<(), CredentialError> {
        let others = self.others.lock();
        let all: Vec<_> = std::iter::once(credential).chain(others.iter()).collect();
        *self.config.lock() = server(&all)?;
        Ok(())
    }

    /// Serves one join connection. Failed handshakes are counted in `checks`.
    pub(super) async fn open(
        &self,
        incoming: Incoming,
        join_handler: &dyn JoinHandler,
        checks: &CertificateChecks,
    ) {
        let from = canonical(incoming.remote_address());
        let Ok(_permit) = self.permits.try_acquire() else {
            tracing::warn!(%from, "refused a join connection: too many in progress");
            return incoming.refuse();
        };
        let config = Arc::clone(&self.config.lock());
        let handshake = async { incoming.accept_with(config)?.await };
        let connection = match timeout(STEP_TIMEOUT, handshake).await {
            Ok(Ok(connection)) => connection,
            Ok(Err(error)) => return checks.note_failed_join(from, &error),
            Err(_) => return tracing::debug!(%from, "a join handshake timed out"),
        };
        match listen(&connection, from, join_handler).await {
            // Give the client a limited time to read the response and close the connection.
            Ok(()) => drop(timeout(STEP_TIMEOUT, connection.closed()).await),
            Err(error) => tracing::debug!(%from, %error, "a join request was dropped"),
        }
        connection.close(CLOSED, b"goodbye");
    }
}

async fn listen(
    connection: &Connection,
    from: SocketAddr,
    join_handler: &dyn JoinHandler,
) -> Result<(), FrameError> {
    let late = |_| FrameError::Lost("it took too long".to_owned());
    let asked = async {
        let (send, mut recv) = connection.accept_bi().await?;
        let (kind, length) = frame::read_kind(&mut recv).await?;
        if kind != Kind::Join {
            return Err(FrameError::Lost(format!("{kind:?} is not a join request")));
        }
        if length as usize > JOIN_BYTES_MAX {
            return Err(FrameError::TooLarge(u64::from(length)));
        }
        Ok((send, frame::read_body(&mut recv, length).await?))
    };
    let (mut send, request) = timeout(STEP_TIMEOUT, asked).await.map_err(late)??;
    let answered = async {
        let (outcome, body) = match join_handler.handle_join(from, request).await {
            Ok(body) => (Outcome::Done, body),
            Err(Refused(reason)) => (Outcome::Refused, Bytes::from(reason)),
        };
        frame::write(&mut send, outcome as u8, body).await
    };
    timeout(RESPONSE_TIMEOUT, answered).await.map_err(late)?
}

/// Sends a join request to the voter at `address` and returns the response. Each is limited to `JOIN_BYTES_MAX`. The
/// request is sent only after the server has proved that it is a voter of `cluster`, certified by the authority with
/// the given fingerprint. If it has not, the error is [`CallError::Untrusted`].
pub async fn request_join(
    address: SocketAddr,
    cluster: ClusterId,
    authority: BlobHash,
    request: Bytes,
    deadline: Duration,
) -> Result<Bytes, CallError> {
    let to = Target::any_node_at(address);
    let open = |socket| Endpoint::new(Default::default(), None, socket, Arc::new(TokioRuntime));
    let endpoint = UdpSocket::bind(settings::any_local_address(address)).and_then(open);
    let endpoint = endpoint.map_err(|error| CallError::unreachable(to, error))?;
    let config = client(authority, cluster).map_err(|error| CallError::unreachable(to, error))?;
    let asked = async {
        let connection = endpoint
            .connect_with(config, address, &NodeName::join_server(authority, cluster))
            .map_err(|error| CallError::unreachable(to, error))?
            .await
            .map_err(|error| classify_join_error(&error).classify(to))?;
        let answer = frame::ask(&connection, Kind::Join, request).await;
        connection.close(CLOSED, b"thank you");
        let (outcome, body) =
            answer.map_err(|error| CallError::Unknown(format!("{to}: {error}")))?;
        check_outcome(to, outcome, body)
    };
    let answer = timeout(deadline, asked).await.unwrap_or_else(|_| {
        let reason = format!("{to} did not answer within {deadline:?}");
        Err(CallError::Unknown(reason))
    });
    // Wait for the close frame to be sent.
    timeout(STEP_TIMEOUT, endpoint.wait_idle()).await.ok();
    answer
}

/// Explains a failed join handshake. Only a voter that holds the certificate authority accepts join connections.
fn classify_join_error(error: &quinn::ConnectionError) -> DialFailure {
    match error {
        quinn::ConnectionError::ConnectionClosed(close)
            if close.error_code == quinn::TransportErrorCode::CONNECTION_REFUSED =>
        {
            let reason = "it accepts no joins: it is not a voter with the cluster's credential, or is too busy";
            DialFailure::Unreachable(reason.to_owned())
        }
        other => dial_errors::classify(other),
    }
}

fn client(authority: BlobHash, cluster: ClusterId) -> Result<ClientConfig, CredentialError> {
    let tls = QuicClientConfig::try_from(tls::join_client(authority, cluster)?).map_err(crypto)?;
    let mut config = ClientConfig::new(Arc::new(tls));
    config.transport_config(transport());
    config.initial_dst_cid_provider(Arc::new(|| settings::JOINING.id()));
    Ok(config)
}

fn server(credentials: &[&NodeCredential]) -> Result<Arc<ServerConfig>, CredentialError> {
    let tls = QuicServerConfig::try_from(tls::join_server(credentials)?).map_err(crypto)?;
    let mut config = ServerConfig::with_crypto(Arc::new(tls));
    config.transport_config(transport());
    Ok(Arc::new(config))
}

/// Limits a join connection to one stream, no datagrams and a small receive window.
fn transport() -> Arc<TransportConfig> {
    let mut config = TransportConfig::default();
    let window = VarInt::from_u32(4 * JOIN_BYTES_MAX as u32);
    config
        .max_idle_timeout(IdleTimeout::try_from(RESPONSE_TIMEOUT + STEP_TIMEOUT).ok())
        .max_concurrent_bidi_streams(VarInt::from_u32(1))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .stream_receive_window(window)
        .receive_window(window)
        .datagram_receive_buffer_size(None);
    Arc::new(config)
}
