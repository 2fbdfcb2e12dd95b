//! Access to local blobs. Missing blobs are fetched from other nodes over QUIC and verified against their hash.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use riftmesh_base::limits::MANIFEST_BYTES_MAX;
use riftmesh_base::{BlobHash, ConfigurationName, NodeId};
use riftmesh_storage::{BlobStore, StorageError};
use riftmesh_transport::CallError;
use riftmesh_transport::link::{SharedLink, Target};
use tokio::time::{Instant, sleep};

use super::client::{NodeClient, deadlines};
use super::protocol::{Holder, LOCATE_BLOBS_MAX, Located};
use crate::job::fault::{MachineFault, MissingBlob};

/// The timeout for one download.
const FETCH_MAX: Duration = Duration::from_secs(120);
/// The total time for retrying downloads: long enough for a holder to restart.
const OBTAIN_MAX: Duration = Duration::from_secs(30);
/// The delay before a blob is located again.
const PAUSE: Duration = Duration::from_secs(1);

/// A blob is larger than its declared or permitted size.
#[derive(Debug, thiserror::Error)]
#[error("its size of {bytes} bytes exceeds the limit of {max}")]
pub struct TooLarge {
    bytes: u64,
    max: u64,
}

/// Files of segments and models that a job needs.
#[derive(Debug, Default)]
pub struct Obtained {
    /// Segments and weights.
    pub files: BTreeMap<BlobHash, PathBuf>,
    /// Manifests, by the model they belong to.
    pub manifests: BTreeMap<BlobHash, PathBuf>,
    /// Segments that no node could serve.
    pub missing: BTreeSet<BlobHash>,
    /// Local segments for which the state does not list this node as a holder.
    pub unlisted: BTreeSet<BlobHash>,
}

/// The local blob store, plus downloads from other nodes.
pub struct BlobAccess {
    store: Arc<BlobStore>,
    link: SharedLink,
    node: NodeId,
}

impl BlobAccess {
    /// Creates the blob access of the local node `node`.
    pub fn new(store: Arc<BlobStore>, link: SharedLink, node: NodeId) -> Self {
        Self { store, link, node }
    }

    /// Returns the path of a blob, if it is stored locally.
    pub fn local(&self, hash: &BlobHash) -> Option<PathBuf> {
        self.store.contains(hash).then(|| self.store.path(hash))
    }

    /// Reads a local blob. Returns `None` if it is missing, corrupt or larger than `bytes_max`.
    pub fn read(&self, hash: &BlobHash, bytes_max: u64) -> Option<Vec<u8>> {
        let file = std::fs::metadata(self.local(hash)?).ok()?;
        if file.len() > bytes_max {
            return None;
        }
        self.store
            .read(hash)
            .map_err(|error| tracing::warn!(%error, "a blob cannot be read"))
            .ok()
    }

    /// Stores a file durably and returns its hash and size.
    ///
    /// # Errors
    /// Fails on disk errors.
    pub async fn keep(&self, file: PathBuf) -> anyhow::Result<(BlobHash, u64)> {
        let store = Arc::clone(&self.store);
        Ok(tokio::task::spawn_blocking(move || store.put_file(&file)).await??)
    }

    /// Stores bytes durably and returns their hash.
    ///
    /// # Errors
    /// Fails on disk errors.
    pub async fn put_bytes(&self, bytes: Vec<u8>) -> anyhow::Result<BlobHash> {
        let store = Arc::clone(&self.store);
        Ok(tokio::task::spawn_blocking(move || store.put(&bytes)).await??)
    }

    /// Removes an unreferenced blob immediately. If that fails, garbage collection removes it later.
    pub async fn discard(&self, hash: BlobHash) {
        let store = Arc::clone(&self.store);
        let removed = tokio::task::spawn_blocking(move || store.remove(&hash)).await;
        if !matches!(removed, Ok(Ok(()))) {
            tracing::warn!(hash = hash.short(), ?removed, "a blob could not be removed");
        }
    }

    /// Removes the files whose content does not match their hash, so that they are downloaded again. Returns the number
    /// removed.
    pub async fn drop_damaged(&self, files: Vec<PathBuf>) -> usize {
        let store = Arc::clone(&self.store);
        let looked = tokio::task::spawn_blocking(move || {
            let names = files.iter().filter_map(|file| file.file_name()?.to_str());
            let blobs = names.filter_map(|name| name.parse::<BlobHash>().ok());
            let damaged = blobs.filter(|blob| {
                let checked = store.verify(blob);
                matches!(checked, Err(StorageError::Damaged { .. }))
            });
            let removed = damaged.filter(|blob| {
                tracing::error!(
                    hash = blob.short(),
                    "a blob on this disk is damaged: removing it"
                );
                store.remove(blob).is_ok()
            });
            removed.count()
        });
        looked.await.unwrap_or_default()
    }

