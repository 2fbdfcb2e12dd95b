//! Fills a job's `input` and `state` folders, and writes its description.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use futures::future::OptionFuture;
use riftmesh_api::tasks::{ITEM_BYTES_MAX, check_nesting};
use riftmesh_base::{BlobHash, FencingToken, JobId};
use riftmesh_statemachine::task::ArrayMember;
use riftmesh_tasks::folder::{
    FolderError, FolderManifest, FolderPiece, ITEM_FILES, ITEMS_FILE, copy_file, unpack,
};
use riftmesh_tasks::process::Invocation;
use riftmesh_tasks::process::project::{COMMAND_TASK, CommandParams, SentFiles};
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;

use super::upstream::source_of;
use super::{Attempt, Programs};
use crate::runtime::fault::MissingBlob;
use crate::worker::grant::WORK_DIR;

/// The number of arrays whose items are cached, each for `ITEMS_LIFE`.
pub const ARRAYS_KEPT: usize = 16;
pub const ITEMS_LIFE: Duration = Duration::from_secs(3_600);
/// The pieces of a file of this size are downloaded as it is written, or it would lie on the disk twice.
const STREAMED_BYTES_MIN: u64 = 64 << 20;

/// The contents of `job.json`, and the line that a warm program gets.
#[derive(Serialize)]
struct JobDescription<'a> {
    id: JobId,
    index: Option<u32>,
    task: &'a str,
    tenant: &'a str,
    attempt: u32,
    token: FencingToken,
    slots: u16,
    /// The longest result that needs no file.
    result_bytes_max: usize,
    /// The jobs whose outputs and results it has got.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    input_from: Vec<String>,
    params: &'a RawValue,
    #[serde(skip_serializing_if = "Option::is_none")]
    item: Option<Box<RawValue>>,
}

