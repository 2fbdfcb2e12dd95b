//! `data pull`: downloads a cluster's newest games as plain segments.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use riftmesh_api::client::{AskError, Asker};
use riftmesh_api::data::GameFile;
use riftmesh_base::limits::BLOB_BYTES_MAX;
use riftmesh_base::{BlobHash, ConfigurationName};
use riftmesh_learning::checkpoint::write_atomically;
use riftmesh_learning::segment::{SegmentIndex, split};
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::query::AskArgs;
use crate::cli::common::remote::progress_bar;
use crate::cli::common::values::parse_configuration;
use crate::output::{count, eprint_line, json, print_line};

/// The number of times that the files are listed, because some may be merged during the download.
const LISTINGS_MAX: usize = 5;

/// Options of `data pull`.
#[derive(Debug, Args)]
#[command(after_help = "\
Segments are named by their hash, so pulling again adds only what is new.

Examples:
  riftmesh data pull hex8_2p --rows 200000 --out runs/games
  riftmesh data export runs/games --out games.npz
Exit codes: 0 written, 1 no games or a damaged file, 3 no node answered")]
pub struct PullArgs {
    /// Board and players, such as `hex8_2p`
    #[arg(value_parser = parse_configuration)]
    configuration: ConfigurationName,
    /// Training rows to download, rounded up to whole files [default: all]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    rows: Option<u64>,
    /// Folder for the segments
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    #[command(flatten)]
    ask: AskArgs,
}

/// The output of `data pull --json`.
#[derive(Serialize)]
struct Pulled<'a> {
    configuration: &'a ConfigurationName,
    folder: &'a Path,
    segments: usize,
    games: usize,
    rows: u64,
}

struct Download<'a> {
    args: &'a PullArgs,
    asker: Asker,
    files: BTreeSet<BlobHash>,
    /// The games and rows of each segment that is in the folder.
    segments: BTreeMap<PathBuf, (usize, u64)>,
}

/// Runs `data pull`.
pub fn run(args: &PullArgs) -> anyhow::Result<Exit> {
    let asker = args.ask.asker();
    let mut download = Download {
        args,
        asker,
        files: BTreeSet::new(),
        segments: BTreeMap::new(),
    };
    let mut listings = 1;
    while let Some(refusal) = download.newest_files()? {
        ensure!(listings < LISTINGS_MAX, refusal);
        listings += 1;
    }
    let pulled = Pulled {
        configuration: &args.configuration,
        folder: &args.out,
        segments: download.segments.len(),
        games: download.segments.values().map(|(games, _)| games).sum(),
        rows: download.segments.values().map(|(_, rows)| rows).sum(),
    };
    if let Some(wanted) = args.rows.filter(|wanted| *wanted > pulled.rows) {
        eprint_line(&format!(
            "the cluster has only {} of the {wanted} rows",
            pulled.rows
        ));
    }
    if args.ask.json {
        json(&pulled)?;
    } else {
        let (games, segments) = (
            count(pulled.games, "game"),
            count(pulled.segments, "segment"),
        );
        let (name, rows, folder) = (pulled.configuration, pulled.rows, pulled.folder.display());
        print_line(&format!(
            "{games} of {name}, {rows} rows, {segments} in {folder}"
        ));
    }
    Ok(Exit::Ok)
}

impl Download<'_> {
    /// Lists the files and stores them, oldest first. Returns the last refusal if some could not be had.
    fn newest_files(&mut self) -> anyhow::Result<Option<String>> {
        let PullArgs {
            configuration,
            rows,
            out,
            ..
        } = self.args;
        let path = format!("/v1/data/{configuration}?rows={}", rows.unwrap_or(u64::MAX));
        let mut files: Vec<GameFile> = self.asker.get(&path)?.answer;
        ensure!(
            !files.is_empty(),
            "the cluster has no games of {configuration}; see `riftmesh data list`"
        );
        fs::create_dir_all(out).with_context(|| format!("cannot make {}", out.display()))?;
        files.retain(|file| !self.files.contains(&file.hash));
        let bar = progress_bar(files.iter().map(|file| u64::from(file.rows)).sum(), "rows")?;
        let mut refusal = None;
        for file in files {
            let path = format!("/v1/data/{configuration}/{}", file.hash);
            match self
                .stored(file.hash)
                .map_or_else(|| self.asker.download(&path, BLOB_BYTES_MAX), Ok)
            {
                Err(AskError::Refused(reason)) => refusal = Some(reason),
                bytes => self.store(file.hash, &bytes?)?,
            }
            bar.inc(file.rows.into());
        }
        Ok(refusal)
    }

    fn path(&self, segment: BlobHash) -> PathBuf {
        self.args.out.join(format!("{segment}.segment"))
    }

    fn stored(&self, segment: BlobHash) -> Option<Vec<u8>> {
        fs::read(self.path(segment))
            .ok()
            .filter(|bytes| BlobHash::of(bytes) == segment)
    }

    fn store(&mut self, file: BlobHash, bytes: &[u8]) -> anyhow::Result<()> {
        ensure!(
            BlobHash::of(bytes) == file,
            "file {} arrived damaged: ask another node with --addr",
            file.short()
        );
        for segment in split(bytes)? {
            let hash = BlobHash::of(segment);
            let path = self.path(hash);
            if self.stored(hash).is_none() {
                write_atomically(&path, segment)?;
            }
            for index in SegmentIndex::of_file(&path).with_context(|| path.display().to_string())? {
                self.segments
                    .insert(path.clone(), (index.games(), index.rows));
            }
        }
        self.files.insert(file);
        Ok(())
    }
}
