//! A voter's handlers for requests on the client lane.

#![expect(
    clippy::result_large_err,
    reason = "the error is a response too, and is sent like one"
)]

mod admission;
mod authorize;
mod exchange;
mod files;
mod keep_alive;
mod keeping;
pub mod old_levels;
#[cfg(test)]
mod tests;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use riftmesh_base::{BlobHash, Clock, ConfigurationName, LogIndex, Millis, NodeId};
use riftmesh_raft::{MemberError, MemberOrder, ProposeError, RaftNode, SeedFact};
use riftmesh_statemachine::cause::Cause;
use riftmesh_statemachine::command::{Body, Command};
use riftmesh_statemachine::level::LEVEL;
use riftmesh_statemachine::task::TaskVerb;
use riftmesh_statemachine::trust::TrustVerb;
use riftmesh_statemachine::trust::keys::{KeyRecord, KeyVerb};
use riftmesh_statemachine::{Reply, State};
use riftmesh_transport::link::BoxFuture;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

pub use self::admission::Admission;
use self::admission::error_bytes_max;
use super::queries::QueryHandler;
use super::trust::{Issuer, authority_state, blob_right, keys_response};
use crate::jobs::sessions::KeepAlives;
use crate::jobs::waiting_room::WaitingRoom;
use crate::monitoring::event_history::key_uses::KeyUses;
use crate::monitoring::event_history::store::EventStore;
use crate::peers::answer::to_response;
use crate::peers::client::{Caller, LocalService};
use crate::peers::gossip::SharedMesh;
use crate::peers::protocol::files::FileRequest;
use crate::peers::protocol::{Holder, LOCATE_BLOBS_MAX, Request, Response};
use riftmesh_httpd::answer::AnswerError;
use riftmesh_httpd::context::{current_trace, is_requested};

/// The timeout for committing a command. The client then retries.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);
const READ_TIMEOUT: Duration = Duration::from_secs(1);

pub struct VoterService {
    raft: RaftNode,
    mesh: SharedMesh,
    answers: Arc<QueryHandler>,
    admission: Admission,
    events: EventStore,
    keep_alives: Arc<KeepAlives>,
    waiting: Arc<WaitingRoom>,
    key_uses: KeyUses,
    /// Each answer about risk reads the whole table, and many stopping workers may ask at once.
    risk_turns: Arc<Semaphore>,
    introduction: Box<dyn Fn() -> SeedFact + Send + Sync>,
    /// Set after construction, because the issuer depends on this service.
    issuer: OnceLock<Arc<Issuer>>,
}

impl VoterService {
    /// Creates the service and spawns its background task on the current runtime. `introduction` returns this node's
    /// bootstrap state.
    pub fn new(
        raft: RaftNode,
        mesh: SharedMesh,
        clock: Arc<dyn Clock>,
        answers: Arc<QueryHandler>,
        admission: Admission,
        events: EventStore,
        introduction: Box<dyn Fn() -> SeedFact + Send + Sync>,
    ) -> Self {
        Self {
            keep_alives: Arc::new(KeepAlives::new(raft.clone(), clock)),
            waiting: WaitingRoom::open(raft.clone()),
            key_uses: KeyUses::default(),
            risk_turns: Arc::new(Semaphore::new(1)),
            raft,
            mesh,
            answers,
            admission,
            events,
            introduction,
            issuer: OnceLock::new(),
        }
    }

    /// Renews certificates with `issuer` from now on. A second call changes nothing.
    pub fn set_issuer(&self, issuer: Arc<Issuer>) {
        self.issuer.get_or_init(|| issuer);
    }

    async fn renew(&self, caller: Caller, request: &[u8]) -> Response {
        match (caller, self.issuer.get()) {
            (Caller::Peer(peer), Some(issuer)) => issuer.renew(peer, request).await,
            (_, None) => Response::Overloaded {
                retry_after: Millis::from_secs(1),
            },
            (Caller::Own, Some(_)) => Response::Invalid {
                reason: "this node certifies itself".to_owned(),
            },
        }
    }

    pub fn keep_alives(&self) -> Arc<KeepAlives> {
        Arc::clone(&self.keep_alives)
    }

    fn node_of(&self, caller: Caller) -> NodeId {
        match caller {
            Caller::Own => self.raft.node(),
            Caller::Peer(peer) => peer.node,
        }
    }

