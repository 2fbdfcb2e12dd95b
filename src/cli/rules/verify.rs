//! `rules verify`: replays recorded games and checks them against this implementation of the rules.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use rayon::iter::{IntoParallelIterator, ParallelIterator};
use riftmesh_rules::contract::ContractCases;
use riftmesh_rules::diagram::{Diagram, differing_cells};
use riftmesh_rules::record::{Mismatch, VerifiedGame, verify_game};
use riftmesh_userio::json::parse;
use riftmesh_userio::path::ShownPaths;
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::records::{GameText, RecordFile, record_files};
use crate::output::{
    Colour, Table, eprint_line, ink, joined, non_empty, paint, print_answer, print_line, shown_or,
};

/// The number of games held in memory and verified in parallel.
const GAMES_AT_ONCE: usize = 256;

/// The maximum number of mismatches, and of read errors, that are printed.
const PROBLEMS_SHOWN: usize = 20;

/// The time after which a terminal gets a progress bar.
const BAR_AFTER: Duration = Duration::from_secs(2);

#[derive(Debug, Default, Serialize)]
struct Verification {
    files: usize,
    games: u64,
    moves: u64,
    decisions: u64,
    /// The number of single-move cases that pass.
    cases: u64,
    /// The number of readable games and cases that disagree with the rules.
    mismatches: u64,
    /// The number of games and files that could not be read, and so were not checked.
    unreadable: u64,
    configurations: BTreeMap<String, Counts>,
    first_mismatches: Vec<String>,
    /// The first read errors, with file, line, column and cause.
    first_unreadable: Vec<String>,
    /// Files without games or cases.
    #[serde(serialize_with = "ShownPaths::serialize")]
    empty_files: Vec<PathBuf>,
    /// The positions around the first difference within a game.
    first_divergence: Option<Divergence>,
}

#[derive(Debug, Default, Serialize)]
struct Counts {
    games: u64,
    moves: u64,
    decisions: u64,
}

/// The positions around a game's first mismatch, as canonical texts.
#[derive(Debug, Serialize)]
struct Divergence {
    game: String,
    ply: Option<usize>,
    played: String,
    before: String,
    recorded: Option<String>,
    computed: Option<String>,
}

pub fn run(files: &[PathBuf], as_json: bool) -> anyhow::Result<Exit> {
    let found = verify(files)?;
    print_answer(as_json, &found, || print(&found))?;
    Ok(Exit::of(found.mismatches + found.unreadable == 0))
}

/// Verifies every game and case in the files. Fails if all files are empty.
fn verify(given: &[PathBuf]) -> anyhow::Result<Verification> {
    let files = record_files(given)?;
    let sizes = files.iter().map(|file| Ok(fs::metadata(file)?.len()));
    let bytes = sizes.sum::<std::io::Result<u64>>()?;
    let style = ProgressStyle::with_template("{bar:40} {bytes}/{total_bytes} {msg} {eta}")?;
    let bar = ProgressBar::with_draw_target(Some(bytes), ProgressDrawTarget::hidden());
    bar.set_style(style);
    let mut found = Verification {
        files: files.len(),
        ..Verification::default()
    };
    for file in &files {
        let before = found.seen();
        if let Err(error) = verify_file(file, &mut found, &bar) {
            found.add_unreadable(file, &format!("{error:#}"));
        }
        if found.seen() == before {
            found.empty_files.push(file.clone());
        }
    }
    bar.finish_and_clear();
    let names = if files.is_empty() { given } else { &files[..] };
    let names = joined(names.iter().map(|file| file.display()), ", ");
    anyhow::ensure!(found.seen() > 0, "no games in {names}");
    Ok(found)
}

fn verify_file(path: &Path, found: &mut Verification, bar: &ProgressBar) -> anyhow::Result<()> {
    let file = File::open(path).context("cannot be opened")?;
    let mut games = match RecordFile::read(path, bar.wrap_read(file))? {
        RecordFile::Games(games) => games.peekable(),
        RecordFile::Cases(text) => {
            for case in parse::<ContractCases>(&text)?.check() {
                match case {
                    Ok(()) => found.cases += 1,
                    Err(mismatch) => found.add_mismatch(path, &mismatch.to_string()),
                }
            }
            return Ok(());
        }
    };
    let verify = |text: GameText| text.parse_with_legal_moves().map(|game| verify_game(&game));
    while games.peek().is_some() {
        // The games before a read error still count.
        let (mut texts, mut batch) = (Vec::new(), games.by_ref().take(GAMES_AT_ONCE));
        let read = batch.try_for_each(|text| text.map(|text| texts.push(text)));
        for result in texts.into_par_iter().map(verify).collect::<Vec<_>>() {
            match result {
                Ok(verified) => found.add_game(path, verified),
                Err(mistake) => found.add_unreadable(path, &mistake.to_string()),
            }
        }
        read?;
        // indicatif keeps the bar hidden if stderr is not a terminal.
        if bar.is_hidden() && bar.elapsed() > BAR_AFTER {
            bar.set_draw_target(ProgressDrawTarget::stderr());
        }
        let (games, mismatches) = (found.games, found.mismatches);
        bar.set_message(format!("{games} games, {mismatches} mismatches"));
    }
    Ok(())
}

