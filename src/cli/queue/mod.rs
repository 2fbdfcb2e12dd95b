//! `queue`: shows the queue's load and sets the tenants' shares.

mod share;
mod status;

use clap::Subcommand;
use riftmesh_statemachine::terms::TenantShare;

use self::share::SHARE_EXAMPLES;
use crate::cli::Exit;
use crate::cli::common::order::OrderArgs;
use crate::cli::common::query::AskArgs;

/// The `queue` family.
#[derive(Debug, Subcommand)]
pub enum QueueCommand {
    /// Show the queue's load, the longest-waiting job, and job counts by configuration, kind and state
    #[command(after_help = "\
Examples:
  riftmesh queue status
  riftmesh queue status --json
Exit codes: 0 shown, 3 no node answered")]
    Status(AskArgs),
    /// Set a tenant's scheduling weight and limits
    #[command(after_help = SHARE_EXAMPLES)]
    Share {
        /// Name of the tenant (project)
        tenant: String,
        /// 1 to 1000; tenants with waiting jobs get slots in proportion to their weights
        #[arg(long, default_value_t = 1)]
        weight: u16,
        /// Maximum number of unfinished jobs [default: no limit]
        #[arg(long)]
        jobs: Option<u32>,
        /// Maximum number of slots in use [default: no limit]
        #[arg(long)]
        slots: Option<u32>,
        #[command(flatten)]
        ask: OrderArgs,
    },
    /// Reset a tenant to weight 1 and no limits
    #[command(after_help = SHARE_EXAMPLES)]
    Unshare {
        /// Name of the tenant (project)
        tenant: String,
        #[command(flatten)]
        ask: OrderArgs,
    },
}

pub fn run(command: &QueueCommand) -> anyhow::Result<Exit> {
    match command {
        QueueCommand::Status(ask) => status::run(ask),
        QueueCommand::Share {
            tenant,
            weight,
            jobs,
            slots,
            ask,
        } => {
            let share = TenantShare {
                weight: *weight,
                jobs_live_max: *jobs,
                slots_max: *slots,
            };
            share::set(tenant, Some(share), ask)
        }
        QueueCommand::Unshare { tenant, ask } => share::set(tenant, None, ask),
    }
}
