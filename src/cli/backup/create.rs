//! `backup create`: saves the state, and downloads the files that the folder lacks.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::Args;
use riftmesh_api::client::{ApiClient, AskError};
use riftmesh_api::files::{BACKUP_RECORD, RiskAnswer};
use riftmesh_api::orders::Order;
use riftmesh_base::limits::BLOB_BYTES_MAX;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{BlobHash, NodeId};
use riftmesh_raft::snapshot_file::FILE_BYTES_MAX;
use riftmesh_statemachine::State;
use riftmesh_statemachine::archive::{ArchiveBatch, walk};
use riftmesh_statemachine::files::FileClass;
use riftmesh_statemachine::setting::{Expected, SettingWrite};
use serde::Serialize;

use super::folder::{BackupFolder, BackupManifest, VERSION};
use crate::cli::Exit;
use crate::cli::common::nodes::{fetch_members, is_running};
use crate::cli::common::order::send_order;
use crate::cli::common::query::AskArgs;
use crate::cli::common::remote::progress_bar;
use crate::cli::common::units::megabytes;
use crate::cli::data::risk_path;
use crate::cli::snapshot::SavedState;
use crate::output::{count, eprint_line, json, print_line};

/// The backup gives up after this many failed downloads in a row.
const FAILURES_MAX: usize = 5;

/// Options of `backup create`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples, on a voter's machine:
  riftmesh backup create /var/backups/riftmesh
  riftmesh backup create /var/backups/riftmesh --games
Only files that the folder lacks are copied. The credential is not part of a
backup, and a restore needs it: keep it somewhere else.
Exit codes: 0 complete, 1 incomplete or refused, 3 no node answered")]
pub struct CreateArgs {
    /// Folder of the backups; it is made if it is missing
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// Also save the games and the checkpoints of unfinished jobs
    #[arg(long)]
    games: bool,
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
    /// The files that no running node has.
    lost: usize,
    /// The reasons why the backup is incomplete.
    failures: Vec<String>,
}

struct Download<'a> {
    client: ApiClient,
    folder: &'a BackupFolder,
    files: BTreeSet<BlobHash>,
    failures_in_a_row: usize,
    answer: CreateAnswer,
}

/// Runs `backup create`.
pub fn run(args: &CreateArgs) -> anyhow::Result<Exit> {
    let (client, created) = (args.ask.client(), wall_clock());
    let snapshot = client.download("/v1/raft/snapshot", FILE_BYTES_MAX as u64)?;
    // The refusals of an older node would look like lost files.
    let probe = client.get::<RiskAnswer>(&risk_path(&[]));
    probe.context(
        "cannot ask for the files; a node of an earlier release can only `snapshot save`",
    )?;
    let SavedState { file, state } = SavedState::read(&snapshot)?;
    let folder = BackupFolder::create(&args.folder)?;
    if let Some(newest) = folder.names()?.pop() {
        ensure!(
            folder.manifest(&newest)?.cluster == file.origin.cluster,
            "{} has the backups of another cluster; give each its own folder",
            args.folder.display()
        );
    }
    let members = fetch_members(&args.ask)?.answer.into_iter();
    let running = members.filter(is_running).map(|member| member.node);
    let mut download = Download {
        client,
        folder: &folder,
        files: BTreeSet::new(),
        failures_in_a_row: 0,
        answer: CreateAnswer::default(),
    };
    download.table(&state, &running.collect(), args.games)?;
    download.archive(&state)?;
    download.store(&snapshot)?;
    let Download {
        mut files,
        mut answer,
        ..
    } = download;
    files.remove(&BlobHash::of(&snapshot));
    for name in state.configurations() {
        let champion = state
            .champion(name)
            .and_then(|champion| state.model(name, champion));
        for (role, model) in [
            ("champion", champion),
            ("latest network", state.models(name).last()),
        ] {
            if model.is_some_and(|model| {
                !files.contains(&model.record.hash) || !files.contains(&model.record.manifest)
            }) {
                answer
                    .failures
                    .push(format!("the {role} of {name} could not be saved"));
            }
        }
    }
    (answer.files, answer.is_complete) = (files.len() + 1, answer.failures.is_empty());
    answer.backup = folder.commit(&BackupManifest {
        version: VERSION,
        created,
        cluster: file.origin.cluster,
        snapshot: BlobHash::of(&snapshot),
        has_games: args.games,
        is_complete: answer.is_complete,
        files,
    })?;
    if answer.is_complete {
        record(&args.ask, created.0);
    }
    print(&answer, args.ask.json)?;
    Ok(Exit::of(answer.is_complete))
}

