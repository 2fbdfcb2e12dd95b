//! Client workloads. Their operations are recorded in the history.

mod chains;
mod delays;
mod files;
mod jobs;
mod locks;
mod members;
mod models;
mod probe;
mod queue;
mod registers;
mod repeats;
mod restore;
mod states;
mod tasks;
mod watches;

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use clap::ValueEnum;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use crate::client::{Api, RequestFailure};
use crate::cluster::{Cluster, NodePlan};
use crate::edn::Edn;
use crate::history::{Actor, Kind, Recorder};
use crate::phase::RunPhase;

pub use files::STORE;
use locks::Counters;
pub use queue::{JOBS_LISTED, KEY_PREFIX};
pub use tasks::{TaskSubmission, offer_tasks, sha256};

/// A client workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum WorkloadKind {
    /// Submit, list and watch jobs, including dependent and delayed jobs; workers run them.
    Queue,
    /// Use settings as registers: read, write, compare-and-set.
    Register,
    /// Guard settings and external counters, fenced and unfenced, with locks.
    Lock,
    /// Send every order several times, concurrently and to several nodes.
    Repeat,
    /// Remove voters and add them back as learners and voters; 5 voters or more.
    Members,
    /// Follow the event stream, resuming on different voters.
    Watch,
    /// Train, evaluate, promote, reject and roll back models.
    Model,
    /// Count the copies of games and networks on the disks, while small stores must make room.
    Files,
    /// Run users' tasks and arrays with files; then back up, lose all disks and restore.
    Tasks,
}

impl std::fmt::Display for WorkloadKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.to_possible_value().ok_or(std::fmt::Error)?.get_name())
    }
}

impl WorkloadKind {
    /// Returns the operations that must each succeed under faults for the run to count.
    pub fn operations(self) -> &'static [&'static str] {
        match self {
            Self::Queue => &["submit", "chain", "delay", "again", "jobs", "watch"],
            Self::Register => &["read", "write", "cas"],
            Self::Lock => &["acquire", "count", "guarded", "release", "changes"],
            Self::Repeat => &["repeat", "changes"],
            Self::Members => &["members", "remove-voter", "add-voter"],
            Self::Watch => &["watch"],
            Self::Model => &["lesson", "judge", "models", "watch"],
            Self::Files => &["copies"],
            Self::Tasks => &["task", "result"],
        }
    }

    /// True if the workload needs the jobs of the learning loop.
    pub fn learns(self) -> bool {
        matches!(self, Self::Queue | Self::Model | Self::Files)
    }

    /// Returns the fault time usually needed for all of [`Self::operations`] to succeed.
    pub fn time_min(self) -> Duration {
        Duration::from_secs(match self {
            // A learner must stay caught up for ten seconds to become a voter, and only then is the next voter removed.
            Self::Members => 150,
            // The first champion needs self-play, training and a few hundred games.
            Self::Model | Self::Files => 90,
            _ => 0,
        })
    }
}

/// The body of a client thread, which runs until the phase ends.
pub type Duty<'a> = fn(&mut Process<'a>, &RunPhase) -> anyhow::Result<()>;

pub struct Clients {
    cluster: Cluster,
    recorder: Recorder,
    configuration: String,
    next_process: AtomicI64,
    /// A counter that selects the current register and provides unique values to write.
    turns: AtomicI64,
    counters: Counters,
    /// The highest entry index seen by any watch.
    watched: AtomicI64,
}

/// One client (a "process" in Jepsen's terms), with at most one pending operation.
pub struct Process<'a> {
    clients: &'a Clients,
    api: Api,
    rng: StdRng,
    number: i64,
}

impl Clients {
    pub fn new(cluster: Cluster, recorder: Recorder, configuration: String) -> Self {
        Self {
            cluster,
            recorder,
            configuration,
            next_process: AtomicI64::new(0),
            turns: AtomicI64::new(0),
            counters: Counters::default(),
            watched: AtomicI64::new(0),
        }
    }

    pub fn process(&self, seed: u64) -> Process<'_> {
        let number = self.next_process.fetch_add(1, Ordering::Relaxed);
        let rng = StdRng::seed_from_u64(seed ^ number.unsigned_abs());
        Process {
            clients: self,
            api: Api::default(),
            rng,
            number,
        }
    }

    /// Returns one function per client thread: those of `workloads`, scaled by `threads`, and the read probes.
    pub fn work(&self, workloads: &[WorkloadKind], threads: usize) -> Vec<Duty<'_>> {
        let mut work: Vec<Duty<'_>> = Vec::new();
        let mut add = |count, one| work.extend(vec![one; count]);
        let half = threads.div_ceil(2);
        for workload in workloads {
            match workload {
                WorkloadKind::Queue => {
                    add(2, Process::submit_until as Duty<'_>);
                    add(1, Process::read_until);
                    add(1, Process::chain_until);
                    add(1, Process::delay_until);
                    add(1, Process::watch_until);
                }
                WorkloadKind::Register => add(threads, Process::use_registers_until),
                WorkloadKind::Lock => add(threads, Process::use_locks_until),
                WorkloadKind::Repeat => add(half, Process::repeat_until),
                // Use a single writer, whose acknowledgements are compared with the reads.
                WorkloadKind::Members => {
                    add(1, Process::change_members_until);
                    add(1, Process::read_members_until);
                }
                WorkloadKind::Watch => add(half, Process::watch_until),
                WorkloadKind::Files => add(1, Process::count_copies_until),
                WorkloadKind::Tasks => add(half, Process::run_tasks_until),
                // Two clients judge concurrently, so that either may act on a stale champion.
                WorkloadKind::Model => {
                    add(1, Process::train_until);
                    add(2, Process::judge_until);
                    add(1, Process::watch_until);
                }
            }
        }
        if workloads.contains(&WorkloadKind::Lock) || workloads.contains(&WorkloadKind::Repeat) {
            add(1, Process::read_changes_until);
        }
        add(1, Process::ask_leader_until);
        add(1, Process::look_until);
        work
    }
}

