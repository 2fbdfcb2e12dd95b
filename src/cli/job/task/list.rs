//! `job tasks`: lists the jobs of users' programs, and the tasks that workers offer.

use clap::Args;
use riftmesh_api::tasks::{OfferedTask, TASKS_NAMED_MAX, TaskFilter, TaskList, TaskStatus};
use riftmesh_base::JobId;
use riftmesh_base::time::wall_clock;
use serde::Serialize;

use super::results::last_line;
use super::{client, show};
use crate::cli::Exit;
use crate::cli::common::query::AskArgs;
use crate::output::Column::{Cut, Spare, Whole};
use crate::output::{count, eprint_line, json, or_dash, print_text, table};

pub const EXAMPLES: &str = "\
Examples:
  riftmesh job tasks
  riftmesh job tasks resize --status error
Exit codes: 0 listed, 3 no voter answered";

/// Options of `job tasks`.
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
    /// Only jobs older than this job, to continue an earlier listing
    #[arg(long, value_name = "JOB")]
    before: Option<JobId>,
    /// Maximum number of jobs to list
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u16).range(1..=TASKS_NAMED_MAX as i64))]
    limit: u16,
    #[command(flatten)]
    ask: AskArgs,
}

#[derive(Serialize)]
struct Listing {
    #[serde(flatten)]
    list: TaskList,
    offers: Vec<OfferedTask>,
}

pub fn run(args: &TasksArgs) -> anyhow::Result<Exit> {
    let (client, mut filter) = (client(&args.ask), TaskFilter::default());
    (filter.task, filter.tenant) = (args.task.clone(), args.tenant.clone());
    (filter.status, filter.before, filter.limit) =
        (args.status, args.before, Some(args.limit.into()));
    let (list, offers) = (client.list(&filter)?, client.offers()?);
    if args.ask.json {
        json(&Listing { list, offers })?;
        return Ok(Exit::Ok);
    }
    let header = [
        Whole("JOB"),
        Whole("TASK"),
        Whole("STATE"),
        Spare("PROGRESS", 1),
        Spare("NODE", 3),
        Spare("TENANT", 4),
        Spare("AGE", 2),
        Cut("ERROR"),
    ];
    let rows = list.jobs.iter().map(|job| {
        vec![
            job.id.to_string(),
            job.task.clone(),
            show::state(job).to_owned(),
            or_dash(show::progress(job)),
            or_dash(job.node.as_ref()),
            or_dash(Some(&job.tenant).filter(|tenant| !tenant.is_empty())),
            wall_clock().since(job.created_at).to_string(),
            last_line(job.error.as_deref().unwrap_or_default()).to_owned(),
        ]
    });
    table(&header, rows);
    let offered = offers
        .iter()
        .map(|offer| format!("{} ({})", offer.task, count(offer.slots as usize, "slot")));
    print_text(&match offers.is_empty() {
        true => {
            "no worker offers a task; add a table such as [task.resize] to its --config".to_owned()
        }
        false => format!("workers offer {}", Vec::from_iter(offered).join(", ")),
    });
    if let Some(next) = list.next {
        eprint_line(&format!("there are more: --before {next} continues"));
    }
    Ok(Exit::Ok)
}
