//! Checks event streams.

use std::collections::BTreeMap;

use crate::history::History;
use crate::observed::ObservedChange;
use crate::verdict::Finding;

/// Checks that:
/// - entries arrive once and in log order, even when a watch resumes on another voter;
/// - all voters report the same events for an entry;
/// - setting revisions are consecutive, unless a gap or a record of the leader lies between them.
pub fn deliver_each_event_once(history: &History) -> Finding {
    const PROPERTY: &str = "watches tell everything";
    let mut digests: BTreeMap<i64, (String, usize)> = BTreeMap::new();
    let (mut lines, mut gaps, mut resumed) = (0, 0, 0);
    for operation in history.named("watch") {
        let Some(value) = operation.ok_value() else {
            continue;
        };
        let at = operation.outcome.map_or(0, |event| event.index);
        let number = |field: &str| value.int_at(field);
        let (mut last, mut revision) = (number("after"), number("revision"));
        let changes = value.items_at("lines");
        let changes: Vec<_> = changes
            .iter()
            .filter_map(ObservedChange::from_edn)
            .collect();
        let text = |field: &str| value.text_at(field);
        let elsewhere = text("from").is_some() && text("from") != text("node");
        resumed += usize::from(elsewhere && changes.first().is_some_and(Option::is_some));
        for change in changes {
            let Some(change) = change else {
                (gaps, revision) = (gaps + 1, None);
                continue;
            };
            let index = change.index;
            if let Some(last) = last.filter(|last| index <= *last) {
                let detail = format!("event {at}: entry {index} arrived after entry {last}");
                return Finding::invalid(PROPERTY, detail);
            }
            for next in &change.revisions {
                if let (Some(known), Some(next)) = (revision, *next)
                    && next != known + 1
                {
                    let detail = format!(
                        "event {at}: at entry {index} revision {next} arrived after revision {known}, and no gap between them"
                    );
                    return Finding::invalid(PROPERTY, detail);
                }
                revision = *next;
            }
            let (digest, by) = digests.entry(index).or_insert((change.digest.clone(), at));
            if *digest != change.digest {
                let detail = format!("events {by} and {at} disagree about entry {index}");
                return Finding::invalid(PROPERTY, detail);
            }
            (last, lines) = (Some(index), lines + 1);
        }
    }
    let detail = format!(
        "{lines} lines about {} entries, {gaps} gaps; resumed on another voter {resumed} times",
        digests.len()
    );
    Finding::held(PROPERTY, resumed, detail)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::builder::HistoryBuilder;
    use crate::edn::Edn;
    use crate::verdict::Validity;
    use crate::verdict::Validity::{Invalid, Unknown, Valid};

    fn line(index: i64, revisions: &[i64]) -> Option<ObservedChange> {
        Some(ObservedChange {
            index,
            digest: format!("{revisions:?}"),
            revisions: revisions.iter().copied().map(Some).collect(),
            steps: Vec::new(),
        })
    }

    /// Appends a watch on `node` that resumes after the entry and revision `after`, received from another voter.
    fn append_watch(
        history: HistoryBuilder,
        node: &str,
        after: Option<(i64, i64)>,
        changes: &[Option<ObservedChange>],
    ) -> HistoryBuilder {
        let lines = changes.iter().map(Option::as_ref);
        let lines = lines.map(ObservedChange::to_edn).collect();
        let value = Edn::map([
            ("node", Edn::from(node)),
            ("from", after.map(|_| "another").into()),
            ("after", after.map(|(index, _)| index).into()),
            ("revision", after.map(|(_, revision)| revision).into()),
            ("lines", Edn::Vector(lines)),
        ]);
        history.ok("watch", value)
    }

    /// Returns a history with one watch up to entry 12 and revision 3, resumed on another voter with `second`.
    fn watched(second: &[Option<ObservedChange>]) -> HistoryBuilder {
        let first = [line(10, &[1, 2]), line(12, &[3])];
        let history = append_watch(HistoryBuilder::default(), "v1", None, &first);
        append_watch(history, "v2", Some((12, 3)), second)
    }

    fn of(second: &[Option<ObservedChange>]) -> Validity {
        deliver_each_event_once(&watched(second).0).validity
    }

    /// Events may be missing only where the stream reports a gap.
    #[test]
    fn missing_or_duplicate_event_is_found() {
        assert_eq!(of(&[line(13, &[]), line(15, &[4, 5])]), Valid);
        assert_eq!(of(&[line(15, &[5])]), Invalid, "lost");
        assert_eq!(of(&[line(12, &[3])]), Invalid, "twice");
        assert_eq!(of(&[line(14, &[4]), line(13, &[])]), Invalid);
        assert_eq!(of(&[line(13, &[4]), None, line(19, &[9])]), Valid);
        let late = [None, line(19, &[9]), line(20, &[11])];
        assert_eq!(of(&late), Invalid, "lost behind a gap");
    }

    /// A record takes a revision of the settings at level 8, and none at level 9.
    #[test]
    fn a_record_of_the_leader_is_not_a_hole() {
        let after_record = |revisions: &[i64]| {
            let mut record = line(13, &[]).unwrap();
            record.revisions.push(None);
            of(&[Some(record), line(14, revisions)])
        };
        assert_eq!(after_record(&[5, 6]), Valid, "level 8");
        assert_eq!(after_record(&[4, 5]), Valid, "level 9");
        assert_eq!(after_record(&[5, 7]), Invalid, "lost behind a record");
    }

    #[test]
    fn voters_that_disagree_are_found() {
        let observed = |revisions| {
            let history = watched(&[line(13, &[4])]);
            let history = append_watch(history, "v3", None, &[line(13, revisions)]);
            deliver_each_event_once(&history.0).validity
        };
        assert_eq!(observed(&[4]), Valid);
        assert_eq!(observed(&[5]), Invalid);
    }

    /// The verdict is unknown unless a watch was resumed on another voter.
    #[test]
    fn a_watch_at_one_voter_is_not_enough() {
        assert_eq!(of(&[]), Unknown);
        assert_eq!(of(&[None]), Unknown);
    }
}
