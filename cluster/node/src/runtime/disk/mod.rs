//! The room on the disk of the data directory.

pub(crate) mod ballast;

use std::path::Path;

use riftmesh_statemachine::State;

use super::settings::{Mebibytes, Setting, declare};

declare! {
    /// The free space below which a disk counts as full: its node claims no job and copies no file. Until it is set, a
    /// disk under 10 GiB keeps a tenth of its size.
    const RESERVE: Setting<Mebibytes> = Setting::new("health.disk-reserve-mib", Mebibytes(1_024));
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// The bytes that this user may still write.
    pub free: u64,
    pub total: u64,
}

impl DiskSpace {
    /// Measures the file system of a directory. Returns `None` if it reports no size.
    pub fn of(dir: &Path) -> Option<Self> {
        let disk = rustix::fs::statvfs(dir).ok()?;
        (disk.f_blocks > 0).then_some(Self {
            free: disk.f_bavail.saturating_mul(disk.f_frsize),
            total: disk.f_blocks.saturating_mul(disk.f_frsize),
        })
    }

    /// Returns the bytes to keep free, given the operator's choice.
    pub fn reserve(self, chosen_mib: Option<u64>) -> u64 {
        let usual = (RESERVE.default.0 << 20).min(self.total / 10);
        chosen_mib.map_or(usual, |mib| mib.saturating_mul(1 << 20))
    }

    pub fn is_short(self, chosen_mib: Option<u64>) -> bool {
        self.free < self.reserve(chosen_mib)
    }
}

/// Returns the reserve in MiB, if the operator has chosen a valid one.
pub fn chosen_reserve(state: &State) -> Option<u64> {
    state.setting(RESERVE.key)?;
    RESERVE.read(state).ok().map(|reserve| reserve.0)
}
