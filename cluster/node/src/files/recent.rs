//! A small cache of what was read from files. Without it, each part of a file would cost as much as the whole.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::BlobHash;
use riftmesh_base::mutex::Mutex;
use tokio::sync::OnceCell;
use tokio::task::JoinSet;

type Cell<T> = Arc<OnceCell<Arc<T>>>;

/// Values by the hash of their file. The one that was used least recently goes first.
pub struct RecentFiles<T> {
    entries: Arc<Mutex<VecDeque<Entry<T>>>>,
    capacity: usize,
    life: Duration,
}

struct Entry<T> {
    file: BlobHash,
    cell: Cell<T>,
    /// Removes the entry in time, and ends with it.
    _timer: JoinSet<()>,
}

impl<T: Send + Sync + 'static> RecentFiles<T> {
    /// Creates a cache that keeps up to `capacity` values, each for `life` at most.
    pub fn new(capacity: usize, life: Duration) -> Self {
        Self {
            entries: Arc::default(),
            capacity,
            life,
        }
    }

    /// Returns the value for `file`. Callers that miss it together share one `load`, whose error is not cached.
    pub async fn get<E>(
        &self,
        file: BlobHash,
        load: impl Future<Output = Result<T, E>>,
    ) -> Result<Arc<T>, E> {
        let load = || async { load.await.map(Arc::new) };
        self.cell(file).get_or_try_init(load).await.cloned()
    }

    fn cell(&self, file: BlobHash) -> Cell<T> {
        let mut entries = self.entries.lock();
        let known = entries.iter().position(|entry| entry.file == file);
        let known = known.and_then(|place| entries.remove(place));
        let entry = known.unwrap_or_else(|| self.entry(file));
        let cell = Arc::clone(&entry.cell);
        entries.push_front(entry);
        entries.truncate(self.capacity);
        cell
    }

    fn entry(&self, file: BlobHash) -> Entry<T> {
        let (entries, life, mut timer) = (Arc::downgrade(&self.entries), self.life, JoinSet::new());
        timer.spawn(async move {
            tokio::time::sleep(life).await;
            if let Some(entries) = entries.upgrade() {
                let mut entries = entries.lock();
                entries.retain(|entry| entry.file != file);
            }
        });
        Entry {
            file,
            cell: Arc::default(),
            _timer: timer,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_value_stays_until_it_is_old_or_displaced() {
        let cache = RecentFiles::new(2, Duration::from_secs(5));
        let get = async |file: u8, value: u8| {
            let load = ready(Ok::<_, ()>(value));
            *cache.get(BlobHash::of(&[file]), load).await.unwrap()
        };
        for (file, loaded, expected) in [(1, 1, 1), (2, 2, 2), (1, 3, 1), (3, 4, 4), (2, 5, 5)] {
            assert_eq!(get(file, loaded).await, expected);
        }
        tokio::time::sleep(Duration::from_secs(6)).await;
        assert_eq!(get(2, 6).await, 6);
    }
}
