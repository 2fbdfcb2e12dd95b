//! Bounds the memory of the blobs that a node is sending. QUIC keeps each chunk until it is acknowledged, and its own
//! limit is for one connection.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::error::Elapsed;
use tokio::time::timeout;

/// The chunks that all transfers share. They fill the window of one stream.
const SHARED_CHUNKS: usize = 32;
/// The chunks that each transfer has for itself, so that a receiver which has vanished cannot stop the others.
const OWN_CHUNKS: usize = 2;

/// The room that a node's transfers share.
#[derive(Clone)]
pub(super) struct SendBudget {
    chunks: Arc<Semaphore>,
    /// Each transfer has a clone, which counts them.
    transfers: Arc<()>,
}

/// The room of one transfer.
pub(super) struct TransferBudget {
    own: Arc<Semaphore>,
    shared: SendBudget,
    /// The number of its chunks in memory.
    held: watch::Sender<usize>,
}

struct ChargedChunk {
    bytes: BytesMut,
    _room: Option<OwnedSemaphorePermit>,
    held: watch::Sender<usize>,
}

impl Drop for ChargedChunk {
    fn drop(&mut self) {
        self.held.send_modify(|held| *held -= 1);
    }
}

impl AsRef<[u8]> for ChargedChunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl SendBudget {
    pub fn new() -> Self {
        Self {
            chunks: Arc::new(Semaphore::new(SHARED_CHUNKS)),
            transfers: Arc::default(),
        }
    }

    pub fn transfer(&self) -> TransferBudget {
        TransferBudget {
            own: Arc::new(Semaphore::new(OWN_CHUNKS)),
            shared: self.clone(),
            held: watch::Sender::new(0),
        }
    }
}

impl TransferBudget {
    /// A slow receiver keeps its chunks longest, so without equal shares it would end up with all of them.
    async fn shared_room(&self) -> Result<OwnedSemaphorePermit, AcquireError> {
        let transfers = || (Arc::strong_count(&self.shared.transfers) - 1).max(1);
        let has_share = |held: &usize| *held < OWN_CHUNKS + SHARED_CHUNKS / transfers();
        self.held.subscribe().wait_for(has_share).await.ok();
        Arc::clone(&self.shared.chunks).acquire_owned().await
    }

    /// Returns when no chunk has been acknowledged for `limit`. After its share has shrunk, a healthy transfer may wait
    /// for room much longer than that.
    pub async fn stall(&self, limit: Duration) -> Elapsed {
        let mut held = self.held.subscribe();
        loop {
            if let Err(elapsed) = timeout(limit, held.changed()).await {
                return elapsed;
            }
        }
    }

    /// Waits for room, which the chunk then takes until it is dropped.
    pub async fn charge(&self, bytes: BytesMut) -> Bytes {
        let room = tokio::select! {
            biased;
            room = Arc::clone(&self.own).acquire_owned() => room,
            room = self.shared_room() => room,
        };
        self.held.send_modify(|held| *held += 1);
        // Neither semaphore is ever closed.
        Bytes::from_owner(ChargedChunk {
            bytes,
            _room: room.ok(),
            held: self.held.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn any_acknowledged_chunk_makes_room() {
        let transfer = SendBudget::new().transfer();
        let charge = || Box::pin(transfer.charge(BytesMut::zeroed(1)));
        let mut sent = Vec::from_iter(std::iter::from_fn(|| charge().now_or_never()).take(100));
        let mut next = charge();
        assert!((&mut next).now_or_never().is_none());
        sent.pop();
        assert!(next.now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_transfer_stalls_only_when_acknowledgements_end() {
        let (transfer, step) = (SendBudget::new().transfer(), Duration::from_secs(20));
        let sent = [(); 3].map(|()| transfer.charge(BytesMut::zeroed(1)).now_or_never());
        let mut stall = Box::pin(transfer.stall(Duration::from_secs(30)));
        for chunk in sent {
            assert!(timeout(step, &mut stall).await.is_err());
            drop(chunk);
        }
        assert!(timeout(2 * step, stall).await.is_ok());
    }

    #[test]
    fn a_stalled_transfer_leaves_the_others_their_own_room() {
        let budget = SendBudget::new();
        let fill = || {
            let transfer = budget.transfer();
            let chunk = || transfer.charge(BytesMut::zeroed(1)).now_or_never();
            Vec::from_iter(std::iter::from_fn(chunk).take(100))
        };
        let stalled = fill();
        assert_eq!(fill().len(), OWN_CHUNKS);
        drop(stalled);
        assert_eq!(fill().len(), OWN_CHUNKS + SHARED_CHUNKS);
        let _other = budget.transfer();
        assert_eq!(fill().len(), OWN_CHUNKS + SHARED_CHUNKS / 2);
    }
}
