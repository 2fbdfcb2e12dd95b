//! Checks acknowledged Raft membership changes against the voter sets that voters report.

use std::collections::{BTreeMap, BTreeSet};

use crate::edn::Edn;
use crate::history::{History, Kind, Operation};
use crate::verdict::Finding;

const CHANGES: [&str; 3] = ["remove-voter", "add-voter", "replace-voter"];

struct Change<'a> {
    operation: Operation<'a>,
    targets: Vec<(&'a str, bool)>,
}

impl<'a> Change<'a> {
    fn of(operation: Operation<'a>) -> Option<Self> {
        if !CHANGES.contains(&operation.invoke.f.as_str()) {
            return None;
        }
        let target = |target: &'a Edn| match target.items()? {
            [node, Edn::Bool(votes)] => Some((node.text()?, *votes)),
            _ => None,
        };
        let targets = operation.invoke.value.get("wishes")?.items()?;
        Some(Self {
            operation,
            targets: targets.iter().filter_map(target).collect(),
        })
    }

    /// Returns the index of the membership entry in the acknowledgement, if any.
    fn done_at(&self) -> Option<i64> {
        self.operation.ok_value()?.int_at("index")
    }

    fn began(&self) -> usize {
        self.operation.invoke.index
    }

    /// Returns the last event index at which the change can have taken effect.
    fn ended(&self) -> usize {
        let known = |kind| matches!(kind, Kind::Ok | Kind::Fail);
        let outcome = self.operation.outcome.filter(|event| known(event.kind));
        outcome.map_or(usize::MAX, |event| event.index)
    }

    /// True if this change may have reversed the effect of `other` on `node` before event `until`.
    fn may_undo(&self, other: &Self, node: &str, votes: bool, until: usize) -> bool {
        self.operation.kind() != Kind::Fail
            && self.targets.contains(&(node, !votes))
            && self.began() < until
            && self.ended() > other.began()
    }
}

/// A committed, non-joint voter set reported by a voter.
struct Shown<'a> {
    index: i64,
    voters: Vec<&'a str>,
    at: usize,
    ended: usize,
}

impl<'a> Shown<'a> {
    fn of(operation: Operation<'a>) -> Option<Self> {
        let value = operation.ok_value()?;
        let voters = value.get("voters")?.items()?;
        let ended = operation.outcome?.index;
        Some(Self {
            index: value.int_at("index")?,
            voters: voters.iter().filter_map(Edn::text).collect(),
            at: operation.invoke.index,
            ended,
        })
    }
}

/// Checks that:
/// - all voters report the same voter set for the same entry;
/// - an acknowledged change is visible from its entry on, until another order reverses it;
/// - later acknowledgements never name an earlier entry;
/// - at most one voter is missing, because every order is conditional on the membership that its client saw.
pub fn follow_orders(history: &History) -> Finding {
    const PROPERTY: &str = "members follow orders";
    let operations = history.operations();
    let changes: Vec<_> = operations.iter().copied().filter_map(Change::of).collect();
    let shown: Vec<_> = history.named("members").filter_map(Shown::of).collect();
    let found = disagreement(&shown)
        .or_else(|| forgotten(&changes, &shown))
        .or_else(|| outdated(&changes));
    if let Some(detail) = found {
        return Finding::invalid(PROPERTY, detail);
    }
    let done = changes.iter().filter(|change| change.done_at().is_some());
    let groups: BTreeSet<_> = shown.iter().map(|shown| shown.index).collect();
    let reads = shown.len();
    match (done.count(), groups.len()) {
        (0, _) => Finding::unknown(PROPERTY, "no change was acknowledged"),
        (_, 0 | 1) => Finding::unknown(PROPERTY, "no change was seen"),
        (done, groups) => Finding::valid(
            PROPERTY,
            format!("{done} changes; {groups} memberships, {reads} reads"),
        ),
    }
}

/// Finds two different voter sets for one entry, or a set with more than one voter missing.
fn disagreement(shown: &[Shown<'_>]) -> Option<String> {
    let all = shown.iter().map(|shown| shown.voters.len()).max()?;
    let mut lists: BTreeMap<i64, &Shown<'_>> = BTreeMap::new();
    for one in shown {
        let first = lists.entry(one.index).or_insert(one);
        if first.voters != one.voters {
            return Some(format!(
                "events {} and {} show different voters of entry {}: {:?} and {:?}",
                first.ended, one.ended, one.index, first.voters, one.voters
            ));
        }
        if one.voters.len() + 1 < all {
            return Some(format!(
                "event {} shows {} of {all} voters, which no order requested",
                one.ended,
                one.voters.len()
            ));
        }
    }
    None
}

/// Finds an acknowledged change that is missing from a later voter set.
fn forgotten(changes: &[Change<'_>], shown: &[Shown<'_>]) -> Option<String> {
    for change in changes {
        let Some(done_at) = change.done_at() else {
            continue;
        };
        for (node, votes) in &change.targets {
            let later = shown.iter().filter(|shown| shown.index >= done_at);
            let mut wrong = later.filter(|shown| shown.voters.contains(node) != *votes);
            let excused = |shown: &&Shown<'_>| {
                let mut others = changes.iter();
                others.any(|other| other.may_undo(change, node, *votes, shown.ended))
            };
            if let Some(shown) = wrong.find(|shown| !excused(shown)) {
                return Some(format!(
                    "event {}: {} is done at entry {done_at}, and event {} (asked at {}) shows {:?} at entry {}",
                    change.began(),
                    change.operation.invoke.f,
                    shown.ended,
                    shown.at,
                    shown.voters,
                    shown.index
                ));
            }
        }
    }
    None
}

