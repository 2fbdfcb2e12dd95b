//! Node certificates and credentials.
//!
//! A node certificate carries three DNS-style names:
//! - `<node>.<cluster>.riftmesh` identifies the node.
//! - `node.<cluster>.riftmesh` is shared by all nodes of the cluster. It is the server name used for dialling, because
//!   the caller may not know which node is at an address.
//! - `voter.<cluster>.riftmesh` or `worker.<cluster>.riftmesh` gives the node's role.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};

use riftmesh_base::{BlobHash, ClusterId, Millis, NodeId, Role};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use x509_parser::prelude::{ASN1Time, FromDer, GeneralName, ParsedExtension, X509Certificate};

use crate::authority::authority_cluster;
use crate::key::NodeKey;
use crate::secret::{self, pem};
use crate::tls;

/// The last label of every name in a certificate.
const REALM: &str = "riftmesh";
/// The first label of the name that all nodes of a cluster share.
const ANY_NODE: &str = "node";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CredentialError {
    #[error("{path}: {error}", path = .path.display())]
    Disk { path: PathBuf, error: String },
    #[error("{path} has mode {mode:o}: others may read this key; set it to 600 (`defaultMode: 0400` for a Kubernetes secret), and replace the key if others had access", path = .path.display())]
    Permissions { path: PathBuf, mode: u32 },
    #[error("malformed credential: {0}")]
    Malformed(String),
    /// The certificate is valid but is not a node certificate.
    #[error("not a node certificate: {0}")]
    NotANode(String),
    /// The certificate was issued by another cluster's authority.
    #[error("{0}: issued by another cluster's authority")]
    WrongCluster(String),
    #[error("the certificate has expired")]
    Expired,
    /// The certificate is not valid yet, so this machine's clock or the issuer's is wrong.
    #[error(
        "the certificate is not valid yet: compare the clocks of this machine and of the issuer"
    )]
    NotYetValid,
    #[error("cryptography: {0}")]
    Crypto(String),
}

pub(crate) fn malformed(reason: impl ToString) -> CredentialError {
    CredentialError::Malformed(reason.to_string())
}

pub(crate) fn crypto(error: impl ToString) -> CredentialError {
    CredentialError::Crypto(error.to_string())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeName {
    pub node: NodeId,
    pub cluster: ClusterId,
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{REALM}", self.node, self.cluster)
    }
}

impl NodeName {
    /// Returns the name shared by all nodes of `cluster`, which is the server name used for dialling.
    pub(crate) fn any_of(cluster: ClusterId) -> String {
        format!("{ANY_NODE}.{cluster}.{REALM}")
    }

    /// Returns the name shared by all nodes of `cluster` with this role.
    pub(crate) fn any_with_role(role: Role, cluster: ClusterId) -> String {
        format!("{role}.{cluster}.{REALM}")
    }

    /// Returns the server name (SNI) sent by a joining node that trusts only `authority`. No certificate carries this
    /// name. It selects the certificate on a voter that has one from each of two authorities.
    pub(crate) fn join_server(authority: BlobHash, cluster: ClusterId) -> String {
        format!("door-{}.{cluster}.{REALM}", authority.short())
    }

    fn parse(name: &str) -> Option<Self> {
        let (node, cluster) = name
            .strip_suffix(REALM)?
            .strip_suffix('.')?
            .split_once('.')?;
        let (node, cluster) = (node.parse().ok()?, cluster.parse().ok()?);
        Some(Self { node, cluster })
    }
}

/// The organizational unit of a certificate that a voter has issued for a join token.
pub(crate) const TOKEN_UNIT: &str = "joined with a token";
pub(crate) const RESET_CONTEXT: &str = "riftmesh 2026 QUIC stateless reset";

