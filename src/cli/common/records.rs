//! Reads files of recorded games and single-move test cases. The contents decide which of the two a file has.

use std::fs::File;
use std::io::{BufRead, Read};
use std::path::{Path, PathBuf};
use std::string::FromUtf8Error;

use anyhow::Context;
use riftmesh_rules::record::{RecordedGame, RecordedMoves};
use riftmesh_userio::json::{JsonTextError, parse, parts};
use riftmesh_userio::text::{decode_file, open_text};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::files::files;

/// The maximum line length. A game on the largest board takes a few megabytes.
const LINE_BYTES_MAX: u64 = 64 << 20;

/// The maximum size of a file with multi-line values, which is read into memory.
const WHOLE_BYTES_MAX: u64 = 512 << 20;

/// The number of leading bytes searched for a record's field names.
const START_BYTES: u64 = 64 << 10;

/// File extensions of record files, optionally followed by `.gz`.
const ENDINGS: [&str; 3] = [".jsonl", ".ndjson", ".json"];

pub enum RecordFile {
    Games(GameTexts),
    /// The text of a file of single-move cases.
    Cases(String),
}

#[derive(Debug, Clone)]
pub struct GameText {
    /// The number of the game's first line, starting at 1.
    line: usize,
    /// The game's JSON, or the position of invalid UTF-8.
    text: Result<String, JsonTextError>,
}

/// The games of a file, which are read on demand.
pub type GameTexts = Box<dyn Iterator<Item = anyhow::Result<GameText>>>;

fn is_case_file(text: &str) -> bool {
    #[derive(Deserialize)]
    struct CaseFile {
        #[serde(rename = "vectors")]
        _vectors: IgnoredAny,
    }
    // serde would also fill the struct from an array of one game.
    text.trim_start().starts_with('{') && serde_json::from_str::<CaseFile>(text).is_ok()
}

impl RecordFile {
    pub fn read(name: &Path, file: impl Read + 'static) -> anyhow::Result<Self> {
        let mut lines = Lines {
            text: decode_file(name, file),
            number: 0,
        };
        let Some(first) = lines.next_line()? else {
            return Ok(Self::Games(Box::new(std::iter::empty())));
        };
        let start = first.text.as_deref().unwrap_or_default();
        let has_cr_line_ends = start.trim().contains('\r');
        let is_line = match serde_json::from_str::<IgnoredAny>(start) {
            Ok(_) => !start.trim_start().starts_with('['),
            Err(_) if has_cr_line_ends => false,
            // Pretty-printers break lines after these characters. A line that ends elsewhere was truncated.
            Err(error) => !(error.is_eof() && start.trim_end().ends_with(['{', '[', ','])),
        };
        if is_line && !is_case_file(start) {
            let rest = std::iter::from_fn(move || lines.next_line().transpose());
            return Ok(Self::Games(Box::new(
                std::iter::once(Ok(first)).chain(rest),
            )));
        }
        let mut text = lines.rest(&first)?;
        if has_cr_line_ends {
            text = text.replace("\r\n", "\n").replace('\r', "\n");
        }
        if is_case_file(&text) {
            return Ok(Self::Cases(text));
        }
        Ok(Self::Games(split_games(&text)?))
    }
}

/// Splits a text with multi-line values into games.
fn split_games(text: &str) -> anyhow::Result<GameTexts> {
    let (mut line, mut counted, mut games) = (1, 0, Vec::new());
    for part in parts(text)? {
        line += text[counted..part.start].matches('\n').count();
        counted = part.start;
        let text = Ok(text[part].to_owned());
        games.push(Ok(GameText { line, text }));
    }
    Ok(Box::new(games.into_iter()))
}

impl GameText {
    /// Parses the game. The position of an error is relative to the file.
    pub fn parse(&self) -> Result<RecordedGame, JsonTextError> {
        let text = self.text.as_ref().map_err(Clone::clone)?;
        parse(text).map_err(|mistake| JsonTextError {
            line: mistake.line + self.line - 1,
            ..mistake
        })
    }

    /// Parses the game and requires a list of legal moves for each move that is not forced. Only verification needs
    /// them.
    pub fn parse_with_legal_moves(&self) -> Result<RecordedGame, JsonTextError> {
        let game = self.parse()?;
        let mut plies = game.plies.iter();
        let Some(ply) = plies.find(|ply| ply.l.is_none() && ply.k.is_none()) else {
            return Ok(game);
        };
        let ply = ply.n;
        Err(JsonTextError {
            line: self.line,
            column: 1,
            cause: format!("ply {ply}: `l`, the list of legal moves, is missing or null"),
        })
    }
}

