//! Join tokens, the certificates issued for them, revocations, and API keys.
//!
//! The certificate authority's key stays in a file on the voters. Only the bookkeeping is replicated, so that a token
//! with N uses admits at most N nodes however many voters issue certificates.
//!
//! Certificates expire in real time, while cluster time stops without a leader. So all times here are wall-clock
//! milliseconds since the Unix epoch, stamped by the voter that proposes the command.

pub mod keys;
pub mod rate;
pub mod rights;
pub(crate) mod table;

use std::fmt::{Display, Formatter, Result};

use riftmesh_base::{ApiKeyId, BlobHash, JoinTokenId, Millis, NodeId, Role};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::keys::KeyVerb;
use self::rights::NodeRights;
use crate::cluster::rotation::{RotationEvent, RotationVerb};
use crate::form::added;

/// An operation on join tokens, certificates or API keys. Only voters may propose it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TrustVerb {
    /// Makes a join token. A repeat with the same values changes nothing.
    CreateToken(NewToken),
    /// Revokes a join token. Nodes that have already joined with it stay.
    RevokeToken {
        id: JoinTokenId,
    },
    /// Admits a node. Until the token expires, the same node may retry with the same key without spending another use.
    SpendToken(Spend),
    /// Records that a node's certificate was renewed for the same key.
    RenewCertificate {
        node: NodeId,
        /// The hash of the node's public key.
        key: BlobHash,
        /// The proposing voter's wall-clock time.
        at: Millis,
    },
    /// Revokes a node permanently: its session ends, other nodes reject it, and its id cannot join again. Refused for
    /// voters, because that would change the quorum.
    RevokeCertificate {
        node: NodeId,
        /// The operator's reason, at most `NOTE_BYTES_MAX` bytes.
        reason: String,
        /// The proposing voter's wall-clock time.
        at: Millis,
    },
    Rotate(RotationVerb),
    /// Creates, revokes or rotates an API key. From level 8 on.
    Key(KeyVerb),
    /// Replaces the rights of a node that joined with a token. The jobs that it holds go on. From level 10 on.
    Allow {
        node: NodeId,
        rights: NodeRights,
    },
}

/// The parameters of a new join token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewToken {
    /// The token's random id.
    pub id: JoinTokenId,
    /// The hash of the token's secret. The secret itself is never replicated.
    pub secret: BlobHash,
    /// The role of admitted nodes. Below level 9 it must be worker.
    pub role: Role,
    /// The number of nodes that the token admits, from 1 to `TOKEN_USES_MAX`.
    pub uses: u32,
    /// The expiry time, at most `TOKEN_LIFETIME_MAX` after `at`.
    pub expires: Millis,
    /// The creation time.
    pub at: Millis,
    /// What admitted workers may do beyond the learning loop. Anything but the default needs level 10.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    #[schemars(with = "NodeRights")]
    pub rights: NodeRights,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spend {
    pub token: JoinTokenId,
    /// The hash of the secret that was shown.
    pub secret: BlobHash,
    pub node: NodeId,
    /// The hash of the node's public key.
    pub key: BlobHash,
    /// The proposing voter's wall-clock time.
    pub at: Millis,
}

/// A join token for display, without the hash of its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JoinTokenView {
    /// The join token's id.
    pub id: JoinTokenId,
    /// The role of admitted nodes.
    pub role: Role,
    /// The total number of nodes that the token admits.
    pub uses: u32,
    /// The nodes that have joined with the token.
    pub nodes: Vec<NodeId>,
    /// The creation time.
    pub created: Millis,
    /// The expiry time.
    pub expires: Millis,
    /// True if it was revoked.
    pub revoked: bool,
    /// What admitted workers may do beyond the learning loop.
    #[serde(default)]
    pub rights: NodeRights,
}

/// A certificate the cluster has issued to a node that joined with a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CertificateRecord {
    /// The node's id.
    pub node: NodeId,
    /// The role that the certificate permits.
    pub role: Role,
    /// The hash of its public key.
    pub key: BlobHash,
    /// The token with which the node last joined.
    pub token: JoinTokenId,
    /// The time at which the current certificate was issued.
    pub issued: Millis,
    /// The expiry time of the current certificate.
    pub expires: Millis,
}

/// The record of a revoked node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Revocation {
    /// The node's id.
    pub node: NodeId,
    /// The time of the revocation.
    pub at: Millis,
    /// The time at which the node's last certificate expires.
    pub until: Millis,
    /// The operator's reason.
    pub reason: String,
}

