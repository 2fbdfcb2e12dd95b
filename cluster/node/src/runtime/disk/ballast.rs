//! Keeps a node going when another program fills its disk.
//!
//! A voter keeps a file of no use, and deletes it when the disk is almost full, so that its log can still be written.
//! If that room is taken too, the process must end. It then starts again and waits.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use riftmesh_userio::path::if_present;
use rustix::fs::{FallocateFlags, fallocate};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::DiskSpace;

const FILE: &str = "ballast";
const BYTES_MAX: u64 = 64 << 20;
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

fn size(space: DiskSpace) -> u64 {
    (space.reserve(None) / 2).min(BYTES_MAX)
}

/// Makes and releases the ballast of a data directory, for ever.
pub async fn keep(dir: PathBuf) {
    loop {
        let place = dir.clone();
        match spawn_blocking(move || adjust(&place)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) if error.kind() == ErrorKind::StorageFull => {}
            Ok(Err(error)) => {
                return tracing::warn!(%error, "this voter cannot keep a ballast for a full disk");
            }
            Err(_) => return,
        }
        sleep(CHECK_INTERVAL).await;
    }
}

fn adjust(dir: &Path) -> io::Result<()> {
    let Some(space) = DiskSpace::of(dir) else {
        return Ok(());
    };
    let (path, bytes) = (dir.join(FILE), size(space));
    let is_whole = fs::metadata(&path).is_ok_and(|file| file.len() >= bytes);
    if space.free < bytes {
        release(dir)?;
    } else if !is_whole && space.free > space.reserve(None) + 2 * bytes {
        fallocate(File::create(&path)?, FallocateFlags::empty(), 0, bytes)?;
    }
    Ok(())
}

fn release(dir: &Path) -> io::Result<()> {
    if if_present(fs::remove_file(dir.join(FILE)))?.is_some() {
        tracing::error!("the disk is almost full; released the ballast to keep the log going");
    }
    Ok(())
}

/// True if so little is free that a write has probably failed for that reason.
pub fn is_exhausted(dir: &Path) -> bool {
    DiskSpace::of(dir).is_some_and(|space| space.free < 2 * size(space))
}

/// True if a node has too little room to start.
pub fn is_full(dir: &Path) -> bool {
    DiskSpace::of(dir).is_some_and(|space| space.free < size(space) / 2)
}

/// Waits until a node has room to start, and releases the ballast for that.
pub async fn wait_for_room(dir: &Path) {
    if is_full(dir)
        && let Err(error) = release(dir)
    {
        tracing::warn!(%error, "cannot release the ballast");
    }
    if is_full(dir) {
        tracing::error!(dir = %dir.display(), "the disk is full; the node starts as soon as there is room");
    }
    while is_full(dir) {
        sleep(CHECK_INTERVAL).await;
    }
}
