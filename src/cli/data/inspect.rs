//! `data inspect`: summarizes segments and checks them against the rules.

use std::collections::BTreeMap;
use std::path::PathBuf;

use riftmesh_learning::games::game_validation::{GameFlag, GameValidator};
use riftmesh_learning::games::record::SegmentHeader;
use riftmesh_learning::games::replay::GameDefect;
use riftmesh_learning::games::segment::Segment;
use riftmesh_rules::Configuration;
use riftmesh_userio::path::ShownPaths;
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::files::segments;
use crate::output::{print_answer, print_line, shown_or};

#[derive(Debug, Default, Serialize)]
struct Inspection {
    #[serde(serialize_with = "ShownPaths::serialize")]
    file: PathBuf,
    error: Option<String>,
    header: Option<SegmentHeader>,
    games: usize,
    rows: usize,
    decisions: usize,
    moves: usize,
    /// The size of a truncated last record.
    torn_bytes: u64,
    /// The number of games that are valid under the rules.
    accepted: u64,
    wins: Vec<u64>,
    rejected: BTreeMap<GameDefect, u64>,
    flagged: BTreeMap<GameFlag, u64>,
}

impl Inspection {
    fn check(&mut self) -> anyhow::Result<()> {
        let segment = Segment::read(&self.file)?;
        let (header, games) = (&segment.header, &segment.games);
        self.header = Some(header.clone());
        (self.games, self.rows, self.torn_bytes) =
            (games.len(), segment.rows(), segment.torn_bytes);
        self.decisions = games.iter().map(|game| game.decisions.len()).sum();
        self.moves = games.iter().map(|game| game.moves.len()).sum();
        let configuration = Configuration::try_from(&header.configuration)?;
        let mut gate = GameValidator::new();
        let admitted = gate.admit_segment(header, games.len(), configuration);
        if admitted.is_ok() {
            for game in games {
                // The gate counts the result.
                drop(gate.admit_game(header, configuration, game));
            }
        }
        self.wins = gate.wins[..configuration.players()].to_vec();
        (self.accepted, self.rejected, self.flagged) = (gate.accepted, gate.rejected, gate.flagged);
        Ok(())
    }

    fn print(&self) {
        print_line(&self.file.display().to_string());
        if let Some(error) = &self.error {
            print_line(&format!("  refused  {error}"));
        }
        let Some(header) = &self.header else {
            return;
        };
        let model = shown_or(header.model, "no model");
        print_line(&format!(
            "  {} by {model} at {} simulations, {}, seed {}",
            header.configuration, header.simulations, header.job, header.seed
        ));
        print_line(&format!(
            "  versions rules {}, codec {}, encoder {}{}",
            header.rules,
            header.codec,
            header.encoder,
            if header.swap { ", pie rule" } else { "" }
        ));
        let games = self.games.max(1);
        print_line(&format!(
            "  {} games, {} rows; per game {} moves, {} decisions; won by seat {:?}",
            self.games,
            self.rows,
            self.moves / games,
            self.decisions / games,
            self.wins
        ));
        if self.torn_bytes > 0 {
            print_line(&format!(
                "  not finished: {} bytes of a last record are ignored",
                self.torn_bytes
            ));
        }
        print_line(&format!("  {} games agree with the rules", self.accepted));
        print_rejected(&self.rejected);
        for (flag, count) in &self.flagged {
            print_line(&format!("  odd      {count} {flag:?}"));
        }
    }
}

pub fn run(given: &[PathBuf], as_json: bool) -> anyhow::Result<Exit> {
    let found = Vec::from_iter(segments(given)?.into_iter().map(inspect));
    print_answer(as_json, &found, || found.iter().for_each(Inspection::print))?;
    let is_good = |it: &Inspection| it.error.is_none() && it.rejected.is_empty();
    Ok(Exit::of(found.iter().all(is_good)))
}

fn inspect(file: PathBuf) -> Inspection {
    let mut found = Inspection {
        file,
        ..Inspection::default()
    };
    found.error = found.check().err().map(|error| error.to_string());
    found
}

pub fn print_rejected(rejected: &BTreeMap<GameDefect, u64>) {
    for (reason, count) in rejected {
        print_line(&format!("  refused  {count} as {reason}"));
    }
}
