//! `job cancel`, `job retry` and `job release`: one order for each job that is named or matches the filters.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal, stdin};
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, ensure};
use clap::Args;
use rayon::ThreadPoolBuilder;
use rayon::iter::{ParallelBridge, ParallelIterator};
use riftmesh_api::answers::Envelope;
use riftmesh_api::client::{ApiClient, AskError, CallFailure};
use riftmesh_api::keys::WhoAmI;
use riftmesh_api::orders::{Order, OrderAnswer, OrderId};
use riftmesh_api::tasks::TaskRef;
use riftmesh_base::Scope;
use riftmesh_statemachine::job::JobPhase;

use super::row::JobRow;
use super::select::{JobSelection, LISTED_MAX, fetch_page, find, read_jobs};
use super::task;
use crate::cli::Exit;
use crate::cli::common::order::{OrderArgs, order, order_client, report_failure, report_outcome};
use crate::cli::common::query::{AskArgs, print_done};
use crate::output::{count, eprint_line, job_state, joined, print_line, tally};

/// The orders that are under way at a time. The leader commits them together, and a key may have 128 requests open.
const PARALLEL: usize = 32;

/// Returns the end of the help of `job cancel`, `retry` or `release`.
pub fn change_help(change: JobChange) -> String {
    let [first, second] = match change {
        JobChange::Cancel => [
            "cancel j42 j43",
            "cancel --tenant lab --state ready    counts them and asks first",
        ],
        JobChange::Retry => [
            "retry j42 j43.7",
            "retry --state dead --since 2h --yes    the cause is fixed",
        ],
        JobChange::Release => [
            "release j42          its worker is stuck: another one gets it",
            "release --node w1    counts that node's jobs and asks first",
        ],
    };

    format!(
        "\
Examples:
  riftmesh job {first}
  riftmesh job {second}
Filters select only the jobs whose state allows the change. They select tasks
only with --tasks or --task, or if the key is a tenant's.
Each job is a separate order, so --repeat works with one job only.
Exit codes: 0 done, 1 not confirmed, or one is refused: there is no such job, or
its state does not allow it, 3 no node answered, 4 outcome unknown"
    )
}

#[derive(Debug, Args)]
pub struct JobsArgs {
    /// Job ids, such as `j42 j43`, or `j42.7` for a member of an array; without them, filters select the jobs
    #[arg(required_unless_present_any = JobSelection::OPTIONS, conflicts_with_all = JobSelection::OPTIONS)]
    ids: Vec<TaskRef>,
    #[command(flatten)]
    selection: JobSelection,
    /// Change the jobs that match the filters without asking
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    order: OrderArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobChange {
    Cancel,
    Retry,
    Release,
}

impl JobChange {
    fn order(self, job: TaskRef) -> Order {
        match self {
            Self::Cancel => Order::CancelJob(job.own_id()),
            Self::Retry => Order::RetryJob(job.id),
            Self::Release => Order::TakeJobBack(job.own_id()),
        }
    }

    /// Returns the states of the jobs that filters may select.
    fn phases(self) -> &'static [JobPhase] {
        use JobPhase::{Cancelled, Cancelling, Dead, Delayed, Leased, Ready, Waiting};
        match self {
            Self::Cancel => &[Waiting, Delayed, Ready, Leased],
            Self::Retry => &[Cancelled, Dead],
            Self::Release => &[Leased, Cancelling],
        }
    }

    fn verb(self) -> (&'static str, &'static str) {
        match self {
            Self::Cancel => ("cancel", "cancelled"),
            Self::Retry => ("retry", "requeued"),
            Self::Release => ("release", "released"),
        }
    }

    fn done(self, job: TaskRef) -> String {
        match self {
            Self::Cancel => {
                format!("{job} is cancelled, or will be as soon as its worker has stopped")
            }
            Self::Retry => format!("{job} will be tried again"),
            Self::Release => format!("{job} was taken from its holder"),
        }
    }
}

/// The id of an order, and its outcome.
type Sent = (OrderId, Result<Envelope<OrderAnswer>, AskError>);

