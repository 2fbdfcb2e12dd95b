//! Helpers for commands that make many requests to a cluster.

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use riftmesh_api::client::AskError;

use super::order::report_failure;
use crate::cli::Exit;

/// Gives a failed request its own exit code, and passes other errors on.
pub fn with_request_exit(outcome: anyhow::Result<Exit>) -> anyhow::Result<Exit> {
    outcome.or_else(|error| Ok(report_failure(&error.downcast::<AskError>()?)))
}

/// Returns a progress bar with the time left. It disappears when it is dropped.
pub fn progress_bar(total: u64, unit: &str) -> anyhow::Result<ProgressBar> {
    let style =
        ProgressStyle::with_template(&format!("{{bar:30}} {{pos}}/{{len}} {unit}, {{eta}} left"))?;
    Ok(ProgressBar::new(total)
        .with_style(style)
        .with_finish(ProgressFinish::AndClear))
}
