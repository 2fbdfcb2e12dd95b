//! Detects a failure of openraft's core, which can panic or stop on a storage error without any notification.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::Fatal;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::types::Core;

const ASK_EVERY: Duration = Duration::from_secs(1);
/// A core silent for this long is dead.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// A node with more unapplied entries than this does not campaign, because as the leader it would serve stale data and
/// be slow to start.
const CAMPAIGN_LAG_MAX: u64 = 2_000;

/// Spawns a task that monitors `core` and sends the reason for its failure to `death`. The task ends then, or when all
/// receivers are dropped.
pub(crate) fn start(core: Core, death: watch::Sender<Option<String>>) {
    tokio::spawn(async move {
        let mut ask = interval(ASK_EVERY);
        ask.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut campaigns = true;
        let reason = loop {
            tokio::select! {
                _ = ask.tick() => {}
                () = death.closed() => return,
            }
            match timeout(SILENCE_MAX, core.with_raft_state(|_| ())).await {
                Ok(Ok(())) => {}
                // A deliberate shutdown is not a failure.
                Ok(Err(Fatal::Stopped)) => return,
                Ok(Err(fatal)) => break fatal.to_string(),
                Err(_) => break format!("silent for {SILENCE_MAX:?}"),
            }
            // Campaigning is disabled while applying lags.
            let may = may_campaign(&core);
            if may != campaigns {
                tracing::warn!(
                    may,
                    "toggled campaigning because the apply lag crossed its limit"
                );
                core.runtime_config().elect(may);
                campaigns = may;
            }
        };
        tracing::error!(reason, "consensus has died on this node");
        death.send_replace(Some(reason));
    });
}

/// Returns true if the node has applied enough of its log to become the leader.
pub(crate) fn may_campaign(core: &Core) -> bool {
    let metrics = core.metrics();
    let metrics = metrics.borrow_watched();
    let applied = metrics.last_applied.map_or(0, |id| id.index);
    metrics.last_log_index.unwrap_or(0).saturating_sub(applied) <= CAMPAIGN_LAG_MAX
}
