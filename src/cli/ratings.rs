//! `ratings`: lists a configuration's players by strength.

use clap::Args;
use riftmesh_api::data::{RatingsAnswer, WinCount};
use riftmesh_base::ConfigurationName;

use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, ask_and_print};
use crate::cli::common::values::parse_configuration;
use crate::output::{print_line, table};

/// Options of `ratings`.
#[derive(Debug, Args)]
#[command(after_help = "\
`#7@16` is model 7 at 16 simulations per decision. Random play has 0 Elo, and
ERROR is one standard error. Ratings of different configurations do not compare.

Examples:
  riftmesh ratings hex8_2p
  riftmesh ratings square8_3p --json
Exit codes: 0 listed, 3 no node answered")]
pub struct RatingsArgs {
    /// Board and players, such as `hex8_2p`
    #[arg(value_parser = parse_configuration)]
    configuration: ConfigurationName,
    #[command(flatten)]
    ask: AskArgs,
}

/// Runs `ratings`.
pub fn run(args: &RatingsArgs) -> anyhow::Result<Exit> {
    let path = format!("/v1/ratings/{}", args.configuration);
    ask_and_print(&args.ask, &path, print, |_| Exit::Ok)
}

fn print(ratings: &RatingsAnswer) {
    if ratings.players.iter().all(|row| row.games == 0) {
        return print_line(&format!(
            "no match of {} has been played yet",
            ratings.configuration
        ));
    }
    table(
        &[
            "PLAYER",
            "ELO",
            "ERROR",
            "GAMES",
            "BEATS RANDOM",
            "BEATS HEURISTIC",
        ],
        ratings.players.iter().map(|row| {
            vec![
                format!(
                    "{}{}",
                    row.name,
                    if row.champion { " champion" } else { "" }
                ),
                format!("{:.0}", row.elo),
                format!("{:.0}", row.elo_error),
                row.games.to_string(),
                win_rate(row.against_random),
                win_rate(row.against_heuristic),
            ]
        }),
    );
}

/// Formats results as `95 % of 40`.
pub fn win_rate(results: WinCount) -> String {
    results.percent().map_or_else(
        || "-".to_owned(),
        |percent| format!("{percent:.0} % of {}", results.games),
    )
}
