//! `job`: submits, inspects and controls jobs. The hidden `job exec` is the entry point of a worker's child processes.

mod change;
mod list;
mod row;
pub mod run;
mod select;
mod show;
mod submit;
mod task;

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use riftmesh_api::tasks::TaskRef;
use riftmesh_learning::DeviceChoice;
use riftmesh_learning::device::choice::Gpu;
use riftmesh_selfplay::runner::exec;
use riftmesh_selfplay::runner::warm::WarmSettings;
use riftmesh_statemachine::job::JobKind;

use self::change::{JobChange, JobsArgs, change_help};
use self::list::{HistoryArgs, JobListArgs};
use self::submit::SubmitArgs;
use crate::cli::Exit;
use crate::cli::common::query::AskArgs;

#[derive(Debug, Subcommand)]
pub enum JobCommand {
    /// List tasks, arrays, self-play, training and matches, newest first
    #[command(after_help = list::EXAMPLES)]
    List(JobListArgs),
    /// List only tasks and arrays, like `job list --tasks`
    #[command(hide = true)]
    Tasks(list::TasksArgs),
    /// Show the details of one job
    #[command(after_help = "\
Example:
  riftmesh job show j42 --json
Exit codes: 0 shown, 1 there is no such job (`job history` may have it), 3 no node answered")]
    Show {
        /// Job id, such as `j42`, or `j42.7` for a member of an array
        id: TaskRef,
        #[command(flatten)]
        ask: AskArgs,
    },
    /// List finished jobs, most recent first, including archived jobs that `job list` omits
    #[command(after_help = list::HISTORY_EXAMPLES)]
    History(HistoryArgs),
    /// Add jobs to the queue
    #[command(after_help = submit::EXAMPLES)]
    Submit(Box<SubmitArgs>),
    /// Cancel jobs and discard their partial results
    #[command(after_help = change_help(JobChange::Cancel))]
    Cancel(JobsArgs),
    /// Requeue dead, quarantined or cancelled jobs and reset their counters
    #[command(after_help = change_help(JobChange::Retry))]
    Retry(JobsArgs),
    /// Take jobs away from their workers and requeue them; this counts as a lost attempt
    #[command(after_help = change_help(JobChange::Release))]
    Release(JobsArgs),
    /// Print state changes of the given jobs until they finish, or of all jobs until interrupted
    #[command(after_help = "\
Examples:
  riftmesh job watch j42                         ends when it is over
  riftmesh job watch $(riftmesh job submit --file jobs.json) && echo all done
  riftmesh job watch --json                      the newest built-in jobs, an object for each change
Exit codes: 0 all are done, 1 one is dead or cancelled, or there is none, 3 no node answered")]
    Watch {
        /// Job ids, such as `j42 j43`, or `j42.7` for a member of an array
        ids: Vec<TaskRef>,
        #[command(flatten)]
        ask: AskArgs,
    },
    /// Say for each worker what keeps a job waiting
    #[command(after_help = "\
Example:
  riftmesh job why j42
Exit codes: 0 shown, 1 there is no such job, 3 no voter answered")]
    Why(task::JobArgs),
    /// Print the result of a task, or those of an array as they come
    #[command(after_help = "\
Examples:
  riftmesh job results j42
  riftmesh job results j42 --json > results.jsonl
It waits until the job has ended. After a retry, a member's last line counts.
Exit codes: 0 all are done, 1 one has failed, or there is no such task, 3 no voter answered")]
    Results(task::JobArgs),
    /// Print what a task has printed
    #[command(after_help = task::results::LOGS_EXAMPLES)]
    Logs(task::results::TaskLogsArgs),
    /// List the files that a task has made
    #[command(after_help = task::files::LIST_EXAMPLES)]
    Files(task::files::FilesArgs),
    /// Download the files that a task or an array has made
    #[command(after_help = task::files::FETCH_EXAMPLES)]
    Fetch(task::files::FetchArgs),
    /// Delete finished tasks or arrays with their results and files
    #[command(after_help = "\
Examples:
  riftmesh job delete j42
  riftmesh job delete $(riftmesh job list --tasks --state done --json | jq -r '.jobs[].id')
Exit codes: 0 deleted, 1 there is no such task, or it has not ended, 3 no voter answered")]
    Delete(task::DeleteArgs),
    /// Start a task's program, and end all that it starts (used by nodes)
    #[command(hide = true)]
    Reap,
    /// Run assignments from stdin (used by nodes)
    #[command(hide = true)]
    Exec(ExecArgs),
}

/// Recognises the commands that a node starts for its jobs. Building the parser would take longer than a short job.
pub fn child_command(words: &[std::ffi::OsString]) -> Option<JobCommand> {
    if words == ["job", "exec"] {
        return Some(JobCommand::Exec(ExecArgs::default()));
    }
    (words == ["job", "reap"]).then_some(JobCommand::Reap)
}

/// A kind of job on the command line.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum KindArg {
    #[value(alias = "self-play")]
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

pub fn run(command: JobCommand) -> anyhow::Result<Exit> {
    match command {
        JobCommand::List(args) => list::run(&args),
        JobCommand::Show { id, ask } => show::run(id, &ask),
        JobCommand::History(args) => list::history(&args),
        JobCommand::Submit(args) => submit::run(*args),
        JobCommand::Cancel(args) => change::run(JobChange::Cancel, &args),
        JobCommand::Retry(args) => change::run(JobChange::Retry, &args),
        JobCommand::Release(args) => change::run(JobChange::Release, &args),
        JobCommand::Watch { ids, ask } => list::watch(&ids, &ask),
        JobCommand::Tasks(args) => list::run_tasks(args),
        JobCommand::Why(args) => show::why(args.id, &args.ask),
        JobCommand::Results(args) => task::results::run(&args),
        JobCommand::Logs(args) => task::results::logs(&args),
        JobCommand::Files(args) => task::files::list(&args),
        JobCommand::Fetch(args) => task::files::fetch(&args),
        JobCommand::Delete(args) => task::delete(&args),
        JobCommand::Reap => Ok(riftmesh_tasks::process::reaper::run().map(|()| Exit::Ok)?),
        JobCommand::Exec(ExecArgs { gpu, kernels }) => {
            let warm = gpu.zip(kernels);
            let warm = warm.map(|(gpu, kernels)| WarmSettings { gpu, kernels });
            if let Some(warm) = &warm {
                crate::cli::common::devices::prepare_gpu(warm.gpu, &warm.kernels)?;
            }
            Ok(Exit::of(exec::run(warm.as_ref())))
        }
    }
}

#[derive(Debug, Default, Args)]
pub struct ExecArgs {
    /// Own this GPU and run assignments until stdin closes
    #[arg(long, requires = "kernels", value_parser = parse_gpu)]
    gpu: Option<Gpu>,
    /// Folder for the GPU's compiled kernels
    #[arg(long, requires = "gpu")]
    kernels: Option<PathBuf>,
}

fn parse_gpu(text: &str) -> Result<Gpu, String> {
    match text.parse() {
        Ok(DeviceChoice::Gpu(gpu)) => Ok(gpu),
        _ => Err("expected a GPU, such as cuda:0".to_owned()),
    }
}
