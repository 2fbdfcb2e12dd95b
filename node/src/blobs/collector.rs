//! Garbage collection of local blobs: segments and models that the state has dropped, and checkpoints of finished jobs.
//!
//! Each sweep touches the files of referenced blobs and removes blobs that have been unreferenced for the retention
//! period. File times survive a restart, and a node that was down for days asks the leader before it removes anything.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{BlobHash, Millis};
use riftmesh_statemachine::State;
use riftmesh_statemachine::archive::ArchiveBatch;
use riftmesh_storage::{BlobStore, StorageError};
use tokio::time::sleep;

use crate::client::{NodeClient, deadlines};
use crate::protocol::{LOCATE_BLOBS_MAX, Request, Response};
use crate::settings::{Setting, declare};

declare! {
    /// The time for which nodes keep a file that the state no longer names. A backup that is restored within this time
    /// still finds all of its files.
    const KEEP_UNNAMED: Setting<Millis> = Setting::new("blobs.keep-unnamed", Millis::from_secs(24 * 3_600));
}

/// The sweep interval is a quarter of the retention period, clamped to these bounds.
const EVERY_MIN: Duration = Duration::from_secs(1);
const EVERY_MAX: Duration = Duration::from_secs(600);

/// Returns the configured retention period of unreferenced blobs.
///
/// # Errors
/// Fails if the setting is not a valid duration.
pub fn retention(state: &State) -> Result<Millis, String> {
    KEEP_UNNAMED.read(state)
}

/// A node's blob garbage collector.
pub struct BlobCollector {
    pub store: Arc<BlobStore>,
    pub client: NodeClient,
}

/// The local blobs, split into referenced and unreferenced, and the retention period.
struct Classified {
    referenced: Vec<BlobHash>,
    unreferenced: BTreeSet<BlobHash>,
    keep: Millis,
}

impl BlobCollector {
    /// Sweeps for ever.
    pub async fn run(self) {
        let mut before = BTreeSet::new();
        loop {
            let keep = match self.sweep(&before).await {
                Ok(found) => {
                    before = found.unreferenced;
                    found.keep
                }
                Err(error) => {
                    tracing::warn!("blob garbage collection failed: {error:#}");
                    KEEP_UNNAMED.default
                }
            };
            sleep((keep.duration() / 4).clamp(EVERY_MIN, EVERY_MAX)).await;
        }
    }

    /// Runs one sweep. A blob is removed only if it was also unreferenced in the previous sweep (`before`), so that a
    /// clock jump cannot remove a new blob that is about to be referenced.
    async fn sweep(&self, before: &BTreeSet<BlobHash>) -> anyhow::Result<Classified> {
        let store = Arc::clone(&self.store);
        let here = tokio::task::spawn_blocking(move || store.list()).await??;
        let here: Vec<_> = here.into_iter().map(|(hash, _)| hash).collect();
        let found = self.classify(&here).await?;
        let candidates: Vec<_> = found.unreferenced.intersection(before).copied().collect();
        let (store, referenced, keep) = (
            Arc::clone(&self.store),
            found.referenced.clone(),
            found.keep,
        );
        let removal =
            move || touch_and_remove(&store, &referenced, &candidates, wall_clock(), keep);
        let removed = tokio::task::spawn_blocking(removal).await??;
        if removed > 0 {
            tracing::info!(removed, "removed blobs that were unreferenced for {keep}");
        }
        Ok(found)
    }

    async fn classify(&self, here: &[BlobHash]) -> anyhow::Result<Classified> {
        let mut found = Classified {
            referenced: Vec::new(),
            unreferenced: here.iter().copied().collect(),
            keep: KEEP_UNNAMED.default,
        };
        // Send a request even without blobs, because the response determines the sweep interval.
        let nothing = here.is_empty().then_some(here);
        for blobs in here.chunks(LOCATE_BLOBS_MAX).chain(nothing) {
            let blobs = blobs.to_vec();
            let request = Request::Referenced { blobs };
            match self.client.ask_leader(request, deadlines::COMMAND).await? {
                Response::Referenced { blobs, keep } => {
                    found.referenced.extend(blobs);
                    found.keep = keep;
                }
                Response::Invalid { reason } => bail!(reason),
                other => bail!("unexpected answer {other:?}"),
            }
        }
        for blob in &found.referenced {
            found.unreferenced.remove(blob);
        }
        Ok(found)
    }
}

