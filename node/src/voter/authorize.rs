//! Authorizes a request by the API key that comes with it, or else by its sender's certificate.

use riftmesh_api::keys::ApiKey;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{NodeId, Role};
use riftmesh_statemachine::command::Body;

use super::{READ_TIMEOUT, VoterService};
use crate::client::Caller;
use crate::protocol::{KeyedRequest, Request, Response};
use crate::trust::{is_order, permit, permit_key, permit_token_worker};

impl VoterService {
    /// Returns the request to handle, without its key, or the response that denies it.
    pub(super) async fn authorize(
        &self,
        caller: Caller,
        request: Request,
    ) -> Result<Request, Response> {
        if let Request::Keyed { key, request } = request {
            return self.authorize_key(&key, request).await;
        }
        let owner = |session| self.raft.read(|_, state| state.session_node(session));
        let mut verdict = permit(&caller, &request, owner);
        if let (Ok(()), Caller::Peer(peer), Request::Propose(command)) =
            (&verdict, caller, &request)
            && peer.role == Role::Worker
        {
            if !self.may_decide_locally(peer.node, &command.body) {
                self.catch_up().await?;
            }
            verdict = self.permit_worker(peer.node, &command.body);
        }
        if let Err(reason) = verdict {
            self.note_denial(&reason);
            return Err(Response::Invalid { reason });
        }
        Ok(request)
    }

    /// True for a worker's everyday commands, which must not pay for a read barrier.
    fn may_decide_locally(&self, worker: NodeId, body: &Body) -> bool {
        !is_order(body) && self.permit_worker(worker, body).is_ok()
    }

    fn permit_worker(&self, worker: NodeId, body: &Body) -> Result<(), String> {
        self.raft
            .read(|_, state| permit_token_worker(worker, body, state))
    }

    /// Verifies the key again, because the node that forwards it is not trusted to have done so.
    async fn authorize_key(
        &self,
        key: &ApiKey,
        mut request: KeyedRequest,
    ) -> Result<Request, Response> {
        self.catch_up().await?;
        let verdict = self.raft.read(|_, state| {
            let record = state.api_keys().verify(key.id(), key.hash(), wall_clock());
            permit_key(
                record.map_err(|fault| fault.to_string())?,
                &mut request,
                state,
            )
        });
        if let Err(reason) = verdict {
            self.note_denial(&reason);
            return Err(Response::Forbidden { reason });
        }
        Ok(match request {
            KeyedRequest::Propose(command) => Request::Propose(command),
            KeyedRequest::Members { order, expected } => Request::Members { order, expected },
        })
    }

    /// Waits until this node, as the leader, has applied every committed change of rights.
    async fn catch_up(&self) -> Result<(), Response> {
        if self.raft.leader_term().is_none() || self.raft.linearizable(READ_TIMEOUT).await.is_err()
        {
            return Err(self.not_leader());
        }
        Ok(())
    }

    fn note_denial(&self, reason: &str) {
        if let Some(issuer) = self.issuer.get() {
            issuer.refusals.note("not-permitted");
        }
        tracing::warn!(reason, "refused");
    }
}
