//! Checks job leases entry by entry. Uses watch events because periodic job lists miss short-lived states.

use std::collections::BTreeMap;

use super::reads;
use super::watched_log::WatchedLog;
use crate::history::History;
use crate::observed::{ObservedEffect, ObservedJob};
use crate::verdict::Finding;

#[derive(Debug, Default)]
struct Grants {
    /// The token and session of the current lease.
    held: Option<(String, String)>,
    /// The token and session of the most recent grant.
    last: Option<(String, String)>,
    lost: i64,
    failed: i64,
    /// True if the job is done, dead or cancelled.
    over: bool,
}

/// All grants seen by watches, by job name.
#[derive(Debug, Default)]
struct LeaseHistory {
    jobs: BTreeMap<String, Grants>,
    /// The node of each session.
    nodes: BTreeMap<String, String>,
    grants: usize,
    extent: String,
}

impl LeaseHistory {
    /// Replays the watched log. Fails at the first entry that grants a held job or ends a lease with the wrong token.
    fn of(history: &History) -> Result<Self, String> {
        let log = WatchedLog::of(history);
        let mut leases = Self {
            extent: log.extent(),
            ..Self::default()
        };
        for (index, step) in log.steps() {
            leases
                .take(step)
                .map_err(|why| format!("entry {index}: {why}"))?;
        }
        Ok(leases)
    }

    fn take(&mut self, step: &ObservedEffect) -> Result<(), String> {
        let text = |field: &str| step.text(field).unwrap_or_default().to_owned();
        let (job, token, session) = (text("job"), text("token"), text("session"));
        if step.what == "session-opened" {
            self.nodes.insert(session, text("node"));
            return Ok(());
        }
        if !step.what.starts_with("job-") {
            return Ok(());
        }
        let grants = self.jobs.entry(job.clone()).or_default();
        let held = grants.held.as_ref().map(|(token, _)| token.as_str());
        match step.what.as_str() {
            "job-granted" => {
                if let Some(other) = held {
                    return Err(format!(
                        "{job} is granted under {token} and held under {other}"
                    ));
                }
                if grants.over {
                    return Err(format!("{job} is granted under {token} after it finished"));
                }
                grants.held = Some((token, session));
                grants.last.clone_from(&grants.held);
                self.grants += 1;
            }
            "job-lost" | "job-failed" | "job-gave-way" | "job-returned" => {
                if held != Some(token.as_str()) {
                    return Err(format!(
                        "lease {token} of {job} ends, but the job is held under {held:?}"
                    ));
                }
                grants.held = None;
                grants.lost += i64::from(step.what == "job-lost");
                grants.failed += i64::from(step.what == "job-failed");
            }
            "job-done" => {
                if held.is_none() {
                    return Err(format!("{job} completed without a lease"));
                }
                (grants.held, grants.over) = (None, true);
            }
            "job-dead" | "job-cancelled" => (grants.held, grants.over) = (None, true),
            _ => {}
        }
        Ok(())
    }
}

/// Checks that a leased or finished job is never granted, and that only the current token ends a lease.
pub fn are_exclusive(history: &History) -> Finding {
    const PROPERTY: &str = "one lease per job";
    match LeaseHistory::of(history) {
        Err(why) => Finding::invalid(PROPERTY, why),
        Ok(leases) if leases.grants == 0 => Finding::unknown(PROPERTY, "no grant was observed"),
        Ok(leases) => {
            let detail = format!("{} grants, {}", leases.grants, leases.extent);
            Finding::valid(PROPERTY, detail)
        }
    }
}

