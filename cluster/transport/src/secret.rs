//! Files that only their owner may read.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use pem::{EncodeConfig, LineEnding, Pem};
use riftmesh_userio::path::replace_file;
use riftmesh_userio::text::decode_text;
use rustix::fs::{StatVfsMountFlags, fstatvfs};
use rustix::process::geteuid;

use crate::identity::{CredentialError, malformed};

const OTHERS: u32 = 0o077;
const GROUP_READS: u32 = 0o040;
/// The size limit of a secret file. A PEM file with a key and a few certificates is a few KiB.
const SECRET_BYTES_MAX: u64 = 64 << 10;

/// Atomically and durably writes `text` to `path` with mode 0600.
pub(crate) fn write(path: &Path, text: &str) -> Result<(), CredentialError> {
    replace_file(path, text.as_bytes(), 0o600).map_err(unusable(path))
}

/// Returns true if `mode` is private enough. Group read is allowed if this process cannot change the mode, because
/// systemd (`LoadCredential=`) and Kubernetes (`fsGroup`) provide credentials to a service that way.
fn is_secret(mode: u32, can_change: bool) -> bool {
    let others = mode & OTHERS;
    others == 0 || others == GROUP_READS && !can_change
}

fn can_change(file: &File, owner: u32) -> io::Result<bool> {
    let user = geteuid();
    let may = user.is_root() || user.as_raw() == owner;
    let is_fixed = fstatvfs(file)?.f_flag.contains(StatVfsMountFlags::RDONLY);
    Ok(may && !is_fixed)
}

/// Reads a secret file. Fails if other users can read it.
pub(crate) fn read(path: &Path) -> Result<String, CredentialError> {
    let disk = unusable(path);
    let file = File::open(path).map_err(disk)?;
    let metadata = file.metadata().map_err(disk)?;
    let mode = metadata.permissions().mode() & 0o777;
    if !is_secret(mode, can_change(&file, metadata.uid()).map_err(disk)?) {
        let path = path.to_owned();
        return Err(CredentialError::Permissions { path, mode });
    }
    let (path, length) = (path.display(), metadata.len());
    if mode & OTHERS != 0 {
        tracing::info!(%path, "accepting a group-readable credential because this process cannot change its mode");
    }
    if length > SECRET_BYTES_MAX {
        let reason =
            format!("{path} has {length} bytes, a credential has at most {SECRET_BYTES_MAX}");
        return Err(malformed(reason));
    }
    let mut bytes = Vec::new();
    decode_text(file).read_to_end(&mut bytes).map_err(disk)?;
    String::from_utf8(bytes)
        .map_err(|_| malformed(format!("{path} is not text; unpack it, or copy it again")))
}

fn unusable(path: &Path) -> impl Fn(io::Error) -> CredentialError + Copy {
    |error| CredentialError::Disk {
        path: path.to_owned(),
        error: error.to_string(),
    }
}

pub(crate) fn pem(label: &str, der: &[u8]) -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    pem::encode_config(&Pem::new(label, der), config)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_read_is_allowed_only_if_the_mode_is_fixed() {
        for (mode, can_change, expected) in [
            (0o600, true, true),
            (0o400, false, true),
            (0o440, false, true),
            (0o640, false, true),
            (0o440, true, false),
            (0o444, false, false),
            (0o660, false, false),
            (0o604, false, false),
        ] {
            assert_eq!(
                is_secret(mode, can_change),
                expected,
                "{mode:o} {can_change}"
            );
        }
    }

    #[test]
    fn only_the_owner_and_root_can_change_permissions() {
        let folder = tempfile::tempdir().unwrap();
        let file = File::create(folder.path().join("secret")).unwrap();
        let owner = file.metadata().unwrap().uid();
        assert!(can_change(&file, owner).unwrap());
        let is_root = geteuid().is_root();
        assert_eq!(can_change(&file, owner + 1).unwrap(), is_root);
    }
}
