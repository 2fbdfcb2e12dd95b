//! The leader's side of a worker's [`Exchange`] and keep-alive.

use std::time::Duration;

use riftmesh_base::{FencingToken, JobId, SessionId};
use riftmesh_raft::mutants::ApplyMutant;
use riftmesh_statemachine::State;
use riftmesh_statemachine::command::{Body, Command};
use riftmesh_statemachine::job::{GrantedJob, JobState};
use riftmesh_statemachine::reply::{Refusal, Reply};
use riftmesh_statemachine::waiting::IdleWorker;
use tokio::time::{Instant, sleep_until};

use super::{Checked, PROPOSE_TIMEOUT, VoterService};
use crate::peers::client::Caller;
use crate::peers::protocol::exchange::{ENDINGS_MAX, Exchange, Exchanged};
use crate::peers::protocol::{GrantProgress, Request, Response};

/// The pause after a worker was woken in vain for the second time. It doubles, because each claim is a log entry.
const VAIN_CLAIM_PAUSE: Duration = Duration::from_millis(10);

impl VoterService {
    /// Commits the endings and the claim in one entry. Without endings, it first waits until there is work.
    pub(super) async fn exchange(&self, caller: Caller, exchange: Exchange) -> Response {
        let hides_failure = ApplyMutant::UncommittedEndings.is_planted() && !exchange.may_wait();
        match self.try_exchange(caller, exchange).await {
            Ok(answer) => Response::Exchanged(answer),
            Err(_) if hides_failure => Response::Exchanged(Exchanged::default()),
            Err(failure) => failure,
        }
    }

    async fn try_exchange(&self, caller: Caller, mut exchange: Exchange) -> Checked<Exchanged> {
        if exchange.may_wait() {
            // A worker without jobs takes the answer as an ack, for the reasons given at `keep_alive`.
            self.keep_alives.heard(exchange.session);
        }
        self.ensure_leader()?;
        if exchange.endings.len() > ENDINGS_MAX {
            let count = exchange.endings.len();
            let reason = format!("{count} endings at once: {ENDINGS_MAX} are allowed");
            return Err(Response::Invalid { reason });
        }
        let (mut refused, mut jobs) = (Vec::new(), self.unseen_grants(&exchange).await?);
        if !exchange.may_wait() || jobs.is_empty() {
            // The room does not allow for grants that the worker has yet to see.
            exchange.room.take_if(|_| !jobs.is_empty());
            if exchange.may_wait() {
                self.wait_and_claim(caller, &exchange).await?;
            } else {
                refused = Box::pin(self.commit_exchange(caller, &exchange)).await?;
            }
            jobs = self.unseen_grants(&exchange).await?;
        }
        Ok(Exchanged {
            refused,
            jobs,
            extra_wait: self.waiting.extra_wait(),
        })
    }

    async fn unseen_grants(&self, exchange: &Exchange) -> Checked<Vec<GrantedJob>> {
        let read = || {
            let (session, seen) = (exchange.session, exchange.seen);
            self.raft.read(|applied, state| {
                // A forced recovery can lose grants, and the next ones would then count as seen.
                (seen.index() <= applied).then(|| state.grants_after(session, seen))?
            })
        };
        if let Some(jobs) = read() {
            return Ok(jobs);
        }
        // A new leader may not have applied all entries yet.
        Box::pin(self.catch_up()).await?;
        read().ok_or(Response::SessionOver)
    }

    /// Returns after a grant, at the end of the wait, or when the worker calls again.
    async fn wait_and_claim(&self, caller: Caller, exchange: &Exchange) -> Checked {
        let end = self.waiting.end_of_wait(exchange.extra_wait());
        let node = self.node_of(caller);
        let Some(room) = &exchange.room else {
            self.waiting.leave(node);
            sleep_until(end).await;
            return Ok(());
        };
        let worker = IdleWorker {
            node,
            kinds: room.kinds.clone(),
            slots: room.slots,
            cuda: room.cuda,
        };
        let claim = Box::pin(self.checked(caller, room.claim(exchange.session))).await?;
        let mut pause = Duration::ZERO;
        while Instant::now() < end && self.waiting.wait(worker.clone(), claim.clone(), end).await {
            Box::pin(self.commit_exchange(caller, exchange)).await?;
            if !self.unseen_grants(exchange).await?.is_empty() {
                return Ok(());
            }
            // Another worker was quicker, or the waiting room was wrong about the job.
            if !pause.is_zero() {
                sleep_until(end.min(Instant::now() + pause)).await;
            }
            pause = VAIN_CLAIM_PAUSE.max(pause * 2);
        }
        self.ensure_leader()
    }

