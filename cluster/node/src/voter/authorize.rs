//! Authorizes a request by the API key that comes with it, or else by its sender's certificate.

use riftmesh_api::event_history::StoredEvent;
use riftmesh_api::keys::ApiKey;
use riftmesh_base::Role;
use riftmesh_base::time::wall_clock;
use riftmesh_raft::MemberProgress;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::reply::Reply;
use riftmesh_statemachine::trust::keys::KeyRecord;
use riftmesh_transport::Peer;

use super::{Checked, VoterService};
use crate::monitoring::event_history::describe;
use crate::peers::client::Caller;
use crate::peers::protocol::{KeyedRequest, Request, Response};
use crate::trust::{is_order, permit, permit_key, permit_token_worker};

impl VoterService {
    /// Fails with the response that denies a request. [`Self::handle_keyed`] checks those with a key.
    pub(super) async fn authorize(&self, caller: Caller, request: &Request) -> Checked {
        if let Request::Keyed { .. } = request {
            return Ok(());
        }
        let owner = |session| self.raft.read(|_, state| state.session_node(session));
        let mut verdict = permit(&caller, request, owner);
        if let (Ok(()), Caller::Peer(peer), Request::Propose(command)) = (&verdict, caller, request)
            && peer.role == Role::Worker
        {
            if !self.may_decide_locally(peer, &command.body) {
                self.catch_up().await?;
            }
            verdict = self.permit_worker(peer, &command.body);
        }
        let verdict = verdict.inspect_err(|reason| self.note_denial(reason));
        verdict.map_err(Response::invalid)
    }

    /// True for a worker's everyday commands, which must not pay for a read barrier.
    fn may_decide_locally(&self, worker: Peer, body: &Body) -> bool {
        !is_order(body) && self.permit_worker(worker, body).is_ok()
    }

    fn permit_worker(&self, worker: Peer, body: &Body) -> Result<(), String> {
        self.raft.read(|_, state| {
            // It joined after the backup that was restored, and must not pass for a worker with the credential.
            if worker.has_token && !state.joined_with_token(worker.node) {
                return Err(format!(
                    "the cluster has no record of the token of worker {}; start it with an empty data \
                     directory and a new token",
                    worker.node
                ));
            }
            permit_token_worker(worker.node, body, state)
        })
    }

    /// Carries out a request if its key allows it, and records which key did it.
    pub(super) async fn handle_keyed(
        &self,
        caller: Caller,
        key: &ApiKey,
        mut request: KeyedRequest,
    ) -> Checked<Response> {
        let key = self.authorize_key(key, &mut request).await?;
        let (asked, response) = match request {
            KeyedRequest::Propose(command) => (
                order_text(&command.body),
                self.propose(caller, command).await?,
            ),
            KeyedRequest::Members { order, expected } => {
                (String::new(), self.change_members(order, expected).await?)
            }
        };
        let (index, order) = match &response {
            Response::Applied { index, reply } => match reply {
                Reply::Refused(_) => return Ok(response),
                Reply::Submitted { jobs } => {
                    let jobs: Vec<_> = jobs.iter().map(ToString::to_string).collect();
                    (Some(*index), format!("{asked} {}", jobs.join(", ")))
                }
                _ => (Some(*index), asked),
            },
            Response::Members {
                progress: MemberProgress::Done(text),
                members_index,
            } => (*members_index, text.clone()),
            _ => return Ok(response),
        };
        let event = describe::key_use(wall_clock(), &key, self.node_of(caller), &order);
        self.key_uses.add(StoredEvent { index, ..event });
        Ok(response)
    }

    /// Verifies the key again, because the node that forwards it is not trusted to have done so.
    async fn authorize_key(&self, key: &ApiKey, request: &mut KeyedRequest) -> Checked<KeyRecord> {
        self.catch_up().await?;
        let verdict = self.raft.read(|_, state| {
            let record = state.api_keys().verify(key.id(), key.hash(), wall_clock());
            let record = record.map_err(|fault| fault.to_string())?;
            permit_key(record, request, state).map(|()| record.clone())
        });
        verdict.map_err(|reason| {
            self.note_denial(&reason);
            Response::Forbidden { reason }
        })
    }

    /// Waits until this node, as the leader, has applied every committed change of rights.
    pub(super) async fn catch_up(&self) -> Checked {
        self.raft.leader_term().ok_or_else(|| self.not_leader())?;
        self.confirm().await
    }

    fn note_denial(&self, reason: &str) {
        if let Some(issuer) = self.issuer.get() {
            issuer.refusals.note("not-permitted");
        }
        tracing::warn!(reason, "refused");
    }
}

/// Describes an order for its event, without payloads, which are large, and values of settings, which may be secret.
fn order_text(body: &Body) -> String {
    match body {
        Body::Submit(_) | Body::SubmitTasks { .. } => "submit".to_owned(),
        Body::WriteSetting(write) if write.value.is_some() => format!("set {}", write.key),
        _ => body.to_string(),
    }
}