impl Verification {
    /// Returns a count that grows with every game or case encountered, readable or not.
    fn seen(&self) -> u64 {
        self.games + self.cases + self.mismatches + self.unreadable
    }

    fn add_game(&mut self, path: &Path, verified: Result<VerifiedGame, Mismatch>) {
        self.games += 1;
        match verified {
            Ok(game) => {
                let (moves, decisions) = (game.plies as u64, game.decisions as u64);
                self.moves += moves;
                self.decisions += decisions;
                let name = game.configuration.to_string();
                let counts = self.configurations.entry(name).or_default();
                counts.games += 1;
                counts.moves += moves;
                counts.decisions += decisions;
            }
            Err(mismatch) => {
                self.add_mismatch(path, &mismatch.to_string());
                if self.first_divergence.is_none() {
                    self.first_divergence = divergence(mismatch);
                }
            }
        }
    }

    fn add_mismatch(&mut self, path: &Path, text: &str) {
        self.mismatches += 1;
        note(&mut self.first_mismatches, path, text);
    }

    fn add_unreadable(&mut self, path: &Path, text: &str) {
        self.unreadable += 1;
        note(&mut self.first_unreadable, path, text);
    }
}

fn note(problems: &mut Vec<String>, path: &Path, text: &str) {
    if problems.len() < PROBLEMS_SHOWN {
        problems.push(format!("{}: {text}", path.display()));
    }
}

fn divergence(mismatch: Mismatch) -> Option<Divergence> {
    let states = mismatch.states?;
    Some(Divergence {
        game: mismatch.id,
        ply: mismatch.ply,
        played: states.played,
        before: states.before,
        recorded: states.recorded,
        computed: states.computed,
    })
}

fn print(found: &Verification) {
    Table::of(&found.configurations)
        .whole("CONFIGURATION", |(name, _)| name)
        .whole("GAMES", |(_, counts)| counts.games)
        .whole("MOVES", |(_, counts)| counts.moves)
        .whole("DECISIONS", |(_, counts)| counts.decisions)
        .print();
    if let Some(divergence) = &found.first_divergence {
        divergence.print();
    }
    for file in &found.empty_files {
        eprint_line(&format!("no games in {}", file.display()));
    }
    for mismatch in &found.first_mismatches {
        print_line(&paint(Colour::Red, mismatch));
    }
    for problem in &found.first_unreadable {
        print_line(&paint(Colour::Red, &format!("cannot be read: {problem}")));
    }
    let colour = match found.mismatches + found.unreadable {
        0 => Colour::Green,
        _ => Colour::Red,
    };
    let mut verdict = format!("{} mismatches", found.mismatches);
    if found.unreadable > 0 {
        verdict.push_str(&format!(", {} that cannot be read", found.unreadable));
    }
    let (files, games, moves) = (found.files, found.games, found.moves);
    let (decisions, cases) = (found.decisions, found.cases);
    let verdict = paint(colour, &verdict);
    print_line(&format!(
        "{files} files, {games} games, {moves} moves, {decisions} decisions, {cases} single-move cases, {verdict}"
    ));
}

impl Divergence {
    /// Draws the recorded and computed positions, and lists the cells that differ.
    fn print(&self) {
        let ply = self.ply.map_or_default(|ply| format!(", ply {ply}"));
        let (game, played) = (&self.game, &self.played);
        print_line(&format!(
            "first divergence: game {game}{ply}, move {played}\n"
        ));
        draw("before it, where both agree", &self.before);
        match &self.recorded {
            Some(text) => draw("after it, as recorded", text),
            None => print_line("after it, as recorded: only a hash, no position\n"),
        }
        match &self.computed {
            Some(text) => draw("after it, as computed", text),
            None => print_line("after it, as computed: none, the move is not legal here\n"),
        }
        if let Some(cells) = self.differing() {
            print_line(&format!("cells that differ: {cells}\n"));
        }
    }

    fn differing(&self) -> Option<String> {
        let recorded = Diagram::read(self.recorded.as_ref()?).ok()?;
        let computed = Diagram::read(self.computed.as_ref()?).ok()?;
        let cells = differing_cells(recorded.position(), computed.position());
        Some(shown_or(non_empty(&joined(&cells, " ")), "none"))
    }
}

/// Draws a position under a title. The text is shown even if it cannot be drawn.
fn draw(title: &str, text: &str) {
    let drawing = match Diagram::read(text) {
        Ok(diagram) => diagram.draw(ink()),
        Err(error) => format!("cannot be drawn: {error}\n"),
    };
    print_line(&format!("{title}:\n{text}\n{drawing}"));
}

#[cfg(test)]
#[path = "verify_tests.rs"]
mod tests;
