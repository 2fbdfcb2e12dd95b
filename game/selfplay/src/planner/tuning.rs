//! The flags that override the learning preset.

use clap::Args;
use riftmesh_learning::NetShape;
use riftmesh_search::parse_budget;
use serde::{Deserialize, Serialize};

/// A search needs two simulations to compare any actions.
const SIMULATIONS_MIN: u32 = 2;
/// Batches below this range are too noisy, and those above it do not fit in device memory with the larger networks.
const BATCH_MIN: u32 = 16;
const BATCH_MAX: u32 = 8_192;

/// Overrides of the preset. `None` keeps the preset's value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Args, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Tuning {
    /// Network to train: tiny, small, parity, medium or large [default: the preset's]
    #[arg(long)]
    pub shape: Option<NetShape>,
    /// Simulations per decision, in self-play and in the matches that judge: a number, or throughput (64), standard
    /// (150), quality (800), ultimate (1600) [default: the preset's]
    #[arg(long, value_parser = simulations)]
    pub budget: Option<u32>,
    /// Rows in a step of training, 16 to 8192 [default: the preset's]
    #[arg(long, value_parser = rows)]
    pub batch: Option<u32>,
}

pub(super) fn simulations(text: &str) -> Result<u32, String> {
    match parse_budget(text)? {
        few if few < SIMULATIONS_MIN => Err(format!(
            "a network learns from searches of {SIMULATIONS_MIN} simulations at least, not {few}"
        )),
        enough => Ok(enough),
    }
}

pub(super) fn rows(text: &str) -> Result<u32, String> {
    let rows = text.parse().ok();
    let rows = rows.filter(|rows| (BATCH_MIN..=BATCH_MAX).contains(rows));
    rows.ok_or_else(|| {
        format!("`{text}` is not a batch size: expected {BATCH_MIN} to {BATCH_MAX} rows")
    })
}

impl Tuning {
    #[must_use]
    pub fn or(self, others: Self) -> Self {
        Self {
            shape: self.shape.or(others.shape),
            budget: self.budget.or(others.budget),
            batch: self.batch.or(others.batch),
        }
    }

    pub fn options(&self) -> Vec<(&'static str, String)> {
        let mut options = Vec::from_iter(self.shape.map(|shape| ("shape", shape.to_string())));
        options.extend(self.budget.map(|budget| ("budget", budget.to_string())));
        options.extend(self.batch.map(|batch| ("batch", batch.to_string())));
        options
    }
}
