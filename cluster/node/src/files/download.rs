//! The one downloader: fetches a blob from any of its holders, and goes on from where an earlier attempt broke. It
//! fetches the inputs of a job several at a time, and retries while their holders are away.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use riftmesh_base::limits::{BLOB_BYTES_MAX, MANIFEST_BYTES_MAX};
use riftmesh_base::{BlobHash, ConfigurationName, NodeId};
use riftmesh_transport::link::Target;
use riftmesh_transport::{BlobFetch, CallError};
use tempfile::TempPath;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, timeout};

use super::{BlobAccess, BlobPin};
use crate::peers::client::{NodeClient, deadlines};
use crate::peers::protocol::{Holder, LOCATE_BLOBS_MAX, Located};
use crate::runtime::fault::{MachineFault, MissingBlob};

/// A download ends after this time without a byte.
const SILENCE_MAX: Duration = Duration::from_secs(30);
const BORROW_WAIT: Duration = Duration::from_secs(10);

/// The time for retrying downloads after the last round that brought something: long enough for a holder to restart.
const OBTAIN_MAX: Duration = Duration::from_secs(30);
/// The rounds after which a job does without optional blobs that their holders refuse.
const BUSY_ROUNDS: u32 = 3;
/// The time for asking again for a network's manifest. The voter that answers may lag, as after the leader's death.
const MANIFEST_WAIT: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_secs(1);
/// Downloads at a time, which hides the round trips and the syncs of small files.
const DOWNLOADS: usize = 8;

/// A blob for reading once. If it had to be downloaded, dropping this removes the file.
pub struct BorrowedBlob {
    path: PathBuf,
    _pin: BlobPin,
    download: Option<(TempPath, OwnedSemaphorePermit)>,
}