    /// Returns the refused endings. A refusal affects neither the other endings nor the claim.
    async fn commit_exchange(
        &self,
        caller: Caller,
        exchange: &Exchange,
    ) -> Checked<Vec<(usize, Refusal)>> {
        let (mut commands, mut positions, mut refused) = (Vec::new(), Vec::new(), Vec::new());
        for (position, body) in exchange.endings.iter().enumerate() {
            match self.checked(caller, body.clone()).await {
                Ok(command) => {
                    commands.push(command);
                    positions.push(position);
                }
                Err(Response::Invalid { reason }) => {
                    refused.push((position, Refusal::Invalid(reason)));
                }
                Err(other) => return Err(other),
            }
        }
        if let Some(room) = &exchange.room {
            commands.push(self.checked(caller, room.claim(exchange.session)).await?);
        }
        if commands.is_empty() {
            return Ok(refused);
        }
        let outcome = self.raft.propose_all(&commands, PROPOSE_TIMEOUT).await;
        self.waiting.leave(self.node_of(caller));
        let (_, replies) = outcome.map_err(|error| self.not_committed(error))?;
        for (position, reply) in positions.into_iter().zip(replies) {
            if let Reply::Refused(refusal) = reply {
                refused.push((position, refusal));
            }
        }
        Ok(refused)
    }

    /// Applies the rules for a proposal of its own to a command of an exchange.
    async fn checked(&self, caller: Caller, body: Body) -> Checked<Command> {
        let proposal = Request::repeatable(body);
        self.authorize(caller, &proposal).await?;
        match proposal {
            Request::Propose(command) => self.prepare(caller, command).await,
            _ => Err(self.not_leader()),
        }
    }

    /// Acks a keep-alive, which lets the worker run for one TTL from when it sent the request.
    ///
    /// A new leader may already exist and not know of this ack. It expires a silent session one TTL plus the grace
    /// period after its election, which came after this leader's last quorum ack. That ack is at most an election
    /// timeout old, which is less than the grace period, so no job runs twice.
    pub(super) async fn keep_alive(
        &self,
        session: SessionId,
        held: &[(JobId, FencingToken)],
        progress: &GrantProgress,
    ) -> Checked<Response> {
        // Record it even without a quorum, so that the session survives if the quorum returns.
        self.keep_alives.heard(session);
        self.ensure_leader()?;
        let look = |_, state: &State| self.check_leases(state, session, held, progress);
        let response = self.raft.read(look);
        if matches!(&response, Response::KeptAlive { stop, .. } if stop.is_empty()) {
            return Ok(response);
        }
        // Stop jobs only after a read barrier, because a new leader may not have applied all entries.
        self.confirm().await?;
        Ok(self.raft.read(look))
    }

    /// Records the progress of the leases that the session really holds, and says which jobs must stop or save.
    fn check_leases(
        &self,
        state: &State,
        session: SessionId,
        held: &[(JobId, FencingToken)],
        progress: &GrantProgress,
    ) -> Response {
        if state.session_node(session).is_none() {
            return Response::SessionOver;
        }
        let (mut stop, mut save, mut valid) = (Vec::new(), Vec::new(), GrantProgress::new());
        for &(job, token) in held {
            let record = state.job_record(job).filter(|record| {
                let lease = record.state.lease();
                lease.is_some_and(|lease| (lease.session, lease.token) == (session, token))
            });
            if let (Some(_), Some(&(done, total))) = (record, progress.get(&token)) {
                valid.insert(token, (done, total.max(done)));
            }
            match record.map(|record| &record.state) {
                Some(JobState::Leased(_)) if state.must_save(job, token) => save.push(job),
                Some(JobState::Leased(_)) => {}
                _ => stop.push(job),
            }
        }
        self.answers.voter.progress.report(session, valid);
        Response::KeptAlive { stop, save }
    }
}
