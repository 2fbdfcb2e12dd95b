//! `diagnose`: collects the state of the cluster and of every node into one archive.

mod archive;
mod collect;

use std::path::PathBuf;
use std::time::Instant;

use clap::Args;
use riftmesh_api::answers::MemberAnswer;
use riftmesh_base::text::printable;

use self::archive::DiagnosisArchive;
use self::collect::{DiagnosisSummary, collect};
use crate::cli::Exit;
use crate::cli::common::order::report_failure;
use crate::cli::common::query::AskArgs;
use crate::output::{count, eprint_line, json, print_line};

/// The number of missing parts that are printed. The archive lists all.
const MISSING_SHOWN: usize = 10;

/// Options of `diagnose`.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  riftmesh diagnose --out diagnosis.tar.gz
Ask a voter; it needs no quorum. Nodes that do not answer are listed with the reason. The archive has names and addresses, but no keys, tokens, URLs or job payloads.
Exit codes: 0 written, 1 the file cannot be written, 3 no node answered")]
pub struct DiagnoseArgs {
    /// New file for the archive (.tar.gz)
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    #[command(flatten)]
    ask: AskArgs,
}

/// Runs `diagnose`.
pub fn run(args: &DiagnoseArgs) -> anyhow::Result<Exit> {
    let began = Instant::now();
    let mut archive = DiagnosisArchive::create(&args.out)?;
    let asked = args
        .ask
        .asker()
        .get_and_pin::<Vec<MemberAnswer>>("/v1/members");
    let (members, voter) = match asked {
        Ok(asked) => asked,
        Err(error) => return Ok(report_failure(&error)),
    };
    let nodes = count(members.answer.len(), "node");
    eprint_line(&format!(
        "asking {nodes} through {}, for at most 30 s",
        members.name
    ));
    let summary = collect(&voter, members, began, &mut archive)?;
    archive.finish()?;
    match args.ask.json {
        true => json(&summary)?,
        false => print(args, &summary),
    }
    Ok(Exit::Ok)
}

fn print(args: &DiagnoseArgs, summary: &DiagnosisSummary) {
    let (out, nodes) = (args.out.display(), count(summary.nodes, "node"));
    print_line(&format!(
        "wrote {out}: {} of {nodes} answered",
        summary.answered
    ));
    for (part, reason) in summary.missing.iter().take(MISSING_SHOWN) {
        print_line(&printable(&format!("  {part}: {reason}")));
    }
    if let more @ 1.. = summary.missing.len().saturating_sub(MISSING_SHOWN) {
        print_line(&format!("  and {more} more in summary.json"));
    }
}
