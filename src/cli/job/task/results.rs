//! `job results` and `job logs`: print what a task or an array returns, and what a task has written.

use std::time::Duration;

use clap::Args;
use riftmesh_api::client::TaskClient;
use riftmesh_api::tasks::{LogPage, MemberResult, TaskJob, TaskRef, TaskStatus, WAIT_MAX};

use super::{JobArgs, client, wait_for_end};
use crate::cli::Exit;
use crate::cli::common::query::AskArgs;
use crate::interrupt::exit_when_stdout_closes;
use crate::output::{counting_bar, eprint_line, is_open, json, print_line, print_part};

const WAIT: Duration = Duration::from_secs(5);

pub fn run(JobArgs { id, ask }: &JobArgs) -> anyhow::Result<Exit> {
    let client = client(ask);
    let job = client.show((*id).into(), Duration::ZERO)?;
    print(&client, &job, ask.json)
}

pub fn print(client: &TaskClient, job: &TaskJob, as_json: bool) -> anyhow::Result<Exit> {
    if job.array.is_some() {
        return print_members(client, job, as_json);
    }
    let job = wait_for_end(client, job.id.into())?;
    let (id, exit) = (job.id, Exit::of(job.status == TaskStatus::Completed));
    if as_json {
        return json(&job).map(|()| exit);
    }
    if let Some(error) = &job.error {
        eprint_line(&format!("error: {id} has failed: {}", error.trim_end()));
    } else if let Some(result) = &job.result {
        print_line(result.as_str());
    }
    if job.has_files {
        eprint_line(&format!("`riftmesh job fetch {id}` downloads its files"));
    }
    Ok(exit)
}

fn print_members(client: &TaskClient, array: &TaskJob, as_json: bool) -> anyhow::Result<Exit> {
    let members = array.array.map_or(0, |counts| counts.count);
    let bar = counting_bar(members, "{pos} of {len}")?;
    let mut cursor = 0;
    while is_open() {
        let page = client.results(array.id, cursor, WAIT)?;
        let lines = page.results.iter().map(|result| line(result, as_json));
        let lines = lines.collect::<Result<Vec<_>, _>>()?;
        if !lines.is_empty() {
            bar.suspend(|| print_line(&lines.join("\n")));
        }
        let counts = page.array;
        bar.set_position(counts.completed + counts.failed);
        if page.ended {
            bar.finish_and_clear();
            if counts.completed < counts.count {
                let (id, done, all) = (array.id, counts.completed, counts.count);
                eprint_line(&format!(
                    "{done} of {all} members are done; `riftmesh job retry {id}` runs the others"
                ));
            }
            return Ok(Exit::of(counts.completed == counts.count));
        }
        cursor = page.cursor;
    }
    Ok(Exit::Ok)
}

fn line(member: &MemberResult, as_json: bool) -> serde_json::Result<String> {
    let outcome = match (&member.error, &member.result) {
        _ if as_json => return serde_json::to_string(member),
        (Some(error), _) => format!("failed: {}", last_line(error)),
        (None, Some(result)) => result.to_string(),
        (None, None) => "done".to_owned(),
    };
    Ok(format!("{}\t{outcome}", member.index))
}

/// Returns the line of an error that names its cause.
pub fn last_line(error: &str) -> &str {
    error.trim_end().lines().next_back().unwrap_or_default()
}

pub const LOGS_EXAMPLES: &str = "\
Examples:
  riftmesh job logs j42 --follow
  riftmesh job logs j42.7          member 7 of an array
It has the latest attempts. Each keeps its first 256 KiB and its last 768 KiB.
Exit codes: 0 shown, 1 there is no such task, 3 no voter answered";

#[derive(Debug, Args)]
pub struct TaskLogsArgs {
    /// Job id, such as `j42`, or `j42.7` for a member of an array
    id: TaskRef,
    /// Go on until the job has ended
    #[arg(long, short)]
    follow: bool,
    #[command(flatten)]
    ask: AskArgs,
}

pub fn logs(args: &TaskLogsArgs) -> anyhow::Result<Exit> {
    exit_when_stdout_closes()?;
    let (client, mut last) = (client(&args.ask), None::<LogPage>);
    let wait = if args.follow {
        WAIT_MAX
    } else {
        Duration::ZERO
    };
    loop {
        let page = client.log(args.id, last.as_ref(), wait)?;
        if args.ask.json {
            print_line(&serde_json::to_string(&page)?);
        } else {
            print_part(&page.text);
        }
        if page.ended || !args.follow {
            return Ok(Exit::Ok);
        }
        last = Some(page);
    }
}
