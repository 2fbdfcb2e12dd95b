//! Reads all of a node's files and sets the damaged ones aside. The keeper then misses them, and they are copied again.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_api::files::ScrubAnswer;
use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::BlobAccess;
use crate::peers::protocol::files::FilePolicy;

/// The empty file in the data directory whose time is that of the last whole scrub.
const MARK_FILE: &str = "scrubbed";
/// The rate of a scrub that nobody waits for. It reads 50 GiB in under an hour.
const BYTES_PER_SECOND: f64 = (16 << 20) as f64;
/// The longest time between two looks at the clock.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

pub struct Scrubber {
    blobs: Arc<BlobAccess>,
    mark: PathBuf,
    requested: Notify,
    progress: watch::Sender<ScrubAnswer>,
}

impl Scrubber {
    pub fn new(blobs: Arc<BlobAccess>, dir: &std::path::Path) -> Self {
        Self {
            blobs,
            mark: dir.join(MARK_FILE),
            requested: Notify::new(),
            progress: watch::Sender::default(),
        }
    }

    pub fn progress(&self) -> ScrubAnswer {
        *self.progress.borrow()
    }

    /// Begins a scrub at full speed, in place of any that runs.
    pub fn request(&self) -> ScrubAnswer {
        self.progress
            .send_modify(|progress| progress.is_running = true);
        self.requested.notify_one();
        self.progress()
    }

    pub async fn run(self: Arc<Self>, mut policy: watch::Receiver<Option<FilePolicy>>) {
        let mut is_requested = false;
        loop {
            let next = async {
                if !is_requested {
                    self.wait_until_due(&mut policy).await;
                }
                if let Err(error) = self.scrub(is_requested).await {
                    tracing::warn!("the scrub failed: {error:#}");
                    self.progress.send_modify(|progress| {
                        (progress.is_running, progress.has_failed) = (false, true)
                    });
                    sleep(CHECK_INTERVAL).await;
                }
            };
            is_requested = tokio::select! {
                biased;
                () = self.requested.notified() => true,
                () = next => false,
            };
        }
    }

    async fn wait_until_due(&self, policy: &mut watch::Receiver<Option<FilePolicy>>) {
        loop {
            let known = *policy.borrow_and_update();
            let every = known.map(|it| it.scrub_every.duration());
            let mark = self.mark.clone();
            let age = spawn_blocking(move || super::file_age(&mark)).await;
            // A mark that is missing or in the future makes the scrub due.
            let age = age.ok().flatten().unwrap_or(Duration::MAX);
            let left = every.map_or(CHECK_INTERVAL, |every| every.saturating_sub(age));
            if left.is_zero() {
                return;
            }
            tokio::select! {
                () = sleep(left.min(CHECK_INTERVAL)) => {}
                Ok(()) = policy.changed() => {}
            }
        }
    }

    async fn scrub(&self, is_urgent: bool) -> anyhow::Result<()> {
        let store = Arc::clone(&self.blobs.store);
        let mut blobs = spawn_blocking(move || store.list()).await??.blobs;
        // A node that restarts before each scrub has ended must not always read the same files.
        let first = rand::random_range(0..=blobs.len());
        blobs.rotate_left(first);
        let mut progress = ScrubAnswer::default();
        (progress.is_running, progress.files) = (true, blobs.len() as u64);
        for blob in blobs {
            self.progress.send_replace(progress);
            let file = tokio::fs::metadata(self.blobs.store.path(&blob)).await;
            let bytes = file.map_or(0, |file| file.len());
            progress.damaged += self.blobs.set_damaged_aside(vec![blob]).await as u64;
            progress.checked += 1;
            progress.bytes += bytes;
            if !is_urgent {
                sleep(Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND)).await;
            }
        }
        progress.is_running = false;
        self.progress.send_replace(progress);
        tracing::debug!(progress.files, progress.bytes, progress.damaged, "scrubbed");
        Ok(tokio::fs::write(&self.mark, "").await?)
    }
}