/// Finds an acknowledgement that names an older entry than an earlier acknowledgement did.
fn outdated(changes: &[Change<'_>]) -> Option<String> {
    let done = changes
        .iter()
        .filter_map(|change| Some((change, change.done_at()?)));
    let done: Vec<_> = done.collect();
    for (before, at) in &done {
        let later = done
            .iter()
            .filter(|(change, _)| change.began() > before.ended());
        if let Some((change, index)) = later.clone().find(|(_, index)| index < at) {
            return Some(format!(
                "event {}: {} was acknowledged with the members of entry {index}, after those of entry {at} were at event {}",
                change.began(),
                change.operation.invoke.f,
                before.ended()
            ));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::builder::HistoryBuilder;
    use crate::verdict::Validity;
    use crate::verdict::Validity::{Invalid, Unknown, Valid};

    const ALL: [&str; 5] = ["a", "b", "c", "d", "e"];

    impl HistoryBuilder {
        /// Appends an order that ends with `outcome` and names membership entry `index`.
        fn order(self, f: &str, targets: &[(&str, bool)], outcome: Kind, index: i64) -> Self {
            let target = |(node, votes): &(&str, bool)| {
                Edn::Vector(vec![Edn::from(*node), Edn::Bool(*votes)])
            };
            let targets = Edn::Vector(targets.iter().map(target).collect());
            let value = Edn::map([("wishes", targets), ("index", Edn::Int(index))]);
            self.ended(outcome, f, value)
        }

        fn remove(self, node: &str, index: i64) -> Self {
            self.order("remove-voter", &[(node, false)], Kind::Ok, index)
        }

        fn add(self, node: &str, index: i64) -> Self {
            self.order("add-voter", &[(node, true)], Kind::Ok, index)
        }

        /// Appends a read that lists all voters except `without`.
        fn shows(self, index: i64, without: &[&str]) -> Self {
            let voters = ALL.iter().filter(|id| !without.contains(id));
            let voters = Edn::Vector(voters.map(|id| Edn::from(*id)).collect());
            let value = Edn::map([("index", Edn::Int(index)), ("voters", voters)]);
            self.ok("members", value)
        }

        fn validity(&self) -> Validity {
            follow_orders(&self.0).validity
        }
    }

    fn valid_history() -> HistoryBuilder {
        let begun = HistoryBuilder::default()
            .shows(1, &[])
            .remove("a", 5)
            .shows(5, &["a"]);
        begun.add("a", 9).shows(9, &[]).shows(5, &["a"])
    }

    #[test]
    fn orders_that_are_followed_are_valid() {
        let replaced = valid_history().remove("b", 12).order(
            "replace-voter",
            &[("c", false), ("b", true)],
            Kind::Ok,
            15,
        );
        assert_eq!(replaced.shows(15, &["c"]).validity(), Valid);
        assert_eq!(HistoryBuilder::default().shows(1, &[]).validity(), Unknown);
    }

    #[test]
    fn an_order_that_was_acknowledged_and_not_carried_out_is_found() {
        for index in [12, 14] {
            let unchanged = valid_history().remove("b", 12).shows(index, &[]);
            assert_eq!(unchanged.validity(), Invalid);
        }
        // A refused order changes nothing. An order with an unknown outcome may take effect at any time.
        let contrary = |outcome| {
            let builder = valid_history().remove("b", 12);
            builder
                .order("add-voter", &[("b", true)], outcome, 12)
                .shows(14, &[])
        };
        assert_eq!(contrary(Kind::Fail).validity(), Invalid);
        assert_eq!(contrary(Kind::Info).validity(), Valid);
    }

    #[test]
    fn voters_that_show_different_members_are_found() {
        assert_eq!(valid_history().shows(9, &["a"]).validity(), Invalid);
    }

    /// A deposed leader acknowledges an order based on its stale membership.
    #[test]
    fn stale_acknowledgement_is_found() {
        let stale = valid_history().remove("b", 12).add("b", 9);
        assert_eq!(stale.validity(), Invalid);
    }

    /// Only one of two changes that are conditional on the same membership may succeed.
    #[test]
    fn two_missing_voters_are_found() {
        let builder = valid_history().remove("b", 12);
        let builder = builder.order("remove-voter", &[("c", false)], Kind::Info, 12);
        assert_eq!(builder.shows(14, &["b", "c"]).validity(), Invalid);
    }
}
