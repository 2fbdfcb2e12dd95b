//! The folder of backups.
//!
//! `files/` has every file once, laid out like a node's `blobs`. Each backup is a manifest in `backups/`, which is
//! written last. So a backup that was interrupted does not exist, and the next one uses the files that it left.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use chrono::{DateTime, NaiveDateTime, Utc};
use clap::Args;
use riftmesh_base::limits::BLOB_BYTES_MAX;
use riftmesh_base::{BlobHash, ClusterId, Millis, NodeId};
use riftmesh_statemachine::State;
use riftmesh_statemachine::files::{FileLoss, FileOwner, FileRecord};
use riftmesh_userio::output::{Replace, write_file};
use riftmesh_userio::path::folder_of;
use serde::{Deserialize, Serialize};

use crate::cli::common::files::{has_user_files, make_folder, names_in};
use crate::output::{eprint_line, joined};

pub const VERSION: u32 = 1;
const FILES: &str = "files";
const BACKUPS: &str = "backups";
const NAME_FORMAT: &str = "%Y-%m-%dT%H%M%S%.3fZ";
const ENDING: &str = ".json";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupManifest {
    pub version: u32,
    /// The date at which the state was saved, in milliseconds since 1970.
    pub created: Millis,
    pub cluster: Option<ClusterId>,
    /// The file that `snapshot save` would have written.
    pub snapshot: BlobHash,
    /// False if the games were left out on purpose.
    pub has_games: bool,
    /// False if a file is missing that should have been there.
    pub is_complete: bool,
    /// All other files.
    pub files: BTreeSet<BlobHash>,
}

/// Returns what a cluster loses that is restored from `state` and `files`, apart from games that no backup could have:
/// those whose holders are all neither stores nor `running`. A rental that vanishes takes its last games along, and
/// that must not fail every later backup. It stays their holder, so games without any were lost in another way.
pub fn lacking(
    state: &State,
    files: &BTreeSet<BlobHash>,
    has_games: bool,
    running: &BTreeSet<NodeId>,
) -> FileLoss {
    let could_give = |node: &NodeId| state.is_store(*node) || running.contains(node);
    state.loss(|file, record| {
        let holders = &record.holders;
        let is_lost = holders.is_empty() && !may_be_dropped(record, state.level());
        let are_games_due = has_games && (is_lost || holders.iter().any(could_give));
        files.contains(&file) || (!are_games_due && holds_only_games(record))
    })
}

/// True for old games, whose last copies version 0.2.0 gave up for room, at a level that cannot write them off.
fn may_be_dropped(record: &FileRecord, level: u32) -> bool {
    let mut owners = record.owners.iter();
    level < 10 && owners.all(|owner| matches!(owner, FileOwner::OldGames(_)))
}

/// True if nothing but a ledger needs the file.
pub fn holds_only_games(record: &FileRecord) -> bool {
    let mut owners = record.owners.iter();
    owners.all(|owner| matches!(owner, FileOwner::Games(_) | FileOwner::OldGames(_)))
}

#[derive(Debug, Args)]
pub struct ChosenBackup {
    /// Folder that `backup create` wrote
    #[arg(value_name = "DIR")]
    pub folder: PathBuf,
    /// Name of the backup, such as 2026-12-26T030000.000Z. Default: the newest
    #[arg(long)]
    backup: Option<String>,
}

impl ChosenBackup {
    pub fn open(&self) -> anyhow::Result<(BackupFolder, String, BackupManifest)> {
        let folder = BackupFolder::open(&self.folder, Use::Read)?;
        let names = folder.finished_names()?;
        let wanted = self.backup.as_ref().or(names.last());
        let name = wanted.map_or_default(|name| name.trim_end_matches(ENDING).to_owned());
        let newest = joined(names.iter().rev().take(5), ", ");
        ensure!(
            names.contains(&name),
            "there is no backup {name}; the newest are {newest}"
        );
        // Backups share their files, so an incomplete one still has all that an earlier one has of its state.
        let manifest = folder.manifest(&name)?;
        Ok((folder, name, manifest))
    }
}

/// The kind of access. Readers share the folder; pruning beside a new backup could delete its files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Use {
    Read,
    Write,
}

pub struct BackupFolder {
    root: PathBuf,
    _lock: File,
}

impl BackupFolder {
    /// Opens a folder for writing, and makes it if it is missing or empty.
    pub fn create(root: &Path) -> anyhow::Result<Self> {
        if ![BACKUPS, FILES].iter().all(|part| root.join(part).is_dir()) {
            ensure!(
                !root.exists() || !has_user_files(root)?,
                "{} has other files and no backups; name an empty or new folder",
                root.display()
            );
            // The state holds the hashes of keys and tokens.
            let mut private = fs::DirBuilder::new();
            std::os::unix::fs::DirBuilderExt::mode(private.recursive(true), 0o700);
            for part in [BACKUPS, FILES] {
                private
                    .create(root.join(part))
                    .with_context(|| format!("cannot make {}", root.display()))?;
            }
        }
        Self::open(root, Use::Write)
    }

