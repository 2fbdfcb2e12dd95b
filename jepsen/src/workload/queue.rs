//! The queue workload: submits matches, lists jobs and counts games.

use serde_json::{Value, json};

use super::{Process, unreadable};
use crate::client::{Api, RequestFailure};
use crate::cluster::NodePlan;
use crate::edn::Edn;
use crate::observed::{ObservedJob, ObservedQueue, is_linearizable};
use crate::phase::RunPhase;

/// The jobs of one page, which is the API's maximum.
pub const JOBS_LISTED: usize = 1_000;
/// The most pages of a final list. They end well before the jobs that only the archive has.
const FINAL_PAGES: usize = 5;
/// The games per match; one pair keeps matches short.
const MATCH_GAMES: i64 = 2;

pub const KEY_PREFIX: &str = "jepsen";

impl Process<'_> {
    pub fn submit_until(&mut self, phase: &RunPhase) -> anyhow::Result<()> {
        for count in 0_u64.. {
            let key = format!("{KEY_PREFIX}-{}-{count}", self.number);
            self.submit(&key)?;
            if !self.rest(phase, 1_500..5_000) {
                break;
            }
        }
        Ok(())
    }

    pub fn read_until(&mut self, phase: &RunPhase) -> anyhow::Result<()> {
        while self.rest(phase, 300..900) {
            let voter = self.any_voter();
            self.read_jobs("jobs", &voter, 1)?;
        }
        Ok(())
    }

    /// Records every voter's final game count between two reads of its queue.
    pub fn read_queue_finally(&mut self) -> anyhow::Result<()> {
        for voter in self.voters() {
            self.read_jobs("final-jobs", &voter, FINAL_PAGES)?;
            self.count_games(&voter)?;
        }
        for voter in self.voters() {
            self.read_jobs("final-jobs", &voter, FINAL_PAGES)?;
        }
        Ok(())
    }

    /// Returns the number of unfinished harness jobs, plus one until a self-play job has produced games to count.
    /// Returns `None` if no voter can serve a linearizable read.
    pub fn unfinished(&self) -> Option<usize> {
        let voters = self.voters();
        let queue = voters.iter().find_map(|voter| self.newest_jobs(voter))?;
        let is_ours = |key: &String| key.contains(KEY_PREFIX);
        let is_left = |job: &&ObservedJob| job.key.as_ref().is_some_and(is_ours) && !job.is_over();
        let made_games = |job: &ObservedJob| job.kind == "selfplay" && job.state == "done";
        let left = queue.jobs.iter().filter(is_left).count();
        Some(left + usize::from(!queue.jobs.iter().any(made_games)))
    }

    /// Returns the first page of the queue, if the voter can serve a linearizable read.
    pub(super) fn newest_jobs(&self, voter: &NodePlan) -> Option<ObservedQueue> {
        let queue = jobs_page(&self.api, voter, "").ok()?;
        queue.linearizable.then_some(queue)
    }

    fn submit(&mut self, key: &str) -> anyhow::Result<()> {
        let voter = self.any_voter();
        let body = json!({
            "configuration": self.clients.configuration,
            "candidate": "heuristic",
            "opponent": "random",
            "games": MATCH_GAMES,
            "key": key,
        });
        let invoke = voter.with([("key", Edn::from(key))]);
        self.operation("submit", invoke, |api| {
            let answer = api.post(&voter, "/v1/matches", &body)?;
            let jobs = numbers(&answer["answer"]).ok_or_else(|| unreadable(&answer))?;
            let jobs = Edn::from_iter(jobs);
            Ok(Edn::map([("key", key.into()), ("jobs", jobs)]))
        })?;
        Ok(())
    }

    fn read_jobs(&mut self, f: &str, voter: &NodePlan, pages: usize) -> anyhow::Result<()> {
        self.operation(f, voter.to_edn(), |api| {
            let mut queue = jobs_page(api, voter, "")?;
            for page in 1..pages {
                let Some(last) = queue.jobs.get(page * JOBS_LISTED - 1) else {
                    break;
                };
                let older = jobs_page(api, voter, &format!("&before=j{}", last.id))?;
                queue.linearizable &= older.linearizable;
                queue.jobs.extend(older.jobs);
            }
            Ok(queue.to_edn(&voter.name))
        })?;
        Ok(())
    }

    fn count_games(&mut self, voter: &NodePlan) -> anyhow::Result<()> {
        let configuration = self.clients.configuration.clone();
        self.operation("games", voter.to_edn(), |api| {
            let answer = api.get(voter, "/v1/progress")?;
            let linearizable = is_linearizable(&answer)?;
            let loops = answer["answer"]
                .as_array()
                .ok_or_else(|| unreadable(&answer))?;
            let ours = loops
                .iter()
                .find(|of| of["configuration"] == configuration.as_str());
            let games = ours.map_or(Some(0), |of| of["games"].as_i64());
            let games = games.ok_or_else(|| unreadable(&answer))?;
            Ok(voter.with([
                ("linearizable", Edn::Bool(linearizable)),
                ("configuration", Edn::from(configuration.as_str())),
                ("games", Edn::Int(games)),
            ]))
        })?;
        Ok(())
    }
}

fn jobs_page(api: &Api, voter: &NodePlan, rest: &str) -> Result<ObservedQueue, RequestFailure> {
    let answer = api.get(voter, &format!("/v1/jobs?limit={JOBS_LISTED}{rest}"))?;
    Ok(ObservedQueue::from_json(&answer)?)
}

/// Parses a list of job ids such as `j42`.
pub(super) fn numbers(ids: &Value) -> Option<Vec<i64>> {
    let number = |id: &Value| id.as_str()?.strip_prefix('j')?.parse().ok();
    ids.as_array()?.iter().map(number).collect()
}
