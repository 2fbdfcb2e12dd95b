//! Fills a job's `input` and `state` folders, and writes its description.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use riftmesh_api::tasks::{ITEM_BYTES_MAX, check_nesting};
use riftmesh_base::{BlobHash, FencingToken, JobId};
use riftmesh_statemachine::bounds::RESULT_BYTES_MAX;
use riftmesh_statemachine::job::WorkGrant;
use riftmesh_statemachine::task::{ArrayMember, TaskInput};
use riftmesh_tasks::folder::{
    FolderError, FolderManifest, FolderPiece, ITEM_FILES, ITEMS_FILE, copy_file, unpack,
};
use riftmesh_tasks::process::Workspace;
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::task::spawn_blocking;

use super::Programs;
use crate::runtime::fault::MissingBlob;
use crate::worker::grant::WORK_DIR;

/// The number of arrays whose items are cached, each for `ITEMS_LIFE`.
pub const ARRAYS_KEPT: usize = 16;
pub const ITEMS_LIFE: Duration = Duration::from_secs(3_600);

/// The contents of `job.json`, and the line that a warm program gets.
#[derive(Serialize)]
struct JobDescription<'a> {
    id: JobId,
    index: Option<u32>,
    task: &'a str,
    tenant: &'a str,
    attempt: u32,
    token: FencingToken,
    params: &'a RawValue,
    #[serde(skip_serializing_if = "Option::is_none")]
    item: Option<Box<RawValue>>,
}

pub struct PreparedProgram {
    pub job: Vec<u8>,
    pub has_files: bool,
}

/// An array's folder of items, with an unnamed copy of its file of lines.
pub struct ArrayItems {
    manifest: FolderManifest,
    /// The file, and the end of each line in it.
    lines: Option<(File, Vec<u64>)>,
}

impl ArrayItems {
    fn item(&self, index: u32) -> anyhow::Result<Option<Box<RawValue>>> {
        let Some((file, ends)) = &self.lines else {
            return Ok(None);
        };
        let (index, number) = (index as usize, index + 1);
        let missing = || format!("the items have no line {number}");
        let end = *ends.get(index).with_context(missing)?;
        let start = index.checked_sub(1).map_or(0, |before| ends[before]);
        ensure!(
            end - start <= (ITEM_BYTES_MAX + "\r\n".len()) as u64,
            "its item is larger than 1 MiB; send it as a file"
        );
        let mut line = vec![0; (end - start) as usize];
        file.read_exact_at(&mut line, start)?;
        let item: Box<RawValue> = serde_json::from_slice(&line)
            .with_context(|| format!("line {number} of the items is not JSON"))?;
        check_nesting("its item", item.get()).map_err(anyhow::Error::msg)?;
        Ok(Some(item))
    }
}

type Open<'a> = &'a dyn Fn(&FolderPiece) -> io::Result<File>;

impl Programs {
    pub(super) async fn prepare(
        &self,
        grant: &WorkGrant,
        workspace: &Workspace,
    ) -> anyhow::Result<PreparedProgram> {
        let setup = grant.spec.setup.as_deref();
        let setup = setup.context("it is no user's task")?;
        let (mut parts, mut item) = (Vec::new(), None);
        for input in &setup.inputs {
            parts.push(self.part(input).await?);
        }
        if let Some(ArrayMember { index, items, .. }) = setup.member
            && let Some(items) = items
        {
            let items = self.arrays.get(items, self.load(items)).await?;
            item = items.item(index)?;
            let own = format!("{ITEM_FILES}/{index}");
            if items.manifest.has_folder(&own) {
                parts.push(items.manifest.select(&own, "")?);
            }
        }
        let has_files = !parts.is_empty() || setup.state.is_some();
        if !parts.is_empty() {
            let input = FolderManifest::merge(&parts)?;
            self.unpack(input, workspace, "input").await?;
        }
        if let Some(state) = setup.state {
            let state = self.manifest(state).await?;
            self.unpack(state, workspace, "state").await?;
        }
        let job = serde_json::to_vec(&JobDescription {
            id: setup.member.map_or(grant.job, |member| member.array),
            index: setup.member.map(|member| member.index),
            task: grant.spec.task.name().unwrap_or_default(),
            tenant: &setup.tenant,
            attempt: grant.attempt,
            token: grant.token,
            params: serde_json::from_str(&grant.spec.payload)
                .context("its parameters are not JSON")?,
            item,
        })?;
        ensure!(!job.contains(&b'\n'), "its parameters are not on one line");
        Ok(PreparedProgram { job, has_files })
    }

