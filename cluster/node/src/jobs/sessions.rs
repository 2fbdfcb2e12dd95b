//! Session expiry: decides when a worker has failed, so that its jobs are requeued.
//!
//! A worker's leases belong to its session, which it keeps alive every two seconds. The leader tracks keep-alives in
//! memory and logs only the expiry. With the default pause tolerance of 16 s, the timeline after the last keep-alive
//! is:
//!
//! - 2.5 s: a keep-alive was missed. The session expires if gossip reports the node down and its port is closed,
//!   because the process has then died.
//! - 8 s: from now on, gossip alone can expire the session.
//! - 16 to 20 s: gossip declares an unresponsive node down. The session expires within half a second.
//! - 30 s ([`SESSION_TTL`]): a live worker has abandoned the session and stopped its jobs.
//! - 40 s (with [`SESSION_GRACE`]): the session expires regardless of gossip.
//!
//! A worker without jobs may be silent for 4 s at a crowded leader. False evidence can then cost it its session sooner,
//! and with it a job that was granted just before.
//!
//! A leader that hears from few workers may itself be partitioned, so it rate-limits expiries that are based on gossip.
//! If it hears from none, it waits five minutes, because no worker could take the jobs. Time during which the leader
//! was paused does not count, and a new leader restarts all timers. The rule is in [`riftmesh_statemachine::expiry`].
//!
//! [`SESSION_TTL`]: riftmesh_base::limits::SESSION_TTL
//! [`SESSION_GRACE`]: riftmesh_base::limits::SESSION_GRACE

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use riftmesh_base::mutex::Mutex;
use riftmesh_base::{Clock, Millis, NodeId, SessionId, Term};
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::command::{Body, Command, Loss};
use riftmesh_statemachine::expiry::{OpenSessionFact, SessionWatch};
use riftmesh_statemachine::job::{JobPhase, StoredJob};
use riftmesh_statemachine::roster::SessionRecord;
use riftmesh_transport::{Target, relayed};
use tokio::time::sleep;

use crate::peers::client::{NodeClient, deadlines};
use crate::peers::gossip::{MeshMember, SharedMesh};
use crate::peers::protocol::{GrantProgress, Request, Response};
use crate::runtime::background::{Watchdog, ticks, whenever_leading};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const PROBES_MAX: usize = 32;
/// The timeout for committing an expiry. The next check retries if necessary.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(3);

const COPY_INTERVAL: Duration = Duration::from_secs(1);
/// A page ends with the session that reaches this number of jobs, so that it fits a message.
const PAGE_JOBS: usize = 50_000;

/// The time of each session's last keep-alive in this leader's term.
pub struct KeepAlives {
    raft: RaftNode,
    clock: Arc<dyn Clock>,
    watch: Mutex<Option<(Term, SessionWatch)>>,
}

impl KeepAlives {
    pub fn new(raft: RaftNode, clock: Arc<dyn Clock>) -> Self {
        let watch = Mutex::new(None);
        Self { raft, clock, watch }
    }

    pub fn heard(&self, session: SessionId) {
        self.with_watch(|watch, now| watch.heard(session, now));
    }

    /// Runs `act` on the current term's watch, which starts empty. Returns `None` if this node does not lead.
    fn with_watch<T>(&self, act: impl FnOnce(&mut SessionWatch, Millis) -> T) -> Option<T> {
        let term = self.raft.leader_term();
        let clock = &*self.clock;
        let mut watch = self.watch.lock();
        if watch.as_ref().map(|(known, _)| *known) != term {
            *watch = term.map(|term| (term, SessionWatch::new(clock.now())));
        }
        watch.as_mut().map(|(_, watch)| act(watch, clock.now()))
    }

    /// Ends sessions by [the rule](riftmesh_statemachine::expiry), whenever this voter leads.
    pub async fn expire_sessions(self: Arc<Self>, mesh: SharedMesh, watchdog: Watchdog) {
        whenever_leading(&self.raft, || self.checks(&mesh, &watchdog)).await;
    }