    /// Reads a local blob of any size.
    ///
    /// # Errors
    /// Fails if the blob is missing or corrupt.
    pub fn read_whole(&self, hash: &BlobHash) -> Result<Vec<u8>, String> {
        if !self.store.contains(hash) {
            return Err("it is not on this node".to_owned());
        }
        self.store.read(hash).map_err(|error| error.to_string())
    }

    /// Locates segments and models, and downloads the ones that are missing locally.
    ///
    /// # Errors
    /// Fails if a blob cannot be downloaded in time.
    pub async fn obtain(
        &self,
        client: &NodeClient,
        configuration: &ConfigurationName,
        wanted: &[BlobHash],
    ) -> anyhow::Result<Obtained> {
        self.gather(client, configuration, wanted, &[]).await
    }

    /// Like [`Self::obtain`], but the `optional` blobs are optional: unavailable ones are listed in
    /// [`Obtained::missing`].
    ///
    /// # Errors
    /// Fails if a `needed` blob cannot be downloaded in time.
    pub async fn gather(
        &self,
        client: &NodeClient,
        configuration: &ConfigurationName,
        needed: &[BlobHash],
        optional: &[BlobHash],
    ) -> anyhow::Result<Obtained> {
        let end = Instant::now() + OBTAIN_MAX;
        let mut obtained = Obtained::default();
        let mut open: Vec<_> = needed.iter().chain(optional).copied().collect();
        loop {
            let tried = self
                .try_each(client, configuration, &open, &mut obtained)
                .await;
            let is_last = Instant::now() + PAUSE >= end;
            let error = match tried {
                Ok(mut refused) => {
                    open.retain(|hash| refused.contains_key(hash));
                    let lacking = needed.iter().find_map(|hash| refused.remove(hash));
                    if lacking.is_none() && (open.is_empty() || is_last) {
                        obtained.missing = open.into_iter().collect();
                        return Ok(obtained);
                    }
                    lacking.or_else(|| refused.into_values().next())
                }
                // Retrying does not help if the disk is full.
                Err(error) if MachineFault::of(&error) == Some(MachineFault::NoSpace) => {
                    return Err(error);
                }
                Err(error) => Some(error),
            };
            if let Some(error) = error {
                if is_last {
                    return Err(error);
                }
                tracing::info!(%error, blobs = open.len(), "inputs are unavailable; retrying");
            }
            sleep(PAUSE).await;
        }
    }

    /// Tries once to fetch each blob. Returns the errors by blob.
    async fn try_each(
        &self,
        client: &NodeClient,
        configuration: &ConfigurationName,
        wanted: &[BlobHash],
        obtained: &mut Obtained,
    ) -> anyhow::Result<BTreeMap<BlobHash, anyhow::Error>> {
        let (mut refused, mut silent) = (BTreeMap::new(), BTreeSet::new());
        for chunk in wanted.chunks(LOCATE_BLOBS_MAX) {
            let located = client
                .locate(configuration, chunk.to_vec(), deadlines::COMMAND)
                .await?;
            for hash in chunk {
                let place = located.iter().find(|place| place.blob == *hash);
                let got = self.get(*hash, place, &mut silent, obtained).await;
                if let Err(error) = got {
                    if MachineFault::of(&error) == Some(MachineFault::NoSpace) {
                        return Err(error);
                    }
                    refused.insert(*hash, error);
                }
            }
        }
        Ok(refused)
    }

    /// Fetches a segment, or a model with its manifest, from the holders in `place`.
    async fn get(
        &self,
        hash: BlobHash,
        place: Option<&Located>,
        silent: &mut BTreeSet<NodeId>,
        obtained: &mut Obtained,
    ) -> anyhow::Result<()> {
        let holders = place.map_or(&[][..], |place| place.holders.as_slice());
        let file = self.fetch_from(hash, holders, silent).await?;
        if let Some(manifest) = place.and_then(|place| place.manifest) {
            let manifest = self.fetch_manifest(manifest, holders).await?;
            obtained.manifests.insert(hash, manifest);
        } else if holders.iter().all(|holder| holder.node != self.node) {
            obtained.unlisted.insert(hash);
        }
        obtained.files.insert(hash, file);
        Ok(())
    }

    /// Fetches a model's manifest, within the size limit for manifests.
    ///
    /// # Errors
    /// See [`Self::fetch_within`].
    pub async fn fetch_manifest(
        &self,
        hash: BlobHash,
        holders: &[Holder],
    ) -> anyhow::Result<PathBuf> {
        let bytes_max = MANIFEST_BYTES_MAX as u64;
        self.fetch_within(hash, bytes_max, holders).await
    }

    /// Like [`Self::fetch`], but discards a download larger than `bytes_max`, because an untrusted worker may have
    /// registered the blob.
    ///
    /// # Errors
    /// Fails like [`Self::fetch`], or with [`TooLarge`].
    pub async fn fetch_within(
        &self,
        hash: BlobHash,
        bytes_max: u64,
        holders: &[Holder],
    ) -> anyhow::Result<PathBuf> {
        let was_here = self.store.contains(&hash);
        let path = self.fetch(hash, holders).await?;
        let bytes = tokio::fs::metadata(&path).await?.len();
        if bytes <= bytes_max {
            return Ok(path);
        }
        // Keep a blob that was already stored, because something else may need it.
        if !was_here {
            self.discard(hash).await;
        }
        let max = bytes_max;
        Err(TooLarge { bytes, max }).with_context(|| format!("blob {}", hash.short()))
    }

