//! A node's part in rotating the certificate authority: it updates its trust store, renews its certificate under the
//! new authority, and reports each phase.

use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::time::wall_clock;
use riftmesh_base::{BlobHash, Role};
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::State;
use riftmesh_statemachine::bounds::AUTHORITY_BYTES_MAX;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::rotation::{AuthorityChange, RotationPhase, RotationVerb};
use riftmesh_statemachine::trust::TrustVerb;
use riftmesh_transport::NodeCredential;
use tokio::time::sleep;

use super::keeper::{CertificateKeeper, Expiries, Renewal};
use super::watch::{CHECK_INTERVAL, POLL_INTERVAL};
use crate::peers::client::{NodeClient, deadlines};
use crate::peers::protocol::{AuthorityState, Request, Response};
use riftmesh_httpd::answer::AnswerError;

const TRUSTED_MAX: usize = 2;
const CURRENT_MAX: Duration = Duration::from_secs(2);
/// The timeout for starting a rotation, which leaves time to answer the operator within two seconds.
const BEGIN_MAX: Duration = Duration::from_millis(1_400);

pub fn authority_state(state: &State) -> AuthorityState {
    let rotation = state.rotation(wall_clock());
    AuthorityState {
        trusted: state
            .authorities()
            .into_iter()
            .map(|known| known.certificate.clone())
            .collect(),
        rotation: rotation.map(|rotation| (rotation.next.fingerprint, rotation.phase)),
    }
}

impl AuthorityState {
    /// Checks the size limits, and that the next authority is among the trusted ones.
    fn check(&self) -> Result<(), String> {
        let trusted = &self.trusted;
        let small = |certificate: &Vec<u8>| certificate.len() <= AUTHORITY_BYTES_MAX;
        let next = self.rotation.map(|(next, _)| next);
        let known = |next| trusted.iter().any(|known| BlobHash::of(known) == next);
        if trusted.len() <= TRUSTED_MAX && trusted.iter().all(small) && next.is_none_or(known) {
            return Ok(());
        }
        Err("malformed list of certificate authorities".to_owned())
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
    match client
        .ask_any(Request::Authorities, deadlines::COMMAND)
        .await
    {
        Ok(Response::Authorities { authority_state }) => {
            keeper.reconcile(&authority_state, client).await
        }
        Ok(other) => {
            tracing::warn!(?other, "unexpected response to a request for authorities")
        }
        Err(error) => tracing::debug!(%error, "cannot fetch the trusted authorities"),
    }
}

impl CertificateKeeper {
    /// Brings this node in line with the cluster's authorities. The next poll retries after a failure.
    async fn reconcile(&self, authority_state: &AuthorityState, client: &NodeClient) {
        if let Err(reason) = self.try_reconcile(authority_state, client).await {
            tracing::warn!(
                reason,
                "cannot complete the authority rotation step; retrying"
            );
        }
    }

    async fn try_reconcile(
        &self,
        authority_state: &AuthorityState,
        client: &NodeClient,
    ) -> Result<(), String> {
        authority_state.check()?;
        let Some(wanted) = authority_state.wanted() else {
            self.forget_rotation().await?;
            return Ok(());
        };
        self.trust(&authority_state.trusted).await?;
        if let Some((next, _)) = authority_state.rotation {
            self.get_key(next, client).await?;
        }
        if self.credential.lock().await.authority() != wanted {
            self.renew_under(wanted, client).await?;
        }
        match authority_state.rotation {
            Some((next, phase)) => self.report(next, phase, client).await,
            None => self.forget_rotation().await,
        }
    }

    /// Sets the trust store to `authorities` plus the issuer of the node's own certificate.
    async fn trust(&self, authorities: &[Vec<u8>]) -> Result<(), String> {
        let mut credential = self.credential.lock().await;
        let updated = credential.trusting(authorities);
        let updated = updated.map_err(|error| error.to_string())?;
        if updated.authorities() == credential.authorities() {
            return Ok(());
        }
        self.install(&mut credential, updated)?;
        tracing::info!(
            authorities = authorities.len(),
            "updated the trusted authorities"
        );
        Ok(())
    }

    /// Fetches the next authority's key from another voter, if this node issues certificates.
    async fn get_key(&self, next: BlobHash, client: &NodeClient) -> Result<(), String> {
        let Renewal::Own(ring) = &self.renewal else {
            return Ok(());
        };
        let role = self.credential.lock().await.facts().role;
        // Workers may not fetch keys, so an operator must copy the next credential to them.
        if role == Role::Worker || ring.get(next).is_some() {
            return Ok(());
        }
        let asked = Request::AuthorityKey { authority: next };
        match client.ask_any(asked, deadlines::COMMAND).await {
            Ok(Response::AuthorityKey { key }) => ring
                .take(key.as_str(), next)
                .map(|_| tracing::info!(authority = %next.short(), "received the next authority's key"))
                .map_err(|error| format!("{error:#}")),
            Ok(_) => Err("unexpected response to the request for the next authority".to_owned()),
            Err(error) => Err(format!("no voter provided the next authority's key: {error}")),
        }
    }

