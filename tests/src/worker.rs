//! A simulated worker, which claims, checkpoints, completes and releases jobs.

use riftmesh_base::{FencingToken, JobId, LogIndex, Millis, NodeId, SessionId};
use riftmesh_statemachine::preemption::JobCheckpoint;
use riftmesh_statemachine::{Body, Loss, Refusal, Reply};

use crate::jobs;
use crate::oracle::Oracle;

const SAVE_EVERY: Millis = Millis(700);

#[derive(Debug, Clone)]
pub struct Worker {
    node: NodeId,
    generation: u64,
    admitted: bool,
    session: Option<SessionId>,
    running: Vec<Running>,
}

#[derive(Debug, Clone)]
struct Running {
    job: JobId,
    token: FencingToken,
    finished_at: Millis,
    save_at: Millis,
    /// The progress at the last checkpoint.
    saved: u64,
    preempted: bool,
}

impl Worker {
    pub fn on(node: NodeId) -> Self {
        Self {
            node,
            generation: 1,
            admitted: false,
            session: None,
            running: Vec::new(),
        }
    }

    /// Returns the session that the worker believes is open.
    pub fn session(&self) -> Option<SessionId> {
        self.session
    }

    /// Simulates a restart, which drops the session and all running jobs.
    pub fn restart(&mut self) {
        self.leave_session();
        self.running.clear();
    }

    /// Drops the session but keeps the jobs running, so that their stale tokens exercise fencing.
    pub fn leave_session(&mut self) {
        self.session = None;
        self.generation += 1;
    }

    pub fn next_command(&self, now: Millis) -> Option<Body> {
        if !self.admitted {
            return Some(jobs::admission(self.node));
        }
        let Some(session) = self.session else {
            return Some(jobs::opening(self.node, self.generation));
        };
        if let Some(over) = self.running.iter().find(|running| running.preempted) {
            return Some(Body::Release {
                job: over.job,
                token: over.token,
                reason: Loss::Left,
            });
        }
        if let Some(done) = self
            .running
            .iter()
            .find(|running| running.finished_at <= now)
        {
            return Some(jobs::completion(done.job, done.token, self.node));
        }
        if let Some(due) = self.running.iter().find(|running| running.save_at <= now) {
            return Some(Body::Checkpoint {
                job: due.job,
                token: due.token,
                checkpoint: jobs::checkpoint(due.job, due.saved + 1, self.node),
            });
        }
        let free = self.running.len() < usize::from(jobs::WORKER_SLOTS);
        free.then(|| jobs::claim(session))
    }

    /// Handles the reply to `asked`, which was applied at `index`. Newly granted jobs run until `finished_at`.
    pub fn take(
        &mut self,
        now: Millis,
        finished_at: Millis,
        asked: &Body,
        index: LogIndex,
        reply: Reply,
        oracle: &mut Oracle,
    ) {
        match (asked, reply) {
            (Body::AdmitNode(_), Reply::Done) => self.admitted = true,
            (Body::OpenSession { .. }, Reply::Session { session, .. }) => {
                self.session = Some(session);
            }
            (
                Body::Claim { session, .. },
                reply @ (Reply::Granted { .. } | Reply::GrantedFrom { .. }),
            ) => {
                for granted in reply.granted().expect("it grants") {
                    let (grant, from) = (granted.grant, granted.from.map(|from| from.done));
                    oracle.granted(index, (*session, self.node), (grant.job, grant.token), from);
                    self.running.push(Running {
                        job: grant.job,
                        token: grant.token,
                        finished_at,
                        save_at: now + SAVE_EVERY,
                        saved: from.unwrap_or(0),
                        preempted: false,
                    });
                }
            }
            // The session expired while this worker was paused. Its jobs keep running.
            (_, Reply::Refused(Refusal::SessionOver(_))) => self.leave_session(),
            (Body::Complete { job, token, .. }, reply) => {
                self.forget(*job, *token);
                if reply == Reply::Done {
                    oracle.completed(*job, *token);
                }
            }
            (Body::Release { job, token, .. }, _) => self.forget(*job, *token),
            (
                Body::Checkpoint {
                    job,
                    token,
                    checkpoint,
                },
                reply,
            ) => self.saved(now, (*job, *token), checkpoint, &reply, oracle),
            _ => {}
        }
    }

    fn saved(
        &mut self,
        now: Millis,
        (job, token): (JobId, FencingToken),
        checkpoint: &JobCheckpoint,
        reply: &Reply,
        oracle: &mut Oracle,
    ) {
        let preempted = matches!(reply, Reply::Yield { .. });
        if preempted || *reply == Reply::Done {
            oracle.saved(job, token, checkpoint.done);
        }
        if matches!(reply, Reply::Refused(Refusal::Fenced { .. })) {
            return self.forget(job, token);
        }
        let mut running = self.running.iter_mut();
        if let Some(running) = running.find(|known| (known.job, known.token) == (job, token)) {
            running.saved = checkpoint.done;
            running.save_at = now + SAVE_EVERY;
            running.preempted = preempted;
        }
    }

    fn forget(&mut self, job: JobId, token: FencingToken) {
        self.running
            .retain(|running| (running.job, running.token) != (job, token));
    }
}
