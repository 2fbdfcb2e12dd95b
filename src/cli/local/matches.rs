//! `match` and `tournament`: compare two players, or rate several in a round robin.

use std::collections::BTreeSet;

use clap::Args;
use riftmesh_base::ConfigurationName;
use riftmesh_learning::matches::ratings::Pairing;
use serde::Serialize;

use super::match_context::{GamesArgs, MatchContext, MatchResult};
use crate::cli::Exit;
use crate::cli::common::player::PlayerArg;
use crate::cli::common::values::parse_configuration;
use crate::cli::ratings::{RatedPlayer, print_rated, rate_players, reference_of};
use crate::output::{print_answer, print_text};

/// Options of `match`.
#[derive(Debug, Args)]
#[command(after_help = "\
`two-turn` searches two whole turns, `racer` eliminates a ring in every turn, and `wall-builder`
walls off corners. They need no network, like `random` and `heuristic`.
A network is `untrained`, `builtin` or a model's folder or manifest.
Append `@64` to set its simulations per decision: a number, throughput, standard, quality or
ultimate; 0 means no search.
`untrained` uses a new network every ten games. The search is Gumbel AlphaZero unless an engine
follows the number: mcts, nnue-guided, nn-descent, mixed, or a weighted list.
`engine:PROGRAM ARGUMENTS` is any program that speaks the protocol of `riftmesh engine`.

Examples:
  riftmesh match hex8_2p runs/net-2 two-turn
  riftmesh match hex8_2p champion@64 two-turn --games 1000 --cluster
  riftmesh match hex8_2p runs/net-2@64 runs/net-1@64 --games 200 --json
  riftmesh match hex8_2p runs/net-2@64,nn-descent runs/net-2@64,gumbel=9,random=1")]
pub struct MatchArgs {
    /// Board and players, such as `hex8_2p`
    #[arg(value_parser = parse_configuration)]
    configuration: ConfigurationName,
    /// Player whose wins are counted
    candidate: PlayerArg,
    /// Player to compare with
    opponent: PlayerArg,
    #[command(flatten)]
    games: GamesArgs,
}

pub fn run(args: &MatchArgs) -> anyhow::Result<Exit> {
    let pair = (&args.candidate, &args.opponent);
    let mut context = MatchContext::new(&args.games, &args.configuration, &[pair])?;
    let played = context.play(&args.candidate, &args.opponent, 0)?;
    let exit = context.finish();
    let as_json = args.games.local.json;
    print_answer(as_json, &played, || print_text(&played.line()))?;
    exit
}

/// Options of `tournament`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  riftmesh tournament hex8_2p random heuristic runs/net-1 runs/net-2 --games 60 --out runs/cup
  riftmesh tournament hex8_2p heuristic 3 7 champion --cluster")]
pub struct TournamentArgs {
    /// Board and players, such as `hex8_2p`
    #[arg(value_parser = parse_configuration)]
    configuration: ConfigurationName,
    /// Two or more players, written as for `match`
    #[arg(required = true, num_args = 2..=64)]
    players: Vec<PlayerArg>,
    #[command(flatten)]
    games: GamesArgs,
}

#[derive(Debug, Serialize)]
struct Tournament {
    configuration: ConfigurationName,
    /// The player whose rating is 0.
    anchor: String,
    ratings: Vec<RatedPlayer>,
    matches: Vec<MatchResult>,
    stopped: bool,
}

pub fn tournament(args: &TournamentArgs) -> anyhow::Result<Exit> {
    let names = BTreeSet::from_iter(args.players.iter().map(ToString::to_string));
    anyhow::ensure!(
        names.len() == args.players.len(),
        "a player is named twice: list each player once"
    );
    let mut pairs = Vec::new();
    for (index, player) in args.players.iter().enumerate() {
        pairs.extend(args.players[..index].iter().map(|other| (player, other)));
    }
    let mut context = MatchContext::new(&args.games, &args.configuration, &pairs)?;
    let mut matches = Vec::new();
    let mut failure = None;
    for (player, opponent) in pairs {
        match context.play(player, opponent, matches.len() as u64) {
            Ok(played) => matches.push(played),
            Err(error) if matches.is_empty() => return Err(error),
            Err(error) => failure = Some(error),
        }
        if context.is_stopped() || failure.is_some() {
            break;
        }
    }
    let pairings = matches.iter().map(|played| Pairing {
        player: played.player.clone(),
        opponent: played.opponent.clone(),
        score: played.score.clone(),
        is_promotion: false,
    });
    let ratings = rate_players(&pairings.collect::<Vec<_>>());
    let tournament = Tournament {
        configuration: args.configuration.clone(),
        anchor: reference_of(&ratings).to_owned(),
        ratings,
        stopped: context.is_stopped() || failure.is_some(),
        matches,
    };
    let exit = context.finish();
    print_answer(args.games.local.json, &tournament, || {
        print_rated(&tournament.ratings);
        for played in &tournament.matches {
            print_text(&played.line());
        }
    })?;
    failure.map_or(exit, Err)
}
