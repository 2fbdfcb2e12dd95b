//! Starts the loops that keep a node's files, and that watch its disk and its data directory.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::Role;
use riftmesh_storage::DataDir;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::{GENERATION_FILE, Parts};
use crate::files::keeper::{FileKeeper, TableClient};
use crate::files::routes::FileHandler;
use crate::files::scrub::Scrubber;
use crate::peers::client::ClientFactory;
use crate::peers::protocol::files::FilePolicy;
use crate::runtime::disk::{DiskSpace, ballast};
use crate::worker::WorkerDevices;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

const DELETION_INTERVAL: Duration = Duration::from_secs(1);

impl Parts {
    pub(super) fn start_files(&self, clients: &ClientFactory) -> Arc<FileHandler> {
        let (background, dir) = (&self.background, self.data.path().to_owned());
        let (policy, policies) = (self.file_policy.clone(), self.file_policy.subscribe());
        let (config, blobs) = (self.config.clone(), Arc::clone(&self.blobs));
        let keeper = FileKeeper::new(config, self.record(), clients, blobs, policy);
        // It outlives the stop signal, so that nodes which stop together still fetch each other's files.
        self.work.spawn(keeper.run());
        let scrubber = Arc::new(Scrubber::new(Arc::clone(&self.blobs), &dir));
        background.spawn(Arc::clone(&scrubber).run(policies.clone()));
        if self.config.role == Role::Voter {
            background.spawn(ballast::keep(dir.clone()));
        }
        if self.config.slots > 0 {
            self.devices
                .set_disk_short(DiskSpace::of(&dir).is_some_and(|space| space.is_short(None)));
            background.spawn(pause_while_short(dir, policies, Arc::clone(&self.devices)));
        }
        let blobs = Arc::clone(&self.blobs);
        background.fail_on(async move {
            while !blobs.has_failed() {
                sleep(CHECK_INTERVAL).await;
            }
            "a blob could not be written durably; restart the node to recover the blob store"
                .to_owned()
        });
        Arc::new(FileHandler {
            responder: self.responder.clone(),
            blobs: Arc::clone(&self.blobs),
            table: TableClient::new(clients),
            rights: (self.config.role == Role::Worker).then(|| self.rights(None)),
            scrubber,
        })
    }
}

/// Keeps the devices from claiming jobs while the disk has less than its reserve.
async fn pause_while_short(
    dir: PathBuf,
    policy: watch::Receiver<Option<FilePolicy>>,
    devices: Arc<WorkerDevices>,
) {
    loop {
        let (dir, reserve) = (dir.clone(), policy.borrow().and_then(|it| it.reserve_mib));
        let space = spawn_blocking(move || DiskSpace::of(&dir)).await;
        devices.set_disk_short(matches!(space, Ok(Some(space)) if space.is_short(reserve)));
        sleep(CHECK_INTERVAL).await;
    }
}

/// Completes with the reason to exit once a part of the directory is gone. Open files stay writable, so a voter would
/// otherwise go on acknowledging entries that no restart can find.
pub(super) fn directory_deleted(data: &DataDir) -> impl Future<Output = String> + use<> {
    let lost =
        "put the data directory back, or start a new node on an empty one and retire this one";
    let harmless = "start the node again, and it goes on without those files";
    let mut parts = vec![
        (data.path().join(GENERATION_FILE), lost),
        (data.raft(), lost),
        (data.blobs(), harmless),
    ];
    parts.retain(|(part, _)| part.exists());
    async move {
        loop {
            sleep(DELETION_INTERVAL).await;
            for (part, advice) in &parts {
                if matches!(tokio::fs::try_exists(part).await, Ok(false)) {
                    let part = part.display();
                    return format!("{part} was deleted or moved while the node ran; {advice}");
                }
            }
        }
    }
}
