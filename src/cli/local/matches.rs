//! `match`: compares two players.

use clap::Args;
use riftmesh_base::ConfigurationName;

use super::match_context::{GamesArgs, MatchContext};
use crate::cli::Exit;
use crate::cli::common::player::PlayerArg;
use crate::cli::common::values::parse_configuration;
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
    print_answer(args.games.local.json, &played, || {
        print_text(&played.line())
    })?;
    exit
}
