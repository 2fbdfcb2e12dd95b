//! Helpers for commands that make many requests to a cluster.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use riftmesh_api::client::RatePatience;
use riftmesh_base::Millis;

use crate::output::eprint_line;

/// The wait at a rate limit that a command accepts before it has done anything.
const FIRST_WAIT_MAX: Duration = Duration::from_secs(10);
/// The wait that a command accepts for each later request.
const LATER_WAIT_MAX: Duration = Duration::from_secs(3_600);

/// The patience with rate limits that all clients of one command share.
#[derive(Debug, Clone)]
pub struct CommandPatience(pub RatePatience);

impl Default for CommandPatience {
    fn default() -> Self {
        Self(RatePatience::new(FIRST_WAIT_MAX, LATER_WAIT_MAX, |pause| {
            eprint_line(&format!(
                "the key has reached its rate limit; waiting {}, then going on at that rate",
                Millis::from(pause)
            ));
        }))
    }
}

/// Returns a progress bar with the time left. It disappears when it is dropped.
pub fn progress_bar(total: u64, unit: &str) -> anyhow::Result<ProgressBar> {
    counting_bar(total, &format!("{{pos}}/{{len}} {unit}"))
}

/// Like [`progress_bar`], with a template of `indicatif` for the count.
pub fn counting_bar(total: u64, count: &str) -> anyhow::Result<ProgressBar> {
    let style =
        ProgressStyle::with_template(&format!("{{bar:24}} {count}, {{eta}} left  {{msg}}"))?;
    Ok(ProgressBar::new(total)
        .with_style(style)
        .with_finish(ProgressFinish::AndClear))
}
