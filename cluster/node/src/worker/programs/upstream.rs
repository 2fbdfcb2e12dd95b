//! Gives a job the outputs and the results of the jobs, arrays and members that it has named as inputs.

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use riftmesh_api::tasks::TaskRef;
use riftmesh_statemachine::bounds::RESULT_BYTES_MAX;
use riftmesh_statemachine::job::JobPhase;
use riftmesh_statemachine::task::{
    ArrayPart, MemberEnding, TaskEnding, TaskInput, TaskResult, UpstreamResults, decode_page,
};
use riftmesh_tasks::folder::{FolderManifest, create_file};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::{ASK_PAUSE, Attempt, Programs};
use crate::peers::protocol::files::{FileRequest, FileResponse};
use crate::peers::protocol::{Request, Response};

/// The job's folder with a file of results for each source.
const RESULTS: &str = "results";
const MEMBERS_AT_ONCE: usize = 8;

/// Returns the job, array or member from which an input comes, unless it was uploaded.
pub fn source_of(input: &TaskInput) -> Option<TaskRef> {
    let index = match input.part {
        Some(ArrayPart::Member(index)) => Some(index.into()),
        Some(ArrayPart::Whole) | None => None,
    };
    Some(TaskRef::new(input.from?, index))
}

/// Returns the files of an output that an input asks for, as they lie below `into`.
fn place(output: &FolderManifest, input: &TaskInput, into: &str) -> anyhow::Result<FolderManifest> {
    let path = input.path.as_deref().unwrap_or_default();
    let name = format!("{into}/{}", path.rsplit('/').next().unwrap_or(path));
    let placed = output.select(path, name.trim_matches('/'));
    placed.context("cannot take its input from the other job's output")
}

impl Programs {
    /// Writes the results of the job's sources, and the files of members. Returns the other parts of the input folder.
    pub(super) async fn gather(
        &self,
        attempt: &Attempt<'_>,
        inputs: &[TaskInput],
    ) -> anyhow::Result<Vec<FolderManifest>> {
        let (mut parts, mut sources) = (Vec::new(), BTreeSet::new());
        for (position, input) in inputs.iter().enumerate() {
            let mut files = match input.folder {
                Some(folder) => self.manifest(folder).await?,
                None => FolderManifest::default(),
            };
            let Some(source) = source_of(input) else {
                parts.push(files);
                continue;
            };
            let mut results = Results {
                attempt,
                source,
                is_wanted: sources.insert(source),
                file: None,
            };
            let has_result = match self.upstream(attempt, position).await {
                UpstreamResults::Members(pages, newer) => {
                    for page in pages {
                        let page = decode_page(&self.whole(page).await?)?;
                        self.add_members(&mut results, input, page).await?;
                    }
                    self.add_members(&mut results, input, newer).await?;
                    continue;
                }
                UpstreamResults::Single(ending) => {
                    let (line, _) = self.split(&results, 0, &ending).await?;
                    results.write(line).await?;
                    ending.result != TaskResult::Done(String::new())
                }
                _ if input.folder.is_none() && attempt.level >= 10 => {
                    bail!("{} has been deleted", source.id)
                }
                // The job keeps a single source's files itself.
                _ => false,
            };
            if let Some(name) = &input.result_file
                && let Some((_, others)) = files.split_result(name, RESULT_BYTES_MAX)?
            {
                files = others;
            }
            let has_any = has_result || files.has_folder("");
            ensure!(has_any, "{source} has left no output files");
            let into = input.into.as_deref().unwrap_or_default();
            parts.push(place(&files, input, into)?);
        }
        Ok(parts)
    }

    async fn upstream(&self, attempt: &Attempt<'_>, position: usize) -> UpstreamResults {
        if attempt.level < 10 {
            return UpstreamResults::Gone;
        }
        let job = attempt.grant.job;
        loop {
            let request = Request::Files(FileRequest::Upstream { job, position });
            match self.client.ask_patiently(request).await {
                Ok(Response::Files(FileResponse::Upstream(found)))
                    if found != UpstreamResults::Later =>
                {
                    return found;
                }
                // The job waits for a quorum, as it would for its files.
                _ => sleep(ASK_PAUSE).await,
            }
        }
    }

    async fn add_members(
        &self,
        results: &mut Results<'_>,
        input: &TaskInput,
        mut members: Vec<Arc<MemberEnding>>,
    ) -> anyhow::Result<()> {
        let only = results.source.index;
        let into = input.into.as_deref().unwrap_or_default();
        members.retain(|it| {
            it.phase == JobPhase::Done && only.is_none_or(|only| only == u64::from(it.index))
        });
        let all = &*results;
        let add = |member: Arc<MemberEnding>| async move {
            let (line, files) = self.split(all, member.index, &member.ending).await?;
            let into = match only {
                Some(_) => into.to_owned(),
                None => format!("{into}/{}", member.index),
            };
            if files.has_folder("") || input.path.is_some() {
                let placed = place(&files, input, &into)
                    .with_context(|| format!("member {}", member.index))?;
                self.unpack(placed, all.attempt, "input").await?;
            }
            anyhow::Ok(line)
        };
        let lines = stream::iter(members).map(add).buffered(MEMBERS_AT_ONCE);
        let lines = lines.try_collect().await?;
        results.write(lines).await
    }

    /// Returns the line for an ending's result and the files beside it. A long result is written to a file of its own.
    async fn split(
        &self,
        results: &Results<'_>,
        index: u32,
        ending: &TaskEnding,
    ) -> anyhow::Result<(String, FolderManifest)> {
        let mut files = match ending.output {
            Some(output) => self.manifest(output).await?,
            None => FolderManifest::default(),
        };
        let mut value = match &ending.result {
            TaskResult::Done(json) if !json.is_empty() => format!(r#""result":{json}"#),
            _ => r#""result":null"#.to_owned(),
        };
        if let Some((_, name)) = ending.result_file()
            && let Some((only, others)) = files.split_result(name, RESULT_BYTES_MAX)?
        {
            let own = format!("{}/{index}.json", results.source);
            if results.is_wanted {
                self.unpack(only.select(name, &own)?, results.attempt, RESULTS)
                    .await?;
            }
            (value, files) = (format!(r#""file":"{own}""#), others);
        }
        Ok((format!("{{\"index\":{index},{value}}}\n"), files))
    }
}

/// The file with the results of one source.
struct Results<'a> {
    attempt: &'a Attempt<'a>,
    source: TaskRef,
    /// False if an earlier input has named the same source.
    is_wanted: bool,
    file: Option<std::fs::File>,
}

impl Results<'_> {
    async fn write(&mut self, lines: String) -> anyhow::Result<()> {
        if !self.is_wanted {
            return Ok(());
        }
        let (workspace, file) = (self.attempt.workspace.clone(), self.file.take());
        let name = format!("{}.jsonl", self.source);
        let path = workspace.part(RESULTS).join(name);
        let written = spawn_blocking(move || {
            let mut file =
                file.map_or_else(|| create_file(workspace.folder(), &path, false), Ok)?;
            file.write_all(lines.as_bytes()).map(|()| file)
        });
        self.file = Some(written.await??);
        Ok(())
    }
}
