//! `job history`: lists finished jobs, page by page.

use clap::Args;
use riftmesh_api::answers::{AnyJob, Envelope};
use riftmesh_api::client::{ApiClient, AskError};
use riftmesh_api::history::{HISTORY_JOBS_MAX, HistoryAnswer, HistoryPlace};
use riftmesh_api::tasks::TaskRef;

use super::row::JobRow;
use super::select::{JobFilterArgs, find, read_jobs};
use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, missing, parameter, print_envelope};
use crate::output::{Table, count, job_state, or_dash, print_line};

pub const EXAMPLES: &str = "\
Examples:
  riftmesh job history                          the last thirty that ended
  riftmesh job history j42                      one job, however old
  riftmesh job history --kind train --state dead --limit 500
  riftmesh job history --tenant lab --node gpu-1 --since 12h
  riftmesh job history --from j42               continue an earlier listing
The state keeps tasks for their --keep, and the last ten thousand built-in jobs that ended.
Older ones are read from the archive of the voter that answers, which names no node.
With --json, a task is shown only by its id; `job list --tasks --json` lists them.
Exit codes: 0 done, 1 there is no such job, or a part of the archive is missing or damaged there, 3 no node answered";

#[derive(Debug, Args)]
pub struct HistoryArgs {
    /// Only this job, such as `j42`, or `j42.7` for a member of an array
    id: Option<TaskRef>,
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

pub fn run(args: &HistoryArgs) -> anyhow::Result<Exit> {
    let wants_tasks = (args.id.is_some() || !args.ask.json) && args.filter.admits_tasks();
    let envelope = read_jobs(&args.ask, wants_tasks, |client| collect(&client, args))?;
    // The job may be a task that this answer has left out, so only an answer with tasks can deny it.
    let envelope = if wants_tasks && args.id.is_some() && envelope.answer.jobs.is_empty() {
        collect(&args.ask.client().with_tasks(), args)?
    } else {
        envelope
    };
    let answer = &envelope.answer;
    let failure = match (&answer.broken, args.id) {
        (Some(broken), _) => Some(AskError::Refused(format!(
            "the archive of {} cannot be read past {broken}; ask another voter with --addr, or see what is wrong \
             there with `inspect archive`",
            envelope.name
        ))),
        (None, Some(job)) if answer.jobs.is_empty() => Some(missing(
            &envelope,
            format!("the history has no job {job}; `job show {job}` shows an unfinished one"),
        )),
        (None, _) => None,
    };
    print_envelope(&args.ask, &envelope, print)?;
    failure.map_or(Ok(Exit::Ok), |failure| Err(failure.into()))
}

/// Fetches pages until the limit is reached or no jobs are left.
fn collect(
    client: &ApiClient,
    args: &HistoryArgs,
) -> Result<Envelope<HistoryAnswer<AnyJob>>, AskError> {
    let limit = args.id.map_or(args.limit, |_| 1) as usize;
    let filter = args.filter.parameters() + &parameter("job", args.id.map(|job| job.id));
    let (mut jobs, mut from) = (Vec::new(), args.from);
    loop {
        let left = (limit - jobs.len()).min(HISTORY_JOBS_MAX as usize);
        let path = format!(
            "/v1/history?limit={left}{filter}{}",
            parameter("from", from)
        );
        let mut page = client.get::<HistoryAnswer<AnyJob>>(&path)?;
        jobs.append(&mut page.answer.jobs);
        from = page.answer.next;
        // A member is kept with its array, and may end long before it.
        if let Some(member) = args.id.filter(|job| job.index.is_some()) {
            (jobs, from) = (vec![find(&args.ask, member)?.answer], None);
            jobs.retain(|job| JobRow::from(job).phase.is_final());
        }
        if from.is_none() || jobs.len() >= limit {
            (page.answer.jobs, page.answer.next) = (jobs, from);
            return Ok(page);
        }
    }
}

fn print(answer: &HistoryAnswer<AnyJob>) {
    Table::of(&Vec::from_iter(answer.jobs.iter().map(JobRow::from)))
        .whole("JOB", |job| job.id)
        .whole("KIND", |job| &job.kind)
        .spare("CONFIGURATION", 0, |job| {
            or_dash(job.configuration.as_ref())
        })
        .whole("STATE", |job| job_state(job.phase))
        .spare("ENDED AT", 1, |job| or_dash(job.ended.as_ref()))
        .spare("FAILURES", 4, |job| job.failures)
        .spare("LOST", 5, |job| job.losses)
        .wide("MADE", |job| job.outputs)
        .spare("NODE", 2, |job| or_dash(job.node.as_ref()))
        .spare("TENANT", 3, |job| or_dash(job.tenant.as_ref()))
        .cut("NOTE", |job| &job.note)
        .print();
    print_line(&format!(
        "{} in the archive",
        count(answer.archived as usize, "job")
    ));
    if let Some(next) = answer.next {
        print_line(&format!("more: --from {next}"));
    }
}
