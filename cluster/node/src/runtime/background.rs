//! Runs a node's background work: until the node stops, or while it leads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use riftmesh_base::Term;
use riftmesh_base::mutex::Mutex;
use riftmesh_raft::RaftNode;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;

/// The timeout for a new leader's read barrier. The next check retries it.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Far above the deadline of any step, so that a lost quorum does not make a supervisor restart the remaining voters.
const SILENCE_MAX: Duration = Duration::from_secs(60);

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

/// Runs a new `work` whenever this node leads, for ever. See [`Leadership::while_leading`].
pub async fn whenever_leading<F: Future<Output = ()>>(raft: &RaftNode, work: impl Fn() -> F) {
    let mut leadership = Leadership::new(raft.clone());
    loop {
        leadership.while_leading(work()).await;
    }
}

/// Checks that this node is the leader and that its state is up to date.
pub struct Leadership {
    raft: RaftNode,
    /// The term in which the read barrier last succeeded.
    confirmed: Option<Term>,
}

impl Leadership {
    pub fn new(raft: RaftNode) -> Self {
        let confirmed = None;
        Self { raft, confirmed }
    }

    /// Returns the current term if this node leads with a quorum and has applied all entries committed in earlier
    /// terms.
    pub async fn term(&mut self) -> Option<Term> {
        let term = self.raft.leader_term().filter(|_| self.raft.leads());
        if term.is_some() && term != self.confirmed {
            self.raft.linearizable(CONFIRM_TIMEOUT).await.ok()?;
        }
        self.confirmed = term;
        term
    }

    /// Waits until this node leads, and then runs `work` until it does not. Call it in a loop.
    ///
    /// `work` is dropped in the middle of a step, so a command that it has proposed may or may not be applied.
    pub async fn while_leading(&mut self, work: impl Future<Output = ()>) {
        while self.term().await.is_none() {
            sleep(CHECK_INTERVAL).await;
        }
        let deposed = async {
            while self.raft.leads() && self.raft.leader_term() == self.confirmed {
                sleep(CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = deposed => {}
            () = work => {}
        }
    }
}

/// Records when a voter's periodic loops last made progress, so that `/healthz` can name one that hangs. Clones share
/// it.
#[derive(Debug, Clone, Default)]
pub struct Watchdog(Arc<Mutex<BTreeMap<&'static str, Instant>>>);

impl Watchdog {
    /// Watches the loop `name` until the result is dropped.
    pub fn watch(&self, name: &'static str) -> WatchedLoop {
        let watchdog = self.clone();
        let watched = WatchedLoop { watchdog, name };
        watched.step();
        watched
    }

    pub fn check(&self) -> Result<(), String> {
        for (name, at) in self.0.lock().iter() {
            if at.elapsed() > SILENCE_MAX {
                let seconds = at.elapsed().as_secs();
                return Err(format!("{name} has made no progress for {seconds}s"));
            }
        }
        Ok(())
    }
}

#[derive(Debug)]
pub struct WatchedLoop {
    watchdog: Watchdog,
    name: &'static str,
}

impl WatchedLoop {
    pub fn step(&self) {
        self.watchdog.0.lock().insert(self.name, Instant::now());
    }
}

impl Drop for WatchedLoop {
    fn drop(&mut self) {
        self.watchdog.0.lock().remove(self.name);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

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

    #[tokio::test(start_paused = true)]
    async fn a_silent_loop_is_named_until_its_next_step() {
        let watchdog = Watchdog::default();
        let (expiry, planning) = (watchdog.watch("expiry"), watchdog.watch("planning"));
        advance(SILENCE_MAX).await;
        assert_eq!(watchdog.check(), Ok(()));
        expiry.step();
        advance(Duration::from_secs(1)).await;
        assert_eq!(
            watchdog.check(),
            Err("planning has made no progress for 61s".to_owned())
        );
        planning.step();
        assert_eq!(watchdog.check(), Ok(()));
        drop((expiry, planning));
        advance(2 * SILENCE_MAX).await;
        assert_eq!(
            watchdog.check(),
            Ok(()),
            "a deposed leader's loops do not hang"
        );
    }
}
