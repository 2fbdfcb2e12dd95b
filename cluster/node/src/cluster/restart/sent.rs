//! The binaries that were sent to a node. They are in its data directory, because a service can write nowhere else.

use std::fs::{self, File, Permissions};
use std::io::{self};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use riftmesh_base::BlobHash;
use riftmesh_userio::output::{Replace, write_file};
use riftmesh_userio::path::if_present;

use crate::runtime::executable::BUILDS;

/// The file with two hashes: that of the binary to run, and that of the installed one which it stands in for.
const CHOICE: &str = "chosen";

/// The folder of the sent binaries, each named by its hash.
pub struct SentBuilds(PathBuf);

impl SentBuilds {
    pub fn of(dir: &Path) -> Self {
        Self(dir.join(BUILDS))
    }

    pub fn path(&self, hash: BlobHash) -> PathBuf {
        self.0.join(hash.to_string())
    }

    /// Copies a download into the folder, and makes it executable.
    pub fn store(&self, hash: BlobHash, download: &Path) -> anyhow::Result<()> {
        let (path, part) = (self.path(hash), self.0.join("sent.part"));
        let stored = || {
            fs::create_dir_all(&self.0)?;
            let mut file = File::create(&part)?;
            io::copy(&mut File::open(download)?, &mut file)?;
            file.set_permissions(Permissions::from_mode(0o700))?;
            file.sync_all()?;
            ensure!(hash_of(&part)? == hash, "it is damaged");
            Ok(fs::rename(&part, &path)?)
        };
        stored().with_context(|| format!("cannot store {}", path.display()))
    }

    /// Makes later starts run `sent`, or the installed binary again.
    pub fn choose(&self, sent: Option<BlobHash>, installed: &Path) -> anyhow::Result<()> {
        let file = self.0.join(CHOICE);
        let changed = match sent {
            Some(sent) => {
                let text = format!("{sent} {}\n", hash_of(installed)?);
                write_file(&file, text.as_bytes(), Replace::AnyFile)
            }
            None if file.exists() => fs::remove_file(&file),
            None => Ok(()),
        };
        changed.with_context(|| format!("cannot change {}", file.display()))
    }

    /// Returns the chosen binary, unless the operator has installed another one since.
    pub fn chosen(&self, installed: &Path) -> anyhow::Result<Option<BlobHash>> {
        let read = || {
            let Some(text) = if_present(fs::read_to_string(self.0.join(CHOICE)))? else {
                return Ok(None);
            };
            let hashes = text.trim().split_once(' ');
            let (sent, replaced) = hashes.context("its record is damaged")?;
            if hash_of(installed)? != replaced.parse()? {
                return Ok(None);
            }
            let sent = sent.parse()?;
            ensure!(hash_of(&self.path(sent))? == sent, "it is damaged");
            Ok(Some(sent))
        };
        let folder = self.0.display();
        read().with_context(|| format!("cannot use the binary of the last rollout; delete {folder} to run the installed one"))
    }

    /// Deletes the other binaries. One that cannot be deleted only takes room until the next restart.
    pub fn keep_only(&self, kept: &[Option<BlobHash>]) {
        for entry in fs::read_dir(&self.0).into_iter().flatten().flatten() {
            let hash = entry.file_name().to_string_lossy().parse().ok();
            if hash.is_some() && !kept.contains(&hash) {
                fs::remove_file(entry.path()).ok();
            }
        }
    }
}

fn hash_of(path: &Path) -> anyhow::Result<BlobHash> {
    let mut hasher = blake3::Hasher::new();
    let read = File::open(path).and_then(|file| hasher.update_reader(file).map(drop));
    read.with_context(|| format!("cannot read {}", path.display()))?;
    Ok(BlobHash(hasher.finalize().into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sent_binary_stands_in_until_another_is_installed() {
        let dir = tempfile::tempdir().unwrap();
        let (installed, download) = (dir.path().join("installed"), dir.path().join("download"));
        fs::write(&installed, "old").unwrap();
        fs::write(&download, "new").unwrap();
        let (builds, new) = (SentBuilds::of(dir.path()), BlobHash::of(b"new"));
        assert!(builds.store(BlobHash::of(b"other"), &download).is_err());
        builds.store(new, &download).unwrap();
        assert_eq!(builds.chosen(&installed).unwrap(), None);

        builds.choose(Some(new), &installed).unwrap();
        let record = fs::read_to_string(dir.path().join("builds/chosen")).unwrap();
        assert_eq!(record, format!("{new} {}\n", BlobHash::of(b"old")));
        assert_eq!(builds.chosen(&installed).unwrap(), Some(new));

        fs::write(builds.path(new), "rotten").unwrap();
        assert!(builds.chosen(&installed).is_err());
        fs::write(&installed, "newer").unwrap();
        assert_eq!(builds.chosen(&installed).unwrap(), None);
    }
}
