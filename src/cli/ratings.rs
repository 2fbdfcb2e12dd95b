//! `ratings`: lists each configuration's players by strength.

use clap::Args;
use riftmesh_api::answers::{Envelope, ProgressAnswer, ReadMode};
use riftmesh_api::client::AskError;
use riftmesh_api::data::{RatingRow, RatingsAnswer, WinCount};
use riftmesh_base::ConfigurationName;
use riftmesh_learning::matches::ratings::{Pairing, best_measured, rate};
use riftmesh_learning::matches::stats::Z_95;
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, ask_and_print, print_envelope};
use crate::cli::common::values::parse_configuration;
use crate::output::terminal::fitted_size;
use crate::output::{Colour, Table, or_dash, paint, print_line, print_text};

/// A rating from fewer games is mostly luck, so it is listed after the others.
const GAMES_MIN: u64 = 20;
/// A larger standard error means that no games connect a player to the others.
const ERROR_MAX: f64 = 3_000.0;

#[derive(Debug, Args)]
#[command(after_help = "\
`#7@16` is model 7 at 16 simulations per decision. Ratings are in Elo over the
first champion, and over the present one, with their 95 % intervals. Those of
different configurations do not compare. Players with few games come last.

Examples:
  riftmesh ratings
  riftmesh ratings hex8_2p
  riftmesh ratings square8_3p --json
Exit codes: 0 listed, 3 no node answered")]
pub struct RatingsArgs {
    /// Board and players, such as `hex8_2p`; omit it for all configurations
    #[arg(value_parser = parse_configuration)]
    configuration: Option<ConfigurationName>,
    #[command(flatten)]
    ask: AskArgs,
}

pub fn run(args: &RatingsArgs) -> anyhow::Result<Exit> {
    if let Some(name) = &args.configuration {
        let print = |ratings: &RatingsAnswer| {
            print(ratings);
            print_legend(std::slice::from_ref(ratings));
        };
        return ask_and_print(&args.ask, &path(name), print);
    }
    print_envelope(&args.ask, &fetch_all(&args.ask)?, |all| {
        if all.is_empty() {
            print_line("the cluster has no configuration yet");
        }
        for ratings in all {
            if is_played(ratings) {
                print_line(&paint(Colour::Bold, ratings.configuration.as_str()));
            }
            print(ratings);
        }
        print_legend(all);
    })
}

fn path(name: &ConfigurationName) -> String {
    format!("/v1/ratings/{name}")
}

/// Fetches the ratings of all configurations. If any answer was not confirmed, the result has the first such envelope.
fn fetch_all(ask: &AskArgs) -> Result<Envelope<Vec<RatingsAnswer>>, AskError> {
    let client = ask.client();
    let progress = client.get::<Vec<ProgressAnswer>>("/v1/progress")?;
    let (mut all, mut unconfirmed) = (Vec::new(), None);
    for one in &progress.answer {
        let ratings = client.get::<RatingsAnswer>(&path(&one.configuration))?;
        all.push(ratings.answer.clone());
        if ratings.mode != ReadMode::Linearizable {
            unconfirmed.get_or_insert(ratings);
        }
    }
    Ok(match unconfirmed {
        Some(ratings) if progress.mode == ReadMode::Linearizable => ratings.with(all),
        _ => progress.with(all),
    })
}

fn is_played(ratings: &RatingsAnswer) -> bool {
    ratings.players.iter().any(|row| row.games > 0)
}

fn print(ratings: &RatingsAnswer) {
    if !is_played(ratings) {
        return print_line(&format!(
            "no match of {} has been played yet",
            ratings.configuration
        ));
    }
    let title = format!("ELO OVER {}", ratings.reference);

    // The reference is 0 by definition.
    let is_guess = |row: &RatingRow| {
        row.elo_error > ERROR_MAX || (row.games < GAMES_MIN && row.elo_error > 0.0)
    };
    let mut players: Vec<_> = ratings.players.iter().collect();
    players.sort_by_key(|row| is_guess(row));
    let mark = |row: &RatingRow| if row.champion { " champion" } else { "" };
    Table::of(players)
        .whole("PLAYER", |it| format!("{}{}", it.name, mark(it)))
        .whole(&title, |it| with_margin((it.elo, it.elo_error)))
        .spare("OVER CHAMPION", 1, |it| {
            or_dash(it.over_champion.map(with_margin))
        })
        .whole("GAMES", |it| it.games)
        .spare("BEATS RANDOM", 3, |it| win_rate(it.against_random))
        .spare("BEATS TWO-TURN", 2, |it| win_rate(it.against_two_turn))
        .cut("NOTE", |it| if is_guess(it) { "few games" } else { "" })
        .print();
}

/// Formats a rating and its standard error as a 95 % interval, such as `120 ± 35`.
pub fn with_margin((elo, error): (f64, f64)) -> String {
    // Unlike a float, an integer never prints as `-0`.
    format!("{} \u{b1} {:.0}", elo.round() as i64, Z_95 * error)
}

#[derive(Debug, Serialize)]
pub struct RatedPlayer {
    /// The name used on the command line.
    pub player: String,
    /// Elo over the player that is measured best.
    pub elo: f64,
    pub standard_error: f64,
    pub games: u64,
}

/// Rates the players of local matches by their names, the best first.
pub fn rate_players(pairings: &[Pairing<String>]) -> Vec<RatedPlayer> {
    let reference = best_measured(pairings).into_iter();
    let fitted = reference.flat_map(|reference| rate(reference, pairings));
    let mut rated = Vec::from_iter(fitted.map(|(player, rating)| RatedPlayer {
        player,
        elo: rating.elo,
        standard_error: rating.standard_error,
        games: rating.games,
    }));
    rated.sort_by(|a, b| b.elo.total_cmp(&a.elo));
    rated
}

/// Returns the name of the player that is 0 by definition.
pub fn reference_of(rated: &[RatedPlayer]) -> &str {
    let reference = rated.iter().find(|one| one.standard_error == 0.0);
    reference.map_or("", |one| &one.player)
}

pub fn print_rated(rated: &[RatedPlayer]) {
    Table::of(rated)
        .cut("PLAYER", |it| &it.player)
        .whole("ELO", |it| with_margin((it.elo, it.standard_error)))
        .whole("GAMES", |it| it.games)
        .print();
    if !rated.is_empty() {
        let reference = reference_of(rated);
        print_text(&format!("Elo is over {reference}, with 95 % intervals"));
    }
}

/// Explains the names of models to a person at a terminal.
fn print_legend(all: &[RatingsAnswer]) {
    let mut players = all.iter().flat_map(|ratings| &ratings.players);
    if fitted_size().is_some() && players.any(|row| row.name.contains('@')) {
        let legend = "#7@16 is model 7 with 16 simulations per decision; \u{b1} is a 95 % interval";
        print_text(&paint(Colour::Dim, legend));
    }
}

/// Formats results as `95 % of 40`.
pub fn win_rate(results: WinCount) -> String {
    let text = |percent| format!("{percent:.0} % of {}", results.games);
    or_dash(results.percent().map(text))
}
