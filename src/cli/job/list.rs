//! `job list`: lists the newest jobs.

use std::time::Duration;

use clap::{Args, ValueEnum};
use riftmesh_api::answers::Envelope;
use riftmesh_api::client::AskError;
use riftmesh_api::filter::{ListedJob, meets};
use riftmesh_base::{ConfigurationName, JobId};
use riftmesh_statemachine::job::JobPhase;
use serde::de::IgnoredAny;

use super::KindArg;
use super::filter::{JobFilterArgs, parameter};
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
  riftmesh job list --tenant lab --since 2h
  riftmesh job list --before j4200               the next page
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
    /// Only jobs leased to this node (name or id); with --state, those that it ran last
    #[arg(long)]
    node: Option<String>,
    #[command(flatten)]
    filter: JobFilterArgs,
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
    let holder = args.node.as_ref();
    let holder = holder.map(|wanted| fetch_named_member(&args.ask, wanted));
    let holder = holder.transpose()?.map(|member| member.node);
    let kind = args.kind.and_then(|kind| kind.to_possible_value());
    let configuration = args.configuration.as_ref();
    let basic = parameter("kind", kind.as_ref().map(|kind| kind.get_name()))
        + &parameter("state", args.state.or(holder.map(|_| JobPhase::Leased)))
        + &parameter("before", args.before)
        + &args.filter.parameters();
    let all =
        basic.clone() + &parameter("configuration", configuration) + &parameter("node", holder);
    let (mut envelope, is_filtered) =
        match fetch_page(&args.ask, LISTED_MAX.min(args.limit + 1), &all) {
            Err(error) if all != basic && is_from_first_release(&error) => {
                (fetch_page(&args.ask, LISTED_MAX, &basic)?, false)
            }
            page => (page?, true),
        };
    let jobs = &mut envelope.answer;
    let is_all = jobs.len() < LISTED_MAX as usize;
    if !is_filtered {
        jobs.retain(|ListedJob { record: job, .. }| {
            meets(configuration, Some(&job.spec.configuration))
                && meets(holder, job.state.lease().map(|lease| lease.node))
        });
    }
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
        false => (!is_all).then(|| {
            format!("these are from the newest {LISTED_MAX}; there may be older ones{next}")
        }),
    };
    Ok((envelope, rest))
}

/// True if the node, or the voter that it asked, filters only by kind and state.
fn is_from_first_release(error: &AskError) -> bool {
    let message = error.to_string();
    message.contains("unknown field") || message.contains("malformed request")
}

fn fetch_page(
    ask: &AskArgs,
    limit: u32,
    parameters: &str,
) -> Result<Envelope<Vec<ListedJob>>, AskError> {
    let path = format!("/v1/jobs?limit={limit}{parameters}");
    let asker = ask.asker();
    if limit <= SHORT_LIST_MAX {
        return asker.get(&path);
    }
    // Find a live node first, so that a frozen node does not use up the long deadline.
    let (_, node) = asker.get_and_pin::<IgnoredAny>("/v1/jobs?limit=1")?;
    node.get_within(&path, LONG_LIST_DEADLINE)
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