/// The fields of a node certificate that riftmesh uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CertificateFacts {
    pub name: NodeName,
    pub role: Role,
    /// True if it says that its holder joined with a token. Those of earlier builds never do.
    pub has_token: bool,
    /// The hash of the holder's public key.
    pub key: BlobHash,
    /// The start of the validity period, in milliseconds since the Unix epoch.
    pub begins: Millis,
    /// The end of the validity period, in milliseconds since the Unix epoch.
    pub expires: Millis,
    /// The hash of the authority key identifier. Always present in certificates issued by riftmesh.
    pub issuer: Option<BlobHash>,
}

impl CertificateFacts {
    /// Parses a DER certificate. Does not verify the signature or validity period, which the TLS handshake does.
    pub fn read(certificate: &[u8]) -> Result<Self, CredentialError> {
        let parsed = parse(certificate)?;
        let names = parsed.subject_alternative_name().map_err(malformed)?;
        let names = names.map_or(&[][..], |extension| &extension.value.general_names);
        let names = names.iter().filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(*name),
            _ => None,
        });
        let not_a_node = |what: &str| {
            let subject = parsed.subject();
            CredentialError::NotANode(format!("`{subject}` does not carry exactly one {what}"))
        };
        let name = only(names.clone().filter_map(NodeName::parse));
        let name = name.ok_or_else(|| not_a_node("name of the form <node>.<cluster>.riftmesh"))?;
        let roles = [Role::Voter, Role::Worker].into_iter();
        let has = |role: &Role| {
            let wanted = NodeName::any_with_role(*role, name.cluster);
            names.clone().any(|name| name == wanted)
        };
        let role = only(roles.filter(has)).ok_or_else(|| not_a_node("role"))?;
        let validity = parsed.validity();
        let mut units = parsed.subject().iter_organizational_unit();
        Ok(Self {
            name,
            role,
            has_token: units.any(|unit| unit.as_str().is_ok_and(|unit| unit == TOKEN_UNIT)),
            key: BlobHash::of(parsed.public_key().raw),
            begins: date(validity.not_before),
            expires: date(validity.not_after),
            issuer: issuer(&parsed),
        })
    }
}

/// Converts to milliseconds since the Unix epoch.
fn date(time: ASN1Time) -> Millis {
    Millis::from_secs(u64::try_from(time.timestamp()).unwrap_or(0))
}

fn issuer(certificate: &X509Certificate<'_>) -> Option<BlobHash> {
    let mut extensions = certificate.iter_extensions();
    let named = extensions.find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::AuthorityKeyIdentifier(named) => named.key_identifier.as_ref(),
        _ => None,
    });
    named.map(|key| BlobHash::of(key.0))
}

/// Returns the hash of an authority's subject key identifier, which matches `issuer` in the certificates it signs.
pub(crate) fn key_of_authority(certificate: &[u8]) -> Result<BlobHash, CredentialError> {
    let parsed = parse(certificate)?;
    for extension in parsed.iter_extensions() {
        if let ParsedExtension::SubjectKeyIdentifier(own) = extension.parsed_extension() {
            return Ok(BlobHash::of(own.0));
        }
    }
    Err(malformed(
        "the authority's certificate does not identify its key",
    ))
}

fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    let first = items.next()?;
    items.next().is_none().then_some(first)
}

pub(crate) fn parse(certificate: &[u8]) -> Result<X509Certificate<'_>, CredentialError> {
    Ok(X509Certificate::from_der(certificate).map_err(malformed)?.1)
}

/// The maximum number of trusted authorities. There are two during a rotation.
const AUTHORITIES_MAX: usize = 2;

/// A node's private key and certificate, and the certificate authorities that it trusts.
pub struct NodeCredential {
    pub(crate) facts: CertificateFacts,
    pub(crate) certificate: CertificateDer<'static>,
    /// The authority that issued `certificate`.
    pub(crate) authority: CertificateDer<'static>,
    /// Additional trusted authorities.
    pub(crate) others: Vec<CertificateDer<'static>>,
    pub(crate) key: PrivatePkcs8KeyDer<'static>,
    /// Lets a restarted node reset its peers' stale connections, so it must be the same in each run.
    pub(crate) reset_key: [u8; 32],
}

