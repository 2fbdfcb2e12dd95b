//! `queue share` and `queue unshare`: set or reset a tenant's weight and limits.

use riftmesh_api::orders::Order;
use riftmesh_statemachine::terms::TenantShare;

use crate::cli::Exit;
use crate::cli::common::order::{OrderArgs, order};

pub const SHARE_EXAMPLES: &str = "\
Examples:
  riftmesh queue share ana --weight 3               three slots where others get one
  riftmesh queue share ana --jobs 1000 --slots 16
  riftmesh queue unshare ana
Set a job's tenant with `job submit --tenant`.
Exit codes: 0 done, 1 refused, 3 no node answered, 4 outcome unknown";

pub fn set(tenant: &str, share: Option<TenantShare>, ask: &OrderArgs) -> anyhow::Result<Exit> {
    let given = Order::SetTenant {
        tenant: tenant.to_owned(),
        share,
    };
    order(ask, given, |_| match share {
        Some(share) => format!("{tenant}: {share}"),
        None => format!("{tenant} has no share of its own"),
    })
}