pub fn run(change: JobChange, args: &JobsArgs) -> anyhow::Result<Exit> {
    let ask = &args.order.ask;
    let has_member = args.ids.iter().any(|job| job.index.is_some());
    if has_member && change != JobChange::Release {
        return change_with_members(change, args);
    }
    for member in args.ids.iter().filter(|job| job.index.is_some()) {
        // Its own id could otherwise be any job's.
        let phase = JobRow::from(&find(ask, *member)?.answer).phase;
        let state = job_state(phase);
        ensure!(
            change.phases().contains(&phase),
            "{member} is {state}, and `job release` does not apply to that"
        );
    }
    if let [job] = args.ids[..] {
        return order(&args.order, change.order(job), |_| change.done(job));
    }
    args.order.check_repeat(args.ids.len())?;
    if !args.ids.is_empty() {
        return change_all(change, args, &args.ids);
    }
    let verb = change.verb().0;
    if let Err(mistake) = check_filters(change, args) {
        eprint_line(&format!("error: {mistake}"));
        return Ok(Exit::Usage);
    }
    let found = matching(change, &args.selection, ask)?;
    if found.is_empty() {
        eprint_line(&format!("there is no matching job to {verb}"));
        return Ok(Exit::Ok);
    }
    eprint_line(&summary(&found));
    if !args.yes && !confirm(verb, found.len())? {
        eprint_line("nothing was changed");
        return Ok(Exit::Failed);
    }
    // A job is cancelled before the jobs that it waits for, so that it does not start, and requeued after them.
    let mut jobs: Vec<_> = found.iter().map(|job| job.id).collect();
    if change == JobChange::Cancel {
        jobs.reverse();
    }
    change_all(change, args, &jobs)
}

/// Cancels or retries members through their arrays, because only a running member has a record for an order.
fn change_with_members(change: JobChange, args: &JobsArgs) -> anyhow::Result<Exit> {
    let (ask, mut exit) = (&args.order.ask, Exit::Ok);
    ensure!(
        args.order.repeat.is_none(),
        "--repeat does not go with a member; `riftmesh job show` tells its state"
    );
    let (members, whole): (Vec<TaskRef>, Vec<_>) =
        args.ids.iter().partition(|job| job.index.is_some());
    if !whole.is_empty() {
        exit = change_all(change, args, &whole)?;
    }
    let client = task::client(ask);
    for member in members {
        let own = match client.change(member, change.verb().0) {
            Ok(job) => print_done(ask, &job, &change.done(member))?,
            Err(refusal @ CallFailure::Refused(_)) => report_failure(&refusal),
            Err(error) => return Err(error.into()),
        };
        exit = exit.or(own);
    }
    Ok(exit)
}

fn check_filters(change: JobChange, args: &JobsArgs) -> Result<(), String> {
    let (verb, phases) = (change.verb().0, change.phases());
    let state = args.selection.filter.state;
    if let Some(state) = state.filter(|state| !phases.contains(state)) {
        return Err(format!(
            "`job {verb}` does not apply to jobs that are {};\n--state takes: {}",
            job_state(state),
            joined(phases.iter().copied().map(job_state), ", ")
        ));
    }
    // A script's `--tenant "$UNSET"` would select all jobs of the learning loop.
    if args.yes && args.selection.filter.tenant.as_deref() == Some("") {
        return Err(format!(
            "an empty --tenant selects the default tenant, which has the learning loop's jobs;\n\
             to {verb} those, run it on a terminal without --yes, or give their ids"
        ));
    }
    Ok(())
}

