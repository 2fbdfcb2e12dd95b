//! Runs real voters, including openraft, in one thread on paused time, with simulated disks and a simulated network.
//!
//! Nothing here reads the real clock or starts a thread, so a run is deterministic if the process also controls its
//! entropy (see `tests/simulation`). Leases and clients use "world time", which runs [`SPEED`] times as fast as the
//! runtime's clock, so that leases expire within seconds.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use riftmesh_base::{Clock, LogIndex, Millis, NodeId, Seed};
use riftmesh_raft::{OpenError, RaftNode, RaftSettings, RaftStatus, RaftTimings};
use riftmesh_statemachine::State;
use riftmesh_transport::memory::MemoryNetwork;
use riftmesh_transport::{BoxFuture, Handler, Lane, Link, Peer, Refused};
use tokio::time::Instant;

use crate::checker::{Checker, Observation};
use crate::disk::{LogView, SimulatedDisk};
use crate::gate::{Gate, GatedLink};
use crate::oracle::Oracle;
use crate::replay::LogReplay;
use crate::trace::Trace;

/// The ratio of world time to the runtime's clock, which drives elections and disks.
pub const SPEED: u64 = 20;

/// The number of ticks between state comparisons. They are expensive, and diverged states stay diverged.
const COMPARE_EVERY: u64 = 5;

/// Serves a voter's Raft lane until the voter crashes.
struct Serve(Mutex<Option<RaftNode>>);

impl Handler for Serve {
    fn call(&self, from: Peer, _: Lane, request: Bytes) -> BoxFuture<'_, Result<Bytes, Refused>> {
        let node = lock(&self.0).clone();
        Box::pin(async move {
            match node {
                Some(node) => node.handle(from.node, request).await,
                None => Err(Refused("gone".to_owned())),
            }
        })
    }
}

/// One machine: a disk, and a voter when it is up.
struct Machine {
    /// Equals the machine's number, unless its disk was copied from another machine.
    node: NodeId,
    disk: SimulatedDisk,
    gate: Gate,
    /// The restart counter.
    generation: u64,
    up: Option<(RaftNode, Arc<Serve>)>,
    /// True if the machine was removed permanently.
    retired: bool,
    /// The applied index at the last state comparison.
    compared: LogIndex,
}

impl Machine {
    fn new(node: NodeId, disk: SimulatedDisk) -> Self {
        Self {
            node,
            disk,
            gate: Gate::default(),
            generation: 0,
            up: None,
            retired: false,
            compared: LogIndex(0),
        }
    }
}

/// A voter at one tick: its id, its restart counter, its status, and its accepted and durable logs.
type VoterSample = (
    NodeId,
    u64,
    Option<RaftStatus>,
    (Arc<LogView>, Arc<LogView>),
);

pub struct Voters {
    pub network: MemoryNetwork,
    /// Checks the guarantees given to clients.
    pub oracle: Mutex<Oracle>,
    /// Checks Raft's invariants.
    pub checker: Mutex<Checker>,
    pub replay: Mutex<LogReplay>,
    pub trace: Mutex<Trace>,
    seed: Seed,
    timings: RaftTimings,
    machines: Mutex<BTreeMap<u64, Machine>>,
    ticks: AtomicU64,
    started: Instant,
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub fn address(number: u64) -> SocketAddr {
    // The cast is safe, because a run starts only a few dozen machines.
    SocketAddr::from(([127, 0, 0, 1], 7_000 + number as u16))
}

/// Picks either the production timings or the shorter ones for an idle host. Snapshots are frequent enough to occur in
/// a run.
fn timings(seed: Seed) -> RaftTimings {
    let mut rng = StdRng::seed_from_u64(seed.derive("timings", 0).0);
    let times = if rng.random_bool(0.5) {
        RaftTimings::patient()
    } else {
        RaftTimings::default()
    };
    RaftTimings {
        snapshot_every: 120,
        entries_kept: 60,
        learner_steady: Millis(1_500),
        ..times
    }
}

impl Voters {
    pub async fn form(count: u64, seed: Seed) -> Arc<Self> {
        let voters = Arc::new(Self {
            network: MemoryNetwork::new(seed.derive("network", 0)),
            oracle: Mutex::default(),
            checker: Mutex::default(),
            replay: Mutex::default(),
            trace: Mutex::default(),
            seed,
            timings: timings(seed),
            machines: Mutex::default(),
            ticks: AtomicU64::default(),
            started: Instant::now(),
        });
        for _ in 0..count {
            voters.add_machine().await.expect("an empty disk opens");
        }
        let members = (1..=count).map(|n| (NodeId(n), address(n).to_string()));
        let first = voters.node(1).expect("it has started");
        first
            .initialize(members.collect())
            .await
            .expect("it is empty");
        voters
    }

