//! Tenants' files: stores them on this node, enters them in the table, and waits for their second copy.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_api::client::CallFailure;
use riftmesh_base::BlobHash;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::reply::{Refusal, Reply};
use riftmesh_statemachine::task::{NewUpload, TaskVerb, Uploader};
use riftmesh_tasks::folder::FolderManifest;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::{BlobAccess, BlobPin};
use crate::peers::client::NodeClient;
use crate::peers::protocol::files::{FileRequest, FileResponse};
use crate::peers::protocol::{Request, Response};

const FILES_AT_ONCE: usize = 512;
pub const UNCOPIED: &str =
    "no store has taken a second copy in time; `riftmesh data risk` shows their room";

/// Files on this disk that the table does not know yet. They stay while this lives. Its methods block.
pub struct NewFiles {
    blobs: Arc<BlobAccess>,
    files: Vec<NewUpload>,
    pins: Vec<BlobPin>,
}

impl NewFiles {
    /// Stores a file, which a client may know by its `sha256`.
    pub fn add(&mut self, bytes: &[u8], sha256: Option<BlobHash>) -> io::Result<BlobHash> {
        let hash = BlobHash::of(bytes);
        self.pins.push(self.blobs.pin(hash));
        self.blobs.remembered().note_new(hash, bytes.len() as u64);
        let stored = self.blobs.store.put_hashed(bytes, hash);
        stored.map_err(io::Error::other)?;
        self.files.push(NewUpload {
            hash,
            bytes: bytes.len() as u64,
            sha256,
            parts: Vec::new(),
        });
        Ok(hash)
    }

    /// Stores the manifest of a folder whose pieces the tenant has, or gets with it.
    pub fn add_manifest(&mut self, manifest: &FolderManifest) -> io::Result<BlobHash> {
        let hash = self.add(&manifest.encode(), None)?;
        if let Some(file) = self.files.last_mut() {
            file.parts = manifest.pieces().iter().map(|piece| piece.hash).collect();
        }
        Ok(hash)
    }

    fn settle(&self) {
        let mut remembered = self.blobs.remembered();
        for file in &self.files {
            remembered.settle(file.hash);
        }
    }

    /// Enters the files in the table. Fails with `Refused` if the tenant may not have them, and with `Unavailable` if
    /// `patience` passes without another file getting its second copy. It may then be called again.
    pub async fn publish(
        &self,
        client: &NodeClient,
        by: Uploader,
        is_exempt_from_quota: bool,
        patience: Duration,
    ) -> Result<(), CallFailure> {
        let sizes = BTreeMap::from_iter(self.files.iter().map(|file| (file.hash, file.bytes)));
        let bytes = sizes.values().sum();
        let quota = if is_exempt_from_quota {
            u64::MAX
        } else {
            bytes
        };
        for files in self.files.chunks(FILES_AT_ONCE) {
            let upload = TaskVerb::Upload {
                by: by.clone(),
                files: files.to_vec(),
                holder: self.blobs.node,
                quota,
            };
            // A repetition does no harm, so the command needs no origin.
            let request = Request::repeatable(Body::Task(upload));
            let refusal = match client.ask_leader(request, patience).await {
                Ok(Response::Applied {
                    reply: Reply::Refused(refusal),
                    ..
                })
                | Err(CallFailure::Refused(refusal)) => refusal,
                Ok(Response::Forbidden { reason }) => Refusal::Invalid(reason),
                Ok(_) => continue,
                Err(failure) => return Err(failure),
            };
            self.settle();
            return Err(CallFailure::Refused(refusal));
        }
        self.settle();
        for files in self.files.chunks(FILES_AT_ONCE) {
            let files = files.iter().map(|file| file.hash);
            wait_for_copies(client, files.collect(), patience).await?;
        }
        Ok(())
    }
}

async fn wait_for_copies(
    client: &NodeClient,
    mut blobs: Vec<BlobHash>,
    patience: Duration,
) -> Result<(), CallFailure> {
    let (mut end, mut outage) = (Instant::now() + patience, None);
    while !blobs.is_empty() {
        let request = FileRequest::Uncopied {
            blobs: blobs.clone(),
        };
        let answer = client.ask_patiently(Request::Files(request)).await;
        let answer = answer.map_err(|failure| outage = Some(failure.to_string()));
        if let Ok(Response::Files(FileResponse::Uncopied(left))) = answer
            && left.len() < blobs.len()
        {
            (blobs, end, outage) = (left, Instant::now() + patience, None);
        } else if Instant::now() >= end {
            let why = outage.unwrap_or_else(|| UNCOPIED.to_owned());
            return Err(CallFailure::Unavailable(why));
        }
    }
    Ok(())
}

impl BlobAccess {
    /// Runs `store` on a thread that may block, and returns its result with the files that it has added.
    pub async fn new_files<T: Send + 'static>(
        self: &Arc<Self>,
        store: impl FnOnce(&mut NewFiles) -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<(T, NewFiles)> {
        let mut files = NewFiles {
            blobs: Arc::clone(self),
            files: Vec::new(),
            pins: Vec::new(),
        };
        spawn_blocking(move || Ok((store(&mut files)?, files))).await?
    }
}