/// Sends the orders, several at a time, until one gets no answer. Returns the outcomes by the jobs' positions.
fn send(
    change: JobChange,
    ask: &AskArgs,
    jobs: &[TaskRef],
) -> anyhow::Result<BTreeMap<usize, Sent>> {
    let (client, stop) = (order_client(ask), AtomicBool::new(false));
    let send_one = |(place, job): (usize, &TaskRef)| {
        let order = change.order(*job);
        let id = client.new_id(&order);
        let outcome = client.order(id, &order);
        let is_answered = matches!(outcome, Ok(_) | Err(CallFailure::Refused(_)));
        stop.fetch_or(!is_answered, Ordering::Relaxed);
        (place, (id, outcome))
    };
    // The threads take the jobs in order, so those that were not tried are the last.
    let due = jobs.iter().take_while(|_| !stop.load(Ordering::Relaxed));
    let threads = ThreadPoolBuilder::new().num_threads(PARALLEL.min(jobs.len()));
    let send_all = || due.enumerate().par_bridge().map(send_one).collect();
    let mut sent: BTreeMap<_, _> = threads.build()?.install(send_all);
    // A retry is refused if it overtakes that of a job on which it depends, so those are repeated in order.
    if change == JobChange::Retry && sent.values().any(|(_, outcome)| outcome.is_ok()) {
        for (place, one) in &mut sent {
            if matches!(one.1, Err(CallFailure::Refused(_))) && !stop.load(Ordering::Relaxed) {
                *one = send_one((*place, &jobs[*place])).1;
            }
        }
    }
    Ok(sent)
}

/// Sends the orders, and prints the outcomes in the order of `jobs`. Jobs that filters selected are only counted.
fn change_all(change: JobChange, args: &JobsArgs, jobs: &[TaskRef]) -> anyhow::Result<Exit> {
    let ask = &args.order.ask;
    let sent = send(change, ask, jobs)?;
    let is_counted = args.ids.is_empty() && !ask.json;
    let mut undone = jobs[sent.len()..].to_vec();
    let done = sent.values().filter(|(_, outcome)| outcome.is_ok()).count();
    let (mut exit, mut unavailable) = (Exit::Ok, None);
    let mut refusals = BTreeSet::new();
    for (place, (id, outcome)) in sent {
        let job = jobs[place];
        match outcome {
            Ok(_) if is_counted => {}
            // A refusal of the key reads the same for every job, and is printed once.
            Err(CallFailure::Refused(reason)) if !refusals.insert(reason.clone()) => {}
            // The orders that were under way fail alike, so one message stands for all.
            Err(error @ CallFailure::Unavailable(_)) => {
                undone.push(job);
                unavailable = Some(error);
            }
            outcome => match report_outcome(ask, id, outcome, |_| change.done(job))? {
                Exit::NotKnown => {
                    eprint_line(&format!(
                        "this error concerns only {job}: repeat it with that id alone"
                    ));
                    exit = Exit::NotKnown;
                }
                own if exit == Exit::Ok => exit = own,
                _ => {}
            },
        }
    }
    if is_counted {
        let all = count(jobs.len(), "job");
        print_line(&format!("{} {done} of {all}", change.verb().1));
    }
    let unreachable = unavailable.map(|error| report_failure(&error));
    if !undone.is_empty() {
        undone.sort_unstable();
        let which = if args.ids.is_empty() {
            format!("{}; the same command continues", count(undone.len(), "job"))
        } else {
            joined(&undone, " ")
        };
        eprint_line(&format!("not tried: {which}"));
    }
    let unreachable = unreachable.filter(|_| exit != Exit::NotKnown);
    Ok(unreachable.unwrap_or(exit))
}

const WHOAMI_BYTES_MAX: u64 = 64 << 10;

/// Returns the jobs that match the filters and whose state allows the change, oldest first. An admin's filters
/// would reach the programs of every tenant, so they take tasks only if an option names them.
fn matching(
    change: JobChange,
    selection: &JobSelection,
    ask: &AskArgs,
) -> Result<Vec<JobRow>, AskError> {
    let selection = selection.resolved(ask)?;
    let search = |client: ApiClient| search(change, &selection, ask, &client);
    if selection.names_tasks() || !selection.filter.admits_tasks() {
        return search(ask.client());
    }
    let caller = ask.client().download("/v1/whoami", WHOAMI_BYTES_MAX)?;
    let caller: WhoAmI = serde_json::from_slice(&caller).map_err(|error| {
        AskError::Unavailable(format!("cannot tell whose key this is: {error}"))
    })?;
    if caller.tenant.is_some() && caller.scope != Some(Scope::Admin) {
        return search(ask.client().with_tasks());
    }
    let mut found = read_jobs(ask, true, search)?;
    let tasks = found.extract_if(.., |job| job.is_task()).count();
    if tasks > 0 {
        let tasks = count(tasks, "matching task");
        eprint_line(&format!(
            "leaving out {tasks}; --tasks selects tasks instead of built-in jobs"
        ));
    }
    Ok(found)
}