    /// Starts a machine with an empty disk and returns its number. It is not a member of the group yet.
    pub async fn add_machine(&self) -> Result<u64, OpenError> {
        let number = {
            let mut machines = lock(&self.machines);
            let number = machines.last_key_value().map_or(0, |(last, _)| *last) + 1;
            let disk = SimulatedDisk::new(self.seed.derive("disk", number));
            machines.insert(number, Machine::new(NodeId(number), disk));
            number
        };
        self.start(number).await?;
        Ok(number)
    }

    /// Adds a machine with a copy of the disk of machine `of`, and returns its number. It is not started, and the
    /// checker ignores it.
    pub fn copy_machine(&self, of: u64) -> u64 {
        let mut machines = lock(&self.machines);
        let number = machines.last_key_value().map_or(0, |(last, _)| *last) + 1;
        if let Some(original) = machines.get(&of) {
            let disk = original.disk.copy(self.seed.derive("disk", number));
            let copy = Machine::new(original.node, disk);
            machines.insert(number, copy);
        }
        number
    }

    /// Starts a stopped machine's voter from its disk.
    pub async fn start(&self, number: u64) -> Result<(), OpenError> {
        let (node, store, gate) = {
            let mut machines = lock(&self.machines);
            let Some(machine) = machines.get_mut(&number) else {
                return Ok(());
            };
            machine.generation += 1;
            (machine.node, machine.disk.mount(), machine.gate.clone())
        };
        let link = self
            .network
            .link_from(NodeId(number), address(number), node);
        let settings = RaftSettings {
            node,
            store,
            timings: self.timings.clone(),
        };
        let link = Arc::new(GatedLink { link, gate });
        let clock: Arc<dyn Clock> = Arc::new(WorldClock(self.started));
        let node = RaftNode::open(settings, link.clone(), clock).await?;
        let serve = Arc::new(Serve(Mutex::new(Some(node.clone()))));
        link.serve(serve.clone());
        if let Some(machine) = lock(&self.machines).get_mut(&number) {
            machine.up = Some((node, serve));
        }
        self.note(&format!("{number} up"));
        Ok(())
    }

    /// Cuts the power of machine `number`. Unsynced writes may be lost.
    pub async fn crash(&self, number: u64) {
        let gone = {
            let mut machines = lock(&self.machines);
            machines.get_mut(&number).and_then(|machine| {
                machine.gate.set_open(true);
                machine.disk.crash();
                machine.up.take()
            })
        };
        let Some((node, serve)) = gone else {
            return;
        };
        self.network.stop(NodeId(number));
        lock(&serve.0).take();
        self.note(&format!("{number} down"));
        node.halt().await;
    }

    /// Gives a stopped machine an empty disk. This deliberately breaks Raft's assumptions, because the voter keeps its
    /// id.
    pub fn wipe(&self, number: u64) {
        if let Some(machine) = lock(&self.machines).get_mut(&number)
            && machine.up.is_none()
        {
            let generation = machine.generation;
            machine.disk =
                SimulatedDisk::new(self.seed.derive("disk", number).derive("life", generation));
        }
    }

    /// Stops a machine permanently. The checker still sees its disk.
    pub async fn retire(&self, number: u64) {
        if let Some(machine) = lock(&self.machines).get_mut(&number) {
            machine.retired = true;
        }
        self.crash(number).await;
    }

    /// Closes or opens a machine's gate, which looks like a pause to other nodes.
    pub fn set_paused(&self, number: u64, paused: bool) {
        if let Some(machine) = lock(&self.machines).get(&number) {
            machine.gate.set_open(!paused);
        }
    }

    pub fn slow_disk(&self, number: u64, factor: u32) {
        if let Some(machine) = lock(&self.machines).get(&number) {
            machine.disk.slow_down(factor);
        }
    }

    /// Machines that were not retired.
    pub fn numbers(&self) -> Vec<u64> {
        let machines = lock(&self.machines);
        let there = machines.iter().filter(|(_, machine)| !machine.retired);
        there.map(|(number, _)| *number).collect()
    }

