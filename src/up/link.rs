//! The link that opens the dashboard. It holds the owner's key, so each start of its node has another.

use riftmesh_api::owner_key::OwnerKey;

use crate::output::make_stdout_private;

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
