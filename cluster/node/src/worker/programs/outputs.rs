//! Stores the folders and the log that an attempt leaves.

use std::path::{Path, PathBuf};
use std::time::Duration;

use riftmesh_api::client::CallFailure;
use riftmesh_base::BlobHash;
use riftmesh_statemachine::bounds::LOG_TEXT_BYTES_MAX;
use riftmesh_statemachine::job::WorkGrant;
use riftmesh_statemachine::reply::Refusal;
use riftmesh_statemachine::task::{EndingLog, TaskEnding, TaskResult, Uploader};
use riftmesh_tasks::folder::{FolderError, FolderLayout, FolderPacker};
use riftmesh_tasks::log::{OpenLog, TaskLog};
use riftmesh_tasks::process::Workspace;
use tokio::sync::watch;
use tokio::time::sleep;

use super::Programs;
use crate::files::NewFiles;
use crate::worker::grant::GrantSignal;

/// The time after which one try gives up waiting for the next of a job's files to be copied.
const COPY_PATIENCE: Duration = Duration::from_secs(300);
/// The pause between two tries to store the files of a job that is done.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// A stored folder, and the first thing that is missing in it.
struct StoredFolder {
    manifest: BlobHash,
    loss: Option<String>,
}

/// Packs a folder of an attempt, and tells its `log` what it cannot keep as it is.
fn store_folder(
    files: &mut NewFiles,
    workspace: &Workspace,
    folder: &Path,
    level: u32,
    log: &mut TaskLog,
) -> anyhow::Result<StoredFolder> {
    let mut packer = FolderPacker::new(|piece: &[u8]| files.add(piece, None));
    let mut rest = packer.add_job_folder(workspace.folder(), folder)?;
    // Below level 10, some nodes read only manifests of plain files.
    if level < 10 {
        let FolderLayout { folders, links } = std::mem::take(&mut rest.layout);
        let needs =
            |name: String| format!("{name:?} can be kept only after `riftmesh cluster upgrade`");
        rest.notes.extend(folders.into_iter().map(needs));
        rest.losses.extend(links.into_keys().map(needs));
    }
    let manifest = packer.finish()?.with_layout(rest.layout)?;
    let part = folder.file_name().unwrap_or_default().display();
    for remark in rest.notes.iter().chain(&rest.losses) {
        log.append(format!("riftmesh: in {part}/, {remark}\n").as_bytes());
    }
    Ok(StoredFolder {
        manifest: files.add_manifest(&manifest)?,
        loss: rest.losses.into_iter().next(),
    })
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

/// True if the cluster would refuse the same files at any later time too.
fn is_final(failure: &CallFailure) -> bool {
    matches!(
        failure,
        CallFailure::Refused(Refusal::Invalid(_) | Refusal::Unknown(_))
    )
}

/// Makes a call. For a job that is done it goes on until it succeeds or fails for good, because running the job again
/// would repeat its effects and make no room. `tell` gets the first failure that it waits out.
async fn persist<T, F: Future<Output = Result<T, CallFailure>>>(
    is_done: bool,
    tell: impl Fn(&CallFailure),
    call: impl Fn() -> F,
) -> Result<T, CallFailure> {
    let mut is_told = false;
    loop {
        match call().await {
            Err(failure) if is_done && !is_final(&failure) => {
                if !std::mem::replace(&mut is_told, true) {
                    tell(&failure);
                }
            }
            outcome => return outcome,
        }
        sleep(RETRY_PAUSE).await;
    }
}

impl Programs {
    /// Returns the ending once its files have their second copy, or once `signal` ends the wait for that.
    pub(super) async fn publish(
        &self,
        grant: &WorkGrant,
        result: TaskResult,
        log: &OpenLog,
        workspace: &Workspace,
        folders: [Option<PathBuf>; 2],
        signal: &mut watch::Receiver<GrantSignal>,
    ) -> TaskEnding {
        let (printed, mut ending) = (log.copy(), TaskEnding::from(result));
        ending.log = tail_of(&printed);
        if !is_long(&printed) && folders == [None, None] {
            return ending;
        }
        let is_done = matches!(ending.result, TaskResult::Done(_));
        // A job that was stopped by its cancellation still stores its log.
        let ends_wait = |signal: &GrantSignal| {
            matches!(signal, GrantSignal::Leaving(_)) || (is_done && *signal == GrantSignal::Over)
        };
        let stored = tokio::select! {
            biased;
            stored = self.store(grant, is_done, log, workspace.clone(), folders) => stored,
            _ = signal.wait_for(ends_wait) => {
                ending.result = TaskResult::Cancelled;
                return ending;
            }
        };
        match stored {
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
                let retry = !error.is::<CallFailure>()
                    && !matches!(error.downcast_ref(), Some(FolderError::Invalid(_)));
                ending.result = TaskResult::failed(why, retry);
            }
            Err(error) => {
                tracing::warn!(job = %grant.job, "cannot store the job's log or state: {error:#}")
            }
        }
        ending
    }

    async fn store(
        &self,
        grant: &WorkGrant,
        is_done: bool,
        log: &OpenLog,
        workspace: Workspace,
        folders: [Option<PathBuf>; 2],
    ) -> anyhow::Result<([Option<StoredFolder>; 2], Option<EndingLog>)> {
        let (job, token) = (grant.job, grant.token);
        let tell = |failure: &CallFailure| {
            let text = format!("the job is done, and waits until its files are stored: {failure}");
            tracing::warn!(%job, "{text}");
            log.append(format!("riftmesh: {text}\n").as_bytes());
        };
        let level = persist(is_done, tell, || self.client.level(10, COPY_PATIENCE)).await?;
        let mut printed = log.copy();
        let stored = self.blobs.new_files(move |files| {
            let mut store =
                |path: PathBuf| store_folder(files, &workspace, &path, level, &mut printed);
            let [output, state] = folders.map(|folder| folder.map(&mut store).transpose());
            let log = if is_long(&printed) {
                Some(EndingLog::File(files.add(&printed.encode(), None)?))
            } else {
                tail_of(&printed)
            };
            Ok(([output?, state?], log))
        });
        let (stored, files) = stored.await?;
        let uploader = || Uploader::Attempt { job, token };
        let publish = || files.publish(&self.client, uploader(), false, COPY_PATIENCE);
        persist(is_done, tell, publish).await?;
        Ok(stored)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_job_that_is_done_waits_for_room() {
        let full = || CallFailure::Refused(Refusal::Conflict(String::new()));
        let uncopied = || CallFailure::Unavailable(String::new());
        let invalid = || CallFailure::Refused(Refusal::Invalid(String::new()));
        let cases = [
            (true, full as fn() -> CallFailure, true),
            (true, uncopied, true),
            (true, invalid, false),
            (false, uncopied, false),
        ];
        for (is_done, failure, is_stored) in cases {
            let calls = Cell::new(0);
            let call = || {
                calls.set(calls.get() + 1);
                std::future::ready((calls.get() == 100).ok_or_else(failure))
            };
            assert_eq!(persist(is_done, |_| (), call).await.is_ok(), is_stored);
            assert_eq!(calls.get(), if is_stored { 100 } else { 1 });
        }
    }
}
