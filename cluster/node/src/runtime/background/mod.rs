//! Runs a node's background work: until the node stops, or while it leads.

pub mod leadership;
pub mod watchdog;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Interval, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use self::watchdog::Watchdog;
use crate::runtime::mutex::Mutex;

/// Ticks at once and then every `period`. A late tick delays the next ones, so that they never come in a burst.
pub(crate) fn ticks(period: Duration) -> Interval {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// Starts the background work of one node. Clones share it.
#[derive(Clone)]
pub struct Background {
    runtime: Handle,
    stop: CancellationToken,
    running: Arc<Mutex<Vec<JoinHandle<()>>>>,
    failure: watch::Sender<Option<String>>,
    /// Names a loop that hangs.
    pub watchdog: Watchdog,
}

impl Background {
    pub fn on(runtime: Handle) -> Self {
        Self {
            runtime,
            stop: CancellationToken::new(),
            running: Arc::default(),
            failure: watch::Sender::default(),
            watchdog: Watchdog::default(),
        }
    }

    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        // With a single type of future, tokio's code is compiled once.
        self.spawn_boxed(Box::pin(work));
    }

    fn spawn_boxed(&self, work: BoxFuture<'static, ()>) {
        self.spawn_graceful(|stop| stop.run_until_cancelled_owned(work).map(drop));
    }

    /// Runs work that must tidy up. It ends by itself once its token is cancelled, and the node waits for that.
    pub fn spawn_graceful<F: Future<Output = ()> + Send + 'static>(
        &self,
        work: impl FnOnce(CancellationToken) -> F,
    ) {
        let handle = self.runtime.spawn(work(self.stop.clone()));
        self.running.lock().push(handle);
    }

    /// Makes the node fail if `reason` ever completes.
    pub fn fail_on(&self, reason: impl Future<Output = String> + Send + 'static) {
        let background = self.clone();
        self.spawn(async move { background.fail(reason.await) });
    }

    pub fn fail(&self, reason: String) {
        self.failure.send_replace(Some(reason));
    }

    pub fn has_failed(&self) -> bool {
        self.failure.borrow().is_some()
    }

    pub async fn failure(&self) -> String {
        let mut failure = self.failure.subscribe();
        failure.wait_for(Option::is_some).await.ok();
        self.failure.borrow().clone().unwrap_or_default()
    }

    pub fn is_stopping(&self) -> bool {
        self.stop.is_cancelled()
    }

    pub async fn stop(&self) {
        self.stop.cancel();
        let running = std::mem::take(&mut *self.running.lock());
        for handle in running {
            if let Err(error) = handle.await {
                tracing::warn!(%error, "background work failed during shutdown");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stop_drops_plain_work_and_waits_for_graceful_work() {
        let (background, begin) = (Background::on(Handle::current()), Instant::now());
        background.spawn(sleep(Duration::from_secs(60)));
        background.spawn_graceful(|stop| async move {
            stop.cancelled().await;
            sleep(Duration::from_secs(1)).await;
        });
        background.fail_on(async { "the disk is gone".to_owned() });
        assert_eq!(background.failure().await, "the disk is gone");
        background.stop().await;
        assert_eq!(begin.elapsed(), Duration::from_secs(1));
    }
}
