//! Applies log entries. Each handler lives beside the part of the state that it changes. This file dispatches, and
//! hands on to `learning` what concerns it, because none of `cluster`, `files` and `queue` may use it.

use riftmesh_base::{BlobHash, FencingToken, JobId, LogIndex, Millis, NodeId};

use crate::cause::Cause;
use crate::cluster::clients::{Seen, StoredReply};
use crate::command::{Batch, Body, Command};
use crate::effect::Effect;
use crate::legacy::level8;
use crate::outcome::Outcome;
use crate::queue::attempt::AttemptEnd;
use crate::queue::job::leases::Completion;
use crate::queue::job::{Output, StoredJob};
use crate::reply::{Refusal, Reply};
use crate::state::{ApplyContext, State};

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
        let mut context = ApplyContext {
            now: self.head.now,
            index,
            grants: 0,
            client: None,
            effects: Vec::new(),
        };
        self.wake_delayed(&mut context);
        self.attempts.end_preferences(context.now);
        self.expire_locks(&mut context);
        self.end_cancellations(&mut context);
        self.expire_preemption(&mut context);
        self.end_drains(&mut context);
        self.end_archive_wait(&mut context);
        self.expire_tasks();
        let mut replies = Vec::with_capacity(batch.commands.len());
        for (ordinal, command) in (0..).zip(&batch.commands) {
            replies.push(self.apply_one(&mut context, ordinal, command));
        }
        self.release_attempts_files();
        self.request_preemption(&mut context);
        context.effects.retain(|effect| !self.is_quiet(effect));
        (replies, context.effects)
    }

    fn apply_one(&mut self, context: &mut ApplyContext, ordinal: u32, command: &Command) -> Reply {
        context.client = command.origin.map(|origin| origin.client);
        let Some(origin) = command.origin else {
            return self.run(context, &command.body).into_reply(self.level());
        };
        if let Some(since) = self.clients.forgotten(origin, self.head.bounds.clients_max) {
            return Reply::Refused(Refusal::Forgotten { since });
        }
        match self.clients.seen(origin) {
            Seen::New => {
                let outcome = self.run(context, &command.body);
                let stored = StoredReply::of(&outcome, self.level());
                let at = (context.index, ordinal);
                self.clients
                    .store(origin, stored, at, self.head.bounds.clients_max);
                outcome.into_reply(self.level())
            }
            Seen::Repeat(stored) => stored.outcome(&self.queue).into_reply(self.level()),
            Seen::Stale { last } => Reply::Refused(Refusal::StaleSequence {
                seq: origin.seq,
                last,
            }),
        }
    }

    fn run(&mut self, context: &mut ApplyContext, body: &Body) -> Outcome {
        self.dispatch(context, body)
            .unwrap_or_else(Outcome::Refused)
    }

    fn dispatch(&mut self, context: &mut ApplyContext, body: &Body) -> Result<Outcome, Cause> {
        self.check_level(body)?;
        let reply = match body {
            Body::FoundCluster { cluster } => self.found(context, *cluster),
            Body::AdmitNode(record) => self.admit(context, record),
            Body::ForgetNode { node } => self.forget_everywhere(context, *node),
            Body::ExpireSession { session, reason } => self.expire(context, *session, *reason),
            Body::Claim {
                session,
                kinds,
                jobs_max,
                ahead,
            } => return self.claim(context, *session, kinds, *jobs_max, ahead),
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
            } => self.complete_and_publish(context, *job, *token, outputs, *processor),
            Body::Fail {
                job,
                token,
                error,
                retry,
            } => {
                let end = AttemptEnd::Failed(error.clone());
                self.fail(context, *job, *token, end, *retry)
            }
            Body::TimedOut { job, token } => {
                self.fail(context, *job, *token, AttemptEnd::TimedOut, true)
            }
            Body::ReplayDiffered {
                job,
                token,
                difference,
            } => {
                let end = AttemptEnd::ReplayDiffered(*difference);
                self.fail(context, *job, *token, end, true)
            }
            Body::Release { job, token, reason } => self.release(context, *job, *token, *reason),
            Body::Cancel { job, ordered_at } => self.cancel(context, *job, *ordered_at),
            Body::Requeue { job, ordered_at } => self.requeue(context, *job, *ordered_at),
            Body::RegisterModel {
                configuration,
                model,
            } => self.register_model(context, configuration, model),
            Body::ReportMatch {
                id,
                configuration,
                result,
            } => self.report_match(context, *id, configuration, result),
            Body::Promote {
                configuration,
                model,
                expected,
            } => return self.promote(context, configuration, *model, *expected),
            Body::Rollback {
                configuration,
                model,
                expected,
                reason,
            } => self.roll_back(context, configuration, *model, *expected, reason),
            Body::AddHolder { blob, node } => self.add_holder(context, *blob, *node),
            Body::Files { node, verb } => self
                .change_files(*node, verb)
                .inspect(|_| self.finish_merges()),
            Body::Retain {
                configuration,
                retention,
            } => self.retain(context, configuration, *retention),
            Body::TrimArchive { through } => Ok(self.trim_archive(*through)),
            Body::Data {
                configuration,
                verb,
            } => self.change_data(context, configuration, verb),
            Body::SetQuotas { quotas } => self.set_quotas(quotas),
            Body::ReportTime { session, attempts } => self.report_time(*session, attempts),
            Body::SetWeights { weights } => self.set_weights(weights),
            Body::Task(verb) => self.change_tasks(context, verb),
            Body::Tick => Ok(Reply::Done),
            Body::DrainNode { node, grace: None } => self.drain(context, *node, true),
            Body::DrainNode {
                node,
                grace: Some(grace),
            } => self.drain_within(context, *node, *grace),
            Body::UndrainNode { node } => self.drain(context, *node, false),
            Body::Lock(verb) => self.lock(context, verb),
            Body::WriteSetting(write) => self.write_setting(context, write),
            Body::TakeBack { job, ordered_at } => self.take_back(context, *job, *ordered_at),
            Body::RejectModel {
                configuration,
                model,
                reason,
            } => self.reject_candidate(context, configuration, *model, reason),
            Body::Submit(submission) => {
                self.submit(context, self.records_of(submission), submission.ordered_at)
            }
            Body::SubmitTasks { owner, jobs } => {
                let jobs = jobs.iter().map(|job| job.record(*owner, context.now));
                let jobs = jobs.collect();
                self.submit(context, jobs, None)
            }
            Body::OpenSession {
                node,
                generation,
                offer,
            } => self.open_session(context, *node, *generation, offer),
            Body::SetTenant { tenant, share } => self.set_tenant(context, tenant, *share),
            Body::UpgradeTo { level, advertised } => self.upgrade(context, *level, advertised),
            Body::Trust(verb) => self.change_trust(context, verb),
            Body::Checkpoint {
                job,
                token,
                checkpoint,
            } => self.record_checkpoint(context, *job, *token, checkpoint),
        };
        reply.map(Outcome::Reply)
    }

    /// Submits all jobs or none, and creates their configurations.
    fn submit(
        &mut self,
        context: &mut ApplyContext,
        jobs: Vec<StoredJob>,
        ordered_at: Option<NodeId>,
    ) -> Result<Reply, Cause> {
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
        Ok(self.enter_submission(context, jobs, ordered_at))
    }

    fn complete_and_publish(
        &mut self,
        context: &mut ApplyContext,
        job: JobId,
        token: FencingToken,
        outputs: &[Output],
        processor: Option<Millis>,
    ) -> Result<Reply, Cause> {
        match self.complete(context, job, token, outputs, processor)? {
            Completion::Accepted(None) => Ok(Reply::Done),
            Completion::Accepted(Some(configuration)) => {
                self.publish(context, &configuration, job, outputs);
                Ok(Reply::Done)
            }
            Completion::Ignored(reply) => Ok(reply),
        }
    }

    fn forget_everywhere(
        &mut self,
        context: &mut ApplyContext,
        node: NodeId,
    ) -> Result<Reply, Cause> {
        let reply = self.forget(context, node)?;
        if self.has_level_9() {
            self.files.forget_node(node)
        } else {
            level8::holders::retain(self, |holder| *holder != node)
        }
        self.finish_merges();
        Ok(reply)
    }

    fn add_holder(
        &mut self,
        context: &mut ApplyContext,
        blob: BlobHash,
        node: NodeId,
    ) -> Result<Reply, Cause> {
        if self.node(node).is_none() {
            return Err(Cause::NotInRoster { node });
        }
        let is_batch = self.add_archive_holder(context, blob, node);
        if !self.list_holder(blob, node) && !is_batch {
            return Err(Cause::UnknownBlob { blob });
        }
        self.finish_merges();
        Ok(Reply::Done)
    }
}
