//! `data pull`: downloads a cluster's newest games as plain segments.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use clap::Args;
use riftmesh_api::client::{ApiClient, AskError};
use riftmesh_api::data::{DataSummary, GameFile};
use riftmesh_base::limits::BLOB_BYTES_MAX;
use riftmesh_base::{BlobHash, ConfigurationName, NodeId};
use riftmesh_learning::games::segment::{SegmentIndex, split};
use riftmesh_userio::output::{Replace, write_file};
use riftmesh_userio::path::ShownPaths;
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::files::make_folder;
use crate::cli::common::query::{AskArgs, print_done};
use crate::cli::common::remote::progress_bar;
use crate::cli::common::values::parse_configuration;
use crate::output::{count, eprint_line};

/// The number of times that the files are listed, because some may be merged during the download.
const LISTINGS_MAX: usize = 5;
/// After this many failures in a row, the other files of the same holders are skipped, because each costs a timeout.
const FAILURES_MAX: usize = 3;

#[derive(Debug, Args)]
#[command(after_help = "\
Segments are named by their hash, so pulling again adds only what is new.

Examples:
  riftmesh data pull hex8_2p --rows 200000 --out runs/games
  riftmesh data export runs/games --out games.npz
Exit codes: 0 written, 1 no games, or listed games are missing, 3 no node answered")]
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

#[derive(Serialize)]
struct Pulled<'a> {
    configuration: &'a ConfigurationName,
    #[serde(serialize_with = "ShownPaths::serialize")]
    folder: PathBuf,
    segments: usize,
    games: usize,
    rows: u64,
    /// The rows that were asked for and are missing, by cause.
    left_out: Vec<LeftOutRows>,
}

#[derive(Serialize)]
struct LeftOutRows {
    rows: u64,
    cause: LeftOutCause,
    reason: String,
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
enum LeftOutCause {
    Unavailable,
    Unlisted,
    Failed,
}

struct Download<'a> {
    args: &'a PullArgs,
    client: ApiClient,
    files: BTreeSet<BlobHash>,
    /// The games and rows of each segment that is in the folder.
    segments: BTreeMap<PathBuf, (usize, u64)>,
    /// The rows and the error of each file of the last listing that could not be downloaded.
    failed: Vec<(u32, AskError)>,
}

pub fn run(args: &PullArgs) -> anyhow::Result<Exit> {
    let (client, name) = (args.ask.client(), &args.configuration);
    // The totals come first, so that games that arrive during the download do not count as missing.
    let mut totals: Vec<DataSummary> = client.get("/v1/data")?.answer;
    totals.retain(|totals| totals.configuration == *name && totals.games > 0);
    let Some(totals) = totals.pop() else {
        bail!("the cluster has no games of {name}; see `riftmesh data list`");
    };
    let mut download = Download {
        args,
        client,
        files: BTreeSet::new(),
        segments: BTreeMap::new(),
        failed: Vec::new(),
    };
    for _ in 0..LISTINGS_MAX {
        download.newest_files()?;
        let mut errors = download.failed.iter().map(|(_, error)| error);
        if !errors.any(|error| matches!(error, AskError::Refused(_))) {
            break;
        }
    }
    let rows = download.segments.values().map(|(_, rows)| rows).sum();
    let pulled = Pulled {
        configuration: name,
        folder: args.out.clone(),
        segments: download.segments.len(),
        games: download.segments.values().map(|(games, _)| games).sum(),
        rows,
        left_out: download.left_out(&totals, rows),
    };
    pulled.warn(args.rows, &totals);
    if download.files.is_empty() {
        return match download.failed.pop() {
            Some((_, error)) => Err(error.into()),
            None => bail!("no game of {} can be downloaded now", args.configuration),
        };
    }
    let games = count(pulled.games, "game");
    let segments = count(pulled.segments, "segment");
    let folder = args.out.display();
    let line = format!("{games} of {name}, {rows} rows, {segments} in {folder}");
    print_done(&args.ask, &pulled, &line)?;
    let is_unlisted = |part: &LeftOutRows| matches!(part.cause, LeftOutCause::Unlisted);
    Ok(Exit::of(pulled.left_out.iter().all(is_unlisted)))
}

