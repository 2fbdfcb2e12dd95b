//! `job`: submits, inspects and controls jobs. The hidden `job exec` is the entry point of a worker's child processes.

mod history;
mod list;
mod show;
mod submit;

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use riftmesh_api::client::{AskError, Asker, CallFailure};
use riftmesh_api::orders::Order;
use riftmesh_base::JobId;
use riftmesh_base::limits::SUBMIT_JOBS_MAX;
use riftmesh_statemachine::job::{JobKind, JobRecord, JobState};

use self::history::HistoryArgs;
use self::list::{JobListArgs, LISTED_MAX};
use self::submit::SubmitArgs;
use crate::cli::Exit;
use crate::cli::common::order::{OrderArgs, order, report_failure};
use crate::cli::common::query::{AskArgs, ask_and_print};
use crate::interrupt::exit_when_stdout_closes;
use crate::output::{eprint_line, is_open, print_line};

/// The polling interval of `job watch`.
const WATCH_EVERY: Duration = Duration::from_secs(1);

/// The `job` family.
#[derive(Debug, Subcommand)]
pub enum JobCommand {
    /// List jobs, newest first
    #[command(after_help = list::EXAMPLES)]
    List(JobListArgs),
    /// Show the details of one job
    #[command(after_help = "\
Example:
  riftmesh job show j42 --json
Exit codes: 0 shown, 1 there is no such job (`job history` may have it), 3 no node answered")]
    Show {
        /// Job id, such as `j42`
        id: JobId,
        #[command(flatten)]
        ask: AskArgs,
    },
    /// List finished jobs, most recent first, including archived jobs that `job list` omits
    #[command(after_help = self::history::EXAMPLES)]
    History(HistoryArgs),
    /// Add jobs to the queue
    #[command(after_help = self::submit::EXAMPLES)]
    Submit(Box<SubmitArgs>),
    /// Cancel jobs and discard their partial results
    #[command(after_help = CHANGE_EXAMPLES)]
    Cancel(JobsArgs),
    /// Requeue dead, quarantined or cancelled jobs and reset their counters
    #[command(after_help = CHANGE_EXAMPLES)]
    Retry(JobsArgs),
    /// Take jobs away from their workers and requeue them; this counts as one loss for each job
    #[command(after_help = CHANGE_EXAMPLES)]
    Release(JobsArgs),
    /// Print state changes of the given jobs until they finish, or of all jobs until interrupted
    #[command(after_help = "\
Examples:
  riftmesh job watch j42                         ends when it is over
  riftmesh job watch $(riftmesh job submit --file jobs.json) && echo all done
  riftmesh job watch --json                      the newest thousand, an object for each change
Exit codes: 0 all are done, 1 one is dead or cancelled, or there is none, 3 no node answered")]
    Watch {
        /// Job ids, such as `j42 j43`
        #[arg(num_args = 0..=SUBMIT_JOBS_MAX)]
        ids: Vec<JobId>,
        #[command(flatten)]
        ask: AskArgs,
    },
    /// Run one assignment from stdin (used by nodes)
    #[command(hide = true)]
    Exec,
}

const CHANGE_EXAMPLES: &str = "\
Examples:
  riftmesh job cancel j42 j43
  riftmesh job release j42                       its worker is stuck: another one gets it
  riftmesh job retry j42                         it is dead or cancelled, and the cause is fixed
Each job is a separate request, so --repeat works with one job only.
Exit codes: 0 done, 1 one is refused: there is no such job, or its state does not allow it,
3 no node answered, 4 outcome unknown";

/// Options of `job cancel`, `job retry` and `job release`.
#[derive(Debug, Args)]
pub struct JobsArgs {
    /// Job ids, such as `j42 j43`
    #[arg(required = true, num_args = 1..=SUBMIT_JOBS_MAX)]
    ids: Vec<JobId>,
    #[command(flatten)]
    order: OrderArgs,
}

/// A kind of job on the command line.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum KindArg {
    Selfplay,
    Train,
    Evaluate,
}

impl From<KindArg> for JobKind {
    fn from(kind: KindArg) -> Self {
        match kind {
            KindArg::Selfplay => Self::Selfplay,
            KindArg::Train => Self::Train,
            KindArg::Evaluate => Self::Evaluate,
        }
    }
}

/// Runs a `job` command.
pub fn run(command: JobCommand) -> anyhow::Result<Exit> {
    match command {
        JobCommand::List(args) => list::run(&args),
        JobCommand::Show { id, ask } => run_show(id, &ask),
        JobCommand::History(args) => self::history::run(&args),
        JobCommand::Submit(args) => self::submit::run(*args),
        JobCommand::Cancel(args) => run_cancel(&args),
        JobCommand::Retry(args) => run_retry(&args),
        JobCommand::Release(args) => run_release(&args),
        JobCommand::Watch { ids, ask } => watch(&ids, &ask),
        JobCommand::Exec => run_exec(),
    }
}

/// Runs `job show`.
fn run_show(id: JobId, ask: &AskArgs) -> anyhow::Result<Exit> {
    ask_and_print(ask, &format!("/v1/jobs/{id}"), show::print, |_| Exit::Ok)
}

