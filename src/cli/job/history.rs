//! `job history`: lists finished jobs, page by page.

use clap::{Args, ValueEnum};
use riftmesh_api::answers::{Envelope, JobAnswer};
use riftmesh_api::client::AskError;
use riftmesh_api::history::{HISTORY_JOBS_MAX, HistoryAnswer, HistoryPlace};
use riftmesh_base::{ConfigurationName, JobId};
use riftmesh_statemachine::job::JobPhase;

use super::KindArg;
use super::filter::{JobFilterArgs, parameter};
use super::list::tenant;
use super::show::node_name;
use crate::cli::Exit;
use crate::cli::common::dates::format_date;
use crate::cli::common::order::report_failure;
use crate::cli::common::query::{AskArgs, missing};
use crate::cli::common::values::parse_configuration;
use crate::output::Column::{Cut, Spare, Whole, Wide};
use crate::output::{
    count, eprint_line, job_state, json, or_dash, print_freshness, print_line, table_lines,
};

pub const EXAMPLES: &str = "\
Examples:
  riftmesh job history                          the last thirty that ended
  riftmesh job history j42                      one job, however old
  riftmesh job history --kind train --state dead --limit 500
  riftmesh job history --tenant lab --node gpu-1 --since 12h
  riftmesh job history --from j42               continue an earlier listing
The state keeps the last ten thousand jobs that ended; older ones are read from the archive of the voter that answers.
Exit codes: 0 done, 1 there is no such job, or a part of the archive is missing or damaged there, 3 no node answered";

/// Options of `job history`.
#[derive(Debug, Args)]
pub struct HistoryArgs {
    /// Only this job, such as `j42`
    id: Option<JobId>,
    /// Only jobs of this kind
    #[arg(long)]
    kind: Option<KindArg>,
    /// Only jobs that ended in this state: done, cancelled, dead
    #[arg(long)]
    state: Option<JobPhase>,
    /// Only jobs of this configuration, such as `hex8_2p`
    #[arg(long, value_parser = parse_configuration)]
    configuration: Option<ConfigurationName>,
    /// Only jobs that this node (name or id) ran last; archived jobs name no node
    #[arg(long)]
    node: Option<String>,
    #[command(flatten)]
    filter: JobFilterArgs,
    /// Maximum number of jobs to list
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    limit: u32,
    /// Continue where an earlier listing stopped
    #[arg(long, value_name = "PLACE")]
    from: Option<HistoryPlace>,
    #[command(flatten)]
    ask: AskArgs,
}

impl HistoryArgs {
    fn path(&self, from: Option<HistoryPlace>, left: u32) -> String {
        let kind = self.kind.and_then(|kind| kind.to_possible_value());
        [
            format!("/v1/history?limit={}", left.min(HISTORY_JOBS_MAX)),
            parameter("kind", kind.as_ref().map(|kind| kind.get_name())),
            parameter("state", self.state),
            parameter("configuration", self.configuration.as_ref()),
            parameter("node", self.node.as_ref()),
            parameter("job", self.id),
            parameter("from", from),
            self.filter.parameters(),
        ]
        .concat()
    }
}

pub fn run(args: &HistoryArgs) -> anyhow::Result<Exit> {
    let envelope = match collect(args) {
        Ok(envelope) => envelope,
        Err(error) => return Ok(report_failure(&error)),
    };
    let answer = &envelope.answer;
    if args.ask.json {
        json(&envelope)?;
    } else {
        lines(answer).iter().for_each(|line| print_line(line));
        print_freshness(&envelope);
    }
    if let Some(broken) = &answer.broken {
        eprint_line(&format!(
            "error: the archive of {} cannot be read past {broken}; ask another voter with --addr, or see what is \
             wrong there with `inspect archive`",
            envelope.name
        ));
    }
    match args.id {
        Some(job) if answer.jobs.is_empty() && answer.broken.is_none() => {
            let why = format!(
                "the history has no built-in job {job}; `job show {job}` shows tasks and unfinished jobs"
            );
            Ok(report_failure(&missing(&envelope, why)))
        }
        _ => Ok(Exit::of(answer.broken.is_none())),
    }
}

/// Fetches pages until the limit is reached or no jobs are left.
fn collect(args: &HistoryArgs) -> Result<Envelope<HistoryAnswer<JobAnswer>>, AskError> {
    let client = args.ask.client();
    let limit = args.id.map_or(args.limit, |_| 1);
    let (mut jobs, mut from) = (Vec::new(), args.from);
    loop {
        let left = limit - u32::try_from(jobs.len()).unwrap_or(limit).min(limit);
        let path = args.path(from, left);
        let envelope: Envelope<HistoryAnswer<JobAnswer>> = client.get(&path)?;
        jobs.extend_from_slice(&envelope.answer.jobs);
        from = envelope.answer.next;
        if from.is_none() || jobs.len() >= limit as usize {
            let answer = HistoryAnswer {
                jobs,
                ..envelope.answer.clone()
            };
            return Ok(envelope.with(answer));
        }
    }
}

fn lines(answer: &HistoryAnswer<JobAnswer>) -> Vec<String> {
    let header = [
        Whole("JOB"),
        Whole("KIND"),
        Whole("CONFIGURATION"),
        Whole("STATE"),
        Spare("ENDED AT", 1),
        Spare("FAILURES", 4),
        Spare("LOST", 5),
        Wide("MADE"),
        Spare("NODE", 2),
        Spare("TENANT", 3),
        Cut("NOTE"),
    ];
    let rows = answer.jobs.iter().map(|reported| {
        let job = &reported.record;
        vec![
            job.id.to_string(),
            job.spec.kind.to_string(),
            job.spec.configuration.to_string(),
            job_state(job.state.phase()).to_owned(),
            format_date(reported.changed_date.as_deref(), job.changed),
            job.failures.to_string(),
            job.losses.to_string(),
            job.outputs.len().to_string(),
            or_dash(reported.attempts.last().map(node_name)),
            tenant(job),
            job.note.clone(),
        ]
    });
    let mut lines = table_lines(&header, rows);
    lines.push(format!(
        "{} in the archive",
        count(answer.archived as usize, "job")
    ));
    if let Some(next) = answer.next {
        lines.push(format!("more: --from {next}"));
    }
    lines
}
