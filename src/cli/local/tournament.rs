//! `tournament`: plays a round robin and rates the players.

use std::collections::BTreeMap;

use clap::Args;
use riftmesh_base::ConfigurationName;
use riftmesh_learning::matches::ratings::{Pairing, rate};
use riftmesh_learning::matches::stats::MatchScore;
use serde::Serialize;

use super::match_context::{GamesArgs, MatchContext, MatchResult};
use crate::cli::Exit;
use crate::cli::common::player::PlayerArg;
use crate::cli::common::remote::with_request_exit;
use crate::cli::common::values::parse_configuration;
use crate::output::Column::{Cut, Whole};
use crate::output::{json, print_text, table};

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

/// A player's place in a tournament.
#[derive(Debug, Serialize)]
struct Ranking {
    player: String,
    elo: f64,
    standard_error: f64,
    games: u32,
}

/// The result of a tournament.
#[derive(Debug, Serialize)]
struct Tournament {
    configuration: ConfigurationName,
    /// The player whose rating is 0.
    anchor: String,
    ratings: Vec<Ranking>,
    matches: Vec<MatchResult>,
    stopped: bool,
}

impl Tournament {
    fn print(&self, as_json: bool) -> anyhow::Result<()> {
        if as_json {
            return json(self);
        }
        table(
            &[Cut("PLAYER"), Whole("ELO"), Whole("ERROR"), Whole("GAMES")],
            self.ratings.iter().map(|place| {
                vec![
                    place.player.clone(),
                    format!("{:.0}", place.elo),
                    format!("{:.0}", place.standard_error),
                    place.games.to_string(),
                ]
            }),
        );
        for played in &self.matches {
            print_text(&played.line());
        }
        Ok(())
    }
}

/// Runs `tournament`: plays a round robin, then fits ratings to all games.
pub fn run(args: &TournamentArgs) -> anyhow::Result<Exit> {
    with_request_exit(play(args))
}

fn play(args: &TournamentArgs) -> anyhow::Result<Exit> {
    let mut names: Vec<String> = args.players.iter().map(ToString::to_string).collect();
    names.sort();
    names.dedup();
    anyhow::ensure!(
        names.len() == args.players.len(),
        "a player is named twice: list each player once"
    );
    let players = args.players.iter().enumerate();
    let pairs: Vec<_> = players
        .flat_map(|(index, player)| {
            args.players[..index]
                .iter()
                .map(move |opponent| (player, opponent))
        })
        .collect();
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
    let random = args.players.iter().find(|player| player.is_random());
    let anchor = random.unwrap_or(&args.players[0]).to_string();
    let tournament = Tournament {
        configuration: args.configuration.clone(),
        ratings: ratings(&anchor, &matches),
        anchor,
        stopped: context.is_stopped() || failure.is_some(),
        matches,
    };
    let exit = context.finish();
    tournament.print(args.games.local.json)?;
    failure.map_or(exit, Err)
}

fn ratings(anchor: &str, matches: &[MatchResult]) -> Vec<Ranking> {
    let pairings: Vec<_> = matches
        .iter()
        .map(|played| Pairing {
            player: played.player.clone(),
            opponent: played.opponent.clone(),
            score: MatchScore {
                wins: played.wins,
                losses: played.losses,
            },
        })
        .collect();
    let fitted = rate(&anchor.to_owned(), &pairings, &BTreeMap::new());
    let place =
        |(player, rating): (String, riftmesh_learning::matches::ratings::FittedRating)| Ranking {
            player,
            elo: rating.elo,
            standard_error: rating.standard_error,
            games: rating.games,
        };
    let mut places: Vec<Ranking> = fitted.into_iter().map(place).collect();
    places.sort_by(|a, b| b.elo.total_cmp(&a.elo));
    places
}
