//! `run`: runs a command in a copy of a folder on the cluster, as a job of the task that `--any-code` offers.

mod follow;
mod project;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use clap::{ArgGroup, Args};
use riftmesh_api::client::TaskClient;
use riftmesh_api::job_text::JobText;
use riftmesh_api::tasks::{TaskJob, TaskRef, TaskText};
use riftmesh_base::JobId;
use riftmesh_base::duration::parse_duration;
use riftmesh_tasks::process::project::{COMMAND_TASK, CommandParams};
use serde_json::json;

use self::follow::RunFollower;
use super::task::client;
use super::task::submit::{TaskOptions, submit_once};
use crate::cli::Exit;
use crate::cli::common::members::fetch_members;
use crate::cli::common::query::{AskArgs, print_done};
use crate::interrupt::exit_at_interrupt;
use crate::output::{eprint_line, joined};

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  riftmesh run -- python3 train.py --epochs 3
  riftmesh run --gpus 1 --memory 16GB --detach -- uv run train.py
  riftmesh run --items rates.jsonl -- python3 train.py --rate {}
  riftmesh run --input parts=j81: -- python3 reduce.py parts
  riftmesh run --each-node -- nvidia-smi
  riftmesh run --attach j42
It sends the folder without .git, caches, keys and what .gitignore names. The
files that the command makes or changes come back, also if it fails. Ctrl-C
leaves the job running. A member's item replaces {}, and is in RIFTMESH_ITEM.
Exit codes: that of the command, or else 1 refused, cancelled or out of time,
3 no voter answered, 4 outcome unknown, 130 left by Ctrl-C")]
#[command(group = ArgGroup::new("unattended").args(["list", "detach"]))]
#[command(mut_arg("json", |arg| arg.requires("unattended").help("Print the answer of --list or --detach as JSON")))]
pub struct RunCommandArgs {
    /// The program and its arguments; for a line of the shell, write `sh -c 'LINE'`
    #[arg(last = true, required_unless_present_any = ["attach", "list"])]
    command: Vec<String>,
    /// Folder to send
    #[arg(long, value_name = "DIR", default_value = ".")]
    folder: PathBuf,
    /// Only print the files of that folder that would be sent
    #[arg(long, conflicts_with = "input")]
    list: bool,
    /// Set a variable; a name alone takes its value from here. It is stored with the job
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_variable)]
    env: Vec<(String, String)>,
    /// Folder for the results [default: riftmesh-results/ID]
    #[arg(long, value_name = "DIR", conflicts_with = "unattended")]
    out: Option<PathBuf>,
    /// Replace files there that have other contents
    #[arg(long)]
    force: bool,
    /// Only submit it, and print the job's id
    #[arg(long, short)]
    detach: bool,
    /// Show the output of earlier runs from the start, and get their results
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    #[arg(conflicts_with_all = ["command", "folder", "env", "each_node", "unattended", "TaskOptions", "RunTerms"])]
    attach: Vec<TaskRef>,
    /// Run it once on every worker that allows it
    #[arg(long, conflicts_with_all = ["node", "name", "count", "items", "gpus", "memory"])]
    each_node: bool,
    #[command(flatten)]
    ask: AskArgs,
    #[command(flatten, next_help_heading = "The job")]
    options: TaskOptions,
    #[command(flatten, next_help_heading = "The job")]
    terms: RunTerms,
}

/// The options of [`JobText`] that suit a command.
#[derive(Debug, Args)]
struct RunTerms {
    /// Number of worker slots, and so of threads, that it uses [default: 1]
    #[arg(long, help_heading = "Resources")]
    slots: Option<u16>,
    /// Labels that its worker must have, such as `big,quiet`
    #[arg(long, value_delimiter = ',', help_heading = "Resources")]
    label: Vec<String>,
    /// Time after which an attempt fails, such as `45m` [default: none]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    time_limit: Option<Duration>,
    /// Number of times that it may fail; a lost worker does not count
    #[arg(long, default_value_t = 1)]
    attempts: u32,
    /// 0 to 255, higher first [default: 100]
    #[arg(long)]
    priority: Option<u8>,
    /// Jobs to wait for, such as `j41,j42`
    #[arg(long, value_delimiter = ',')]
    after: Vec<JobId>,
    /// Tenant (project) that owns the job
    #[arg(long)]
    tenant: Option<String>,
}

impl From<RunTerms> for JobText {
    fn from(terms: RunTerms) -> Self {
        let mut job = Self::default();
        (job.slots, job.label, job.time_limit) = (terms.slots, terms.label, terms.time_limit);
        (job.priority, job.after, job.tenant) = (terms.priority, terms.after, terms.tenant);
        job.attempts = Some(terms.attempts);
        job
    }
}

fn parse_variable(text: &str) -> Result<(String, String), String> {
    let (name, value) = match text.split_once('=') {
        Some((name, value)) => (name, Ok(value.to_owned())),
        None => (text, std::env::var(text)),
    };
    if name.is_empty() {
        return Err("write NAME=VALUE, such as SEED=7".to_owned());
    }
    let value = value.map_err(|_| "it is not set here; write NAME=VALUE")?;
    Ok((name.to_owned(), value))
}

