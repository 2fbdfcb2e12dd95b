//! `job list`: lists the newest jobs.

use std::collections::BTreeMap;

use clap::Args;
use riftmesh_api::answers::Envelope;
use riftmesh_api::client::AskError;
use riftmesh_api::filter::ListedJob;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{JobId, NodeId};
use riftmesh_statemachine::job::JobRecord;

use super::select::{JobSelection, LISTED_MAX};
use super::show::progress;
use crate::cli::Exit;
use crate::cli::common::dates::time_since;
use crate::cli::common::nodes::fetch_members;
use crate::cli::common::order::report_failure;
use crate::cli::common::query::AskArgs;
use crate::output::Column::{Cut, Spare, Whole, Wide};
use crate::output::{eprint_line, job_state, json, or_dash, print_freshness, table};

pub const EXAMPLES: &str = "\
NODE runs the job now, and AGE counts from its submission. FAILURES are attempts
in which the job failed, and LOST those that it lost with its worker.
`job tasks` lists the jobs of your own programs.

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

pub fn run(args: &JobListArgs) -> anyhow::Result<Exit> {
    let (envelope, rest) = match fetch_jobs(args) {
        Ok(found) => found,
        Err(error) => return Ok(report_failure(&error)),
    };
    if args.ask.json {
        json(&envelope)?;
    } else {
        print(&envelope.answer, &node_names(&envelope.answer, &args.ask));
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

/// Returns the names of the nodes, if any of the jobs is running.
fn node_names(jobs: &[ListedJob], ask: &AskArgs) -> BTreeMap<NodeId, String> {
    if jobs.iter().all(|job| job.record.state.lease().is_none()) {
        return BTreeMap::new();
    }
    match fetch_members(ask) {
        Ok(members) => {
            let members = members.answer.into_iter();
            members.map(|member| (member.node, member.name)).collect()
        }
        Err(error) => {
            eprint_line(&format!("nodes are shown by id: {error}"));
            BTreeMap::new()
        }
    }
}

fn print(jobs: &[ListedJob], names: &BTreeMap<NodeId, String>) {
    let header = [
        Whole("JOB"),
        Whole("KIND"),
        Whole("CONFIGURATION"),
        Whole("STATE"),
        Spare("PROGRESS", 4),
        Wide("PRIORITY"),
        Spare("FAILURES", 5),
        Spare("LOST", 6),
        Spare("NODE", 1),
        Spare("TENANT", 3),
        Spare("AGE", 2),
        Cut("NOTE"),
    ];
    let now = wall_clock();
    let name = |node: NodeId| names.get(&node).cloned().unwrap_or(node.to_string());
    let rows = jobs.iter().map(|listed| {
        let job = &listed.record;
        vec![
            job.id.to_string(),
            job.spec.kind.to_string(),
            job.spec.configuration.to_string(),
            job_state(job.state.phase()).to_owned(),
            progress(job),
            job.spec.priority.to_string(),
            job.failures.to_string(),
            job.losses.to_string(),
            or_dash(job.state.lease().map(|lease| name(lease.node))),
            tenant(job),
            or_dash(time_since(listed.submitted_date.as_deref(), now)),
            job.note.clone(),
        ]
    });
    table(&header, rows);
}

pub fn tenant(job: &JobRecord) -> String {
    or_dash(Some(&job.terms.tenant).filter(|tenant| !tenant.is_empty()))
}
