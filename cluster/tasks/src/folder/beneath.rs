//! Reaches into a folder without following links, which a program or an earlier download may have put there.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{AtFlags, CWD, Mode, OFlags, linkat, mkdirat, open, openat, symlinkat};
use rustix::io::Errno;

const FOLDER: OFlags = OFlags::DIRECTORY.union(OFlags::CLOEXEC);

pub(super) fn open_folder(base: &Path, path: &Path, creates: bool) -> io::Result<OwnedFd> {
    let mut folder = open(base, FOLDER, Mode::empty())?;
    for part in path.strip_prefix(base).map_err(io::Error::other)? {
        let enter = |outer: &OwnedFd| openat(outer, part, FOLDER | OFlags::NOFOLLOW, Mode::empty());
        folder = match enter(&folder) {
            Err(Errno::NOENT) if creates => {
                match mkdirat(&folder, part, Mode::RWXU | Mode::RWXG | Mode::RWXO) {
                    // Several parts of a folder may be unpacked at once.
                    Ok(()) | Err(Errno::EXIST) => enter(&folder)?,
                    Err(error) => return Err(error.into()),
                }
            }
            entered => entered?,
        };
    }
    Ok(folder)
}

fn split(path: &Path) -> io::Result<(&Path, &std::ffi::OsStr)> {
    let parts = path.parent().zip(path.file_name());
    parts.ok_or_else(|| io::ErrorKind::InvalidInput.into())
}

/// Opens a file for reading. It does not wait if a FIFO has taken the file's place.
pub(crate) fn open_file(base: &Path, path: &Path) -> io::Result<File> {
    let (folder, name) = split(path)?;
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let folder = open_folder(base, folder, false)?;
    Ok(openat(folder, name, flags, Mode::empty())?.into())
}

/// Creates a new file, and the folders on its way.
pub fn create_file(base: &Path, path: &Path, is_executable: bool) -> io::Result<File> {
    let (folder, name) = split(path)?;
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let mode = Mode::from_raw_mode(if is_executable { 0o777 } else { 0o666 });
    Ok(openat(open_folder(base, folder, true)?, name, flags, mode)?.into())
}

/// Gives the file `original` the further name `path`, and creates the folders on its way.
pub(super) fn create_hard_link(base: &Path, path: &Path, original: &Path) -> io::Result<()> {
    let (folder, name) = split(path)?;
    let folder = open_folder(base, folder, true)?;
    Ok(linkat(CWD, original, folder, name, AtFlags::empty())?)
}

/// Creates the link `path` in `base`, and the folders on its way. Fails if the way passes a link, from where the target
/// would mean another place.
pub fn create_link(base: &Path, path: &Path, target: &str) -> io::Result<()> {
    let (folder, name) = split(path)?;
    Ok(symlinkat(target, open_folder(base, folder, true)?, name)?)
}
