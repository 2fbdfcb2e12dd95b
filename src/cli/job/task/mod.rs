//! The `job` commands for users' own programs.

pub mod files;
pub mod results;
pub mod submit;

use std::time::Duration;

use clap::Args;
use indicatif::ProgressBar;
use riftmesh_api::client::TaskClient;
use riftmesh_api::tasks::{TaskJob, TaskRef, WAIT_MAX};
use riftmesh_base::JobId;

use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, print_done};
use crate::output::{counting_bar, job_state, non_empty};

/// Options of the commands about one whole job or array.
#[derive(Debug, Args)]
pub struct JobArgs {
    /// Job id, such as `j42`
    pub id: JobId,
    #[command(flatten)]
    pub ask: AskArgs,
}

#[derive(Debug, Args)]
pub struct DeleteArgs {
    /// Job ids, such as `j42`
    #[arg(value_name = "ID", required = true)]
    ids: Vec<JobId>,
    #[command(flatten)]
    ask: AskArgs,
}

pub fn client(ask: &AskArgs) -> TaskClient {
    TaskClient::new(ask.client())
}

pub fn delete(DeleteArgs { ids, ask }: &DeleteArgs) -> anyhow::Result<Exit> {
    let client = client(ask);
    for id in ids {
        client.delete(*id)?;
        let deleted = serde_json::json!({"deleted": id});
        print_done(ask, &deleted, &format!("{id} is deleted"))?;
    }
    Ok(Exit::Ok)
}

fn byte_bar(total: u64) -> anyhow::Result<ProgressBar> {
    counting_bar(total, "{bytes} of {total_bytes}, {bytes_per_sec}")
}

/// Says what keeps a job waiting, and what keeps the first few workers from it if none could run it.
pub fn waiting_reasons(client: &TaskClient, id: JobId) -> Vec<String> {
    let why = client.why(id).unwrap_or_default();
    let is_stuck = why.workers.iter().all(|worker| !worker.can_run);
    let workers = why.workers.iter().filter(|_| is_stuck).take(3);
    let reasons = workers.map(|worker| format!("{}: {}", worker.node, worker.reason));
    non_empty(&why.summary).into_iter().chain(reasons).collect()
}

/// Waits for the end of a job, with a bar once it takes a while.
fn wait_for_end(client: &TaskClient, job: TaskRef) -> anyhow::Result<TaskJob> {
    let bar = counting_bar(100, "{pos} %")?;
    let wait = if bar.is_hidden() {
        WAIT_MAX
    } else {
        Duration::from_secs(1)
    };
    loop {
        let found = client.show(job, wait)?;
        if found.status.is_ended() {
            return Ok(found);
        }
        bar.set_message(format!("{job} is {}", job_state(found.state)));
        bar.set_position(found.progress.into());
    }
}
