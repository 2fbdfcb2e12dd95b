//! `job files` and `job fetch`: list and download the files of tasks.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use indicatif::HumanBytes;
use riftmesh_api::client::TaskClient;
use riftmesh_api::tasks::{ChecksumWriter, FileInfo, FolderKind, TaskRef, TaskStatus};
use riftmesh_base::JobId;
use riftmesh_tasks::folder::{check_name, create_link, link_target};
use riftmesh_userio::path::if_present;

use super::results::last_line;
use super::{byte_bar, client, wait_for_end};
use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, print_done};
use crate::output::{Table, count, eprint_line, json};

pub const LIST_EXAMPLES: &str = "\
Examples:
  riftmesh job files j42
  riftmesh job files j42.7 --json      member 7 of an array, with SHA-256 digests
Exit codes: 0 listed, 1 there is no such task, or it has not ended, 3 no voter answered";

pub const FETCH_EXAMPLES: &str = "\
Examples:
  riftmesh job fetch j42 --out results
  riftmesh job fetch j42 out.png
It waits until the job has ended, and also gets what a failed job has written.
The files of an array's member 7 go to the subfolder 7.
The same command goes on after an interruption, and skips the files that are there.
Exit codes: 0 fetched, 1 the job has failed, or a different file is in the way, 3 no voter answered";

#[derive(Debug, Args)]
pub struct FilesArgs {
    /// Job id, such as `j42`, or `j42.7` for a member of an array
    id: TaskRef,
    /// Take the files that were uploaded for the job instead
    #[arg(long)]
    inputs: bool,
    #[command(flatten)]
    ask: AskArgs,
}

#[derive(Debug, Args)]
pub struct FetchArgs {
    #[command(flatten)]
    job: FilesArgs,
    /// Only what has these names, or lies below them
    names: Vec<String>,
    /// Folder for the files
    #[arg(long, value_name = "DIR", default_value = ".")]
    out: PathBuf,
    /// Replace files that have other contents
    #[arg(long)]
    force: bool,
}

impl FilesArgs {
    fn kind(&self) -> FolderKind {
        if self.inputs {
            FolderKind::Input
        } else {
            FolderKind::Output
        }
    }
}

pub fn list(args: &FilesArgs) -> anyhow::Result<Exit> {
    let client = client(&args.ask);
    if args.ask.json {
        return json(&client.files(args.id, args.kind())?).map(|()| Exit::Ok);
    }
    let of_file =
        |entry: &FileInfo, text: String| if entry.is_file() { text } else { String::new() };
    Table::of(&client.entries(args.id, args.kind())?)
        .whole("NAME", |it| match &it.link {
            Some(target) => format!("{} -> {target}", it.name),
            None if it.folder => format!("{}/", it.name),
            None => it.name.clone(),
        })
        .whole("SIZE", |it| of_file(it, HumanBytes(it.bytes).to_string()))
        .wide("SHA-256", |it| of_file(it, it.sha256.to_string()))
        .print();
    Ok(Exit::Ok)
}

fn members_with_files(client: &TaskClient, array: JobId) -> anyhow::Result<BTreeSet<u64>> {
    let (mut members, mut cursor) = (BTreeSet::new(), 0);
    loop {
        let page = client.results(array, cursor, Duration::ZERO)?;
        let with_files = page.results.iter().filter(|result| result.has_files);
        members.extend(with_files.map(|result| result.index));
        if !page.more {
            return Ok(members);
        }
        cursor = page.cursor;
    }
}

fn is_there(path: &Path, file: &FileInfo, may_replace: bool) -> anyhow::Result<bool> {
    let Ok(metadata) = path.metadata() else {
        return Ok(false);
    };
    let mut is_same = metadata.is_file() && metadata.len() == file.bytes;
    if is_same {
        let mut digest = ChecksumWriter::default();
        let read = File::open(path).and_then(|mut old| std::io::copy(&mut old, &mut digest));
        read.with_context(|| format!("cannot read {}", path.display()))?;
        is_same = digest.finish() == file.sha256;
    }
    ensure!(
        is_same || may_replace,
        "{} exists, with other contents; give another --out, or --force",
        path.display()
    );
    Ok(is_same)
}

/// Makes the link `name` in `folder`, unless it is there.
fn place_link(folder: &Path, name: &str, target: &str, may_replace: bool) -> anyhow::Result<()> {
    let path = folder.join(name);
    if path.read_link().is_ok_and(|old| old == Path::new(target)) {
        return Ok(());
    }
    ensure!(
        may_replace || path.symlink_metadata().is_err(),
        "{} exists, and is no link to {target}; give another --out, or --force",
        path.display()
    );
    let made = std::fs::create_dir_all(folder)
        .and_then(|()| if_present(std::fs::remove_file(&path)))
        .and_then(|_| create_link(folder, &path, target));
    made.with_context(|| format!("cannot make the link {}", path.display()))
}

