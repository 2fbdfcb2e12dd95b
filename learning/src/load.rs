//! Measures how busy the networks keep a device.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::infer::{Inference, NetEvaluation, PositionInput};

/// Counters of a device's work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DeviceLoad {
    /// The number of batches computed.
    pub batches: u64,
    /// The number of requests in all batches.
    pub requests: u64,
    /// The number of positions in all batches, excluding padding.
    pub positions: u64,
    /// The number of positions in all batches, including padding.
    pub padded_positions: u64,
    /// Time spent computing.
    pub busy: Duration,
    /// The total time that requests waited for the device.
    pub waited: Duration,
}

/// Throughput and utilisation statistics of an evaluator.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub struct EvaluatorStats {
    /// The number of positions evaluated.
    pub evaluations: u64,
    /// The number of positions evaluated per second.
    pub evaluations_per_second: f64,
    /// The mean batch size.
    pub batch: f64,
    /// The fraction of computed positions that were not padding, from 0 to 1.
    pub batch_fill: f64,
    /// Mean time that a request waited for the device, in milliseconds.
    pub queue_wait_ms: f64,
    /// The fraction of time that the device was busy, from 0 to 1.
    pub busy: f64,
}

impl DeviceLoad {
    /// Computes rates and averages over a period of `time`. They are zero if there was no load.
    pub fn figures(&self, time: Duration) -> EvaluatorStats {
        let per = |amount: f64, whole: f64| if whole > 0.0 { amount / whole } else { 0.0 };
        let (positions, seconds) = (self.positions as f64, time.as_secs_f64());
        EvaluatorStats {
            evaluations: self.positions,
            evaluations_per_second: per(positions, seconds),
            batch: per(positions, self.batches as f64),
            batch_fill: per(positions, self.padded_positions as f64),
            queue_wait_ms: 1e3 * per(self.waited.as_secs_f64(), self.requests as f64),
            busy: per(self.busy.as_secs_f64(), seconds),
        }
    }
}

impl EvaluatorStats {
    /// Combines the statistics of evaluators that ran concurrently on separate devices. Returns `None` if `all` is
    /// empty.
    pub fn together(all: &[Self]) -> Option<Self> {
        let sum = |figure: fn(&Self) -> f64| all.iter().map(figure).sum::<f64>();
        let mean = |figure| sum(figure) / all.len() as f64;
        (!all.is_empty()).then(|| Self {
            evaluations: all.iter().map(|one| one.evaluations).sum(),
            evaluations_per_second: sum(|one| one.evaluations_per_second),
            batch: mean(|one| one.batch),
            batch_fill: mean(|one| one.batch_fill),
            queue_wait_ms: mean(|one| one.queue_wait_ms),
            busy: mean(|one| one.busy),
        })
    }
}

impl fmt::Display for EvaluatorStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:.0} evaluations/s in batches of {:.1} ({:.0} % filled), waits of {:.2} ms, device busy {:.0} %",
            self.evaluations_per_second,
            self.batch,
            100.0 * self.batch_fill,
            self.queue_wait_ms,
            100.0 * self.busy
        )
    }
}

/// Records device load. Clones share the same counters.
#[derive(Debug, Clone, Default)]
pub struct LoadMeter(Arc<Mutex<DeviceLoad>>);

impl LoadMeter {
    /// Returns the totals so far.
    pub fn load(&self) -> DeviceLoad {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Wraps `net` so that this meter records its load.
    pub fn on(&self, net: Box<dyn Inference>) -> Box<dyn Inference> {
        let meter = self.clone();
        Box::new(MeteredNet { net, meter })
    }

    /// Runs `net` on `batch` and records the load. `made` holds the submission time of each request in the batch.
    pub(crate) fn infer(
        &self,
        net: &mut dyn Inference,
        batch: &[PositionInput<'_>],
        made: impl IntoIterator<Item = Instant>,
    ) -> Vec<NetEvaluation> {
        let begin = Instant::now();
        let results = net.infer(batch);
        let busy = begin.elapsed();
        let mut load = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        load.batches += 1;
        load.positions += batch.len() as u64;
        load.padded_positions += net.padded_len(batch.len()) as u64;
        load.busy += busy;
        for made in made {
            load.requests += 1;
            load.waited += begin.saturating_duration_since(made);
        }
        results
    }
}

/// A metered network owned by one thread, so requests never queue.
struct MeteredNet {
    net: Box<dyn Inference>,
    meter: LoadMeter,
}

impl Inference for MeteredNet {
    fn infer(&mut self, batch: &[PositionInput<'_>]) -> Vec<NetEvaluation> {
        let now = Instant::now();
        self.meter.infer(self.net.as_mut(), batch, [now])
    }

    fn padded_len(&self, positions: usize) -> usize {
        self.net.padded_len(positions)
    }

    fn warm_up(&mut self, positions: usize) {
        self.net.warm_up(positions);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statistics_are_computed_from_counters() {
        let load = DeviceLoad {
            batches: 4,
            requests: 8,
            positions: 100,
            padded_positions: 200,
            busy: Duration::from_secs(1),
            waited: Duration::from_secs(4),
        };
        let figures = EvaluatorStats {
            evaluations: 100,
            evaluations_per_second: 50.0,
            batch: 25.0,
            batch_fill: 0.5,
            queue_wait_ms: 500.0,
            busy: 0.5,
        };
        assert_eq!(load.figures(Duration::from_secs(2)), figures);
        let two = EvaluatorStats::together(&[figures; 2]).unwrap();
        assert_eq!((two.evaluations_per_second, two.busy), (100.0, 0.5));
        assert_eq!(EvaluatorStats::together(&[]), None);
        let said = "50 evaluations/s in batches of 25.0 (50 % filled), waits of 500.00 ms, device busy 50 %";
        assert_eq!(figures.to_string(), said);
        let none = DeviceLoad::default().figures(Duration::ZERO);
        assert_eq!(none, EvaluatorStats::default());
    }
}
