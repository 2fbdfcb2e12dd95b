//! Builds job submissions and sends them as repeatable orders.

use rand::RngExt as _;
use serde_json::{Value, json};

use super::queue::numbers;
use super::{Process, unreadable};
use crate::edn::Edn;

pub(super) struct JobOrder<'a> {
    pub key: &'a str,
    /// `selfplay`, `train` or `evaluate`.
    pub kind: &'a str,
    pub configuration: &'a str,
    /// The job's parameters, without the kind.
    pub payload: Value,
    /// 0 to 255; higher comes first.
    pub priority: u8,
    /// The jobs that must be done first.
    pub after: &'a [i64],
    /// The earliest cluster time at which the job may be granted.
    pub not_before: i64,
}

impl JobOrder<'_> {
    fn to_json(&self) -> Value {
        let mut payload = self.payload.clone();
        payload["do"] = json!(self.kind);
        let after: Vec<_> = self.after.iter().map(|job| format!("j{job}")).collect();
        json!({
            "spec": {
                "kind": self.kind,
                "configuration": self.configuration,
                "payload": payload.to_string(),
                "priority": self.priority,
                "unique_key": self.key,
                "after": after,
                "not_before": self.not_before,
                "needs": {"slots": 1, "device": "any"},
                "retry": {"attempts_max": 5, "backoff": 1_000, "backoff_max": 10_000},
            },
            "terms": {
                "tenant": "", "labels": [], "gpu_memory_mib": 0, "after": "all-done", "scope": "cluster",
                "every": null,
            },
        })
    }
}

/// Returns the payload of a two-game match between baselines.
pub(super) fn short_match() -> Value {
    json!({"seed": 1, "shape": "tiny", "candidate": "heuristic", "opponent": "random", "games": 2})
}

/// Returns the payload of a self-play job that needs no champion.
pub(super) fn selfplay(games: u32) -> Value {
    json!({
        "seed": 1, "shape": "tiny", "beginner": "heuristic", "games": games, "simulations": 8,
        "full_percent": 100,
    })
}

pub(super) struct Submission {
    pub job: i64,
    key: String,
    client: u64,
    order: Value,
}

impl Process<'_> {
    /// Submits one job, recorded as operation `f`. The recorded result lists the job's parents, then the job.
    pub(super) fn submit_job(
        &mut self,
        f: &str,
        job: &JobOrder<'_>,
        is_preemptible: bool,
    ) -> anyhow::Result<Option<Submission>> {
        let (voter, client) = (self.any_voter(), self.rng.random());
        let order = json!({"submit-jobs": {"jobs": [job.to_json()], "give_way": is_preemptible}});
        let mut entered = None;
        let recorded = |jobs: Edn| {
            Edn::map([
                ("key", Edn::from(job.key)),
                ("not-before", Edn::Int(job.not_before)),
                ("jobs", jobs),
            ])
        };
        self.operation(f, recorded(Edn::Nil), |api| {
            let reply = Self::order(api, &voter, client, &order)?;
            let jobs = submitted(&reply).ok_or_else(|| unreadable(&reply))?;
            entered = jobs.first().copied();
            let all = job.after.iter().chain(&jobs).copied();
            Ok(recorded(all.collect()))
        })?;
        Ok(entered.map(|number| Submission {
            job: number,
            key: job.key.to_owned(),
            client,
            order,
        }))
    }

    /// Repeats an acknowledged submission on a random voter, which must return the original reply.
    pub(super) fn resubmit(&mut self, given: &Submission) -> anyhow::Result<()> {
        let voter = self.any_voter();
        let recorded =
            |jobs: Edn| Edn::map([("key", Edn::from(given.key.as_str())), ("jobs", jobs)]);
        self.operation("again", recorded(Edn::Nil), |api| {
            let reply = Self::order(api, &voter, given.client, &given.order)?;
            let jobs = submitted(&reply).ok_or_else(|| unreadable(&reply))?;
            Ok(recorded(Edn::from_iter(jobs)))
        })?;
        Ok(())
    }
}

fn submitted(reply: &Value) -> Option<Vec<i64>> {
    numbers(&reply["Submitted"]["jobs"])
}
