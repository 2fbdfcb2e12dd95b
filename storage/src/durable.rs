//! Writing files so that a crash at any moment leaves the old content or the new, never a mixture.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::disk::FileSystem;
use crate::error::{Doing, Result, StorageError};

/// Returns the temporary path that [`replace_file`] uses for `path`: the full name with `.tmp` appended.
pub fn temp_path(path: &Path) -> PathBuf {
    path.with_added_extension("tmp")
}

/// Atomically and durably replaces the file at `path` with `content`. Writes and syncs a temporary file (see
/// [`temp_path`]), renames it to `path` and syncs the directory.
///
/// After an error, `path` holds either the old or the new content. A partly written temporary file is removed if
/// possible.
pub fn replace_file(disk: &dyn FileSystem, path: &Path, content: &[&[u8]]) -> Result<()> {
    let temp = temp_path(path);
    let written = write_file(disk, &temp, content);
    if written.is_err() {
        // A partial file would keep a full disk full. If removing it fails too, report the first error.
        disk.remove_file(&temp).ok();
    }
    written?;
    rename(disk, &temp, path)
}

/// Writes and syncs a new file; its name is not durable yet.
fn write_file(disk: &dyn FileSystem, path: &Path, content: &[&[u8]]) -> Result<()> {
    let file = disk.create(path).doing("create", path)?;
    let mut offset = 0;
    for part in content {
        file.write_all_at(part, offset).doing("write", path)?;
        offset += part.len() as u64;
    }
    file.sync().doing("sync", path)
}

/// Reads a whole file. Returns `None` if it does not exist.
pub fn read_file(disk: &dyn FileSystem, path: &Path) -> Result<Option<Vec<u8>>> {
    let file = match disk.open(path, true) {
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(None),
        opened => opened.doing("read", path)?,
    };
    let len = usize::try_from(file.length().doing("read", path)?)
        .map_err(|_| StorageError::damaged(path, "it is too long to be read"))?;
    let mut bytes = vec![0; len];
    let filled = file.fill_at(&mut bytes, 0).doing("read", path)?;
    bytes.truncate(filled);
    Ok(Some(bytes))
}

/// Renames `from` to `to` within one file system and syncs the target's directory.
pub fn rename(disk: &dyn FileSystem, from: &Path, to: &Path) -> Result<()> {
    disk.rename(from, to).doing("rename", from)?;
    sync_directory(disk, parent(to))
}

/// Makes the names in a directory durable.
pub fn sync_directory(disk: &dyn FileSystem, path: &Path) -> Result<()> {
    disk.sync_directory(path).doing("sync", path)
}

/// Durably creates a directory and its parents. Existing directories are synced too, because an earlier process may
/// have crashed between creating and syncing them.
pub fn create_directory(disk: &dyn FileSystem, path: &Path) -> Result<()> {
    let above = parent(path);
    // Visit existing parents too, because a failed start may have left any of them unsynced.
    if above != path {
        create_directory(disk, above)?;
    }
    if !disk.is_directory(path)
        && let Err(e) = disk.create_directory(path)
        && e.kind() != ErrorKind::AlreadyExists
    {
        return Err(StorageError::io("create", path, &e));
    }
    match disk.sync_directory(above) {
        Err(e) if !can_be_synced(&e) => Ok(()),
        synced => synced.doing("sync", above),
    }
}

/// Returns false if `error` means that this process cannot sync the directory at all. That applies to automounted
/// homes, read-only system images and other users' directories, whose durability is their owner's concern.
fn can_be_synced(error: &std::io::Error) -> bool {
    !matches!(
        error.kind(),
        ErrorKind::PermissionDenied
            | ErrorKind::InvalidInput
            | ErrorKind::Unsupported
            | ErrorKind::ReadOnlyFilesystem
    )
}

/// Removes a file that may be absent; the removal need not be durable.
pub fn remove_if_present(disk: &dyn FileSystem, path: &Path) -> Result<()> {
    match disk.remove_file(path) {
        Err(e) if e.kind() != ErrorKind::NotFound => Err(StorageError::io("remove", path, &e)),
        _ => Ok(()),
    }
}

/// Returns the parent directory. The parent of a bare name is `.`, and the root is its own parent.
fn parent(path: &Path) -> &Path {
    match path.parent() {
        None => path,
        Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
        Some(parent) => parent,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::HostDisk;

    /// Directories in `/proc` reject fsync, as an automounter's directories do.
    #[cfg(target_os = "linux")]
    #[test]
    fn unsyncable_parent_directories_are_ignored() {
        let above = Path::new("/proc/self");
        let refused = HostDisk.sync_directory(above).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::InvalidInput);
        create_directory(&HostDisk, &above.join("task")).unwrap();
        let error = create_directory(&HostDisk, &above.join("new")).unwrap_err();
        assert!(error.to_string().contains("/proc/self/new"), "{error}");
    }
}
