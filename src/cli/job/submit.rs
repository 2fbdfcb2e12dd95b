//! `job submit`: submits one job from options, or many from JSON. `task` handles users' own programs.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::{Args, Command, Id};
use riftmesh_api::job_text::{JOB_FILE_BYTES_MAX, JobText, parse_jobs, submission};
use riftmesh_api::orders::OrderAnswer;
use riftmesh_api::payload::Payload;
use riftmesh_base::Millis;
use riftmesh_statemachine::query::QueueView;
use riftmesh_statemachine::reply::Reply;
use riftmesh_userio::json::parse;
use riftmesh_userio::text::{named_file, read_text};

use super::task::submit::{BUILT_IN, TaskArgs, TaskOptions};
use crate::cli::Exit;
use crate::cli::common::access::only_as_api_key;
use crate::cli::common::order::{OrderArgs, order, outcome_text};
use crate::cli::common::values::parse_configuration;
use crate::output::{eprint_line, joined};

pub const EXAMPLES: &str = r#"Examples:
  riftmesh job submit --task resize --param width=800 --input photo.jpg --wait
  riftmesh job submit --task blur --input j41:out.png --keep 1d
  riftmesh job submit --task simulate --items seeds.jsonl --max-fails 10
  riftmesh job submit --task reduce --input parts=j81: --memory 6GB
  riftmesh job submit --configuration hex8_2p --priority 200 --payload \
    '{"do":"selfplay","seed":7,"games":16,"simulations":16,"shape":"tiny"}'
  riftmesh job submit --configuration hex8_2p --payload @train.json --after j41,j42 --gives-way
  riftmesh job submit --configuration hex8_2p --payload @train.json --time-limit 2h
  riftmesh job submit --configuration hex8_2p --payload @baseline.json --every 1h --key nightly --scope configuration
  riftmesh job submit --file jobs.json
  generate-jobs | riftmesh job submit --file - --json
A file holds an array or a sequence of objects. The fields of an object are the option names without the leading
dashes, and the payload is an object: {"configuration": "hex8_2p", "payload": {"do": ...}, "after": ["j41"], "delay": "10m"}.
A file's jobs, at most 256, are submitted atomically. If an unfinished job has the same key, its id is returned instead.
Exit codes: 0 submitted, 1 refused or a file that cannot be read, 3 no node answered, 4 outcome unknown (see --repeat), 64 the command line is wrong"#;

/// Options of `job submit`.
#[derive(Debug, Args)]
#[command(mut_arg("api_key", only_as_api_key))]
#[command(mut_arg("configuration", |arg| arg.value_parser(parse_configuration).required_unless_present_any(["file", "task"])))]
#[command(mut_arg("payload", |arg| arg.value_parser(OsStringValueParser::new().try_map(parse_payload)).required_unless_present_any(["file", "task"])))]
#[command(mut_group("TaskOptions", |group| group.requires("task").conflicts_with_all(BUILT_IN)))]
pub struct SubmitArgs {
    /// JSON file of jobs; `-` reads from stdin
    #[arg(long, value_name = "FILE", conflicts_with_all = options_of_one_job())]
    file: Option<PathBuf>,
    #[command(flatten)]
    job: JobText,
    /// Allow preemption: a running job may be checkpointed and stopped for a more urgent job, and resumes later
    #[arg(long)]
    gives_way: bool,
    #[command(flatten)]
    order: OrderArgs,
    #[command(flatten)]
    task: TaskArgs,
    #[command(flatten, next_help_heading = "Tasks")]
    options: TaskOptions,
}

/// Returns the options that a file replaces. `--key` is not among them, because it may hold an API key.
fn options_of_one_job() -> Vec<Id> {
    let job = JobText::augment_args(Command::new("job"));
    let ids = job.get_arguments().map(|option| option.get_id().clone());
    ids.filter(|id| id != "key").collect()
}

/// Parses `--payload`. The error's causes are flattened into the message, because clap does not print them.
fn parse_payload(text: impl AsRef<OsStr>) -> Result<Payload, String> {
    read_payload(text.as_ref()).map_err(|error| format!("{error:#}"))
}

fn read_payload(text: &OsStr) -> anyhow::Result<Payload> {
    if let Some(path) = named_file(text).map_err(anyhow::Error::msg)? {
        return parse(&read_file(&path)?).with_context(|| path.display().to_string());
    }
    let text = text.to_str().context("the payload is not UTF-8 text")?;
    let name = text.trim();
    let is_name = Path::new(name).is_file() || name.ends_with(".json");
    ensure!(
        name.starts_with('{') || !is_name,
        "this is the name of a file: write @{name} to read the payload from it"
    );
    Ok(parse(text)?)
}

pub fn run(mut args: SubmitArgs) -> anyhow::Result<Exit> {
    args.order.ask.access.take_key(&mut args.job.key)?;
    if args.task.task.is_some() {
        return args
            .task
            .submit(args.options, args.job, args.gives_way, &args.order.ask);
    }
    if args.file.is_some() && args.job.key.is_some() {
        eprint_line(
            "error: with --file, --key takes only an API key; give each job its \"key\" in the file",
        );
        return Ok(Exit::Usage);
    }
    let texts = match &args.file {
        Some(path) => parse_jobs(&read_file(path)?)
            .map_err(anyhow::Error::msg)
            .with_context(|| path.display().to_string())?,
        None => vec![args.job],
    };
    let now = if texts.iter().any(|text| text.delay.is_some()) {
        let queue: QueueView = args.order.ask.client().get("/v1/queue")?.answer;
        queue.now + queue.idle
    } else {
        Millis(0)
    };
    let jobs = submission(texts, now, args.gives_way).map_err(anyhow::Error::msg)?;
    order(&args.order, jobs, ids)
}

/// Formats one job id per line, for use in scripts.
fn ids(answer: &OrderAnswer) -> String {
    match &answer.reply {
        Reply::Submitted { jobs } => joined(jobs, "\n"),
        _ => outcome_text(answer),
    }
}

fn read_file(path: &Path) -> std::io::Result<String> {
    read_text(path, JOB_FILE_BYTES_MAX as u64)
}

#[cfg(test)]
#[path = "submit_tests.rs"]
mod tests;
