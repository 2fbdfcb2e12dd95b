//! Stores the folders and the log that an attempt leaves.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

use riftmesh_api::client::CallFailure;
use riftmesh_base::BlobHash;
use riftmesh_statemachine::bounds::LOG_TEXT_BYTES_MAX;
use riftmesh_statemachine::job::TaskGrant;
use riftmesh_statemachine::reply::Refusal;
use riftmesh_statemachine::task::{EndingLog, TaskEnding, TaskResult, Uploader};
use riftmesh_tasks::folder::{FolderError, FolderLayout, FolderPacker};
use riftmesh_tasks::log::{OpenLog, TaskLog};
use riftmesh_tasks::process::Workspace;

use super::Programs;
use crate::blobs::NewFiles;
use crate::protocol::{Request, Response};

/// The time after which a job gives up waiting for the next of its files to be copied.
const COPY_PATIENCE: Duration = Duration::from_secs(300);

/// Packs the folders of one attempt, and tells its log what they cannot keep as it is.
struct OutputPacker {
    workspace: Workspace,
    /// False below level 10, where some nodes read only manifests of plain files.
    keeps_layout: bool,
    log: TaskLog,
}

/// A stored folder, and the first thing that is missing in it.
struct StoredFolder {
    manifest: BlobHash,
    loss: Option<String>,
}

impl OutputPacker {
    fn store(&mut self, files: &mut NewFiles, folder: &Path) -> anyhow::Result<StoredFolder> {
        let mut packer = FolderPacker::new(|piece: &[u8]| files.add(piece, None));
        let mut rest = packer.add_job_folder(self.workspace.folder(), folder)?;
        if !self.keeps_layout {
            let FolderLayout { folders, links } = std::mem::take(&mut rest.layout);
            let needs = |name: String| {
                format!("{name:?} can be kept only after `riftmesh cluster upgrade`")
            };
            rest.notes.extend(folders.into_iter().map(needs));
            rest.losses.extend(links.into_keys().map(needs));
        }
        let manifest = packer.finish()?.with_layout(rest.layout)?;
        let part = folder.file_name().unwrap_or_default().display();
        for remark in rest.notes.iter().chain(&rest.losses) {
            self.log
                .append(format!("riftmesh: in {part}/, {remark}\n").as_bytes());
        }
        Ok(StoredFolder {
            manifest: files.add_manifest(&manifest)?,
            loss: rest.losses.into_iter().next(),
        })
    }
}

/// Returns as much of the end of a log as an ending can hold itself.
fn tail_of(log: &TaskLog) -> Option<EndingLog> {
    let tail = log.read(log.end().saturating_sub(LOG_TEXT_BYTES_MAX as u64));
    let text = String::from_utf8_lossy(&tail.bytes).into_owned();
    (!text.is_empty()).then_some(EndingLog::Text(text))
}

fn is_long(log: &TaskLog) -> bool {
    log.end() > LOG_TEXT_BYTES_MAX as u64
}

impl Programs {
    /// Returns the ending once its files have their second copy. It fails if the cluster cannot take them now, and
    /// the job is then given back without using an attempt.
    pub(super) async fn publish(
        &self,
        grant: &TaskGrant,
        result: TaskResult,
        log: &OpenLog,
        workspace: &Workspace,
        folders: [Option<PathBuf>; 2],
    ) -> io::Result<TaskEnding> {
        let (log, mut ending) = (log.copy(), TaskEnding::from(result));
        ending.log = tail_of(&log);
        if !is_long(&log) && folders == [None, None] {
            return Ok(ending);
        }
        let is_done = matches!(ending.result, TaskResult::Done(_));
        match self.store(grant, log, workspace.clone(), folders).await {
            Ok(([output, state], log)) => {
                ending.log = log;
                // A program would take a part of its state for the whole.
                ending.state = state.filter(|it| it.loss.is_none()).map(|it| it.manifest);
                ending.output = output.as_ref().map(|it| it.manifest);
                if let Some(loss) = output.and_then(|it| it.loss).filter(|_| is_done) {
                    let why =
                        format!("in output/, {loss}; `riftmesh job fetch` gets the other files");
                    ending.result = TaskResult::failed(why, false);
                }
            }
            // Any other ending matters more than the files that come with it.
            Err(error) if is_done => {
                let why = format!("cannot store its files: {error:#}");
                let retry = match error.downcast_ref::<CallFailure>() {
                    Some(CallFailure::Refused(Refusal::Invalid(_) | Refusal::Unknown(_))) => false,
                    Some(_) => return Err(io::Error::new(io::ErrorKind::StorageFull, why)),
                    None => !matches!(error.downcast_ref(), Some(FolderError::Invalid(_))),
                };
                ending.result = TaskResult::failed(why, retry);
            }
            Err(error) => {
                tracing::warn!(job = %grant.job, "cannot store the job's log or state: {error:#}")
            }
        }
        Ok(ending)
    }

    async fn store(
        &self,
        grant: &TaskGrant,
        log: TaskLog,
        workspace: Workspace,
        folders: [Option<PathBuf>; 2],
    ) -> anyhow::Result<([Option<StoredFolder>; 2], Option<EndingLog>)> {
        let keeps_layout = self.has_level_10().await?;
        let mut packer = OutputPacker {
            workspace,
            keeps_layout,
            log,
        };
        let stored = self.blobs.new_files(move |files| {
            let [output, state] =
                folders.map(|folder| folder.map(|path| packer.store(files, &path)).transpose());
            let log = if is_long(&packer.log) {
                Some(EndingLog::File(files.add(&packer.log.encode(), None)?))
            } else {
                tail_of(&packer.log)
            };
            Ok(([output?, state?], log))
        });
        let (stored, files) = stored.await?;
        let (job, token) = (grant.job, grant.token);
        let uploader = Uploader::Attempt { job, token };
        files
            .publish(&self.client, uploader, false, COPY_PATIENCE)
            .await?;
        Ok(stored)
    }

    async fn has_level_10(&self) -> Result<bool, CallFailure> {
        if !self.has_level_10.load(Ordering::Relaxed)
            && let Response::Level { at: 10.., .. } =
                self.client.ask_any(Request::Level, COPY_PATIENCE).await?
        {
            self.has_level_10.store(true, Ordering::Relaxed);
        }
        Ok(self.has_level_10.load(Ordering::Relaxed))
    }
}
