//! Measures how busy the networks keep a device.

use std::fmt;
use std::ops::{AddAssign, Range};
use std::sync::Arc;
use std::time::{Duration, Instant};

use riftmesh_base::mutex::Mutex;
use serde::{Deserialize, Serialize};

use super::choice::Backend;
use crate::device::load_of;
use crate::net::batch::{NetEvaluations, PositionBatch};
use crate::net::infer::{Inference, PositionInput};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DeviceLoad {
    pub batches: u64,
    /// The number of requests in all batches. One that was split counts once.
    pub requests: u64,
    /// The number of positions in all batches, excluding padding.
    pub positions: u64,
    pub padded_positions: u64,
    /// The time in which the device computed at least one batch, by its own clock.
    pub busy: Duration,
    /// The total time that requests waited for the device.
    pub waited: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub struct EvaluatorStats {
    pub evaluations: u64,
    pub evaluations_per_second: f64,
    pub batch: f64,
    /// The fraction of computed positions that were not padding, from 0 to 1.
    pub batch_fill: f64,
    pub queue_wait_ms: f64,
    /// The fraction of time that the device was busy, from 0 to 1.
    pub busy: f64,
}

impl AddAssign for DeviceLoad {
    fn add_assign(&mut self, other: Self) {
        self.batches += other.batches;
        self.requests += other.requests;
        self.positions += other.positions;
        self.padded_positions += other.padded_positions;
        self.busy += other.busy;
        self.waited += other.waited;
    }
}

impl DeviceLoad {
    pub fn since(&self, earlier: &Self) -> Self {
        Self {
            batches: self.batches.saturating_sub(earlier.batches),
            requests: self.requests.saturating_sub(earlier.requests),
            positions: self.positions.saturating_sub(earlier.positions),
            padded_positions: (self.padded_positions).saturating_sub(earlier.padded_positions),
            busy: self.busy.saturating_sub(earlier.busy),
            waited: self.waited.saturating_sub(earlier.waited),
        }
    }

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
            // A batch counts when it ends, with the part of its time that lies before the period.
            busy: per(self.busy.as_secs_f64(), seconds).min(1.0),
        }
    }
}

impl EvaluatorStats {
    /// Combines the statistics of evaluators that ran concurrently. Returns `None` if `all` is empty.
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

/// Adds up periods that overlap and arrive a little out of order, as those of a GPU's lanes do.
#[derive(Debug, Default)]
pub(crate) struct BusyPeriods {
    /// The latest periods, merged so that none overlap.
    recent: Vec<Range<Instant>>,
}

impl BusyPeriods {
    /// Returns the time in `period` that no earlier one covered.
    pub(crate) fn add(&mut self, period: Range<Instant>) -> Duration {
        const RECENT_MAX: usize = 16;
        let length = |period: &Range<Instant>| period.end.saturating_duration_since(period.start);
        let touches = |old: &mut Range<Instant>| old.start <= period.end && period.start <= old.end;
        let (mut merged, mut covered) = (period.clone(), Duration::ZERO);
        for old in self.recent.extract_if(.., touches) {
            covered += length(&old);
            merged = merged.start.min(old.start)..merged.end.max(old.end);
        }
        let added = length(&merged).saturating_sub(covered);
        if self.recent.len() == RECENT_MAX {
            self.recent.remove(0);
        }
        self.recent.push(merged);
        added
    }
}

/// Measures a job's evaluations, and its device over the job's time.
#[derive(Debug)]
pub struct LoadMeter {
    backend: Backend,
    begin: Instant,
    /// The totals of a GPU at `begin`.
    before: DeviceLoad,
    own: Arc<Mutex<DeviceLoad>>,
}

impl LoadMeter {
    pub fn start(backend: Backend) -> Self {
        Self {
            backend,
            begin: Instant::now(),
            before: match backend {
                Backend::Cpu => DeviceLoad::default(),
                Backend::Gpu(gpu) => load_of(gpu),
            },
            own: Arc::default(),
        }
    }

    /// Wraps `net` so that its evaluations count as the job's.
    pub(crate) fn on(&self, net: Box<dyn Inference>) -> Box<dyn Inference> {
        let load = Arc::clone(&self.own);
        Box::new(MeteredNet { net, load })
    }

    /// Returns the statistics since the start. The evaluations and their rate are the job's own. On a GPU the other
    /// figures include the jobs that share it.
    pub fn figures(&self) -> EvaluatorStats {
        let time = self.begin.elapsed();
        let own = self.own.lock().figures(time);
        match self.backend {
            Backend::Cpu => own,
            Backend::Gpu(gpu) => EvaluatorStats {
                evaluations: own.evaluations,
                evaluations_per_second: own.evaluations_per_second,
                ..load_of(gpu).since(&self.before).figures(time)
            },
        }
    }
}

/// Records each call as one batch without padding or waiting, which is what it is on the CPU.
struct MeteredNet {
    net: Box<dyn Inference>,
    load: Arc<Mutex<DeviceLoad>>,
}

impl Inference for MeteredNet {
    fn infer(&mut self, batch: &[PositionInput<'_>]) -> NetEvaluations {
        self.infer_shared(&Arc::new(PositionBatch::copy(batch)))
    }

    fn infer_shared(&mut self, batch: &Arc<PositionBatch>) -> NetEvaluations {
        let begin = Instant::now();
        let results = self.net.infer_shared(batch);
        *self.load.lock() += DeviceLoad {
            batches: 1,
            requests: 1,
            positions: batch.len() as u64,
            padded_positions: batch.len() as u64,
            busy: begin.elapsed(),
            waited: Duration::ZERO,
        };
        results
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_periods_count_once_in_any_order() {
        let (begin, mut periods) = (Instant::now(), BusyPeriods::default());
        let at = |millis| begin + Duration::from_millis(millis);
        let added = [(10, 20), (15, 30), (50, 60), (0, 12), (20, 25), (25, 70)]
            .map(|(start, end)| periods.add(at(start)..at(end)).as_millis());
        assert_eq!(added, [10, 10, 10, 10, 0, 30]);
    }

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
        let expected = "50 evaluations/s in batches of 25.0 (50 % filled), waits of 500.00 ms, device busy 50 %";
        assert_eq!(figures.to_string(), expected);
        let none = DeviceLoad::default().figures(Duration::ZERO);
        assert_eq!(none, EvaluatorStats::default());
    }
}
