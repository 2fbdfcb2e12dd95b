//! `backup create`: saves the state, and downloads the files that the folder lacks.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::PathBuf;

use anyhow::ensure;
use clap::Args;
use riftmesh_api::client::{ApiClient, AskError};
use riftmesh_api::files::BACKUP_RECORD;
use riftmesh_api::orders::Order;
use riftmesh_base::limits::BLOB_BYTES_MAX;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{BlobHash, Millis, NodeId};
use riftmesh_raft::snapshot_file::FILE_BYTES_MAX;
use riftmesh_statemachine::State;
use riftmesh_statemachine::archive::{ArchiveBatch, walk};
use serde::Serialize;

use super::folder::{BackupFolder, BackupManifest, VERSION, holds_only_games, lacking};
use crate::cli::Exit;
use crate::cli::common::members::{fetch_members, is_running};
use crate::cli::common::order::send_order;
use crate::cli::common::query::AskArgs;
use crate::cli::snapshot::SavedState;
use crate::output::{count, eprint_line, megabytes, print_answer, print_line, progress_bar};

/// The backup gives up after this many failed downloads in a row.
const FAILURES_MAX: usize = 5;
/// The most states that a backup tries. A file that the cluster deletes during the download is not in the next state.
const STATES_MAX: usize = 4;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples, on a voter's machine:
  riftmesh backup create /var/backups/riftmesh
  riftmesh backup create /var/backups/riftmesh --without-games
A backup holds the state and every file; only those that the folder lacks are
copied. The credential is not part of a backup, and a restore needs it: keep it
somewhere else.
Exit codes: 0 complete, 1 incomplete or refused, 3 no node answered")]
pub struct CreateArgs {
    /// Folder of the backups; it is made if it is missing
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// Leave out the recorded games. A restore then forgets them
    #[arg(long)]
    without_games: bool,
    /// Has no effect
    #[arg(long = "games", hide = true, conflicts_with = "without_games")]
    _games: bool,
    #[command(flatten)]
    ask: AskArgs,
}

#[derive(Debug, Default, Serialize)]
struct CreateAnswer {
    backup: String,
    is_complete: bool,
    files: usize,
    /// The files that the folder did not have, with the state.
    copied: usize,
    copied_bytes: u64,
    /// The files that the backup lacks.
    lost: usize,
    failures: Vec<String>,
}

struct Download<'a> {
    client: ApiClient,
    folder: &'a BackupFolder,
    files: BTreeSet<BlobHash>,
    failures_in_a_row: usize,
    error: Option<String>,
    answer: CreateAnswer,
}

pub fn run(args: &CreateArgs) -> anyhow::Result<Exit> {
    let (client, has_games) = (args.ask.client(), !args.without_games);
    let (mut created, mut bytes, mut saved) = fetch_state(&client)?;
    let cluster = saved.file.origin.cluster;
    ensure!(
        cluster.is_some(),
        "this cluster is not founded until all its first voters have answered"
    );
    let folder = BackupFolder::create(&args.folder)?;
    if let Some(newest) = folder.names()?.pop() {
        ensure!(
            folder.manifest(&newest)?.cluster == cluster,
            "{} has the backups of another cluster; give each its own folder",
            args.folder.display()
        );
    }
    let mut download = Download {
        client,
        folder: &folder,
        files: BTreeSet::new(),
        failures_in_a_row: 0,
        error: None,
        answer: CreateAnswer::default(),
    };
    let (mut lacked, mut running) = (BTreeSet::new(), BTreeSet::new());
    for states_left in (0..STATES_MAX).rev() {
        let members = fetch_members(&args.ask)?.answer.into_iter();
        running = members.filter(is_running).map(|it| it.node).collect();
        let lacks = download.table(&saved.state, &running, has_games)?;
        if lacks.is_empty() || lacks == lacked || states_left == 0 {
            break;
        }
        lacked = lacks;
        (created, bytes, saved) = fetch_state(&download.client)?;
    }
    let state = &saved.state;
    download.archive(state)?;
    download.store(&bytes)?;
    let (mut files, mut answer, error) = (download.files, download.answer, download.error);
    let snapshot = BlobHash::of(&bytes);
    files.remove(&snapshot);
    let loss = lacking(state, &files, has_games, &running);
    if has_games {
        let gone = state.loss(|file, _| files.contains(&file) || loss.files.contains(&file));
        for part in &gone.parts {
            eprint_line(&format!("warning: no store and no running node has {part}"));
        }
    }
    if !loss.is_empty() {
        eprint_line(
            "note: if files are lost for good, `riftmesh data write-off` takes games and networks off the lists, and `riftmesh job delete` those of a task",
        );
    }
    answer.lost = loss.files.len();
    let parts = loss.parts.iter().map(|part| format!("it lacks {part}"));
    answer.failures.extend(parts);
    (answer.files, answer.is_complete) = (files.len() + 1, answer.failures.is_empty());
    if !answer.is_complete {
        answer.failures.extend(error);
    }
    answer.backup = folder.commit(&BackupManifest {
        version: VERSION,
        created,
        cluster,
        snapshot,
        has_games,
        is_complete: answer.is_complete,
        files,
    })?;
    if answer.is_complete {
        record(&args.ask, created.0);
    }
    print_answer(args.ask.json, &answer, || print(&answer))?;
    Ok(Exit::of(answer.is_complete))
}