    async fn load(&self, items: BlobHash) -> anyhow::Result<ArrayItems> {
        let (manifest, mut lines) = (self.manifest(items).await?, None);
        if manifest.file(ITEMS_FILE).is_some() {
            let work = self.config.dir.join(WORK_DIR);
            let only = manifest.select(ITEMS_FILE, ITEMS_FILE)?;
            let read = self.read(only, move |only, open| {
                let mut file = tempfile::tempfile_in(&work)?;
                copy_file(only, &only.files()[0], open, &mut file)?;
                file.rewind()?;
                let (mut reader, mut ends, mut end) = (BufReader::new(&file), Vec::new(), 0);
                while let length @ 1.. = reader.skip_until(b'\n')? {
                    end += length as u64;
                    ends.push(end);
                }
                Ok((file, ends))
            });
            lines = Some(read.await?);
        }
        Ok(ArrayItems { manifest, lines })
    }

    async fn part(&self, input: &TaskInput) -> anyhow::Result<FolderManifest> {
        let mut manifest = match (input.folder, input.from) {
            (Some(folder), _) => self.manifest(folder).await?,
            (None, Some(job)) => bail!("{job} has left no output files"),
            (None, None) => FolderManifest::default(),
        };
        if let (Some(name), Some(job)) = (&input.result_file, input.from)
            && let Some((_, others)) = manifest.split_result(name, RESULT_BYTES_MAX)?
        {
            ensure!(others.has_folder(""), "{job} has left no output files");
            manifest = others;
        }
        let Some(path) = &input.path else {
            return Ok(manifest);
        };
        let name = path.rsplit('/').next().unwrap_or(path);
        let part = manifest.select(path, name);
        part.context("cannot take its input from the other job's output")
    }

    async fn manifest(&self, folder: BlobHash) -> anyhow::Result<FolderManifest> {
        let _obtained = match self.blobs.local(&folder) {
            Some(_) => None,
            None => Some(self.blobs.obtain(&self.client, None, &[folder]).await?),
        };
        let blobs = Arc::clone(&self.blobs);
        match spawn_blocking(move || blobs.read_whole(&folder)).await? {
            Ok(bytes) => Ok(FolderManifest::decode(&bytes)?),
            Err(reason) => {
                self.blobs.set_damaged_aside(vec![folder]).await;
                Err(unusable(folder, reason))
            }
        }
    }

    async fn unpack(
        &self,
        manifest: FolderManifest,
        workspace: &Workspace,
        part: &str,
    ) -> anyhow::Result<()> {
        let (into, workspace) = (workspace.part(part), workspace.clone());
        self.read(manifest, move |manifest, open| {
            Ok(unpack(manifest, workspace.folder(), &into, open)?)
        })
        .await
    }

    /// Downloads a folder's pieces, and lets `work` read them on a thread that may block.
    async fn read<T: Send + 'static>(
        &self,
        manifest: FolderManifest,
        work: impl FnOnce(&FolderManifest, Open<'_>) -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let mut pieces: Vec<_> = manifest.pieces().iter().map(|piece| piece.hash).collect();
        pieces.sort_unstable();
        pieces.dedup();
        let obtained = self.blobs.obtain(&self.client, None, &pieces).await?;
        let read = spawn_blocking(move || {
            let obtained = obtained;
            let open = |piece: &FolderPiece| {
                let path = obtained.files.get(&piece.hash);
                File::open(path.ok_or(io::ErrorKind::NotFound)?)
            };
            work(&manifest, &open)
        });
        let read = read.await?;
        if let Err(error) = &read
            && let Some(FolderError::Damaged(_)) = error.downcast_ref()
            && let Some(&first) = pieces.first()
            && self.blobs.set_damaged_aside(pieces).await > 0
        {
            return Err(unusable(first, error.to_string()));
        }
        read
    }
}

/// The error for a local copy that is damaged. It costs the job no attempt, because other nodes have the file.
fn unusable(hash: BlobHash, reason: String) -> anyhow::Error {
    anyhow::Error::new(MissingBlob {
        hash,
        is_held: true,
        reason,
    })
}