    /// Checks a command and completes it for the log.
    async fn prepare(&self, caller: Caller, mut command: Command) -> Result<Command, Response> {
        let error_bytes_max = || self.raft.read(|_, state| error_bytes_max(state));
        if let Err(reason) = self.admission.admit(&mut command.body, error_bytes_max) {
            return Err(Response::Invalid { reason });
        }
        if !old_levels::precedes_raise(&command.body) {
            self.ensure_raised().await?;
        }
        // Applying an unsupported level would halt this node.
        if matches!(command.body, Body::UpgradeTo { level, .. } if level > LEVEL) {
            let level = self.raft.read(|_, state| state.level());
            return Err(Response::Invalid {
                reason: format!(
                    "the cluster is at level {level}, and the leader's build knows levels up to {LEVEL}"
                ),
            });
        }
        // The command must not halt voters that run an older build either.
        if self.level_refusal(&command.body).is_some() {
            // Reject only after a read barrier, because a standby node's state is empty.
            self.confirm().await?;
            self.wait_for_founding(&command.body).await;
            let level = self.raft.read(|_, state| state.level());
            command.body = command.body.at_level(level);
            if let Some(refusal) = self.level_refusal(&command.body) {
                let reason = refusal.to_string();
                return Err(Response::Invalid { reason });
            }
        }
        self.check_admission(&command.body).await?;
        if let Body::Trust(TrustVerb::Key(KeyVerb::Create(new))) = &mut command.body {
            self.settle_tenant(new).await?;
        }
        command.body = command.body.ordered_at(self.node_of(caller));
        if let Body::Task(TaskVerb::Upload {
            by,
            files,
            holder,
            quota,
        }) = &mut command.body
        {
            *holder = self.node_of(caller);
            // Only the leader's own pages of results are exempt, because an array cannot go on without them.
            if (caller, *quota) != (Caller::Own, u64::MAX) {
                *quota = self.quota_for(by, files, *quota).await?;
            }
        }
        crate::peers::protocol::trace::attach(&mut command.body);
        Ok(command)
    }

    /// Gives a new `submit` key without a tenant one that nobody has used. Events outlast their jobs in the state.
    async fn settle_tenant(&self, new: &mut KeyRecord) -> Result<(), Response> {
        if !new.lacks_tenant() {
            return Ok(());
        }
        self.catch_up().await?;
        let (events, name) = (self.events.clone(), new.name.clone());
        let has_events = spawn_blocking(move || events.has_tenant(&name)).await;
        let has_events = has_events.map_err(|_| self.not_leader())?;
        let has_events = has_events.map_err(|error| Response::Invalid {
            reason: format!("the leader cannot read its events of tasks: {error}"),
        })?;
        let settled = self
            .raft
            .read(|_, state| state.settle_tenant(new, has_events));
        settled.map_err(|taken| Response::Invalid {
            reason: taken.to_string(),
        })
    }

    /// Refuses work that could not be kept, and retries that must not run.
    async fn check_admission(&self, body: &Body) -> Result<(), Response> {
        let check = || {
            self.raft
                .read(|index, state| state.check_admission(body).map_err(|cause| (index, cause)))
        };
        if check().is_ok() {
            return Ok(());
        }
        // An older state may lack a deletion, or an earlier transmission of this very command.
        self.confirm().await?;
        check().map_err(|(index, cause)| Response::Applied {
            index,
            reply: Reply::Refused(cause.into()),
        })
    }

    async fn propose(&self, caller: Caller, command: Command) -> Response {
        // The reply has no place for all that a worker must know of its jobs.
        if let Body::Claim { .. } = command.body {
            let reason = "a claim must be part of an exchange".to_owned();
            return Response::Invalid { reason };
        }
        let mut command = match self.prepare(caller, command).await {
            Ok(command) => command,
            Err(response) => return response,
        };
        let _turn = match self.keep_files(&mut command.body).await {
            Ok(turn) => turn,
            Err(response) => return response,
        };
        let node = self.node_of(caller);
        let (claim, _in_flight) = self.waiting.claim_for(&command.body).unzip();
        let commands = Vec::from_iter([command].into_iter().chain(claim));
        match self.raft.propose_all(&commands, PROPOSE_TIMEOUT).await {
            Ok((index, mut replies)) => {
                let reply = replies.swap_remove(0);
                if current_trace().is_some_and(is_requested) {
                    tracing::info!(index = index.0, from = %node, "committed");
                }
                Response::Applied { index, reply }
            }
            Err(error) => self.not_committed(error),
        }
    }

