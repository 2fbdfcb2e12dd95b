//! Checks that the voters' replicas agree.

use std::collections::{BTreeMap, BTreeSet};

use super::all_reads;
use crate::history::History;
use crate::observed::ObservedJob;
use crate::verdict::Finding;

/// Checks that all voters report a done job identically at all times, because done jobs are immutable.
pub fn agree_on_finished_jobs(history: &History) -> Finding {
    const PROPERTY: &str = "replicas agree";
    let mut known: BTreeMap<i64, (ObservedJob, BTreeSet<String>)> = BTreeMap::new();
    let all = all_reads(history);
    for (operation, queue) in all {
        let node = operation.invoke.value.text_at("node").unwrap_or_default();
        for job in queue.jobs.into_iter().filter(|job| job.state == "done") {
            let (first, nodes) = known
                .entry(job.id)
                .or_insert_with(|| (job.clone(), BTreeSet::new()));
            if *first != job {
                let detail = format!("{node} shows {job:?}, {nodes:?} showed {first:?}");
                return Finding::invalid(PROPERTY, detail);
            }
            nodes.insert(node.to_owned());
        }
    }
    let shared = known.values().filter(|(_, nodes)| nodes.len() > 1).count();
    if shared == 0 {
        return Finding::unknown(PROPERTY, "no finished job was seen on two voters");
    }
    let detail = format!("{shared} finished jobs are alike on two voters or more");
    Finding::valid(PROPERTY, detail)
}

/// Checks that linearizable reads on all voters return the same settings after writes have stopped.
pub fn agree_on_settings(history: &History) -> Finding {
    const PROPERTY: &str = "replicas agree on settings";
    let mut shown: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for event in history.acknowledged("final-settings") {
        let of = |field: &str| event.value.text_at(field);
        if let (Some(node), Some(settings)) = (of("node"), of("settings")) {
            shown.entry(settings).or_default().push(node);
        }
    }
    let nodes = shown.values().map(Vec::len).sum::<usize>();
    match shown.len() {
        1 if nodes > 1 => Finding::valid(PROPERTY, format!("{nodes} voters show the same")),
        0 | 1 => Finding::unknown(PROPERTY, "not read on two voters in the end"),
        count => {
            let groups: Vec<_> = shown.values().collect();
            Finding::invalid(PROPERTY, format!("{count} different lists: {groups:?}"))
        }
    }
}

/// Checks that voters stopped at the same entry have the same state hash, and that no state violates an invariant.
pub fn have_the_same_state(history: &History) -> Finding {
    const PROPERTY: &str = "replicas are equal";
    let mut states: BTreeMap<i64, BTreeMap<&str, Vec<&str>>> = BTreeMap::new();
    for state in history.results("final-state") {
        let of = |field: &str| state.text_at(field);
        let (Some(node), Some(hash)) = (of("node"), of("hash")) else {
            continue;
        };
        if let [first, ..] = state.items_at("violations") {
            return Finding::invalid(PROPERTY, format!("the state of {node}: {first}"));
        }
        let index = state.int_at("index").unwrap_or(0);
        let hashes = states.entry(index).or_default();
        hashes.entry(hash).or_default().push(node);
    }
    if let Some((index, hashes)) = states.iter().find(|(_, hashes)| hashes.len() > 1) {
        let groups: Vec<_> = hashes.values().collect();
        let detail = format!("{} states after entry {index}: {groups:?}", hashes.len());
        return Finding::invalid(PROPERTY, detail);
    }
    let alike = states.values().flat_map(BTreeMap::values).map(Vec::len);
    match alike.max().unwrap_or(0) {
        0 | 1 => Finding::unknown(PROPERTY, "no two voters stopped at the same entry"),
        count => Finding::valid(PROPERTY, format!("{count} voters, bit by bit")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::builder::HistoryBuilder;
    use crate::edn::Edn;

    use crate::verdict::Validity::{Invalid, Unknown, Valid};

    /// States must be equal at the same entry. States at different entries cannot be compared.
    #[test]
    fn states_that_differ_are_found() {
        let of = |index, hash| {
            let builder = HistoryBuilder::default().examined("v1", 70, "a");
            have_the_same_state(&builder.examined("v2", index, hash).0).validity
        };
        assert_eq!(of(70, "a"), Valid);
        assert_eq!(of(70, "b"), Invalid);
        assert_eq!(of(71, "b"), Unknown);
        let broken = Edn::map([
            ("node", Edn::from("v1")),
            ("hash", Edn::from("a")),
            ("violations", Edn::Vector(vec![Edn::from("two leases")])),
        ]);
        let builder = HistoryBuilder::default().ok("final-state", broken);
        assert_eq!(have_the_same_state(&builder.0).validity, Invalid);
    }
}
