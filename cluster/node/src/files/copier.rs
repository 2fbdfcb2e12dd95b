//! The one copier: carries out a store's orders, several at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use riftmesh_base::limits::MANIFEST_BYTES_MAX;
use riftmesh_base::{BlobHash, NodeId};
use riftmesh_statemachine::files::FileClass;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;

use super::BlobAccess;
use super::collector::{self, LocalBlob};
use crate::peers::protocol::files::CopyOrder;

/// Downloads hide each other's round trips and syncs. A slow or dead holder can take only some of the places.
const DOWNLOADS_MAX: usize = 24;
const HOLDER_DOWNLOADS_MAX: usize = 6;
/// The pause between attempts at a file starts at `PAUSE_MIN` and grows to `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(8);
/// The pause for a file that another download would not mend.
const PAUSE_UNFIT: Duration = Duration::from_secs(3_600);

/// The error for a file that has its hash, but is not what its worker said.
#[derive(Debug, thiserror::Error)]
#[error("file {} is smaller than it was registered", .0.short())]
struct UnfitFile(BlobHash);

struct Download {
    bytes: u64,
    holder: Option<NodeId>,
    handle: AbortHandle,
}

pub struct Copier {
    blobs: Arc<BlobAccess>,
    waiting: Vec<CopyOrder>,
    copies: JoinSet<(BlobHash, anyhow::Result<()>)>,
    running: BTreeMap<BlobHash, Download>,
    /// The last pause of each file that has been tried, and its end. A success has one too, because a plan may be older
    /// than its report.
    tried: BTreeMap<BlobHash, (Duration, Instant)>,
}

impl Copier {
    pub fn new(blobs: Arc<BlobAccess>) -> Self {
        Self {
            blobs,
            waiting: Vec::new(),
            copies: JoinSet::new(),
            running: BTreeMap::new(),
            tried: BTreeMap::new(),
        }
    }

    /// Replaces the orders. A download that is no longer ordered ends, and keeps its bytes for a later one.
    pub fn plan(&mut self, orders: Vec<CopyOrder>) {
        let ordered: BTreeSet<_> = orders.iter().map(|order| order.file).collect();
        self.tried.retain(|file, _| ordered.contains(file));
        let unordered = self
            .running
            .extract_if(.., |file, _| !ordered.contains(file));
        unordered.for_each(|(_, download)| download.handle.abort());
        self.waiting = orders;
    }

    pub fn bytes_running(&self) -> u64 {
        self.running.values().map(|download| download.bytes).sum()
    }

    /// Begins the next orders that fit into `room` bytes.
    pub fn begin(&mut self, mut room: u64) {
        for order in std::mem::take(&mut self.waiting) {
            let (file, mut bytes) = (order.file, order.bytes);
            let pause = self.tried.get(&file);
            if pause.is_some_and(|(_, end)| *end > Instant::now())
                || self.running.contains_key(&file)
            {
                continue;
            }
            if bytes > room {
                // What has arrived takes its room already.
                bytes = bytes.saturating_sub(self.blobs.partial_bytes(&file));
            }
            if bytes > room {
                continue;
            }
            let holder = order.holders.first().map(|holder| holder.node);
            let others = self.running.values().filter(|it| it.holder == holder);
            // Networks are the most urgent, and must not wait behind games.
            let places = HOLDER_DOWNLOADS_MAX + 2 * usize::from(order.class == FileClass::Network);
            if self.running.len() >= DOWNLOADS_MAX || others.count() >= places {
                self.waiting.push(order);
                continue;
            }
            room -= bytes;
            let blobs = Arc::clone(&self.blobs);
            let copying = async move { (file, copy(&blobs, &order).await) };
            let handle = self.copies.spawn(copying);
            let download = Download {
                bytes,
                holder,
                handle,
            };
            self.running.insert(file, download);
        }
    }

    /// Waits until a download ends, and returns its file if that is now on the disk. This is cancel safe.
    pub async fn next(&mut self) -> Option<BlobHash> {
        let (file, outcome) = match self.copies.join_next().await {
            Some(Ok(ended)) => ended,
            Some(Err(_aborted)) => return None,
            None => return std::future::pending().await,
        };
        self.running.remove(&file);
        let before = self.tried.get(&file).map(|(pause, _)| *pause);
        let pause = match &outcome {
            Err(error) if error.is::<UnfitFile>() => PAUSE_UNFIT,
            _ => before.map_or(PAUSE_MIN, |pause| (pause * 2).min(PAUSE_MAX)),
        };
        self.tried.insert(file, (pause, Instant::now() + pause));
        if let (Err(error), None) = (&outcome, before) {
            tracing::info!("cannot copy a file yet: {error:#}");
        }
        outcome.is_ok().then_some(file)
    }
}

async fn copy(blobs: &BlobAccess, order: &CopyOrder) -> anyhow::Result<()> {
    let file = order.file;
    // A cached file becomes a copy that others rely on.
    let is_cached = blobs.local(&file).is_some() && blobs.set_damaged_aside(vec![file]).await == 0;
    let (bytes_max, silent) = (
        order.bytes.max(MANIFEST_BYTES_MAX as u64),
        &mut BTreeSet::new(),
    );
    blobs
        .fetch_from(file, &order.holders, bytes_max, silent)
        .await?;
    let is_fit = LocalBlob::read(&blobs.store, file)?.is_fit(order.bytes);
    if !is_fit && !is_cached {
        collector::remove(blobs, file)?;
    }
    ensure!(is_fit, UnfitFile(file));
    Ok(())
}
