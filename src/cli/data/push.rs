//! `data push`: uploads recorded games to a cluster.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use riftmesh_api::client::{ApiClient, AskError};
use riftmesh_api::data::{PUSH_BYTES_MAX, PushAnswer};
use riftmesh_learning::games::segment::{SegmentIndex, SegmentWriter, split};
use riftmesh_userio::path::ShownPaths;
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::files::segments;
use crate::cli::common::query::{AskArgs, print_done};
use crate::cli::common::remote::progress_bar;
use crate::output::{count, eprint_line};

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

pub fn run(args: &PushArgs) -> anyhow::Result<Exit> {
    let (files, client) = (segments(&args.segments)?, args.ask.client());
    let bar = progress_bar(files.len() as u64, "files")?;
    let mut pushed = Pushed::default();
    let total = files.len();
    for (sent, file) in files.into_iter().enumerate() {
        if let Err(error) = for_each_piece(&file, |piece| pushed.upload(&client, piece)) {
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

impl Pushed {
    fn upload(&mut self, client: &ApiClient, segment: &[u8]) -> anyhow::Result<()> {
        let answer: PushAnswer = client.upload("/v1/data", segment)?.answer;
        if answer.is_new {
            self.games += answer.games as usize;
            self.rows += u64::from(answer.rows);
        } else {
            self.games_known += answer.games as usize;
        }
        Ok(())
    }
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
            games
                .by_ref()
                .take(per_piece)
                .try_for_each(|game| writer.push(&game?))?;
            writer.finish()?;
            send(&fs::read(&piece)?)?;
        }
    }
    Ok(())
}