/// Returns the names of the workers that run commands, or says what is missing.
fn workers(client: &TaskClient, ask: &AskArgs) -> anyhow::Result<Vec<String>> {
    let mut offers = client.offers()?.into_iter();
    if let Some(offer) = offers.find(|it| it.task == COMMAND_TASK) {
        return Ok(offer.nodes);
    }
    for member in fetch_members(ask)?.answer {
        if let Some(withheld) = member.withheld.filter(|it| it.tasks.contains(COMMAND_TASK)) {
            // Whether it may store files is another question.
            let mut rights = member.rights.unwrap_or_default();
            rights.tasks.extend(withheld.tasks);
            let (name, options) = (member.name, rights.options());
            bail!(
                "the token of {name} does not let it run commands; if you trust it:\n  \
                 riftmesh node allow {} {options}",
                shlex::try_quote(&name)?
            );
        }
    }
    bail!(
        "no worker runs commands; start one with `riftmesh node run --any-code`,\n\
         and a token from `riftmesh token create --tasks {COMMAND_TASK},python`"
    )
}

/// Submits a job for each of these workers that takes jobs, and returns it with the worker's name.
fn submit_to_each(
    client: &TaskClient,
    ask: &AskArgs,
    mut text: TaskText,
    names: &[String],
) -> anyhow::Result<Vec<Run>> {
    let (mut members, mut runs) = (fetch_members(ask)?.answer, Vec::new());
    members.retain(|it| names.contains(&it.name) && it.session.is_some() && !it.draining);
    members.retain(|it| text.labels.iter().all(|label| it.labels.contains(label)));
    let why = "each worker that runs commands is draining, or lacks a label";
    ensure!(!members.is_empty(), why);
    for member in members {
        text.node = Some(member.node.to_string());
        let job = submit_once(client, text.clone())?;
        eprint_line(&format!("{} is for {}", job.id, member.name));
        runs.push((job, Some(member.name)));
    }
    Ok(runs)
}

/// A job, and the label of its lines.
type Run = (TaskJob, Option<String>);

pub fn run(args: RunCommandArgs) -> anyhow::Result<Exit> {
    let ask = &args.ask;
    if args.list {
        let (_, listing) = project::list(&args.folder)?;
        let (files, layout) = (BTreeMap::from_iter(listing.files), listing.layout);
        let names = BTreeSet::from_iter(files.keys().chain(layout.links.keys()));
        let files_json = serde_json::to_value(&files)?;
        let all = json!({"files": files_json, "links": layout.links, "folders": layout.folders});
        if names.is_empty() && !ask.json {
            return Ok(Exit::Ok);
        }
        return print_done(ask, &all, &joined(names, "\n"));
    }
    if let Some(out) = args.out.as_ref().filter(|out| out.exists()) {
        ensure!(out.is_dir(), "--out: {} is no folder", out.display());
    }
    let client = client(ask).for_tenant(args.terms.tenant.clone());
    let mut runs: Vec<Run> = Vec::new();
    for id in &args.attach {
        let label = (args.attach.len() > 1).then(|| id.to_string());
        runs.push((client.show(*id, Duration::ZERO)?, label));
    }
    if runs.is_empty() {
        let (project, workers) = (project::list(&args.folder)?, workers(&client, ask)?);
        let mut text = TaskText::default();
        let params = CommandParams {
            command: args.command,
            env: args.env.into_iter().collect(),
        };
        COMMAND_TASK.clone_into(&mut text.task);
        text.params = Some(serde_json::to_value(params)?.into());
        let text = (args.options).prepare(&client, text, args.terms.into(), Some(project))?;
        runs = if args.each_node {
            submit_to_each(&client, ask, text, &workers)?
        } else {
            vec![(submit_once(&client, text)?, None)]
        };
    }
    let ids = Vec::from_iter(runs.iter().map(|(job, _)| TaskRef::new(job.id, job.index)));
    if args.detach {
        for (job, _) in &runs {
            print_done(ask, job, &job.id.to_string())?;
        }
        return Ok(Exit::Ok);
    }
    let (listed, spaced) = (joined(&ids, ","), joined(&ids, " "));
    let again =
        format!("  riftmesh run --attach {listed}    shows the output, and gets the results");
    let advice = format!(
        "\n{listed} goes on in the cluster:\n{again}\n  riftmesh job cancel {spaced}      stops it"
    );
    exit_at_interrupt(move || eprint_line(&advice))?;
    if args.attach.is_empty() && !args.each_node {
        eprint_line(&format!("submitted {listed}"));
    }
    let (client, out, may_replace) = (&client, args.out.as_deref(), args.force);
    let followed = std::thread::scope(|scope| {
        let threads = Vec::from_iter(runs.iter().map(|(job, label)| {
            let follower = RunFollower {
                client,
                job,
                label: label.as_deref(),
                out,
                may_replace,
            };
            scope.spawn(move || follower.follow())
        }));
        let mut ends = threads
            .into_iter()
            .map(|it| it.join().map_err(|_| anyhow!("a thread has panicked"))?);
        ends.try_fold(Exit::Ok, |exit, own| own.map(|own| exit.or(own)))
    });
    followed.inspect_err(|_| eprint_line(&format!("the cluster keeps {listed}:\n{again}")))
}
