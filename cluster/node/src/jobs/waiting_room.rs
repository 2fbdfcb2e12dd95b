//! The long polls of idle workers at the leader.
//!
//! One loop watches the state and wakes only as many workers as the ready jobs need. No other worker is woken for those
//! jobs until the woken worker's claim is answered or times out. A submission takes a waiting worker's claim along, so
//! that its job starts after one commit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::mutex::Mutex;
use riftmesh_base::{Millis, NodeId};
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::command::{Body, Command};
use riftmesh_statemachine::waiting::IdleWorker;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::peers::protocol::WORK_WAIT;
use crate::peers::protocol::exchange::EXTRA_WAIT_MAX;

/// Waits end at multiples of this time, because waking the threads for one answer costs more than the answer.
const WAIT_STEP: Duration = Duration::from_millis(100);
const CROWDED_WAIT_STEP: Duration = Duration::from_millis(500);
/// The mean time between the calls of all waiting workers, which a crowded room keeps by lengthening the waits.
const CALL_INTERVAL: Duration = Duration::from_millis(5);
/// The time that a woken worker has to claim.
const CLAIMS_WITHIN: Duration = Duration::from_secs(1);
/// A check that takes longer is followed by a rest, because with many idle workers it could fill a core.
const QUICK_CHECK_MAX: Duration = Duration::from_micros(500);
/// The length of that rest, in multiples of the check.
const REST_PER_CHECK: u32 = 10;
/// The maximum wait on an idle log, so that missing claims are noticed.
const CHECK_INTERVAL_MAX: Duration = Duration::from_millis(500);

pub struct WaitingRoom {
    raft: RaftNode,
    workers: Mutex<Workers>,
    /// Tells the room's loop that jobs are no longer set aside for a woken worker.
    left: Arc<Notify>,
    opened: Instant,
}

#[derive(Default)]
struct Workers {
    /// Keyed by arrival order.
    waiting: BTreeMap<u64, Waiting>,
    places: BTreeMap<NodeId, u64>,
    /// The woken workers, with their wake-up times.
    woken: BTreeMap<NodeId, (IdleWorker, Instant)>,
    arrivals: u64,
}

impl Workers {
    fn remove(&mut self, place: u64) -> Option<Waiting> {
        let waiting = self.waiting.remove(&place)?;
        self.places.remove(&waiting.worker.node);
        Some(waiting)
    }

    /// Ends a node's wait. Returns true if jobs were set aside for it.
    fn forget(&mut self, node: NodeId) -> bool {
        if let Some(place) = self.places.get(&node) {
            self.remove(*place);
        }
        self.woken.remove(&node).is_some()
    }
}

struct Waiting {
    worker: IdleWorker,
    claim: Command,
    wake: oneshot::Sender<()>,
}

impl WaitingRoom {
    /// Creates an empty room. Its loop runs on the current runtime until the room is dropped.
    pub fn open(raft: RaftNode) -> Arc<Self> {
        let (mut applied, left) = (raft.applied(), Arc::<Notify>::default());
        let room = Arc::new(Self {
            raft,
            workers: Mutex::default(),
            left: Arc::clone(&left),
            opened: Instant::now(),
        });
        let looking = Arc::downgrade(&room);
        tokio::spawn(async move {
            loop {
                applied.mark_unchanged();
                let begin = Instant::now();
                match looking.upgrade() {
                    Some(room) => room.wake(0),
                    None => return,
                }
                if begin.elapsed() > QUICK_CHECK_MAX {
                    sleep((begin.elapsed() * REST_PER_CHECK).min(CHECK_INTERVAL_MAX)).await;
                }
                tokio::select! {
                    biased;
                    () = left.notified() => {}
                    changed = timeout(CHECK_INTERVAL_MAX, applied.changed()) => {
                        if let Ok(Err(_)) = changed {
                            return;
                        }
                    }
                }
            }
        });
        room
    }

    /// Returns the time that workers should wait beyond [`WORK_WAIT`]. It is zero unless the room is crowded, because a
    /// waiting worker does not notice that the leader has died.
    pub fn extra_wait(&self) -> Millis {
        let round = CALL_INTERVAL * self.workers.lock().waiting.len() as u32;
        Millis::from(round.saturating_sub(WORK_WAIT.duration())).min(EXTRA_WAIT_MAX)
    }

