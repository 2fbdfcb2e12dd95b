//! A node's part in rotating the certificate authority: it updates its trust store, renews its certificate under the
//! new authority, and reports each phase.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use riftmesh_base::time::wall_clock;
use riftmesh_base::{BlobHash, NodeId, Role};
use riftmesh_httpd::answer::AnswerError;
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::State;
use riftmesh_statemachine::bounds::{AUTHORITY_BYTES_MAX, REVOCATIONS_MAX};
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::rotation::{AuthorityChange, RotationPhase, RotationVerb};
use riftmesh_statemachine::trust::TrustVerb;
use riftmesh_transport::{NodeCredential, QuicLink};
use tokio::time::sleep;

use super::keeper::{CertificateKeeper, Expiries, fingerprints};
use crate::peers::answer::invalid;
use crate::peers::client::{NodeClient, deadlines};
use crate::peers::protocol::{AuthorityState, Request, Response};

const TRUSTED_MAX: usize = 2;
const CURRENT_MAX: Duration = Duration::from_secs(2);
/// The timeout for starting a rotation, which leaves time to answer the operator within two seconds.
const BEGIN_MAX: Duration = Duration::from_millis(1_400);

pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(15);

pub fn authority_state(state: &State) -> AuthorityState {
    let (rotation, trusted) = (state.rotation(wall_clock()), state.authorities());
    AuthorityState {
        trusted: Vec::from_iter(trusted.into_iter().map(|it| it.certificate.clone())),
        rotation: rotation.map(|rotation| (rotation.next.fingerprint, rotation.phase)),
    }
}

impl AuthorityState {
    /// Checks the size limits, and that the next authority is among the trusted ones.
    fn check(&self) -> anyhow::Result<()> {
        let trusted = &self.trusted;
        let small = |certificate: &Vec<u8>| certificate.len() <= AUTHORITY_BYTES_MAX;
        let next = self.rotation.map(|(next, _)| next);
        let known = |next| trusted.iter().any(|known| BlobHash::of(known) == next);
        ensure!(
            trusted.len() <= TRUSTED_MAX && trusted.iter().all(small) && next.is_none_or(known),
            "malformed list of certificate authorities"
        );
        Ok(())
    }

    /// Returns the authority that should issue certificates, or `None` before the first rotation.
    fn wanted(&self) -> Option<BlobHash> {
        match self.rotation {
            Some((next, RotationPhase::Renewing)) => Some(next),
            Some(_) | None => self.trusted.first().map(|known| BlobHash::of(known)),
        }
    }
}

pub async fn watch_authorities(keeper: Arc<CertificateKeeper>, raft: RaftNode, client: NodeClient) {
    let mut asked = tokio::time::Instant::now();
    // Catch up first, because the state may be outdated after a restart.
    while raft.linearizable(CURRENT_MAX).await.is_err() {
        // A spare voter has no log to learn from.
        if !raft.status().initialised && asked.elapsed() >= POLL_INTERVAL {
            ask_for_authorities(&keeper, &client).await;
            asked = tokio::time::Instant::now();
        }
        sleep(CHECK_INTERVAL).await;
    }
    loop {
        let authority_state = raft.read(|_, state| authority_state(state));
        keeper.reconcile(&authority_state, &client).await;
        sleep(CHECK_INTERVAL).await;
    }
}

pub async fn poll_authorities(keeper: Arc<CertificateKeeper>, client: NodeClient) {
    loop {
        ask_for_authorities(&keeper, &client).await;
        sleep(POLL_INTERVAL).await;
    }
}

async fn ask_for_authorities(keeper: &CertificateKeeper, client: &NodeClient) {
    match client.ask_patiently(Request::Authorities).await {
        Ok(Response::Authorities { authority_state }) => {
            keeper.reconcile(&authority_state, client).await
        }
        Ok(other) => tracing::warn!(?other, "unexpected response to a request for authorities"),
        Err(error) => tracing::debug!(%error, "cannot fetch the trusted authorities"),
    }
}