impl fmt::Debug for NodeCredential {
    /// Omits the private key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, expires) = (self.facts.name, self.facts.expires);
        write!(f, "NodeCredential({name}, expires {expires})")
    }
}

impl NodeCredential {
    /// Creates a credential after verifying that `certificate` is a currently valid node certificate from `authority`.
    pub(crate) fn new(
        certificate: CertificateDer<'static>,
        authority: CertificateDer<'static>,
        key: PrivatePkcs8KeyDer<'static>,
        now: Millis,
    ) -> Result<Self, CredentialError> {
        let credential = Self {
            facts: CertificateFacts::read(&certificate)?,
            certificate,
            authority,
            others: Vec::new(),
            reset_key: blake3::derive_key(RESET_CONTEXT, key.secret_pkcs8_der()),
            key,
        };
        tls::check(&credential, now)?;
        Ok(credential)
    }

    /// Returns a copy that trusts exactly its issuer and the given DER `authorities`. Fails if they are too many, or if
    /// one is not an authority of this cluster.
    pub fn trusting(&self, authorities: &[Vec<u8>]) -> Result<Self, CredentialError> {
        let all = authorities.iter().cloned().map(CertificateDer::from);
        let others = Vec::from_iter(all.filter(|certificate| *certificate != self.authority));
        if others.len() >= AUTHORITIES_MAX {
            let reason = format!("{} authorities at a time", others.len() + 1);
            return Err(CredentialError::Malformed(reason));
        }
        for certificate in &others {
            let cluster = authority_cluster(certificate)?;
            if cluster != self.cluster() {
                let name = format!("an authority of {cluster}");
                return Err(CredentialError::WrongCluster(name));
            }
        }
        Ok(Self {
            facts: self.facts,
            certificate: self.certificate.clone(),
            authority: self.authority.clone(),
            others,
            key: self.key.clone_key(),
            reset_key: self.reset_key,
        })
    }

    /// Returns the DER certificates of the trusted authorities, the issuer's first.
    pub fn authorities(&self) -> Vec<Vec<u8>> {
        self.roots().map(|authority| authority.to_vec()).collect()
    }

    pub(crate) fn roots(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        std::iter::once(&self.authority).chain(&self.others)
    }

    /// Returns the hashed key identifiers of the trusted authorities; see [`CertificateFacts::issuer`].
    pub(crate) fn trusted_keys(&self) -> Result<BTreeSet<BlobHash>, CredentialError> {
        self.roots().map(|root| key_of_authority(root)).collect()
    }

    pub fn facts(&self) -> &CertificateFacts {
        &self.facts
    }

    pub fn node(&self) -> NodeId {
        self.facts.name.node
    }

    pub fn cluster(&self) -> ClusterId {
        self.facts.name.cluster
    }

    /// Returns the certificate's expiry, in milliseconds since the Unix epoch.
    pub fn expires(&self) -> Millis {
        self.facts.expires
    }

    /// Returns the time to renew the certificate (halfway through its validity), in milliseconds since the Unix epoch.
    pub fn renewal(&self) -> Millis {
        let (begins, expires) = (self.facts.begins, self.facts.expires);
        Millis(begins.0 + expires.since(begins).0 / 2)
    }

    /// Returns the hash of the issuing authority's certificate.
    pub fn authority(&self) -> BlobHash {
        BlobHash::of(&self.authority)
    }

    /// Returns the issuing authority's expiry, in milliseconds since the Unix epoch. All its certificates are invalid
    /// after that.
    pub fn authority_expires(&self) -> Result<Millis, CredentialError> {
        Ok(date(parse(&self.authority)?.validity().not_after))
    }

    /// Creates a certificate signing request for the same key; see [`NodeKey::request`].
    pub fn renewal_request(&self) -> Result<Vec<u8>, CredentialError> {
        NodeKey::from_der(&self.key)?.request()
    }

