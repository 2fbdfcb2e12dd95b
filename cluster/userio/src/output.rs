//! Writes files so that they appear whole or not at all.
//!
//! [`OutputFile`] is for a file that a user has named: links are followed, an earlier file keeps its owner and mode,
//! and only a regular file of the expected kind is replaced. riftmesh's own files use
//! [`replace_file`](crate::path::replace_file).

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{XattrFlags, fsetxattr, getxattr};
use tempfile::NamedTempFile;

use crate::path::{folder_of, if_present};

/// The longest chain of links that Linux follows.
const LINKS_MAX: usize = 40;
const START_BYTES: u64 = 512;
/// The extended attribute that holds an access control list, and the limit on its size.
const ACCESS_LIST: &str = "system.posix_acl_access";
const ACCESS_LIST_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Clone, Copy)]
pub enum Replace {
    /// No file, as for backups and credentials.
    Nothing,
    /// An empty file, or an earlier output of the same kind.
    SameKind {
        /// The kind with its article, for errors: "a chart".
        name: &'static str,
        /// Returns true if a file that starts with these bytes is of the kind.
        recognises: fn(&[u8]) -> bool,
    },
    /// Any regular file, because the user has asked for that or the caller has read it.
    AnyFile,
}

/// A file that is being written under a temporary name. Dropping it leaves everything as it was. All its errors name
/// the path.
#[derive(Debug)]
pub struct OutputFile {
    typed: PathBuf,
    target: PathBuf,
    replace: Replace,
    temporary: NamedTempFile,
}

pub fn write_file(path: &Path, bytes: &[u8], replace: Replace) -> io::Result<()> {
    let mut file = OutputFile::create(path, replace)?;
    file.write_all(bytes)?;
    file.finish().map(drop)
}

/// Checks before long work that a file could be written. Unlike an open [`OutputFile`], this leaves nothing behind if
/// the process is interrupted.
pub fn check_output(path: &Path, replace: Replace) -> io::Result<()> {
    OutputFile::create(path, replace).map(drop)
}

/// Returns the path that remains after following links. It need not exist.
pub fn link_target(path: &Path) -> io::Result<PathBuf> {
    let mut target = path.to_owned();
    for _ in 0..=LINKS_MAX {
        match fs::read_link(&target) {
            Ok(next) => target = folder_of(&target).join(next),
            // Any trouble other than "not a link" comes up again when the path is opened.
            Err(_) => return Ok(target),
        }
    }
    Err(io::Error::other("its links form a cycle"))
}

impl OutputFile {
    pub fn create(path: &Path, replace: Replace) -> io::Result<Self> {
        Self::start(path, replace, 0o666).map_err(|error| unwritable(path, &error))
    }

    /// Starts a file that only its owner may read, unless it replaces one with another mode.
    pub fn create_private(path: &Path, replace: Replace) -> io::Result<Self> {
        Self::start(path, replace, 0o600).map_err(|error| unwritable(path, &error))
    }

    fn start(path: &Path, replace: Replace, mode: u32) -> io::Result<Self> {
        let target = link_target(path)?;
        let earlier = replaceable(path, replace)?;
        let folder = folder_of(&target);
        if target.as_os_str().as_encoded_bytes().ends_with(b"/") {
            return Err(io::Error::other("that is a folder's name; name a file"));
        }
        if !folder.try_exists()? {
            let missing = format!("there is no folder {}", folder.display());
            return Err(io::Error::new(ErrorKind::NotFound, missing));
        }
        // A replacement is private until it has the earlier file's owner and mode.
        let mode = if earlier.is_some() { 0o600 } else { mode };
        let temporary = tempfile::Builder::new()
            .prefix(".riftmesh-")
            .suffix(".part")
            .permissions(Permissions::from_mode(mode))
            .tempfile_in(folder)
            // The library's own message would name the temporary file.
            .map_err(|error| io::Error::from(error.kind()))?;
        if let Some(earlier) = earlier {
            inherit(temporary.as_file(), &target, &earlier)?;
        }
        Ok(Self {
            typed: path.to_owned(),
            target,
            replace,
            temporary,
        })
    }

    pub fn folder(&self) -> &Path {
        folder_of(&self.target)
    }

    /// Syncs the file, gives it its name, and returns its length. Fails if something has got in the way since the
    /// start.
    pub fn finish(self) -> io::Result<u64> {
        let typed = self.typed.clone();
        self.persist().map_err(|error| unwritable(&typed, &error))
    }

    fn persist(self) -> io::Result<u64> {
        self.temporary.as_file().sync_all()?;
        replaceable(&self.target, self.replace)?;
        let file = match self.replace {
            Replace::Nothing => self.temporary.persist_noclobber(&self.target)?,
            Replace::SameKind { .. } | Replace::AnyFile => self.temporary.persist(&self.target)?,
        };
        // A folder may allow writing but not reading. It cannot be synced then, and the file is complete all the same.
        File::open(folder_of(&self.target)).map_or(Ok(()), |folder| folder.sync_all())?;
        Ok(file.metadata()?.len())
    }
}

impl Write for OutputFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.temporary.as_file().write(bytes);
        written.map_err(|error| unwritable(&self.typed, &error))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the file at `path` if there is one. Fails if it must not be replaced.
fn replaceable(path: &Path, replace: Replace) -> io::Result<Option<Metadata>> {
    let Some(earlier) = if_present(fs::metadata(path))? else {
        return Ok(None);
    };
    let reason = match replace {
        _ if earlier.is_dir() => "it is a folder; name a file".to_owned(),
        _ if !earlier.is_file() => "it is a pipe, a socket or a device; name a file".to_owned(),
        Replace::Nothing => "it exists, and is not overwritten; choose another name".to_owned(),
        Replace::SameKind { name, recognises } if !is_empty_or(recognises, path)? => {
            format!("it exists and is not {name}; choose another name, or remove it first")
        }
        Replace::SameKind { .. } | Replace::AnyFile => return Ok(Some(earlier)),
    };
    Err(io::Error::new(ErrorKind::AlreadyExists, reason))
}

