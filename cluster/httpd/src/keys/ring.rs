//! A server's copy of the API keys, so that checking a key needs neither the leader nor the state.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_api::client::{ApiClient, CallFailure};
use riftmesh_api::keys::{ApiKey, KeyList};
use riftmesh_base::time::wall_clock;
use riftmesh_statemachine::trust::keys::{KeyFault, KeyRecord, KeyTable};
use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::file as key_file;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The least pause between fetches, which bounds the load that unknown keys can put on the voters.
const FETCH_PAUSE: Duration = Duration::from_millis(100);
/// The longest time that a request waits for a fetch.
const FETCH_WAIT: Duration = Duration::from_millis(1_300);
/// A request waits for a fetch if none began within this time.
const IDLE_AFTER: Duration = Duration::from_secs(7);
/// The time for which a copy counts as current. It outlasts an election, and keeps a revocation within 15 s.
const CURRENT_FOR: Duration = Duration::from_secs(12);

pub enum Fetched {
    Current(KeyList),
    /// The source is away, for this reason.
    Failed(String),
    /// The source will not tell of revocations until someone repairs it, so the copy must go.
    Denied(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyRefusal {
    Fault(KeyFault),
    /// The copy is too old to decide.
    Unconfirmed,
}

#[derive(Default)]
struct Held {
    table: KeyTable,
    /// The start of the last fetch that has ended.
    attempted: Option<Instant>,
    /// The start of the last fetch that succeeded.
    confirmed: Option<Instant>,
}

impl Held {
    fn take(&mut self, fetched: Fetched, began: Instant) {
        if let Fetched::Failed(reason) | Fetched::Denied(reason) = &fetched
            && self.attempted == self.confirmed
        {
            tracing::warn!(reason, "cannot fetch the API keys; retrying");
        }
        self.attempted = Some(began);
        let (list, confirmed) = match fetched {
            Fetched::Current(list) => (list, Some(began)),
            Fetched::Failed(_) => return,
            Fetched::Denied(_) => (KeyList::default(), None),
        };
        self.table = list.keys.into();
        self.confirmed = confirmed;
    }

    fn verify(&self, key: &ApiKey) -> Result<KeyRecord, KeyRefusal> {
        let is_current = self.confirmed.is_some_and(|at| at.elapsed() < CURRENT_FOR);
        match self.table.verify(key.id(), key.hash(), wall_clock()) {
            Ok(record) if is_current => Ok(record.clone()),
            Ok(_) => Err(KeyRefusal::Unconfirmed),
            Err(KeyFault::Unknown(_)) if !is_current => Err(KeyRefusal::Unconfirmed),
            Err(fault) => Err(KeyRefusal::Fault(fault)),
        }
    }
}

/// The API keys that a server accepts. A task on the current runtime refreshes them until the last clone is dropped.
#[derive(Clone)]
pub struct KeyRing {
    held: watch::Receiver<Held>,
    wanted: Arc<Notify>,
}

impl KeyRing {
    /// Starts a ring that calls `fetch`. Unless it `polls`, it does so only when a request shows a key.
    pub fn follow<F: Future<Output = Fetched> + Send>(
        polls: bool,
        fetch: impl Fn() -> F + Send + 'static,
    ) -> Self {
        let (sender, held) = watch::channel(Held::default());
        let wanted = Arc::new(Notify::new());
        let ring = Self {
            held,
            wanted: Arc::clone(&wanted),
        };
        if polls {
            wanted.notify_one();
        }
        tokio::spawn(async move {
            loop {
                tokio::select! {
                    () = wanted.notified() => {}
                    () = sleep(POLL_INTERVAL), if polls => {}
                    () = sender.closed() => return,
                }
                let began = Instant::now();
                let fetching = fetch();
                let fetched = fetching.await;
                sender.send_modify(|held| held.take(fetched, began));
                sleep(FETCH_PAUSE).await;
            }
        });
        ring
    }

    /// Returns the record of a key that is in force. An unknown key causes a fetch, so that a new key works everywhere
    /// at once.
    pub async fn verify(&self, key: &ApiKey) -> Result<KeyRecord, KeyRefusal> {
        let attempted = self.held.borrow().attempted;
        if attempted.is_some_and(|at| at.elapsed() < IDLE_AFTER) {
            match self.held.borrow().verify(key) {
                Err(KeyRefusal::Unconfirmed | KeyRefusal::Fault(KeyFault::Unknown(_))) => {}
                verdict => return verdict,
            }
        }
        let (asked, mut held) = (Some(Instant::now()), self.held.clone());
        self.wanted.notify_one();
        let fetched = held.wait_for(|held| held.attempted >= asked);
        if timeout(FETCH_WAIT, fetched).await.is_err() {
            tracing::debug!("the API keys were not fetched in time");
        }
        self.held.borrow().verify(key)
    }

    pub fn empty() -> Self {
        Self::follow(false, || async { Fetched::Current(KeyList::default()) })
    }

    /// Starts a ring that follows a cluster's keys over HTTP. `client` needs the scope `read`.
    pub fn of_cluster(client: ApiClient) -> Self {
        // A rate limit must count as a failed fetch, which keeps the known keys.
        let client = client.with_patience(None);
        Self::follow_blocking(move || match client.get("/v1/keys/hashes") {
            Ok(envelope) => Fetched::Current(envelope.answer),
            Err(CallFailure::Refused(reason)) => Fetched::Denied(reason),
            Err(error) => Fetched::Failed(error.to_string()),
        })
    }

    /// Starts a ring that follows a [`key_file`]. The file must be readable at the start, and no key is accepted while
    /// it is unreadable later.
    pub fn of_file(path: &Path) -> anyhow::Result<Self> {
        key_file::read(path)?;
        let path = path.to_owned();
        Ok(Self::follow_blocking(move || match key_file::read(&path) {
            Ok(keys) => Fetched::Current(KeyList { keys, strict: true }),
            Err(error) => Fetched::Denied(format!("{error:#}")),
        }))
    }

    fn follow_blocking(fetch: impl Fn() -> Fetched + Clone + Send + 'static) -> Self {
        Self::follow(true, move || {
            let task = spawn_blocking(fetch.clone());
            async {
                task.await
                    .unwrap_or_else(|error| Fetched::Denied(error.to_string()))
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_base::Scope;

    use super::*;

    use crate::keys::test_keys::{key, ring};

    const PROMISED: Duration = Duration::from_secs(15);

    #[tokio::test(start_paused = true)]
    async fn new_keys_work_at_once_and_revoked_keys_end_in_time() {
        for polls in [true, false] {
            let (ring, source) = ring(polls, Vec::new());
            let (key, record) = key(Scope::Read);
            let refused = |fault| Err(KeyRefusal::Fault(fault));
            let id = key.id();
            assert_eq!(ring.verify(&key).await, refused(KeyFault::Unknown(id)));
            source.send_modify(|list| list.keys.push(record.clone()));
            sleep(Duration::from_millis(1)).await;
            assert_eq!(ring.verify(&key).await, Ok(record));
            source.send_modify(|list| list.keys[0].revoked = true);
            sleep(PROMISED).await;
            assert_eq!(ring.verify(&key).await, refused(KeyFault::Revoked(id)));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_is_cut_off_accepts_no_key() {
        let (key, record) = key(Scope::Read);
        let (ring, source) = ring(true, vec![record]);
        ring.verify(&key).await.unwrap();
        drop(source);
        sleep(PROMISED).await;
        assert_eq!(ring.verify(&key).await, Err(KeyRefusal::Unconfirmed));
    }

    #[test]
    fn a_source_that_denies_the_server_takes_its_keys_away() {
        let (key, record) = key(Scope::Play);
        let mut held = Held::default();
        let (keys, strict) = (vec![record], true);
        held.take(Fetched::Current(KeyList { keys, strict }), Instant::now());
        held.take(Fetched::Denied(String::new()), Instant::now());
        assert_eq!(held.verify(&key), Err(KeyRefusal::Unconfirmed));
    }
}
