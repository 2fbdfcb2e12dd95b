//! Reconstructs the log from the events of all watches.

use std::collections::BTreeMap;

use crate::history::History;
use crate::observed::{ObservedChange, ObservedEffect};

#[derive(Debug, Default)]
pub struct WatchedLog {
    steps: BTreeMap<i64, Vec<ObservedEffect>>,
    /// The last entry before the first gap.
    complete_until: i64,
}

impl WatchedLog {
    pub fn of(history: &History) -> Self {
        let (mut steps, mut covered) = (BTreeMap::new(), Vec::new());
        for value in history.results("watch") {
            let mut from = value.int_at("after");
            let mut last = from;
            let lines = value.items_at("lines");
            for line in lines.iter().filter_map(ObservedChange::from_edn) {
                let Some(change) = line else {
                    covered.extend(from.take().zip(last));
                    continue;
                };
                from.get_or_insert(change.index - 1);
                last = Some(change.index);
                steps.insert(change.index, change.steps);
            }
            covered.extend(from.zip(last));
        }
        covered.sort_unstable();
        let reach =
            |whole: i64, (from, to): (i64, i64)| if from <= whole { whole.max(to) } else { whole };
        Self {
            steps,
            complete_until: covered.into_iter().fold(0, reach),
        }
    }

    /// Returns the events before the first gap, in log order, each with its entry index.
    pub fn steps(&self) -> impl Iterator<Item = (i64, &ObservedEffect)> {
        let whole = self.steps.range(..=self.complete_until);
        whole.flat_map(|(index, steps)| steps.iter().map(|step| (*index, step)))
    }

    pub fn extent(&self) -> String {
        let last = self.steps.keys().next_back().copied().unwrap_or(0);
        if last > self.complete_until {
            format!(
                "up to entry {} of {last}, where some are missing",
                self.complete_until
            )
        } else {
            format!("up to entry {last}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::builder::HistoryBuilder;

    fn observed(builder: &HistoryBuilder) -> Vec<i64> {
        let log = WatchedLog::of(&builder.0);
        log.steps().map(|(index, _)| index).collect()
    }

    /// Adjacent or overlapping watches merge into one log, which ends at the first gap.
    #[test]
    fn watches_make_one_log() {
        let line = "job-done job=j1";
        let whole = || {
            HistoryBuilder::default()
                .watched(2, &[line])
                .watched(0, &[line; 2])
        };
        assert_eq!(observed(&whole()), [1, 2, 3]);
        assert_eq!(observed(&whole().watched(4, &[line])), [1, 2, 3], "a hole");
        assert_eq!(observed(&whole().watched(3, &["gap", line])), [1, 2, 3]);
        assert_eq!(observed(&whole().watched(1, &[line; 4])), [1, 2, 3, 4, 5]);
    }
}
