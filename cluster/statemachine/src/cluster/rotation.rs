//! Replaces the cluster's certificate authority without downtime.
//!
//! The state holds the certificates of authorities, never their keys. In the first phase every node starts to trust the
//! new authority as well, and the voters get its key from each other. In the second phase every node gets a certificate
//! from the new authority. Then the old authority is retired. Each phase waits for all nodes unless an operator forces
//! it to end.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

use riftmesh_base::{BlobHash, Millis, NodeId, Role};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cause::{Cause, Quantity};
use crate::cluster::trust::TrustEvent;
use crate::effect::Effect;
use crate::reply::{Replied, Reply};
use crate::state::State;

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
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.serialize(f)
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
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Begin(change) => {
                let [present, next] =
                    [&change.present, &change.next].map(|it| BlobHash::of(it).short());
                write!(f, "replace authority {present} by {next}")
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
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Began { next } => write!(f, "authority {} is now trusted as well", next.short()),
            Self::Adopted { node, step } => write!(f, "{node} is done with {step}"),
            Self::Renewing { next } => {
                write!(f, "authority {} issues certificates", next.short())
            }
            Self::Ended { present, retired } => {
                let (present, retired) = (present.short(), retired.short());
                write!(f, "authority {present} has replaced {retired}")
            }
            Self::Aborted { next } => {
                write!(f, "the rotation to authority {} is aborted", next.short())
            }
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Authorities {
    /// `None` before the first rotation, when nodes trust the authority that they were set up with.
    present: Option<AuthorityRecord>,
    rotation: Option<Rotation>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Rotation {
    present: AuthorityRecord,
    next: AuthorityRecord,
    phase: RotationPhase,
    begun: Millis,
    /// The last phase that each node has completed. Contains only known nodes, which bounds its size.
    adopted: BTreeMap<NodeId, RotationPhase>,
}

impl Authorities {
    pub fn reports(&self) -> impl Iterator<Item = NodeId> {
        let rotation = self.rotation.iter();
        rotation.flat_map(|rotation| rotation.adopted.keys().copied())
    }
}

impl From<RotationEvent> for Effect {
    fn from(event: RotationEvent) -> Self {
        Self::Trust(TrustEvent::Rotation(event))
    }
}

impl State {
    pub(crate) fn rotate(&mut self, verb: &RotationVerb) -> Replied {
        match verb {
            RotationVerb::Begin(change) => self.begin_rotation(change),
            RotationVerb::Adopt {
                node,
                authority,
                step,
            } => self.adopt(*node, *authority, *step),
            RotationVerb::Advance { phase, force, at } => {
                self.advance_rotation(*phase, *force, *at)
            }
            RotationVerb::Abort => self.abort_rotation(),
        }
    }

    fn begin_rotation(&mut self, change: &AuthorityChange) -> Replied {
        Quantity::AuthorityBytes.check(change.present.len())?;
        Quantity::AuthorityBytes.check(change.next.len())?;
        (change.present != change.next).ok_or(Cause::SameAuthority)?;
        let present = AuthorityRecord::new(&change.present);
        let next = AuthorityRecord::new(&change.next);
        if let Some(rotation) = &self.authorities.rotation {
            if (&rotation.present, &rotation.next) == (&present, &next) {
                return Ok(Reply::Done);
            }
            return Err(Cause::RotationRunning {
                authority: rotation.next.fingerprint,
            });
        }
        if let Some(known) = self.authorities.present.as_ref()
            && *known != present
        {
            return Err(Cause::AuthorityChanged {
                authority: known.fingerprint,
                expected: present.fingerprint,
            });
        }
        let began = RotationEvent::Began {
            next: next.fingerprint,
        };
        self.effects.push(began.into());
        self.authorities.rotation = Some(Rotation {
            present,
            next,
            phase: RotationPhase::Trusting,
            begun: change.at,
            adopted: BTreeMap::new(),
        });
        Ok(Reply::Done)
    }

    fn adopt(&mut self, node: NodeId, authority: BlobHash, step: RotationPhase) -> Replied {
        if !self.nodes.roster.contains_key(&node) && !self.trust.is_certified(node) {
            return Err(Cause::UnknownNode { node });
        }
        let rotation = self.authorities.rotation.as_mut();
        let rotation = rotation.filter(|rotation| rotation.next.fingerprint == authority);
        let rotation = rotation.ok_or(Cause::NoRotation { authority })?;
        if step > rotation.phase {
            return Err(Cause::RotationStepTooEarly {
                current: rotation.phase,
                step,
            });
        }
        if rotation.adopted.get(&node).is_none_or(|had| *had < step) {
            rotation.adopted.insert(node, step);
            self.effects
                .push(RotationEvent::Adopted { node, step }.into());
        }
        Ok(Reply::Done)
    }

    fn advance_rotation(&mut self, phase: RotationPhase, force: bool, at: Millis) -> Replied {
        let awaited = self.awaited(at);
        let under_way = self.authorities.rotation.as_mut();
        let Some(rotation) = under_way.filter(|rotation| rotation.phase <= phase) else {
            return Ok(Reply::Done);
        };
        if rotation.phase < phase {
            return Err(Cause::RotationPhaseDiffers {
                current: rotation.phase,
                phase,
            });
        }
        if let (false, Some(first)) = (force, awaited.first()) {
            return Err(Cause::RotationWaiting {
                nodes: awaited.len(),
                first: *first,
            });
        }
        // A voter must have the new key, or no certificate could be issued after the rotation.
        let roster = &self.nodes.roster;
        let votes = |node| roster.get(node).map(|entry| entry.record.role) == Some(Role::Voter);
        let done = rotation.adopted.iter().filter(|(_, step)| **step >= phase);
        if !done.clone().any(|(node, _)| votes(node)) {
            return Err(Cause::NoVoterHasKey);
        }
        match phase {
            RotationPhase::Trusting => {
                rotation.phase = RotationPhase::Renewing;
                let next = rotation.next.fingerprint;
                self.effects.push(RotationEvent::Renewing { next }.into());
            }
            RotationPhase::Renewing => {
                let present = rotation.next.clone();
                let ended = RotationEvent::Ended {
                    present: present.fingerprint,
                    retired: rotation.present.fingerprint,
                };
                *self.authorities = Authorities {
                    present: Some(present),
                    rotation: None,
                };
                self.effects.push(ended.into());
            }
        }
        Ok(Reply::Done)
    }

    fn abort_rotation(&mut self) -> Replied {
        if let Some(rotation) = &self.authorities.rotation {
            let next = rotation.next.fingerprint;
            if rotation.phase > RotationPhase::Trusting {
                return Err(Cause::RotationNotAbortable { authority: next });
            }
            self.authorities.rotation = None;
            self.effects.push(RotationEvent::Aborted { next }.into());
        }
        Ok(Reply::Done)
    }

    pub(crate) fn forget_reports(&mut self) {
        let (roster, trust) = (&self.nodes.roster, &self.trust);
        if let Some(rotation) = &mut self.authorities.rotation {
            rotation
                .adopted
                .retain(|node, _| roster.contains_key(node) || trust.is_certified(*node));
        }
    }

    /// Returns the nodes that have not completed the current phase, among roster members and nodes with a certificate
    /// that is valid at `at`. Revoked nodes and nodes whose recorded certificate has expired are skipped.
    fn awaited(&self, at: Millis) -> Vec<NodeId> {
        let Some(rotation) = &self.authorities.rotation else {
            return Vec::new();
        };
        let certified = self.certificates().filter(|known| known.expires > at);
        let mut nodes: Vec<_> = certified.map(|known| known.node).collect();
        let roster = self.nodes.roster.keys().copied();
        let is_valid = |node| {
            self.certificate_expiry(node)
                .is_none_or(|expires| expires > at)
        };
        nodes.extend(roster.filter(|node| !self.trust.is_certified(*node) && is_valid(*node)));
        nodes.sort_unstable();
        nodes.retain(|node| {
            self.trust.check_not_revoked(*node).is_ok()
                && rotation.adopted.get(node) < Some(&rotation.phase)
        });
        nodes
    }

    /// Returns the rotation under way; `at` is wall-clock time.
    pub fn rotation(&self, at: Millis) -> Option<RotationView> {
        let rotation = self.authorities.rotation.as_ref()?;
        let done = rotation.adopted.iter();
        let done = done.filter(|(_, step)| **step >= rotation.phase);
        Some(RotationView {
            present: rotation.present.clone(),
            next: rotation.next.clone(),
            phase: rotation.phase,
            begun: rotation.begun,
            done: done.map(|(node, _)| *node).collect(),
            awaited: self.awaited(at),
        })
    }

    /// Returns the trusted authorities, the current authority first. Empty before the first rotation, when nodes trust
    /// the authority that they were set up with.
    pub fn authorities(&self) -> Vec<&AuthorityRecord> {
        match &self.authorities.rotation {
            Some(rotation) => vec![&rotation.present, &rotation.next],
            None => self.authorities.present.iter().collect(),
        }
    }
}
