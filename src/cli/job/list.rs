//! `job list`: lists the newest jobs.

use clap::Args;
use riftmesh_api::answers::Envelope;
use riftmesh_api::client::AskError;
use riftmesh_api::filter::ListedJob;
use riftmesh_base::JobId;

use super::select::{JobSelection, LISTED_MAX};
use super::show::progress;
use crate::cli::Exit;
use crate::cli::common::order::report_failure;
use crate::cli::common::query::AskArgs;
use crate::output::{eprint_line, json, print_freshness, table};

/// The examples in `job list --help`.
pub const EXAMPLES: &str = "\
Examples:
  riftmesh job list
  riftmesh job list --kind train --state dead --limit 200
  riftmesh job list --node gpu-1                 what it is doing
  riftmesh job list --tenant lab --since 2h
  riftmesh job list --before j4200               the next page
Exit codes: 0 listed, 1 there is no such node, 3 no node answered";

/// Options of `job list`.
#[derive(Debug, Args)]
pub struct JobListArgs {
    #[command(flatten)]
    selection: JobSelection,
    /// Only jobs older than this job, to continue an earlier listing
    #[arg(long, value_name = "JOB")]
    before: Option<JobId>,
    /// Maximum number of jobs to list
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..=i64::from(LISTED_MAX)))]
    limit: u32,
    #[command(flatten)]
    ask: AskArgs,
}

/// Runs `job list`.
pub fn run(args: &JobListArgs) -> anyhow::Result<Exit> {
    let (envelope, rest) = match fetch_jobs(args) {
        Ok(found) => found,
        Err(error) => return Ok(report_failure(&error)),
    };
    if args.ask.json {
        json(&envelope)?;
    } else {
        print(&envelope.answer);
        print_freshness(&envelope);
    }
    if let Some(rest) = rest {
        eprint_line(&rest);
    }
    Ok(Exit::Ok)
}

/// Returns the matching jobs, and a hint for the user if the list may be incomplete.
fn fetch_jobs(args: &JobListArgs) -> Result<(Envelope<Vec<ListedJob>>, Option<String>), AskError> {
    let selection = &args.selection;
    let limit = LISTED_MAX.min(args.limit + 1);
    let (mut envelope, unread) =
        selection.fetch(&args.ask, selection.phase(), args.before, limit)?;
    let jobs = &mut envelope.answer;
    let has_more = jobs.len() > args.limit as usize;
    jobs.truncate(args.limit as usize);
    let next = jobs
        .last()
        .map(|last| format!("; --before {} continues", last.record.id))
        .unwrap_or_default();
    let rest = match has_more {
        true => Some(format!(
            "there are more: --limit takes up to {LISTED_MAX}{next}"
        )),
        false => unread.map(|_| {
            format!("these are from the newest {LISTED_MAX}; there may be older ones{next}")
        }),
    };
    Ok((envelope, rest))
}

fn print(jobs: &[ListedJob]) {
    table(
        &[
            "JOB",
            "KIND",
            "CONFIGURATION",
            "STATE",
            "PROGRESS",
            "PRIORITY",
            "FAILURES",
            "LOSSES",
            "NOTE",
        ],
        jobs.iter().map(|ListedJob { record: job, .. }| {
            vec![
                job.id.to_string(),
                job.spec.kind.to_string(),
                job.spec.configuration.to_string(),
                job.state.phase().to_string(),
                progress(job),
                job.spec.priority.to_string(),
                job.failures.to_string(),
                job.losses.to_string(),
                job.note.chars().take(60).collect(),
            ]
        }),
    );
}
