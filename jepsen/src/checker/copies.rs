//! Checks that a file with two copies survives.

use std::collections::BTreeMap;

use crate::history::{Actor, History, Kind};
use crate::nemesis::Fault;
use crate::verdict::Finding;

/// Checks that a protected file which two voters had is never on none, unless two voters have lost a disk since.
pub fn two_copies_survive(history: &History) -> Finding {
    const PROPERTY: &str = "files survive";
    let loses_a_disk = |name: &str| Fault::named(name).is_some_and(Fault::replaces);
    // The disks that had been lost when the count began in which each file last had two copies.
    let mut doubled = BTreeMap::new();
    let (mut disks_lost, mut disks_gone, mut before_count) = (0, 0, 0);
    for event in &history.events {
        match (event.actor, event.kind) {
            (Actor::Nemesis, Kind::Invoke) if loses_a_disk(&event.f) => disks_lost += 1,
            // The fault was skipped.
            (Actor::Nemesis, Kind::Fail) if loses_a_disk(&event.f) => disks_lost -= 1,
            // Until the fault is installed, a count may still find the disk's files.
            (Actor::Nemesis, Kind::Info) if loses_a_disk(&event.f) => disks_gone = disks_lost,
            (_, Kind::Invoke) if event.f == "copies" => before_count = disks_gone,
            (_, Kind::Ok) if event.f == "copies" => {
                for copies in event.value.items().unwrap_or_default() {
                    let file = copies.text_at("file").unwrap_or_default();
                    match (copies.int_at("voters"), doubled.get(file)) {
                        (Some(2..), _) => doubled.extend([(file, before_count)]),
                        (Some(0), Some(then)) if disks_lost - then < 2 => {
                            let detail = format!(
                                "file {file} had two copies, and no voter has it at {}",
                                event.index
                            );
                            return Finding::invalid(PROPERTY, detail);
                        }
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }
    match doubled.len() {
        0 => Finding::unknown(PROPERTY, "no file got two copies"),
        files => Finding::valid(PROPERTY, format!("{files} files with two copies")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::builder::HistoryBuilder;
    use crate::edn::Edn;

    use crate::verdict::Validity::{Invalid, Unknown, Valid};

    fn seen(voters: i64) -> Edn {
        Edn::from_iter([Edn::map([("file", "ab".into()), ("voters", voters.into())])])
    }

    #[test]
    fn only_two_lost_disks_excuse_a_lost_file() {
        let verdict = |first, faults: &[Fault]| {
            let mut history = HistoryBuilder::default().ok("copies", seen(first));
            for fault in faults {
                history = history.nemesis(Kind::Invoke, *fault);
            }
            two_copies_survive(&history.ok("copies", seen(0)).0).validity
        };
        assert_eq!(verdict(1, &[]), Unknown);
        assert_eq!(verdict(2, &[Fault::Wipe, Fault::WipeWorker]), Invalid);
        assert_eq!(verdict(2, &[Fault::Wipe, Fault::WipeLeader]), Valid);
    }

    #[test]
    fn a_count_may_include_the_disk_that_is_being_wiped() {
        let verdict = |is_wiped: bool| {
            let mut history = HistoryBuilder::default().nemesis(Kind::Invoke, Fault::Wipe);
            if is_wiped {
                history = history.nemesis(Kind::Info, Fault::Wipe);
            }
            let history = history
                .ok("copies", seen(2))
                .nemesis(Kind::Invoke, Fault::Wipe)
                .ok("copies", seen(0));
            two_copies_survive(&history.0).validity
        };
        assert_eq!([false, true].map(verdict), [Valid, Invalid]);
    }
}
