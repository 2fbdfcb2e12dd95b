//! Plays the matches of `match` and `tournament`, and computes confidence intervals.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::Args;
use riftmesh_api::payload::Payload;
use riftmesh_base::{ConfigurationName, JobId};
use riftmesh_learning::ratings::{Pairing, rate};
use riftmesh_learning::stats::MatchScore;
use riftmesh_learning::{Backend, NetShape};
use riftmesh_node::job::judge::seating;
use riftmesh_node::job::wire::Made;
use riftmesh_rules::Configuration;
use riftmesh_statemachine::job::Player;
use serde::Serialize;

use super::LocalArgs;
use super::runner::LocalRunner;
use crate::cli::Exit;
use crate::cli::common::journal::{Entry, Journal};
use crate::cli::common::player::PlayerArg;
use crate::cli::common::values::parse_configuration;
use crate::output::{json, print_line, table};

/// Settings that a match and a tournament share.
#[derive(Debug, Args)]
pub struct GamesArgs {
    /// Games per pairing, rounded up so that every opening is played from all seats
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    games: u32,
    /// Shape of the untrained network
    #[arg(long, default_value_t = NetShape::Tiny)]
    shape: NetShape,
    /// Folder in which to record the results for `riftmesh report`
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    #[command(flatten)]
    local: LocalArgs,
}

/// Options of `match`.
#[derive(Debug, Args)]
#[command(after_help = "\
A player is `random`, `heuristic`, `untrained` or a model's folder or manifest. Append `@64` to set
its simulations per decision: a number, throughput, standard, quality or ultimate; 0 means no search.
`untrained` uses a new network every ten games. The search is Gumbel AlphaZero unless an engine
follows the number: mcts, nnue-guided, nn-descent, mixed, or a weighted list.

Examples:
  riftmesh match hex8_2p runs/net-2 heuristic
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

/// Options of `tournament`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  riftmesh tournament hex8_2p random heuristic runs/net-1 runs/net-2 --games 60 --out runs/cup")]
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

/// The result of a match.
#[derive(Debug, Serialize)]
struct MatchResult {
    configuration: ConfigurationName,
    /// The device used for networks.
    device: Backend,
    player: String,
    opponent: String,
    wins: u32,
    losses: u32,
    rate: f64,
    /// The expected win rate if both players were equally strong.
    chance: f64,
    /// The 95 % Wilson interval of the win rate.
    interval: (f64, f64),
    elo: f64,
    /// Half the width of the 95 % interval of `elo`.
    elo_error: f64,
    seconds: f64,
    stopped: bool,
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

/// Runs `match`.
pub fn run_match(args: &MatchArgs) -> anyhow::Result<Exit> {
    let mut context = MatchContext::new(&args.games, &args.configuration)?;
    let played = context.play(&args.candidate, &args.opponent, 0)?;
    if args.games.local.json {
        json(&played)?;
    } else {
        print_line(&played.line());
    }
    Ok(Exit::of(!played.stopped))
}

/// Runs `tournament`: plays a round robin, then fits ratings to all games.
pub fn run_tournament(args: &TournamentArgs) -> anyhow::Result<Exit> {
    let mut names: Vec<String> = args.players.iter().map(ToString::to_string).collect();
    names.sort();
    names.dedup();
    anyhow::ensure!(
        names.len() == args.players.len(),
        "a player is named twice: list each player once"
    );
    let mut context = MatchContext::new(&args.games, &args.configuration)?;
    let mut matches = Vec::new();
    'all: for (index, player) in args.players.iter().enumerate() {
        for opponent in &args.players[..index] {
            matches.push(context.play(player, opponent, matches.len() as u64)?);
            if context.runner.stopped() {
                break 'all;
            }
        }
    }
    let random = args.players.iter().find(|player| player.is_random());
    let anchor = random.unwrap_or(&args.players[0]).to_string();
    let tournament = Tournament {
        configuration: args.configuration.clone(),
        ratings: ratings(&anchor, &matches),
        anchor,
        stopped: context.runner.stopped(),
        matches,
    };
    tournament.print(args.games.local.json)?;
    Ok(Exit::of(!tournament.stopped))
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
    let place = |(player, rating): (String, riftmesh_learning::ratings::FittedRating)| Ranking {
        player,
        elo: rating.elo,
        standard_error: rating.standard_error,
        games: rating.games,
    };
    let mut places: Vec<Ranking> = fitted.into_iter().map(place).collect();
    places.sort_by(|a, b| b.elo.total_cmp(&a.elo));
    places
}

