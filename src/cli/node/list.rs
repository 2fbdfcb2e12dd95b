//! `node list`: lists the nodes and their work.

use clap::Args;
use riftmesh_api::answers::MemberAnswer;
use riftmesh_base::Millis;

use crate::cli::Exit;
use crate::cli::common::members::{
    MemberFilter, devices, fetch_filtered_members, format_state, load,
};
use crate::cli::common::query::AskArgs;
use crate::output::Column::{Spare, Whole};
use crate::output::{or_dash, print_answer, print_freshness, table};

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
    let active = |member: &MemberAnswer| {
        !member.draining && ["up", "suspect"].contains(&member.state.as_str())
    };
    envelope
        .answer
        .retain(|member| !args.active || active(member));
    print_answer(args.ask.json, &envelope, || {
        table(
            &[
                Whole("NAME"),
                Spare("ID", 5),
                Whole("ROLE"),
                Whole("STATE"),
                Whole("JOBS"),
                Whole("SLOTS"),
                Spare("TAKEN BACK IN", 1),
                Spare("LABELS", 4),
                Spare("LOAD", 2),
                Spare("DEVICES", 3),
            ],
            envelope.answer.iter().map(row),
        );
        print_freshness(&envelope);
    })?;
    Ok(Exit::Ok)
}

fn row(member: &MemberAnswer) -> Vec<String> {
    vec![
        member.name.clone(),
        member.node.to_string(),
        or_dash(member.role),
        format_state(member),
        member.jobs.to_string(),
        member.slots.to_string(),
        or_dash(member.drained_in_ms.map(Millis)),
        or_dash(Some(member.labels.join(" ")).filter(|labels| !labels.is_empty())),
        or_dash(member.report.as_ref().map(load)),
        or_dash(member.report.as_ref().and_then(devices)),
    ]
}
