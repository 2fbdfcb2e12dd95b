//! The progress of running jobs, which stays out of the log. Workers send it to the leader with their keep-alives, and
//! the other voters copy it from there.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::SessionId;
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::job::{JobPhase, StoredJob};
use tokio::time::sleep;

use crate::peers::client::{NodeClient, deadlines};
use crate::peers::protocol::{GrantProgress, Request, Response};
use crate::runtime::mutex::Mutex;

const COPY_INTERVAL: Duration = Duration::from_secs(1);
/// A page ends with the session that reaches this number of jobs, so that it fits a message.
const PAGE_JOBS: usize = 50_000;

/// The last report of each session. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct LiveProgress(Arc<Mutex<BTreeMap<SessionId, GrantProgress>>>);

impl LiveProgress {
    /// Returns a job's work done and its total work. The record has them once the attempt has ended.
    pub fn of(&self, job: &StoredJob) -> (u64, u64) {
        let reported = job.state.lease().and_then(|lease| {
            let sessions = self.0.lock();
            sessions.get(&lease.session)?.get(&lease.token).copied()
        });
        reported.unwrap_or(job.progress)
    }

    pub(crate) fn report(&self, session: SessionId, progress: GrantProgress) {
        if progress.is_empty() {
            self.0.lock().remove(&session);
        } else {
            self.0.lock().insert(session, progress);
        }
    }

    pub(crate) fn page(&self, from: SessionId) -> Response {
        let (mut sessions, mut jobs, mut next) = (BTreeMap::new(), 0, None);
        for (session, progress) in self.0.lock().range(from..) {
            if jobs >= PAGE_JOBS {
                next = Some(*session);
                break;
            }
            jobs += progress.len();
            sessions.insert(*session, progress.clone());
        }
        Response::Progress { sessions, next }
    }

    /// Forgets the sessions without jobs, and copies the leader's reports while another voter leads.
    pub(crate) async fn follow(self, raft: RaftNode, client: NodeClient) {
        loop {
            sleep(COPY_INTERVAL).await;
            let has_reports = raft.read(|_, state| {
                let has_jobs = |id| state.session(id).is_some_and(|row| !row.jobs.is_empty());
                self.0.lock().retain(|session, _| has_jobs(*session));
                state.jobs_in(JobPhase::Leased) > 0
            });
            let mut page = (has_reports && !raft.leads()).then_some(SessionId(0));
            while let Some(from) = page.take() {
                let request = Request::Progress { from };
                match client.ask_leader(request, deadlines::QUERY).await {
                    Ok(Response::Progress { sessions, next }) => {
                        self.0.lock().extend(sessions);
                        page = next;
                    }
                    other => tracing::debug!(?other, "cannot copy the progress of jobs"),
                }
            }
        }
    }
}
