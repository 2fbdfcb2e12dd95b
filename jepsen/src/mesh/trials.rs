//! Measures failure detection by repeatedly killing, partitioning or pausing real nodes in network namespaces.
//! Detection times come from each node's own event log, and job reclaim times from the entries that a voter applies.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::Child;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, ensure};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::load::Load;
use super::machine::{Machine, PORT};
use super::sightings::{self, SeenState};
use crate::net::namespace::Namespace;
use crate::net::rule::Rule;
use crate::net::wire::Wire;
use crate::phase::RunPhase;

const VOTERS: usize = 3;
const STEP_TIMEOUT: Duration = Duration::from_secs(180);
/// The range of pauses, in milliseconds, that must not get a member declared down.
const PAUSES: std::ops::RangeInclusive<u64> = 1_000..=10_000;

/// The failure that a trial injects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Ending {
    /// SIGKILL for node and jobs; the machine stays reachable
    Killed,
    /// All traffic to and from the machine is dropped
    Silent,
    /// Node and jobs are stopped for 1 to 10 s
    Paused,
}

#[derive(Debug, Clone, Copy)]
pub struct TrialPlan {
    /// The number of nodes, including three voters.
    pub members: u8,
    /// The total number of member failures.
    pub trials: usize,
    pub at_once: usize,
    pub ending: Ending,
    pub busy_threads: usize,
    /// True to suspend jobs, so that they stay leased but use no CPU.
    pub jobs_rest: bool,
}

impl TrialPlan {
    pub fn check(&self) -> anyhow::Result<()> {
        ensure!(
            (5..=200).contains(&self.members),
            "--members takes 5 to 200"
        );
        let workers = usize::from(self.members) - VOTERS;
        ensure!(
            (1..=workers / 2).contains(&self.at_once),
            "--at-once takes 1 to {}, half of the workers",
            workers / 2
        );
        ensure!(self.trials > 0, "--trials takes at least 1");
        Ok(())
    }
}

/// Runs the trials and returns the measurements as one line of JSON. Must be called inside a sandbox.
pub fn run(binary: &Path, folder: &Path, plan: TrialPlan) -> anyhow::Result<String> {
    plan.check()?;
    let mut cluster = TrialCluster::build(binary, folder, plan.members)?;
    cluster.form()?;
    let _load = Load::start(plan.busy_threads, plan.jobs_rest, binary);
    let mut found = Measurements::default();
    let mut next = VOTERS;
    let mut rng = StdRng::seed_from_u64(1);
    while found.trials < plan.trials {
        let victims: BTreeSet<usize> = (0..plan.at_once.min(plan.trials - found.trials))
            .map(|_| {
                next = if next + 1 < cluster.machines.len() {
                    next + 1
                } else {
                    VOTERS
                };
                next
            })
            .collect();
        match plan.ending {
            Ending::Paused => cluster.pause(&victims, rng.random_range(PAUSES), &mut found)?,
            ending => cluster.end(&victims, ending, &mut found)?,
        }
        found.trials += victims.len();
        tracing::info!(trials = found.trials, "trials completed");
    }
    Ok(found.figures(plan).to_string())
}

/// The measurements. Times are in milliseconds since the failure.
#[derive(Default)]
struct Measurements {
    trials: usize,
    first: Vec<u64>,
    everywhere: Vec<u64>,
    sessions_over: Vec<u64>,
    jobs_ready: Vec<u64>,
    /// The number of times that a live node was declared down, counted per observer.
    wrong: usize,
    /// The number of sessions of live nodes that were ended.
    wrong_reclaims: usize,
}

impl Measurements {
    fn figures(&self, plan: TrialPlan) -> Value {
        let mut figures = json!({
            "experiment": format!("{:?}", plan.ending).to_lowercase(),
            "nodes": plan.members,
            "trials": self.trials,
            "at_once": plan.at_once,
            "busy_threads": plan.busy_threads,
            "jobs_rest": plan.jobs_rest,
            "false_verdicts": self.wrong,
            "false_reclaims": self.wrong_reclaims,
        });
        let times = [
            ("first_verdict", &self.first),
            ("everywhere", &self.everywhere),
            ("session_over", &self.sessions_over),
            ("job_ready", &self.jobs_ready),
        ];
        for (what, times) in times.into_iter().filter(|(_, times)| !times.is_empty()) {
            let mut times = times.clone();
            times.sort_unstable();
            let at = |share: usize| times[(times.len() * share).div_ceil(100).max(1) - 1];
            figures[what] = json!({
                "count": times.len(), "p50_ms": at(50), "p95_ms": at(95), "max_ms": at(100),
            });
        }
        figures
    }
}