/// Touches the `referenced` blobs, and removes the `candidates` blobs that are older than `keep` and not part of the
/// job archive. Returns the number removed.
fn touch_and_remove(
    store: &BlobStore,
    referenced: &[BlobHash],
    candidates: &[BlobHash],
    now: Millis,
    keep: Millis,
) -> Result<usize, StorageError> {
    for blob in referenced.iter().filter(|blob| store.contains(blob)) {
        store.touch(blob)?;
    }
    let mut removed = 0;
    for blob in candidates.iter().filter(|blob| store.contains(blob)) {
        let is_old = now.since(store.last_use(blob)?) >= keep;
        if is_old && !store.begins_with(blob, ArchiveBatch::magic())? {
            store.remove(blob)?;
            removed += 1;
        }
    }
    Ok(removed)
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::time::UNIX_EPOCH;

    use riftmesh_statemachine::archive::{ArchiveLink, walk};

    use super::*;

    const NOW: Millis = Millis(2_000_000_000_000);
    const KEEP: Millis = Millis::from_secs(60);

    /// Stores a blob that was last used `age` before `NOW`.
    fn put(store: &BlobStore, bytes: &[u8], age: Millis) -> BlobHash {
        let hash = store.put(bytes).unwrap();
        let file = File::open(store.path(&hash)).unwrap();
        let at = UNIX_EPOCH + NOW.since(age).duration();
        file.set_modified(at).unwrap();
        hash
    }

    /// Referenced blobs are touched, and archive batches are never removed.
    #[test]
    fn only_old_unreferenced_blobs_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let store = BlobStore::open(dir.path()).unwrap();
        let old = KEEP + Millis(1);
        let batch = ArchiveBatch {
            number: 1,
            previous: None,
            cluster: None,
            closed: Millis(0),
            jobs: Vec::new(),
        };
        let archived = put(
            &store,
            &batch.to_bytes(riftmesh_statemachine::level::LEVEL),
            old,
        );
        let [referenced, useless] = [b"named", b"loose"].map(|bytes| put(&store, bytes, old));
        let young = put(&store, b"young", KEEP.since(Millis(1)));
        let news = put(&store, b"not looked at twice", old);
        let candidates = [archived, useless, young];
        assert_eq!(
            touch_and_remove(&store, &[referenced], &candidates, NOW, KEEP).unwrap(),
            1
        );
        let here: BTreeSet<_> = store
            .list()
            .unwrap()
            .into_iter()
            .map(|(hash, _)| hash)
            .collect();
        assert_eq!(here, BTreeSet::from([archived, referenced, young, news]));
        // Touching uses the real clock, so only check that the time has changed.
        assert_ne!(store.last_use(&referenced).unwrap(), NOW.since(old));
        let head = ArchiveLink {
            number: 1,
            hash: archived,
        };
        let read = |hash: &BlobHash| store.read(hash).map_err(|error| error.to_string());
        assert_eq!(walk(Some(head), 2, read).broken, None);
    }

    #[test]
    fn storing_a_blob_again_resets_its_age() {
        let dir = tempfile::tempdir().unwrap();
        let store = BlobStore::open(dir.path()).unwrap();
        let blob = put(&store, b"again", NOW);
        assert_eq!(store.last_use(&blob).unwrap(), Millis(0));
        let before = wall_clock();
        store.put(b"again").unwrap();
        // File systems may keep seconds only.
        assert!(store.last_use(&blob).unwrap() + Millis::from_secs(2) >= before);
    }
}
