//! Greets the other voters at startup and periodically afterwards, so that both sides can detect a copied data
//! directory; see [`crate::copy_detection`].

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};

use crate::copy_detection::{Copied, RunTracker};
use crate::node::{Inner, RaftNode};
use crate::types::voters_except;
use crate::wire::{Request, Response};

/// The interval between greeting rounds. Every reachable voter can detect a copy that is older than this.
const ROUND: Duration = Duration::from_secs(20);
/// The minimum interval, used when a peer addresses another run of this node.
const ROUND_MIN: Duration = Duration::from_secs(1);
/// The timeout for one greeting. The peer may first have to check that this node's previous run is gone.
const GREETING_MAX: Duration = Duration::from_millis(600);
/// The longest time that a starting voter greets before it participates in Raft. Its votes still count only with peers
/// that have accepted its run.
const STARTUP_GREETINGS_MAX: Duration = Duration::from_millis(1_500);
/// The delay before a voter in a copied directory greets, so that the original wins if both start together.
const COPY_DELAY: Duration = Duration::from_secs(2);

pub(crate) async fn run(inner: Weak<Inner>, runs: Arc<RunTracker>) {
    if runs.record.is_relocated() {
        sleep(COPY_DELAY).await;
    }
    let mut has_entered = false;
    loop {
        let Some(inner) = inner.upgrade() else { return };
        let node = RaftNode(inner);
        if node.0.stopping.load(Ordering::Relaxed) {
            return;
        }
        let has_greeted = if has_entered {
            node.greet_again().await
        } else {
            has_entered = node.enter().await;
            false
        };
        // Check again soon if there are no other voters yet, because the node may be about to join a group.
        let pause = if has_greeted { ROUND } else { ROUND_MIN };
        if let Some(copied) = runs.copied() {
            return node.stop_as_copy(copied).await;
        }
        drop(node);
        let pause = async {
            sleep(ROUND_MIN).await;
            drop(timeout(pause, runs.greeting_requests.notified()).await);
        };
        let mut copied = runs.copied.subscribe();
        tokio::select! {
            _ = copied.wait_for(Option::is_some) => {}
            () = pause => {}
        }
    }
}

impl RaftNode {
    /// Greets the other voters, then starts participating in Raft. Returns false if this voter has to wait.
    async fn enter(&self) -> bool {
        let runs = &self.0.network.runs;
        if !runs.record.is_relocated() {
            self.greet_at_startup().await;
        } else if !self.replace_original().await {
            return false;
        }
        runs.enter();
        true
    }

    /// Returns true once so many voters have accepted this run that the original, if it still runs behind a partition,
    /// cannot have a quorum.
    async fn replace_original(&self) -> bool {
        let others = self.other_voters().await;
        let needed = (others.len() / 2 + 1).min(others.len());
        let mut accepted = 0;
        for (voter, address) in &others {
            accepted += usize::from(self.greet(*voter, address).await);
        }
        if accepted < needed {
            tracing::warn!(
                accepted,
                needed,
                "this data directory was copied or moved; it votes only after enough other voters have accepted it"
            );
            return false;
        }
        if let Err(error) = self.0.network.runs.record.adopt_directory().await {
            tracing::warn!(%error, "could not record the new directory; the next start will wait again");
        }
        true
    }

    async fn greet_at_startup(&self) {
        let greetings = async {
            let mut others = self.other_voters().await.into_iter();
            // Greet sequentially until one voter accepts this run. If two copies start at the same time, one is then
            // rejected before any other voter accepts it.
            for (voter, address) in others.by_ref() {
                if self.greet(voter, &address).await {
                    break;
                }
            }
            self.greet_all(others.collect()).await;
        };
        if timeout(STARTUP_GREETINGS_MAX, greetings).await.is_err() {
            tracing::info!("starting before every voter has answered the greeting");
        }
    }

    /// Advances this run's turn counter and sends it to the other voters. Returns false if there are none.
    async fn greet_again(&self) -> bool {
        let others = self.other_voters().await;
        if others.is_empty() {
            return false;
        }
        if let Err(error) = self.0.network.runs.turn().await {
            tracing::warn!(%error, "could not save this run's turn counter");
        }
        self.greet_all(others).await;
        true
    }

    async fn greet_all(&self, voters: Vec<(u64, String)>) {
        let greetings = voters.iter();
        let greetings = greetings.map(|(voter, address)| self.greet(*voter, address));
        join_all(greetings).await;
    }

    /// Greets a voter and returns true if it accepts this run.
    async fn greet(&self, voter: u64, address: &str) -> bool {
        let network = &self.0.network;
        let greeting = network.call_unchecked(voter, address, Request::Greet, GREETING_MAX);
        match greeting.await {
            Ok(response) => matches!(response, Response::Greeted),
            Err(error) => {
                tracing::debug!(voter = %riftmesh_base::NodeId(voter), %error, "greeting failed");
                false
            }
        }
    }

    /// Returns the ids and addresses of the other voters. Reads the Raft state, because the metrics are still empty
    /// right after startup.
    async fn other_voters(&self) -> Vec<(u64, String)> {
        let own = self.0.node.0;
        let members = self.0.core.with_raft_state(move |state| {
            voters_except(state.membership_state.effective(), &[own])
        });
        members.await.unwrap_or_default()
    }

    /// Stops Raft permanently, because this process was started from a copied directory.
    async fn stop_as_copy(&self, copied: Copied) {
        let epoch = self.0.network.epoch.get();
        if let Err(error) = self.0.network.runs.record.note_copied(epoch, copied) {
            tracing::error!(%error, "could not mark the directory as a copy; a restart will not be blocked");
        }
        let reason = copied.explain(self.0.node);
        self.0.dying.send_replace(Some(reason));
        self.halt().await;
    }
}