    async fn checks(&self, mesh: &SharedMesh, watchdog: &Watchdog) {
        let mut checks = ticks(CHECK_INTERVAL);
        let watched = watchdog.watch("the expiry of sessions");
        loop {
            checks.tick().await;
            watched.step();
            let open = self.open_sessions(mesh).await;
            let ends = self.with_watch(|watch, now| watch.expire(&open, now));
            // Propose concurrently, so that a mass failure is batched into one entry.
            let ends = ends.into_iter().flatten();
            join_all(ends.map(|(session, reason)| self.end(session, reason))).await;
        }
    }

    async fn end(&self, session: SessionId, reason: Loss) {
        tracing::warn!(%session, %reason, "a worker is gone: its jobs are ready again");
        let body = Body::ExpireSession { session, reason };
        let command = Command { origin: None, body };
        if let Err(error) = self.raft.propose(command, PROPOSE_TIMEOUT).await {
            tracing::info!(%session, %error, "cannot expire the session; retrying");
        }
    }

    /// Returns the open sessions with their gossip state. Probes the ports of nodes that gossip reports as gone.
    async fn open_sessions(&self, mesh: &SharedMesh) -> Vec<OpenSessionFact> {
        let gone = mesh.gone();
        let gone: BTreeMap<_, _> = gone.iter().map(|member| (member.node, member)).collect();
        let sessions: Vec<_> = self.raft.read(|_, state| {
            let sessions = state.sessions();
            sessions.map(|s| (s.id, end_of(s, &gone))).collect()
        });
        // A host behind a relay cannot be probed.
        let asked = sessions.iter().filter_map(|(_, node)| *node);
        let asked = asked.filter(|node| relayed::route(node.address).is_none());
        let checks = asked.take(PROBES_MAX).map(async |node| {
            let is_refused = mesh.port_refused(node, CHECK_INTERVAL).await;
            is_refused.then_some(node)
        });
        let refused: BTreeSet<_> = join_all(checks).await.into_iter().flatten().collect();
        let facts = sessions.into_iter().map(|(session, gone)| OpenSessionFact {
            session,
            down: gone.is_some(),
            refused: gone.is_some_and(|node| refused.contains(&node)),
        });
        facts.collect()
    }
}

/// Returns the last address of the session's node, if it is gone in the session's generation or a later one. Later ones
/// count because a node that was wrongly declared down keeps its session under a new generation.
fn end_of(session: &SessionRecord, gone: &BTreeMap<NodeId, &MeshMember>) -> Option<Target> {
    let last = gone.get(&session.node)?;
    (last.generation >= session.generation).then(|| last.target())
}

/// The progress of running jobs, which stays out of the log. Workers send it to the leader with their keep-alives, and
/// the other voters copy it from there. Clones share it.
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

#[cfg(test)]
mod tests {
    use riftmesh_base::Millis;

    use super::*;
    use riftmesh_membership::NodeState;

    /// The failure of an earlier generation, or of another node, does not affect the session.
    #[test]
    fn a_session_ends_with_its_generation_or_a_later_one() {
        let session = SessionRecord {
            id: SessionId(1),
            node: NodeId(7),
            generation: 5,
            slots: 1,
            cuda: false,
            opened: Millis(0),
            gpu_memory_mib: 0,
            labels: Vec::new(),
            abilities: riftmesh_statemachine::roster::abilities::Abilities::default(),
            withheld_tasks: [].into(),
        };
        for (node, generation, ended) in [(7, 5, true), (7, 6, true), (7, 4, false), (8, 6, false)]
        {
            let last = MeshMember {
                node: NodeId(node),
                generation,
                name: String::new(),
                role: None,
                address: ([10, 0, 0, 7], 7_700).into(),
                advertised: Vec::new(),
                relay: None,
                state: NodeState::Down,
                since: Millis(0),
                rtt: None,
            };
            let end = end_of(&session, &[(last.node, &last)].into());
            assert_eq!(end.is_some(), ended, "{node} {generation}");
        }
    }
}