/// The reason why a node may not join or renew its certificate.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum JoinFault {
    /// The token does not exist, or was evicted after it expired.
    #[error("the cluster has no such join token; `riftmesh token create` on a voter makes one")]
    UnknownToken,
    /// The token's id is right and its secret is not.
    #[error("the secret of the join token is wrong")]
    WrongSecret,
    /// The token has expired.
    #[error("the join token has expired; `riftmesh token create` on a voter makes a new one")]
    TokenExpired,
    /// An operator revoked the token.
    #[error("the join token was revoked")]
    TokenRevoked,
    /// The token has no uses left.
    #[error(
        "the join token is used up: it let in as many nodes as it was made for; `riftmesh token create` on a voter makes a new one"
    )]
    TokenUsedUp,
    /// The node's id belongs to another key.
    #[error(
        "another key is known under this node id; start with an empty data directory to be a new node"
    )]
    NodeTaken,
    /// An operator revoked the node.
    #[error(
        "this node was revoked; start with an empty data directory and a new token to be a new node"
    )]
    NodeRevoked,
    /// The node has no recorded certificate to renew.
    #[error("the cluster has no record of a certificate of this node; join again with a token")]
    NotCertified,
}

impl JoinFault {
    /// Returns a short label for metrics.
    pub fn word(self) -> &'static str {
        match self {
            Self::UnknownToken => "unknown-token",
            Self::WrongSecret => "wrong-secret",
            Self::TokenExpired => "token-expired",
            Self::TokenRevoked => "token-revoked",
            Self::TokenUsedUp => "token-used-up",
            Self::NodeTaken => "node-taken",
            Self::NodeRevoked => "node-revoked",
            Self::NotCertified => "not-certified",
        }
    }
}

/// A change to join tokens, API keys, certificates or the certificate authority.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TrustEvent {
    /// A join token was made.
    TokenCreated {
        /// The join token's id.
        id: JoinTokenId,
    },
    /// A join token was revoked.
    TokenRevoked {
        /// The join token's id.
        id: JoinTokenId,
    },
    /// A node joined.
    NodeJoined {
        /// The node's id.
        node: NodeId,
        /// The token with which the node joined.
        token: JoinTokenId,
    },
    /// A node's certificate was renewed.
    CertificateRenewed {
        /// The node's id.
        node: NodeId,
    },
    /// A node was revoked.
    NodeRevoked {
        /// The node's id.
        node: NodeId,
    },
    /// The authority is being replaced.
    Rotation(RotationEvent),
    /// An API key was made.
    KeyCreated {
        /// The key's id.
        id: ApiKeyId,
    },
    /// An API key was revoked.
    KeyRevoked {
        /// The key's id.
        id: ApiKeyId,
    },
    /// An API key was replaced.
    KeyRotated {
        /// The key that ends.
        old: ApiKeyId,
        /// Its successor.
        new: ApiKeyId,
    },
}

impl Display for TrustVerb {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::CreateToken(new) => {
                let (id, uses, role, life) =
                    (new.id, new.uses, new.role, new.expires.since(new.at));
                write!(f, "join token {id} for {uses} as {role}, for {life}")?;
                if added::is_default(&new.rights) {
                    return Ok(());
                }
                write!(f, ", to {}", new.rights)
            }
            Self::RevokeToken { id } => write!(f, "revoke join token {id}"),
            Self::SpendToken(spend) => {
                write!(f, "let {} in with token {}", spend.node, spend.token)
            }
            Self::RenewCertificate { node, .. } => write!(f, "renew the certificate of {node}"),
            Self::RevokeCertificate { node, reason, .. } => {
                write!(f, "revoke {node}: {reason}")
            }
            Self::Rotate(verb) => verb.fmt(f),
            Self::Key(verb) => verb.fmt(f),
            Self::Allow { node, rights } => write!(f, "let {node} {rights}"),
        }
    }
}

impl Display for TrustEvent {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::TokenCreated { id } => write!(f, "join token {id} is created"),
            Self::TokenRevoked { id } => write!(f, "join token {id} is revoked"),
            Self::NodeJoined { node, token } => write!(f, "{node} joins with token {token}"),
            Self::CertificateRenewed { node } => write!(f, "the certificate of {node} is renewed"),
            Self::NodeRevoked { node } => write!(f, "{node} is revoked"),
            Self::Rotation(event) => event.fmt(f),
            Self::KeyCreated { id } => write!(f, "key {id} is created"),
            Self::KeyRevoked { id } => write!(f, "key {id} is revoked"),
            Self::KeyRotated { old, new } => write!(f, "key {old} is replaced by {new}"),
        }
    }
}
