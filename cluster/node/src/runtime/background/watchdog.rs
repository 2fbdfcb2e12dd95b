//! Records when a voter's periodic loops last made progress, so that `/healthz` can name one that hangs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::runtime::mutex::Mutex;

/// Far above the deadline of any step, so that a lost quorum does not make a supervisor restart the remaining voters.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The time of each loop's last step. Clones share it.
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
