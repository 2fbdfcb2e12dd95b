//! `job list` and `job history`: the newest jobs, and the finished ones. `job tasks` is the filter `--tasks` with
//! other options.

use clap::Args;
use riftmesh_api::answers::{AnyJob, Envelope};
use riftmesh_api::client::{ApiClient, AskError};
use riftmesh_api::history::{HISTORY_JOBS_MAX, HistoryAnswer, HistoryPlace};
use riftmesh_api::tasks::{OfferedTask, TaskFilter, TaskList, TaskRef, TaskStatus};
use riftmesh_base::JobId;
use riftmesh_base::time::wall_clock;
use riftmesh_statemachine::job::JobPhase;
use serde::Serialize;

use super::row::JobRow;
use super::select::{JobFilterArgs, JobSelection, LISTED_MAX, fetch_page, find, read_jobs};
use super::task;
use crate::cli::Exit;
use crate::cli::common::dates::time_since;
use crate::cli::common::query::{AskArgs, missing, parameter, print_envelope};
use crate::output::{Table, count, eprint_line, job_state, json, or_dash, print_line, print_text};

pub const EXAMPLES: &str = "\
KIND is the name of a task, or the kind of a built-in job. NODE runs the job now,
and AGE counts from its submission. FAILURES are attempts in which the job
failed, and LOST those that it lost with its worker.
Only a voter lists tasks, and only those that your key may see. With --json,
they are listed only if --tasks or --task asks for them.

Examples:
  riftmesh job list
  riftmesh job list --tasks                      and what the workers offer
  riftmesh job list --task resize --state dead
  riftmesh job list --kind train --state dead --limit 200
  riftmesh job list --node gpu-1                 what it is doing
  riftmesh job list --tenant lab --since 2h
  riftmesh job list --before j4200               the next page
Exit codes: 0 listed, 1 there is no such node, 3 no node answered";

#[derive(Debug, Args)]
pub struct JobListArgs {
    #[command(flatten)]
    selection: JobSelection,
    #[command(flatten)]
    page: PageArgs,
}

#[derive(Debug, Args)]
pub struct TasksArgs {
    /// Only the jobs of this task
    task: Option<String>,
    /// Only jobs with this status: queued, processing, completed, error
    #[arg(long)]
    status: Option<TaskStatus>,
    /// Only jobs of this tenant; "" is the default tenant
    #[arg(long)]
    tenant: Option<String>,
    #[command(flatten)]
    page: PageArgs,
}

#[derive(Debug, Args)]
struct PageArgs {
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
    let PageArgs { before, limit, .. } = args.page;
    let ask = &args.page.ask;
    let mut selection = args.selection.resolved(ask)?;
    if selection.filter.node.is_some() {
        selection.filter.state.get_or_insert(JobPhase::Leased);
    }
    if selection.names_tasks() {
        return list_tasks(&selection.of_tasks(before, limit), ask);
    }
    let filter = &selection.filter;
    let mut envelope = read_jobs(ask, !ask.json && filter.admits_tasks(), |client| {
        fetch_page(&client, filter, before, LISTED_MAX.min(limit + 1))
    })?;
    let jobs = &mut envelope.answer;
    let found = jobs.len();
    jobs.truncate(limit as usize);
    let last = jobs.last().map_or_default(|last| last.id().own_id());
    print_envelope(ask, &envelope, |jobs| print(jobs.iter().map(JobRow::from)))?;
    if found > limit as usize {
        eprint_line(&format!(
            "there are more: --limit takes up to {LISTED_MAX}; --before {last} continues"
        ));
    } else if found == LISTED_MAX as usize {
        eprint_line(&format!(
            "these are from the newest {LISTED_MAX}; there may be older ones; --before {last} continues"
        ));
    }
    Ok(Exit::Ok)
}

pub fn run_tasks(args: TasksArgs) -> anyhow::Result<Exit> {
    let mut filter = TaskFilter::default();
    (filter.task, filter.status, filter.tenant) = (args.task, args.status, args.tenant);
    (filter.before, filter.limit) = (args.page.before, Some(args.page.limit as usize));
    list_tasks(&filter, &args.page.ask)
}

fn list_tasks(filter: &TaskFilter, ask: &AskArgs) -> anyhow::Result<Exit> {
    #[derive(Serialize)]
    struct Listing {
        #[serde(flatten)]
        list: TaskList,
        offers: Vec<OfferedTask>,
    }
    let client = task::client(ask);
    let (list, offers) = (client.list(filter)?, client.offers()?);
    if ask.json {
        return json(&Listing { list, offers }).map(|()| Exit::Ok);
    }
    print(list.jobs.iter().map(JobRow::from));
    let offered =
        |offer: &OfferedTask| format!("{} ({})", offer.task, count(offer.slots as usize, "slot"));
    if offers.is_empty() {
        print_text("no worker offers a task; add a table such as [task.resize] to its --config");
    } else {
        let offers = Vec::from_iter(offers.iter().map(offered));
        print_text(&format!("workers offer {}", offers.join(", ")));
    }
    if let Some(next) = list.next {
        eprint_line(&format!("there are more: --before {next} continues"));
    }
    Ok(Exit::Ok)
}

fn print(jobs: impl Iterator<Item = JobRow>) {
    let now = wall_clock();
    let holder = |job: &JobRow| or_dash(job.node.as_ref().filter(|_| job.is_held()));
    let age = |job: &JobRow| or_dash(time_since(job.submitted_date.as_deref(), now));
    Table::of(&Vec::from_iter(jobs))
        .whole("JOB", |job| job.id)
        .whole("KIND", |job| &job.kind)
        .spare("CONFIGURATION", 0, |job| {
            or_dash(job.configuration.as_ref())
        })
        .whole("STATE", |job| job_state(job.phase))
        .spare("PROGRESS", 4, |job| or_dash(job.progress.as_ref()))
        .wide("PRIORITY", |job| job.priority)
        .spare("FAILURES", 5, |job| job.failures)
        .spare("LOST", 6, |job| job.losses)
        .spare("NODE", 1, holder)
        .spare("TENANT", 3, |job| or_dash(job.tenant.as_ref()))
        .spare("AGE", 2, age)
        .cut("NOTE", |job| &job.note)
        .print();
}

pub const HISTORY_EXAMPLES: &str = "\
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

pub fn history(args: &HistoryArgs) -> anyhow::Result<Exit> {
    let wants_tasks = (args.id.is_some() || !args.ask.json) && args.filter.admits_tasks();
    let envelope = read_jobs(&args.ask, wants_tasks, |client| {
        fetch_history(&client, args)
    })?;
    // The job may be a task that this answer has left out, so only an answer with tasks can deny it.
    let envelope = if wants_tasks && args.id.is_some() && envelope.answer.jobs.is_empty() {
        fetch_history(&args.ask.client().with_tasks(), args)?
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
    print_envelope(&args.ask, &envelope, print_history)?;
    failure.map_or(Ok(Exit::Ok), |failure| Err(failure.into()))
}

/// Fetches pages until the limit is reached or no jobs are left.
fn fetch_history(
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

fn print_history(answer: &HistoryAnswer<AnyJob>) {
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
