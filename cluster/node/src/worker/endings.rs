//! The endings that a session has yet to report.

use std::collections::VecDeque;

use riftmesh_base::{FencingToken, JobId, SessionId};
use riftmesh_statemachine::bounds::{EXCHANGE_BYTES, RESULT_BYTES_MAX};
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::form;
use riftmesh_statemachine::reply::Refusal;
use riftmesh_statemachine::task::{TaskEnding, TaskResult, TaskVerb};
use tokio::time::Instant;

use super::grant::failure;
use crate::peers::protocol::exchange::ENDINGS_MAX;

struct Ending {
    job: JobId,
    token: FencingToken,
    body: Body,
    at: Instant,
    /// True if it stands for an ending that was refused.
    is_substitute: bool,
}

impl Ending {
    fn of_task(&self) -> Option<&TaskEnding> {
        match &self.body {
            Body::Task(TaskVerb::End { ending, .. }) => Some(ending),
            _ => None,
        }
    }
}

/// A queue of endings, oldest first. Each stays until the leader has answered it, because its job stays leased for as
/// long as the session lives.
#[derive(Default)]
pub struct Endings {
    queue: VecDeque<Ending>,
    /// The number of those at the front that are in the open exchange.
    sent: usize,
    sent_bytes: usize,
}

impl Endings {
    pub fn push(&mut self, job: JobId, token: FencingToken, body: Body) {
        self.queue.push_back(Ending {
            job,
            token,
            body,
            at: Instant::now(),
            is_substitute: false,
        });
    }

    pub fn has_tasks(&self) -> bool {
        self.queue.iter().any(|ending| ending.of_task().is_some())
    }

    /// Begins anew in `session`. It asks for the lease of each task that has ended, just before its ending, and then
    /// for those of the `running` tasks.
    pub fn resume(
        &mut self,
        session: SessionId,
        running: impl Iterator<Item = (JobId, FencingToken)>,
    ) {
        let resume = |job, token| {
            Body::Task(TaskVerb::Resume {
                session,
                job,
                token,
            })
        };
        // The files of an ending have gone with the session, so such a task has to run again.
        let is_whole = |it: &Ending| {
            it.of_task()
                .is_some_and(|it| it.files().chain(it.state).next().is_none())
        };
        for ending in std::mem::take(self).queue.into_iter().filter(is_whole) {
            self.push(ending.job, ending.token, resume(ending.job, ending.token));
            self.queue.push_back(ending);
        }
        running.for_each(|(job, token)| self.push(job, token, resume(job, token)));
    }

    /// True while the leader has yet to say whether a running task has its lease again.
    pub fn resumes(&self, token: FencingToken) -> bool {
        self.queue.iter().any(|ending| ending.token == token)
    }

    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub fn since(&self) -> Option<Instant> {
        self.queue.front().map(|ending| ending.at)
    }

    pub fn send(&mut self) -> Vec<Body> {
        let (mut bodies, mut bytes) = (Vec::new(), 0);
        for ending in self.queue.iter().take(ENDINGS_MAX) {
            bodies.push(ending.body.clone());
            bytes += match ending.of_task().map(|ending| &ending.result) {
                // These extend the call's timeout, and each call costs a commit.
                Some(TaskResult::Done(json)) if json.len() > RESULT_BYTES_MAX => {
                    RESULT_BYTES_MAX + json.len() / 4
                }
                _ => form::encode(&ending.body).len(),
            };
            if bytes >= EXCHANGE_BYTES {
                break;
            }
        }
        (self.sent, self.sent_bytes) = (bodies.len(), bytes);
        bodies
    }

    /// True if the last endings that were sent filled their exchange.
    pub fn filled_exchange(&self) -> bool {
        self.sent_bytes >= EXCHANGE_BYTES
    }

    /// Keeps the endings of a failed exchange for the next.
    pub fn keep(&mut self) {
        self.sent = 0;
    }

    /// Removes the endings that were sent. A refused one leaves its lease, so a failure takes its place.
    pub fn answered(&mut self, refused: Vec<(usize, Refusal)>) {
        let sent: Vec<_> = self.queue.drain(..std::mem::take(&mut self.sent)).collect();
        for (position, refusal) in refused {
            let Some(ending) = sent.get(position) else {
                continue;
            };
            let (job, token) = (ending.job, ending.token);
            let is_over = matches!(refusal, Refusal::Fenced { .. } | Refusal::SessionOver(_));
            if is_over || ending.is_substitute {
                tracing::info!(%job, %refusal, "the job's outcome came too late, or was recorded already");
                continue;
            }
            let retry = !matches!(refusal, Refusal::Invalid(_) | Refusal::Conflict(_));
            let why = format!("the outcome was refused: {refusal}");
            let body = failure(job, token, why, retry);
            self.queue.push_back(Ending {
                body,
                is_substitute: true,
                ..*ending
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use riftmesh_base::BlobHash;

    use super::*;

    fn with_jobs(count: u64) -> Endings {
        let mut endings = Endings::default();
        for number in 0..count {
            let (job, token) = (JobId(number), FencingToken(number));
            endings.push(job, token, Body::TimedOut { job, token });
        }
        endings
    }

    #[test]
    fn an_ending_stays_until_it_is_answered() {
        let mut endings = with_jobs(ENDINGS_MAX as u64 + 2);
        let first = endings.send();
        endings.keep();
        endings.answered(Vec::new());
        assert_eq!(endings.send(), first);
        endings.answered(Vec::new());
        assert_eq!(endings.send().len(), 2);
    }

    #[test]
    fn a_new_session_resumes_the_tasks_whose_endings_name_no_file() {
        let (mut endings, session) = (with_jobs(1), SessionId(2));
        for (number, output) in [(1, None), (2, Some(BlobHash::of(b"folder")))] {
            let (job, token) = (JobId(number), FencingToken(number));
            let ending = TaskEnding {
                output,
                ..TaskResult::Done(String::new()).into()
            };
            endings.push(job, token, Body::Task(TaskVerb::End { job, token, ending }));
        }
        endings.resume(session, [(JobId(3), FencingToken(3))].into_iter());
        let start = |body: &Body| Vec::from_iter(body.to_string().split(' ').take(2)).join(" ");
        let sent = Vec::from_iter(endings.send().iter().map(start));
        assert_eq!(sent, ["resume j1", "end j1", "resume j3"]);
        assert!(endings.resumes(FencingToken(3)));
    }

    #[test]
    fn a_job_whose_upload_is_gone_runs_again() {
        let mut endings = with_jobs(1);
        endings.send();
        endings.answered(vec![(0, Refusal::Unknown("upload".to_owned()))]);
        assert_matches!(endings.send()[..], [Body::Fail { retry: true, .. }]);
    }

    #[test]
    fn a_refused_ending_becomes_one_failure() {
        let mut endings = with_jobs(3);
        let invalid = || Refusal::Invalid("no".to_owned());
        endings.send();
        endings.answered(vec![(0, Refusal::Fenced { job: JobId(0) }), (2, invalid())]);
        let sent = endings.send();
        assert_matches!(sent[..], [Body::Fail { job, retry: false, .. }] if job == JobId(2));
        endings.answered(vec![(0, invalid())]);
        assert!(endings.is_empty());
    }
}
