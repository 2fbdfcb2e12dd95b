//! Applies log entries. Each handler lives beside the part of the state that it changes. This file dispatches, and
//! hands on to `learning` what concerns it, because none of `cluster`, `files` and `queue` may use it.

use riftmesh_base::{BlobHash, LogIndex, NodeId};

use crate::cause::Cause;
use crate::cluster::clients::StoredReply;
use crate::command::{Batch, Body, Command, Origin};
use crate::effect::Effect;
use crate::legacy::level8;
use crate::outcome::Outcome;
use crate::queue::attempt::AttemptEnd;
use crate::queue::job::StoredJob;
use crate::reply::{Refusal, Replied, Reply};
use crate::state::State;

impl State {
    /// Returns one reply per command, in order, and the effects.
    ///
    /// Cluster time first advances to the batch's time, and all deadlines that have passed take effect. After the last
    /// command a preemption may be requested. A refused command changes only the client table.
    ///
    /// Panics if the index does not increase, or the batch raises the level beyond this build's, because this replica
    /// would diverge from the others. Call [`State::check`] first to detect the latter.
    pub fn apply(&mut self, index: LogIndex, batch: &Batch) -> (Vec<Reply>, Vec<Effect>) {
        assert!(
            index > self.head.applied,
            "entry {index} applied after entry {}",
            self.head.applied
        );
        self.head.applied = index;
        self.charge_accounts(batch.now);
        self.head.now = self.head.now.max(batch.now);
        self.record_date(batch.date);
        self.wake_delayed();
        self.attempts.end_preferences(self.head.now);
        self.expire_locks();
        self.end_cancellations();
        self.expire_preemption();
        self.end_drains();
        self.end_archive_wait();
        self.expire_tasks();
        let mut replies = Vec::with_capacity(batch.commands.len());
        for (ordinal, command) in (0..).zip(&batch.commands) {
            replies.push(self.apply_one(ordinal, command));
        }
        self.release_attempts_files();
        self.request_preemption();
        self.tokens_issued = 0;
        let mut effects = std::mem::take(&mut self.effects);
        effects.retain(|effect| !self.is_quiet(effect));
        (replies, effects)
    }

    fn apply_one(&mut self, ordinal: u32, command: &Command) -> Reply {
        let Some(origin) = command.origin else {
            return self.run(command).into_reply(self.level());
        };
        if let Some(since) = self.clients.forgotten(origin, self.head.bounds.clients_max) {
            return Reply::Refused(Refusal::Forgotten { since });
        }
        let Origin { client, seq } = origin;
        let outcome = match self.clients.last(client) {
            Some((last, _)) if seq < last => {
                return Reply::Refused(Refusal::StaleSequence { seq, last });
            }
            Some((last, stored)) if seq == last => stored.outcome(&self.queue),
            _ => {
                let outcome = self.run(command);
                let stored = StoredReply::of(&outcome, self.level());
                let (at, max) = ((self.head.applied, ordinal), self.head.bounds.clients_max);
                self.clients.store(origin, stored, at, max);
                outcome
            }
        };
        outcome.into_reply(self.level())
    }

    fn run(&mut self, command: &Command) -> Outcome {
        let client = command.origin.map(|origin| origin.client);
        self.dispatch(&command.body, client)
            .unwrap_or_else(Outcome::Refused)
    }

