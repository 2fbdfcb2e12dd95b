//! Replaces a log directory with a new one, so that a crash at any moment leaves one of the two intact.

use std::fs;
use std::path::{Path, PathBuf};

use crate::disk::HostDisk;
use crate::durable;
use crate::error::{Doing, Result};

/// Returns the current location of the log for `path`, if it exists. After a crash between the two renames of a swap,
/// the log is in the `.old` directory.
pub fn current_location(path: &Path) -> Option<PathBuf> {
    [path.to_owned(), old_path(path)]
        .into_iter()
        .find(|place| place.exists())
}

/// Clears and returns the path at which to build the new directory.
pub fn begin(path: &Path) -> Result<PathBuf> {
    let fresh = path.with_extension("fresh");
    remove(&fresh)?;
    Ok(fresh)
}

/// Replaces `path` with the directory `fresh`, which must be durable. A crash between the two renames leaves the
/// original in the `.old` directory, from which [`finish`] restores it.
pub fn put(fresh: &Path, path: &Path) -> Result<()> {
    durable::rename(&HostDisk, path, &old_path(path))?;
    durable::rename(&HostDisk, fresh, path)?;
    remove(&old_path(path))
}

/// Completes or undoes a replacement that a crash interrupted.
pub fn finish(path: &Path) -> Result<()> {
    if !path.exists() && old_path(path).exists() {
        durable::rename(&HostDisk, &old_path(path), path)?;
    }
    begin(path)?;
    remove(&old_path(path))
}

fn old_path(path: &Path) -> PathBuf {
    path.with_extension("old")
}

fn remove(directory: &Path) -> Result<()> {
    if !directory.exists() {
        return Ok(());
    }
    fs::remove_dir_all(directory).doing("remove", directory)
}
