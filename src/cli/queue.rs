//! `queue`: shows the queue's load and sets the tenants' shares.

use clap::{Args, Subcommand};
use riftmesh_api::orders::Order;
use riftmesh_statemachine::query::QueueView;
use riftmesh_statemachine::terms::TenantShare;

use crate::cli::Exit;
use crate::cli::common::order::{OrderArgs, order};
use crate::cli::common::query::{AskArgs, ask_and_print};
use crate::output::{Table, job_state, print_line, print_text, shown_or};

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
    Share(ShareArgs),
    /// Reset a tenant to weight 1 and no limits
    #[command(after_help = SHARE_EXAMPLES)]
    Unshare {
        /// Name of the tenant (project)
        tenant: String,
        #[command(flatten)]
        ask: OrderArgs,
    },
}

#[derive(Debug, Args)]
pub struct ShareArgs {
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
}

pub fn run(command: &QueueCommand) -> anyhow::Result<Exit> {
    match command {
        QueueCommand::Status(ask) => ask_and_print(ask, "/v1/queue", print_queue),
        QueueCommand::Share(args) => {
            let share = TenantShare {
                weight: args.weight,
                jobs_live_max: args.jobs,
                slots_max: args.slots,
            };
            set(&args.tenant, Some(share), &args.ask)
        }
        QueueCommand::Unshare { tenant, ask } => set(tenant, None, ask),
    }
}

const SHARE_EXAMPLES: &str = "\
Examples:
  riftmesh queue share ana --weight 3               three slots where others get one
  riftmesh queue share ana --jobs 1000 --slots 16
  riftmesh queue unshare ana
Set a job's tenant with `job submit --tenant`.
Exit codes: 0 done, 1 refused, 3 no node answered, 4 outcome unknown";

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

fn print_queue(queue: &QueueView) {
    let (live, live_max, kept) = (queue.live, queue.live_max, queue.finished);
    let (kib, kib_max) = (queue.live_bytes >> 10, queue.live_bytes_max >> 10);
    print_text(&format!(
        "{live} unfinished jobs of at most {live_max}, {kib} of at most {kib_max} KiB; {kept} finished ones kept"
    ));
    let (used, slots, sessions) = (queue.slots_used, queue.slots, queue.sessions);
    print_line(&format!(
        "{used} of {slots} slots in use by {sessions} sessions"
    ));
    print_line(&format!("cluster time {}", queue.now));
    match &queue.longest_ready {
        Some((job, waited)) => print_line(&format!("{job} has been ready for {waited}")),
        None => print_line("nothing is ready and waiting for a worker"),
    }
    Table::of(&queue.tenants)
        .whole("TENANT", |it| match it.tenant.as_str() {
            "" => "(none)",
            name => name,
        })
        .whole("JOBS", |it| it.jobs)
        .whole("SLOTS", |it| it.slots)
        .cut("SHARE", |it| shown_or(it.share, ""))
        .print();
    Table::of(&queue.counts)
        .whole("CONFIGURATION", |it| &it.configuration)
        .whole("KIND", |it| it.kind)
        .whole("STATE", |it| job_state(it.phase))
        .whole("JOBS", |it| it.jobs)
        .print();
    let unfinished = queue.counts.iter().filter(|count| !count.phase.is_final());
    let built_in = unfinished.map(|count| count.jobs).sum();
    if let tasks @ 1.. = queue.live.saturating_sub(built_in) {
        print_text(&format!(
            "{tasks} unfinished job(s) are users' tasks, arrays or their started members; see `riftmesh job list --tasks`"
        ));
    }
}