impl Download<'_> {
    /// Saves the files of the table, the most valuable first.
    fn table(
        &mut self,
        state: &State,
        running: &BTreeSet<NodeId>,
        has_games: bool,
    ) -> anyhow::Result<()> {
        let table = state.file_table();
        let is_wanted =
            |class| class == FileClass::Network || (has_games && class != FileClass::Merge);
        let mut wanted: Vec<_> = table
            .iter()
            .filter(|(_, record)| is_wanted(record.class()))
            .collect();
        wanted.sort_by_key(|(_, record)| std::cmp::Reverse((record.class(), record.made)));
        let bar = progress_bar(wanted.len() as u64, "files")?;
        let mut on_stopped_stores = 0;
        for (file, record) in bar.wrap_iter(wanted.into_iter()) {
            // Reading it finds damage in time to mend it.
            if self.folder.read(file).is_ok() {
                self.files.insert(file);
            } else if record.holders.iter().any(|holder| running.contains(holder)) {
                // A checkpoint is replaced every few minutes.
                self.fetch(
                    file,
                    record.class().is_protected() && record.class() != FileClass::Checkpoint,
                )?;
            } else if record.class().is_protected()
                && record
                    .holders
                    .iter()
                    .any(|holder| table.store(*holder).is_some())
            {
                on_stopped_stores += 1;
            } else {
                self.answer.lost += 1;
            }
        }
        if on_stopped_stores > 0 {
            self.answer.failures.push(format!(
                "only stores that are down have {}",
                count(on_stopped_stores, "file")
            ));
        }
        Ok(())
    }

    fn archive(&mut self, state: &State) -> anyhow::Result<()> {
        let mut next = state.archive_head();
        while let Some(link) = next.filter(|link| link.number > state.archive_trimmed()) {
            let in_state = state.archive_outbox().find(|(known, ..)| *known == link);
            let bytes = match (self.folder.read(link.hash), in_state) {
                (Ok(bytes), _) => Some(bytes),
                (Err(_), Some((_, bytes, _))) => Some(self.store(bytes).map(|()| bytes.to_vec())?),
                (Err(_), None) => self.fetch(link.hash, false)?,
            };
            let Some(bytes) = bytes else {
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
    fn fetch(&mut self, file: BlobHash, is_needed: bool) -> anyhow::Result<Option<Vec<u8>>> {
        let download = || match self
            .client
            .download(&format!("/v1/files/{file}"), BLOB_BYTES_MAX)
        {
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
            Err(AskError::Refused(_)) if !is_needed => self.answer.lost += 1,
            Err(AskError::Refused(reason)) => self.answer.failures.push(reason),
            Err(error) if self.failures_in_a_row + 1 == FAILURES_MAX => return Err(error.into()),
            Err(error) => {
                self.failures_in_a_row += 1;
                self.answer
                    .failures
                    .push(format!("file {}: {error}", file.short()));
            }
        }
        Ok(None)
    }
}

/// Tells the cluster of the backup, for the problem `backup-old`.
fn record(ask: &AskArgs, date: u64) {
    let write = SettingWrite {
        key: BACKUP_RECORD.to_owned(),
        value: Some(date.to_string()),
        expected: Expected::Any,
        author: "backup".to_owned(),
        guard: None,
    };
    if let Err(error) = send_order(ask, Order::WriteSetting(write)) {
        eprint_line(&format!(
            "warning: the backup is whole, but the cluster does not know of it: {error}"
        ));
    }
}

fn print(answer: &CreateAnswer, as_json: bool) -> anyhow::Result<()> {
    if as_json {
        return json(answer);
    }
    print_line(&format!(
        "backup {} has {}; copied {} ({})",
        answer.backup,
        count(answer.files, "file"),
        answer.copied,
        megabytes(answer.copied_bytes)
    ));
    if answer.lost > 0 {
        eprint_line(&format!(
            "warning: it lacks {} that no running node has",
            count(answer.lost, "file")
        ));
    }
    for failure in &answer.failures {
        eprint_line(&format!("error: {failure}"));
    }
    if !answer.is_complete {
        eprint_line("the backup is incomplete; see `riftmesh status`, and run this again");
    }
    Ok(())
}