impl CertificateKeeper {
    /// Brings this node in line with the cluster's authorities. The next poll retries after a failure.
    async fn reconcile(&self, state: &AuthorityState, client: &NodeClient) {
        if let Err(error) = self.follow(state, client).await {
            let reason = format!("{error:#}");
            tracing::warn!(
                reason,
                "cannot complete the authority rotation step; retrying"
            );
        }
    }

    async fn follow(&self, state: &AuthorityState, client: &NodeClient) -> anyhow::Result<()> {
        state.check()?;
        let Some(wanted) = state.wanted() else {
            return self.forget_rotation().await;
        };
        self.trust(&state.trusted).await?;
        if let Some((next, _)) = state.rotation {
            self.get_key(next, client).await?;
        }
        if self.credential.lock().await.authority() != wanted {
            self.renew_under(wanted, client).await?;
        }
        let Some((authority, step)) = state.rotation else {
            return self.forget_rotation().await;
        };
        // Each phase is reported once.
        let node = self.credential.lock().await.node();
        let mut reported = self.reported.lock().await;
        if *reported != state.rotation {
            let adopted = TrustVerb::Rotate(RotationVerb::Adopt {
                node,
                authority,
                step,
            });
            client.commit(Body::Trust(adopted)).await?;
            *reported = state.rotation;
        }
        Ok(())
    }

    /// Sets the trust store to `authorities` plus the issuer of the node's own certificate.
    async fn trust(&self, authorities: &[Vec<u8>]) -> anyhow::Result<()> {
        let mut credential = self.credential.lock().await;
        let updated = credential.trusting(authorities)?;
        if updated.authorities() != credential.authorities() {
            self.install(&mut credential, updated)?;
            let authorities = authorities.len();
            tracing::info!(authorities, "updated the trusted authorities");
        }
        Ok(())
    }

    /// Fetches the next authority's key from another voter, if this node issues certificates.
    async fn get_key(&self, next: BlobHash, client: &NodeClient) -> anyhow::Result<()> {
        let Some(ring) = &self.ring else {
            return Ok(());
        };
        let role = self.credential.lock().await.facts().role;
        // Workers may not fetch keys, so an operator must copy the next credential to them.
        if role == Role::Worker || ring.get(next).is_some() {
            return Ok(());
        }
        let answer = client.ask_patiently(Request::AuthorityKey { authority: next });
        let answer = answer
            .await
            .context("no voter provided the next authority's key")?;
        let Response::AuthorityKey { key } = answer else {
            bail!("unexpected response to the request for the next authority");
        };
        ring.take(key.as_str(), next)?;
        tracing::info!(authority = %next.short(), "received the next authority's key");
        Ok(())
    }

    async fn renew_under(&self, wanted: BlobHash, client: &NodeClient) -> anyhow::Result<()> {
        if let Some(ring) = &self.ring
            && !ring.switch(wanted)
        {
            self.get_key(wanted, client).await?;
            ensure!(
                ring.switch(wanted),
                "this node lacks the key of authority {}: copy `authority.credential` (or `.next`) from a voter's \
                 data directory and start it with that as --credential",
                wanted.short()
            );
        }
        self.renew().await?;
        ensure!(
            self.credential.lock().await.authority() == wanted,
            "the voter that renewed the certificate still uses another authority"
        );
        Ok(())
    }

    async fn forget_rotation(&self) -> anyhow::Result<()> {
        *self.reported.lock().await = None;
        let Some(ring) = &self.ring else {
            return Ok(());
        };
        // Keep the next key if a command that starts a rotation is in flight.
        let credential = self.credential.lock().await;
        if self.beginning.try_lock().is_err()
            || ring.present().fingerprint() != credential.authority()
        {
            return Ok(());
        }
        if ring.settle()? {
            tracing::info!(authority = %credential.authority().short(), "the authority rotation has ended");
            self.link.renew_with_others(&credential, Vec::new())?;
        }
        Ok(())
    }

    /// Switches to a new credential. Stores it first, so that after a crash the node still trusts all authorities that
    /// its peers expect.
    pub(super) fn install(
        &self,
        held: &mut NodeCredential,
        new: NodeCredential,
    ) -> anyhow::Result<()> {
        new.write(&self.file)?;
        self.link.renew_with_others(&new, self.others(&new)?)?;
        self.expires.send_replace(Expiries::of(&new));
        *held = new;
        Ok(())
    }