    /// Returns the path of a blob, first downloading it from one of `holders` if necessary.
    ///
    /// # Errors
    /// Fails on local disk errors, or with [`MissingBlob`].
    pub async fn fetch(&self, hash: BlobHash, holders: &[Holder]) -> anyhow::Result<PathBuf> {
        self.fetch_from(hash, holders, &mut BTreeSet::new()).await
    }

    /// Like [`Self::fetch`], but skips the nodes in `silent` and adds unresponsive nodes to it. A dead node then costs
    /// one timeout instead of one per blob.
    pub(crate) async fn fetch_from(
        &self,
        hash: BlobHash,
        holders: &[Holder],
        silent: &mut BTreeSet<NodeId>,
    ) -> anyhow::Result<PathBuf> {
        let path = self.store.path(&hash);
        if self.store.contains(&hash) {
            return Ok(path);
        }
        let mut missing = MissingBlob {
            hash,
            is_held: false,
            reason: "no node is known to have it".to_owned(),
        };
        for holder in holders.iter().filter(|holder| holder.node != self.node) {
            if silent.contains(&holder.node) {
                missing.refused_by(format!("{} does not answer", holder.node));
                continue;
            }
            let target = Target {
                node: Some(holder.node),
                address: holder.address,
            };
            match self.link.fetch(target, hash, &path, FETCH_MAX).await {
                Ok(bytes) => {
                    tracing::info!(hash = hash.short(), bytes, from = %holder.node, "fetched and verified");
                    return Ok(path);
                }
                Err(error @ CallError::Local(_)) => {
                    return Err(error).with_context(|| format!("blob {}", hash.short()));
                }
                Err(error) => {
                    if let CallError::Unreachable { .. } | CallError::Unknown(_) = error {
                        silent.insert(holder.node);
                    }
                    missing.refused_by(error.to_string());
                }
            }
        }
        Err(missing.into())
    }
}

impl MissingBlob {
    fn refused_by(&mut self, reason: String) {
        (self.is_held, self.reason) = (true, reason);
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use bytes::Bytes;
    use riftmesh_base::Seed;
    use riftmesh_transport::Peer;
    use riftmesh_transport::link::{BoxFuture, Handler, Lane, Link as _, Refused};
    use riftmesh_transport::memory::MemoryNetwork;

    use super::*;

    /// Serves blobs to any peer.
    struct BlobServer(Arc<BlobStore>);

    impl Handler for BlobServer {
        fn call(&self, _: Peer, _: Lane, _: Bytes) -> BoxFuture<'_, Result<Bytes, Refused>> {
            Box::pin(async { Err(Refused("it gives blobs and nothing else".to_owned())) })
        }
        fn datagram(&self, _: Peer, _: Bytes) {}
        fn blob(&self, _: Peer, hash: BlobHash) -> Option<PathBuf> {
            self.0.contains(&hash).then(|| self.0.path(&hash))
        }
    }

    /// A worker can register files of any size, and every voter copies them. An oversized download is discarded, but a
    /// blob that was already stored is kept.
    #[tokio::test]
    async fn oversized_download_is_discarded() {
        let folders = [1, 2].map(|_| tempfile::tempdir().unwrap());
        let [theirs, ours] = [0, 1].map(|i| {
            let store = BlobStore::open(folders[i].path()).unwrap();
            Arc::new(store)
        });
        let network = MemoryNetwork::new(Seed(1));
        let address = |i: u16| SocketAddr::from(([127, 0, 0, 1], 7_000 + i));
        let server = network.link(NodeId(1), address(1));
        server.serve(Arc::new(BlobServer(Arc::clone(&theirs))));
        let link = network.link(NodeId(2), address(2));
        let blobs = BlobAccess::new(Arc::clone(&ours), link, NodeId(2));
        let holders = [Holder {
            node: NodeId(1),
            address: address(1),
        }];

        let large = theirs.put(&[7; 1_000]).unwrap();
        let refused = blobs.fetch_within(large, 999, &holders).await.unwrap_err();
        assert!(refused.is::<TooLarge>(), "{refused:#}");
        assert_eq!(blobs.local(&large), None);
        blobs.fetch_within(large, 1_000, &holders).await.unwrap();
        assert_eq!(
            blobs.read(&large, 1_000).map(|bytes| bytes.len()),
            Some(1_000)
        );

        assert!(blobs.fetch_within(large, 999, &holders).await.is_err());
        assert!(blobs.local(&large).is_some());
        assert_eq!(blobs.read(&large, 999), None);
    }
}