/// The state shared by all matches of one command.
struct MatchContext<'a> {
    runner: LocalRunner<'a>,
    args: &'a GamesArgs,
    journal: Option<Journal>,
    scratch: tempfile::TempDir,
}

impl<'a> MatchContext<'a> {
    fn new(args: &'a GamesArgs, configuration: &ConfigurationName) -> anyhow::Result<Self> {
        let journal = args.out.as_deref().map(Journal::open).transpose()?;
        Ok(Self {
            runner: LocalRunner::new(&args.local, configuration)?,
            args,
            journal,
            scratch: tempfile::tempdir()?,
        })
    }

    /// Plays match `number` and records it in the journal.
    fn play(
        &mut self,
        player: &PlayerArg,
        opponent: &PlayerArg,
        number: u64,
    ) -> anyhow::Result<MatchResult> {
        let candidate = player.resolve(|path| self.runner.add_model(path))?;
        let against = opponent.resolve(|path| self.runner.add_model(path))?;
        let begin = Instant::now();
        let players = Configuration::try_from(self.runner.configuration())?.players();
        let chance = seating(&candidate, &against).chance(players);
        let (job, score) = self.score(candidate, against, number)?;
        let (elo, elo_error) = score.elo();
        let played = MatchResult {
            configuration: self.runner.configuration().clone(),
            device: self.runner.device(),
            player: player.to_string(),
            opponent: opponent.to_string(),
            wins: score.wins,
            losses: score.losses,
            rate: score.rate(),
            chance,
            interval: score.wilson(),
            elo,
            elo_error,
            seconds: begin.elapsed().as_secs_f64(),
            stopped: self.runner.stopped(),
        };
        if let Some(journal) = &mut self.journal {
            journal.add(&Entry::Match {
                configuration: played.configuration.to_string(),
                job: Some(job),
                player: played.player.clone(),
                opponent: played.opponent.clone(),
                wins: played.wins,
                losses: played.losses,
            })?;
        }
        Ok(played)
    }

    fn score(
        &self,
        candidate: Player,
        opponent: Player,
        number: u64,
    ) -> anyhow::Result<(JobId, MatchScore)> {
        let payload = Payload::Evaluate {
            seed: self.runner.seed(),
            shape: self.args.shape,
            candidate,
            opponent,
            games: self.args.games,
        };
        let job = self.runner.job(&payload, number, None);
        let out: &Path = self.scratch.path();
        let jobs = [(job, payload, out.to_owned())];
        let made = self
            .runner
            .run_all("games", self.args.games.into(), &jobs, None)?;
        match made[..] {
            [Made::Match { wins, losses }] => Ok((job, MatchScore { wins, losses })),
            _ => anyhow::bail!("the match job returned no match result"),
        }
    }
}

impl MatchResult {
    fn line(&self) -> String {
        format!(
            "{}{} against {} on {}: {} won, {} lost, {:.1} % ({:.1} to {:.1}, chance {:.0}), {:+.0} \u{b1} {:.0} Elo, {:.1} s on {}",
            if self.stopped { "stopped: " } else { "" },
            self.player,
            self.opponent,
            self.configuration,
            self.wins,
            self.losses,
            100.0 * self.rate,
            100.0 * self.interval.0,
            100.0 * self.interval.1,
            100.0 * self.chance,
            self.elo,
            self.elo_error,
            self.seconds,
            self.device
        )
    }
}

impl Tournament {
    fn print(&self, as_json: bool) -> anyhow::Result<()> {
        if as_json {
            return json(self);
        }
        table(
            &["PLAYER", "ELO", "ERROR", "GAMES"],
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
            print_line(&played.line());
        }
        Ok(())
    }
}