fn is_empty_or(recognises: fn(&[u8]) -> bool, path: &Path) -> io::Result<bool> {
    let mut start = Vec::new();
    File::open(path)?
        .take(START_BYTES)
        .read_to_end(&mut start)?;
    Ok(start.is_empty() || recognises(&start))
}

/// Gives `file` the owner and rights of the file that it replaces, so that a service can still read what root changed.
fn inherit(file: &File, path: &Path, earlier: &Metadata) -> io::Result<()> {
    let (own, user, group) = (file.metadata()?, earlier.uid(), earlier.gid());
    if (own.uid(), own.gid()) != (user, group) {
        fchown(file, Some(user), Some(group)).map_err(|error| {
            let reason = if own.uid() == user {
                format!("you are not in its group {group}, which it must keep; run this as root")
            } else {
                format!("it must keep its owner {user}; run this as that user or as root")
            };
            io::Error::new(error.kind(), reason)
        })?;
    }
    file.set_permissions(earlier.permissions())?;
    let mut list = vec![0; ACCESS_LIST_BYTES_MAX];
    // Most files have no such list, and some file systems know none.
    if let Ok(length) = getxattr(path, ACCESS_LIST, &mut list[..]) {
        fsetxattr(file, ACCESS_LIST, &list[..length], XattrFlags::empty())?;
    }
    Ok(())
}

fn unwritable(path: &Path, error: &io::Error) -> io::Error {
    let text = format!("cannot write {}: {error}", path.display());
    io::Error::new(error.kind(), text)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{chown, symlink};
    use std::os::unix::net::UnixListener;

    use super::*;

    const CHART: Replace = Replace::SameKind {
        name: "a chart",
        recognises: |start| start.starts_with(b"<svg"),
    };

    #[test]
    fn links_are_followed_and_owner_and_mode_are_kept() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        fs::create_dir(at("real")).unwrap();
        symlink("real/chart", at("link")).unwrap();
        symlink("link", at("again")).unwrap();
        write_file(&at("again"), b"<svg 1", CHART).unwrap();
        fs::set_permissions(at("real/chart"), Permissions::from_mode(0o640)).unwrap();
        // Only root can give a file away. For other users the owner stays the same anyway.
        chown(at("real/chart"), Some(12_345), Some(54_321)).ok();
        let facts = || {
            let file = fs::metadata(at("real/chart")).unwrap();
            (file.uid(), file.gid(), file.mode())
        };
        let before = facts();
        write_file(&at("again"), b"<svg 2", CHART).unwrap();
        assert_eq!(fs::read(at("real/chart")).unwrap(), b"<svg 2");
        assert_eq!(facts(), before);
        assert!(at("link").is_symlink() && at("again").is_symlink());
    }

    /// The list is `user::rw- user:12345:r-- group::--- mask::r-- other::---`.
    #[test]
    fn an_access_control_list_is_kept() {
        let entries: [(u16, u16, u32); 5] = [
            (1, 6, !0),
            (2, 4, 12_345),
            (4, 0, !0),
            (16, 4, !0),
            (32, 0, !0),
        ];
        let mut list = 2_u32.to_le_bytes().to_vec();
        for (tag, rights, id) in entries {
            list.extend(
                [
                    &tag.to_le_bytes()[..],
                    &rights.to_le_bytes(),
                    &id.to_le_bytes(),
                ]
                .concat(),
            );
        }
        let file = NamedTempFile::new().unwrap();
        fsetxattr(&file, ACCESS_LIST, &list, XattrFlags::empty()).unwrap();
        write_file(file.path(), b"<svg", CHART).unwrap();
        let mut kept = vec![0; list.len()];
        getxattr(file.path(), ACCESS_LIST, &mut kept[..]).unwrap();
        assert_eq!(kept, list);
    }

    #[test]
    fn only_a_regular_file_of_the_same_kind_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        fs::write(at("notes"), "notes").unwrap();
        fs::write(at("empty"), "").unwrap();
        fs::create_dir(at("folder")).unwrap();
        symlink("notes", at("link")).unwrap();
        symlink("cycle", at("cycle")).unwrap();
        let _socket = UnixListener::bind(at("socket")).unwrap();
        for (name, replace, reason) in [
            ("notes", CHART, "is not a chart"),
            ("link", CHART, "is not a chart"),
            ("empty", Replace::Nothing, "not overwritten"),
            ("folder", Replace::AnyFile, "is a folder"),
            ("socket", Replace::AnyFile, "a socket"),
            ("cycle", Replace::AnyFile, "cycle"),
            ("new/", CHART, "a folder's name"),
            ("no/chart", CHART, "there is no folder"),
        ] {
            let error = write_file(&at(name), b"<svg", replace).unwrap_err();
            let error = error.to_string();
            assert!(error.contains(name) && error.contains(reason), "{error}");
        }
        assert_eq!(fs::read(at("notes")).unwrap(), b"notes");
        write_file(&at("empty"), b"<svg", CHART).unwrap();
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 6);
    }

    #[test]
    fn a_file_that_appears_meanwhile_is_kept() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("chart");
        let slow = OutputFile::create(&path, CHART).unwrap();
        fs::write(&path, "notes").unwrap();
        slow.finish().unwrap_err();
        assert_eq!(fs::read(&path).unwrap(), b"notes");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
