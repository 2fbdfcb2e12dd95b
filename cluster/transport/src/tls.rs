//! TLS 1.3 configurations. Connections between nodes always use mutual authentication, even in tests.

use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::{BlobHash, ClusterId, Millis, Role};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::{CryptoProvider, ring, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{
    ClientHello, NoServerSessionStorage, ResolvesServerCert, WebPkiClientVerifier,
};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, PeerIncompatible, RootCertStore,
    ServerConfig, SignatureScheme,
};

use crate::identity::{CredentialError, NodeCredential, NodeName, crypto};

/// The ALPN protocol between nodes. Other versions and services are rejected during the handshake.
const PROTOCOL: &[u8] = b"riftmesh/4";
/// The version of the protocol between nodes. A build supports exactly one.
pub const PROTOCOL_VERSION: u16 = 4;

const JOIN_PROTOCOL: &[u8] = b"riftmesh-join/1";

/// Builds the server configuration, which requires a client certificate of this cluster. Session tickets, and therefore
/// 0-RTT, are disabled.
pub(crate) fn server(credential: &NodeCredential) -> Result<ServerConfig, CredentialError> {
    let mut config = ServerConfig::builder_with_provider(crypto_provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(crypto)?
        .with_client_cert_verifier(client_verifier(credential)?)
        .with_single_cert(vec![credential.certificate.clone()], credential.key())
        .map_err(crypto)?;
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// Builds the join endpoint's configuration. It requests no client certificate, and its chain includes the authority's
/// certificate, which join tokens pin. During a rotation `credentials` has one entry per authority; the first is the
/// default.
pub(crate) fn join_server(
    credentials: &[&NodeCredential],
) -> Result<ServerConfig, CredentialError> {
    let keys: Result<Vec<_>, _> = credentials.iter().map(|one| join_key(one)).collect();
    let mut config = ServerConfig::builder_with_provider(crypto_provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(crypto)?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(JoinKeys(keys?)));
    config.alpn_protocols = vec![JOIN_PROTOCOL.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// The join endpoint's certificates, by the server name (SNI) that selects them.
#[derive(Debug)]
struct JoinKeys(Vec<(String, Arc<CertifiedKey>)>);

impl ResolvesServerCert for JoinKeys {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let is_asked = |(name, _): &&(String, _)| Some(name.as_str()) == hello.server_name();
        let (_, key) = self.0.iter().find(is_asked).or(self.0.first())?;
        Some(Arc::clone(key))
    }
}

fn join_key(credential: &NodeCredential) -> Result<(String, Arc<CertifiedKey>), CredentialError> {
    let chain = vec![credential.certificate.clone(), credential.authority.clone()];
    let key =
        CertifiedKey::from_der(chain, credential.key(), &crypto_provider()).map_err(crypto)?;
    let name = NodeName::join_server(credential.authority(), credential.cluster());
    Ok((name, Arc::new(key)))
}

/// Builds the configuration of a joining node, which accepts only a voter of `cluster` certified by the authority with
/// this fingerprint.
pub(crate) fn join_client(
    authority: BlobHash,
    cluster: ClusterId,
) -> Result<ClientConfig, CredentialError> {
    let voter = NodeName::any_with_role(Role::Voter, cluster);
    let voter = ServerName::try_from(voter).map_err(crypto)?;
    let verifier = PinnedAuthority {
        fingerprint: authority,
        voter,
        provider: crypto_provider(),
    };
    let mut config = ClientConfig::builder_with_provider(client_provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(crypto)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.alpn_protocols = vec![JOIN_PROTOCOL.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(config)
}

pub(crate) fn client(credential: &NodeCredential) -> Result<ClientConfig, CredentialError> {
    let mut config = ClientConfig::builder_with_provider(client_provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(crypto)?
        .with_root_certificates(roots(credential)?)
        .with_client_auth_cert(vec![credential.certificate.clone()], credential.key())
        .map_err(crypto)?;
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    // A resumed session would skip certificate verification.
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// Verifies a credential in the same way as peers will.
pub(crate) fn check(credential: &NodeCredential, now: Millis) -> Result<(), CredentialError> {
    let now = UnixTime::since_unix_epoch(Duration::from_millis(now.0));
    client_verifier(credential)?
        .verify_client_cert(&credential.certificate, &[], now)
        .map_err(|error| classify(&error, &credential.facts.name.to_string()))?;
    server(credential).map(drop)
}

fn classify(error: &rustls::Error, name: &str) -> CredentialError {
    let rustls::Error::InvalidCertificate(reason) = error else {
        return crypto(error);
    };
    match reason {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            CredentialError::Expired
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            CredentialError::NotYetValid
        }
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            CredentialError::WrongCluster(name.to_owned())
        }
        other => CredentialError::NotANode(other.to_string()),
    }
}

fn client_verifier(
    credential: &NodeCredential,
) -> Result<Arc<dyn ClientCertVerifier>, CredentialError> {
    WebPkiClientVerifier::builder_with_provider(Arc::new(roots(credential)?), crypto_provider())
        .build()
        .map_err(crypto)
}

fn roots(credential: &NodeCredential) -> Result<RootCertStore, CredentialError> {
    let mut roots = RootCertStore::empty();
    for authority in credential.roots() {
        roots.add(authority.clone()).map_err(crypto)?;
    }
    Ok(roots)
}

/// Returns the algorithms of every TLS connection that a node accepts.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but aws-lc is a large build in C"
)]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Offers only X25519. A server of rustls picks P-384 whenever that is offered, and ring has no fast code for it.
fn client_provider() -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider {
        kx_groups: vec![ring::kx_group::X25519],
        ..Arc::unwrap_or_clone(crypto_provider())
    })
}

/// Trusts a single authority, identified by the hash of its certificate. The server must include that certificate in
/// its chain. Before it sends its token, a joining node verifies with this that the server is one of its voters.
#[derive(Debug)]
struct PinnedAuthority {
    fingerprint: BlobHash,
    /// The name that the server's certificate must carry, regardless of the requested server name.
    voter: ServerName<'static>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for PinnedAuthority {
    /// Verifies the certificate with the pinned authority as the only root. Other certificates in the chain are
    /// ignored.
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _asked_for: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let pinned = intermediates
            .iter()
            .find(|shown| BlobHash::of(shown) == self.fingerprint)
            .ok_or(Error::InvalidCertificate(CertificateError::UnknownIssuer))?;
        let mut roots = RootCertStore::empty();
        roots.add(pinned.clone().into_owned())?;
        WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&self.provider))
            .build()
            .map_err(|error| Error::General(error.to_string()))?
            .verify_server_cert(end_entity, &[], &self.voter, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::PeerIncompatible(PeerIncompatible::Tls12NotOffered))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, cert, dss, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let algorithms = &self.provider.signature_verification_algorithms;
        algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rustls::{ClientConnection, Connection, HandshakeKind, NamedGroup, ServerConnection};

    use super::*;
    use crate::fixtures::{CLUSTER, authority, issue};

    fn send(from: &mut Connection, to: &mut Connection) {
        let mut bytes = Vec::new();
        from.write_tls(&mut bytes).unwrap();
        to.read_tls(&mut &bytes[..]).unwrap();
        to.process_new_packets().unwrap();
    }

    #[test]
    fn nodes_exchange_keys_with_x25519_in_one_round_trip() {
        let node = issue(&authority(), 1, Role::Voter);
        let name = NodeName::any_of(CLUSTER).try_into().unwrap();
        let client = ClientConnection::new(client(&node).unwrap().into(), name);
        let server = ServerConnection::new(server(&node).unwrap().into());
        let (mut client, mut server) = (client.unwrap().into(), server.unwrap().into());
        send(&mut client, &mut server);
        send(&mut server, &mut client);
        assert_eq!(client.handshake_kind(), Some(HandshakeKind::Full));
        let group = client.negotiated_key_exchange_group().unwrap();
        assert_eq!(group.name(), NamedGroup::X25519);
    }
}
