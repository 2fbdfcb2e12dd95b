//! Small per-node disks in memory, which can be filled and can optionally simulate power cuts.

mod forgetful;
mod fuse;
mod volume;

use std::ffi::CString;
use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::Context;
use rustix::mount::{MountFlags, mount};

pub use forgetful::{ForgetfulDisk, PowerCut, missing};
pub use volume::{SectorLoss, Volume};

/// The size of a disk, far more than a node writes in one run.
const MIB: u32 = 192;
const FILLER: &str = "filler";
/// The file that a voter deletes when its disk is full.
const BALLAST: &str = "ballast";

/// A mounted disk. It is unmounted when its sandbox exits.
#[derive(Debug, Clone)]
pub struct NodeDisk {
    at: PathBuf,
    /// The FUSE disk, if power cuts are supported.
    pub power: Option<ForgetfulDisk>,
}

impl NodeDisk {
    /// Mounts an empty disk at `at`: a [`ForgetfulDisk`] if `forgetful` is set and FUSE is available, else a tmpfs.
    /// Needs root or a sandbox.
    pub fn mount(at: &Path, forgetful: bool) -> anyhow::Result<Self> {
        std::fs::create_dir_all(at).with_context(|| format!("cannot create {}", at.display()))?;
        let power = if forgetful && missing().is_none() {
            Some(ForgetfulDisk::mount(at, Volume::new((MIB as usize) << 20))?)
        } else {
            let size = CString::new(format!("size={MIB}m"))?;
            mount("none", at, "tmpfs", MountFlags::empty(), Some(&*size))
                .with_context(|| format!("cannot mount a disk at {}", at.display()))?;
            None
        };
        let at = at.to_owned();
        Ok(Self { at, power })
    }

    /// Fills the disk, except for a ballast that its voter releases meanwhile.
    pub fn fill(&self) -> anyhow::Result<()> {
        write_until_full(File::create(self.at.join(FILLER))?).context("filling a disk")
    }

    /// True if appending to the filler file fails for lack of space.
    pub fn is_full(&self) -> bool {
        let filler = OpenOptions::new().append(true).open(self.at.join(FILLER));
        filler.is_ok_and(|mut file| {
            let refused = file.write_all(&[0; 4_096]);
            refused.is_err_and(|error| error.kind() == ErrorKind::StorageFull)
        })
    }

    /// True if the disk is still filled, and its voter has no ballast left.
    pub fn has_released_ballast(&self) -> bool {
        self.at.join(FILLER).exists() && !self.at.join(BALLAST).exists()
    }

    pub fn free(&self) -> std::io::Result<()> {
        match std::fs::remove_file(self.at.join(FILLER)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }
}

/// Writes zeros in ever smaller blocks until none fits.
fn write_until_full(mut file: impl Write) -> std::io::Result<()> {
    // Each size fills only what the one before can leave. A voter may release its ballast meanwhile, and to fill that
    // byte by byte would take over a minute.
    let mut room = (MIB as usize) << 20;
    for length in [1 << 20, 4_096, 1] {
        let block = vec![0_u8; length];
        for _ in 0..room / length {
            match file.write_all(&block) {
                Err(error) if error.kind() == ErrorKind::StorageFull => break,
                written => written?,
            }
        }
        room = length;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A disk on which `ballast` bytes become free at the first write of a single byte.
    struct Disk {
        free: usize,
        ballast: usize,
        writes: usize,
    }

    impl Write for Disk {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.writes += 1;
            if bytes.len() == 1 {
                self.free += std::mem::take(&mut self.ballast);
            }
            let left = self.free.checked_sub(bytes.len());
            self.free = left.ok_or(ErrorKind::StorageFull)?;
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn filling_takes_few_writes_even_if_a_ballast_is_released() {
        for ballast in [0, 10 << 20] {
            let mut disk = Disk {
                free: (100 << 20) - 1,
                ballast,
                writes: 0,
            };
            write_until_full(&mut disk).unwrap();
            assert!(disk.free <= ballast);
            assert!(disk.writes < 5_000, "{} writes", disk.writes);
        }
    }
}
