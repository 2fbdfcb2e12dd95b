//! `match` and `tournament`: compare two players, or rate several in a round robin.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Instant;

use clap::Args;
use riftmesh_api::payload::Payload;
use riftmesh_base::{ConfigurationName, JobId};
use riftmesh_learning::NetShape;
use riftmesh_learning::matches::ratings::Pairing;
use riftmesh_learning::matches::stats::{ELO_PER_LOGIT, MatchScore};
use riftmesh_rules::Configuration;
use riftmesh_selfplay::runner::assignment::JobOutput;
use riftmesh_selfplay::runner::judge::seating;
use serde::Serialize;

use super::cluster_matches::ClusterMatches;
use super::runner::LocalRunner;
use super::{LocalArgs, engine_match};
use crate::cli::Exit;
use crate::cli::common::access::{AccessArgs, AddressParser, LOCAL_NODES};
use crate::cli::common::journal::{Entry, Journal};
use crate::cli::common::player::PlayerArg;
use crate::cli::common::values::parse_configuration;
use crate::cli::ratings::{RatedPlayer, print_rated, rate_players, reference_of};
use crate::output::{print_answer, print_text, score_text, shown_or};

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

/// Settings that a match and a tournament share.
#[derive(Debug, Args)]
pub struct GamesArgs {
    /// Games per pairing, rounded up so that every opening is played from all seats
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub games: u32,
    /// Shape of the untrained network
    #[arg(long, default_value_t = NetShape::Tiny)]
    pub shape: NetShape,
    /// Folder in which to record the results for `riftmesh report`
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Play on all workers of a cluster. Models are its own, such as `champion` or `7@64`; the games count for ratings
    #[arg(long, conflicts_with_all = ["local", "device"])]
    cluster: bool,
    /// HTTP addresses of the cluster's nodes, for --cluster
    #[arg(long, env = "RIFTMESH_ADDR", hide_env_values = true)]
    #[arg(value_parser = AddressParser, default_value = LOCAL_NODES)]
    addr: Vec<String>,
    #[command(flatten)]
    access: AccessArgs,
    #[command(flatten)]
    pub local: LocalArgs,
}

#[derive(Debug, Serialize)]
struct MatchResult {
    configuration: ConfigurationName,
    /// The device used for networks, or `cluster`.
    device: String,
    pub player: String,
    pub opponent: String,
    #[serde(flatten)]
    pub score: MatchScore,
    rate: f64,
    /// The expected win rate if both players were equally strong.
    chance: f64,
    /// The 95 % Wilson interval of the win rate.
    interval: (f64, f64),
    /// The lead over a player who wins as often as chance gives.
    elo: f64,
    /// Half the width of the 95 % interval of `elo`.
    elo_error: f64,
    seconds: f64,
    stopped: bool,
}

impl MatchResult {
    pub fn line(&self) -> String {
        let stopped = if self.stopped { "stopped: " } else { "" };
        let (player, opponent, name) = (&self.player, &self.opponent, &self.configuration);
        let score = score_text(&self.score, self.chance);
        let (elo, error, seconds, device) = (self.elo, self.elo_error, self.seconds, &self.device);
        format!(
            "{stopped}{player} against {opponent} on {name}: {score}, {elo:+.0} \u{b1} {error:.0} Elo, {seconds:.1} s on {device}"
        )
    }
}

struct MatchContext<'a> {
    runner: LocalRunner,
    args: &'a GamesArgs,
    cluster: Option<ClusterMatches>,
    journal: Option<Journal>,
    /// The fault of another program that ended the last match early.
    failure: Option<anyhow::Error>,
    scratch: tempfile::TempDir,
}

