//! The cluster's own certificate authority: the root of all trust between nodes.

use std::fmt;
use std::path::Path;

use data_encoding::HEXLOWER;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData, SigningKey, date_time_ymd,
};
use riftmesh_base::{BlobHash, ClusterId, JoinTokenId, Millis, NodeId, Role};
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use rustls::pki_types::CertificateDer;
use zeroize::Zeroizing;

use crate::identity::{
    CredentialError, NodeCredential, NodeName, RESET_CONTEXT, TOKEN_UNIT, crypto, malformed, parse,
    read_certificates, read_key,
};
use crate::key::{KeyRequest, NodeKey};
use crate::secret::{self, pem};
use crate::token::TokenSecret;

/// Certificates are backdated by this much to allow for clock skew.
const CLOCK_SKEW: Millis = Millis::from_secs(3_600);
/// The lifetime of a certificate authority. It must be rotated before it expires.
const AUTHORITY_LIFETIME: Millis = Millis::from_secs(10 * 365 * 24 * 3_600);

/// The certificate authority of one cluster. Its holder can impersonate any node.
pub struct ClusterAuthority {
    cluster: ClusterId,
    certificate: CertificateDer<'static>,
    key: KeyPair,
}

impl fmt::Debug for ClusterAuthority {
    /// Omits the private key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterAuthority({})", self.cluster)
    }
}

impl ClusterAuthority {
    /// `now` is wall-clock time.
    pub fn create(cluster: ClusterId, now: Millis) -> Result<Self, CredentialError> {
        let NodeKey(key) = NodeKey::generate()?;
        let mut params = authority_params(cluster);
        set_validity(&mut params, now, AUTHORITY_LIFETIME);
        let certificate = params.self_signed(&key).map_err(crypto)?.der().clone();
        Ok(Self {
            cluster,
            certificate,
            key,
        })
    }

    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Returns the hash of the authority's certificate, which join tokens carry.
    pub fn fingerprint(&self) -> BlobHash {
        BlobHash::of(&self.certificate)
    }

    /// Returns the authority's public certificate as DER.
    pub fn certificate(&self) -> &[u8] {
        &self.certificate
    }

    /// Generates a key and certificate for `node`, valid for `lifetime` from `now` (wall-clock time). Meant for the
    /// node that holds the authority. Other nodes generate their own keys; see [`ClusterAuthority::certify`].
    pub fn issue(
        &self,
        node: NodeId,
        role: Role,
        lifetime: Millis,
        now: Millis,
    ) -> Result<NodeCredential, CredentialError> {
        let key = NodeKey::generate()?;
        let certificate = self.sign_params(self.node_params(node, role)?, &key.0, lifetime, now)?;
        let mut credential = key.certified(&certificate, &self.certificate, now)?;
        // Such a node has a new key in each run.
        let mut lasting = blake3::Hasher::new_derive_key(RESET_CONTEXT);
        lasting.update(self.key.serialized_der());
        credential.reset_key = lasting.update(&node.0.to_be_bytes()).finalize().into();
        Ok(credential)
    }

    /// Issues a DER certificate for a signing request. Only the public key is taken from the request; the caller
    /// chooses the node id and role.
    pub fn certify(
        &self,
        request: &KeyRequest,
        node: NodeId,
        role: Role,
        lifetime: Millis,
        now: Millis,
    ) -> Result<Vec<u8>, CredentialError> {
        let mut params = self.node_params(node, role)?;
        let subject = &mut params.distinguished_name;
        subject.push(DnType::OrganizationalUnitName, TOKEN_UNIT);
        self.sign_params(params, &request.0, lifetime, now)
    }

    fn node_params(&self, node: NodeId, role: Role) -> Result<CertificateParams, CredentialError> {
        let cluster = self.cluster;
        let names = [
            NodeName { node, cluster }.to_string(),
            NodeName::any_of(cluster),
            NodeName::any_with_role(role, cluster),
        ];
        let mut params = CertificateParams::new(names).map_err(crypto)?;
        let subject = &mut params.distinguished_name;
        subject.push(DnType::CommonName, format!("riftmesh node {node}"));

        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        Ok(params)
    }

