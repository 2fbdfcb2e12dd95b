//! A closed-loop load generator and its statistics.

use std::future::Future;
use std::time::{Duration, Instant};

#[derive(Debug, Default, Clone)]
pub struct LoadStats {
    /// Sorted, once the run is over.
    times: Vec<Duration>,
    seconds: f64,
    /// The CPU seconds that the server processes used.
    pub processor_seconds: f64,
    pub failures: usize,
    pub last_failure: Option<String>,
}

impl LoadStats {
    fn add(&mut self, other: Self) {
        self.times.extend(other.times);
        self.failures += other.failures;
        self.last_failure = other.last_failure.or(self.last_failure.take());
    }

    pub fn count(&self) -> usize {
        self.times.len()
    }

    pub fn per_second(&self) -> f64 {
        self.times.len() as f64 / self.seconds.max(1e-9)
    }

    /// Returns the servers' CPU microseconds per call, the only reliable figure on a busy machine.
    pub fn processor_micros(&self) -> f64 {
        self.processor_seconds * 1e6 / (self.times.len() as f64).max(1.0)
    }

    /// Returns the latency in milliseconds at the quantile `share`.
    pub fn at(&self, share: f64) -> f64 {
        quantile(&self.times, share)
    }
}

/// Returns a quantile of sorted durations in milliseconds.
pub fn quantile(sorted: &[Duration], share: f64) -> f64 {
    let index = ((sorted.len() as f64 * share) as usize).min(sorted.len().saturating_sub(1));
    sorted
        .get(index)
        .map_or(0.0, |time| time.as_secs_f64() * 1e3)
}

/// Returns the median, or the upper of the two middle values.
pub fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values = Vec::from_iter(values);
    values.sort_unstable_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
}

/// Runs `callers` tasks for `length`. Each calls `act(caller)` again as soon as the previous call completes.
pub async fn run<F>(
    callers: usize,
    length: Duration,
    act: impl Fn(usize) -> F + Clone + Send + 'static,
) -> LoadStats
where
    F: Future<Output = Result<(), String>> + Send,
{
    let began = Instant::now();
    let end = began + length;
    let tasks: Vec<_> = (0..callers)
        .map(|caller| {
            let act = act.clone();
            tokio::spawn(async move {
                let mut seen = LoadStats::default();
                while Instant::now() < end {
                    let began = Instant::now();
                    match act(caller).await {
                        Ok(()) => seen.times.push(began.elapsed()),
                        Err(failure) => {
                            seen.failures += 1;
                            seen.last_failure = Some(failure);
                        }
                    }
                }
                seen
            })
        })
        .collect();
    let mut all = LoadStats::default();
    for task in tasks {
        match task.await {
            Ok(seen) => all.add(seen),
            Err(error) => all.last_failure = Some(error.to_string()),
        }
    }
    all.seconds = began.elapsed().as_secs_f64();
    all.times.sort_unstable();
    all
}
