//! The leader's scheduler: founds and maintains the cluster, and runs the workload's planner. It reads the state and
//! proposes the commands that are due.

use std::time::Duration;

use riftmesh_base::time::wall_clock;
use riftmesh_base::{ClusterId, Millis, NodeId};
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::State;
use riftmesh_statemachine::command::{Body, Command};
use riftmesh_statemachine::job::JobPhase;
use riftmesh_statemachine::reply::{Refusal, Reply};
use riftmesh_statemachine::rotation::RotationVerb;
use riftmesh_statemachine::trust::TrustVerb;
use riftmesh_transport::link::BoxFuture;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

use super::roster;
use crate::peers::client::NodeClient;
use crate::runtime::background::{Leadership, Watchdog, WatchedLoop};

/// The minimum interval between rounds. Followers check for leadership at this interval too.
const ROUND: Duration = Duration::from_millis(250);
/// The maximum wait on an idle log, because certificate expiry and gossip can also make work due.
const ROUND_MAX: Duration = Duration::from_secs(2);
/// The longest time without an entry while jobs run, because entries charge their time and announce drains.
const BUSY_TICK: Millis = Millis::from_secs(2);
/// The timeout for a proposal. The next round sees whether it was applied.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Submits a workload's own jobs. It lives for one term.
pub trait Planner: Send {
    /// Proposes the commands that are due. It is called soon after every change of the state, and every two seconds.
    fn round<'a>(&'a mut self, proposer: &'a Proposer) -> BoxFuture<'a, ()>;
}

/// Proposes commands as the leader, with no check of rights.
pub struct Proposer {
    raft: RaftNode,
    watched: WatchedLoop,
    /// Submissions of at least this many jobs are held back until then. A refusal is an entry too, and would start the
    /// next round at once.
    refused: Mutex<(usize, Instant)>,
}

impl Proposer {
    fn new(raft: RaftNode, watched: WatchedLoop) -> Self {
        Self {
            raft,
            watched,
            refused: Mutex::new((0, Instant::now())),
        }
    }

    /// Proposes a command. Returns true if it was committed, even if it was refused.
    pub async fn propose(&self, body: Body) -> bool {
        // A round with many proposals can be long without hanging.
        self.watched.step();
        let jobs = match &body {
            Body::Submit(submission) => Some(submission.jobs.len()),
            Body::SubmitTasks { jobs, .. } => Some(jobs.len()),
            _ => None,
        };
        let (too_many, until) = *self.refused.lock().await;
        if jobs.is_some_and(|jobs| jobs >= too_many) && Instant::now() < until {
            return false;
        }
        let words = body.to_string();
        let command = Command { origin: None, body };
        match self.raft.propose(command, PROPOSE_TIMEOUT).await {
            Ok((_, Reply::Refused(refusal))) => {
                tracing::warn!(%refusal, command = words, "a scheduler command was refused");
                if let (Some(jobs), Refusal::Full { retry_after, .. }) = (jobs, refusal) {
                    *self.refused.lock().await = (jobs, Instant::now() + retry_after.duration());
                }
            }
            Ok((_, Reply::Judged { verdict, .. })) => tracing::info!(?verdict, "judged"),
            Ok(_) => {}
            Err(error) => {
                tracing::info!(%error, "a scheduler command failed; retrying in the next round");
                return false;
            }
        }
        true
    }
}

/// Founds and maintains the cluster, and runs the workload's [`Planner`].
pub(crate) struct Scheduler {
    pub raft: RaftNode,
    pub cluster: ClusterId,
    pub client: NodeClient,
    pub first_settings: Vec<Body>,
}

impl Scheduler {
    /// Schedules whenever this voter leads. `workload` makes a planner for each term.
    ///
    /// A round is never cut short, because a planner remembers what it has proposed.
    pub async fn run(
        self,
        watchdog: Watchdog,
        workload: impl Fn() -> Option<Box<dyn Planner>> + Sync,
    ) {
        let mut leadership = Leadership::new(self.raft.clone());
        let proposer = Proposer::new(self.raft.clone(), watchdog.watch("the scheduler"));
        let (mut applied, mut planned, mut planner) = (self.raft.applied(), None, None);
        loop {
            let (begun, mut rest) = (Instant::now(), Duration::ZERO);
            proposer.watched.step();
            applied.mark_unchanged();
            if let Some(term) = leadership.term().await {
                if planned.replace(term) != Some(term) {
                    tracing::info!(%term, "became leader; starting the scheduler");
                    planner = workload();
                }
                if self.raft.read(|_, state| state.cluster().is_none()) {
                    self.found(&proposer).await;
                }
                let bodies;
                (bodies, rest) = self.maintenance();
                for body in bodies {
                    proposer.propose(body).await;
                }
                if let Some(planner) = &mut planner {
                    planner.round(&proposer).await;
                }
            }
            sleep_until(begun + ROUND).await;
            tokio::select! {
                Ok(()) = applied.changed() => {}
                () = sleep(rest) => {}
            }
        }
    }

