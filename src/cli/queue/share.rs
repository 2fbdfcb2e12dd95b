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

pub fn run(
    tenant: &str,
    weight: u16,
    jobs: Option<u32>,
    slots: Option<u32>,
    ask: &OrderArgs,
) -> anyhow::Result<Exit> {
    let share = TenantShare {
        weight,
        jobs_live_max: jobs,
        slots_max: slots,
    };
    set(tenant, Some(share), ask)
}

pub fn run_unshare(tenant: &str, ask: &OrderArgs) -> anyhow::Result<Exit> {
    set(tenant, None, ask)
}

fn set(tenant: &str, share: Option<TenantShare>, ask: &OrderArgs) -> anyhow::Result<Exit> {
    let given = Order::SetTenant {
        tenant: tenant.to_owned(),
        share,
    };
    order(ask, given, |_| match share {
        Some(share) => format!("{tenant}: {share}"),
        None => format!("{tenant} has no share of its own"),
    })
}
