//! `job submit --task`: uploads a job's files, and submits it or an array.

use std::ffi::OsString;
use std::io::{self, BufRead, BufReader, BufWriter, Seek, Write};
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};
use riftmesh_api::client::{CallFailure, TaskClient};
use riftmesh_api::job_text::JobText;
use riftmesh_api::tasks::{
    ItemReader, JsonText, OutputOf, TaskJob, TaskRef, TaskText, UploadedFolder,
};
use riftmesh_base::duration::parse_duration;
use riftmesh_base::limits::JOB_PAYLOAD_BYTES_MAX;
use riftmesh_base::size::parse_mebibytes;
use riftmesh_tasks::folder::{FolderListing, check_name};
use riftmesh_userio::path::{folder_of, parse_path};
use riftmesh_userio::text::{named_file, open_text, read_text};
use serde_json::Value;

use super::{byte_bar, client, results};
use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, print_done};
use crate::output::{eprint_line, joined, non_empty};

pub const BUILT_IN: [&str; 6] = [
    "file",
    "configuration",
    "payload",
    "scope",
    "after_policy",
    "repeat",
];

#[derive(Debug, Args)]
#[command(next_help_heading = "Tasks")]
#[group(requires = "task", conflicts_with_all = BUILT_IN)]
pub struct TaskArgs {
    /// Run the program that workers offer under this name
    #[arg(long, value_name = "NAME")]
    pub task: Option<String>,
    /// One parameter, such as `width=800`. A value that is not JSON is text
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_param)]
    param: Vec<(String, JsonText)>,
    /// All parameters, as JSON or as @FILE
    #[arg(long, value_name = "JSON", conflicts_with = "param")]
    #[arg(value_parser = OsStringValueParser::new().try_map(parse_params))]
    params: Option<JsonText>,
    /// Give every member events, and not only those that fail
    #[arg(long)]
    member_events: bool,
    /// Wait for the end, and print the results like `job results`
    #[arg(long)]
    wait: bool,
}

/// The options that `job submit --task` shares with `run`.
#[derive(Debug, Args)]
pub struct TaskOptions {
    /// A file or folder to upload, or the output of a job, an array or a member: one file as `j41:out.png`, all as
    /// `j41:` or `j41.3:`, and in a subfolder as `DIR=j41:`
    #[arg(long, value_parser = OsStringValueParser::new().try_map(parse_input))]
    input: Vec<Input>,
    /// Submitting the same name again returns the same job, for as long as that is kept
    #[arg(long)]
    name: Option<String>,
    /// Time for which results, files and logs stay after the end [default: 7d]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    keep: Option<Duration>,
    /// Make an array of this many members, which differ by their index
    #[arg(long)]
    count: Option<u64>,
    /// Make an array with one member for each line of JSON; `-` reads from stdin
    #[arg(long, value_name = "FILE", conflicts_with = "count")]
    items: Option<PathBuf>,
    /// Stop the array when more members than this have failed
    #[arg(long, value_name = "COUNT")]
    max_fails: Option<u64>,
    /// Memory to reserve for a task, such as `6GB`; an attempt that uses more fails [default: no limit]
    #[arg(long, value_name = "SIZE", value_parser = parse_mebibytes::<u32>, help_heading = "Resources")]
    memory: Option<u32>,
    /// Number of whole GPUs that a task needs on one worker
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..), help_heading = "Resources")]
    gpus: Option<u16>,
    /// Name or id of the only node that may run the task
    #[arg(long, help_heading = "Resources")]
    node: Option<String>,
}

#[derive(Debug, Clone, PartialEq)]
enum Input {
    Local(PathBuf),
    Output(OutputOf),
}

fn parse_param(text: &str) -> Result<(String, JsonText), String> {
    let pair = text.split_once('=').filter(|(key, _)| !key.is_empty());
    let (key, value) = pair.ok_or("write KEY=VALUE, such as width=800")?;
    let value = value.parse().unwrap_or_else(|_| Value::from(value).into());
    Ok((key.to_owned(), value))
}

fn parse_params(value: OsString) -> Result<JsonText, String> {
    let text = match named_file(&value)? {
        Some(path) => read_text(&path, 16 * JOB_PAYLOAD_BYTES_MAX as u64)
            .map_err(|error| error.to_string())?,
        None => value.into_string().map_err(|_| "the text is not UTF-8")?,
    };
    text.parse()
        .map_err(|error| format!("it is not JSON: {error}"))
}