    fn not_committed(&self, error: ProposeError) -> Response {
        match error {
            ProposeError::NotLeader { .. } | ProposeError::Stopped(_) => self.not_leader(),
            ProposeError::Overloaded { retry_after } => Response::Overloaded { retry_after },
            ProposeError::TooLarge { .. } => Response::Invalid {
                reason: error.to_string(),
            },
            ProposeError::Unknown(reason) => Response::Unknown { reason },
        }
    }

    /// Gives a new cluster time to raise its level, so that its first commands are neither refused nor reduced to an
    /// older form.
    async fn wait_for_founding(&self, body: &Body) {
        const FOUNDING_MAX: Millis = Millis::from_secs(5);
        let is_early = || {
            let idle = Millis::from(self.raft.time_since_entry());
            self.raft.read(|_, state| {
                state.now() + idle < FOUNDING_MAX && state.check_level(body).is_err()
            })
        };
        while is_early() && self.raft.leader_term().is_some() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Returns a refusal if some voter's build might not support the command or the level that it raises.
    fn level_refusal(&self, body: &Body) -> Option<Cause> {
        let checked = self.raft.read(|_, state| match body {
            Body::UpgradeTo { level, advertised } => state.check_upgrade(*level, advertised),
            body => state.check_level(body),
        });
        checked.err()
    }

    async fn change_members(&self, order: MemberOrder, expected: Option<LogIndex>) -> Response {
        // Raft has its own answers for the last voter, and for a node that is no member.
        let members = self.raft.status().members;
        if let MemberOrder::Remove { node } = order
            && members.len() > 1
            && members.iter().any(|it| it.node == node)
            && let Err(response) = self.check_removal(node).await
        {
            return response;
        }
        match self
            .raft
            .change_members(order, expected, PROPOSE_TIMEOUT)
            .await
        {
            Ok(progress) => Response::Members {
                progress,
                members_index: self.raft.status().members_index,
            },
            Err(MemberError::NotLeader { .. } | MemberError::Stopped(_)) => self.not_leader(),
            Err(MemberError::Refused(reason)) => Response::Invalid { reason },
            Err(MemberError::Unknown(reason)) => Response::Unknown { reason },
        }
    }

    /// True if this node is neither a voter nor in contact with a leader, so that its state must not be served. A voter
    /// without a leader still has the last known state.
    fn is_detached(&self) -> bool {
        let status = self.raft.status();
        !crate::cluster::voters(&status).contains(&status.node) && !status.has_quorum
    }

    /// Waits until this voter has applied every committed entry. Without a quorum, it sends the caller on.
    async fn confirm(&self) -> Result<(), Response> {
        let barrier = self.raft.linearizable(READ_TIMEOUT).await;
        barrier.map(drop).map_err(|_| self.not_leader())
    }

    fn not_leader(&self) -> Response {
        let status = self.raft.status();
        let leader = status.hint().filter(|hint| hint.node != status.node);
        let hint = leader.and_then(|hint| {
            let address = self
                .mesh
                .address_of(hint.node)
                .or_else(|| hint.address.parse().ok())?;
            Some(Holder {
                node: hint.node,
                address,
            })
        });
        Response::NotLeader {
            hint,
            term: status.term,
        }
    }

    /// Reads linearizably, because a stale state could make nodes trust a retired authority.
    async fn authorities(&self) -> Response {
        if self.raft.linearizable(READ_TIMEOUT).await.is_err() {
            let retry_after = Millis::from(READ_TIMEOUT);
            return Response::Overloaded { retry_after };
        }
        Response::Authorities {
            authority_state: self.raft.read(|_, state| authority_state(state)),
        }
    }

    async fn selfplay_model(&self, configuration: &ConfigurationName) -> Response {
        if self.raft.linearizable(READ_TIMEOUT).await.is_err() {
            return self.not_leader();
        }
        Response::SelfplayModel {
            model: self.answers.workload().selfplay_model(configuration),
        }
    }

    /// An old state may name holders, but only a quorum can say that a file has none.
    async fn holders(
        &self,
        configuration: Option<&ConfigurationName>,
        blobs: &[BlobHash],
    ) -> Response {
        let is_held = |state: &State| blobs.iter().all(|blob| !state.holders(*blob).is_empty());
        let is_usable = !self.is_detached()
            && (self.raft.read(|_, state| is_held(state))
                || self.raft.linearizable(READ_TIMEOUT).await.is_ok());
        if is_usable {
            self.locate(configuration, blobs)
        } else {
            self.not_leader()
        }
    }

    async fn answer(&self, caller: Caller, request: Request) -> Response {
        if let Request::Locate { blobs, .. }
        | Request::Files(FileRequest::Standings { blobs } | FileRequest::Uncopied { blobs }) =
            &request
            && blobs.len() > LOCATE_BLOBS_MAX
        {
            let reason = format!(
                "{} blobs at once: {LOCATE_BLOBS_MAX} are allowed",
                blobs.len()
            );
            return Response::Invalid { reason };
        }
        match request {
            Request::Propose(command) => self.propose(caller, command).await,
            Request::KeepAlive {
                session,
                held,
                progress,
            } => self.keep_alive(session, &held, &progress).await,
            Request::Progress { from } if self.raft.leads() => self.answers.progress().page(from),
            Request::Progress { .. } => self.not_leader(),
            Request::Exchange(exchange) => self.exchange(caller, exchange).await,
            Request::SelfplayModel { configuration } => self.selfplay_model(&configuration).await,
            Request::Files(request) => self.files(self.node_of(caller), request).await,
            Request::Locate {
                configuration,
                blobs,
            } => self.holders(configuration.as_ref(), &blobs).await,
            Request::Query(query) => match self.answers.answer(query).await {
                // Unlike a refusal, this makes the caller ask the other voters.
                Err(AnswerError::Unavailable(reason)) => Response::Unknown { reason },
                answer => to_response(answer),
            },
            Request::JobPage(query) => to_response(self.answers.job_page(query).await),
            Request::Members { order, expected } => self.change_members(order, expected).await,
            Request::Inspect(_) => Response::Invalid {
                reason: "an inspection must be sent directly to its node".to_owned(),
            },
            // `VitalsService` answers these before they get here.
            Request::Vitals | Request::ApiCertificate => self.not_leader(),
            Request::DialBack { address, nonce } => {
                crate::peers::dial_back::answer(address, nonce).await
            }
            Request::Introduce => Response::Introduction((self.introduction)()),
            Request::Level => Response::Level {
                node: self.raft.node(),
                known: LEVEL,
                at: self.raft.read(|_, state| state.level()),
            },
            Request::Renew { request } => self.renew(caller, &request).await,
            Request::Keyed { key, request } => self.handle_keyed(caller, &key, request).await,
            Request::Keys => keys_response(&self.raft, self.node_of(caller))
                .await
                .unwrap_or_else(|| self.not_leader()),
            Request::ServerCertificate { request } => match (caller, self.issuer.get()) {
                (Caller::Peer(peer), Some(issuer)) => issuer.server_certificate(peer, &request),
                _ => self.not_leader(),
            },
            Request::Authorities => self.authorities().await,
            Request::AuthorityKey { authority } => match self.issuer.get() {
                Some(issuer) => issuer.key_of(authority),
                None => Response::Overloaded {
                    retry_after: Millis::from_secs(1),
                },
            },
            Request::Revoked | Request::BlobRight { .. } if self.is_detached() => self.not_leader(),
            Request::BlobRight { node, blob } => {
                Response::BlobRight(blob_right(&self.raft, node, blob).await)
            }
            Request::Rights => match self.raft.linearizable(READ_TIMEOUT).await {
                Ok(_) => {
                    let node = self.node_of(caller);
                    Response::Rights(self.raft.read(|_, state| state.node_rights(node).cloned()))
                }
                Err(_) => self.not_leader(),
            },
            Request::Revoked => Response::Revoked {
                nodes: self
                    .raft
                    .read(|_, state| state.revocations().map(|known| known.node).collect()),
            },
        }
    }
}

impl LocalService for VoterService {
    fn handle(&self, caller: Caller, request: Request) -> BoxFuture<'_, Response> {
        Box::pin(async move {
            // A waiting worker keeps this future for seconds, so the large ones get boxes of their own.
            match Box::pin(self.authorize(caller, request)).await {
                Ok(Request::Exchange(exchange)) => self.exchange(caller, exchange).await,
                Ok(request) => Box::pin(self.answer(caller, request)).await,
                Err(denial) => denial,
            }
        })
    }
}
