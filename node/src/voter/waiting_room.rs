//! The long polls of idle workers at the leader.
//!
//! One task watches the state and wakes only as many workers as the ready jobs need. No other worker is woken for those
//! jobs until the woken worker's claim is answered or times out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use riftmesh_base::NodeId;
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::waiting::IdleWorker;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The time that a woken worker has to claim.
const CLAIMS_WITHIN: Duration = Duration::from_secs(1);
/// The minimum interval between checks. With many idle workers a check is slow.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(20);
/// The maximum wait on an idle log, so that missing claims are noticed.
const CHECK_INTERVAL_MAX: Duration = Duration::from_millis(500);

/// The waiting workers, and the woken workers that have yet to claim.
pub struct WaitingRoom {
    raft: RaftNode,
    workers: Mutex<Workers>,
}

#[derive(Default)]
struct Workers {
    /// Keyed by arrival order.
    waiting: BTreeMap<u64, Waiting>,
    /// The woken workers, with their wake-up times.
    woken: BTreeMap<NodeId, (IdleWorker, Instant)>,
    arrivals: u64,
}

struct Waiting {
    worker: IdleWorker,
    wake: oneshot::Sender<()>,
}

impl WaitingRoom {
    /// Creates an empty room. Its task runs on the current runtime until the room is dropped.
    pub fn open(raft: RaftNode) -> Arc<Self> {
        let mut applied = raft.applied();
        let room = Arc::new(Self {
            raft,
            workers: Mutex::default(),
        });
        let looking = Arc::downgrade(&room);
        tokio::spawn(async move {
            loop {
                applied.mark_unchanged();
                match looking.upgrade() {
                    Some(room) => room.wake_for_ready_jobs(),
                    None => return,
                }
                sleep(CHECK_INTERVAL_MIN).await;
                if let Ok(Err(_)) = timeout(CHECK_INTERVAL_MAX, applied.changed()).await {
                    return;
                }
            }
        });
        room
    }

    /// Waits until there is work for this worker. Returns false at `end`, or if the same worker polls again.
    pub async fn wait(&self, worker: IdleWorker, end: Instant) -> bool {
        let (wake, woken) = oneshot::channel();
        let place = {
            let mut workers = self.workers();
            workers.woken.remove(&worker.node);
            workers
                .waiting
                .retain(|_, other| other.worker.node != worker.node);
            workers.arrivals += 1;
            let place = workers.arrivals;
            workers.waiting.insert(place, Waiting { worker, wake });
            place
        };
        let _place = Place { room: self, place };
        // Check now, because work may be ready and the log idle.
        self.wake_if_ready(place);
        matches!(timeout_at(end, woken).await, Ok(Ok(())))
    }

    /// Records that a worker's claim was answered, and offers the remaining jobs to others.
    pub fn claimed(&self, node: NodeId) {
        if self.workers().woken.remove(&node).is_some() {
            self.wake_for_ready_jobs();
        }
    }

    /// Wakes workers for the ready jobs.
    fn wake_for_ready_jobs(&self) {
        self.wake(|_| true);
    }

    /// Considers only the new worker at `place`.
    fn wake_if_ready(&self, place: u64) {
        self.wake(|other| other == place);
    }

    fn wake(&self, is_asked: impl Fn(u64) -> bool) {
        let mut workers = self.workers();
        let late = |at: &Instant| at.elapsed() > CLAIMS_WITHIN;
        workers.woken.retain(|_, (_, at)| !late(at));
        let waiting = workers.waiting.iter();
        let waiting: Vec<_> = waiting.filter(|(place, _)| is_asked(**place)).collect();
        if waiting.is_empty() {
            return;
        }
        let woken = workers.woken.values().map(|(worker, _)| worker);
        let calls = self.raft.read(|_, state| {
            state.workers_to_wake(woken, waiting.iter().map(|(_, other)| &other.worker))
        });
        let calls: BTreeSet<u64> = calls.into_iter().map(|at| *waiting[at].0).collect();
        for place in calls {
            let Some(Waiting { worker, wake }) = workers.waiting.remove(&place) else {
                continue;
            };
            // Do not wait for a claim from a worker that has disconnected.
            if wake.send(()).is_ok() {
                workers.woken.insert(worker.node, (worker, Instant::now()));
            }
        }
    }

    fn workers(&self) -> MutexGuard<'_, Workers> {
        self.workers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A guard that removes a waiting worker when its request is dropped.
struct Place<'a> {
    room: &'a WaitingRoom,
    place: u64,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.room.workers().waiting.remove(&self.place);
    }
}
