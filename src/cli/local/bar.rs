//! A progress bar on stderr with the count, rate, remaining time and the job's own metrics.

use std::sync::{Mutex, PoisonError};

use indicatif::ProgressBar;
use riftmesh_selfplay::runner::run::ProgressReport;

use crate::cli::common::remote::counting_bar;

/// The bar disappears when it is dropped.
pub struct Bar {
    bar: ProgressBar,
    /// The latest progress of each job.
    parts: Mutex<Vec<ProgressReport>>,
}

impl Bar {
    /// Creates a bar for `jobs` jobs that together do `total` units of work, such as games.
    pub fn new(unit: &str, total: u64, jobs: usize) -> anyhow::Result<Self> {
        let none = ProgressReport {
            done: 0,
            total: 0,
            figures: Vec::new(),
        };
        Ok(Self {
            bar: counting_bar(total, &format!("{{pos}}/{{len}} {unit}, {{per_sec}}"))?,
            parts: Mutex::new(vec![none; jobs]),
        })
    }

    pub fn advance(&self, number: usize, advance: ProgressReport) {
        // Poisoning is harmless, because each value is replaced as a whole.
        let mut parts = self.parts.lock().unwrap_or_else(PoisonError::into_inner);
        if let [_] = parts[..] {
            // A single job may have less to do than was requested.
            self.bar.set_length(advance.total);
        }
        parts[number] = advance;
        self.bar
            .set_position(parts.iter().map(|part| part.done).sum());
        self.bar.set_message(figures(&parts));
    }
}

/// Formats the combined metrics of all jobs: counts are summed and means are averaged.
fn figures(parts: &[ProgressReport]) -> String {
    let mut texts = Vec::new();
    let started: Vec<_> = parts.iter().filter(|part| part.total > 0).collect();
    let names = started.first().map_or(&[][..], |part| &part.figures);
    for (index, (name, _)) in names.iter().enumerate() {
        let values = started.iter().filter_map(|part| part.figures.get(index));
        let sum: f64 = values.map(|(_, value)| value).sum();
        texts.push(match *name {
            "rows" | "evaluations/s" | "wins" | "losses" => format!("{name} {sum:.0}"),
            _ => format!("{name} {:.3}", sum / started.len() as f64),
        });
    }
    texts.join("  ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_summed_and_means_averaged() {
        let part = |rows, batch| ProgressReport {
            done: 1,
            total: 4,
            figures: vec![("rows", rows), ("batch", batch)],
        };
        assert_eq!(
            figures(&[part(10.0, 4.0), part(20.0, 2.0)]),
            "rows 30  batch 3.000"
        );
        assert_eq!(figures(&[]), "");
    }
}