impl<'a> MatchContext<'a> {
    /// Prepares one match for each of `pairs`, numbered in this order.
    pub fn new(
        args: &'a GamesArgs,
        configuration: &ConfigurationName,
        pairs: &[(&PlayerArg, &PlayerArg)],
    ) -> anyhow::Result<Self> {
        let journal = args.out.as_deref().map(Journal::open).transpose()?;
        let runner = LocalRunner::new(&args.local, configuration)?;
        let submit =
            || ClusterMatches::submit(args.access.client(&args.addr), args, configuration, pairs);
        Ok(Self {
            runner,
            cluster: args.cluster.then(submit).transpose()?,
            args,
            journal,
            failure: None,
            scratch: tempfile::tempdir()?,
        })
    }

    /// True if Ctrl-C or a player's fault has ended the matches.
    pub fn is_stopped(&self) -> bool {
        self.runner.stopped() || self.failure.is_some()
    }

    /// Clears the progress bar, and returns the exit code for after the results are printed. Fails with the fault of a
    /// player that ended a match early.
    pub fn finish(self) -> anyhow::Result<Exit> {
        match self.failure {
            Some(error) => Err(error),
            None => Ok(Exit::of(!self.runner.stopped())),
        }
    }

    /// Plays match `number` and records it in the journal.
    pub fn play(
        &mut self,
        player: &PlayerArg,
        opponent: &PlayerArg,
        number: u64,
    ) -> anyhow::Result<MatchResult> {
        let begin = Instant::now();
        let (job, chance, score) = match &mut self.cluster {
            Some(cluster) => {
                let (chance, score) = cluster.wait(number as usize, || self.runner.stopped())?;
                (None, chance, score)
            }
            None => self.play_here(player, opponent, number)?,
        };
        let device = (!self.args.cluster).then_some(self.runner.device);
        let (elo, elo_error) = score.elo();
        let played = MatchResult {
            configuration: self.runner.configuration.clone(),
            device: shown_or(device, "cluster"),
            player: player.to_string(),
            opponent: opponent.to_string(),
            rate: score.rate(),
            chance,
            interval: score.wilson(),
            elo: elo - ELO_PER_LOGIT * (chance / (1.0 - chance)).ln(),
            elo_error,
            seconds: begin.elapsed().as_secs_f64(),
            stopped: self.is_stopped(),
            score,
        };
        if let Some(journal) = &mut self.journal {
            journal.add(&Entry::Match {
                configuration: played.configuration.to_string(),
                job,
                player: played.player.clone(),
                opponent: played.opponent.clone(),
                wins: played.score.wins,
                losses: played.score.losses,
                openings: played.score.openings.clone(),
            })?;
        }
        Ok(played)
    }

    /// Returns the match's job, the win rate of equal players and the score. Games of other programs are not a job.
    fn play_here(
        &mut self,
        player: &PlayerArg,
        opponent: &PlayerArg,
        number: u64,
    ) -> anyhow::Result<(Option<JobId>, f64, MatchScore)> {
        if player.is_external() || opponent.is_external() {
            let (players, seed) = ([player, opponent], self.runner.seed.derive("match", number));
            let (chance, score, failure) =
                engine_match::play(&self.runner, self.args, players, seed)?;
            self.failure = failure;
            return Ok((None, chance, score));
        }
        let candidate = player.resolve(|path| self.runner.add_model(path))?;
        let opponent = opponent.resolve(|path| self.runner.add_model(path))?;
        let configuration = Configuration::try_from(&self.runner.configuration)?;
        let chance = seating(&candidate, &opponent).chance(configuration.players());
        let (seed, shape, games) = (self.runner.seed, self.args.shape, self.args.games);
        let payload = Payload::Evaluate {
            seed,
            shape,
            candidate,
            opponent,
            games,
        };
        let job = self.runner.job(&payload, number, None);
        let jobs = [(job, payload, self.scratch.path().to_owned())];
        match &self.runner.run_all("games", games.into(), &jobs, None)?[..] {
            [JobOutput::Match(score)] => Ok((Some(job), chance, score.clone())),
            _ => anyhow::bail!("the match job returned no match result"),
        }
    }
}
