//! Lets the user who installs the service read its owner's key.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;

use anyhow::Context;
use riftmesh_api::owner_key::SERVICE_KEYS;
use rustix::fs::{XattrFlags, setxattr};

use super::system;
use crate::output::eprint_line;

/// Adds the caller of `sudo` to the group `riftmesh`. Call it before the service starts.
pub(super) fn admit_caller() {
    let user = std::env::var("SUDO_USER").ok();
    let id = std::env::var("SUDO_UID").ok();
    let (Some(user), Some(Ok(id @ 1..))) = (user, id.map(|id| id.parse())) else {
        return;
    };
    eprint_line(&match admit(&user, id) {
        Ok(()) => format!("{user} is in the group riftmesh, whose members administer this node"),
        Err(error) => format!("{user} needs sudo for the node's commands: {error:#}"),
    });
}

fn admit(user: &str, id: u32) -> anyhow::Result<()> {
    system(&format!("gpasswd --add {user} riftmesh"))?;
    // A group counts from the next login. An access list covers the open shells, and ends with the next boot.
    DirBuilder::new()
        .recursive(true)
        .mode(0o750)
        .create(SERVICE_KEYS)?;
    system(&format!("chown riftmesh: {SERVICE_KEYS}"))?;
    for name in ["system.posix_acl_access", "system.posix_acl_default"] {
        setxattr(SERVICE_KEYS, name, &access_list(id), XattrFlags::empty())
            .context("the group riftmesh counts only from the next login")?;
    }
    Ok(())
}

/// Returns `u::rwx,u:ID:r-x,g::r-x,m::r-x,o::---` as Linux stores it. Not every system has `setfacl`.
fn access_list(id: u32) -> Vec<u8> {
    const VERSION: u32 = 2;
    const NO_ID: u32 = u32::MAX;
    let entries: [(u16, u16, u32); 5] = [
        (0x01, 7, NO_ID),
        (0x02, 5, id),
        (0x04, 5, NO_ID),
        (0x10, 5, NO_ID),
        (0x20, 0, NO_ID),
    ];
    let mut bytes = VERSION.to_le_bytes().to_vec();
    for (tag, rights, id) in entries {
        bytes.extend(tag.to_le_bytes());
        bytes.extend(rights.to_le_bytes());
        bytes.extend(id.to_le_bytes());
    }
    bytes
}
