//! `job submit --task`: uploads a job's files, and submits it or an array.

use std::ffi::OsString;
use std::io::{self, BufRead, BufReader, BufWriter, Seek, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};
use riftmesh_api::client::TaskClient;
use riftmesh_api::job_text::JobText;
use riftmesh_api::tasks::{ItemReader, JsonText, OutputOf, TaskText, UploadedFolder};
use riftmesh_base::duration::parse_duration;
use riftmesh_base::limits::JOB_PAYLOAD_BYTES_MAX;
use riftmesh_tasks::folder::FolderListing;
use riftmesh_userio::path::parse_path;
use riftmesh_userio::text::{named_file, open_text, read_text};
use serde_json::Value;

use super::{byte_bar, client, results};
use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, print_done};
use crate::output::{eprint_line, joined, non_empty};

const BUILT_IN: [&str; 6] = [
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
    /// A file or folder to upload, another job's output file as `j41:out.png`, or all of them as `j41:`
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
    /// Give every member events, and not only those that fail
    #[arg(long)]
    member_events: bool,
    /// Wait for the end, and print the results like `job results`
    #[arg(long)]
    wait: bool,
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
    if let Some((job, name)) = value.to_str().and_then(|text| text.split_once(':'))
        && let Ok(job) = job.parse()
    {
        return Ok(Input::Output(OutputOf::new(job, non_empty(name))));
    }
    parse_path(&value).map(Input::Local)
}

fn upload(client: &TaskClient, paths: &[PathBuf]) -> anyhow::Result<Option<UploadedFolder>> {
    let mut listing = FolderListing::default();
    for path in paths {
        // The name is empty for `.` and `..`, whose files then go to the top of the input folder.
        let name = path.file_name().unwrap_or_default().to_str();
        let name = name.with_context(|| format!("the name {} is not UTF-8", path.display()))?;
        listing.add(name, path).context("--input")?;
    }
    let (mut files, layout) = (listing.files, listing.layout);
    if files.is_empty() && layout.is_empty() {
        return Ok(None);
    }
    files.sort();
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

impl TaskArgs {
    pub fn submit(self, job: JobText, gives_way: bool, ask: &AskArgs) -> anyhow::Result<Exit> {
        if job.key.is_some() {
            eprint_line(
                "error: with --task, --key takes only an API key; --name avoids a second job",
            );
            return Ok(Exit::Usage);
        }
        let client = client(ask).for_tenant(job.tenant.clone());
        let mut text = TaskText::default();
        text.tenant = job.tenant;
        text.task = self.task.unwrap_or_default();
        let pair = |(key, value): (String, JsonText)| format!("{}:{value}", Value::from(key));
        let pairs = joined(self.param.into_iter().map(pair), ",");
        text.params = self.params.or(format!("{{{pairs}}}").parse().ok());
        (text.name, text.keep, text.count) = (self.name, self.keep, self.count);
        (text.max_fails, text.member_events, text.gives_way) =
            (self.max_fails, self.member_events, gives_way);
        (text.after, text.labels, text.priority, text.slots) =
            (job.after, job.label, job.priority, job.slots);
        (text.device, text.time_limit, text.attempts, text.backoff) =
            (job.device, job.time_limit, job.attempts, job.backoff);
        (text.delay, text.every) = (job.delay, job.every);
        (text.gpu_memory_mib, text.backoff_max) = (job.gpu_memory_mib, job.backoff_max);
        let mut paths = Vec::new();
        for input in self.input {
            match input {
                Input::Local(path) => paths.push(path),
                Input::Output(output) => text.input_from.push(output),
            }
        }
        text.check().map_err(anyhow::Error::msg)?;
        let items = self.items.as_deref().map(checked_items).transpose()?;
        text.input = upload(&client, &paths)?;
        if let Some(mut lines) = items {
            text.items_upload = Some(client.upload_items(&mut lines)?);
        }
        let job = client.submit(&text, Duration::ZERO)?;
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
        for local in ["j41", "./j41:a", "july:a"] {
            assert_eq!(parse_input(local.into()), Ok(Input::Local(local.into())));
        }
    }
}
