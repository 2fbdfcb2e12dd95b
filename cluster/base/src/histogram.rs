//! A histogram of durations with fixed buckets, cheap enough for the write path.

use std::time::Duration;

/// The number of buckets. Their bounds are 100 µs, 250 µs, 500 µs, 1 ms and so on, up to 50,000 s.
const BUCKETS: usize = 27;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DurationHistogram {
    buckets: [u64; BUCKETS],
    /// The number of recorded durations, including those above the last bound.
    pub count: u64,
    pub sum: Duration,
}

impl DurationHistogram {
    pub fn record(&mut self, duration: Duration) {
        self.count += 1;
        self.sum = self.sum.saturating_add(duration);
        if let Some(bucket) = bounds().position(|bound| duration <= bound) {
            self.buckets[bucket] += 1;
        }
    }

    /// Returns each bound, in ascending order, with the number of durations up to and including it.
    pub fn cumulative(&self) -> impl Iterator<Item = (Duration, u64)> {
        bounds().zip(self.buckets).scan(0, |total, (bound, count)| {
            *total += count;
            Some((bound, *total))
        })
    }
}

fn bounds() -> impl Iterator<Item = Duration> {
    let decade = |power| [100, 250, 500].map(|micros| micros * 10_u64.pow(power));
    let micros = (0..).flat_map(decade).take(BUCKETS);
    micros.map(Duration::from_micros)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_are_inclusive_and_counts_cumulative() {
        let mut histogram = DurationHistogram::default();
        for micros in [100, 101, 1_000, u64::MAX] {
            histogram.record(Duration::from_micros(micros));
        }
        let counts: Vec<_> = histogram.cumulative().map(|(_, count)| count).collect();
        assert_eq!(counts[..5], [1, 2, 2, 3, 3]);
        let last = histogram.cumulative().last();
        assert_eq!(last, Some((Duration::from_secs(50_000), 3)));
        assert_eq!(histogram.count, 4);
    }
}
