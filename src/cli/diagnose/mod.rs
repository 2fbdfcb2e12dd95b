//! `diagnose`: collects the state of the cluster and of every node into one archive.

mod archive;
mod collect;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Instant;

use clap::Args;
use riftmesh_api::answers::{Envelope, MemberAnswer};
use riftmesh_api::client::{ApiClient, AskError};
use riftmesh_base::Role;
use riftmesh_base::text::printable;

use self::archive::DiagnosisArchive;
use self::collect::{DEADLINE, DiagnosisSummary, collect};
use crate::cli::Exit;
use crate::cli::common::query::AskArgs;
use crate::output::{count, eprint_line, print_answer, print_line};

/// The number of reasons for missing parts that are printed. The archive lists all.
const MISSING_SHOWN: usize = 10;

#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  riftmesh diagnose --out diagnosis.tar.gz
Ask a voter. Without a quorum, run it on that voter's machine, without --key. Nodes that do not answer are listed with the reason. The archive has names and addresses, but no keys, tokens, URLs or job payloads.
Exit codes: 0 written, 1 the file cannot be written, 3 no node answered")]
pub struct DiagnoseArgs {
    /// New file for the archive (.tar.gz)
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    #[command(flatten)]
    ask: AskArgs,
}

pub fn run(args: &DiagnoseArgs) -> anyhow::Result<Exit> {
    let began = Instant::now();
    let mut archive = DiagnosisArchive::create(&args.out)?;
    let (members, voter) = list_members(&args.ask)?;
    let nodes = count(members.answer.len(), "node");
    eprint_line(&format!(
        "asking {nodes} through {}, for at most {} s",
        printable(&members.name),
        DEADLINE.as_secs()
    ));
    let is_worker =
        |member: &MemberAnswer| member.node == members.node && member.role == Some(Role::Worker);
    if members.answer.iter().any(is_worker) {
        eprint_line("warning: a worker describes no other node; ask a voter with --addr");
    }
    let summary = collect(&voter, members, began, &mut archive)?;
    archive.finish()?;
    print_answer(args.ask.json, &summary, || print(args, &summary))?;
    Ok(Exit::Ok)
}

/// Returns the members under the name of the node that was asked, and a client for that node.
fn list_members(ask: &AskArgs) -> Result<(Envelope<Vec<MemberAnswer>>, ApiClient), AskError> {
    let (mut members, client) = ask.client().get_and_pin("/v1/members")?;
    // A worker passes on a voter's list, but every node answers this route itself.
    let own = client.get::<serde::de::IgnoredAny>("/v1/certificate")?;
    (members.node, members.name) = (own.node, own.name);
    Ok((members, client))
}

fn print(args: &DiagnoseArgs, summary: &DiagnosisSummary) {
    let (out, nodes) = (args.out.display(), count(summary.nodes, "node"));
    print_line(&format!(
        "wrote {out}: {} of {nodes} answered",
        summary.answered
    ));
    let mut by_reason = BTreeMap::<_, Vec<_>>::new();
    for (part, reason) in &summary.missing {
        by_reason.entry(reason).or_default().push(part);
    }
    for (reason, parts) in by_reason.iter().take(MISSING_SHOWN) {
        let others = match parts.len() - 1 {
            0 => String::new(),
            others => format!(" and {others} more"),
        };
        print_line(&printable(&format!("  {}{others}: {reason}", parts[0])));
    }
    let unshown = by_reason.values().skip(MISSING_SHOWN);
    if let more @ 1.. = unshown.map(Vec::len).sum::<usize>() {
        print_line(&format!("  and {more} more in summary.json"));
    }
}
