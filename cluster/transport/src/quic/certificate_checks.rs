//! The certificate checks that both sides make after the TLS handshake: cluster, revocation and expiry.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use quinn::{Connection, ConnectionError};
use riftmesh_base::mutex::Mutex;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{BlobHash, ClusterId, NodeId};
use rustls::pki_types::CertificateDer;
use tokio::sync::watch;

use super::peer_stats::EndpointStats;
use super::pool::DialFailure;
use super::{REJECTED, dial_errors};
use crate::identity::CertificateFacts;

/// The reason for rejecting a peer: a metric label, and a message for both sides.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Reason {
    pub(super) label: &'static str,
    pub(super) text: String,
}

impl Reason {
    fn new(label: &'static str, text: impl ToString) -> Self {
        let text = text.to_string();
        Self { label, text }
    }

    fn about(facts: &CertificateFacts, label: &'static str, what: &str) -> Self {
        Self::new(label, format!("the certificate of {} {what}", facts.name))
    }
}

pub(super) struct CertificateChecks {
    pub(super) cluster: ClusterId,
    revoked: watch::Sender<BTreeSet<NodeId>>,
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
            revoked: watch::Sender::default(),
            refusals: RejectedPeers::default(),
            peer_stats: EndpointStats::default(),
        }
    }

    /// Replaces the set of revoked nodes. Returns true if it changed.
    pub(super) fn revoke(&self, nodes: BTreeSet<NodeId>) -> bool {
        replace(&self.revoked, nodes)
    }

    /// Replaces the set of trusted authorities. Returns true if it changed.
    pub(super) fn trust(&self, trusted: BTreeSet<BlobHash>) -> bool {
        replace(&self.trusted, trusted)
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
        let (label, what) = if facts.name.cluster != self.cluster {
            ("wrong-cluster", "belongs to another cluster")
        } else if self.is_revoked(facts.name.node) {
            ("revoked", "was revoked")
        } else if wall_clock() >= facts.expires {
            // TLS compares whole seconds, so it accepts a certificate for up to a second after it expires.
            ("expired", "has expired")
        } else {
            return Ok(facts);
        };
        Err(Reason::about(&facts, label, what))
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
        let (mut revoked, mut trusted) = (self.revoked.subscribe(), self.trusted.subscribe());
        let left: Duration = facts.expires.since(wall_clock()).duration();
        let (label, what) = tokio::select! {
            // The sender lives in `self`, so waiting cannot fail.
            _ = revoked.wait_for(|nodes| nodes.contains(&facts.name.node)) => ("revoked", "was revoked"),
            _ = trusted.wait_for(|trusted| !has_trusted_issuer(facts, trusted)) => {
                ("authority-retired", "was issued by an authority that was replaced")
            }
            () = tokio::time::sleep(left) => ("expired", "has expired"),
        };
        Reason::about(facts, label, what)
    }
}

/// Replaces the watched value and wakes its watchers if `new` differs. Returns true if it did.
fn replace<T: PartialEq>(watched: &watch::Sender<T>, new: T) -> bool {
    watched.send_if_modified(|known| std::mem::replace(known, new) != *known)
}

fn has_trusted_issuer(facts: &CertificateFacts, trusted: &BTreeSet<BlobHash>) -> bool {
    facts.issuer.is_none_or(|issuer| trusted.contains(&issuer))
}

fn peer_certificate(connection: &Connection) -> Result<CertificateFacts, Reason> {
    let missing = |text| Reason::new("no-certificate", text);
    let identity = connection.peer_identity();
    let identity = identity.ok_or_else(|| missing("no certificate was shown"))?;
    let chain = identity
        .downcast::<Vec<CertificateDer<'static>>>()
        .map_err(|_| Reason::new("not-a-node", "the peer's identity is not a certificate"))?;
    let leaf = chain.first();
    let leaf = leaf.ok_or_else(|| missing("the certificate shown is empty"))?;
    CertificateFacts::read(leaf).map_err(|error| Reason::new("not-a-node", error))
}

/// Counts rejected peers by reason. Reasons are static strings, which keeps the map small.
#[derive(Debug, Default)]
pub struct RejectedPeers(Mutex<BTreeMap<&'static str, u64>>);

impl RejectedPeers {
    pub fn note(&self, reason: &'static str) {
        *self.0.lock().entry(reason).or_default() += 1;
    }

    pub fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.0.lock().clone()
    }
}
