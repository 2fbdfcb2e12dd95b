//! `job list`: lists the newest jobs.

use std::time::Duration;

use clap::{Args, ValueEnum};
use riftmesh_api::answers::Envelope;
use riftmesh_api::client::{AskError, Asker};
use riftmesh_base::ConfigurationName;
use riftmesh_statemachine::job::{JobPhase, JobRecord};
use serde::de::IgnoredAny;

use super::KindArg;
use super::show::progress;
use crate::cli::Exit;
use crate::cli::common::nodes::fetch_named_member;
use crate::cli::common::order::report_failure;
use crate::cli::common::query::AskArgs;
use crate::cli::common::values::parse_configuration;
use crate::output::{eprint_line, json, print_freshness, table};

/// The maximum number of jobs that a node returns in one list.
pub const LISTED_MAX: u32 = 1_000;

/// Lists of more jobs than this get [`LONG_LIST_DEADLINE`], because their payloads may take many megabytes.
const SHORT_LIST_MAX: u32 = 128;
const LONG_LIST_DEADLINE: Duration = Duration::from_secs(15);

/// The examples in `job list --help`.
pub const EXAMPLES: &str = "\
Examples:
  riftmesh job list
  riftmesh job list --kind train --state dead --limit 200
  riftmesh job list --node gpu-1                 what it is doing
Exit codes: 0 listed, 1 there is no such node, 3 no node answered";

/// Options of `job list`.
#[derive(Debug, Args)]
pub struct JobListArgs {
    /// Only jobs of this kind
    #[arg(long)]
    kind: Option<KindArg>,
    /// Only jobs in this state: waiting, delayed, ready, leased, cancelling, done, cancelled, dead
    #[arg(long)]
    state: Option<JobPhase>,
    /// Only jobs of this configuration, such as `hex8_2p`
    #[arg(long, value_parser = parse_configuration)]
    configuration: Option<ConfigurationName>,
    /// Only jobs leased to this node (name or id)
    #[arg(long)]
    node: Option<String>,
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
fn fetch_jobs(args: &JobListArgs) -> Result<(Envelope<Vec<JobRecord>>, Option<String>), AskError> {
    let holder = args.node.as_ref();
    let holder = holder.map(|wanted| fetch_named_member(&args.ask, wanted));
    let holder = holder.transpose()?.map(|member| member.node);
    // Nodes filter only by kind and state. The other filters are applied here, so fetch as many jobs as possible.
    let asked = match (&args.configuration, holder) {
        (None, None) => LISTED_MAX.min(args.limit + 1),
        (Some(_), _) | (_, Some(_)) => LISTED_MAX,
    };
    let state = args.state.or(holder.map(|_| JobPhase::Leased));
    let mut path = format!("/v1/jobs?limit={asked}");
    if let Some(kind) = args.kind.and_then(|kind| kind.to_possible_value()) {
        path.push_str(&format!("&kind={}", kind.get_name()));
    }
    if let Some(state) = state {
        path.push_str(&format!("&state={state}"));
    }
    let asker = Asker::new(&args.ask.addr);
    let mut envelope: Envelope<Vec<JobRecord>> = if asked > SHORT_LIST_MAX {
        // Find a live node first, so that a frozen node does not use up the long deadline.
        let (_, node) = asker.get_and_pin::<IgnoredAny>("/v1/jobs?limit=1")?;
        node.get_within(&path, LONG_LIST_DEADLINE)?
    } else {
        asker.get(&path)?
    };
    let jobs = &mut envelope.answer;
    let is_all = jobs.len() < LISTED_MAX as usize;
    let configuration = args.configuration.as_ref();
    jobs.retain(|job| {
        let held_by = job.state.lease().map(|lease| lease.node);
        configuration.is_none_or(|wanted| job.spec.configuration == *wanted)
            && holder.is_none_or(|node| held_by == Some(node))
    });
    let rest = if jobs.len() > args.limit as usize {
        Some(format!("there are more: --limit takes up to {LISTED_MAX}"))
    } else {
        let older = "there may be older ones: --kind and --state reach further back, and `job history` lists finished jobs";
        (!is_all).then(|| format!("these are from the newest {LISTED_MAX}; {older}"))
    };
    jobs.truncate(args.limit as usize);
    Ok((envelope, rest))
}

fn print(jobs: &[JobRecord]) {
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
        jobs.iter().map(|job| {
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