    pub fn open(root: &Path, access: Use) -> anyhow::Result<Self> {
        let folder = root.display();
        let foreign = || format!("{folder} is not a folder that `riftmesh backup create` wrote");
        let lock = File::open(root.join(BACKUPS)).with_context(foreign)?;
        let locked = match access {
            Use::Read => lock.try_lock_shared(),
            Use::Write => lock.try_lock(),
        };
        match locked {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                bail!("another `riftmesh backup` uses {folder}; try again later")
            }
            Err(TryLockError::Error(error)) => eprint_line(&format!(
                "warning: {folder} cannot be locked ({error}); never prune it while a backup runs"
            )),
        }
        Ok(Self {
            root: root.to_owned(),
            _lock: lock,
        })
    }

    pub fn path(&self, file: BlobHash) -> PathBuf {
        let name = file.to_string();
        self.root.join(FILES).join(&name[..2]).join(name)
    }

    /// Reads a file and checks it against its hash.
    pub fn read(&self, file: BlobHash) -> anyhow::Result<Vec<u8>> {
        let path = self.path(file);
        let name = path.display();
        let metadata = fs::metadata(&path).with_context(|| format!("{name} is missing"))?;
        ensure!(metadata.len() <= BLOB_BYTES_MAX, "{name} is damaged");
        let bytes = fs::read(&path).with_context(|| format!("cannot read {name}"))?;
        ensure!(BlobHash::of(&bytes) == file, "{name} is damaged");
        Ok(bytes)
    }

    pub fn put(&self, file: BlobHash, bytes: &[u8]) -> anyhow::Result<()> {
        let path = self.path(file);
        make_folder(folder_of(&path))?;
        Ok(write_file(&path, bytes, Replace::AnyFile)?)
    }

    pub fn files(&self) -> anyhow::Result<Vec<(BlobHash, PathBuf)>> {
        let shards = (0..=u8::MAX).map(|shard| self.root.join(FILES).join(format!("{shard:02x}")));
        let mut files = Vec::new();
        for shard in shards.filter(|shard| shard.is_dir()) {
            let names = names_in(&shard)?.into_iter();
            files.extend(names.filter_map(|name| Some((name.parse().ok()?, shard.join(name)))));
        }
        Ok(files)
    }

    /// Returns the names of the backups, oldest first.
    pub fn names(&self) -> anyhow::Result<Vec<String>> {
        let names = names_in(&self.root.join(BACKUPS))?;
        let names = names.iter().filter_map(|name| name.strip_suffix(ENDING));
        let own = names.filter(|name| NaiveDateTime::parse_from_str(name, NAME_FORMAT).is_ok());
        let mut names: Vec<_> = own.map(str::to_owned).collect();
        names.sort();
        Ok(names)
    }

    /// Like [`Self::names`], but fails if there are none.
    pub fn finished_names(&self) -> anyhow::Result<Vec<String>> {
        let (names, root) = (self.names()?, self.root.display());
        ensure!(!names.is_empty(), "{root} has no finished backup");
        Ok(names)
    }

    pub fn manifest_path(&self, name: &str) -> PathBuf {
        self.root.join(BACKUPS).join(format!("{name}{ENDING}"))
    }

    pub fn manifest(&self, name: &str) -> anyhow::Result<BackupManifest> {
        let path = self.manifest_path(name);
        let read = || BackupManifest::from_bytes(&fs::read(&path)?);
        read().with_context(|| format!("cannot read {}", path.display()))
    }

    pub fn newest_with_games(&self) -> anyhow::Result<Option<String>> {
        for name in self.names()?.into_iter().rev() {
            let manifest = self.manifest(&name)?;
            if manifest.is_complete && manifest.has_games {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    /// Finishes a backup, and returns its name.
    pub fn commit(&self, manifest: &BackupManifest) -> anyhow::Result<String> {
        // The files are synced, but not yet the new folders that hold them.
        for folder in [self.root.join(FILES), self.root.clone()] {
            File::open(&folder)
                .and_then(|folder| folder.sync_all())
                .with_context(|| format!("cannot sync {}", folder.display()))?;
        }
        let date = DateTime::<Utc>::from_timestamp_millis(manifest.created.0.try_into()?)
            .context("the clock is wrong")?;
        let name = date.format(NAME_FORMAT).to_string();
        let text = serde_json::to_vec_pretty(manifest)?;
        write_file(&self.manifest_path(&name), &text, Replace::Nothing)?;
        Ok(name)
    }
}

impl BackupManifest {
    /// Says what the backup lacks. An earlier release called backups complete that lack the files of tasks.
    pub fn faults(&self, state: &State) -> Vec<String> {
        let loss = lacking(state, &self.files, self.has_games, &BTreeSet::new());
        if loss.is_empty() && !self.is_complete {
            return vec!["the backup was incomplete when it was made".to_owned()];
        }
        let fault = |part| format!("the backup lacks {part}");
        loss.parts.iter().map(fault).collect()
    }

    fn from_bytes(bytes: &[u8]) -> anyhow::Result<Self> {
        #[derive(Deserialize)]
        struct Versioned {
            version: u32,
        }
        const DAMAGED: &str = "it is damaged; delete it to go on with the other backups";
        let Versioned { version } = serde_json::from_slice(bytes).context(DAMAGED)?;
        ensure!(
            version == VERSION,
            "it has version {version}, and this build reads {VERSION}; upgrade riftmesh"
        );
        serde_json::from_slice(bytes).context(DAMAGED)
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_base::{LogIndex, Role};
    use riftmesh_statemachine::data::DataVerb;
    use riftmesh_statemachine::files::FileVerb;
    use riftmesh_statemachine::job::SegmentRecord;
    use riftmesh_statemachine::roster::NodeRecord;
    use riftmesh_statemachine::{Batch, Body, Command};

    use super::*;

    #[test]
    fn other_files_are_never_taken_for_backups() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join(BACKUPS)).unwrap();
        fs::write(root.path().join(BACKUPS).join("2019-export.json"), "{}").unwrap();
        assert!(BackupFolder::create(root.path()).is_err());
        let folder = BackupFolder::open(root.path(), Use::Write).unwrap();
        assert!(folder.finished_names().is_err());
    }

    #[test]
    fn only_games_that_vanished_with_their_worker_fail_no_backup() {
        let mut state = State::new();
        let mut apply = |body| {
            let batch = Batch::new(Millis(0), vec![Command { origin: None, body }]);
            state.apply(LogIndex(state.applied().0 + 1), &batch);
        };
        for (id, role) in [(NodeId(1), Role::Voter), (NodeId(2), Role::Worker)] {
            let (name, address) = (id.to_string(), String::new());
            apply(Body::AdmitNode(NodeRecord {
                id,
                name,
                role,
                address,
            }));
        }
        for level in 2..=9 {
            let advertised = vec![NodeId(1)];
            apply(Body::UpgradeTo { level, advertised });
        }
        let verb = DataVerb::Import(SegmentRecord {
            hash: BlobHash([1; 32]),
            bytes: 1,
            games: 1,
            rows: 1,
            model: None,
            holder: NodeId(2),
        });
        let configuration = "hex8_2p".parse().unwrap();
        apply(Body::Data {
            configuration,
            verb,
        });
        let lacks = |running| !lacking(&state, &BTreeSet::new(), true, &running).is_empty();
        assert_eq!(
            [[NodeId(2)].into(), BTreeSet::new()].map(lacks),
            [true, false]
        );
        let (found, lost) = (Vec::new(), vec![BlobHash([1; 32])]);
        let (node, verb) = (NodeId(2), FileVerb::Report { found, lost });
        let (origin, body) = (None, Body::Files { node, verb });
        let batch = Batch::new(Millis(0), vec![Command { origin, body }]);
        state.apply(LogIndex(state.applied().0 + 1), &batch);
        assert!(!lacking(&state, &BTreeSet::new(), true, &BTreeSet::new()).is_empty());

        let mut old = state.file_table().get(BlobHash([1; 32])).unwrap().clone();
        old.owners = [FileOwner::OldGames("hex8_2p".parse().unwrap())].into();
        assert_eq!(
            [9, 10].map(|level| may_be_dropped(&old, level)),
            [true, false]
        );
    }

    #[test]
    fn golden_bytes() {
        let (snapshot, file) = (BlobHash([1; 32]), BlobHash([2; 32]));
        let text = format!(
            r#"{{"version":1,"created":1798144257000,"cluster":null,"snapshot":"{snapshot}","has_games":true,"is_complete":false,"files":["{file}"]}}"#
        );
        let manifest = BackupManifest::from_bytes(text.as_bytes()).unwrap();
        assert_eq!(serde_json::to_string(&manifest).unwrap(), text);
        let newer = BackupManifest::from_bytes(br#"{"version":2,"files":7}"#).unwrap_err();
        assert!(newer.to_string().contains("upgrade"), "{newer}");
    }
}