struct TrialCluster {
    /// Declared first so that it is dropped before its voter; otherwise it would print a connection error.
    watcher: Option<SessionWatcher>,
    machines: Vec<Machine>,
    ids: Vec<String>,
    wire: Wire,
    seeds: String,
    credential: String,
}

impl TrialCluster {
    fn build(binary: &Path, folder: &Path, count: u8) -> anyhow::Result<Self> {
        let (mut machines, mut ends) = (Vec::new(), Vec::new());
        for number in 0..count {
            let name = format!("m{}", number + 1);
            let (namespace, end) = Namespace::create(&name, number, count)?;
            machines.push(Machine::new(&name, number, namespace, folder, binary)?);
            ends.push(end);
        }
        let seeds = machines[..VOTERS].iter();
        let seeds: Vec<_> = seeds.map(|m| format!("{}:{PORT}", m.address)).collect();
        Ok(Self {
            watcher: None,
            machines,
            ids: Vec::new(),
            wire: Wire::start(ends, 1),
            seeds: seeds.join(","),
            credential: folder.join("cluster.credential").display().to_string(),
        })
    }

    fn form(&mut self) -> anyhow::Result<()> {
        self.machines[0].cli(&["cluster", "create", "--out", &self.credential])?;
        for voter in &mut self.machines[..VOTERS] {
            voter.start(&[
                "--credential",
                &self.credential,
                "--seeds",
                &self.seeds,
                "--bootstrap-expect",
                "3",
                "--preset",
                "smoke",
            ])?;
        }
        let uses = (self.machines.len() - VOTERS).to_string();
        let mut token = None;
        wait_for("a token", || {
            let made = self.machines[0].cli(&["token", "create", "--uses", &uses]);
            token = made.ok();
            Ok(token.is_some())
        })?;
        let token = token.context("no token")?.trim().to_owned();
        self.watcher = Some(SessionWatcher::open(&self.machines[0])?);
        for worker in &mut self.machines[VOTERS..] {
            worker.start(&["--join", &token, "--seeds", &self.seeds, "--slots", "1"])?;
        }
        let count = self.machines.len();
        let mut ids = Vec::new();
        wait_for("all nodes to join", || {
            let members = self.machines[0].cli_json(&["members"]).unwrap_or_default();
            let named = members.as_array().into_iter().flatten();
            let of = |name: &str| {
                let mut named = named.clone().filter(|member| member["name"] == name);
                named.next()?["node"].as_str().map(str::to_owned)
            };
            ids = self.machines.iter().filter_map(|m| of(&m.name)).collect();
            Ok(ids.len() == count)
        })?;
        self.ids = ids;
        self.wait_until_up()
    }

    /// Waits until every node's local view shows all others as up. A partitioned node may have declared them down.
    fn wait_until_up(&self) -> anyhow::Result<()> {
        let mut waiting: Vec<_> = (0..self.machines.len()).collect();
        wait_for("all to be up everywhere", || {
            one_by_one(&mut waiting, |observer| {
                let seen = sightings::of(&self.machines[observer]).unwrap_or_default();
                let others = self.ids.iter().filter(|id| **id != self.ids[observer]);
                let mut states = others.map(|id| sightings::state(&seen, id));
                Ok(states.all(|state| state == Some(SeenState::Up)))
            })
        })
    }