/// True if a name asks for the entry, or leads through it.
fn is_asked_for(entry: &FileInfo, name: &str) -> bool {
    Path::new(&entry.name).starts_with(name)
        || (entry.link.is_some() && Path::new(name).starts_with(&entry.name))
}

/// Returns the entries that `names` ask for, or all of them, together with what their links lead to.
fn chosen(mut entries: Vec<FileInfo>, names: &[String]) -> anyhow::Result<Vec<FileInfo>> {
    let (mut names, mut chosen) = (names.to_vec(), Vec::new());
    if names.is_empty() {
        names.push(String::new());
    }
    while let Some(name) = names.pop() {
        for entry in entries.extract_if(.., |entry| is_asked_for(entry, &name)) {
            // The name and the target come from a worker.
            check_name(&entry.name)?;
            if let Some(target) = &entry.link {
                names.push(link_target(&entry.name, target)?);
            }
            chosen.push(entry);
        }
    }
    chosen.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(chosen)
}

/// What to download, and where to.
pub struct FetchPlan<'a> {
    pub kind: FolderKind,
    /// Empty for all files.
    pub names: &'a [String],
    pub out: &'a Path,
    pub may_replace: bool,
}

impl FetchPlan<'_> {
    /// Downloads the files of a job, or of an array's members. Returns their paths and their size.
    pub fn fetch(
        &self,
        client: &TaskClient,
        id: TaskRef,
        is_array: bool,
    ) -> anyhow::Result<(Vec<PathBuf>, u64)> {
        let mut folders = vec![(id, self.out.to_owned())];
        if is_array {
            let folder = |index: u64| self.out.join(index.to_string());
            let member = |index| (TaskRef::new(id.id, Some(index)), folder(index));
            folders = Vec::from_iter(members_with_files(client, id.id)?.into_iter().map(member));
        }
        let mut sources = Vec::new();
        for (job, folder) in folders {
            let entries = client.entries(job, self.kind)?;
            sources.push((job, folder, chosen(entries.clone(), self.names)?, entries));
        }
        let all = || sources.iter().flat_map(|(_, _, wanted, _)| wanted);
        if let Some(name) = self
            .names
            .iter()
            .find(|name| !all().any(|file| is_asked_for(file, name)))
        {
            anyhow::bail!("{id} has no file {name:?}; `riftmesh job files {id}` lists them");
        }
        let bytes = all().map(|file| file.bytes).sum();
        let (bar, mut paths) = (byte_bar(bytes)?, Vec::new());
        for (job, folder, wanted, entries) in &sources {
            let mut missing = BTreeSet::new();
            for file in wanted {
                let path = folder.join(&file.name);
                if file.folder {
                    let made = std::fs::create_dir_all(&path);
                    made.with_context(|| format!("cannot make the folder {}", path.display()))?;
                    continue;
                } else if let Some(target) = &file.link {
                    place_link(folder, &file.name, target, self.may_replace)?;
                } else if is_there(&path, file, self.may_replace)? {
                    bar.inc(file.bytes);
                } else {
                    missing.insert(&file.name);
                }
                paths.push(path);
            }
            let place = |file: &FileInfo| {
                missing
                    .contains(&file.name)
                    .then(|| folder.join(&file.name))
            };
            let before = bar.position();
            client.fetch_many(*job, self.kind, entries, place, &mut |have| {
                bar.set_position(before + have)
            })?;
        }
        Ok((paths, bytes))
    }

    pub fn summary(&self, paths: &[PathBuf], bytes: u64) -> String {
        let (files, size) = (count(paths.len(), "file"), HumanBytes(bytes));
        format!("{files}, {size}, in {}", self.out.display())
    }
}

pub fn fetch(args: &FetchArgs) -> anyhow::Result<Exit> {
    let (client, id, kind) = (client(&args.job.ask), args.job.id, args.job.kind());
    let job = (kind == FolderKind::Output)
        .then(|| wait_for_end(&client, id))
        .transpose()?;
    let is_array = job.as_ref().is_some_and(|job| job.array.is_some());
    let failed = job.filter(|job| job.status == TaskStatus::Error);
    if let Some(job) = &failed {
        let cause = last_line(job.error.as_deref().unwrap_or_default());
        eprint_line(&format!("error: {id} has failed: {cause}"));
    }
    let plan = FetchPlan {
        kind,
        names: &args.names,
        out: &args.out,
        may_replace: args.force,
    };
    let (paths, bytes) = plan.fetch(&client, id, is_array)?;
    let shown = Vec::from_iter(paths.iter().map(|path| path.display().to_string()));
    print_done(&args.job.ask, &shown, &plan.summary(&paths, bytes))?;
    Ok(Exit::of(failed.is_none()))
}