impl BorrowedBlob {
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl BlobAccess {
    /// Returns the path of a blob, first downloading it from one of `holders` if necessary. The error is `MissingBlob`
    /// unless the local disk has failed.
    pub async fn fetch(&self, hash: BlobHash, holders: &[Holder]) -> anyhow::Result<PathBuf> {
        let silent = &mut BTreeSet::new();
        self.fetch_from(hash, holders, BLOB_BYTES_MAX, silent).await
    }

    /// Like [`Self::fetch`], but does not store the download, so that readers cannot fill this node's disk. It also
    /// fails if too many blobs are borrowed.
    pub async fn borrow_blob(
        &self,
        hash: BlobHash,
        holders: &[Holder],
    ) -> anyhow::Result<BorrowedBlob> {
        let mut blob = BorrowedBlob {
            path: self.store.path(&hash),
            _pin: self.pin(hash),
            download: None,
        };
        if self.store.contains(&hash) {
            return Ok(blob);
        }
        let permit = timeout(BORROW_WAIT, Arc::clone(&self.borrowed).acquire_owned()).await;
        let permit = permit.context("this node is busy passing on other files; try again")??;
        // The store removes files with such names when it is opened, so a crash leaves nothing behind.
        let extension = format!("{:x}.borrowed", rand::random::<u64>());
        blob.path.set_extension(extension);
        blob.download = Some((TempPath::try_from_path(&blob.path)?, permit));
        let _partial = TempPath::try_from_path(BlobFetch::partial_path(&blob.path))?;
        let mut fetch = BlobFetch::new(hash, &blob.path, SILENCE_MAX);
        fetch.is_kept = false;
        self.download(fetch, holders, &mut BTreeSet::new()).await?;
        Ok(blob)
    }

    /// Like [`Self::fetch`], but skips the nodes in `silent` and adds unresponsive nodes to it. A dead node then costs
    /// one timeout instead of one per blob. `bytes_max` is there because an untrusted worker may have registered the
    /// blob with another size than it has.
    pub(super) async fn fetch_from(
        &self,
        hash: BlobHash,
        holders: &[Holder],
        bytes_max: u64,
        silent: &mut BTreeSet<NodeId>,
    ) -> anyhow::Result<PathBuf> {
        let (path, pin) = (self.store.path(&hash), self.pin(hash));
        let _only_download = pin.0.lock().await;
        if !self.store.contains(&hash) {
            let mut fetch = BlobFetch::new(hash, &path, SILENCE_MAX);
            fetch.bytes_max = bytes_max;
            self.download(fetch, holders, silent).await?;
            self.remembered().settle(hash);
        }
        Ok(path)
    }

    async fn download(
        &self,
        fetch: BlobFetch<'_>,
        holders: &[Holder],
        silent: &mut BTreeSet<NodeId>,
    ) -> anyhow::Result<()> {
        let hash = fetch.hash;
        let mut missing = MissingBlob {
            hash,
            is_held: false,
            reason: "no node is known to have it".to_owned(),
        };
        for holder in holders.iter().filter(|holder| holder.node != self.node) {
            missing.is_held = true;
            if silent.contains(&holder.node) {
                missing.reason = format!("{} does not answer", holder.node);
                continue;
            }
            let target = Target::from(*holder);
            let is_resumed = BlobFetch::partial_path(fetch.into).exists();
            let mut fetched = self.link.fetch(target, fetch).await;
            // The wrong bytes may have come from another holder.
            if is_resumed && matches!(fetched, Err(CallError::Corrupt { .. })) {
                fetched = self.link.fetch(target, fetch).await;
            }
            match fetched {
                Ok(bytes) => {
                    tracing::debug!(hash = hash.short(), bytes, from = %holder.node, "fetched and verified");
                    return Ok(());
                }
                Err(error @ CallError::Local(_)) => {
                    return Err(error).with_context(|| format!("blob {}", hash.short()));
                }
                Err(error) => {
                    if let CallError::Unreachable { .. } | CallError::Unknown(_) = error {
                        silent.insert(holder.node);
                    }
                    missing.reason = error.to_string();
                }
            }
        }
        Err(missing.into())
    }

    /// Locates blobs, and downloads the ones that are missing locally.
    pub async fn obtain(
        &self,
        client: &NodeClient,
        configuration: Option<&ConfigurationName>,
        wanted: &[BlobHash],
    ) -> anyhow::Result<Obtained> {
        self.fetch_all(client, configuration, wanted, &[], BTreeMap::new())
            .await
    }

    /// Like [`Self::obtain`] for a tenant's files. It asks nobody about those that are here.
    pub async fn obtain_private(
        &self,
        client: &NodeClient,
        wanted: &[BlobHash],
    ) -> anyhow::Result<Obtained> {
        let pins = Vec::from_iter(wanted.iter().map(|hash| self.pin(*hash)));
        let missing = wanted.iter().filter(|hash| !self.store.contains(hash));
        let missing = Vec::from_iter(missing.copied());
        if !missing.is_empty() {
            Box::pin(self.obtain(client, None, &missing)).await?;
        }
        let files = wanted
            .iter()
            .map(|hash| (*hash, self.store.path(hash)))
            .collect();
        Ok(Obtained {
            files,
            pins,
            ..Obtained::default()
        })
    }

    /// Opens a tenant's file. For a reader that needs it only `once`, the download is not stored.
    pub async fn open_private(
        &self,
        client: &NodeClient,
        hash: BlobHash,
        once: bool,
    ) -> anyhow::Result<File> {
        let places = &mut BTreeMap::new();
        if once
            && !self.store.contains(&hash)
            && locate(client, None, &[hash], places).await.is_ok()
            && let Some(place) = places.get(&hash)
            && let Ok(blob) = self.borrow_blob(hash, &place.holders).await
        {
            return Ok(File::open(blob.path())?);
        }
        // Only this way waits for holders that are away.
        let _obtained = self.obtain_private(client, &[hash]).await?;
        Ok(File::open(self.store.path(&hash))?)
    }

    /// Obtains `networks` with their manifests, and the `optional` blobs that are available. The others are listed in
    /// `Obtained::missing`, and are waited for only while most of them are missing.
    pub async fn gather(
        &self,
        client: &NodeClient,
        configuration: Option<&ConfigurationName>,
        networks: &[BlobHash],
        optional: &[BlobHash],
    ) -> anyhow::Result<Obtained> {
        let (mut places, end) = (BTreeMap::new(), Instant::now() + MANIFEST_WAIT);
        while Instant::now() < end {
            let located = locate(client, configuration, networks, &mut places).await;
            if located.is_ok() && places.values().all(|place| place.manifest.is_some()) {
                break;
            }
            let error = located.err().map(|error| error.to_string());
            tracing::info!(error, "inputs are unavailable; asking again for a manifest");
            sleep(PAUSE).await;
        }
        self.fetch_all(client, configuration, networks, optional, places)
            .await
    }

    /// Fetches in rounds, each of which adds to the known `places`.
    async fn fetch_all(
        &self,
        client: &NodeClient,
        configuration: Option<&ConfigurationName>,
        needed: &[BlobHash],
        optional: &[BlobHash],
        mut places: BTreeMap<BlobHash, Located>,
    ) -> anyhow::Result<Obtained> {
        let (mut best, mut end, mut obtained) = (None, Instant::now(), Obtained::default());
        let mut open: Vec<_> = needed.iter().chain(optional).copied().collect();
        let (mut silent, mut rounds) = (BTreeSet::new(), 0);
        loop {
            let tried = async {
                locate(client, configuration, &open, &mut places).await?;
                self.try_each(&open, &places, &mut silent, &mut obtained)
                    .await
            };
            let tried = tried.await;
            let partial = open.iter().map(|blob| self.partial_bytes(blob));
            let progress = Some((obtained.files.len(), partial.sum::<u64>()));
            if progress > best {
                (best, end) = (progress, Instant::now() + OBTAIN_MAX);
            }
            let is_last = Instant::now() + PAUSE >= end;
            let error = match tried {
                Ok(mut refused) => {
                    rounds += 1;
                    open.retain(|hash| refused.contains_key(hash));
                    let lacking = needed.iter().find_map(|hash| refused.remove(hash));
                    let has_most = lacking.is_none() && 2 * open.len() <= optional.len();
                    // A holder that has answered may only have been busy.
                    let known = open.iter().filter_map(|hash| places.get(hash));
                    let mut holders = known.flat_map(|place| &place.holders);
                    let may_come = holders.any(|holder| !silent.contains(&holder.node));
                    if !has_most {
                        silent.clear();
                    }
                    if (has_most && (!may_come || rounds >= BUSY_ROUNDS))
                        || (lacking.is_none() && is_last)
                    {
                        obtained.missing = open.into_iter().collect();
                        return Ok(obtained);
                    }
                    lacking.or_else(|| refused.into_values().next())
                }
                // Retrying does not help if the disk is full.
                Err(error) if MachineFault::of(&error) == Some(MachineFault::NoSpace) => {
                    return Err(error);
                }
                // The leader may be away just now. That must not fail a job that has all it needs.
                Err(_)
                    if is_last && rounds > 0 && !needed.iter().any(|hash| open.contains(hash)) =>
                {
                    open.retain(|hash| !obtained.files.contains_key(hash));
                    obtained.missing = open.into_iter().collect();
                    return Ok(obtained);
                }
                Err(error) => Some(error),
            };
            if let Some(error) = error {
                if is_last {
                    return Err(error);
                }
                let needed = needed.iter().filter(|hash| open.contains(hash)).count();
                let optional = open.len().saturating_sub(needed);
                tracing::info!(%error, needed, optional, "inputs are unavailable; retrying");
            }
            sleep(PAUSE).await;
        }
    }

    /// Tries once to fetch each blob. Returns the errors by blob.
    async fn try_each(
        &self,
        wanted: &[BlobHash],
        places: &BTreeMap<BlobHash, Located>,
        silent: &mut BTreeSet<NodeId>,
        obtained: &mut Obtained,
    ) -> anyhow::Result<BTreeMap<BlobHash, anyhow::Error>> {
        let mut refused = BTreeMap::new();
        let (mut waiting, mut running) = (wanted.iter(), FuturesUnordered::new());
        loop {
            while running.len() < DOWNLOADS
                && let Some(&hash) = waiting.next()
            {
                let mut skipped = silent.clone();
                running.push(async move {
                    let got = self.get(hash, places.get(&hash), &mut skipped).await;
                    (hash, got, skipped)
                });
            }
            let Some((hash, got, skipped)) = running.next().await else {
                return Ok(refused);
            };
            silent.extend(skipped);
            match got {
                Ok(got) => {
                    obtained.files.extend(got.files);
                    obtained.manifests.extend(got.manifests);
                    obtained.pins.extend(got.pins);
                }
                Err(error) if MachineFault::of(&error) == Some(MachineFault::NoSpace) => {
                    return Err(error);
                }
                Err(error) => refused.extend([(hash, error)]),
            }
        }
    }

    async fn get(
        &self,
        hash: BlobHash,
        place: Option<&Located>,
        silent: &mut BTreeSet<NodeId>,
    ) -> anyhow::Result<Obtained> {
        let holders = place.map_or(&[][..], |place| place.holders.as_slice());
        let mut obtained = Obtained::default();
        obtained.pins.push(self.pin(hash));
        let file = self.fetch_from(hash, holders, BLOB_BYTES_MAX, silent);
        obtained.files.insert(hash, file.await?);
        if let Some(manifest) = place.and_then(|place| place.manifest) {
            obtained.pins.push(self.pin(manifest));
            let file = self.fetch_from(manifest, holders, MANIFEST_BYTES_MAX as u64, silent);
            obtained.manifests.insert(hash, file.await?);
        }
        Ok(obtained)
    }
}

#[derive(Debug, Default)]
pub struct Obtained {
    /// Segments and weights.
    pub files: BTreeMap<BlobHash, PathBuf>,
    /// Manifests, by the model they belong to.
    pub manifests: BTreeMap<BlobHash, PathBuf>,
    /// Segments that no node could serve.
    pub missing: BTreeSet<BlobHash>,
    /// The pins keep the files on this disk.
    pub pins: Vec<BlobPin>,
}

/// Updates the places of all `wanted` blobs. A file that was merged since the last call has left the ledger, but its
/// holders still serve it, so they are kept. So is a manifest that a voter which lags does not name.
async fn locate(
    client: &NodeClient,
    configuration: Option<&ConfigurationName>,
    wanted: &[BlobHash],
    places: &mut BTreeMap<BlobHash, Located>,
) -> anyhow::Result<()> {
    for chunk in wanted.chunks(LOCATE_BLOBS_MAX) {
        let located = client.locate(configuration, chunk.to_vec(), deadlines::COMMAND);
        for place in located.await? {
            let known = places.entry(place.blob).or_insert_with(|| place.clone());
            known.manifest = place.manifest.or(known.manifest);
            if !place.holders.is_empty() {
                known.holders = place.holders;
            }
        }
    }
    Ok(())
}