struct Lines {
    text: Box<dyn BufRead>,
    number: usize,
}

impl Lines {
    /// Returns the next non-blank line.
    fn next_line(&mut self) -> anyhow::Result<Option<GameText>> {
        loop {
            let mut bytes = Vec::new();
            let mut text = self.text.by_ref().take(LINE_BYTES_MAX);
            if text.read_until(b'\n', &mut bytes)? == 0 {
                return Ok(None);
            }
            self.number += 1;
            let line = self.number;
            anyhow::ensure!(
                (bytes.len() as u64) < LINE_BYTES_MAX,
                "line {line} is longer than {} MiB",
                LINE_BYTES_MAX >> 20
            );
            let text = String::from_utf8(bytes).map_err(|error| not_text(&error, line));
            if !text.as_ref().is_ok_and(|text| text.trim().is_empty()) {
                return Ok(Some(GameText { line, text }));
            }
        }
    }

    /// Returns the whole text, given its first non-blank line `first`, which was already read.
    fn rest(&mut self, first: &GameText) -> anyhow::Result<String> {
        let mut bytes = vec![b'\n'; first.line - 1];
        bytes.extend(first.text.as_deref().unwrap_or_default().as_bytes());
        let mut text = self.text.by_ref().take(WHOLE_BYTES_MAX);
        anyhow::ensure!(
            (text.read_to_end(&mut bytes)? as u64) < WHOLE_BYTES_MAX,
            "more than {} MiB of multi-line JSON: write one game per line",
            WHOLE_BYTES_MAX >> 20
        );
        Ok(String::from_utf8(bytes).map_err(|error| not_text(&error, 1))?)
    }
}

/// Creates an error at the first invalid UTF-8 byte. The bytes start on `line`.
fn not_text(error: &FromUtf8Error, line: usize) -> JsonTextError {
    let before = &error.as_bytes()[..error.utf8_error().valid_up_to()];
    let mut lines = before.rsplit(|byte| *byte == b'\n');
    let column = 1 + lines.next().unwrap_or_default().len();
    JsonTextError {
        line: line + lines.count(),
        column,
        cause: "this is not UTF-8 text".to_owned(),
    }
}

/// True if the file has a record file's extension or contains a record's field names.
fn is_record_file(path: &Path) -> bool {
    let name = path.to_string_lossy().to_lowercase();
    let name = name.trim_suffix(".gz");
    if ENDINGS.iter().any(|ending| name.ends_with(ending)) {
        return true;
    }
    let start = || {
        let mut start = Vec::new();
        open_text(path)?.take(START_BYTES).read_to_end(&mut start)?;
        Ok::<_, std::io::Error>(start)
    };
    // A file that cannot be read as text has no records.
    let start = String::from_utf8_lossy_owned(start().unwrap_or_default());
    let is_json = start.trim_start().starts_with(['{', '[']);
    is_json && (start.contains("\"plies\"") || start.contains("\"vectors\""))
}

/// Returns the name and the moves of the game `wanted`, given by its name or by its number starting at 1.
pub fn replay_game(path: &Path, wanted: &str) -> anyhow::Result<(String, RecordedMoves)> {
    let name = || path.display().to_string();
    let file = File::open(path).with_context(|| format!("cannot open {}", name()))?;
    let RecordFile::Games(games) = RecordFile::read(path, file).with_context(name)? else {
        anyhow::bail!("{} has single-move cases and no games", name());
    };
    let (number, mut seen) = (wanted.parse::<usize>().ok(), 0);
    for text in games {
        let text = text.with_context(name)?;
        seen += 1;
        if number.is_none_or(|number| number == seen) {
            let game = text.parse().with_context(name)?;
            if number.is_some() || game.id == wanted {
                let place = || format!("{}, game {}", name(), game.id);
                let moves = game.replay().with_context(place)?;
                return Ok((game.id, moves));
            }
        }
    }
    anyhow::bail!("{} has {seen} games and none called `{wanted}`", name())
}

/// Expands each folder in `given` to its record files, in a stable order.
pub fn record_files(given: &[PathBuf]) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for path in given {
        if path.is_dir() {
            let inside = files(path)?.into_iter();
            found.extend(inside.filter(|path| is_record_file(path)));
        } else {
            anyhow::ensure!(path.exists(), "there is no file {}", path.display());
            found.push(path.clone());
        }
    }
    Ok(found)
}
