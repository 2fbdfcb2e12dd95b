//! `rules perft`: counts move sequences.

use clap::Args;
use rayon::iter::{IntoParallelRefIterator, ParallelIterator};
use riftmesh_rules::{Action, Configuration, Position, RuleOptions, notation, perft};
use serde::Serialize;

use crate::cli::Exit;
use crate::output::{Table, print_answer, print_line};

#[derive(Debug, Args)]
pub struct PerftArgs {
    /// Board and players, such as `hex8_2p`
    configuration: Configuration,
    /// Moves per sequence; each extra move takes about a hundred times longer
    #[arg(value_parser = clap::value_parser!(u32).range(1..=12))]
    depth: u32,
    /// Position to count from, as the one-line text that `rules show` prints [default: the start position]
    #[arg(long, value_name = "TEXT")]
    from: Option<String>,
    /// Play with the pie rule
    #[arg(long)]
    swap: bool,
    /// Show a separate count for each first move
    #[arg(long)]
    divide: bool,
    /// Print the counts as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct PerftCounts {
    configuration: Configuration,
    position: String,
    depth: u32,
    sequences: u64,
    first_moves: Vec<FirstMove>,
}

#[derive(Debug, Serialize)]
struct FirstMove {
    notation: String,
    sequences: u64,
}

pub fn run(args: &PerftArgs) -> anyhow::Result<Exit> {
    let options = RuleOptions { swap: args.swap };
    let position = match &args.from {
        None => Position::start(args.configuration, options),
        Some(text) => Position::parse(text, options)?,
    };
    let (configuration, found, depth) = (args.configuration, position.configuration(), args.depth);
    anyhow::ensure!(
        found == configuration,
        "the position is one of {found}, not of {configuration}"
    );
    let count = |&action: &Action| {
        let mut after = position.clone();
        after.apply(action);
        FirstMove {
            notation: notation::format(&position, action),
            sequences: perft(&after, depth - 1),
        }
    };
    let first_moves: Vec<_> = position.legal_actions().par_iter().map(count).collect();
    let sequences = first_moves.iter().map(|first| first.sequences).sum();
    let counts = PerftCounts {
        configuration,
        position: position.canonical_text(),
        depth,
        sequences,
        first_moves,
    };
    print_answer(args.json, &counts, || {
        if args.divide {
            Table::of(&counts.first_moves)
                .whole("MOVE", |it| &it.notation)
                .whole("SEQUENCES", |it| it.sequences)
                .print();
        }
        print_line(&format!(
            "{configuration}, {depth} moves: {sequences} sequences"
        ));
    })
}
