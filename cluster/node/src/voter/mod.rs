//! A voter's handlers for requests on the client lane.

#![expect(
    clippy::result_large_err,
    reason = "the error is a response too, and is sent like one"
)]

mod admission;
mod authorize;
mod exchange;
mod files;
pub mod old_levels;
#[cfg(test)]
mod tests;

use std::convert::identity;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use riftmesh_base::{Clock, LogIndex, Millis, NodeId};
use riftmesh_httpd::answer::AnswerError;
use riftmesh_httpd::context::{current_trace, is_requested};
use riftmesh_raft::{MemberError, MemberOrder, ProposeError, RaftNode};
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
use crate::cluster::bootstrap::Introductions;
use crate::jobs::sessions::KeepAlives;
use crate::jobs::waiting_room::WaitingRoom;
use crate::monitoring::event_history::recorder::KeyUses;
use crate::monitoring::event_history::store::EventStore;
use crate::peers::answer::to_response;
use crate::peers::client::{Caller, LocalService};
use crate::peers::dial_back;
use crate::peers::protocol::files::FileRequest;
use crate::peers::protocol::{Holder, LOCATE_BLOBS_MAX, Request, Response};
use crate::queries::QueryHandler;
use crate::trust::{Issuer, authority_state, blob_right, keys_response};

/// The timeout for committing a command. The client then retries.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of a step that may end the request early, with the response in the error.
type Checked<T = ()> = Result<T, Response>;

pub struct VoterService {
    raft: RaftNode,
    answers: Arc<QueryHandler>,
    admission: Admission,
    events: EventStore,
    pub(crate) keep_alives: Arc<KeepAlives>,
    waiting: Arc<WaitingRoom>,
    /// The orders with a key that this voter has carried out as the leader, for its recorder.
    pub(crate) key_uses: KeyUses,
    /// Each answer about risk reads the whole table, and many stopping workers may ask at once.
    risk_turns: Arc<Semaphore>,
    introductions: Arc<Introductions>,
    /// Set after construction, because the issuer depends on this service.
    pub(crate) issuer: OnceLock<Arc<Issuer>>,
}

impl VoterService {
    /// Creates the service and spawns its background loop on the current runtime.
    pub fn new(
        clock: Arc<dyn Clock>,
        answers: Arc<QueryHandler>,
        admission: Admission,
        events: EventStore,
        introductions: Arc<Introductions>,
    ) -> Self {
        let raft = answers.voter.raft.clone();
        Self {
            keep_alives: Arc::new(KeepAlives::new(raft.clone(), clock)),
            waiting: WaitingRoom::open(raft.clone()),
            key_uses: KeyUses::default(),
            risk_turns: Arc::new(Semaphore::new(1)),
            raft,
            answers,
            admission,
            events,
            introductions,
            issuer: OnceLock::new(),
        }
    }

    /// Without an issuer, the caller should try again, perhaps at another voter.
    fn issuer(&self) -> Checked<&Arc<Issuer>> {
        self.issuer.get().ok_or(Response::overloaded(READ_TIMEOUT))
    }

    fn node_of(&self, caller: Caller) -> NodeId {
        match caller {
            Caller::Own => self.raft.node(),
            Caller::Peer(peer) => peer.node,
        }
    }