    /// Machines that are up.
    pub fn running(&self) -> Vec<u64> {
        let machines = lock(&self.machines);
        let up = machines.iter().filter(|(_, machine)| machine.up.is_some());
        up.map(|(number, _)| *number).collect()
    }

    /// The voter of a machine, if it is up.
    pub fn node(&self, number: u64) -> Option<RaftNode> {
        let machines = lock(&self.machines);
        machines
            .get(&number)?
            .up
            .as_ref()
            .map(|(node, _)| node.clone())
    }

    pub fn gate(&self, number: u64) -> Option<Gate> {
        lock(&self.machines)
            .get(&number)
            .map(|machine| machine.gate.clone())
    }

    /// The voter that leads with a quorum, if one does.
    pub fn leader(&self) -> Option<RaftNode> {
        let machines = lock(&self.machines);
        let nodes = machines.values().filter_map(|machine| machine.up.as_ref());
        let leaders = nodes.map(|(node, _)| (node.status(), node));
        let newest = leaders
            .filter(|(status, _)| status.leads())
            .max_by_key(|(status, _)| status.term);
        newest.map(|(_, node)| node.clone())
    }

    /// World time since the beginning.
    pub fn now(&self) -> Millis {
        Millis(Millis::from(self.started.elapsed()).0 * SPEED)
    }

    /// The time since the start on the runtime's clock.
    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    pub fn note(&self, line: &str) {
        lock(&self.trace).note(self.started.elapsed(), line);
    }

    /// Checks every voter's log and status, and periodically compares their states.
    pub fn check_tick(&self) {
        if self
            .ticks
            .fetch_add(1, Ordering::Relaxed)
            .is_multiple_of(COMPARE_EVERY)
        {
            self.compare();
        }
        let mut machines = lock(&self.machines);
        let mut trace = lock(&self.trace);
        let mut log_views = Vec::new();
        let originals = machines
            .iter_mut()
            .filter(|(number, machine)| machine.node.0 == **number);
        for (&number, machine) in originals {
            let node = machine.up.as_ref().map(|(node, _)| node);
            let status = node.map(RaftNode::status);
            if let Some(reason) = status.as_ref().and_then(|status| status.dead.clone()) {
                lock(&self.checker).died(NodeId(number), reason);
            }
            trace.status(self.started.elapsed(), number, status.as_ref());
            log_views.push((
                NodeId(number),
                machine.generation,
                status,
                machine.disk.log_views(),
            ));
        }
        self.advance_replay(&log_views);
        let observations = log_views.iter().map(
            |(node, generation, status, (accepted, durable))| Observation {
                node: *node,
                generation: *generation,
                status: status.clone(),
                accepted,
                durable,
            },
        );
        lock(&self.checker).check_tick(&observations.collect::<Vec<_>>());
    }

    /// Compares each state that has advanced with other replicas' states at the same index.
    pub fn compare(&self) {
        let mut machines = lock(&self.machines);
        for machine in machines.values_mut() {
            let Some((node, _)) = &machine.up else {
                continue;
            };
            node.read(|index, state| {
                if index > machine.compared {
                    machine.compared = index;
                    lock(&self.oracle).replica_at(index, state);
                }
            });
        }
    }

    /// Advances the log replay to the highest commit index that any voter knows.
    fn advance_replay(&self, log_views: &[VoterSample]) {
        let (mut replay, mut oracle) = (lock(&self.replay), lock(&self.oracle));
        for (_, _, status, (accepted, _)) in log_views {
            let committed = status.as_ref().and_then(|status| status.committed);
            if let Some(committed) = committed {
                replay.advance(accepted, committed, &mut oracle);
            }
        }
    }

    /// Returns the leader's state if all voters have applied the same index and all jobs are finished.
    pub fn settled(&self) -> Option<State> {
        let leader = self.leader()?;
        let status = leader.status();
        let index = status.applied?;
        for member in status.members.iter().filter(|member| member.voter) {
            let applied = self.node(member.node.0)?.read(|index, _| index);
            if applied != index {
                return None;
            }
        }
        let oracle = lock(&self.oracle);
        leader.read(|_, state| oracle.is_settled(state).then(|| state.clone()))
    }
}

/// A clock that shows world time.
struct WorldClock(Instant);

impl Clock for WorldClock {
    fn now(&self) -> Millis {
        Millis(Millis::from(self.0.elapsed()).0 * SPEED)
    }
}
