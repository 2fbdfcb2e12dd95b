//! Checks delayed jobs.

use std::collections::{BTreeMap, BTreeSet};

use super::all_reads;
use crate::edn::Edn;
use crate::history::History;
use crate::observed::ObservedPosition;
use crate::verdict::Finding;

/// Checks that no job is granted before its `not-before` cluster time. Uses both the job's own grant time and the time
/// in the first linearizable read after the grant was seen.
pub fn nothing_begins_early(history: &History) -> Finding {
    const PROPERTY: &str = "nothing begins early";
    let delay = |value: &Edn| {
        let job = value.get("jobs")?.items()?.last()?.int()?;
        Some((job, value.int_at("not-before")?))
    };
    let times: BTreeMap<i64, i64> = history.results("delay").filter_map(delay).collect();
    // Cluster time is monotonic, so the first read after an event gives an upper bound for the event's time.
    let looks = history.named("look").filter_map(|look| {
        let position = ObservedPosition::from_edn(look.ok_value()?)?;
        position
            .linearizable
            .then_some((look.invoke.index, position.now))
    });
    let looks: BTreeMap<usize, i64> = looks.collect();
    let all = all_reads(history);
    let (mut waited, mut begun) = (BTreeSet::new(), BTreeSet::new());
    for (operation, queue) in &all {
        let returned = operation.outcome.map_or(usize::MAX, |event| event.index);
        let after = looks.range(returned..).next().map(|(_, now)| *now);
        for job in &queue.jobs {
            let Some(time) = times.get(&job.id) else {
                continue;
            };
            if job.token.is_none() {
                waited.insert(job.id);
                continue;
            }
            begun.insert(job.id);
            let early = job.since.into_iter().chain(after).find(|now| now < time);
            if let Some(now) = early {
                let detail = format!(
                    "event {returned}: j{} was granted at {now} ms of cluster time at the latest, and was to wait until {time}",
                    job.id
                );
                return Finding::invalid(PROPERTY, detail);
            }
        }
    }
    match waited.intersection(&begun).count() {
        0 => Finding::unknown(PROPERTY, "no job was seen to wait and to begin"),
        count => Finding::valid(PROPERTY, format!("{count} jobs waited, and began")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::builder::{HistoryBuilder, job};
    use crate::observed::ObservedJob;

    use crate::verdict::Validity::{Invalid, Unknown, Valid};

    /// Either the cluster time or the job's own record can reveal an early grant.
    #[test]
    fn a_job_that_begins_early_is_found() {
        let waits = ObservedJob {
            token: None,
            ..job(1, "delayed", 0)
        };
        let entered = || {
            let jobs = Edn::Vector(vec![Edn::Int(1)]);
            let delay = Edn::map([("jobs", jobs), ("not-before", Edn::Int(500))]);
            let builder = HistoryBuilder::default().ok("delay", delay);
            builder.read("jobs", "v1", std::slice::from_ref(&waits))
        };
        let seen = |job: ObservedJob, now| {
            let builder = entered().read("jobs", "v1", &[job]).looked("0a", true, now);
            nothing_begins_early(&builder.0).validity
        };
        assert_eq!(seen(job(1, "leased", 7), 500), Valid);
        assert_eq!(seen(job(1, "leased", 7), 499), Invalid);
        let early = ObservedJob {
            since: Some(400),
            ..job(1, "leased", 7)
        };
        assert_eq!(seen(early, 900), Invalid);
        assert_eq!(nothing_begins_early(&entered().0).validity, Unknown);
    }
}