    /// Returns the end of a wait that begins now, after at most [`WORK_WAIT`] and `extra`.
    pub fn end_of_wait(&self, extra: Duration) -> Instant {
        let latest = Instant::now() + WORK_WAIT.duration() + extra;
        let step = if extra.is_zero() {
            WAIT_STEP
        } else {
            CROWDED_WAIT_STEP
        };
        let excess = (latest - self.opened).as_nanos() % step.as_nanos();
        latest - Duration::from_nanos(excess as u64)
    }

    /// Waits until there is work for this worker. Returns false at `end`, if the same worker polls again, or if a
    /// submission has taken its `claim` along.
    pub async fn wait(&self, worker: IdleWorker, claim: Command, end: Instant) -> bool {
        let (wake, woken) = oneshot::channel();
        let place = {
            let mut workers = self.workers.lock();
            workers.forget(worker.node);
            workers.arrivals += 1;
            let place = workers.arrivals;
            workers.places.insert(worker.node, place);
            let waiting = Waiting {
                worker,
                claim,
                wake,
            };
            workers.waiting.insert(place, waiting);
            place
        };
        let _place = Place { room: self, place };
        // Check now, because work may be ready and the log idle.
        self.wake(place);
        matches!(timeout_at(end, woken).await, Ok(Ok(())))
    }

    /// Takes the claim of the first worker that suits a submission. The worker waits until the guard is dropped.
    pub fn claim_for(&self, submission: &Body) -> Option<(Command, ClaimInFlight<'_>)> {
        let mut workers = self.workers.lock();
        workers.waiting.first_key_value()?;
        let place = self.raft.read(|_, state| {
            let takes = state.takers_of(submission)?;
            let mut waiting = workers.waiting.iter();
            let found = waiting.find(|(_, one)| takes(&one.worker));
            found.map(|(place, _)| *place)
        })?;
        let waiting = workers.remove(place)?;
        let (node, claim) = (waiting.worker.node, waiting.claim);
        let guard = ClaimInFlight {
            room: self,
            node,
            _wake: waiting.wake,
        };
        Some((claim, guard))
    }

    /// Records that a worker has claimed or waits no longer, and offers the remaining jobs to others.
    pub fn leave(&self, node: NodeId) {
        if self.workers.lock().forget(node) {
            self.left.notify_one();
        }
    }

    /// Wakes those workers from the place `first` on that the ready jobs need.
    fn wake(&self, first: u64) {
        let mut workers = self.workers.lock();
        let late = |at: &Instant| at.elapsed() > CLAIMS_WITHIN;
        workers.woken.retain(|_, (_, at)| !late(at));
        if workers.waiting.range(first..).next().is_none() {
            return;
        }
        let woken = workers.woken.values().map(|(worker, _)| worker);
        let waiting = workers.waiting.range(first..);
        let calls = self.raft.read(|_, state| {
            state.workers_to_wake(woken, waiting.clone().map(|(_, other)| &other.worker))
        });
        let asked = waiting.take(calls.last().map_or(0, |last| last + 1));
        let asked: Vec<u64> = asked.map(|(place, _)| *place).collect();
        for at in calls {
            let Some(Waiting { worker, wake, .. }) = workers.remove(asked[at]) else {
                continue;
            };
            // Do not wait for a claim from a worker that has disconnected.
            if wake.send(()).is_ok() {
                workers.woken.insert(worker.node, (worker, Instant::now()));
            }
        }
    }
}

/// A guard that removes a waiting worker when its request is dropped.
struct Place<'a> {
    room: &'a WaitingRoom,
    place: u64,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.room.workers.lock().remove(self.place);
    }
}

/// A guard that ends a worker's wait, so that it looks for its grants.
pub struct ClaimInFlight<'a> {
    room: &'a WaitingRoom,
    node: NodeId,
    _wake: oneshot::Sender<()>,
}

impl Drop for ClaimInFlight<'_> {
    fn drop(&mut self) {
        // The worker may have called again meanwhile.
        self.room.leave(self.node);
    }
}
