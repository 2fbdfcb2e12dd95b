//! Replaces the cluster's certificate authority without downtime.
//!
//! The state holds the certificates of authorities, never their keys. In the first phase every node starts to trust the
//! new authority as well, and the voters get its key from each other. In the second phase every node gets a certificate
//! from the new authority. Then the old authority is retired. Each phase waits for all nodes unless an operator forces
//! it to end.

pub(crate) mod table;

use std::fmt::{Display, Formatter, Result};

use riftmesh_base::{BlobHash, Millis, NodeId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthorityChange {
    /// The certificate of the current authority, as DER.
    pub present: Vec<u8>,
    /// The certificate of the new authority, as DER. Each certificate has at most `AUTHORITY_BYTES_MAX` bytes.
    pub next: Vec<u8>,
    /// The time of the request, in milliseconds since the Unix epoch.
    pub at: Millis,
}

/// A phase of a rotation. Nodes report their progress as the last phase that they completed.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum RotationPhase {
    /// Nodes learn to trust the next authority, and voters get its key.
    Trusting,
    /// Nodes get certificates of the next authority.
    Renewing,
}

impl Display for RotationPhase {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.pad(match self {
            Self::Trusting => "trusting",
            Self::Renewing => "renewing",
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RotationVerb {
    /// Starts a rotation. Repeating it with the same certificates changes nothing.
    Begin(AuthorityChange),
    /// Records that a node has completed a phase.
    Adopt {
        node: NodeId,
        /// The hash of the next authority's certificate.
        authority: BlobHash,
        step: RotationPhase,
    },
    /// Ends a phase. Refused until all nodes have completed it, unless forced.
    Advance {
        /// The phase to end; a repeat after that changes nothing.
        phase: RotationPhase,
        /// True to skip the nodes that have not reported. They need a new join token or the credential to rejoin.
        force: bool,
        /// The current time in milliseconds since the Unix epoch. Nodes with expired certificates are skipped.
        at: Millis,
    },
    /// Aborts the rotation. Allowed only in the first phase, before any node depends on the new authority.
    Abort,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthorityRecord {
    /// The hash of its certificate, as join tokens carry it.
    pub fingerprint: BlobHash,
    /// Its certificate, as DER.
    pub certificate: Vec<u8>,
}

impl AuthorityRecord {
    pub(crate) fn new(certificate: &[u8]) -> Self {
        Self {
            fingerprint: BlobHash::of(certificate),
            certificate: certificate.to_vec(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RotationView {
    pub present: AuthorityRecord,
    pub next: AuthorityRecord,
    pub phase: RotationPhase,
    /// The start of the rotation, in milliseconds since the Unix epoch.
    pub begun: Millis,
    /// The nodes that have completed the current phase.
    pub done: Vec<NodeId>,
    pub awaited: Vec<NodeId>,
}

/// An event in a rotation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RotationEvent {
    /// A rotation began.
    Began {
        /// The fingerprint of the new authority.
        next: BlobHash,
    },
    /// A node completed a phase.
    Adopted {
        /// The node's id.
        node: NodeId,
        /// The completed phase.
        step: RotationPhase,
    },
    /// Nodes get certificates of the next authority from now on.
    Renewing {
        /// The fingerprint of the new authority.
        next: BlobHash,
    },
    /// The new authority has replaced the old authority.
    Ended {
        /// The fingerprint of the new authority.
        present: BlobHash,
        /// The fingerprint of the old authority.
        retired: BlobHash,
    },
    /// The rotation was aborted.
    Aborted {
        /// The fingerprint of the abandoned authority.
        next: BlobHash,
    },
}

impl Display for RotationVerb {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Begin(change) => {
                let (present, next) = (BlobHash::of(&change.present), BlobHash::of(&change.next));
                write!(
                    f,
                    "replace authority {} by {}",
                    present.short(),
                    next.short()
                )
            }
            Self::Adopt {
                node,
                authority,
                step,
            } => write!(f, "{node} is {step} with authority {}", authority.short()),
            Self::Advance { phase, force, .. } => {
                let how = if *force { " by force" } else { "" };
                write!(f, "end the rotation's phase {phase}{how}")
            }
            Self::Abort => f.write_str("abort the rotation"),
        }
    }
}

impl Display for RotationEvent {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Began { next } => write!(f, "authority {} is now trusted as well", next.short()),
            Self::Adopted { node, step } => write!(f, "{node} is done with {step}"),
            Self::Renewing { next } => {
                write!(f, "authority {} issues certificates", next.short())
            }
            Self::Ended { present, retired } => write!(
                f,
                "authority {} has replaced {}",
                present.short(),
                retired.short()
            ),
            Self::Aborted { next } => {
                write!(f, "the rotation to authority {} is aborted", next.short())
            }
        }
    }
}
