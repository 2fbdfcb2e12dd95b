//! Plays the matches of `match --cluster` and `tournament --cluster` as jobs on all workers.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use indicatif::ProgressBar;
use riftmesh_api::answers::ModelAnswer;
use riftmesh_api::client::{ApiClient, AskError};
use riftmesh_api::orders::Order;
use riftmesh_api::payload::Payload;
use riftmesh_base::{BlobHash, ConfigurationName, Seed};
use riftmesh_learning::matches::stats::MatchScore;
use riftmesh_rules::Configuration;
use riftmesh_selfplay::runner::judge::{job_sizes, match_terms, seating};
use riftmesh_statemachine::Reply;
use riftmesh_statemachine::job::{JobKind, JobPhase, JobSpec, Player};
use riftmesh_statemachine::query::QueueView;
use riftmesh_statemachine::terms::JobRequest;

use super::matches::GamesArgs;
use crate::builtin;
use crate::cli::common::model_files::read_model;
use crate::cli::common::player::PlayerArg;
use crate::cli::model::model_path;
use crate::match_jobs::{MatchJobs, MatchState};
use crate::output::{eprint_line, progress_bar};

/// Someone is waiting, so these jobs go before the learning loop's.
const PRIORITY: u8 = 200;
/// With several jobs per slot, faster machines play more of the games.
const JOBS_PER_SLOT: u64 = 3;
/// Long matches get more jobs, because progress is counted, and kept after Ctrl-C, by finished jobs.
const JOB_GAMES_MAX: u32 = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// A wait this long may mean that no worker takes matches.
const HINT_AFTER: Duration = Duration::from_secs(30);
/// The time for which requests are retried, which covers an election.
const OUTAGE_MAX: Duration = Duration::from_secs(30);

/// Matches in a cluster's queue. Dropping them cancels the jobs whose results were not collected.
pub struct ClusterMatches {
    client: ApiClient,
    matches: Vec<MatchJobs>,
    bar: ProgressBar,
}

impl ClusterMatches {
    /// Submits all matches at once, so that no worker turns to other jobs between two of them.
    pub fn submit(
        client: ApiClient,
        args: &GamesArgs,
        configuration: &ConfigurationName,
        pairs: &[(&PlayerArg, &PlayerArg)],
    ) -> anyhow::Result<Self> {
        let slots = client.get::<QueueView>("/v1/queue")?.answer.slots;
        ensure!(
            slots > 0,
            "the cluster has no worker: start one, or leave out --cluster"
        );
        let jobs = (JOBS_PER_SLOT * slots)
            .div_ceil(pairs.len() as u64)
            .max(args.games.div_ceil(JOB_GAMES_MAX).into());
        // Each player is looked up once, because the champion may change meanwhile.
        let mut known: Vec<(PlayerArg, Player)> = Vec::new();
        let mut find = |name: &PlayerArg| -> anyhow::Result<Player> {
            if let Some((_, player)) = known.iter().find(|(known, _)| known == name) {
                return Ok(player.clone());
            }
            let player = name.resolve_name(|model| registered(&client, configuration, model))?;
            known.push((name.clone(), player.clone()));
            Ok(player)
        };
        let mut players = Vec::new();
        for (first, second) in pairs {
            let pair = (find(first)?, find(second)?);
            ensure!(
                pair.0 != pair.1,
                "{first} and {second} are the same player, and a cluster rates every match"
            );
            players.push(pair);
        }
        let mut all = Self {
            client,
            matches: Vec::new(),
            bar: progress_bar(0, "games")?,
        };
        let rules = Configuration::try_from(configuration)?;
        for (candidate, opponent) in &players {
            let seating = seating(candidate, opponent);
            let sizes = job_sizes(rules, seating, args.games, jobs);
            let request = |&games: &u32| {
                let payload = Payload::Evaluate {
                    seed: Seed(args.local.seed),
                    shape: args.shape,
                    candidate: candidate.clone(),
                    opponent: opponent.clone(),
                    games,
                };
                let mut spec =
                    JobSpec::plain(JobKind::Evaluate, configuration.clone(), payload.to_json());
                spec.priority = PRIORITY;
                let terms = match_terms(candidate, opponent);
                JobRequest { spec, terms }
            };
            let order = Order::SubmitJobs {
                jobs: sizes.iter().map(request).collect(),
                give_way: false,
            };
            let id = all.client.new_id(&order);
            let reply = retry(|| all.client.order(id, &order))?.answer.reply;
            let Reply::Submitted { jobs } = reply else {
                bail!("the cluster did not answer with the match's jobs");
            };
            let chance = seating.chance(rules.players());
            all.matches.push(MatchJobs::new(chance, jobs));
            all.bar.inc_length(sizes.into_iter().map(u64::from).sum());
        }
        Ok(all)
    }

