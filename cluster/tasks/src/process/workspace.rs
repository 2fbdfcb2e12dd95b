//! The folders in which a program runs. They serve one job after another, because making them costs more than a short
//! job does.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

const PARTS: [&str; 3] = ["input", "output", "state"];

/// A job's folder with `input`, `output` and `state`, and a home folder beside it.
#[derive(Debug, Clone)]
pub struct Workspace(PathBuf);

impl Workspace {
    pub fn at(folder: PathBuf) -> Self {
        Self(folder)
    }

    /// Returns the folder that holds all others. The program cannot replace this one.
    pub fn folder(&self) -> &Path {
        &self.0
    }

    pub fn job(&self) -> PathBuf {
        self.0.join("job")
    }

    pub fn home(&self) -> PathBuf {
        self.0.join("home")
    }

    /// Returns `input`, `output` or `state`.
    pub fn part(&self, name: &str) -> PathBuf {
        self.job().join(name)
    }

    /// True unless the part is an empty folder or missing.
    pub fn has_files(&self, part: &str) -> bool {
        match self.part(part).read_dir() {
            Ok(mut entries) => entries.next().is_some(),
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        }
    }

    /// True if the job's folder has its empty parts, and nothing else but `job.json`.
    pub fn is_clean(&self) -> bool {
        let names = self.job().read_dir().into_iter().flatten().flatten();
        let others = names.filter(|entry| entry.file_name() != "job.json");
        let parts = others.map(|entry| {
            let is_folder = entry.file_type().is_ok_and(|kind| kind.is_dir());
            PARTS
                .iter()
                .any(|part| entry.file_name() == *part && is_folder && !self.has_files(part))
        });
        parts.take(PARTS.len() + 1).eq([true; 3])
    }

    /// Creates the folders, or empties the job's. That one stays, because a warm program is in it.
    pub fn reset(&self) -> io::Result<()> {
        fs::create_dir_all(self.home())?;
        fs::create_dir_all(self.job())?;
        if self.job().is_symlink() {
            return Err(io::Error::other("the program has replaced its folder"));
        }
        for entry in self.job().read_dir()? {
            Self::remove_tree(&entry?.path())?;
        }
        PARTS
            .iter()
            .try_for_each(|part| fs::create_dir(self.part(part)))
    }

    /// Removes a file or a folder, also if a program has made folders in it read-only.
    pub fn remove_tree(path: &Path) -> io::Result<()> {
        if !path.symlink_metadata()?.is_dir() {
            return fs::remove_file(path);
        }
        fs::remove_dir_all(path).or_else(|_| {
            walk(path, |folder, metadata| {
                if metadata.is_dir() {
                    fs::set_permissions(folder, Permissions::from_mode(0o700)).ok();
                }
            });
            fs::remove_dir_all(path)
        })
    }

    /// Returns the bytes that its files take on the disk.
    pub fn bytes(&self) -> u64 {
        let mut bytes = 0;
        walk(&self.0, |_, metadata| bytes += metadata.blocks() * 512);
        bytes
    }
}

/// Visits each entry before those in it, and follows no link.
pub(super) fn walk(top: &Path, mut visit: impl FnMut(&Path, &fs::Metadata)) {
    let mut open = vec![top.to_owned()];
    while let Some(path) = open.pop() {
        let Ok(metadata) = path.symlink_metadata() else {
            continue;
        };
        visit(&path, &metadata);
        if metadata.is_dir() {
            let entries = path.read_dir().into_iter().flatten().flatten();
            open.extend(entries.map(|entry| entry.path()));
        }
    }
}