impl<'a> Process<'a> {
    pub fn cluster(&self) -> &'a Cluster {
        &self.clients.cluster
    }

    pub fn recorder(&self) -> &'a Recorder {
        &self.clients.recorder
    }

    /// Records the final reads from every voter after the faults.
    pub fn read_finally(&mut self, workloads: &[WorkloadKind]) -> anyhow::Result<()> {
        let has = |workload| workloads.contains(&workload);
        if has(WorkloadKind::Queue) || has(WorkloadKind::Model) {
            self.watch_the_rest()?;
            self.read_queue_finally()?;
        }
        if has(WorkloadKind::Model) {
            for _ in self.voters() {
                self.models()?;
            }
        }
        for voter in self.voters() {
            self.read_changes(&voter)?;
            self.read_settings(&voter)?;
        }
        Ok(())
    }

    /// Sends an order and returns its reply. The cluster deduplicates orders by `client`.
    fn order(
        api: &Api,
        node: &NodePlan,
        client: u64,
        order: &Value,
    ) -> Result<Value, RequestFailure> {
        let request = json!({"client": client, "order": order});
        let answer = api.post(node, "/v1/orders", &request)?;
        match answer["answer"]["reply"].clone() {
            Value::Null => Err(unreadable(&answer)),
            reply => Ok(reply),
        }
    }

    /// Builds an order that writes a setting.
    fn write_setting(key: &str, value: &str, expected: &Value, guard: &Value) -> Value {
        json!({"write-setting": {
            "key": key, "value": value, "expected": expected, "author": "jepsen", "guard": guard,
        }})
    }

    /// Builds an order that writes a setting unconditionally.
    fn overwrite(key: &str, value: &str) -> Value {
        Self::write_setting(key, value, &json!("any"), &Value::Null)
    }

    /// Sleeps for a random number of milliseconds. Returns false if the phase ended first.
    fn rest(&mut self, phase: &RunPhase, millis: std::ops::Range<u64>) -> bool {
        phase.wait(Duration::from_millis(self.rng.random_range(millis)))
    }

    /// Runs `act` and records its invocation and outcome. The client takes a new number after an unknown outcome.
    fn operation(
        &mut self,
        f: &str,
        value: Edn,
        act: impl FnOnce(&Api) -> Result<Edn, RequestFailure>,
    ) -> anyhow::Result<Option<Edn>> {
        let (recorder, actor) = (&self.clients.recorder, Actor::Client(self.number));
        recorder.record(actor, Kind::Invoke, f, value.clone(), None)?;
        match act(&self.api) {
            Ok(result) => {
                recorder.record(actor, Kind::Ok, f, result.clone(), None)?;
                return Ok(Some(result));
            }
            Err(why @ (RequestFailure::Refused(_) | RequestFailure::Fenced)) => {
                recorder.record(actor, Kind::Fail, f, value, Some(why.to_string()))?;
            }
            Err(RequestFailure::Unknown(why)) => {
                recorder.record(actor, Kind::Info, f, value, Some(why))?;
                self.number = self.clients.next_process.fetch_add(1, Ordering::Relaxed);
            }
        }
        Ok(None)
    }

    /// Sends an order whose reply does not matter, recorded as operation `f` with `value`.
    fn give(&mut self, f: &str, value: Edn, node: &NodePlan, order: &Value) -> anyhow::Result<()> {
        let client = self.rng.random();
        let act = |api: &Api| Self::order(api, node, client, order).map(|_| value.clone());
        self.operation(f, value.clone(), act).map(drop)
    }

    fn voters(&self) -> Vec<NodePlan> {
        let nodes = self.clients.cluster.nodes().iter();
        nodes.filter(|plan| plan.voter).cloned().collect()
    }

    fn any_voter(&mut self) -> NodePlan {
        let mut voters = self.voters();
        let chosen = self.rng.random_range(0..voters.len());
        voters.swap_remove(chosen)
    }

    /// Returns a number that is unique within the run.
    fn next_turn(&self) -> i64 {
        self.clients.turns.fetch_add(1, Ordering::Relaxed)
    }
}

/// Returns the error for a malformed response: the request was executed, but its result is unknown.
fn unreadable(answer: &Value) -> RequestFailure {
    RequestFailure::Unknown(format!("malformed response: {answer}"))
}

/// Returns the error for a malformed stream line. Reads have no effect, so this is a definite failure.
fn unreadable_line(line: &str, error: &anyhow::Error) -> RequestFailure {
    RequestFailure::Refused(format!("malformed line: {line}: {error:#}"))
}

/// Returns the list in a response, or an error if the read was not linearizable.
fn fresh_list(answer: &Value) -> Result<&Vec<Value>, RequestFailure> {
    let linearizable = crate::observed::is_linearizable(answer)?;
    if !linearizable {
        return Err(RequestFailure::Refused("stale".to_owned()));
    }
    answer["answer"]
        .as_array()
        .ok_or_else(|| unreadable(answer))
}
