//! Stores the folders and the log that an attempt leaves.

use std::path::{Path, PathBuf};
use std::time::Duration;

use riftmesh_api::client::CallFailure;
use riftmesh_base::BlobHash;
use riftmesh_statemachine::bounds::LOG_TEXT_BYTES_MAX;
use riftmesh_statemachine::reply::Refusal;
use riftmesh_statemachine::task::{EndingLog, TaskEnding, TaskResult, Uploader};
use riftmesh_tasks::folder::{FolderError, FolderLayout, FolderManifest, FolderPacker};
use riftmesh_tasks::log::TaskLog;
use riftmesh_tasks::process::Workspace;
use tokio::sync::watch;
use tokio::time::sleep;

use super::checkpoints::Latest;
use super::{Attempt, Programs};
use crate::files::{NewFiles, UNCOPIED};
use crate::worker::grant::GrantSignal;

/// The time after which one try gives up waiting for the next of a job's files to be copied.
const COPY_PATIENCE: Duration = Duration::from_secs(300);
/// The pause between two tries to store the files of a job that is done.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// What an attempt leaves beside its result and its log.
#[derive(Clone)]
pub struct Leavings {
    pub output: Option<PathBuf>,
    /// True if the output is whatever a command has left, so that a file which cannot be kept does not fail the job.
    pub may_lack_files: bool,
    /// The `state` folder, if the program has stopped in good order.
    pub state: Option<PathBuf>,
    /// The last checkpoint, which may not have been published yet.
    pub checkpoint: Latest,
}

/// The stored [`Leavings`].
struct StoredLeavings {
    /// The output, and the first thing that is missing in it.
    output: Option<(BlobHash, Option<String>)>,
    state: Option<BlobHash>,
    log: Option<EndingLog>,
}

/// Packs a folder of an attempt, and tells its `log` what it cannot keep as it is. Returns the manifest, and the first
/// thing that is missing in it.
pub fn pack_folder(
    store: impl FnMut(&[u8]) -> std::io::Result<BlobHash>,
    workspace: &Workspace,
    folder: &Path,
    level: u32,
    log: &mut TaskLog,
) -> anyhow::Result<(FolderManifest, Option<String>)> {
    let mut packer = FolderPacker::new(store);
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
    Ok((manifest, rest.losses.into_iter().next()))
}

