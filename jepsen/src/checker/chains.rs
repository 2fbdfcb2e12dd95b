//! Checks job dependencies.

use std::collections::BTreeMap;

use super::all_reads;
use crate::edn::Edn;
use crate::history::History;
use crate::observed::ObservedJob;
use crate::verdict::Finding;

/// Checks that any job list, even a stale one, that shows a child as no longer waiting shows its parent as done.
pub fn parents_come_first(history: &History) -> Finding {
    const PROPERTY: &str = "parents before children";
    let pair = |value: &Edn| match value.items_at("jobs") {
        [Edn::Int(parent), Edn::Int(child)] => Some((*child, *parent)),
        _ => None,
    };
    let parents: BTreeMap<i64, i64> = history.results("chain").filter_map(pair).collect();
    let all = all_reads(history);
    let mut seen = 0;
    for (operation, queue) in &all {
        let jobs: BTreeMap<i64, &ObservedJob> =
            queue.jobs.iter().map(|job| (job.id, job)).collect();
        for (child, parent) in &parents {
            let (Some(child), Some(parent)) = (jobs.get(child), jobs.get(parent)) else {
                continue;
            };
            let waits = ["waiting", "cancelled", "dead"].contains(&child.state.as_str());
            if !waits && parent.state != "done" {
                let detail = format!(
                    "event {} shows j{} {} while j{}, which it waits for, is {}",
                    operation.invoke.index, child.id, child.state, parent.id, parent.state
                );
                return Finding::invalid(PROPERTY, detail);
            }
            seen += usize::from(!waits);
        }
    }
    match seen {
        0 => Finding::unknown(PROPERTY, "no child was seen after it stopped waiting"),
        seen => Finding::valid(
            PROPERTY,
            format!("{seen} observations of {} pairs", parents.len()),
        ),
    }
}
