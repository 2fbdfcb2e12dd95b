//! The files of a package, in memory.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use tempfile::TempDir;

/// The mode and the contents of each file, by its path.
#[derive(Clone, Default)]
pub struct PackageTree(pub BTreeMap<String, (u32, Vec<u8>)>);

impl PackageTree {
    pub fn add(&mut self, path: impl Into<String>, bytes: impl Into<Vec<u8>>) {
        self.0.insert(path.into(), (0o644, bytes.into()));
    }

    pub fn add_program(&mut self, path: &str, bytes: Vec<u8>) {
        self.0.insert(path.to_owned(), (0o755, bytes));
    }

    pub fn add_compressed(&mut self, path: &str, bytes: &[u8]) -> io::Result<()> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(bytes)?;
        self.add(path, encoder.finish()?);
        Ok(())
    }

    pub fn below(self, folder: &str) -> Self {
        let moved = |(path, file)| (format!("{folder}/{path}"), file);
        Self(self.0.into_iter().map(moved).collect())
    }

    /// Writes the files into a scratch folder, with modes that do not depend on the umask.
    pub fn stage(&self) -> io::Result<TempDir> {
        let stage = tempfile::tempdir()?;
        for (path, (mode, bytes)) in &self.0 {
            let file = stage.path().join(path);
            fs::create_dir_all(file.with_file_name(""))?;
            fs::write(&file, bytes)?;
            fs::set_permissions(file, Permissions::from_mode(*mode))?;
            for folder in Path::new(path).ancestors().skip(1) {
                fs::set_permissions(stage.path().join(folder), Permissions::from_mode(0o755))?;
            }
        }
        Ok(stage)
    }
}

/// Reads the files that are directly in a folder.
pub fn files_in(folder: &Path) -> io::Result<BTreeMap<String, Vec<u8>>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            let name = entry.file_name().to_string_lossy().into_owned();
            files.insert(name, fs::read(entry.path())?);
        }
    }
    Ok(files)
}
