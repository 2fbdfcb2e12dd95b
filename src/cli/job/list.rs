//! `job list`, `job history` and `job watch`: the newest jobs, the finished ones, and their changes. `job tasks` is the
//! filter `--tasks` with other options.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use riftmesh_api::answers::{AnyJob, Envelope};
use riftmesh_api::client::{ApiClient, AskError, CallFailure};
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
use crate::cli::common::query::{AskArgs, missing, parameter, print_envelope};
use crate::interrupt::exit_when_stdout_closes;
use crate::output::{
    Table, count, eprint_line, is_open, job_state, json, or_dash, print_line, print_text,
    time_since,
};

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
    let archived = count(answer.archived as usize, "job");
    print_line(&format!("{archived} in the archive"));
    if let Some(next) = answer.next {
        print_line(&format!("more: --from {next}"));
    }
}

const WATCH_EVERY: Duration = Duration::from_secs(1);

/// The last status line of each job.
type Seen = BTreeMap<TaskRef, String>;

pub fn watch(ids: &[TaskRef], ask: &AskArgs) -> anyhow::Result<Exit> {
    exit_when_stdout_closes()?;
    let client = match ids {
        [] if !ask.json => read_jobs(ask, true, |client| {
            fetch_page(&client, &JobFilterArgs::default(), None, 1).map(|_| client)
        })?,
        _ => ask.client(),
    };
    let (mut open, mut seen, mut has_failed) = (ids.to_vec(), Seen::new(), false);
    while is_open() {
        match fetch_jobs(ask, &client, &open) {
            Ok(jobs) => {
                seen = print_changes(&jobs, &seen, ask.json)?;
                if !ids.is_empty() {
                    // Jobs that are done and tasks that have ended may be dropped, so they are not asked for again.
                    let mut undone = Vec::from_iter(jobs.iter().map(JobRow::from));
                    undone.retain(|job| job.phase != JobPhase::Done);
                    let failed = undone.extract_if(.., |job| job.is_task() && job.phase.is_final());
                    has_failed |= failed.count() > 0;
                    if undone.iter().all(|job| job.phase.is_final()) {
                        return Ok(Exit::of(undone.is_empty() && !has_failed));
                    }
                    open = undone.iter().map(|job| job.id).collect();
                }
            }
            // Retry if the cluster has responded before. A refusal is permanent.
            Err(error) if seen.is_empty() || matches!(error, CallFailure::Refused(_)) => {
                return Err(error.into());
            }
            Err(error) => eprint_line(&error.to_string()),
        }
        std::thread::park_timeout(WATCH_EVERY);
    }
    Ok(Exit::Ok)
}

/// Fetches the jobs in `ids`, or else the newest jobs with the oldest first.
fn fetch_jobs(ask: &AskArgs, client: &ApiClient, ids: &[TaskRef]) -> Result<Vec<AnyJob>, AskError> {
    if ids.is_empty() {
        let newest = fetch_page(client, &JobFilterArgs::default(), None, LISTED_MAX)?;
        return Ok(newest.answer.into_iter().rev().collect());
    }
    ids.iter().map(|id| Ok(find(ask, *id)?.answer)).collect()
}

/// Prints the jobs whose status line has changed, and returns the current lines.
fn print_changes(jobs: &[AnyJob], before: &Seen, as_json: bool) -> anyhow::Result<Seen> {
    let mut now = Seen::new();
    for job in jobs {
        let row = JobRow::from(job);
        let mut line = format!("{} {} {}", row.id, row.kind, job_state(row.phase));
        // Built-in jobs report progress so often that it would drown their changes of state.
        if let (AnyJob::Task(_), Some(progress)) = (job, &row.progress) {
            line = format!("{line} {progress}");
        }
        if before.get(&row.id) != Some(&line) {
            print_line(&match job {
                _ if !as_json => format!("{line} {}", row.note).trim_end().to_owned(),
                AnyJob::BuiltIn(job) => serde_json::to_string(&job.record)?,
                AnyJob::Task(job) => serde_json::to_string(job)?,
            });
        }
        now.insert(row.id, line);
    }
    Ok(now)
}
