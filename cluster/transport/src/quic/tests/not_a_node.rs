//! Tests with certificates that the cluster's authority signed but that are not node certificates. A valid signature is
//! not enough, because the authority's key may have been used for other purposes.

use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{ClientConfig, ConnectionError, ServerConfig};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, KeyPair};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::version::TLS13;

use super::*;
use crate::crypto_provider;

const BOTH: [ExtendedKeyUsagePurpose; 2] = [
    ExtendedKeyUsagePurpose::ServerAuth,
    ExtendedKeyUsagePurpose::ClientAuth,
];

fn name(label: impl std::fmt::Display) -> String {
    format!("{label}.{CLUSTER}.riftmesh")
}

fn protocol() -> Vec<u8> {
    format!("riftmesh/{}", crate::PROTOCOL_VERSION).into_bytes()
}

/// A certificate with arbitrary names and usages, signed by the cluster's authority.
struct CustomCertificate {
    certificate: CertificateDer<'static>,
    key: PrivatePkcs8KeyDer<'static>,
}

impl CustomCertificate {
    fn new(authority: &ClusterAuthority, names: &[&str], uses: &[ExtendedKeyUsagePurpose]) -> Self {
        let names: Vec<_> = names.iter().map(|&name| name.to_owned()).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.extended_key_usages = uses.to_vec();
        let key = KeyPair::generate().unwrap();
        let certificate = authority.sign_params(params, &key, HOUR, wall_clock());
        Self {
            certificate: certificate.unwrap().into(),
            key: PrivatePkcs8KeyDer::from(key.serialize_der()),
        }
    }

    fn key(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(self.key.clone_key())
    }

    /// Dials a node with this certificate and sends a datagram. Returns the error that ends the connection.
    async fn dial(&self, authority: &ClusterAuthority, to: SocketAddr) -> ConnectionError {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(authority.certificate().to_vec().into()).unwrap();
        let mut tls = rustls::ClientConfig::builder_with_provider(crypto_provider())
            .with_protocol_versions(&[&TLS13])
            .unwrap()
            .with_root_certificates(roots)
            .with_client_auth_cert(vec![self.certificate.clone()], self.key())
            .unwrap();
        tls.alpn_protocols = vec![protocol()];
        let crypto = QuicClientConfig::try_from(tls).unwrap();
        let config = ClientConfig::new(Arc::new(crypto));
        let endpoint = Endpoint::client(ANY_PORT).unwrap();
        let ended = async {
            let name = format!("node.{CLUSTER}.riftmesh");
            let connection = match endpoint.connect_with(config, to, &name).unwrap().await {
                Ok(connection) => connection,
                Err(error) => return error,
            };
            // The client's handshake completes before the server verifies its certificate.
            connection.send_datagram("let me in".into()).ok();
            connection.closed().await
        };
        let ended = tokio::time::timeout(DEADLINE, ended).await;
        ended.expect("the connection goes on")
    }

    /// Starts a server with this certificate.
    fn listen(&self) -> Endpoint {
        let mut tls = rustls::ServerConfig::builder_with_provider(crypto_provider())
            .with_protocol_versions(&[&TLS13])
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![self.certificate.clone()], self.key())
            .unwrap();
        tls.alpn_protocols = vec![protocol()];
        let crypto = QuicServerConfig::try_from(tls).unwrap();
        let config = ServerConfig::with_crypto(Arc::new(crypto));
        Endpoint::server(config, ANY_PORT).unwrap()
    }
}

fn close_reason(error: &ConnectionError) -> String {
    match error {
        ConnectionError::ApplicationClosed(close) => {
            String::from_utf8_lossy(&close.reason).into_owned()
        }
        other => other.to_string(),
    }
}

/// Client certificates with invalid names or without the client usage are rejected with a reason and counted. No
/// message reaches the handler.
#[tokio::test]
async fn non_node_client_certificates_are_rejected() {
    let authority = authority();
    let mut echo = Echo::start(&issue(&authority, 1, Role::Voter));
    let link = &echo.link;
    let (whose, any) = (name(NodeId(5)), name("node"));
    let (voter, worker, other) = (name("voter"), name("worker"), name(NodeId(6)));
    let named = "does not carry exactly one name of the form <node>.<cluster>.riftmesh";
    let odd: [(&[&str], &[_], _); 5] = [
        (&["metrics.example"], &BOTH, named),
        (&[&whose, &other, &any, &voter], &BOTH, named),
        (&[&whose, &any], &BOTH, "exactly one role"),
        (&[&whose, &any, &voter, &worker], &BOTH, "exactly one role"),
        // TLS itself rejects the missing usage.
        (&[&whose, &any, &voter], &BOTH[..1], "certificate"),
    ];
    for (at, (names, uses, reason)) in (1..).zip(odd) {
        let odd = CustomCertificate::new(&authority, names, uses);
        let ended = odd.dial(&authority, link.local_address()).await;
        assert!(close_reason(&ended).contains(reason), "{names:?}: {ended}");
        assert_eq!(link.refusals()["not-a-node"], at, "{names:?}");
    }
    assert!(echo.datagrams.is_empty(), "a message reached the handler");
    // Control case: a complete node certificate made in the same way is accepted.
    let whole = CustomCertificate::new(&authority, &[&whose, &any, &voter], &BOTH);
    tokio::select! {
        ended = whole.dial(&authority, link.local_address()) => panic!("{ended}"),
        _ = echo.datagrams.recv() => {}
    }
}

/// A node sends no request to a server with an invalid certificate, and both sides get the reason.
#[tokio::test]
async fn non_node_server_certificates_are_rejected() {
    let authority = authority();
    let link = &bind(&issue(&authority, 1, Role::Voter));
    let (whose, any) = (name(NodeId(5)), name("node"));
    let odd: [(&[&str], _, _); 2] = [
        // TLS itself rejects the missing server name.
        (
            &["metrics.example"],
            "is not a valid node certificate",
            "certificate",
        ),
        (&[&whose, &any], "exactly one role", "exactly one role"),
    ];
    for (at, (names, here, there)) in (1..).zip(odd) {
        let endpoint = CustomCertificate::new(&authority, names, &BOTH).listen();
        let address = endpoint.local_addr().unwrap();
        let answering = tokio::spawn(async move {
            match endpoint.accept().await.unwrap().await {
                Ok(connection) => connection.closed().await,
                Err(error) => error,
            }
        });
        let target = Target::any_node_at(address);
        let error = ask(link, target, Lane::Client, "secret");
        let error = error.await.unwrap_err();
        assert_matches!(error, CallError::Untrusted { .. });
        assert!(error.to_string().contains(here), "{names:?}: {error}");
        let ended = tokio::time::timeout(DEADLINE, answering).await;
        let ended = ended.unwrap().unwrap();
        assert!(close_reason(&ended).contains(there), "{names:?}: {ended}");
        assert_eq!(link.refusals()["not-a-node"], at, "{names:?}");
    }
}
