//! `node list`: lists the nodes and their work.

use clap::Args;
use riftmesh_api::answers::MemberAnswer;
use riftmesh_base::Millis;

use crate::cli::Exit;
use crate::cli::common::members::{
    MemberFilter, devices, fetch_filtered_members, format_state, load,
};
use crate::cli::common::nodes::is_running;
use crate::cli::common::query::{AskArgs, print_envelope};
use crate::output::{Table, or_dash};

/// Options of `node list`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
`riftmesh members` shows how the nodes are connected.

Examples:
  riftmesh node list --active --role worker
  riftmesh node list --draining --json
Exit codes: 0 listed, 3 no node answered")]
pub struct ListArgs {
    #[command(flatten)]
    filter: MemberFilter,
    /// Omit nodes that are drained, down or have left
    #[arg(long)]
    active: bool,
    #[command(flatten)]
    ask: AskArgs,
}

pub fn run(args: &ListArgs) -> anyhow::Result<Exit> {
    let mut envelope = fetch_filtered_members(&args.ask.client(), &args.filter)?;
    let is_listed =
        |member: &MemberAnswer| !args.active || (!member.draining && is_running(member));
    envelope.answer.retain(is_listed);
    print_envelope(&args.ask, &envelope, |members| print_nodes(members))
}

fn print_nodes(members: &[MemberAnswer]) {
    let labels = |it: &MemberAnswer| or_dash(Some(it.labels.join(" ")).filter(|it| !it.is_empty()));
    Table::of(members)
        .whole("NAME", |it| &it.name)
        .spare("ID", 5, |it| it.node)
        .whole("ROLE", |it| or_dash(it.role))
        .whole("STATE", format_state)
        .whole("JOBS", |it| it.jobs)
        .whole("SLOTS", |it| it.slots)
        .spare("TAKEN BACK IN", 1, |it| {
            or_dash(it.drained_in_ms.map(Millis))
        })
        .spare("LABELS", 4, labels)
        .spare("LOAD", 2, |it| or_dash(it.report.as_ref().map(load)))
        .spare("DEVICES", 3, |it| {
            or_dash(it.report.as_ref().and_then(devices))
        })
        .print();
}