    /// After a restart during a rotation, makes the join endpoint accept tokens of both authorities again.
    pub(super) async fn accept_all_join_tokens(&self) -> anyhow::Result<()> {
        let credential = self.credential.lock().await;
        let others = self.others(&credential)?;
        if !others.is_empty() {
            self.link.renew_with_others(&credential, others)?;
        }
        Ok(())
    }

    /// Issues the certificates to present to joining nodes whose tokens pin another trusted authority.
    fn others(&self, credential: &NodeCredential) -> anyhow::Result<Vec<NodeCredential>> {
        let Some(ring) = &self.ring else {
            return Ok(Vec::new());
        };
        let (facts, now) = (credential.facts(), wall_clock());
        let others = fingerprints(credential).into_iter().skip(1);
        let others = others.filter_map(|other| ring.get(other));
        let life = facts.expires.since(now);
        let issued = others.map(|other| Ok(other.issue(facts.name.node, facts.role, life, now)?));
        issued.collect()
    }

    /// Starts an authority rotation, unless it is already in progress. Only a voter with the authority's key can.
    pub(crate) async fn rotate(&self) -> Result<(), AnswerError> {
        let trusted = fingerprints(&*self.credential.lock().await);
        let (Some(ring), Some(client)) = (&self.ring, self.orders.get()) else {
            let reason = "this node is no voter with the cluster's authority; ask a voter's machine (--addr)";
            return Err(AnswerError::Invalid(reason.to_owned()));
        };
        let _beginning = self.beginning.lock().await;
        let next = ring.next(&trusted).map_err(invalid)?;
        let change = AuthorityChange {
            present: ring.present().certificate().to_vec(),
            next: next.certificate().to_vec(),
            at: wall_clock(),
        };
        let body = Body::Trust(TrustVerb::Rotate(RotationVerb::Begin(change)));
        client.propose(body, BEGIN_MAX).await?;
        Ok(())
    }
}

/// Keeps the QUIC endpoint's revocation list current. Voters read it from the state, and workers poll the voters.
pub async fn watch_revocations(raft: RaftNode, link: Arc<QuicLink>) {
    loop {
        link.revoke(raft.read(|_, state| state.revocations().map(|known| known.node).collect()));
        sleep(CHECK_INTERVAL).await;
    }
}

/// Polls the voters for revocations. The last list stays in force while no voter responds.
pub async fn poll_revocations(client: NodeClient, link: Arc<QuicLink>) {
    let mut known = BTreeSet::new();
    loop {
        match client.ask_any(Request::Revoked, deadlines::COMMAND).await {
            Ok(Response::Revoked { nodes }) if nodes.len() <= REVOCATIONS_MAX => {
                merge_revocations(&mut known, nodes);
                link.revoke(known.clone());
            }
            Ok(other) => tracing::warn!(?other, "unexpected list of revoked nodes"),
            Err(error) => tracing::debug!(%error, "cannot fetch the revocation list"),
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Merges an answer into `known`, because revocations are permanent and the voter may be stale. If the union exceeds
/// the state's own limit, keeps only the new answer.
fn merge_revocations(known: &mut BTreeSet<NodeId>, nodes: Vec<NodeId>) {
    known.extend(&nodes);
    if known.len() > REVOCATIONS_MAX {
        *known = nodes.into_iter().collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revocations_are_permanent() {
        let mut known = BTreeSet::new();
        merge_revocations(&mut known, vec![NodeId(5), NodeId(6)]);
        merge_revocations(&mut known, vec![NodeId(5)]);
        merge_revocations(&mut known, vec![]);
        assert_eq!(known, BTreeSet::from([NodeId(5), NodeId(6)]));
        let others: Vec<_> = (10..).map(NodeId).take(REVOCATIONS_MAX).collect();
        merge_revocations(&mut known, others.clone());
        assert_eq!(known, BTreeSet::from_iter(others));
    }
}