pub fn store_log(files: &mut NewFiles, log: &TaskLog) -> std::io::Result<Option<EndingLog>> {
    if !is_long(log) {
        return Ok(tail_of(log));
    }
    Ok(Some(EndingLog::File(files.add(&log.encode(), None)?)))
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

/// The failures after which a call is made again.
#[derive(Clone, Copy)]
pub enum Awaited {
    None,
    /// Those that pass once the cluster answers and has given the lease back. A failure's evidence is worth that.
    Outages,
    /// Also a lack of room. Doing finished or saved work again would repeat its effects and make no room.
    All,
}

impl Awaited {
    fn covers(self, failure: &CallFailure) -> bool {
        match (self, failure) {
            (Self::None, _) => false,
            (_, CallFailure::Refused(Refusal::Invalid(_) | Refusal::Unknown(_))) => false,
            (Self::Outages, CallFailure::Refused(it)) => matches!(it, Refusal::Fenced { .. }),
            (Self::Outages, CallFailure::Unavailable(why)) => why != UNCOPIED,
            _ => true,
        }
    }
}

/// Makes a call until it succeeds or fails for good. `tell` gets the first failure that it waits out.
pub async fn persist<T, F: Future<Output = Result<T, CallFailure>>>(
    waits: Awaited,
    tell: impl Fn(&CallFailure),
    call: impl Fn() -> F,
) -> Result<T, CallFailure> {
    let mut is_told = false;
    loop {
        match call().await {
            Err(failure) if waits.covers(&failure) => {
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
        attempt: &Attempt<'_>,
        mut ending: TaskEnding,
        mut leavings: Leavings,
        signal: &mut watch::Receiver<GrantSignal>,
    ) -> TaskEnding {
        let printed = attempt.log.copy();
        ending.log = tail_of(&printed);
        let has_state = leavings.state.is_some() || leavings.checkpoint.is_some();
        if !is_long(&printed) && leavings.output.is_none() && !has_state {
            return ending;
        }
        let is_done = matches!(ending.result, TaskResult::Done(_));
        let may_lack_files = leavings.may_lack_files;
        // A job that was stopped by its cancellation still stores its log.
        let has_only_log = ending.result == TaskResult::Cancelled && !has_state;
        let ends_wait = |signal: &GrantSignal| {
            matches!(signal, GrantSignal::Leaving(_))
                || (!has_only_log && *signal == GrantSignal::Over)
        };
        let waits = match (has_only_log, is_done || has_state) {
            (true, _) => Awaited::None,
            (_, true) => Awaited::All,
            _ => Awaited::Outages,
        };
        let storing = async {
            let has_evidence = !is_done && leavings.output.is_some();
            let first = has_evidence.then_some(Awaited::Outages);
            let stored = self.store(attempt, first.unwrap_or(waits), leavings.clone());
            match stored.await {
                // The state and the log matter more than a failure's other files.
                Err(error) if has_evidence => {
                    leavings.output = None;
                    attempt.tell(format_args!("cannot keep the attempt's files: {error:#}"));
                    self.store(attempt, waits, leavings).await
                }
                stored => stored,
            }
        };
        let stored = tokio::select! {
            biased;
            stored = Box::pin(storing) => stored,
            _ = signal.wait_for(ends_wait) => {
                ending.result = TaskResult::Cancelled;
                return ending;
            }
        };
        match stored {
            Ok(StoredLeavings { output, state, log }) => {
                let (output, loss) = output.unzip();
                (ending.output, ending.state, ending.log) = (output, state, log);
                if let Some(loss) = loss.flatten().filter(|_| is_done && !may_lack_files) {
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
                tracing::warn!(job = %attempt.grant.job, "cannot store the job's log or state: {error:#}")
            }
        }
        ending
    }

    async fn store(
        &self,
        attempt: &Attempt<'_>,
        waits: Awaited,
        leavings: Leavings,
    ) -> anyhow::Result<StoredLeavings> {
        let tell = |failure: &CallFailure| {
            let text =
                format!("the job has ended, and waits until its files are stored: {failure}");
            tracing::warn!(job = %attempt.grant.job, "{text}");
            attempt.tell(text);
        };
        let level = persist(waits, tell, || self.client.level(10, COPY_PATIENCE)).await?;
        let (workspace, mut printed) = (attempt.workspace.clone(), attempt.log.copy());
        let stored = self.blobs.new_files(move |files| {
            let mut store = |path: PathBuf| {
                let keep = |piece: &[u8]| files.add(piece, None);
                let (manifest, loss) = pack_folder(keep, &workspace, &path, level, &mut printed)?;
                anyhow::Ok((files.add_manifest(&manifest)?, loss))
            };
            let output = leavings.output.map(&mut store).transpose()?;
            let state = match (leavings.state.map(store).transpose()?, leavings.checkpoint) {
                // A program would take a part of its state for the whole.
                (Some((whole, None)), _) => Some(whole),
                (_, checkpoint) => checkpoint.map(|it| it.store(files)).transpose()?,
            };
            let log = store_log(files, &printed)?;
            Ok(StoredLeavings { output, state, log })
        });
        let (stored, files) = stored.await?;
        persist(waits, tell, || self.enter(attempt, &files, COPY_PATIENCE)).await?;
        Ok(stored)
    }

    /// Enters an attempt's files in the table, and waits for their second copy.
    pub(super) async fn enter(
        &self,
        attempt: &Attempt<'_>,
        files: &NewFiles,
        patience: Duration,
    ) -> Result<(), CallFailure> {
        let (job, token) = (attempt.grant.job, attempt.grant.token);
        let by = Uploader::Attempt { job, token };
        files.publish(&self.client, by, false, patience).await
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_finished_work_waits_for_room() {
        let full = || CallFailure::Refused(Refusal::Conflict(String::new()));
        let uncopied = || CallFailure::Unavailable(UNCOPIED.to_owned());
        let away = || CallFailure::Unavailable(String::new());
        let invalid = || CallFailure::Refused(Refusal::Invalid(String::new()));
        let cases = [
            (Awaited::All, full as fn() -> CallFailure, true),
            (Awaited::All, uncopied, true),
            (Awaited::All, invalid, false),
            (Awaited::Outages, uncopied, false),
            (Awaited::Outages, away, true),
        ];
        for (waits, failure, is_stored) in cases {
            let calls = Cell::new(0);
            let call = || {
                calls.set(calls.get() + 1);
                std::future::ready((calls.get() == 100).ok_or_else(failure))
            };
            assert_eq!(persist(waits, |_| (), call).await.is_ok(), is_stored);
            assert_eq!(calls.get(), if is_stored { 100 } else { 1 });
        }
    }
}