/// Checks that each done job matches its watch events in losses, failures and last token, and that the last lease
/// holder produced its output.
pub fn attempts_add_up(history: &History) -> Finding {
    const PROPERTY: &str = "attempts add up";
    let Ok(leases) = LeaseHistory::of(history) else {
        return Finding::unknown(PROPERTY, "the grants are inconsistent");
    };
    let finals = reads(history, "final-jobs");
    let shown = finals.iter().flat_map(|(_, queue)| &queue.jobs);
    let mut done: BTreeMap<i64, (&ObservedJob, &Grants)> = BTreeMap::new();
    for job in shown.filter(|job| job.state == "done") {
        let grants = leases.jobs.get(&format!("j{}", job.id));
        if let Some(grants) = grants.filter(|grants| grants.over) {
            done.insert(job.id, (job, grants));
        }
    }
    let (mut lost, mut failed) = (0, 0);
    for (job, grants) in done.values() {
        if let Err(why) = adds_up(job, grants, &leases) {
            return Finding::invalid(PROPERTY, format!("j{}: {why}", job.id));
        }
        (lost, failed) = (lost + grants.lost, failed + grants.failed);
    }
    match done.len() {
        0 => Finding::unknown(PROPERTY, "no done job has a complete event history"),
        count => {
            let detail = format!("{count} jobs, {lost} grants lost, {failed} failed");
            Finding::valid(PROPERTY, detail)
        }
    }
}

fn adds_up(job: &ObservedJob, grants: &Grants, leases: &LeaseHistory) -> Result<(), String> {
    if (job.losses, job.failures) != (grants.lost, grants.failed) {
        return Err(format!(
            "it counts {} losses and {} failures, but the events show {} and {}",
            job.losses, job.failures, grants.lost, grants.failed
        ));
    }
    let Some((token, session)) = &grants.last else {
        return Err("it is done and was never granted".to_owned());
    };
    let shown = job.token.map(|token| format!("t{token}"));
    if shown.as_ref() != Some(token) {
        return Err(format!(
            "its last token is {shown:?}, and {token} was granted last"
        ));
    }
    match (job.holder(), leases.nodes.get(session)) {
        (Some(maker), Some(node)) if maker != *node => Err(format!(
            "{maker} produced the output, but {node} held the job under {token}"
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::builder::{HistoryBuilder, job};

    use crate::verdict::Validity::{Invalid, Unknown, Valid};

    const OPENED: &str = "session-opened session=s1 node=0a";
    const GRANTED: &str = "job-granted job=j1 token=t5 session=s1";
    const LOST: &str = "job-lost job=j1 token=t5";
    const AGAIN: &str = "job-granted job=j1 token=t9 session=s1";
    const DONE: &str = "job-done job=j1";

    /// Covers overlapping leases, ending a lease that is not held, and granting a finished job.
    #[test]
    fn a_job_with_two_holders_is_found() {
        let of = |observed: &[&str]| {
            are_exclusive(&HistoryBuilder::default().watched(0, observed).0).validity
        };
        assert_eq!(of(&[GRANTED, LOST, AGAIN, DONE]), Valid);
        assert_eq!(of(&[GRANTED, AGAIN, DONE]), Invalid);
        assert_eq!(of(&[GRANTED, LOST, LOST]), Invalid);
        assert_eq!(of(&[GRANTED, LOST, AGAIN, LOST]), Invalid);
        assert_eq!(of(&[GRANTED, LOST, DONE]), Invalid);
        assert_eq!(of(&[GRANTED, DONE, AGAIN]), Invalid);
        assert_eq!(of(&[OPENED]), Unknown);
        assert_eq!(of(&[GRANTED, "gap", AGAIN]), Valid, "its end is missing");
    }

    /// Covers an uncounted loss, a wrong last token, and output from a node that had lost the job.
    #[test]
    fn attempts_that_do_not_add_up_are_found() {
        let whole = ObservedJob {
            losses: 1,
            made: r#"[{"segment":{"games":8,"holder":"0a"}}]"#.to_owned(),
            ..job(1, "done", 9)
        };
        let of = |job: &ObservedJob| {
            let builder =
                HistoryBuilder::default().watched(0, &[OPENED, GRANTED, LOST, AGAIN, DONE]);
            let builder = builder.read("final-jobs", "v1", std::slice::from_ref(job));
            attempts_add_up(&builder.0).validity
        };
        assert_eq!(of(&whole), Valid);
        let changes: [fn(&mut ObservedJob); 3] = [
            |job| job.losses = 0,
            |job| job.token = Some(5),
            |job| job.made = job.made.replace("0a", "0b"),
        ];
        for change in changes {
            let mut job = whole.clone();
            change(&mut job);
            assert_eq!(of(&job), Invalid, "{job:?}");
        }
        assert_eq!(of(&job(2, "done", 9)), Unknown);
    }
}