    fn dispatch(&mut self, body: &Body, client: Option<u64>) -> Result<Outcome, Cause> {
        self.check_level(body)?;
        let reply = match body {
            Body::FoundCluster { cluster } => self.found(*cluster),
            Body::AdmitNode(record) => self.admit(record),
            Body::ForgetNode { node } => self.forget_everywhere(*node),
            Body::ExpireSession { session, reason } => self.expire(*session, *reason, client),
            Body::Claim {
                session,
                kinds,
                jobs_max,
                ahead,
            } => return self.claim(*session, kinds, *jobs_max, ahead),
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
                processor,
            } => {
                let (reply, configuration) = self.complete(*job, *token, outputs, *processor)?;
                if let Some(configuration) = configuration {
                    self.publish(&configuration, *job, outputs);
                }
                Ok(reply)
            }
            Body::Fail {
                job,
                token,
                error,
                retry,
            } => self.fail(*job, *token, AttemptEnd::Failed(error.clone()), *retry),
            Body::TimedOut { job, token } => self.fail(*job, *token, AttemptEnd::TimedOut, true),
            Body::ReplayDiffered {
                job,
                token,
                difference,
            } => self.fail(*job, *token, AttemptEnd::ReplayDiffered(*difference), true),
            Body::Release { job, token, reason } => self.release(*job, *token, *reason),
            Body::Cancel { job, ordered_at } => self.cancel(*job, *ordered_at),
            Body::Requeue { job, ordered_at } => self.requeue(*job, *ordered_at),
            Body::RegisterModel {
                configuration,
                model,
            } => self.register_model(configuration, model),
            Body::ReportMatch {
                id,
                configuration,
                result,
            } => self.report_match(*id, configuration, result),
            Body::Promote {
                configuration,
                model,
                expected,
            } => return self.promote(configuration, *model, *expected),
            Body::Rollback {
                configuration,
                model,
                expected,
                reason,
            } => self.roll_back(configuration, *model, *expected, reason),
            Body::AddHolder { blob, node } => self.add_holder(*blob, *node),
            Body::Files { node, verb } => self
                .change_files(*node, verb)
                .inspect(|_| self.finish_merges()),
            Body::Retain {
                configuration,
                retention,
            } => self.retain(configuration, *retention),
            Body::Untie { job } => self.untie(*job),
            Body::TrimArchive { through } => Ok(self.trim_archive(*through)),
            Body::Data {
                configuration,
                verb,
            } => self.change_data(configuration, verb),
            Body::SetQuotas { quotas } => self.set_quotas(quotas),
            Body::ReportTime { session, attempts } => self.report_time(*session, attempts),
            Body::SetWeights { weights } => self.set_weights(weights),
            Body::Task(verb) => self.change_tasks(verb),
            Body::Tick => Ok(Reply::Done),
            Body::DrainNode { node, grace } => self.drain(*node, *grace),
            Body::UndrainNode { node } => self.set_draining(*node, false),
            Body::Lock(verb) => self.lock(verb),
            Body::WriteSetting(write) => self.write_setting(write),
            Body::TakeBack { job, ordered_at } => self.take_back(*job, *ordered_at),
            Body::RejectModel {
                configuration,
                model,
                reason,
            } => self.reject_candidate(configuration, *model, reason),
            Body::Submit(submission) => {
                self.submit(self.records_of(submission), submission.ordered_at)
            }
            Body::SubmitTasks { owner, jobs } => {
                let jobs = jobs.iter().map(|job| job.record(*owner, self.head.now));
                self.submit(jobs.collect(), None)
            }
            Body::OpenSession {
                node,
                generation,
                offer,
            } => self.open_session(*node, *generation, offer),
            Body::SetTenant { tenant, share } => self.set_tenant(tenant, *share),
            Body::UpgradeTo { level, advertised } => self.upgrade(*level, advertised),
            Body::Trust(verb) => self.change_trust(verb),
            Body::Checkpoint {
                job,
                token,
                checkpoint,
            } => self.record_checkpoint(*job, *token, checkpoint),
        };
        reply.map(Outcome::Reply)
    }

    /// Submits all jobs or none, and creates their configurations.
    fn submit(&mut self, jobs: Vec<StoredJob>, ordered_at: Option<NodeId>) -> Replied {
        self.check_new_jobs(&jobs, |fresh| self.check_configurations(fresh))?;
        for job in &jobs {
            // Only jobs that enter were checked for room. Up to level 8 the others create their configurations too, and
            // may be refused halfway.
            if let Some(name) = job.spec.configuration()
                && (!self.has_level_9() || self.queue.by_key(job).is_none())
            {
                self.configuration_mut(name)?;
            }
        }
        Ok(self.enter_submission(jobs, ordered_at))
    }

    fn forget_everywhere(&mut self, node: NodeId) -> Replied {
        let reply = self.forget(node)?;
        if self.has_level_9() {
            self.files.forget_node(node)
        } else {
            level8::holders::retain(self, |holder| *holder != node)
        }
        self.finish_merges();
        Ok(reply)
    }

    fn add_holder(&mut self, blob: BlobHash, node: NodeId) -> Replied {
        self.check_in_roster(node)?;
        let is_batch = self.add_archive_holder(blob, node);
        if !self.list_holder(blob, node) && !is_batch {
            return Err(Cause::UnknownBlob { blob });
        }
        self.finish_merges();
        Ok(Reply::Done)
    }
}
