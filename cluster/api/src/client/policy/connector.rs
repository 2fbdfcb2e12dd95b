//! Opens connections for the HTTP library. Its own connector takes no certificate verifier, and does not tell
//! a failed handshake from a lost response.

use std::io::{Read, Write};
use std::sync::{Arc, OnceLock};

use rustls::pki_types::ServerName;
use rustls::{ClientConnection, StreamOwned};
use ureq::Error;
use ureq::config::Config;
use ureq::http::Uri;
use ureq::unversioned::resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{
    Buffers, ConnectProxyConnector, ConnectionDetails, Connector, LazyBuffers, NextTimeout,
    TcpConnector, Transport, TransportAdapter,
};

use super::trust::ClientTrust;
use super::{HttpCause, HttpFailure};
use crate::client::TrustRoots;

type Connection = Box<dyn Transport>;

/// The usual name lookup, with errors that are marked as such.
#[derive(Debug)]
struct PolicyResolver;

impl Resolver for PolicyResolver {
    fn resolve(
        &self,
        uri: &Uri,
        config: &Config,
        timeout: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, Error> {
        let resolved = DefaultResolver::default().resolve(uri, config, timeout);
        resolved.map_err(|error| match error {
            Error::Timeout(_) => HttpFailure::unsent(HttpCause::Timeout).wrapped(),
            _ => HttpFailure::unsent(HttpCause::UnknownHost).wrapped(),
        })
    }
}

/// Connects directly or through a proxy, and adds TLS.
#[derive(Debug)]
struct PolicyConnector {
    roots: Option<TrustRoots>,
    /// It is loaded for the first HTTPS request, because most commands make none.
    trust: OnceLock<Result<ClientTrust, rustls::Error>>,
}

/// Returns an agent that trusts `roots`, or else the system's authorities and Mozilla's.
pub(super) fn agent(config: Config, roots: Option<TrustRoots>) -> ureq::Agent {
    let trust = OnceLock::new();
    ureq::Agent::with_parts(config, PolicyConnector { roots, trust }, PolicyResolver)
}

impl PolicyConnector {
    fn open(&self, details: &ConnectionDetails<'_>) -> Result<Connection, HttpFailure> {
        let plain = ().chain(ConnectProxyConnector::default()).chain(TcpConnector::default());
        let plain = Connector::<()>::connect(&plain, details, None)
            .and_then(|plain| plain.ok_or(Error::ConnectionFailed));
        let plain = plain.map_err(|error| HttpFailure {
            is_at_proxy: details.config.proxy().is_some(),
            ..HttpFailure::of_connecting(error)
        })?;
        if !details.needs_tls() {
            return Ok(Box::new(plain));
        }
        let load = || ClientTrust::load(self.roots.as_ref());
        let trust = self.trust.get_or_init(load).as_ref();
        let trust = trust.map_err(|error| HttpFailure::of_connecting(error.clone().into()))?;
        handshake(Box::new(plain), details, trust).map_err(|error| {
            let mut failure = HttpFailure::of_connecting(error);
            if let HttpCause::Untrusted(unreadable) = &mut failure.cause {
                unreadable.clone_from(&trust.unreadable);
            }
            failure
        })
    }
}

impl Connector for PolicyConnector {
    type Out = Connection;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        _: Option<()>,
    ) -> Result<Option<Connection>, Error> {
        self.open(details).map(Some).map_err(HttpFailure::wrapped)
    }
}

fn handshake(
    plain: Connection,
    details: &ConnectionDetails<'_>,
    trust: &ClientTrust,
) -> Result<Connection, Error> {
    let host = details.uri.host().unwrap_or_default();
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
        .map_err(|_| HttpFailure::unsent(HttpCause::BadAddress).wrapped())?;
    let mut session = ClientConnection::new(Arc::clone(&trust.config), name)?;
    let mut socket = TransportAdapter::new(plain, Arc::clone(&details.current_time));
    socket.set_timeout(details.timeout);
    session.complete_io(&mut socket)?;
    let config = details.config;
    Ok(Box::new(Encrypted {
        stream: StreamOwned::new(session, socket),
        buffers: LazyBuffers::new(config.input_buffer_size(), config.output_buffer_size()),
    }))
}

/// A connection with TLS.
struct Encrypted {
    stream: StreamOwned<ClientConnection, TransportAdapter>,
    buffers: LazyBuffers,
}

impl std::fmt::Debug for Encrypted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Encrypted")
    }
}

impl Transport for Encrypted {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), Error> {
        self.stream.sock.set_timeout(timeout);
        Ok(self.stream.write_all(&self.buffers.output()[..amount])?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.stream.sock.set_timeout(timeout);
        let bytes = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(bytes);
        Ok(bytes != 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.sock.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}