impl Pulled<'_> {
    fn warn(&self, wanted: Option<u64>, totals: &DataSummary) {
        let (rows, all) = (self.rows, totals.games);
        if let Some(wanted) = wanted.filter(|wanted| *wanted > rows) {
            eprint_line(&format!("warning: got only {rows} of the {wanted} rows"));
        } else if wanted.is_none() && !self.left_out.is_empty() {
            let missing = all.saturating_sub(self.games as u64);
            eprint_line(&format!(
                "warning: left out {missing} of the cluster's {all} games"
            ));
        }
        for part in &self.left_out {
            eprint_line(&format!("  {} rows {}", part.rows, part.reason));
            match part.cause {
                LeftOutCause::Unavailable => eprint_line("  `riftmesh status --all` says which"),
                LeftOutCause::Failed => eprint_line("  pull again to add them"),
                LeftOutCause::Unlisted => {}
            }
        }
    }
}

impl Download<'_> {
    /// Explains the difference between the rows that were asked for and the `pulled` ones.
    fn left_out(&self, totals: &DataSummary, pulled: u64) -> Vec<LeftOutRows> {
        let mut parts = Vec::new();
        let mut add = |rows, cause, reason| {
            parts.push(LeftOutRows {
                rows,
                cause,
                reason,
            })
        };
        let failed = self.failed.iter().map(|(rows, _)| u64::from(*rows)).sum();
        if let Some((_, error)) = self.failed.first() {
            let reason = format!("could not be downloaded: {error}");
            add(failed, LeftOutCause::Failed, reason);
        }
        if self.args.rows.is_none_or(|wanted| wanted > pulled + failed) {
            let rows = totals.rows_listed.saturating_sub(totals.rows_available);
            let reason = "are on no running node, or come from a faulty node";
            add(rows, LeftOutCause::Unavailable, reason.to_owned());
            let rows = totals.rows.saturating_sub(totals.rows_listed);
            let reason = "are older than the files that the cluster still lists";
            add(rows, LeftOutCause::Unlisted, reason.to_owned());
        }
        parts.retain(|part| part.rows > 0);
        parts
    }

    /// Lists the files and stores them, oldest first.
    fn newest_files(&mut self) -> anyhow::Result<()> {
        let (configuration, rows) = (&self.args.configuration, self.args.rows);
        let path = format!("/v1/data/{configuration}?rows={}", rows.unwrap_or(u64::MAX));
        let mut files: Vec<GameFile> = self.client.get(&path)?.answer;
        self.failed.clear();
        if files.is_empty() {
            return Ok(());
        }
        make_folder(&self.args.out)?;
        files.retain(|file| !self.files.contains(&file.hash));
        let bar = progress_bar(files.iter().map(|file| u64::from(file.rows)).sum(), "rows")?;
        let mut streaks = BTreeMap::<Vec<NodeId>, Vec<AskError>>::new();
        for file in files {
            let path = format!("/v1/data/{configuration}/{}", file.hash);
            let streak = streaks.entry(file.holders).or_default();
            let bytes = match (self.stored(file.hash), streak.get(FAILURES_MAX - 1)) {
                (Some(bytes), _) => Ok(bytes),
                (None, Some(error)) => Err(error.clone()),
                (None, None) => self.client.download(&path, BLOB_BYTES_MAX),
            };
            match bytes {
                Ok(bytes) => {
                    streak.clear();
                    self.store(file.hash, &bytes)?;
                }
                // The file was probably merged, which says nothing about its holders.
                Err(error @ AskError::Refused(_)) => self.failed.push((file.rows, error)),
                Err(error) => {
                    streak.push(error.clone());
                    self.failed.push((file.rows, error));
                }
            }
            bar.inc(file.rows.into());
        }
        Ok(())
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
                // The name is the hash, so a file in the way is a damaged copy.
                write_file(&path, segment, Replace::AnyFile)?;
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