    /// Waits for match `number`, or until `is_stopped`. Returns the win rate by chance and the score so far.
    pub fn wait(
        &mut self,
        number: usize,
        is_stopped: impl Fn() -> bool,
    ) -> anyhow::Result<(f64, MatchScore)> {
        let jobs = &mut self.matches[number];
        let games_before = self.bar.position();
        let mut hint = Some(Instant::now() + HINT_AFTER);
        while !is_stopped() {
            let state = retry(|| jobs.collect(&self.client))?;
            let games = games_before + u64::from(jobs.score.games());
            self.bar.set_position(games);
            match state {
                MatchState::Finished => break,
                MatchState::Failed(job, phase, note) => {
                    bail!("job {job} of the match is {phase}: {note}")
                }
                MatchState::Playing(job, JobPhase::Ready)
                    if hint.is_some_and(|at| at <= Instant::now()) =>
                {
                    hint = None;
                    let line = format!("{job} is waiting for a worker: see `riftmesh status`");
                    self.bar.suspend(|| eprint_line(&line));
                }
                MatchState::Playing(..) => std::thread::park_timeout(POLL_INTERVAL),
            }
        }
        Ok((jobs.chance, jobs.score.clone()))
    }
}

impl Drop for ClusterMatches {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
        if !self.matches.iter().rev().all(|it| it.cancel(&self.client)) {
            eprint_line("some of the jobs could not be cancelled: see `riftmesh job list`");
        }
    }
}

/// Finds a model in the registry by its name there, or by the hash of a local folder's weights.
fn registered(
    client: &ApiClient,
    configuration: &ConfigurationName,
    model: &Path,
) -> anyhow::Result<BlobHash> {
    let text = model.display().to_string();
    let is_local = model.exists() || builtin::is_named(model);
    let name = if is_local {
        let network = read_model(model, configuration.try_into()?)?;
        format!("{}:{configuration}", network.manifest.weights)
    } else if text.contains(':') {
        text.clone()
    } else {
        format!("{text}:{configuration}")
    };
    let found = match client.get::<ModelAnswer>(&model_path(&name)) {
        Err(AskError::Refused(_)) if is_local => {
            let command = if builtin::is_named(model) {
                format!("transfer {text} {configuration} --out net && riftmesh model import net")
            } else {
                format!("model import {text}")
            };
            bail!(
                "the cluster has no such model of {configuration}: run `riftmesh {command}` first"
            )
        }
        found => found?.answer,
    };
    ensure!(
        found.configuration == *configuration,
        "{text} does not play {configuration}"
    );
    Ok(found.entry.record.hash)
}

/// Repeats an idempotent request while the cluster is unavailable.
fn retry<T>(mut request: impl FnMut() -> Result<T, AskError>) -> Result<T, AskError> {
    let begin = Instant::now();
    loop {
        match request() {
            Err(AskError::Unavailable(_) | AskError::Unknown(_))
                if begin.elapsed() < OUTAGE_MAX =>
            {
                std::thread::park_timeout(POLL_INTERVAL);
            }
            outcome => return outcome,
        }
    }
}