    pub(crate) fn sign_params(
        &self,
        mut params: CertificateParams,
        key: &impl PublicKeyData,
        lifetime: Millis,
        now: Millis,
    ) -> Result<Vec<u8>, CredentialError> {
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, now, lifetime);
        let authority = authority_params(self.cluster);
        let issuer = Issuer::from_params(&authority, &self.key);
        let certificate = params.signed_by(key, &issuer).map_err(crypto)?;
        Ok(certificate.der().to_vec())
    }

    /// Returns the only secret with which the token `id` admits a voter. A voter is handed this authority's key, so
    /// nobody may make such a token who does not have the key already.
    pub fn voter_secret(&self, id: JoinTokenId) -> TokenSecret {
        let mut hasher =
            blake3::Hasher::new_derive_key("riftmesh 2026 secret of a voter's join token");
        hasher
            .update(self.key.serialized_der())
            .update(&id.0.to_be_bytes());
        TokenSecret(Zeroizing::new(hasher.finalize().into()))
    }

    /// Issues a DER certificate for a server with these host names and IP addresses, which must be ASCII. It names
    /// no node, so no node accepts it from a peer. `now` is wall-clock time.
    pub fn certify_server(
        &self,
        request: &KeyRequest,
        names: &[String],
        lifetime: Millis,
        now: Millis,
    ) -> Result<Vec<u8>, CredentialError> {
        let mut params = CertificateParams::new(names).map_err(crypto)?;
        let subject = &mut params.distinguished_name;
        subject.push(DnType::CommonName, "riftmesh API");
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        self.sign_params(params, &request.0, lifetime, now)
    }

    /// Signs that nodes may begin to run the binary with this hash until `expires`. The signature is in hex.
    pub fn sign_build(&self, hash: BlobHash, expires: Millis) -> Result<String, CredentialError> {
        let signature = self.key.sign(&build_statement(hash, expires));
        Ok(HEXLOWER.encode(&signature.map_err(crypto)?))
    }

    /// Returns the private key and certificate as PEM. The result must be kept secret.
    pub fn to_pem(&self) -> String {
        pem("PRIVATE KEY", self.key.serialized_der()) + &pem("CERTIFICATE", &self.certificate)
    }

    /// Parses the output of [`ClusterAuthority::to_pem`], and checks that the key matches the certificate.
    pub fn from_pem(text: &str) -> Result<Self, CredentialError> {
        let key = KeyPair::try_from(&read_key(text)?).map_err(crypto)?;
        let found = read_certificates(text)?;
        let [certificate] = <[_; 1]>::try_from(found)
            .map_err(|found| malformed(format!("{} certificates instead of 1", found.len())))?;
        let parsed = parse(&certificate)?;
        if parsed.public_key().subject_public_key.data.as_ref() != key.public_key_raw() {
            return Err(malformed("the key does not belong to the certificate"));
        }
        Ok(Self {
            cluster: authority_cluster(&certificate)?,
            certificate,
            key,
        })
    }

    /// Writes the authority to `path`, readable by its owner only.
    pub fn write(&self, path: &Path) -> Result<(), CredentialError> {
        secret::write(path, &self.to_pem())
    }

    /// Refuses a file that other users can read.
    pub fn read(path: &Path) -> Result<Self, CredentialError> {
        Self::from_pem(&secret::read(path)?)
    }
}

/// No certificate starts like this, so a signature of the one cannot pass for that of the other.
fn build_statement(hash: BlobHash, expires: Millis) -> Vec<u8> {
    format!("riftmesh build 1\n{hash}\n{}\n", expires.0).into_bytes()
}

/// True if `signature` comes from [`ClusterAuthority::sign_build`] of the authority with this DER certificate.
pub fn has_signed_build(
    authority: &[u8],
    hash: BlobHash,
    expires: Millis,
    signature: &str,
) -> bool {
    let (Ok(authority), Ok(signature)) = (parse(authority), HEXLOWER.decode(signature.as_bytes()))
    else {
        return false;
    };
    let key = &authority.public_key().subject_public_key.data;
    UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, key)
        .verify(&build_statement(hash, expires), &signature)
        .is_ok()
}

/// Returns the cluster id in an authority's certificate.
pub(crate) fn authority_cluster(certificate: &[u8]) -> Result<ClusterId, CredentialError> {
    let parsed = parse(certificate)?;
    let name = parsed.subject().iter_common_name().next();
    let name = name.and_then(|name| name.as_str().ok()).unwrap_or_default();
    let id = name.strip_prefix(AUTHORITY_NAME);
    let cluster = id.and_then(|id| id.parse().ok());
    cluster.ok_or_else(|| malformed(format!("`{name}` is not a cluster authority")))
}

/// The prefix of the authority's common name, which is followed by the cluster id.
const AUTHORITY_NAME: &str = "riftmesh authority ";

/// Returns the parameters of an authority's certificate. They depend only on `cluster`, because signing has to
/// reconstruct them.
fn authority_params(cluster: ClusterId) -> CertificateParams {
    let mut params = CertificateParams::default();
    let subject = &mut params.distinguished_name;
    subject.push(DnType::CommonName, format!("{AUTHORITY_NAME}{cluster}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![
        KeyUsagePurpose::KeyCertSign,
        KeyUsagePurpose::DigitalSignature,
    ];
    params
}

fn set_validity(params: &mut CertificateParams, now: Millis, lifetime: Millis) {
    let epoch = date_time_ymd(1970, 1, 1);
    params.not_before = epoch + now.since(CLOCK_SKEW).duration();
    params.not_after = epoch + (now + lifetime.min(AUTHORITY_LIFETIME)).duration();
}
