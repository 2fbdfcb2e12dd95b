//! A node's private key, which never leaves the node, and its certificate signing request.

use std::fmt;
use std::path::Path;

use rcgen::{
    CertificateParams, CertificateSigningRequestParams, KeyPair, PKCS_ECDSA_P256_SHA256, PublicKey,
    PublicKeyData,
};
use riftmesh_base::limits::JOIN_BYTES_MAX;
use riftmesh_base::{BlobHash, Millis};
use rustls::pki_types::{CertificateSigningRequestDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use crate::identity::{CredentialError, NodeCredential, crypto, read_key};
use crate::secret::{self, pem};

/// The size of an uncompressed P-256 point. Only P-256 keys are certified.
const PUBLIC_KEY_BYTES: usize = 65;

pub struct NodeKey(pub(crate) KeyPair);

impl fmt::Debug for NodeKey {
    /// Omits the private key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NodeKey({})", self.fingerprint())
    }
}

impl NodeKey {
    pub fn generate() -> Result<Self, CredentialError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256);
        key.map(Self).map_err(crypto)
    }

    pub(crate) fn from_der(der: &PrivatePkcs8KeyDer<'_>) -> Result<Self, CredentialError> {
        KeyPair::try_from(der).map(Self).map_err(crypto)
    }

    /// Returns the private key for a TLS configuration. The result must be kept secret.
    pub fn to_der(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(self.0.serialize_der().into())
    }

    /// Returns the hash of the public key, which identifies the key in the cluster.
    pub fn fingerprint(&self) -> BlobHash {
        BlobHash::of(&self.0.subject_public_key_info())
    }

    /// Creates a certificate signing request (PKCS #10, DER). It proves possession of the key and claims nothing else.
    pub fn request(&self) -> Result<Vec<u8>, CredentialError> {
        let request = CertificateParams::default().serialize_request(&self.0);
        Ok(request.map_err(crypto)?.der().to_vec())
    }

    /// Builds a credential from this key, its certificate and the issuing authority (both DER). The certificate must be
    /// a node certificate for this key, issued by `authority` and valid at the wall-clock time `now`.
    pub fn certified(
        &self,
        certificate: &[u8],
        authority: &[u8],
        now: Millis,
    ) -> Result<NodeCredential, CredentialError> {
        let (certificate, authority) = (certificate.to_vec(), authority.to_vec());
        let key = self.0.serialize_der().into();
        NodeCredential::new(certificate.into(), authority.into(), key, now)
    }

    /// Writes the key to `path`, readable by its owner only.
    pub fn write(&self, path: &Path) -> Result<(), CredentialError> {
        secret::write(path, &pem("PRIVATE KEY", self.0.serialized_der()))
    }

    /// Refuses a file that other users can read.
    pub fn read(path: &Path) -> Result<Self, CredentialError> {
        Self::from_der(&read_key(&secret::read(path)?)?)
    }
}

/// A certificate signing request with a verified signature, which proves that its sender holds the key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRequest(pub(crate) PublicKey);

impl KeyRequest {
    /// Parses and verifies the output of [`NodeKey::request`]. The key must be P-256. Requested names and key usages
    /// are ignored.
    pub fn read(request: &[u8]) -> Result<Self, CredentialError> {
        let malformed = |reason: String| {
            CredentialError::Malformed(format!("request for a certificate: {reason}"))
        };
        if request.len() > JOIN_BYTES_MAX {
            let reason = format!("{} bytes, at most {JOIN_BYTES_MAX}", request.len());
            return Err(malformed(reason));
        }
        let request = CertificateSigningRequestDer::from(request);
        let params = CertificateSigningRequestParams::from_der(&request)
            .map_err(|error| malformed(error.to_string()))?;
        let key = params.public_key;
        let fits = key.der_bytes().len() == PUBLIC_KEY_BYTES;
        if !fits || *key.algorithm() != PKCS_ECDSA_P256_SHA256 {
            return Err(malformed("its key is not on the curve P-256".to_owned()));
        }
        Ok(Self(key))
    }

    /// Returns the hash of the public key; see [`NodeKey::fingerprint`].
    pub fn fingerprint(&self) -> BlobHash {
        BlobHash::of(&self.0.subject_public_key_info())
    }
}
