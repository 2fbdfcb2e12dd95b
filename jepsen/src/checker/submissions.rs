//! Checks acknowledged job submissions against the queue.

use std::collections::{BTreeMap, BTreeSet};

use super::{all_reads, reads};
use crate::edn::Edn;
use crate::history::{History, Kind, Operation};
use crate::observed::ObservedJob;
use crate::verdict::Finding;
use crate::workload::KEY_PREFIX;

/// Checks that every acknowledged job is in the final queue, is neither dead nor cancelled, and belongs to one
/// submission. The run itself waits for the jobs and checks that they finish.
pub fn acknowledged_jobs_exist(history: &History) -> Finding {
    const PROPERTY: &str = "no acked job lost";
    let acknowledged = match acknowledged(history) {
        Ok(acknowledged) => acknowledged,
        Err(problem) => return Finding::invalid(PROPERTY, problem),
    };
    let finals = reads(history, "final-jobs");
    let Some((_, last)) = finals.iter().rfind(|(_, queue)| queue.linearizable) else {
        let detail = "no linearizable read of the queue after the faults";
        return Finding::unknown(PROPERTY, detail);
    };
    let jobs: BTreeMap<i64, &ObservedJob> = last.jobs.iter().map(|job| (job.id, job)).collect();
    // A list that reached the size limit may omit old jobs, so ids below its oldest are not checked.
    let oldest = if last.is_whole() {
        0
    } else {
        jobs.keys().next().copied().unwrap_or(i64::MAX)
    };
    for (job, key) in &acknowledged {
        match jobs.get(job) {
            None if *job >= oldest => {
                let detail = format!("j{job}, acknowledged for `{key}`, is not in the queue");
                return Finding::invalid(PROPERTY, detail);
            }
            Some(found) if found.is_over() && found.state != "done" => {
                let detail = format!(
                    "j{job}, acknowledged for `{key}`, is {} in the end",
                    found.state
                );
                return Finding::invalid(PROPERTY, detail);
            }
            _ => {}
        }
    }
    let listed = acknowledged.keys().filter(|job| **job >= oldest).count();
    if listed == 0 {
        return Finding::unknown(PROPERTY, "no acknowledged submission to look for");
    }
    Finding::valid(PROPERTY, format!("{listed} acknowledged jobs are there"))
}

/// Returns the job id and key of every acknowledged submission.
fn acknowledged(history: &History) -> Result<BTreeMap<i64, String>, String> {
    let mut jobs: BTreeMap<i64, String> = BTreeMap::new();
    for operation in submissions(history) {
        let Some(value) = operation.ok_value() else {
            continue;
        };
        let key = value.text_at("key").unwrap_or_default();
        let named = value.items_at("jobs");
        // Parent jobs come first; the submitted job is last.
        let own = match operation.invoke.f.as_str() {
            "submit" => named,
            _ => &named[named.len().saturating_sub(1)..],
        };
        for job in own.iter().filter_map(Edn::int) {
            if let Some(other) = jobs.insert(job, key.to_owned()) {
                return Err(format!(
                    "j{job} was acknowledged for `{other}` and for `{key}`"
                ));
            }
        }
    }
    Ok(jobs)
}

fn submissions(history: &History) -> impl Iterator<Item = Operation<'_>> {
    let names = ["submit", "parent", "chain", "delay"];
    let operations = history.operations().into_iter();
    operations.filter(move |operation| names.contains(&operation.invoke.f.as_str()))
}

/// Checks that every listed job with a harness key was submitted and not refused, and that a repeated order created
/// only one job.
pub fn no_job_is_invented(history: &History) -> Finding {
    const PROPERTY: &str = "no job invented";
    let key = |value: &Edn| value.text_at("key").map(str::to_owned);
    let asked: BTreeMap<String, Kind> = submissions(history)
        .filter_map(|one| Some((key(&one.invoke.value)?, one.kind())))
        .collect();
    let mut made: BTreeMap<String, i64> = BTreeMap::new();
    let all = all_reads(history);
    for (operation, queue) in &all {
        for job in &queue.jobs {
            let Some(key) = job.key.as_deref().and_then(own_key) else {
                continue;
            };
            let problem = match (asked.get(key), made.get(key)) {
                (None, _) => "it was never submitted".to_owned(),
                (Some(Kind::Fail), _) => "it was refused".to_owned(),
                (_, Some(other)) if *other != job.id => format!("j{other} is the same order"),
                _ => {
                    made.insert(key.to_owned(), job.id);
                    continue;
                }
            };
            let detail = format!(
                "event {} shows j{} for `{key}`: {problem}",
                operation.invoke.index, job.id
            );
            return Finding::invalid(PROPERTY, detail);
        }
    }
    let mut repeated = 0;
    for value in history.results("again") {
        let job = value.items_at("jobs").last().and_then(Edn::int);
        let first = key(value).and_then(|key| made.get(&key).copied());
        if let (Some(job), Some(first)) = (job, first)
            && job != first
        {
            let detail = format!("an order made j{first}, and j{job} when it was repeated");
            return Finding::invalid(PROPERTY, detail);
        }
        repeated += 1;
    }
    let detail = format!("{} jobs, {repeated} orders repeated", made.len());
    Finding::held(PROPERTY, made.len(), detail)
}

