//! A JSON file of key records, for a server without a cluster.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::Context;
use riftmesh_statemachine::trust::keys::{KeyRecord, KeyTable, KeyVerb};
use riftmesh_userio::json;
use riftmesh_userio::output::{OutputFile, Replace, link_target};
use riftmesh_userio::path::folder_of;
use riftmesh_userio::text::read_text;

/// Several times the size of a full table.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// A blank file has no keys.
pub fn read(path: &Path) -> anyhow::Result<Vec<KeyRecord>> {
    // A server reads the file again and again, so `-` is a name like any other here.
    let file = Path::new(".").join(path);
    let file = if path == Path::new("-") { &file } else { path };
    let name = path.display();
    let foreign = || format!("{name} was not written by `riftmesh key create --file`");
    match read_text(file, FILE_BYTES_MAX)?.trim_end() {
        "" => Ok(Vec::new()),
        text => json::parse(text).with_context(foreign),
    }
}

/// Applies a change atomically. A missing file is created.
pub fn change(path: &Path, verb: &KeyVerb) -> anyhow::Result<()> {
    let unwritable = || format!("cannot write {}", path.display());
    let target = link_target(path).with_context(unwritable)?;
    // Without the lock, a concurrent change could undo a revocation. It is on the folder because the file is replaced.
    let lock = File::open(folder_of(&target)).with_context(unwritable)?;
    lock.lock().with_context(unwritable)?;
    let mut next = OutputFile::create_private(path, Replace::AnyFile)?;
    let mut table = KeyTable::default();
    if let Ok(file) = path.metadata() {
        // The other names would keep the old contents, in which a revoked key is still in force.
        anyhow::ensure!(
            file.nlink() == 1,
            "{} has other names (hard links), which would keep the old keys; make those symbolic links, or remove them",
            path.display()
        );
        table = read(path)?.into();
    }
    table.apply(verb)?;
    writeln!(next, "{}", serde_json::to_string_pretty(&table)?)?;
    next.finish()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::keys::ring::KeyRing;
    use crate::keys::test_keys;
    use riftmesh_base::Scope;

    #[tokio::test]
    async fn a_ring_follows_concurrent_changes_of_its_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = &folder.path().join("keys.json");
        assert!(KeyRing::of_file(path).is_err());
        std::fs::write(path, "\u{feff}\r\n").unwrap();
        let ring = KeyRing::of_file(path).unwrap();
        let keys = [Scope::Play; 4].map(test_keys::key);
        std::thread::scope(|threads| {
            for (_, record) in &keys {
                threads.spawn(|| change(path, &KeyVerb::Create(record.clone())).unwrap());
            }
        });
        for (key, record) in keys {
            assert_eq!(ring.verify(&key).await, Ok(record));
        }
    }
}