    /// Fails all `victims` at once, waits until they are declared down, and restores them.
    fn end(
        &mut self,
        victims: &BTreeSet<usize>,
        ending: Ending,
        found: &mut Measurements,
    ) -> anyhow::Result<()> {
        let begin = sightings::now_ms();
        if ending == Ending::Killed {
            for victim in victims {
                self.machines[*victim].kill()?;
            }
        } else {
            self.wire.set(|from, to| Rule {
                cut: victims.contains(&from) || victims.contains(&to),
                ..Rule::default()
            });
        }
        let observers: Vec<_> = (0..self.machines.len())
            .filter(|machine| !victims.contains(machine))
            .collect();
        let mut verdicts = vec![Vec::new(); self.machines.len()];
        let mut waiting = observers.clone();
        wait_for("the verdicts", || {
            one_by_one(&mut waiting, |observer| {
                let times = self.verdicts_of(observer, victims, begin)?;
                let is_done = times.len() == victims.len();
                for (victim, at) in times.into_iter().filter(|_| is_done) {
                    verdicts[victim].push(at - begin);
                }
                Ok(is_done)
            })
        })?;
        for victim in victims {
            found.first.extend(verdicts[*victim].iter().min());
            found.everywhere.extend(verdicts[*victim].iter().max());
            self.reclaim(*victim, begin, found)?;
        }
        if ending == Ending::Killed {
            for victim in victims {
                self.machines[*victim].start(&["--seeds", &self.seeds, "--slots", "1"])?;
            }
        } else {
            self.wire.heal();
        }
        self.wait_until_up()?;
        // Count after recovery, because a partitioned node may spread false down verdicts when it returns.
        self.count_false_positives(&observers, victims, begin, found)
    }

    /// Counts down verdicts and ended sessions that affected live nodes.
    fn count_false_positives(
        &self,
        observers: &[usize],
        victims: &BTreeSet<usize>,
        begin: u64,
        found: &mut Measurements,
    ) -> anyhow::Result<()> {
        for observer in observers {
            found.wrong += self.wrong_verdicts(*observer, victims, begin)?;
        }
        let watcher = self
            .watcher
            .as_ref()
            .context("the event stream is not open")?;
        let is_victim = |end: &SessionEnd| victims.iter().any(|one| self.ids[*one] == end.node);
        let ends = watcher.ends()?;
        let wrongs = ends.iter().filter(|end| end.at >= begin && !is_victim(end));
        found.wrong_reclaims += wrongs.count();
        Ok(())
    }

    /// Returns the victims that `observer` has declared down, each with the time.
    fn verdicts_of(
        &self,
        observer: usize,
        victims: &BTreeSet<usize>,
        begin: u64,
    ) -> anyhow::Result<Vec<(usize, u64)>> {
        let seen = sightings::of(&self.machines[observer])?;
        let of = |victim: &usize| {
            let mut ends = seen.iter().filter(|sighting| {
                (sighting.state, &sighting.node) == (SeenState::Down, &self.ids[*victim])
                    && sighting.at >= begin
            });
            ends.next().map(|sighting| (*victim, sighting.at))
        };
        Ok(victims.iter().filter_map(of).collect())
    }

    fn wrong_verdicts(
        &self,
        observer: usize,
        victims: &BTreeSet<usize>,
        begin: u64,
    ) -> anyhow::Result<usize> {
        let seen = sightings::of(&self.machines[observer])?;
        let is_victim = |id: &String| victims.iter().any(|victim| self.ids[*victim] == *id);
        let wrong = seen.iter().filter(|sighting| {
            sighting.state == SeenState::Down && sighting.at >= begin && !is_victim(&sighting.node)
        });
        Ok(wrong.count())
    }

    /// Waits for the end of the victim's session, which makes its jobs ready in the same entry.
    fn reclaim(&self, victim: usize, begin: u64, found: &mut Measurements) -> anyhow::Result<()> {
        let watcher = self
            .watcher
            .as_ref()
            .context("the event stream is not open")?;
        wait_for("the end of a session", || {
            let ends = watcher.ends()?;
            let mut ends = ends
                .iter()
                .filter(|end| end.node == self.ids[victim] && end.at >= begin);
            let Some(end) = ends.next() else {
                return Ok(false);
            };
            found.sessions_over.push(end.at - begin);
            if end.jobs_lost > 0 {
                found.jobs_ready.push(end.at - begin);
            }
            Ok(true)
        })
    }

    /// Pauses `victims`. No member should be declared down, and no session should end.
    fn pause(
        &mut self,
        victims: &BTreeSet<usize>,
        millis: u64,
        found: &mut Measurements,
    ) -> anyhow::Result<()> {
        let begin = sightings::now_ms();
        for victim in victims {
            self.machines[*victim].freeze()?;
        }
        RunPhase::default().wait(Duration::from_millis(millis));
        for victim in victims {
            self.machines[*victim].thaw()?;
        }
        self.wait_until_up()?;
        let everybody: Vec<_> = (0..self.machines.len()).collect();
        self.count_false_positives(&everybody, &BTreeSet::new(), begin, found)
    }
}

