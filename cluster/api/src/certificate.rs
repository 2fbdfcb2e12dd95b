//! The certificates of one node.

use riftmesh_base::Millis;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::answers::CertificateAnswer;

/// The certificate of the responding node, and that of its HTTPS listener.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct NodeCertificates {
    /// The certificate that the node shows to other nodes.
    #[serde(flatten)]
    pub node: CertificateAnswer,
    /// The expiry time of the certificate from `--api-cert`, if there is one, in milliseconds since the Unix epoch.
    #[serde(default)]
    pub api_expires: Option<Millis>,
}

impl NodeCertificates {
    /// Combines a node's certificate with the expiry time of its `--api-cert`.
    pub fn new(node: CertificateAnswer, api_expires: Option<Millis>) -> Self {
        Self { node, api_expires }
    }
}