pub struct PreparedProgram {
    pub job: Vec<u8>,
    pub own: Invocation,
    /// The folder of a command as it was sent.
    pub sent: Option<SentFiles>,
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

type Open<'a> = &'a dyn Fn(&FolderPiece, bool) -> io::Result<File>;

impl Programs {
    pub(super) async fn prepare(&self, attempt: &Attempt<'_>) -> anyhow::Result<PreparedProgram> {
        let grant = attempt.grant;
        let task = grant.spec.task.name().unwrap_or_default();
        let setup = grant.spec.setup.as_deref();
        let setup = setup.context("it is no user's task")?;
        let (mut parts, mut item) = (Vec::new(), None);
        if !setup.inputs.is_empty() {
            parts = Box::pin(self.gather(attempt, &setup.inputs)).await?;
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
        let has_files = !(parts.is_empty() && setup.inputs.is_empty()) || setup.state.is_some();
        if !parts.is_empty() {
            let input = FolderManifest::merge(&parts)?;
            self.unpack(input, attempt, "input").await?;
        }
        if let Some(state) = setup.state {
            let state = self.manifest(state).await?;
            self.unpack(state, attempt, "state").await?;
        }
        let (mut own, mut sent) = (Invocation::default(), None);
        let index = setup.member.map(|member| member.index);
        if task == COMMAND_TASK {
            // A leader of the last release does not know that this task needs a right.
            ensure!(
                attempt.level >= 10,
                "commands need level 10; run `riftmesh cluster upgrade`"
            );
            let params = serde_json::from_str::<CommandParams>(&grant.spec.payload);
            own = params
                .context("its parameters are no command")?
                .invocation(index, item.as_deref());
            ensure!(!own.arguments.is_empty(), "its command is empty");
            let workspace = attempt.workspace.clone();
            sent = Some(spawn_blocking(move || SentFiles::of(&workspace)).await??);
        }
        let sources = setup.inputs.iter().filter_map(source_of);
        let job = serde_json::to_vec(&JobDescription {
            id: setup.member.map_or(grant.job, |member| member.array),
            index,
            task,
            tenant: &setup.tenant,
            attempt: grant.attempt,
            token: grant.token,
            slots: grant.spec.needs.slots,
            result_bytes_max: attempt.result_bytes_max(),
            input_from: sources.map(|it| it.to_string()).collect(),
            params: serde_json::from_str(&grant.spec.payload)
                .context("its parameters are not JSON")?,
            item,
        })?;
        ensure!(!job.contains(&b'\n'), "its parameters are not on one line");
        Ok(PreparedProgram {
            job,
            own,
            sent,
            has_files,
        })
    }

    async fn load(&self, items: BlobHash) -> anyhow::Result<ArrayItems> {
        let (manifest, mut lines) = (self.manifest(items).await?, None);
        if manifest.file(ITEMS_FILE).is_some() {
            let work = self.config.dir.join(WORK_DIR);
            let only = manifest.select(ITEMS_FILE, ITEMS_FILE)?;
            let read = self.read(only, false, move |only, open| {
                let mut file = tempfile::tempfile_in(&work)?;
                copy_file(only, &only.files()[0], |it| open(it, false), &mut file)?;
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

    pub(super) async fn manifest(&self, folder: BlobHash) -> anyhow::Result<FolderManifest> {
        Ok(FolderManifest::decode(&self.whole(folder).await?)?)
    }

    /// Returns the contents of a small file.
    pub(super) async fn whole(&self, file: BlobHash) -> anyhow::Result<Vec<u8>> {
        let _obtained = self.blobs.obtain_private(&self.client, &[file]).await?;
        let blobs = Arc::clone(&self.blobs);
        match spawn_blocking(move || blobs.read_whole(&file)).await? {
            Ok(bytes) => Ok(bytes),
            Err(reason) => {
                self.blobs.set_damaged_aside(vec![file]).await;
                Err(unusable(file, reason))
            }
        }
    }

    pub(super) async fn unpack(
        &self,
        manifest: FolderManifest,
        attempt: &Attempt<'_>,
        part: &str,
    ) -> anyhow::Result<()> {
        let (into, workspace) = (attempt.workspace.part(part), attempt.workspace.clone());
        let shared = (part == "input").then(|| Arc::clone(&attempt.shared));
        let write = move |manifest: &FolderManifest, open: Open<'_>| {
            let shared = shared.as_deref();
            Ok(unpack(manifest, workspace.folder(), &into, shared, open)?)
        };
        self.read(manifest, part == "input", write).await
    }

    /// Downloads a folder's pieces, and lets `work` read them on a thread that may block.
    async fn read<T: Send + 'static>(
        &self,
        manifest: FolderManifest,
        may_stream: bool,
        work: impl FnOnce(&FolderManifest, Open<'_>) -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let pieces = BTreeSet::from_iter(manifest.pieces().iter().map(|piece| piece.hash));
        let mut early = pieces.clone();
        let files = manifest.files().iter();
        let large = files.filter(|file| may_stream && file.bytes >= STREAMED_BYTES_MIN);
        let ranges = large.flat_map(|file| manifest.ranges(file, 0..file.bytes));
        for whole in ranges.filter(|it| it.bytes == it.piece.bytes) {
            early.remove(&whole.piece.hash);
        }
        let turn = (early.len() < pieces.len()).then(|| self.streams.acquire());
        let (_turn, early) = (OptionFuture::from(turn).await, Vec::from_iter(early));
        let obtained = self.blobs.obtain_private(&self.client, &early).await?;
        let (ask, mut asked) = mpsc::channel(1);
        let read = spawn_blocking(move || {
            let obtained = obtained;
            let open = |piece: &FolderPiece, once| {
                if let Some(path) = obtained.files.get(&piece.hash) {
                    return File::open(path);
                }
                // This fails once the job has stopped, and so ends the thread.
                let (answer, file) = oneshot::channel();
                ask.blocking_send((piece.hash, once, answer)).ok();
                file.blocking_recv().map_err(io::Error::other)
            };
            work(&manifest, &open)
        });
        while let Some((hash, once, answer)) = asked.recv().await {
            let file = self.blobs.open_private(&self.client, hash, once).await?;
            answer.send(file).ok();
        }
        let (read, pieces) = (read.await?, Vec::from_iter(pieces));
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
