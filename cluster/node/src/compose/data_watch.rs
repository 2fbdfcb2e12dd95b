//! Notices a data directory that is deleted under its node.

use std::time::Duration;

use riftmesh_storage::DataDir;
use tokio::time::sleep;

use super::GENERATION_FILE;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Completes with the reason to exit once a part of the directory is gone. Open files stay writable, so a voter would
/// otherwise go on acknowledging entries that no restart can find.
pub(super) fn deleted(data: &DataDir) -> impl Future<Output = String> + use<> {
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
            sleep(CHECK_INTERVAL).await;
            for (part, advice) in &parts {
                if matches!(tokio::fs::try_exists(part).await, Ok(false)) {
                    let part = part.display();
                    return format!("{part} was deleted or moved while the node ran; {advice}");
                }
            }
        }
    }
}