    /// Checks a command and completes it for the log.
    async fn prepare(&self, caller: Caller, mut command: Command) -> Checked<Command> {
        let error_bytes_max = || self.raft.read(|_, state| error_bytes_max(state));
        let admitted = self.admission.admit(&mut command.body, error_bytes_max);
        admitted.map_err(Response::invalid)?;
        if !old_levels::precedes_raise(&command.body) {
            self.ensure_raised().await?;
        }
        // Applying an unsupported level would halt this node.
        if matches!(command.body, Body::UpgradeTo { level, .. } if level > LEVEL) {
            let level = self.raft.read(|_, state| state.level());
            return Err(Response::invalid(format!(
                "the cluster is at level {level}, and the leader's build knows levels up to {LEVEL}"
            )));
        }
        // The command must not halt voters that run an older build either.
        if self.check_level(&command.body).is_err() {
            // Reject only after a read barrier, because a standby node's state is empty.
            self.confirm().await?;
            self.wait_for_founding(&command.body).await;
            let level = self.raft.read(|_, state| state.level());
            command.body = command.body.at_level(level);
            self.check_level(&command.body).map_err(Response::invalid)?;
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
    async fn settle_tenant(&self, new: &mut KeyRecord) -> Checked {
        if !new.lacks_tenant() {
            return Ok(());
        }
        self.catch_up().await?;
        let (events, name) = (self.events.clone(), new.name.clone());
        let has_events = spawn_blocking(move || events.has_tenant(&name)).await;
        let has_events = has_events.map_err(|_| self.not_leader())?;
        let unreadable = |error| format!("the leader cannot read its events of tasks: {error}");
        let has_events = has_events.map_err(unreadable).map_err(Response::invalid)?;
        let settled = self.raft.read(|_, it| it.settle_tenant(new, has_events));
        settled.map_err(Response::invalid)
    }

    /// Refuses work that could not be kept, and retries that must not run.
    async fn check_admission(&self, body: &Body) -> Checked {
        let check = |index, state: &State| state.check_admission(body).map_err(|why| (index, why));
        if self.raft.read(check).is_ok() {
            return Ok(());
        }
        // An older state may lack a deletion, or an earlier transmission of this very command.
        self.confirm().await?;
        self.raft.read(check).map_err(|(index, cause)| {
            let reply = Reply::Refused(cause.into());
            Response::Applied { index, reply }
        })
    }

    async fn propose(&self, caller: Caller, command: Command) -> Checked<Response> {
        // The reply has no place for all that a worker must know of its jobs.
        if let Body::Claim { .. } = command.body {
            return Err(Response::invalid("a claim must be part of an exchange"));
        }
        let mut command = self.prepare(caller, command).await?;
        let _turn = self.keep_files(&mut command.body).await?;
        let (claim, _in_flight) = self.waiting.claim_for(&command.body).unzip();
        let commands = Vec::from_iter([command].into_iter().chain(claim));
        let outcome = self.raft.propose_all(&commands, PROPOSE_TIMEOUT).await;
        let (index, mut replies) = outcome.map_err(|error| self.not_committed(error))?;
        if current_trace().is_some_and(is_requested) {
            tracing::info!(index = index.0, from = %self.node_of(caller), "committed");
        }
        let reply = replies.swap_remove(0);
        Ok(Response::Applied { index, reply })
    }

    fn not_committed(&self, error: ProposeError) -> Response {
        match error {
            ProposeError::NotLeader { .. } | ProposeError::Stopped(_) => self.not_leader(),
            ProposeError::Overloaded { retry_after } => Response::Overloaded { retry_after },
            ProposeError::TooLarge { .. } => Response::invalid(error),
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

    /// Fails if some voter's build might not support the command or the level that it raises.
    fn check_level(&self, body: &Body) -> Result<(), Cause> {
        self.raft.read(|_, state| match body {
            Body::UpgradeTo { level, advertised } => state.check_upgrade(*level, advertised),
            body => state.check_level(body),
        })
    }

    async fn change_members(
        &self,
        order: MemberOrder,
        seen: Option<LogIndex>,
    ) -> Checked<Response> {
        // Raft has its own answers for the last voter, and for a node that is no member.
        let members = self.raft.members();
        if let MemberOrder::Remove { node } = order
            && members.len() > 1
            && members.iter().any(|it| it.node == node)
        {
            self.check_removal(node).await?;
        }
        match self.raft.change_members(order, seen, PROPOSE_TIMEOUT).await {
            Ok(progress) => Ok(Response::Members {
                progress,
                members_index: self.raft.status().members_index,
            }),
            Err(MemberError::NotLeader { .. } | MemberError::Stopped(_)) => Err(self.not_leader()),
            Err(MemberError::Refused(reason)) => Err(Response::Invalid { reason }),
            Err(MemberError::Unknown(reason)) => Err(Response::Unknown { reason }),
        }
    }

    /// Sends the caller on if this node is neither a voter nor in contact with a leader, so that its state is not
    /// served. A voter without a leader still has the last known state.
    fn ensure_attached(&self) -> Checked {
        let status = self.raft.status();
        let is_attached = status.has_quorum || crate::peers::voters(&status).contains(&status.node);
        is_attached.ok_or_else(|| self.not_leader())
    }

    fn ensure_leader(&self) -> Checked {
        self.raft.leads().ok_or_else(|| self.not_leader())
    }

    /// Waits until this voter has applied every committed entry. Without a quorum, it sends the caller on.
    async fn confirm(&self) -> Checked {
        let barrier = self.raft.linearizable(READ_TIMEOUT).await;
        barrier.map(drop).map_err(|_| self.not_leader())
    }

    fn not_leader(&self) -> Response {
        let status = self.raft.status();
        let leader = status.hint().filter(|hint| hint.node != status.node);
        let hint = leader.and_then(|hint| {
            let (node, listed) = (hint.node, hint.address.parse().ok());
            let address = self.answers.voter.mesh.address_of(node).or(listed)?;
            Some(Holder { node, address })
        });
        let term = status.term;
        Response::NotLeader { hint, term }
    }

    async fn answer(&self, caller: Caller, request: Request) -> Checked<Response> {
        if let Request::Locate { blobs, .. }
        | Request::Files(FileRequest::Standings { blobs } | FileRequest::Uncopied { blobs }) =
            &request
            && let count = blobs.len()
            && count > LOCATE_BLOBS_MAX
        {
            let reason = format!("{count} blobs at once: {LOCATE_BLOBS_MAX} are allowed");
            return Err(Response::Invalid { reason });
        }
        let (raft, sender) = (&self.raft, self.node_of(caller));
        Ok(match request {
            Request::Propose(command) => self.propose(caller, command).await?,
            Request::KeepAlive {
                session,
                held,
                progress,
            } => self.keep_alive(session, &held, &progress).await?,
            Request::Progress { from } => {
                self.ensure_leader()?;
                self.answers.voter.progress.page(from)
            }
            Request::Exchange(exchange) => self.exchange(caller, exchange).await,
            Request::SelfplayModel { configuration } => {
                self.confirm().await?;
                let model = self.answers.workload.selfplay_model(&configuration);
                Response::SelfplayModel { model }
            }
            Request::Files(request) => self.files(sender, request).await?,
            Request::Locate {
                configuration,
                blobs,
            } => self.locate(configuration.as_ref(), &blobs).await?,
            Request::Query(query) => match self.answers.answer(query).await {
                // Unlike a refusal, this makes the caller ask the other voters.
                Err(AnswerError::Unavailable(reason)) => Response::Unknown { reason },
                answer => to_response(answer),
            },
            Request::JobPage(query) => to_response(self.answers.job_page(query).await),
            Request::Members { order, expected } => self.change_members(order, expected).await?,
            Request::Inspect(_) => {
                Response::invalid("an inspection must be sent directly to its node")
            }
            // `VitalsService` answers these before they get here.
            Request::Vitals | Request::ApiCertificate => self.not_leader(),
            Request::DialBack { address, nonce } => dial_back::answer(address, nonce).await,
            Request::Introduce => Response::Introduction(self.introductions.own(raft)),
            Request::Level => Response::Level {
                node: raft.node(),
                known: LEVEL,
                at: raft.read(|_, state| state.level()),
            },
            Request::Renew { request } => match (caller, self.issuer()?) {
                (Caller::Peer(peer), issuer) => issuer.renew(peer, &request).await,
                (Caller::Own, _) => Response::invalid("this node certifies itself"),
            },
            Request::Keyed { key, request } => self.handle_keyed(caller, &key, request).await?,
            Request::Keys => {
                // Old keys could undo a revocation.
                self.confirm().await?;
                raft.read(|_, state| keys_response(state, sender))
            }
            Request::ServerCertificate { request } => match (caller, self.issuer.get()) {
                (Caller::Peer(peer), Some(issuer)) => issuer.server_certificate(peer, &request),
                _ => self.not_leader(),
            },
            // A stale state could make nodes trust a retired authority.
            Request::Authorities => match self.confirm().await {
                Ok(()) => Response::Authorities {
                    authority_state: raft.read(|_, state| authority_state(state)),
                },
                Err(_) => Response::overloaded(READ_TIMEOUT),
            },
            Request::AuthorityKey { authority } => self.issuer()?.key_of(authority),
            Request::BlobRight { node, blob } => {
                self.ensure_attached()?;
                Response::BlobRight(blob_right(raft, node, blob).await)
            }
            Request::Rights => {
                self.confirm().await?;
                Response::Rights(raft.read(|_, state| state.node_rights(sender).cloned()))
            }
            Request::Revoked => {
                self.ensure_attached()?;
                let nodes = raft.read(|_, state| state.revocations().map(|it| it.node).collect());
                Response::Revoked { nodes }
            }
        })
    }
}

impl LocalService for VoterService {
    fn handle(&self, caller: Caller, request: Request) -> BoxFuture<'_, Response> {
        Box::pin(async move {
            // A waiting worker keeps this future for seconds, so the large ones get boxes of their own.
            if let Err(denial) = Box::pin(self.authorize(caller, &request)).await {
                return denial;
            }
            if let Request::Exchange(exchange) = request {
                return self.exchange(caller, exchange).await;
            }
            let answer = Box::pin(self.answer(caller, request)).await;
            answer.unwrap_or_else(identity)
        })
    }
}
