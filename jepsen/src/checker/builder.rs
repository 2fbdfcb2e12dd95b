//! A builder of synthetic histories for tests.

use crate::edn::Edn;
use crate::history::{Actor, Event, History, Kind};
use crate::nemesis::{Fault, HEAL};
use crate::observed::{
    ObservedChange, ObservedEffect, ObservedJob, ObservedPosition, ObservedQueue,
};

/// Builds a history event by event, a tenth of a second apart.
#[derive(Default)]
pub struct HistoryBuilder(pub History);

impl HistoryBuilder {
    pub fn event(mut self, actor: Actor, kind: Kind, f: &str, value: Edn) -> Self {
        let index = self.0.events.len();
        let time_ns = index as i64 * 100_000_000;
        self.0.events.push(Event {
            index,
            time_ns,
            actor,
            kind,
            f: f.to_owned(),
            value,
            error: None,
        });
        self
    }

    pub fn ok(self, f: &str, value: Edn) -> Self {
        let node = Edn::map([("node", value.get("node").cloned().unwrap_or(Edn::Nil))]);
        let asked = self.event(Actor::Client(0), Kind::Invoke, f, node);
        asked.event(Actor::Client(0), Kind::Ok, f, value)
    }

    pub fn nemesis(self, kind: Kind, fault: Fault) -> Self {
        self.event(Actor::Nemesis, kind, &fault.to_string(), Edn::Nil)
    }

    /// Appends a fault that took effect and was healed.
    pub fn fault(self, fault: Fault) -> Self {
        self.fault_that(fault, "installed", "")
    }

    pub fn fault_that(self, fault: Fault, outcome: &str, detail: &str) -> Self {
        let healed = Edn::map([
            ("fault", Edn::keyword(fault.to_string())),
            ("outcome", Edn::keyword(outcome)),
            ("detail", detail.into()),
        ]);
        self.nemesis(Kind::Info, fault)
            .event(Actor::Nemesis, Kind::Info, HEAL, healed)
    }

    pub fn probed(self, node: &str) -> Self {
        self.ok("probe", Edn::map([("node", Edn::from(node))]))
    }

    pub fn settings(self, node: &str, settings: &str) -> Self {
        let shown = Edn::map([("node", Edn::from(node)), ("settings", Edn::from(settings))]);
        self.ok("final-settings", shown)
    }

    /// Lets time pass without any acknowledged write.
    pub fn seconds(mut self, seconds: usize) -> Self {
        for _ in 0..seconds * 10 {
            self = self.event(Actor::Client(9), Kind::Info, "probe", Edn::Nil);
        }
        self
    }

    pub fn submitted(self, key: &str, job: i64) -> Self {
        let jobs = Edn::from_iter([job]);
        self.ok("submit", Edn::map([("key", key.into()), ("jobs", jobs)]))
    }

    pub fn chained(self, parent: i64, child: i64) -> Self {
        let jobs = Edn::Vector(vec![Edn::Int(parent), Edn::Int(child)]);
        self.ok("chain", Edn::map([("jobs", jobs)]))
    }

    pub fn read(self, f: &str, node: &str, jobs: &[ObservedJob]) -> Self {
        let queue = ObservedQueue {
            linearizable: true,
            jobs: jobs.to_vec(),
        };
        self.ok(f, queue.to_edn(node))
    }

    pub fn games(self, games: i64) -> Self {
        let count = Edn::map([
            ("linearizable", Edn::Bool(true)),
            ("configuration", "hex8_2p".into()),
            ("games", games.into()),
        ]);
        self.ok("games", count)
    }

    pub fn led(self) -> Self {
        let answer = Edn::map([("leader", "v1".into()), ("confirmed", Edn::Bool(true))]);
        self.ok("leader", answer)
    }

    /// Appends an operation whose invocation and outcome both carry `value`.
    pub fn ended(self, outcome: Kind, f: &str, value: Edn) -> Self {
        let client = Actor::Client(0);
        self.event(client, Kind::Invoke, f, value.clone())
            .event(client, outcome, f, value)
    }

    /// Appends a read of the cluster time, answered by node `by`.
    pub fn looked(self, by: &str, linearizable: bool, now: i64) -> Self {
        let position = ObservedPosition {
            by: by.to_owned(),
            linearizable,
            applied: now,
            now,
        };
        self.ok("look", position.to_edn(by))
    }

    /// Appends a watch that starts after entry `after` and receives one event per entry, written as `job-granted job=j1
    /// token=t5` or `gap`.
    pub fn watched(self, after: i64, observed: &[&str]) -> Self {
        let line = |(index, text): (i64, &&str)| {
            let mut words = text.split(' ');
            let what = words.next().filter(|what| *what != "gap")?;
            let fields = words.filter_map(|word| word.split_once('='));
            let fields = fields.map(|(name, value)| (Edn::keyword(name), Edn::from(value)));
            Some(ObservedChange {
                index,
                digest: (*text).to_owned(),
                revisions: Vec::new(),
                steps: vec![ObservedEffect {
                    what: what.to_owned(),
                    about: Edn::Map(fields.collect()),
                }],
            })
        };
        let lines = (after + 1..).zip(observed).map(line);
        let lines = lines.map(|line| ObservedChange::to_edn(line.as_ref()));
        let value = Edn::map([("after", after.into()), ("lines", lines.collect())]);
        self.ok("watch", value)
    }

    /// Appends the final `inspect` result of a voter.
    pub fn examined(self, node: &str, index: i64, hash: &str) -> Self {
        let state = Edn::map([
            ("node", Edn::from(node)),
            ("index", Edn::Int(index)),
            ("hash", Edn::from(hash)),
            ("violations", Edn::Vector(Vec::new())),
        ]);
        self.ok("final-state", state)
    }
}

pub fn job(id: i64, state: &str, token: i64) -> ObservedJob {
    let done = state == "done";
    ObservedJob {
        id,
        key: None,
        kind: "selfplay".to_owned(),
        configuration: "hex8_2p".to_owned(),
        state: state.to_owned(),
        token: Some(token),
        since: None,
        not_before: 0,
        failures: 0,
        losses: 0,
        changed: 0,
        output_count: i64::from(done),
        games: if done { 8 } else { 0 },
        made: if done {
            format!("made by {id}")
        } else {
            String::new()
        },
    }
}