    /// Raises a new cluster to the highest level that all its voters support, so that it needs no `cluster upgrade`.
    /// The entry that founds it comes last, so a later leader knows from the state that it has to go on.
    async fn found(&self, proposer: &Proposer) {
        // The first jobs should not meet the levels on the way, so no step waits for the next round.
        loop {
            let before = self.raft.read(|_, state| state.level());
            if self.raise_level(proposer).await {
                break;
            }
            if self.raft.read(|_, state| state.level()) == before {
                return;
            }
        }
        let cluster = self.cluster;
        for body in (self.first_settings.iter().cloned()).chain([Body::FoundCluster { cluster }]) {
            if !proposer.propose(body).await {
                return;
            }
        }
    }

    /// Raises the level by one if it can. Returns true if the voters know no higher one.
    async fn raise_level(&self, proposer: &Proposer) -> bool {
        let voters = crate::peers::voters(&self.raft.status());
        let (level, is_listed) = self.raft.read(|_, state| {
            let listed = |voter: &NodeId| state.node(*voter).is_some();
            (state.level(), voters.iter().all(listed))
        });
        let levels = self.client.levels().await;
        let known = |voter: &NodeId| levels.known.iter().find(|(node, _)| node == voter);
        let known: Option<Vec<u32>> = voters.iter().map(|v| Some(known(v)?.1)).collect();
        let known = known.and_then(|known| known.into_iter().min());
        if is_listed && known.is_some_and(|known| known > level) {
            proposer.propose(levels.raise()).await;
        }
        known.is_some_and(|known| known <= level)
    }

    /// Returns the maintenance commands that are due, and the time until the next check.
    fn maintenance(&self) -> (Vec<Body>, Duration) {
        let time_since_entry = self.raft.time_since_entry();
        self.raft.read(|_, state| {
            let mut bodies = Vec::new();
            // Cluster time advances only with entries, so an idle log needs a tick for delayed jobs and lock expiry.
            let due = state.next_deadline().map(|at| at.since(state.now()));
            let is_busy = state.jobs_in(JobPhase::Leased) > 0;
            let due = due.into_iter().chain(is_busy.then_some(BUSY_TICK)).min();
            let due = due.map(|due| due.duration().saturating_sub(time_since_entry));
            bodies.extend(due.filter(Duration::is_zero).map(|_| Body::Tick));
            bodies.extend(next_phase(state));
            let now = state.now() + Millis::from(time_since_entry);
            let departed = roster::evict_departed_workers(state, now);
            if departed.is_empty() {
                bodies.extend(roster::evict_absent_workers(state, wall_clock()));
            }
            bodies.extend(departed);
            let rest = due.filter(|due| !due.is_zero());
            (bodies, rest.map_or(ROUND_MAX, |due| due.min(ROUND_MAX)))
        })
    }
}

/// Advances a certificate authority rotation once all nodes have completed the current phase.
fn next_phase(state: &State) -> Option<Body> {
    let rotation = state.rotation(wall_clock())?;
    let is_over = rotation.awaited.is_empty() && !rotation.done.is_empty();
    let (phase, force, at) = (rotation.phase, false, wall_clock());
    let advance = RotationVerb::Advance { phase, force, at };
    is_over.then_some(Body::Trust(TrustVerb::Rotate(advance)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use riftmesh_base::{Seed, SystemClock};
    use riftmesh_raft::{RaftSettings, RaftTimings};
    use riftmesh_statemachine::job::{JobKind, JobSpec};
    use riftmesh_statemachine::terms::TenantShare;
    use riftmesh_transport::memory::MemoryNetwork;

    use super::*;

    async fn lone_leader() -> Proposer {
        let (node, address) = (NodeId(1), ([127, 0, 0, 1], 1).into());
        let settings = RaftSettings {
            node,
            store: crate::instant_disk::store(Arc::default()),
            timings: RaftTimings::default(),
        };
        let link = MemoryNetwork::new(Seed(1)).link(node, address);
        let raft = RaftNode::open(settings, link, Arc::new(SystemClock::start()));
        let raft = raft.await.unwrap();
        let voters = BTreeMap::from([(node, address.to_string())]);
        raft.initialize(voters).await.unwrap();
        while !raft.status().leads() {
            sleep(ROUND).await;
        }
        Proposer::new(raft, Watchdog::default().watch("a test"))
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_queue_gets_no_submissions_until_it_asks_for_them() {
        let (proposer, tenant) = (lone_leader().await, "lab".to_owned());
        let job = JobSpec::plain(JobKind::Evaluate, "hex8_2p".parse().unwrap(), "{}");
        let Body::Submit(mut submission) = Body::submit(vec![job; 2]) else {
            panic!("jobs are submitted with `Submit`");
        };
        for job in &mut submission.jobs {
            job.request.terms.tenant.clone_from(&tenant);
        }
        let share = Some(TenantShare {
            weight: 1,
            jobs_live_max: Some(1),
            slots_max: None,
        });
        assert!(proposer.propose(Body::SetTenant { tenant, share }).await);

        let submit = || proposer.propose(Body::Submit(submission.clone()));
        assert!(submit().await, "the refusal is committed");
        assert!(!submit().await);
        let mut smaller = submission.clone();
        smaller.jobs.truncate(1);
        assert!(proposer.propose(Body::Submit(smaller)).await);
        sleep(Duration::from_secs(60)).await;
        assert!(submit().await);
    }
}