    async fn renew_under(&self, wanted: BlobHash, client: &NodeClient) -> Result<(), String> {
        match &self.renewal {
            Renewal::Own(ring) if !ring.switch(wanted) => {
                self.get_key(wanted, client).await?;
                if !ring.switch(wanted) {
                    return Err(format!(
                        "this node lacks the key of authority {}: copy `authority.credential` (or `.next`) from a voter's \
                         data directory and start it with that as --credential",
                        wanted.short()
                    ));
                }
            }
            Renewal::Own(_) | Renewal::Voters(_) => {}
        }
        self.renew().await?;
        let now = self.credential.lock().await.authority();
        if now != wanted {
            return Err(
                "the voter that renewed the certificate still uses another authority".to_owned(),
            );
        }
        Ok(())
    }

    /// Reports, once, that this node has completed `phase`.
    async fn report(
        &self,
        next: BlobHash,
        phase: RotationPhase,
        client: &NodeClient,
    ) -> Result<(), String> {
        let node = self.credential.lock().await.node();
        let mut reported = self.reported.lock().await;
        if *reported == Some((next, phase)) {
            return Ok(());
        }
        let adopted = RotationVerb::Adopt {
            node,
            authority: next,
            step: phase,
        };
        let body = Body::Trust(TrustVerb::Rotate(adopted));
        client
            .propose(body, deadlines::COMMAND)
            .await
            .map_err(|error| error.to_string())?;
        *reported = Some((next, phase));
        Ok(())
    }

    async fn forget_rotation(&self) -> Result<(), String> {
        *self.reported.lock().await = None;
        let Renewal::Own(ring) = &self.renewal else {
            return Ok(());
        };
        // Keep the next key if a command that starts a rotation is in flight.
        let credential = self.credential.lock().await;
        if self.beginning.try_lock().is_err()
            || ring.present().fingerprint() != credential.authority()
        {
            return Ok(());
        }
        if ring.settle().map_err(|error| error.to_string())? {
            tracing::info!(authority = %credential.authority().short(), "the authority rotation has ended");
            let renewed = self.link.renew_with_others(&credential, Vec::new());
            renewed.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Switches to a new credential. Stores it first, so that after a crash the node still trusts all authorities that
    /// its peers expect.
    pub(super) fn install(
        &self,
        held: &mut NodeCredential,
        new: NodeCredential,
    ) -> Result<(), String> {
        let text = |error: riftmesh_transport::CredentialError| error.to_string();
        new.write(&self.file).map_err(text)?;
        let others = self.others(&new)?;
        self.link.renew_with_others(&new, others).map_err(text)?;
        self.expires.send_replace(Expiries::of(&new));
        *held = new;
        Ok(())
    }

    /// After a restart during a rotation, makes the join endpoint accept tokens of both authorities again.
    pub(super) async fn accept_all_join_tokens(&self) -> Result<(), String> {
        let credential = self.credential.lock().await;
        let others = self.others(&credential)?;
        if others.is_empty() {
            return Ok(());
        }
        let opened = self.link.renew_with_others(&credential, others);
        opened.map_err(|error| error.to_string())
    }

    /// Issues the certificates to present to joining nodes whose tokens pin another trusted authority.
    fn others(&self, credential: &NodeCredential) -> Result<Vec<NodeCredential>, String> {
        let Renewal::Own(ring) = &self.renewal else {
            return Ok(Vec::new());
        };
        let facts = credential.facts();
        let authorities = credential.authorities();
        let others = authorities
            .iter()
            .skip(1)
            .filter_map(|other| ring.get(BlobHash::of(other)));
        others
            .map(|other| {
                let life = facts.expires.since(wall_clock());
                other
                    .issue(facts.name.node, facts.role, life, wall_clock())
                    .map_err(|error| error.to_string())
            })
            .collect()
    }

    /// Starts an authority rotation, unless it is already in progress. Only a voter with the authority's key can.
    pub(super) async fn begin(&self, trusted: &[BlobHash]) -> Result<(), AnswerError> {
        let (Renewal::Own(ring), Some(client)) = (&self.renewal, self.orders.get()) else {
            let reason = "this node is no voter with the cluster's authority; ask a voter's machine (--addr)";
            return Err(AnswerError::Invalid(reason.to_owned()));
        };
        let _beginning = self.beginning.lock().await;
        let next = ring.next(trusted);
        let next = next.map_err(|error| AnswerError::Invalid(format!("{error:#}")))?;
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
