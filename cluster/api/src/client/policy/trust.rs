//! Decides which servers' certificates are accepted.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

use crate::client::TrustRoots;

/// The TLS settings of a client.
#[derive(Debug)]
pub(super) struct ClientTrust {
    pub config: Arc<ClientConfig>,
    /// The reason why some of the system's authorities are missing. It matters only if a server is not trusted.
    pub unreadable: Option<String>,
}

impl ClientTrust {
    /// Trusts only `own` if it is given, and otherwise the system's authorities and Mozilla's.
    pub fn load(own: Option<&TrustRoots>) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        let (listed, unreadable) = match own {
            Some(own) => (own.0.clone(), None),
            None => {
                roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
                let system = rustls_native_certs::load_native_certs();
                (system.certs, system.errors.first().map(ToString::to_string))
            }
        };
        roots.add_parsable_certificates(listed.iter().cloned());
        #[expect(
            deprecated,
            reason = "ring has no post-quantum key exchange, but aws-lc is a large build in C"
        )]
        let provider = rustls::crypto::ring::default_provider();
        let algorithms = provider.signature_verification_algorithms;
        let config = ClientConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Verifier {
                roots,
                listed,
                algorithms,
            }))
            .with_no_client_auth();
        Ok(Self {
            config: config.into(),
            unreadable,
        })
    }
}

/// The usual checks, except that a certificate which is itself trusted needs no issuer and may be an authority's, as
/// those of `openssl req -x509` are.
#[derive(Debug)]
struct Verifier {
    roots: RootCertStore,
    listed: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

/// Returns the error of the certificate library, where rustls has no name of its own for it.
pub(super) fn certificate_detail(error: &CertificateError) -> Option<&webpki::Error> {
    match error {
        CertificateError::Other(other) => other.0.downcast_ref(),
        _ => None,
    }
}

/// The library reports these two only after it has checked the dates. A test holds it to that order.
fn lacks_only_an_issuer(error: &CertificateError) -> bool {
    let detail = certificate_detail(error);
    *error == CertificateError::UnknownIssuer
        || matches!(detail, Some(webpki::Error::CaUsedAsEndEntity))
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(own)?;
        let is_listed = || self.listed.iter().any(|it| it.as_ref() == own.as_ref());
        let (roots, algorithms) = (&self.roots, self.algorithms.all);
        let chain = verify_server_cert_signed_by_trust_anchor(
            &parsed,
            roots,
            intermediates,
            now,
            algorithms,
        );
        match chain {
            Err(Error::InvalidCertificate(error))
                if lacks_only_an_issuer(&error) && is_listed() => {}
            chain => chain?,
        }
        verify_server_name(&parsed, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, own, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, own, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