/// Runs `job cancel`.
fn run_cancel(args: &JobsArgs) -> anyhow::Result<Exit> {
    change(args, Order::CancelJob, |id| {
        format!("{id} is cancelled, or will be as soon as its worker has stopped")
    })
}

/// Runs `job retry`.
fn run_retry(args: &JobsArgs) -> anyhow::Result<Exit> {
    change(args, Order::RetryJob, |id| {
        format!("{id} will be tried again")
    })
}

/// Runs `job release`.
fn run_release(args: &JobsArgs) -> anyhow::Result<Exit> {
    change(args, Order::TakeJobBack, |id| {
        format!("{id} was taken from its holder")
    })
}

/// Runs `job exec`.
fn run_exec() -> anyhow::Result<Exit> {
    Ok(if riftmesh_node::job::exec::run() {
        Exit::Ok
    } else {
        Exit::Failed
    })
}

/// Sends one order per job. Continues after a refusal, but stops at the first order that gets no response.
fn change(
    args: &JobsArgs,
    make: impl Fn(JobId) -> Order,
    words: impl Fn(JobId) -> String,
) -> anyhow::Result<Exit> {
    let ids = &args.ids;
    args.order.check_repeat(ids.len())?;
    let mut exit = Exit::Ok;
    for (given, id) in (1..).zip(ids) {
        match order(&args.order, make(*id), |_| words(*id))? {
            Exit::Ok => {}
            Exit::Failed => exit = Exit::Failed,
            lost => {
                let rest: Vec<_> = ids[given..].iter().map(JobId::to_string).collect();
                if ids.len() > 1 {
                    eprint_line(&format!("this error concerns only {id}"));
                }
                if !rest.is_empty() {
                    eprint_line(&format!("not tried: {}", rest.join(" ")));
                }
                return Ok(lost);
            }
        }
    }
    Ok(exit)
}

/// The last status line of each job.
type Seen = BTreeMap<JobId, String>;

fn watch(ids: &[JobId], ask: &AskArgs) -> anyhow::Result<Exit> {
    exit_when_stdout_closes()?;
    let asker = Asker::new(&ask.addr);
    let (mut seen, mut done) = (Seen::new(), BTreeMap::new());
    loop {
        match fetch_jobs(&asker, ids, &done) {
            Ok(jobs) => {
                // Without ids the watch never ends, so caching finished jobs would grow without bound.
                let ended = jobs
                    .iter()
                    .filter(|job| !ids.is_empty() && job.state == JobState::Done);
                done.extend(ended.map(|job| (job.id, job.clone())));
                seen = print_changes(&jobs, &seen, ask.json)?;
                if !is_open() {
                    return Ok(Exit::Ok);
                }
                let over = |job: &JobRecord| {
                    use JobState as S;
                    matches!(job.state, S::Done | S::Dead | S::Cancelled)
                };
                if !ids.is_empty() && jobs.iter().all(over) {
                    return Ok(Exit::of(jobs.iter().all(|job| job.state == JobState::Done)));
                }
            }
            // Retry if the cluster has responded before. A refusal is permanent.
            Err(error) if seen.is_empty() || matches!(error, CallFailure::Refused(_)) => {
                return Ok(report_failure(&error));
            }
            Err(error) => eprint_line(&format!("{error}")),
        }
        std::thread::park_timeout(WATCH_EVERY);
    }
}

/// Fetches the jobs in `ids`, or the newest jobs if it is empty. Jobs in `done` come from that cache, because the
/// cluster may no longer list them.
fn fetch_jobs(
    asker: &Asker,
    ids: &[JobId],
    done: &BTreeMap<JobId, JobRecord>,
) -> Result<Vec<JobRecord>, AskError> {
    if ids.is_empty() {
        let path = format!("/v1/jobs?limit={LISTED_MAX}");
        return asker.get(&path).map(|envelope| envelope.answer);
    }
    let one = |id: &JobId| {
        if let Some(job) = done.get(id) {
            return Ok(job.clone());
        }
        let envelope = asker.get(&format!("/v1/jobs/{id}"))?;
        Ok(envelope.answer)
    };
    ids.iter().map(one).collect()
}

/// Prints the jobs whose state has changed, and returns the current status lines.
fn print_changes(jobs: &[JobRecord], before: &Seen, json: bool) -> anyhow::Result<Seen> {
    let line = |job: &JobRecord| format!("{} {} {}", job.id, job.spec.kind, job.state.phase());
    let now: Seen = jobs.iter().map(|job| (job.id, line(job))).collect();
    // The list is newest first; print oldest first.
    for job in jobs.iter().rev() {
        let line = &now[&job.id];
        if before.get(&job.id) == Some(line) {
            continue;
        }
        if json {
            print_line(&serde_json::to_string(job)?);
        } else {
            print_line(format!("{line} {}", job.note).trim_end());
        }
    }
    Ok(now)
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use riftmesh_api::orders::OrderId;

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
        change(&line.jobs, Order::CancelJob, |id| id.to_string())
    }

    /// An id identifies one order, so `--repeat` is refused with several jobs.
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