/// Extracts the harness's key from a job key. The API adds a prefix and a suffix to the keys of matches.
fn own_key(key: &str) -> Option<&str> {
    let own = &key[key.find(KEY_PREFIX)?..];
    own.split('/').next()
}

/// Checks that a done job has exactly one output, stays done and never changes.
pub fn jobs_finish_once(history: &History) -> Finding {
    const PROPERTY: &str = "jobs complete once";
    let mut done: BTreeMap<i64, ObservedJob> = BTreeMap::new();
    let mut states = BTreeSet::new();
    for (operation, queue) in all_reads(history) {
        for job in queue.jobs {
            let (id, at) = (job.id, operation.invoke.index);
            states.insert(job.state.clone());
            if job.state != "done" {
                // A stale answer may lag behind a newer one.
                if queue.linearizable && done.contains_key(&job.id) {
                    let detail = format!("j{id} was done and is {} at {at}", job.state);
                    return Finding::invalid(PROPERTY, detail);
                }
                continue;
            }
            if job.output_count != 1 {
                let detail = format!("j{} is done with {} outputs", job.id, job.output_count);
                return Finding::invalid(PROPERTY, detail);
            }
            let first = done.entry(job.id).or_insert_with(|| job.clone());
            if *first != job {
                let detail = format!("j{id} was done as {first:?} and is {job:?} at {at}");
                return Finding::invalid(PROPERTY, detail);
            }
        }
    }
    if done.is_empty() {
        let detail = format!("no job was seen done; states seen: {states:?}");
        return Finding::unknown(PROPERTY, detail);
    }
    Finding::valid(PROPERTY, format!("{} jobs were seen done", done.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::builder::{HistoryBuilder, job};
    use crate::history::Actor;

    use crate::verdict::Validity::{Invalid, Unknown, Valid};

    /// Covers a job that was never submitted, a refused job, and two jobs for one order.
    #[test]
    fn an_invented_job_is_found() {
        let of = |builder: HistoryBuilder| no_job_is_invented(&builder.0).validity;
        let key = |key| Edn::map([("key", Edn::from(key))]);
        let shown = |id, key: &str| ObservedJob {
            key: Some(key.to_owned()),
            ..job(id, "ready", 7)
        };
        let list = |jobs: &[ObservedJob]| {
            let (start, client) = (HistoryBuilder::default(), Actor::Client(7));
            let asked = start.event(client, Kind::Invoke, "submit", key("jepsen-1"));
            asked.read("jobs", "v1", jobs)
        };
        assert_eq!(of(list(&[shown(4, "asked/jepsen-1/0")])), Valid);
        assert_eq!(of(list(&[shown(4, "asked/jepsen-2/0")])), Invalid);
        assert_eq!(of(list(&[shown(4, "selfplay/7")])), Unknown, "not ours");
        let twice = list(&[shown(4, "jepsen-1"), shown(5, "jepsen-1")]);
        assert_eq!(of(twice), Invalid);
        let refused = HistoryBuilder::default().ended(Kind::Fail, "chain", key("jepsen-1"));
        let refused = refused.read("jobs", "v1", &[shown(4, "jepsen-1")]);
        assert_eq!(of(refused), Invalid);
        let again = |job| {
            let jobs = Edn::Vector(vec![Edn::Int(job)]);
            let value = Edn::map([("key", Edn::from("jepsen-1")), ("jobs", jobs)]);
            of(list(&[shown(4, "jepsen-1")]).ok("again", value))
        };
        assert_eq!(again(4), Valid);
        assert_eq!(again(5), Invalid);
    }
}
