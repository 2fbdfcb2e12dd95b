//! Checks leader availability and term growth.

use super::outages;
use crate::history::{Event, History};
use crate::nemesis::Fault;
use crate::verdict::Finding;

/// The precision of measured gaps: probes query one voter at a time, and a query to a dead voter may time out.
const RESOLUTION: &str = "0.1 to 3 s resolution";

/// Reports the longest gap between two responses with a quorum-confirmed leader, and the number of gaps over a second.
/// Only write outages have a limit; see [`super::outages`].
pub fn leaderless_gaps(history: &History) -> Finding {
    const PROPERTY: &str = "leader availability";
    let confirmed = history.named("leader").filter_map(|operation| {
        let value = operation.ok_value()?;
        let leads = value.is_true("confirmed") && value.text_at("leader").is_some();
        leads.then_some(operation.outcome?.time_ns)
    });
    let mut times: Vec<i64> = confirmed.collect();
    times.sort_unstable();
    let mut gaps: Vec<i64> = times.windows(2).map(|pair| pair[1] - pair[0]).collect();
    gaps.sort_unstable();
    let Some(longest) = gaps.last().copied() else {
        return Finding::unknown(PROPERTY, "no two answers with a confirmed leader");
    };
    let over_second = gaps.iter().filter(|gap| **gap > 1_000_000_000).count();
    let faults = history.nemesis().filter(|event| event.f == "heal").count();
    let detail = format!(
        "longest gap {:.1} s, {over_second} over 1 s, with {faults} faults ({RESOLUTION})",
        longest as f64 / 1e9
    );
    Finding::valid(PROPERTY, detail)
}

/// The maximum term increase per partition. An election adds one term, whereas an isolated voter without pre-vote adds
/// about three per second.
const TERMS_MAX: i64 = 10;

/// Checks pre-vote: a partitioned voter must not keep raising its term and then depose the leader when it returns.
pub fn terms_are_not_wasted(history: &History) -> Finding {
    const PROPERTY: &str = "terms are not wasted";
    let term = |event: &Event| Some((event.time_ns, event.value.int_at("term")?));
    let answers = history.acknowledged("leader");
    let confirmed = answers.filter(|event| event.value.is_true("confirmed"));
    let terms: Vec<_> = confirmed.filter_map(term).collect();
    let (all, name) = (outages(history), Fault::Halves.to_string());
    let mut worst = None;
    for (at, halves) in all.iter().enumerate().filter(|(_, one)| one.fault == name) {
        let until = all.get(at + 1).map_or(i64::MAX, |next| next.began_ns);
        let before = terms.iter().rfind(|(time, _)| *time < halves.began_ns);
        let after = terms
            .iter()
            .filter(|(time, _)| (halves.healed_ns..until).contains(time))
            .map(|(_, term)| *term)
            .max();
        if let (Some((_, before)), Some(after)) = (before, after) {
            worst = worst.max(Some(after - before));
        }
    }
    match worst {
        None => Finding::unknown(PROPERTY, "no halves with a leader before and after"),
        Some(terms) if terms > TERMS_MAX => {
            Finding::invalid(PROPERTY, format!("{terms} terms in one partition"))
        }
        Some(terms) => Finding::valid(PROPERTY, format!("{terms} in one partition at most")),
    }
}