/// Pops nodes from `waiting` while they are done, and returns true once it is empty. Polling one node at a time keeps
/// the load low, and costs no precision because nodes record their own timestamps.
fn one_by_one(
    waiting: &mut Vec<usize>,
    mut is_done: impl FnMut(usize) -> anyhow::Result<bool>,
) -> anyhow::Result<bool> {
    while let Some(observer) = waiting.last() {
        if !is_done(*observer)? {
            return Ok(false);
        }
        waiting.pop();
    }
    Ok(true)
}

/// Polls `done` until it returns true, retrying after errors.
fn wait_for(what: &str, mut done: impl FnMut() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    let mut trouble = None;
    let is_done = RunPhase::default().wait_until(STEP_TIMEOUT, || match done() {
        Ok(done) => done,
        Err(error) => {
            trouble = Some(error);
            false
        }
    });
    let detail = trouble.map_or(String::new(), |error| format!(": {error:#}"));
    ensure!(is_done, "timed out waiting for {what}{detail}");
    Ok(())
}

/// The end of a worker's session, as applied by a voter.
#[derive(Clone)]
struct SessionEnd {
    at: u64,
    node: String,
    jobs_lost: usize,
}

/// Collects session ends from one voter's event stream.
struct SessionWatcher {
    ends: Arc<Mutex<Result<Vec<SessionEnd>, String>>>,
    child: Child,
    reader: Option<JoinHandle<()>>,
}

impl SessionWatcher {
    fn open(voter: &Machine) -> anyhow::Result<Self> {
        let mut child = voter.listen(&["events", "tail", "--json"])?;
        let lines = BufReader::new(child.stdout.take().context("no output")?).lines();
        let ends = Arc::new(Mutex::new(Ok(Vec::new())));
        let written = Arc::clone(&ends);
        let reader = std::thread::spawn(move || {
            for line in lines {
                let at = sightings::now_ms();
                let line = line.map_err(|error| error.to_string());
                let read = line.and_then(|line| session_ends(&line, at));
                let mut written = lock(&written);
                match read {
                    Ok(new) => {
                        if let Ok(ends) = written.as_mut() {
                            ends.extend(new);
                        }
                    }
                    Err(error) => *written = Err(error),
                }
            }
        });
        Ok(Self {
            ends,
            child,
            reader: Some(reader),
        })
    }

    fn ends(&self) -> anyhow::Result<Vec<SessionEnd>> {
        lock(&self.ends).clone().map_err(anyhow::Error::msg)
    }
}

impl Drop for SessionWatcher {
    fn drop(&mut self) {
        let ended = self.child.kill().and_then(|()| self.child.wait());
        if let Err(error) = ended {
            tracing::warn!(%error, "failed to kill `events tail`");
        } else if let Some(reader) = self.reader.take() {
            reader.join().ok();
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Parses the session ends in a line of `events tail`. A session's `job-lost` effects follow its `session-ended`.
fn session_ends(line: &str, at: u64) -> Result<Vec<SessionEnd>, String> {
    let value: Value = serde_json::from_str(line).map_err(|error| error.to_string())?;
    let applied = value
        .get("applied")
        .ok_or_else(|| format!("a line is missing: {line}"))?;
    let mut ends: Vec<SessionEnd> = Vec::new();
    for effect in applied["effects"].as_array().into_iter().flatten() {
        if let Some(end) = effect.get("session-ended") {
            ends.push(SessionEnd {
                at,
                node: end["node"].as_str().unwrap_or_default().to_owned(),
                jobs_lost: 0,
            });
        } else if effect.get("job-lost").is_some()
            && let Some(end) = ends.last_mut()
        {
            end.jobs_lost += 1;
        }
    }
    Ok(ends)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A gap in the stream is an error, because it would make the measured times wrong.
    #[test]
    fn ends_of_sessions_are_read() {
        let line = r#"{"applied":{"index":7,"effects":[{"session-ended":{"session":"1","node":"0a","reason":"down"}},
            {"job-lost":{"job":"2","token":"3","reason":"down"}},{"job-ready":{"job":"2"}},
            {"session-ended":{"session":"4","node":"0b","reason":"down"}}]}}"#;
        let ends = session_ends(line, 5).unwrap();
        let ends: Vec<_> = ends
            .iter()
            .map(|e| (e.node.as_str(), e.jobs_lost))
            .collect();
        assert_eq!(ends, [("0a", 1), ("0b", 0)]);
        assert!(session_ends(r#""gap""#, 5).is_err());
    }
}
