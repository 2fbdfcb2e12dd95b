//! Maps cluster time to wall-clock time, for display only.
//!
//! Cluster time stops while there is no leader. Leaders also stamp entries with their wall-clock time, and the state
//! stores a mark whenever the offset between the two changes.

use riftmesh_base::Millis;
use serde::{Deserialize, Serialize};

use crate::bounds::DATE_MARKS_MAX;
use crate::state::State;

/// The change of the offset, in milliseconds, above which a new mark is stored.
const DRIFT_MAX: u64 = 1_000;
/// A first mark within this cluster time also dates the entries before it, which founded the cluster. A later first
/// mark does not, because an upgraded cluster may have been stopped for days just before it.
const FOUNDING_MAX: Millis = Millis(5_000);

/// Sorted by cluster time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Dates(Vec<DateMark>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct DateMark {
    /// Cluster time.
    at: Millis,
    /// Milliseconds since the Unix epoch.
    date: Millis,
}

impl DateMark {
    /// Returns the date of a cluster time at or after this mark.
    fn date_of(&self, at: Millis) -> Millis {
        self.date + at.since(self.at)
    }

    /// Returns the difference between this mark's date and the date that `before` predicts.
    fn drift_from(&self, before: &Self) -> u64 {
        before.date_of(self.at).0.abs_diff(self.date.0)
    }
}

impl Dates {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_ordered(&self) -> bool {
        self.0.is_sorted_by(|a, b| a.at < b.at)
    }

    fn note(&mut self, at: Millis, date: Millis) {
        let mark = DateMark { at, date };
        let Some(last) = self.0.last_mut() else {
            self.0.push(mark);
            return;
        };
        if mark.drift_from(last) <= DRIFT_MAX {
            return;
        }
        if last.at == at {
            *last = mark;
            return;
        }
        self.0.push(mark);
        if self.0.len() > DATE_MARKS_MAX {
            self.drop_smallest_drift();
        }
    }

    /// Drops the mark with the smallest drift from its predecessor. The first and last marks stay.
    fn drop_smallest_drift(&mut self) {
        let inner = self.0.windows(2).take(self.0.len() - 2).enumerate();
        let least = inner.min_by_key(|(_, pair)| pair[1].drift_from(&pair[0]));
        if let Some((before, _)) = least {
            self.0.remove(before + 1);
        }
    }

    fn of(&self, at: Millis) -> Option<Millis> {
        let behind = self.0.partition_point(|mark| mark.at <= at);
        if let Some(mark) = behind.checked_sub(1).and_then(|last| self.0.get(last)) {
            return Some(mark.date_of(at));
        }
        let first = self.0.first()?;
        let before = first.at.since(at);
        (first.at <= FOUNDING_MAX).then(|| first.date.since(before))
    }
}

impl State {
    pub(crate) fn record_date(&mut self, date: Option<Millis>) {
        if let Some(date) = date.filter(|_| self.has_level_8()) {
            self.dates.note(self.head.now, date);
        }
    }

    /// Converts a cluster time to milliseconds since the Unix epoch, accurate to about a second. Returns `None` for
    /// times before entries had dates, which start at level 8.
    pub fn date_of(&self, at: Millis) -> Option<Millis> {
        self.dates.of(at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_stay_correct_when_cluster_time_pauses() {
        let mut dates = Dates::default();
        let (start, hour) = (1_800_000_000_000, 3_600_000);
        for (at, date) in [
            (5_000, start),
            (9_000, start + 4_000),
            (9_500, start + hour),
        ] {
            dates.note(Millis(at), Millis(date));
        }
        assert_eq!(dates.len(), 2, "{dates:?}");
        let actual = [0, 5_000, 8_000, 9_400, 9_500, 20_000].map(|at| dates.of(Millis(at)));
        let expected = [
            start - 5_000,
            start,
            start + 3_000,
            start + 4_400,
            start + hour,
            start + hour + 10_500,
        ];
        assert_eq!(actual, expected.map(|date| Some(Millis(date))));
        let late = Dates(vec![DateMark {
            at: Millis(100_000),
            date: Millis(start),
        }]);
        assert_eq!(late.of(Millis(99_000)), None);
    }

    #[test]
    fn marks_are_bounded() {
        let mut dates = Dates::default();
        let date = |at: u64| 1_800_000_000_000 + at * 3 + at % 7_000;
        for at in 0..5_000 {
            dates.note(Millis(at * 10_000), Millis(date(at * 10_000)));
            assert!(dates.len() <= DATE_MARKS_MAX && dates.is_ordered());
        }
        let last = 49_990_000;
        let actual = dates.of(Millis(last)).unwrap();
        assert!(actual.0.abs_diff(date(last)) <= DRIFT_MAX, "{actual}");
    }
}
