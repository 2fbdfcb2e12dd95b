//! Finds the running binary. A node starts its jobs from it, also after a package has replaced the file.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::{fs, io};

use riftmesh_base::build::uses_linux;

pub(crate) const BUILDS: &str = "builds";

static KEPT: OnceLock<PathBuf> = OnceLock::new();

/// Returns a path that starts the running binary.
pub fn running() -> PathBuf {
    if uses_linux() {
        return "/proc/self/exe".into();
    }
    let found = KEPT.get().cloned().or_else(|| std::env::current_exe().ok());
    found.unwrap_or_else(|| "riftmesh".into())
}

/// Copies the running binary into a data directory, on systems that cannot start a file once it has been replaced.
pub(crate) fn keep_in(dir: &Path) -> io::Result<()> {
    if uses_linux() {
        return Ok(());
    }
    let folder = std::path::absolute(dir)?.join(BUILDS);
    let (part, kept) = (folder.join("riftmesh.part"), folder.join("riftmesh"));
    fs::create_dir_all(&folder)?;
    if running() != kept {
        fs::copy(running(), &part).inspect_err(|_| drop(fs::remove_file(&part)))?;
        fs::rename(part, &kept)?;
    }
    KEPT.get_or_init(|| kept);
    Ok(())
}
