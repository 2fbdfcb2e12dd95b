//! `tactics`: makes proven positions from games, and scores players on them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use rand::SeedableRng;
use rand::rngs::StdRng;
use riftmesh_base::{NetShape, Seed};
use riftmesh_learning::DeviceChoice;
use riftmesh_rules::{Configuration, Position, RuleOptions};
use riftmesh_search::proofs::TurnGoal;
use riftmesh_userio::text::read_text;
use serde_json::json;

use super::engine_match::opening;
use crate::cli::Exit;
use crate::cli::common::player::PlayerArg;
use crate::cli::play::players::Opponent;
use crate::output::{self, Table, print_line, progress_bar};

const FILE_BYTES_MAX: u64 = 64 << 20;

/// The `tactics` family.
#[derive(Debug, Subcommand)]
pub enum TacticsCommand {
    /// Play games, and print their positions with a win in one turn, a defence against one, or a win in two
    #[command(after_help = "Example:\n  riftmesh tactics make hex8_2p > hex8.txt")]
    Make(MakeArgs),
    /// Count the positions of a file that each player solves
    #[command(after_help = "Example:\n  riftmesh tactics score hex8.txt builtin@64 runs/net@64")]
    Score(ScoreArgs),
}

#[derive(Debug, Args)]
pub struct MakeArgs {
    /// Board and players, such as `hex8_2p`
    configuration: Configuration,
    /// Players, who take the seats in turn (see `riftmesh match --help`)
    #[arg(default_values = ["builtin", "wall-builder", "two-turn"])]
    players: Vec<PlayerArg>,
    /// Games to play. Each gives at most one position of a kind
    #[arg(long, default_value_t = 40)]
    games: u64,
    /// Random seed; the same seed gives the same positions
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

#[derive(Debug, Args)]
pub struct ScoreArgs {
    /// File from `riftmesh tactics make`, or `-` for standard input
    file: PathBuf,
    /// Players to score (see `riftmesh match --help`)
    #[arg(required = true)]
    players: Vec<PlayerArg>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

pub fn run(command: &TacticsCommand) -> anyhow::Result<Exit> {
    match command {
        TacticsCommand::Make(args) => make(args),
        TacticsCommand::Score(args) => score(args),
    }?;
    Ok(Exit::Ok)
}

fn start(player: &PlayerArg, configuration: Configuration) -> anyhow::Result<Opponent> {
    let (shape, device) = (NetShape::Tiny, DeviceChoice::Cpu);
    Opponent::new(player, configuration, shape, device, Seed(1))
}

fn make(args: &MakeArgs) -> anyhow::Result<()> {
    let (configuration, games, seed) = (args.configuration, args.games, Seed(args.seed));
    let players = args.players.iter().map(|it| start(it, configuration));
    let mut players = players.collect::<anyhow::Result<Vec<_>>>()?;
    let (bar, mut printed) = (progress_bar(games, "games")?, BTreeSet::new());
    for game in bar.wrap_iter(0..games).take_while(|_| output::is_open()) {
        let mut rng = StdRng::seed_from_u64(seed.derive("game", game).0);
        let mut position = opening(configuration, seed.derive("opening", game));
        let (mut turns, mut goals) = (Vec::new(), BTreeSet::new());
        while let Some(seat) = position.to_move() {
            let at = (seat.index() + game as usize) % players.len();
            let end = players[at].turn(&position, &mut rng)?;
            turns.push((std::mem::replace(&mut position, end.clone()), end));
        }
        // A turn on a large board takes a second to examine, so only those that decided the game are.
        let is_large = configuration.board().cells() > 64;
        let examined = if is_large { 4 } else { turns.len() };
        for (position, end) in &turns[turns.len().saturating_sub(examined)..] {
            if let Some(goal) = TurnGoal::of(position, end, &mut rng)
                && goals.insert(goal)
                && printed.insert(position.key())
            {
                bar.suspend(|| print_line(&format!("{} {position}", goal.name())));
            }
        }
    }
    Ok(())
}

fn parse_line(line: &str) -> anyhow::Result<(TurnGoal, Position)> {
    let (name, text) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
    let goal = TurnGoal::ALL.into_iter().find(|goal| goal.name() == name);
    let goal = goal.context("expected win, defend or win-in-two, and then a position")?;
    let position = Position::parse(text.trim(), RuleOptions::default())?;
    let is_defined = goal != TurnGoal::WinInTwo || position.configuration().players() == 2;
    ensure!(is_defined, "win-in-two is for two players");
    Ok((goal, position))
}

fn score(args: &ScoreArgs) -> anyhow::Result<()> {
    let file = &args.file;
    let place = |number: usize| format!("{}, line {number}", file.display());
    let mut tests: BTreeMap<Configuration, Vec<_>> = BTreeMap::new();
    let text = read_text(file, FILE_BYTES_MAX)?;
    for (line, number) in text.lines().map(str::trim).zip(1..) {
        if !line.is_empty() && !line.starts_with('#') {
            let (goal, position) = parse_line(line).with_context(|| place(number))?;
            let alike = tests.entry(position.configuration()).or_default();
            alike.push((number, goal, position));
        }
    }
    ensure!(!tests.is_empty(), "{} has no positions", file.display());
    let (mut rows, mut answers) = (Vec::new(), Vec::new());
    for (&configuration, tests) in &tests {
        for name in &args.players {
            let mut player = start(name, configuration)?;
            let mut row = vec![configuration.to_string(), name.to_string()];
            for goal in TurnGoal::ALL {
                let (mut solved, mut missed, mut undecided) = (0, Vec::new(), Vec::new());
                for (number, _, position) in tests.iter().filter(|test| test.1 == goal) {
                    let mut rng = StdRng::seed_from_u64(position.text_hash());
                    let end = player.turn(position, &mut rng);
                    match goal.is_met(position, &end.with_context(|| place(*number))?) {
                        Some(true) => solved += 1,
                        Some(false) => missed.push(number),
                        None => undecided.push(number),
                    }
                }
                row.push(match (solved + missed.len(), undecided.len()) {
                    (all, 0) => format!("{solved} of {all}"),
                    (all, open) => format!("{solved} of {all}, {open} undecided"),
                });
                answers.push(json!({
                    "configuration": row[0], "player": row[1], "goal": goal.name(),
                    "solved": solved, "missed_lines": missed, "undecided_lines": undecided,
                }));
            }
            rows.push(row);
        }
    }
    if args.json {
        return output::json(&answers);
    }
    let header = ["CONFIGURATION", "PLAYER", "WIN", "DEFEND", "WIN IN TWO"];
    let columns = header.into_iter().enumerate();
    let table = columns.fold(Table::of(&rows), |table, (at, title)| {
        table.whole(title, |row| &row[at])
    });
    table.print();
    Ok(())
}