fn search(
    change: JobChange,
    selection: &JobSelection,
    ask: &AskArgs,
    client: &ApiClient,
) -> Result<Vec<JobRow>, AskError> {
    let filter = &selection.filter;
    // A node alone selects the jobs that it runs, except for a retry, which needs jobs that have ended.
    let is_placed = filter.node.is_some() && filter.state.is_none() && change != JobChange::Retry;
    let must_be_held = is_placed || change == JobChange::Release;
    // One pass over all states cannot miss a job that changes its state meanwhile.
    let mut found: Vec<JobRow> = Vec::new();
    let mut before = None;
    loop {
        let page: Vec<_> = if selection.names_tasks() {
            let list = task::client(ask).list(&selection.clone().of_tasks(before, LISTED_MAX))?;
            list.jobs.iter().map(JobRow::from).collect()
        } else {
            let list = fetch_page(client, filter, before, LISTED_MAX)?;
            list.answer.iter().map(JobRow::from).collect()
        };
        let last = page.get(LISTED_MAX as usize - 1);
        before = last.map(|last| last.id.own_id());
        found.extend(page.into_iter().filter(|job| {
            change.phases().contains(&job.phase) && (!must_be_held || job.is_held())
        }));
        if before.is_none() {
            found.reverse();
            return Ok(found);
        }
    }
}

/// Says how many jobs are selected, and counts them by state, kind and tenant.
fn summary(found: &[JobRow]) -> String {
    let which = match found {
        [first, .., last] => format!("from {} to {}", first.id, last.id),
        _ => found.iter().map(|job| job.id.to_string()).collect(),
    };
    let jobs = || found.iter();
    let tenant = |name: Option<&str>| format!("of {}", name.unwrap_or("the default tenant"));
    format!(
        "found {}, {which}: {}\n  {}\n  {}",
        count(found.len(), "job"),
        counts(jobs().map(|job| job.phase), |phase| job_state(phase).into()),
        counts(jobs().map(|job| job.kind.as_str()), str::to_owned),
        counts(jobs().map(|job| job.tenant.as_deref()), tenant),
    )
}

/// Counts equal values, as in `10 ready, 2 running`.
fn counts<T: Ord>(values: impl Iterator<Item = T>, name: impl Fn(T) -> String) -> String {
    let text = |(value, jobs)| format!("{jobs} {}", name(value));
    joined(tally(values).into_iter().map(text), ", ")
}

/// Asks the user at the terminal, and fails if there is none.
fn confirm(verb: &str, jobs: usize) -> anyhow::Result<bool> {
    let question = format!("{verb} {}", count(jobs, "job"));
    ensure!(
        stdin().is_terminal(),
        "there is no terminal to confirm on; add --yes to {question}"
    );
    eprint_line(&format!("{question}? [y/N]"));
    let mut answer = String::new();
    stdin()
        .read_line(&mut answer)
        .context("cannot read the answer")?;
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use riftmesh_base::JobId;

    use super::*;
    use crate::cli::common::fake_node::fake_node as node;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        jobs: JobsArgs,
    }

    fn cancel(typed: &[&str]) -> anyhow::Result<Exit> {
        let words = ["cancel"].iter().chain(typed);
        let line = Line::try_parse_from(words)?;
        run(JobChange::Cancel, &line.jobs)
    }

    #[test]
    fn repeat_requires_a_single_job() {
        let refusing = node(Some("409 Conflict"));
        let id = OrderId::new(1, &Order::CancelJob(JobId(1))).to_string();
        let repeat = ["--addr", &refusing, "--repeat", &id];
        let one = cancel(&[&["j1"], &repeat[..]].concat()).unwrap();
        assert_eq!(one, Exit::Failed);
        let two = cancel(&[&["j1", "j2"], &repeat[..]].concat()).unwrap_err();
        assert!(two.to_string().contains("goes with one order"), "{two}");
        assert_eq!(
            cancel(&["j1", "j2", "--addr", &refusing]).unwrap(),
            Exit::Failed
        );
        assert!(
            cancel(&["--addr", &refusing]).is_err(),
            "a job id is required"
        );
    }
}
