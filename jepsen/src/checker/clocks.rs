//! Bounds cluster time in terms of the harness's clock.

use crate::history::{History, Kind};
use crate::nemesis::{Fault, HEAL, RATE_OFF_MAX};

/// The intervals in which a voter's clock may have run fast. Cluster time follows the leader's clock, so it may have
/// run fast too.
#[derive(Debug, Default)]
pub struct FastClocks(Vec<(i64, i64)>);

impl FastClocks {
    /// Extracts the intervals from a history. Each lasts from the fault's invocation to its heal event, because the
    /// voter is restarted before either step is recorded as complete.
    pub fn of(history: &History) -> Self {
        let name = |event: &crate::history::Event| match event.f.as_str() {
            HEAL => event.value.text_at("fault").map(str::to_owned),
            own => Some(own.to_owned()),
        };
        let is_rate = |name: &str| Fault::named(name).map(Fault::kind) == Some(Fault::ClockRate);
        let (mut began, mut all) = (None, Vec::new());
        for event in history.nemesis() {
            if !name(event).is_some_and(|name| is_rate(&name)) {
                continue;
            }
            match event.kind {
                Kind::Invoke => began = Some(event.time_ns),
                Kind::Info if event.f == HEAL => {
                    all.extend(began.take().map(|began| (began, event.time_ns)));
                }
                // The fault was skipped.
                Kind::Fail => began = None,
                _ => {}
            }
        }
        all.extend(began.map(|began| (began, i64::MAX)));
        Self(all)
    }

    /// Returns the most cluster time that can have passed between two instants, in nanoseconds. Cluster time never runs
    /// ahead of the leader's clock, which may be fast.
    pub fn passed_max(&self, from: i64, to: i64) -> i64 {
        let shared = |(began, ended): &(i64, i64)| (to.min(*ended) - from.max(*began)).max(0);
        let fast: i64 = self.0.iter().map(shared).sum();
        to - from + fast / 1_000 * i64::from(RATE_OFF_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::builder::HistoryBuilder;

    #[test]
    fn only_a_fast_clock_makes_time_pass_faster() {
        let rate = Fault::ClockRate;
        let builder = HistoryBuilder::default().nemesis(Kind::Invoke, rate);
        let clocks = FastClocks::of(&builder.seconds(10).fault(rate).0);
        let second = 1_000_000_000;
        assert_eq!(clocks.passed_max(0, 10 * second), 13 * second);
        assert_eq!(clocks.passed_max(20 * second, 30 * second), 10 * second);
        let none = FastClocks::of(&HistoryBuilder::default().fault(Fault::Pause).0);
        assert_eq!(none.passed_max(0, second), second);
    }
}
