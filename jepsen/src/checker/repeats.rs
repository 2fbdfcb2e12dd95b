//! Checks the deduplication of repeated orders.

use std::collections::BTreeMap;

use crate::edn::Edn;
use crate::history::History;
use crate::verdict::Finding;

pub fn get_the_same_reply(history: &History) -> Finding {
    const PROPERTY: &str = "same reply to a repeat";
    let mut repeated = 0;
    for event in history.acknowledged("repeat") {
        let replies = event.value.items_at("replies");
        if let [first, rest @ ..] = replies
            && let Some(other) = rest.iter().find(|reply| *reply != first)
        {
            let detail = format!("event {}: {first} and {other}", event.index);
            return Finding::invalid(PROPERTY, detail);
        }
        repeated += usize::from(replies.len() > 1);
    }
    match repeated {
        0 => Finding::unknown(PROPERTY, "no order was answered twice"),
        _ => Finding::valid(PROPERTY, format!("{repeated} orders answered alike")),
    }
}

/// Checks that a repeated order changed its setting only once.
pub fn take_effect_once(history: &History) -> Finding {
    const PROPERTY: &str = "each effect once";
    let mut orders: BTreeMap<String, i64> = BTreeMap::new();
    for (revision, (key, value)) in changes(history) {
        if !key.starts_with("once-") {
            continue;
        }
        if let Some(other) = orders.insert(value.clone(), revision) {
            let detail = format!("order {value} made revision {other} and revision {revision}");
            return Finding::invalid(PROPERTY, detail);
        }
    }
    match orders.len() {
        0 => Finding::unknown(PROPERTY, "no repeated order was seen to take effect"),
        count => Finding::valid(PROPERTY, format!("{count} orders took effect once")),
    }
}

/// Returns every setting change that any client saw, by revision.
pub fn changes(history: &History) -> BTreeMap<i64, (String, String)> {
    let mut all = BTreeMap::new();
    for event in history.acknowledged("changes") {
        for change in event.value.items_at("changes") {
            if let Some([Edn::Int(revision), Edn::Str(key), Edn::Str(value)]) = change.items() {
                all.insert(*revision, (key.clone(), value.clone()));
            }
        }
    }
    all
}
