//! `data pull` and `data push`: download a cluster's newest games as plain segments, and upload recorded games.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use clap::Args;
use riftmesh_api::client::{ApiClient, AskError};
use riftmesh_api::data::{DataSummary, GameFile, PUSH_BYTES_MAX, PushAnswer};
use riftmesh_base::limits::BLOB_BYTES_MAX;
use riftmesh_base::{BlobHash, ConfigurationName, NodeId};
use riftmesh_learning::games::segment::{SegmentIndex, SegmentWriter, split};
use riftmesh_userio::output::{Replace, write_file};
use riftmesh_userio::path::ShownPaths;
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::files::{make_folder, segments};
use crate::cli::common::query::{AskArgs, print_done};
use crate::cli::common::values::parse_configuration;
use crate::output::{count, eprint_line, progress_bar};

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

pub fn pull(args: &PullArgs) -> anyhow::Result<Exit> {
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

/// The mean size of the pieces of a large file. It leaves room for pieces with longer games.
const PIECE_BYTES: usize = PUSH_BYTES_MAX / 4;

#[derive(Debug, Args)]
#[command(after_help = "\
The node replays every game and refuses a segment with a game that breaks the
rules. Accepted games count as the newest of their configuration.

Example:
  riftmesh selfplay hex8_2p --out runs/games
  riftmesh data push runs/games
Exit codes: 0 all accepted, 1 some refused, 3 no node answered,
4 outcome unknown (push again)")]
pub struct PushArgs {
    /// Segments (files of recorded games) or folders of them
    #[arg(required = true, value_name = "SEGMENTS")]
    segments: Vec<PathBuf>,
    #[command(flatten)]
    ask: AskArgs,
}

#[derive(Default, Serialize)]
struct Pushed {
    /// The games that the cluster has gained.
    games: usize,
    rows: u64,
    /// The games that the cluster already had.
    games_known: usize,
    refused: Vec<RefusedFile>,
}

#[derive(Serialize)]
struct RefusedFile {
    #[serde(serialize_with = "ShownPaths::serialize")]
    file: PathBuf,
    reason: String,
}

pub fn push(args: &PushArgs) -> anyhow::Result<Exit> {
    let (files, client) = (segments(&args.segments)?, args.ask.client());
    let bar = progress_bar(files.len() as u64, "files")?;
    let mut pushed = Pushed::default();
    let total = files.len();
    for (sent, file) in files.into_iter().enumerate() {
        let outcome = for_each_piece(&file, |piece| {
            let answer: PushAnswer = client.upload("/v1/data", piece)?.answer;
            if answer.is_new {
                pushed.games += answer.games as usize;
                pushed.rows += u64::from(answer.rows);
            } else {
                pushed.games_known += answer.games as usize;
            }
            Ok(())
        });
        if let Err(error) = outcome {
            if !matches!(error.downcast_ref(), None | Some(AskError::Refused(_))) {
                drop(bar);
                eprint_line(&format!(
                    "stopped at {} after {} added; {} of {total} files are left: push again",
                    file.display(),
                    count(pushed.games, "game"),
                    total - sent
                ));
                return Err(error);
            }
            let reason = format!("{error:#}");
            bar.suspend(|| eprint_line(&format!("{}: {reason}", file.display())));
            pushed.refused.push(RefusedFile { file, reason });
        }
        bar.inc(1);
    }
    drop(bar);
    let games = count(pushed.games, "game");
    let refused = count(pushed.refused.len(), "file");
    let (rows, known) = (pushed.rows, pushed.games_known);
    let line = format!("{games} added with {rows} rows, {known} already there, {refused} refused");
    print_done(&args.ask, &pushed, &line)?;
    Ok(Exit::of(pushed.refused.is_empty()))
}

/// Passes a file's games to `send` as segments that fit one request. The same file always gives the same pieces.
fn for_each_piece(
    file: &Path,
    mut send: impl FnMut(&[u8]) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let bytes = usize::try_from(fs::metadata(file)?.len())?;
    if bytes <= PUSH_BYTES_MAX {
        return split(&fs::read(file)?)?.into_iter().try_for_each(send);
    }
    let scratch = tempfile::tempdir()?;
    let piece = scratch.path().join("piece");
    for segment in SegmentIndex::of_file(file)? {
        segment.verify()?;
        let per_piece = segment.games().div_ceil(bytes / PIECE_BYTES);
        let mut games = segment.read_games(|_| true)?.peekable();
        while games.peek().is_some() {
            let mut writer = SegmentWriter::create(&piece, &segment.header)?;
            for game in games.by_ref().take(per_piece) {
                writer.push(&game?)?;
            }
            writer.finish()?;
            send(&fs::read(&piece)?)?;
        }
    }
    Ok(())
}
