//! `job logs`: prints what a task has written to its stdout and stderr.

use std::time::Duration;

use clap::Args;
use riftmesh_api::tasks::{LogPage, TaskRef, WAIT_MAX};

use super::client;
use crate::cli::Exit;
use crate::cli::common::query::AskArgs;
use crate::interrupt::exit_when_stdout_closes;
use crate::output::{eprint_line, print_line, print_part};

pub const EXAMPLES: &str = "\
Examples:
  riftmesh job logs j42 --follow
  riftmesh job logs j42.7          member 7 of an array
A log is that of the last attempt. A long one keeps its first 256 KiB and its last 768 KiB.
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

pub fn run(args: &TaskLogsArgs) -> anyhow::Result<Exit> {
    exit_when_stdout_closes()?;
    let (client, mut last) = (client(&args.ask), None::<LogPage>);
    let wait = if args.follow {
        WAIT_MAX
    } else {
        Duration::ZERO
    };
    loop {
        let page = client.log(args.id, last.as_ref(), wait)?;
        if last.is_some_and(|last| last.offset > 0 && last.attempt != page.attempt) {
            eprint_line("--- another attempt ---");
        }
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
