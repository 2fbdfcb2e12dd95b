//! The voter's side of joining: validates a join token, spends it through the log and certifies the new node's key. A
//! retry with the same key gets another certificate without spending another use.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use riftmesh_api::client::CallFailure;
use riftmesh_base::limits::CERTIFICATE_LIFETIME;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{BlobHash, Role};
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::State;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::reply::Refusal;
use riftmesh_statemachine::trust::{JoinFault, Spend, TrustVerb};
use riftmesh_transport::link::BoxFuture;
use riftmesh_transport::{JoinHandler, KeyRequest, Peer, Refused, RejectedPeers};

use super::ring::AuthorityRing;
use crate::peers::client::NodeClient;
use crate::peers::protocol::{JoinReply, JoinRequest, Response, SecretText};

/// The timeout for committing a token use. The joining node then retries.
const COMMIT_MAX: Duration = Duration::from_secs(8);
/// The timeout for the read barrier that precedes a rejection.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Issues certificates. Exists only on nodes that hold the certificate authority.
pub struct Issuer {
    pub ring: AuthorityRing,
    pub raft: RaftNode,
    pub client: Arc<NodeClient>,
    pub refusals: Arc<RejectedPeers>,
}

#[derive(Debug, PartialEq, Eq)]
enum NotIssued {
    /// A permanent rejection, with its metric label and message.
    Rejected(&'static str, String),
    RetryLater(String),
}

impl From<JoinFault> for NotIssued {
    fn from(fault: JoinFault) -> Self {
        Self::Rejected(fault.word(), fault.to_string())
    }
}

impl Issuer {
    async fn admit(&self, request: &JoinRequest) -> Result<JoinReply, NotIssued> {
        if request.cluster != self.ring.present().cluster() {
            let reason = format!("this is cluster {}", self.ring.present().cluster());
            return Err(NotIssued::Rejected("wrong-cluster", reason));
        }
        let key = read_key(&request.request)?;
        let at = wall_clock();
        let spend = Spend {
            token: request.token,
            secret: request.secret.hash(),
            node: request.node,
            key: key.fingerprint(),
            at,
        };
        self.judge(|state| state.check_join(&spend)).await?;
        let token = request.token;
        let is_voter = self.raft.read(|_, state| state.admits_voters(token));
        let present = self.ring.present();
        if is_voter && request.secret != present.voter_secret(token) {
            let reason = "this voter's token was not made with the cluster's present credential; `riftmesh token create \
                --role voter` makes a new one";
            return Err(NotIssued::Rejected("refused", reason.to_owned()));
        }
        self.commit(TrustVerb::SpendToken(spend)).await?;
        if is_voter {
            let credential = present.to_pem().into();
            return Ok(JoinReply::Entrusted { credential });
        }
        let present = self.ring.present();
        let issued = present.certify(&key, request.node, Role::Worker, CERTIFICATE_LIFETIME, at);
        Ok(JoinReply::Certified {
            certificate: issued.map_err(later)?,
            authority: present.certificate().to_vec(),
        })
    }

    /// Renews the certificate of a peer, which its current certificate has authenticated.
    pub async fn renew(&self, from: Peer, request: &[u8]) -> Response {
        let node = from.node;
        let renewed = async {
            let request = read_key(request)?;
            let (key, at) = (request.fingerprint(), wall_clock());
            self.judge(|state| state.check_renewal(node, key)).await?;
            let renewal = TrustVerb::RenewCertificate { node, key, at };
            self.commit(renewal).await?;
            let present = self.ring.present();
            let issued = present.certify(&request, node, from.role, CERTIFICATE_LIFETIME, at);
            issued.map_err(later)
        };
        match renewed.await {
            Ok(certificate) => Response::Renewed { certificate },
            Err(NotIssued::Rejected(word, reason)) => {
                self.refusals.note(word);
                tracing::warn!(%node, reason, "a certificate was not renewed");
                Response::Invalid { reason }
            }
            Err(NotIssued::RetryLater(reason)) => {
                tracing::info!(%node, reason, "deferred a certificate renewal");
                Response::overloaded(READ_TIMEOUT)
            }
        }
    }

    /// Checks against the local state. Repeats a failed check after a read barrier, because the state may be stale.
    async fn judge(
        &self,
        judge: impl Fn(&State) -> Result<(), JoinFault>,
    ) -> Result<(), NotIssued> {
        if self.raft.read(|_, state| judge(state)).is_ok() {
            return Ok(());
        }
        if self.raft.linearizable(READ_TIMEOUT).await.is_err() {
            return Err(later("there is no quorum now"));
        }
        Ok(self.raft.read(|_, state| judge(state))?)
    }

    async fn commit(&self, verb: TrustVerb) -> Result<(), NotIssued> {
        match self.client.propose(Body::Trust(verb), COMMIT_MAX).await {
            Ok(_) => Ok(()),
            Err(CallFailure::Refused(Refusal::NotWelcome(fault))) => Err(fault.into()),
            Err(CallFailure::Refused(other)) => {
                Err(NotIssued::Rejected("refused", other.to_string()))
            }
            Err(error) => Err(later(error)),
        }
    }

    /// Returns an authority's private key. The caller must already be authorized as a voter.
    pub fn key_of(&self, authority: BlobHash) -> Response {
        match self.ring.get(authority) {
            Some(known) => Response::AuthorityKey {
                key: SecretText::from(known.to_pem()),
            },
            // Let the caller retry: another voter may have the key, or this one may get it.
            None => Response::overloaded(READ_TIMEOUT),
        }
    }

    async fn answer(&self, from: SocketAddr, bytes: &[u8]) -> JoinReply {
        let request = match JoinRequest::from_bytes(bytes) {
            Ok(request) => request,
            Err(reason) => {
                self.refusals.note("malformed");
                tracing::warn!(%from, reason, "rejected a join request");
                return JoinReply::Rejected { reason };
            }
        };
        let (node, token) = (request.node, request.token);
        match self.admit(&request).await {
            Ok(reply) => {
                tracing::info!(%from, %node, %token, "admitted a node");
                reply
            }
            Err(NotIssued::Rejected(word, reason)) => {
                self.refusals.note(word);
                tracing::warn!(%from, %node, %token, reason, "rejected a join request");
                JoinReply::Rejected { reason }
            }
            Err(NotIssued::RetryLater(reason)) => {
                tracing::info!(%from, %node, %token, reason, "deferred a join request");
                JoinReply::RetryLater { reason }
            }
        }
    }
}

fn later(why: impl ToString) -> NotIssued {
    NotIssued::RetryLater(why.to_string())
}

fn read_key(request: &[u8]) -> Result<KeyRequest, NotIssued> {
    KeyRequest::read(request).map_err(|error| NotIssued::Rejected("malformed", error.to_string()))
}

impl JoinHandler for Issuer {
    fn handle_join(
        &self,
        from: SocketAddr,
        request: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, Refused>> {
        Box::pin(
            async move { Ok(riftmesh_base::encode(&self.answer(from, &request).await).into()) },
        )
    }
}