fn parse_input(value: OsString) -> Result<Input, String> {
    if let Some((source, name)) = value.to_str().and_then(|text| text.split_once(':'))
        && let (into, job) = source.rsplit_once('=').unwrap_or(("", source))
        && let Ok(job) = job.parse::<TaskRef>()
    {
        let mut output = OutputOf::new(job.id, non_empty(name));
        let index = job.index.map(u32::try_from).transpose();
        output.index = index.map_err(|_| "no array has so many members")?;
        output.into = non_empty(into.trim_end_matches('/'));
        let checked = output.into.as_deref().map(check_name).transpose();
        checked.map_err(|error| error.to_string())?;
        return Ok(Input::Output(output));
    }
    parse_path(&value).map(Input::Local)
}

/// Returns the name under which a job finds an `--input`. One that lies in the `project` keeps its place there.
fn input_name(path: &Path, project: Option<&Path>) -> anyhow::Result<String> {
    // The name is empty for `.` and `..`, whose files then go to the top of the input folder.
    let own = Path::new(path.file_name().unwrap_or_default());
    let place = path.file_name().and(project).and_then(|project| {
        let folder = folder_of(path);
        // A link on the way, such as `data`, may lead out of the project, and still names a place in it.
        let typed = std::path::absolute(folder).ok();
        let typed = typed.filter(|it| !it.components().any(|part| part == Component::ParentDir));
        let mut folders = folder.canonicalize().into_iter().chain(typed);
        folders.find_map(|it| Some(it.strip_prefix(project).ok()?.join(own)))
    });
    let name = place.as_deref().unwrap_or(own).to_str().map(str::to_owned);
    name.with_context(|| format!("the name {} is not UTF-8", path.display()))
}

fn upload(client: &TaskClient, listing: FolderListing) -> anyhow::Result<Option<UploadedFolder>> {
    let (mut files, layout) = (listing.files, listing.layout);
    if files.is_empty() && layout.is_empty() {
        return Ok(None);
    }
    files.sort();
    files.dedup();
    if let Some([(name, one), (_, other)]) = files.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        bail!(
            "--input: {} and {} would both be called {name}",
            one.display(),
            other.display()
        );
    }
    let bar = byte_bar(listing.bytes)?;
    let mut folder = client.upload(&files, &mut |sent| bar.set_position(sent))?;
    (folder.folders, folder.links) = (layout.folders, layout.links);
    Ok(Some(folder))
}

impl TaskOptions {
    /// Checks the job, uploads its files and returns its text. `project` is a real folder, and what to send of it.
    pub fn prepare(
        self,
        client: &TaskClient,
        mut text: TaskText,
        job: JobText,
        project: Option<(PathBuf, FolderListing)>,
    ) -> anyhow::Result<TaskText> {
        (text.name, text.keep, text.count, text.max_fails) =
            (self.name, self.keep, self.count, self.max_fails);
        (text.memory_mib, text.gpus, text.node) = (self.memory, self.gpus, self.node);
        (text.after, text.labels, text.priority, text.slots) =
            (job.after, job.label, job.priority, job.slots);
        (text.device, text.time_limit, text.attempts, text.backoff) =
            (job.device, job.time_limit, job.attempts, job.backoff);
        (text.delay, text.every, text.tenant) = (job.delay, job.every, job.tenant);
        (text.gpu_memory_mib, text.backoff_max) = (job.gpu_memory_mib, job.backoff_max);
        let (project, listing) = project.unzip();
        let mut listing = listing.unwrap_or_default();
        for input in self.input {
            match input {
                Input::Local(path) => listing
                    .add(&input_name(&path, project.as_deref())?, &path)
                    .context("--input")?,
                Input::Output(output) => text.input_from.push(output),
            }
        }
        text.check().map_err(anyhow::Error::msg)?;
        let items = self.items.as_deref().map(checked_items).transpose()?;
        text.input = upload(client, listing)?;
        if let Some(mut lines) = items {
            text.items_upload = Some(client.upload_items(&mut lines)?);
        }
        Ok(text)
    }
}

/// Submits a job. If the outcome is unknown, the error names the way to find out.
pub fn submit_once(client: &TaskClient, mut text: TaskText) -> anyhow::Result<TaskJob> {
    let random = || format!("{:032x}", rand::random::<u128>());
    let name = text.name.get_or_insert_with(random).clone();
    Ok(client.submit(&text, Duration::ZERO).map_err(|error| match error {
        CallFailure::Unknown(why) => CallFailure::Unknown(format!(
            "{why}\nThe same command with this option submits it only once, and shows its id:\n  --name {name}"
        )),
        other => other,
    })?)
}

