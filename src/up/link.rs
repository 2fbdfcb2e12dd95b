//! The link that opens the dashboard. It holds the owner's key, so each start of its node has another.

use std::fs::{File, Permissions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use riftmesh_api::owner_key::OwnerKey;

/// The link that was shown last.
#[derive(Default)]
pub struct DashboardLink(Option<OwnerKey>);

impl DashboardLink {
    /// Returns a line for stdout, if the node at `address` has a key that was not shown yet.
    pub fn news(&mut self, address: &str) -> Option<String> {
        let owner = OwnerKey::find(address).filter(|owner| self.0.as_ref() != Some(owner))?;
        let link = match make_stdout_private() {
            Ok(()) => owner.dashboard_link(),
            Err(_) => format!("`riftmesh key owner --link --addr {address}` prints its link"),
        };
        self.0 = Some(owner);
        Some(format!("the dashboard: {link}"))
    }
}

/// Other accounts must not find the key in a file to which the output was redirected.
fn make_stdout_private() -> io::Result<()> {
    let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let found = stdout.metadata()?;
    if found.is_file() && found.mode() & 0o077 != 0 {
        stdout.set_permissions(Permissions::from_mode(found.mode() & 0o700))?;
    }
    Ok(())
}
