//! `rules show`: draws a position.

use std::path::PathBuf;

use anyhow::Context;
use clap::Args;
use riftmesh_rules::diagram::Diagram;
use riftmesh_rules::{Configuration, Position, RuleOptions, notation, words};
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::records::replay_game;
use crate::output::{Table, ink, print_answer, print_line};

const TEXT_START: &str = "RR1;";

#[derive(Debug, Args)]
pub struct ShowArgs {
    /// A position as text (`RR1;...`), a file of recorded games, or a configuration such as `hex8_2p` for its start
    /// position
    position: PathBuf,
    /// Game to show from a file, by name or by number starting at 1
    #[arg(long, default_value = "1")]
    game: String,
    /// Show the position after this many moves of that game [default: the last position]
    #[arg(long)]
    ply: Option<usize>,
    /// List the legal moves
    #[arg(long)]
    legal: bool,
    /// Print the position and its legal moves as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct ShownPosition {
    configuration: Configuration,
    position: String,
    to_move: Option<u8>,
    legal: Vec<ShownMove>,
}

#[derive(Debug, Serialize)]
struct ShownMove {
    notation: String,
    meaning: String,
}

pub fn run(args: &ShowArgs) -> anyhow::Result<Exit> {
    let (diagram, text) = find(args)?;
    let position = diagram.position();
    let mut actions = Vec::new();
    if !diagram.finished() {
        position.legal(&mut actions);
    }
    let shown = |action| ShownMove {
        notation: notation::format(position, action),
        meaning: words::describe(position, action),
    };
    let legal = Vec::from_iter(actions.into_iter().map(shown));
    let to_move = position.to_move().filter(|_| !diagram.finished());
    let shown = ShownPosition {
        configuration: position.configuration(),
        position: text,
        to_move: to_move.map(|seat| seat.number()),
        legal,
    };
    print_answer(args.json, &shown, || {
        print_line(diagram.draw(ink()).trim_end());
        print_line(&shown.position);
        if args.legal {
            Table::of(&shown.legal)
                .whole("MOVE", |it| &it.notation)
                .cut("MEANING", |it| &it.meaning)
                .print();
        }
    })
}

/// Returns the position that the arguments select, and its canonical text.
fn find(args: &ShowArgs) -> anyhow::Result<(Diagram, String)> {
    let named = args.position.to_string_lossy();
    let named = named.trim();
    if named.starts_with(TEXT_START) {
        return Ok((Diagram::read(named)?, named.to_owned()));
    }
    let position = match named.parse::<Configuration>() {
        Ok(configuration) => Position::start(configuration, RuleOptions::default()),
        Err(unknown) => {
            anyhow::ensure!(
                args.position.is_file(),
                "{unknown}; it is not a file or a canonical text (`{TEXT_START}...`) either"
            );
            let (name, game) = replay_game(&args.position, &args.game)?;
            let plies = game.actions.len();
            game.position_after(args.ply.unwrap_or(plies))
                .with_context(|| format!("game {name} has {plies} moves: --ply goes up to that"))?
        }
    };
    Ok((Diagram::of(&position), position.canonical_text()))
}
