//! Publishes the `state` folder of a task that runs on.
//!
//! The program waits only for a copy on this disk. The newest copy is published whenever the one before it is, so an
//! outage neither holds the program up nor fills the disk.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{bail, ensure};
use riftmesh_base::BlobHash;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::task::TaskVerb;
use riftmesh_tasks::folder::FolderManifest;
use riftmesh_tasks::log::TaskLog;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use super::outputs::{Awaited, pack_folder, persist, store_log};
use super::{Attempt, Programs};
use crate::files::NewFiles;
use crate::peers::client::deadlines;
use crate::worker::grant::WORK_DIR;

/// The table forgets the files of a session that is lost, and nobody copies them until they are entered again.
const ENTER_AGAIN: Duration = Duration::from_secs(30);

/// A `state` folder as it was at one moment.
pub struct StateCopy {
    manifest: FolderManifest,
    /// An unnamed file with the pieces, one after another.
    pieces: File,
}

pub type Latest = Option<Arc<StateCopy>>;

impl StateCopy {
    /// Stores the folder, and returns its manifest. It blocks.
    pub fn store(&self, files: &mut NewFiles) -> std::io::Result<BlobHash> {
        let (mut bytes, mut start) = (Vec::new(), 0);
        for piece in self.manifest.pieces() {
            bytes.resize(piece.bytes as usize, 0);
            self.pieces.read_exact_at(&mut bytes, start)?;
            files.add(&bytes, None)?;
            start += piece.bytes;
        }
        files.add_manifest(&self.manifest)
    }
}

impl Programs {
    pub(super) async fn take_checkpoint(
        &self,
        attempt: &Attempt<'_>,
    ) -> anyhow::Result<Arc<StateCopy>> {
        let is_disturbed = attempt.shared.are_disturbed();
        ensure!(!is_disturbed, "another job has changed an input");
        let (workspace, work) = (attempt.workspace.clone(), self.config.dir.join(WORK_DIR));
        // A long job may have begun before an upgrade.
        let level = self.client.level(10, deadlines::KEEPALIVE).await;
        let level = level.unwrap_or(attempt.level);
        ensure!(
            level >= 10,
            "checkpoints need level 10; run `riftmesh cluster upgrade`"
        );
        let copy = spawn_blocking(move || {
            let mut pieces = tempfile::tempfile_in(work)?;
            let keep = |piece: &[u8]| pieces.write_all(piece).map(|()| BlobHash::of(piece));
            let (state, remarks) = (workspace.part("state"), &mut TaskLog::default());
            match pack_folder(keep, &workspace, &state, level, remarks)? {
                (manifest, None) => Ok(Arc::new(StateCopy { manifest, pieces })),
                // A program would take a part of its state for the whole.
                (_, Some(loss)) => bail!("{loss}"),
            }
        });
        copy.await?
    }

    /// Publishes the checkpoints as they are `taken`, until it is dropped.
    pub(super) async fn publish_checkpoints(
        &self,
        attempt: &Attempt<'_>,
        mut taken: watch::Receiver<Latest>,
    ) -> ! {
        loop {
            if taken.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
            let latest = taken.borrow_and_update().clone();
            if let Some(copy) = latest
                && let Err(error) = Box::pin(self.publish_checkpoint(attempt, copy)).await
            {
                attempt.tell(format_args!("cannot publish the checkpoint: {error:#}"));
            }
        }
    }

    async fn publish_checkpoint(
        &self,
        attempt: &Attempt<'_>,
        copy: Arc<StateCopy>,
    ) -> anyhow::Result<()> {
        let (job, token, printed) = (attempt.grant.job, attempt.grant.token, attempt.log.copy());
        let store =
            move |files: &mut NewFiles| Ok((copy.store(files)?, store_log(files, &printed)?));
        let ((state, log), files) = self.blobs.new_files(store).await?;
        let save = Body::Task(TaskVerb::Save {
            job,
            token,
            state,
            log,
        });
        let publish = || async {
            self.enter(attempt, &files, ENTER_AGAIN).await?;
            self.client.commit(save.clone()).await
        };
        let tell = |failure: &_| {
            attempt.tell(format_args!("the checkpoint waits to be stored: {failure}"))
        };
        Ok(persist(Awaited::All, tell, publish).await?)
    }
}
