//! Responses about certificates and the certificate authority (CA).

use std::collections::BTreeMap;

use riftmesh_base::{BlobHash, ClusterId, Millis};
use riftmesh_statemachine::roster::Role;
use riftmesh_statemachine::rotation::RotationPhase;
use riftmesh_statemachine::trust::{CertificateRecord, Revocation};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The certificate of the responding node, and that of its HTTPS listener.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NodeCertificates")]
pub struct CertificateAnswer {
    /// The cluster that the certificate is valid for.
    pub cluster: ClusterId,
    /// The role that the certificate grants.
    pub role: Role,
    /// The hash of the issuing CA's certificate.
    pub authority: BlobHash,
    /// The hashes of all CA certificates that the node trusts, the issuer's first.
    pub trusted: Vec<BlobHash>,
    /// Hash of the node's public key.
    pub key: BlobHash,
    /// Valid from, in milliseconds since the Unix epoch.
    pub issued: Millis,
    /// The renewal time, in milliseconds since the Unix epoch.
    pub renews: Millis,
    /// The expiry time, in milliseconds since the Unix epoch.
    pub expires: Millis,
    /// The time left until expiry, or zero if the certificate has expired.
    pub expires_in_ms: u64,
    /// The expiry time of the issuing CA.
    #[serde(default)]
    pub authority_expires: Option<Millis>,
    /// True if the node has the CA's key, and so issues its own certificates.
    pub holds_authority: bool,
    /// The number of times that this node has rejected a peer since it started, by reason.
    pub refused: BTreeMap<String, u64>,
    /// The expiry time of the certificate from `--api-cert`, if there is one, in milliseconds since the Unix epoch.
    #[serde(default)]
    pub api_expires: Option<Millis>,
}

/// The certificates that were issued for join tokens, and the revocations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CertificatesAnswer {
    /// The issued certificates, sorted by node.
    pub certificates: Vec<CertificateRecord>,
    /// The nodes whose certificates were revoked.
    pub revoked: Vec<Revocation>,
}

/// The replicated state of the certificate authority.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuthorityAnswer {
    /// The hashes of the trusted CA certificates, the active one first. Empty if the cluster has only ever had its
    /// initial CA.
    pub trusted: Vec<BlobHash>,
    /// The CA rotation in progress, if any.
    pub rotation: Option<RotationAnswer>,
}

/// The progress of a CA rotation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RotationAnswer {
    /// The hash of the new CA's certificate.
    pub next: BlobHash,
    /// The current phase.
    pub phase: RotationPhase,
    /// The start time, in milliseconds since the Unix epoch.
    pub begun: Millis,
    /// The names of the nodes that have completed the phase.
    pub done: Vec<String>,
    /// The names of the nodes that have not completed the phase.
    pub awaited: Vec<String>,
}
