//! Applies log entries. This file only dispatches; each handler lives beside the part of the state that it changes.

use riftmesh_base::LogIndex;

use crate::attempt::AttemptEnd;
use crate::cause::Cause;
use crate::clients::{Seen, StoredReply};
use crate::command::{Batch, Body, Command};
use crate::effect::Effect;
use crate::outcome::Outcome;
use crate::reply::{Refusal, Reply};
use crate::state::{State, Turn};

impl State {
    /// Applies the entry at `index`. Returns one reply per command, in order, and the effects.
    ///
    /// Cluster time first advances to the batch's time, and all deadlines that have passed take effect. After the last
    /// command a preemption may be requested. A refused command changes only the client table.
    ///
    /// # Panics
    /// If the index does not increase, or the batch raises the level beyond this build's, because this replica would
    /// diverge from the others. Call [`State::check`] first to detect the latter.
    pub fn apply(&mut self, index: LogIndex, batch: &Batch) -> (Vec<Reply>, Vec<Effect>) {
        assert!(
            index > self.head.applied,
            "entry {index} applied after entry {}",
            self.head.applied
        );
        self.head.applied = index;
        self.head.now = self.head.now.max(batch.now);
        self.note_date(batch.date);
        let mut turn = Turn {
            now: self.head.now,
            index,
            grants: 0,
            effects: Vec::new(),
        };
        self.wake_delayed(&mut turn);
        self.attempts.end_preferences(turn.now);
        self.expire_locks(&mut turn);
        self.end_cancellations(&mut turn);
        self.end_yielding(&mut turn);
        self.end_drains(&mut turn);
        self.end_archive_wait(&mut turn);
        let mut replies = Vec::with_capacity(batch.commands.len());
        for (ordinal, command) in (0..).zip(&batch.commands) {
            replies.push(self.apply_one(&mut turn, ordinal, command));
        }
        self.ask_to_yield(&mut turn);
        (replies, turn.effects)
    }

    fn apply_one(&mut self, turn: &mut Turn, ordinal: u32, command: &Command) -> Reply {
        let Some(origin) = command.origin else {
            return self.run(turn, &command.body).into_reply(self.level());
        };
        if let Some(since) = self.clients.forgotten(origin, self.head.bounds.clients_max) {
            return Reply::Refused(Refusal::Forgotten { since });
        }
        match self.clients.seen(origin) {
            Seen::New => {
                let outcome = self.run(turn, &command.body);
                let stored = StoredReply::of(&outcome, self.level());
                let at = (turn.index, ordinal);
                self.clients
                    .store(origin, stored, at, self.head.bounds.clients_max);
                outcome.into_reply(self.level())
            }
            Seen::Repeat(stored) => stored.reply(&self.queue, self.level()),
            Seen::Stale { last } => Reply::Refused(Refusal::StaleSequence {
                seq: origin.seq,
                last,
            }),
        }
    }

    fn run(&mut self, turn: &mut Turn, body: &Body) -> Outcome {
        self.dispatch(turn, body).unwrap_or_else(Outcome::Refused)
    }

    fn dispatch(&mut self, turn: &mut Turn, body: &Body) -> Result<Outcome, Cause> {
        self.check_level(body)?;
        let reply = match body {
            Body::FoundCluster { cluster } => self.found(turn, *cluster),
            Body::AdmitNode(record) => self.admit(turn, record),
            Body::ForgetNode { node } => self.forget(turn, *node),
            Body::ExpireSession { session, reason } => self.expire(turn, *session, *reason),
            Body::Claim {
                session,
                kinds,
                jobs_max,
            } => self.claim(turn, *session, kinds, *jobs_max),
            Body::Progress {
                job,
                token,
                done,
                total,
            } => self.progress(*job, *token, *done, *total),
            Body::Complete {
                job,
                token,
                outputs,
            } => self.complete(turn, *job, *token, outputs),
            Body::Fail {
                job,
                token,
                error,
                retry,
            } => {
                let end = AttemptEnd::Failed(error.clone());
                self.fail(turn, *job, *token, end, *retry)
            }
            Body::TimedOut { job, token } => {
                self.fail(turn, *job, *token, AttemptEnd::TimedOut, true)
            }
            Body::Release { job, token, reason } => self.release(turn, *job, *token, *reason),
            Body::Cancel { job, ordered_at } => self.cancel(turn, *job, *ordered_at),
            Body::Requeue { job, ordered_at } => self.requeue(turn, *job, *ordered_at),
            Body::RegisterModel {
                configuration,
                model,
            } => self.register_model(turn, configuration, model),
            Body::ReportMatch {
                id,
                configuration,
                result,
            } => self.report_match(turn, *id, configuration, result),
            Body::Promote {
                configuration,
                model,
                expected,
            } => return self.promote(turn, configuration, *model, *expected),
            Body::Rollback {
                configuration,
                model,
                expected,
                reason,
            } => self.roll_back(turn, configuration, *model, *expected, reason),
            Body::AddHolder { blob, node } => self.add_holder(turn, *blob, *node),
            Body::Tick => Ok(Reply::Done),
            Body::DrainNode { node, grace: None } => self.drain(turn, *node, true),
            Body::DrainNode {
                node,
                grace: Some(grace),
            } => self.drain_within(turn, *node, *grace),
            Body::UndrainNode { node } => self.drain(turn, *node, false),
            Body::Lock(verb) => self.lock(turn, verb),
            Body::WriteSetting(write) => self.write_setting(turn, write),
            Body::TakeBack { job, ordered_at } => self.take_back(turn, *job, *ordered_at),
            Body::RejectModel {
                configuration,
                model,
                reason,
            } => self.reject_candidate(turn, configuration, *model, reason),
            Body::Submit(submission) => self.submit_jobs(turn, submission),
            Body::OpenSession {
                node,
                generation,
                offer,
            } => self.open_session(turn, *node, *generation, offer),
            Body::SetTenant { tenant, share } => self.set_tenant(turn, tenant, *share),
            Body::UpgradeTo { level, advertised } => self.upgrade(turn, *level, advertised),
            Body::Trust(verb) => self.change_trust(turn, verb),
            Body::Checkpoint {
                job,
                token,
                checkpoint,
            } => self.note_checkpoint(turn, *job, *token, checkpoint),
        };
        reply.map(Outcome::Reply)
    }
}