    /// Returns a copy with the certificate issued for [`NodeCredential::renewal_request`], unless it has a different
    /// node, key or role, or an untrusted issuer. `now` is wall-clock time.
    pub fn renewed(&self, certificate: &[u8], now: Millis) -> Result<Self, CredentialError> {
        let facts = CertificateFacts::read(certificate)?;
        let mut authorities = self.roots();
        let issuer = authorities.find(|authority| key_of_authority(authority).ok() == facts.issuer);
        let issuer = issuer.unwrap_or(&self.authority).clone();
        let renewed = Self::new(
            certificate.to_vec().into(),
            issuer,
            self.key.clone_key(),
            now,
        )?;
        let renewed = renewed.trusting(&self.authorities())?;
        if (renewed.facts.name, renewed.facts.role) != (self.facts.name, self.facts.role) {
            let reason = format!("{} became {}", self.facts.name, renewed.facts.name);
            return Err(CredentialError::NotANode(reason));
        }
        Ok(renewed)
    }

    /// Returns the private key, certificate and authorities as PEM. The result must be kept secret.
    pub fn to_pem(&self) -> String {
        let key = pem("PRIVATE KEY", self.key.secret_pkcs8_der());
        key + &pem("CERTIFICATE", &self.certificate) + &self.authorities_pem()
    }

    /// Returns the public certificates of the trusted authorities as PEM, for HTTPS clients.
    pub fn authorities_pem(&self) -> String {
        self.roots().map(|root| pem("CERTIFICATE", root)).collect()
    }

    /// Parses and verifies the output of [`NodeCredential::to_pem`]. `now` is wall-clock time.
    pub fn from_pem(text: &str, now: Millis) -> Result<Self, CredentialError> {
        let key = read_key(text)?;
        let mut found = read_certificates(text)?.into_iter();
        let (Some(certificate), Some(authority)) = (found.next(), found.next()) else {
            let reason = "a certificate and that of its authority are needed";
            return Err(malformed(reason));
        };
        let others: Vec<_> = found.map(|other| other.to_vec()).collect();
        Self::new(certificate, authority, key, now)?.trusting(&others)
    }

    /// Reads the authorities' DER certificates, the issuer's first, from a file written by [`NodeCredential::write`].
    /// Works even if the node's certificate has expired.
    pub fn authorities_in(path: &Path) -> Result<Vec<Vec<u8>>, CredentialError> {
        let text = secret::read(path)?;
        let found = read_certificates(&text)?.into_iter().skip(1);
        Ok(found.map(|authority| authority.to_vec()).collect())
    }

    /// Writes the credential to `path`, readable by its owner only.
    pub fn write(&self, path: &Path) -> Result<(), CredentialError> {
        secret::write(path, &self.to_pem())
    }

    /// Refuses a file that other users can read. `now` is wall-clock time.
    pub fn read(path: &Path, now: Millis) -> Result<Self, CredentialError> {
        Self::from_pem(&secret::read(path)?, now)
    }

    pub(crate) fn key(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(self.key.clone_key())
    }
}

/// Strips the byte order mark that editors on Windows add.
fn without_bom(text: &str) -> &[u8] {
    text.trim_start_matches('\u{feff}').as_bytes()
}

pub(crate) fn read_key(text: &str) -> Result<PrivatePkcs8KeyDer<'static>, CredentialError> {
    PrivatePkcs8KeyDer::from_pem_slice(without_bom(text))
        .map_err(|e| malformed(format!("private key: {e}")))
}

pub(crate) fn read_certificates(
    text: &str,
) -> Result<Vec<CertificateDer<'static>>, CredentialError> {
    CertificateDer::pem_slice_iter(without_bom(text))
        .collect::<Result<_, _>>()
        .map_err(|e| malformed(format!("certificate: {e}")))
}