impl TaskArgs {
    pub fn submit(
        self,
        options: TaskOptions,
        job: JobText,
        gives_way: bool,
        ask: &AskArgs,
    ) -> anyhow::Result<Exit> {
        if job.key.is_some() {
            eprint_line(
                "error: with --task, --key takes only an API key; --name avoids a second job",
            );
            return Ok(Exit::Usage);
        }
        let client = client(ask).for_tenant(job.tenant.clone());
        let mut text = TaskText::default();
        text.task = self.task.unwrap_or_default();
        let pair = |(key, value): (String, JsonText)| format!("{}:{value}", Value::from(key));
        let pairs = joined(self.param.into_iter().map(pair), ",");
        text.params = self.params.or(format!("{{{pairs}}}").parse().ok());
        (text.member_events, text.gives_way) = (self.member_events, gives_way);
        let job = submit_once(&client, options.prepare(&client, text, job, None)?)?;
        let offers = client.offers().ok().filter(|_| !job.status.is_ended());
        if offers.is_some_and(|offers| offers.iter().all(|offer| offer.task != job.task)) {
            eprint_line(&format!(
                "{} waits until a worker offers the task {}; see `riftmesh job list --tasks`",
                job.id, job.task
            ));
        }
        if self.wait {
            eprint_line(&format!("submitted {}", job.id));
            return results::print(&client, &job, ask.json);
        }
        print_done(ask, &job, &job.id.to_string())
    }
}

/// Returns the lines of a file, or of stdin for `-`. All of them are checked before any is uploaded.
fn checked_items(path: &Path) -> anyhow::Result<Box<dyn BufRead>> {
    check_and_reopen(path).with_context(|| format!("--items {}", path.display()))
}

fn check_and_reopen(path: &Path) -> anyhow::Result<Box<dyn BufRead>> {
    let is_stdin = path == Path::new("-");
    let open = || open_text(path).context("cannot read it");
    if !is_stdin && path.is_file() {
        check_items(open()?, io::sink())?;
        return open();
    }
    // A pipe can be read only once.
    let mut copy = tempfile::tempfile().context("cannot create a temporary file")?;
    check_items(open()?, BufWriter::new(&copy))?;
    copy.rewind()?;
    Ok(Box::new(BufReader::new(copy)))
}

fn check_items(lines: impl BufRead, mut copy: impl Write) -> anyhow::Result<()> {
    const UNWRITABLE: &str = "cannot copy it to a temporary file";
    let (mut items, mut is_list) = (ItemReader::new(lines), false);
    while let Some(item) = items.next_item().map_err(|why| anyhow!(why))? {
        is_list = item.trim_start().starts_with('[');
        writeln!(copy, "{item}").context(UNWRITABLE)?;
    }
    ensure!(items.count() > 0, "it has no items");
    if items.count() == 1 && is_list {
        eprint_line(
            "warning: --items has one line, so one member gets the whole list; for a member per element, pass the \
             file through `jq -c '.[]'`",
        );
    }
    copy.flush().context(UNWRITABLE)
}

#[cfg(test)]
mod tests {
    use riftmesh_base::JobId;

    use super::*;

    #[test]
    fn parameters_are_json_or_else_text() {
        for (typed, json) in [
            ("w=800", "800"),
            ("w=a=b", "\"a=b\""),
            ("w=007", "\"007\""),
            ("w=", "\"\""),
            ("w=[1]", "[1]"),
        ] {
            assert_eq!(parse_param(typed).unwrap().1.as_str(), json);
        }
        assert!(parse_param("800").is_err() && parse_param("=1").is_err());
    }

    #[test]
    fn only_a_job_id_before_a_colon_names_an_output() {
        let output = |name: Option<&str>| {
            Ok(Input::Output(OutputOf::new(
                JobId(41),
                name.map(str::to_owned),
            )))
        };
        assert_eq!(parse_input("j41:a/b.png".into()), output(Some("a/b.png")));
        assert_eq!(parse_input("j41:".into()), output(None));
        let mut member = OutputOf::new(JobId(41), Some("a=b".to_owned()));
        (member.index, member.into) = (Some(3), Some("x/y".to_owned()));
        assert_eq!(
            parse_input("x/y/=j41.3:a=b".into()),
            Ok(Input::Output(member))
        );
        assert!(
            parse_input("../x=j41:".into()).is_err()
                && parse_input("j41.4294967296:".into()).is_err()
        );
        for local in ["j41", "./j41:a", "july:a", "lr=0.1", "at=10:30"] {
            assert_eq!(parse_input(local.into()), Ok(Input::Local(local.into())));
        }
    }
}