/// Returns a date, and the bytes and contents of a state that has everything that was acknowledged before that date.
fn fetch_state(client: &ApiClient) -> anyhow::Result<(Millis, Vec<u8>, SavedState)> {
    let date = wall_clock();
    let bytes = client.download("/v1/raft/snapshot", FILE_BYTES_MAX as u64)?;
    let saved = SavedState::read(&bytes)?;
    Ok((date, bytes, saved))
}

impl Download<'_> {
    /// Saves the files of the table, the most valuable first. Returns those that it could not get.
    fn table(
        &mut self,
        state: &State,
        running: &BTreeSet<NodeId>,
        has_games: bool,
    ) -> anyhow::Result<BTreeSet<BlobHash>> {
        let table = state.file_table();
        self.files.retain(|file| table.get(*file).is_some());
        // Games that the cluster has lost are wanted too, because the folder may have their last copy.
        let wanted = state.loss(|file, record| {
            self.files.contains(&file) || (!has_games && holds_only_games(record))
        });
        let with_record = |file| Some((file, table.get(file)?));
        let mut wanted = Vec::from_iter(wanted.files.into_iter().filter_map(with_record));
        wanted.sort_by_key(|(_, record)| std::cmp::Reverse((record.class(), record.made)));
        let bar = progress_bar(wanted.len() as u64, "files")?;
        for (file, record) in bar.wrap_iter(wanted.into_iter()) {
            // Reading it finds damage in time to mend it.
            if self.folder.read(file).is_ok() {
                self.files.insert(file);
            } else if record.holders.iter().any(|holder| running.contains(holder)) {
                self.fetch(file)?;
            }
        }
        Ok(lacking(state, &self.files, has_games, running).files)
    }

    fn archive(&mut self, state: &State) -> anyhow::Result<()> {
        let mut next = state.archive_head();
        while let Some(link) = next.filter(|link| link.number > state.archive_trimmed()) {
            let in_state = state.archive_outbox().find(|(known, ..)| *known == link);
            let bytes = match (self.folder.read(link.hash), in_state) {
                (Ok(bytes), _) => Some(bytes),
                (Err(_), Some((_, bytes, _))) => Some(self.store(bytes).map(|()| bytes.to_vec())?),
                (Err(_), None) => self.fetch(link.hash)?,
            };
            let Some(bytes) = bytes else {
                self.answer.failures.push(format!(
                    "it lacks batch {} of the archive of ended jobs",
                    link.number
                ));
                return self.keep_older_batches(state.archive_trimmed());
            };
            self.files.insert(link.hash);
            next = walk(Some(link), 1, |_| Ok(bytes.clone())).next;
        }
        Ok(())
    }

    /// Names the batches that the folder has behind a break in the chain, so that pruning spares them.
    fn keep_older_batches(&mut self, trimmed: u64) -> anyhow::Result<()> {
        for (file, path) in self.folder.files()? {
            let mut start = Vec::new();
            File::open(path)?.take(32).read_to_end(&mut start)?;
            if ArchiveBatch::number_in(&start).is_some_and(|number| number > trimmed)
                && self.folder.read(file).is_ok()
            {
                self.files.insert(file);
            }
        }
        Ok(())
    }

    fn store(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        let file = BlobHash::of(bytes);
        self.folder.put(file, bytes)?;
        self.files.insert(file);
        self.answer.copied += 1;
        self.answer.copied_bytes += bytes.len() as u64;
        Ok(())
    }

    /// Downloads and stores a file. Returns `None` if it has to be left out.
    fn fetch(&mut self, file: BlobHash) -> anyhow::Result<Option<Vec<u8>>> {
        let path = format!("/v1/files/{file}");
        let download = || match self.client.download(&path, BLOB_BYTES_MAX) {
            Ok(bytes) if BlobHash::of(&bytes) != file => {
                Err(AskError::Unavailable("it arrived damaged".to_owned()))
            }
            other => other,
        };
        match download().or_else(|_| download()) {
            Ok(bytes) => {
                self.failures_in_a_row = 0;
                return self.store(&bytes).map(|()| Some(bytes));
            }
            Err(AskError::Refused(reason)) => self.error = Some(reason),
            Err(error) if self.failures_in_a_row + 1 == FAILURES_MAX => return Err(error.into()),
            Err(error) => {
                self.failures_in_a_row += 1;
                self.error = Some(format!("file {}: {error}", file.short()));
            }
        }
        Ok(None)
    }
}

/// Tells the cluster of the backup, for the problem `backup-old`.
fn record(ask: &AskArgs, date: u64) {
    let order = Order::write_setting(BACKUP_RECORD, Some(date.to_string()), "backup");
    if let Err(error) = send_order(ask, order) {
        eprint_line(&format!(
            "warning: the backup is whole, but the cluster does not know of it: {error}"
        ));
    }
}

fn print(answer: &CreateAnswer) {
    let (name, copied) = (&answer.backup, answer.copied);
    let (files, size) = (count(answer.files, "file"), megabytes(answer.copied_bytes));
    print_line(&format!(
        "backup {name} has {files}; copied {copied} ({size})"
    ));
    for failure in &answer.failures {
        eprint_line(&format!("error: {failure}"));
    }
    if !answer.is_complete {
        eprint_line("the backup is incomplete; see `riftmesh data risk`, and run this again");
    }
}
