//! The certificate checks that both sides make after the TLS handshake: cluster, revocation and expiry.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quinn::{Connection, ConnectionError};
use riftmesh_base::time::wall_clock;
use riftmesh_base::{BlobHash, ClusterId, NodeId};
use rustls::pki_types::CertificateDer;
use tokio::sync::watch;

use super::peer_stats::EndpointStats;
use super::pool::DialFailure;
use super::{REJECTED, dial_errors};
use crate::identity::{CertificateFacts, CredentialError};

pub(super) type Revoked = Arc<BTreeSet<NodeId>>;

/// The reason for rejecting a peer: a metric label, and a message for both sides.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Reason {
    pub(super) label: &'static str,
    pub(super) text: String,
}

pub(super) struct CertificateChecks {
    cluster: ClusterId,
    revoked: watch::Sender<Revoked>,
    /// The hashed key identifiers of the trusted authorities.
    trusted: watch::Sender<BTreeSet<BlobHash>>,
    pub(super) refusals: RejectedPeers,
    pub(super) peer_stats: EndpointStats,
}

impl CertificateChecks {
    pub(super) fn new(cluster: ClusterId, trusted: BTreeSet<BlobHash>) -> Self {
        Self {
            cluster,
            trusted: watch::Sender::new(trusted),
            revoked: watch::Sender::new(Revoked::default()),
            refusals: RejectedPeers::default(),
            peer_stats: EndpointStats::default(),
        }
    }

    /// Replaces the set of revoked nodes. Returns true if it changed.
    pub(super) fn revoke(&self, nodes: BTreeSet<NodeId>) -> bool {
        self.revoked.send_if_modified(|revoked| {
            let changed = **revoked != nodes;
            if changed {
                *revoked = Arc::new(nodes);
            }
            changed
        })
    }

    /// Replaces the set of trusted authorities. Returns true if it changed.
    pub(super) fn trust(&self, trusted: BTreeSet<BlobHash>) -> bool {
        self.trusted.send_if_modified(|known| {
            let changed = *known != trusted;
            *known = trusted;
            changed
        })
    }

    /// Returns true if the certificate's issuer, which was trusted during the handshake, is still trusted.
    pub(super) fn is_trusted(&self, facts: &CertificateFacts) -> bool {
        has_trusted_issuer(facts, &self.trusted.borrow())
    }

    pub(super) fn is_revoked(&self, node: NodeId) -> bool {
        self.revoked.borrow().contains(&node)
    }

    /// Checks and returns the peer's certificate. On failure, counts the rejection and closes the connection with the
    /// reason.
    pub(super) fn check(&self, connection: &Connection) -> Result<CertificateFacts, Reason> {
        let facts = peer_certificate(connection).and_then(|facts| self.validate(facts));
        if let Err(reason) = &facts {
            self.refusals.note(reason.label);
            connection.close(REJECTED, reason.text.as_bytes());
        }
        facts
    }

    fn validate(&self, facts: CertificateFacts) -> Result<CertificateFacts, Reason> {
        let name = facts.name;
        let because = |label, what: &str| Reason {
            label,
            text: format!("the certificate of {name} {what}"),
        };
        if name.cluster != self.cluster {
            return Err(because("wrong-cluster", "belongs to another cluster"));
        }
        if self.is_revoked(name.node) {
            return Err(because("revoked", "was revoked"));
        }
        // TLS compares whole seconds, so it accepts a certificate for up to a second after it expires.
        if wall_clock() >= facts.expires {
            return Err(because("expired", "has expired"));
        }
        Ok(facts)
    }

    /// Counts and logs a failed handshake if this node rejected the peer's certificate.
    pub(super) fn note_failed(&self, address: SocketAddr, error: &ConnectionError) {
        let Some(label) = dial_errors::refused_here(error) else {
            return;
        };
        self.refusals.note(label);
        if let DialFailure::Untrusted(reason) = dial_errors::classify(error) {
            tracing::warn!(%address, reason, "refused");
        }
    }

    /// Counts and logs a join handshake that either side rejected. The usual cause is a join token for another cluster.
    pub(super) fn note_failed_join(&self, address: SocketAddr, error: &ConnectionError) {
        let label = dial_errors::refused_there(error).or_else(|| dial_errors::refused_here(error));
        let Some(label) = label else {
            return tracing::debug!(%address, %error, "a join handshake failed");
        };
        self.refusals.note(label);
        let reason = match label {
            "wrong-cluster" => "its join token belongs to another cluster",
            other => other,
        };
        tracing::warn!(%address, reason, "a join attempt was rejected");
    }

    /// Waits until the certificate expires or is revoked, or its authority is no longer trusted.
    pub(super) async fn invalidated(&self, facts: &CertificateFacts) -> Reason {
        let name = facts.name;
        let (mut revoked, mut trusted) = (self.revoked.subscribe(), self.trusted.subscribe());
        let left: Duration = facts.expires.since(wall_clock()).duration();
        tokio::select! {
            // The sender lives in `self`, so waiting cannot fail.
            _ = revoked.wait_for(|nodes| nodes.contains(&name.node)) => Reason {
                label: "revoked",
                text: format!("the certificate of {name} was revoked"),
            },
            _ = trusted.wait_for(|trusted| !has_trusted_issuer(facts, trusted)) => Reason {
                label: "authority-retired",
                text: format!("the certificate of {name} was issued by an authority that was replaced"),
            },
            () = tokio::time::sleep(left) => Reason {
                label: "expired",
                text: format!("the certificate of {name} has expired"),
            },
        }
    }
}

fn has_trusted_issuer(facts: &CertificateFacts, trusted: &BTreeSet<BlobHash>) -> bool {
    facts.issuer.is_none_or(|issuer| trusted.contains(&issuer))
}

fn peer_certificate(connection: &Connection) -> Result<CertificateFacts, Reason> {
    let because = |label, text: &str| Reason {
        label,
        text: text.to_owned(),
    };
    let identity = connection.peer_identity();
    let identity = identity.ok_or_else(|| because("no-certificate", "no certificate was shown"))?;
    let chain = identity
        .downcast::<Vec<CertificateDer<'static>>>()
        .map_err(|_| because("not-a-node", "the peer's identity is not a certificate"))?;
    let leaf = chain.first();
    let leaf = leaf.ok_or_else(|| because("no-certificate", "the certificate shown is empty"))?;
    CertificateFacts::read(leaf).map_err(|error: CredentialError| Reason {
        label: "not-a-node",
        text: error.to_string(),
    })
}

/// Counts rejected peers by reason. Reasons are static strings, which keeps the map small.
#[derive(Debug, Default)]
pub struct RejectedPeers(Mutex<BTreeMap<&'static str, u64>>);

impl RejectedPeers {
    pub fn note(&self, reason: &'static str) {
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *counts.entry(reason).or_default() += 1;
    }

    pub fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}
