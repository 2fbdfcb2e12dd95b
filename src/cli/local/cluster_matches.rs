//! Plays the matches of `match --cluster` and `tournament --cluster` as jobs on all workers.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use indicatif::ProgressBar;
use riftmesh_api::answers::ModelAnswer;
use riftmesh_api::client::{ApiClient, AskError};
use riftmesh_api::orders::Order;
use riftmesh_api::payload::Payload;
use riftmesh_base::{BlobHash, ConfigurationName, NetShape, Seed};
use riftmesh_learning::matches::stats::MatchScore;
use riftmesh_rules::Configuration;
use riftmesh_selfplay::runner::judge::{job_sizes, match_terms, seating};
use riftmesh_statemachine::Reply;
use riftmesh_statemachine::job::{JobKind, JobPhase, JobSpec, Player};
use riftmesh_statemachine::query::QueueView;
use riftmesh_statemachine::terms::JobRequest;

use crate::builtin;
use crate::cli::common::model_files::read_model;
use crate::cli::common::player::PlayerArg;
use crate::cli::common::query::percent_encode;
use crate::cli::common::remote::progress_bar;
use crate::match_jobs::{MatchJobs, MatchState};
use crate::output::eprint_line;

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

pub struct ClusterMatchSettings {
    pub configuration: ConfigurationName,
    pub games: u32,
    pub seed: Seed,
    pub shape: NetShape,
}

/// Matches in a cluster's queue. Dropping them cancels the jobs whose results were not collected.
pub struct ClusterMatches {
    client: ApiClient,
    settings: ClusterMatchSettings,
    matches: Vec<MatchJobs>,
    bar: ProgressBar,
}

impl ClusterMatches {
    /// Submits all matches at once, so that no worker turns to other jobs between two of them.
    pub fn submit(
        client: ApiClient,
        settings: ClusterMatchSettings,
        pairs: &[(&PlayerArg, &PlayerArg)],
    ) -> anyhow::Result<Self> {
        let slots = client.get::<QueueView>("/v1/queue")?.answer.slots;
        ensure!(
            slots > 0,
            "the cluster has no worker: start one, or leave out --cluster"
        );
        let jobs = (JOBS_PER_SLOT * slots)
            .div_ceil(pairs.len() as u64)
            .max(settings.games.div_ceil(JOB_GAMES_MAX).into());
        let mut all = Self {
            client,
            settings,
            matches: Vec::new(),
            bar: progress_bar(0, "games")?,
        };
        for (candidate, opponent) in all.resolve(pairs)? {
            all.submit_match(&candidate, &opponent, jobs)?;
        }
        Ok(all)
    }

    /// Looks each player up once, because the champion may change meanwhile.
    fn resolve(&self, pairs: &[(&PlayerArg, &PlayerArg)]) -> anyhow::Result<Vec<(Player, Player)>> {
        let mut known: Vec<(PlayerArg, Player)> = Vec::new();
        let mut find = |name: &PlayerArg| -> anyhow::Result<Player> {
            if let Some((_, player)) = known.iter().find(|(known, _)| known == name) {
                return Ok(player.clone());
            }
            let player = name.resolve_name(|model| self.registered(model))?;
            known.push((name.clone(), player.clone()));
            Ok(player)
        };
        let resolved = pairs.iter().map(|(first, second)| {
            let pair = (find(first)?, find(second)?);
            ensure!(
                pair.0 != pair.1,
                "{first} and {second} are the same player, and a cluster rates every match"
            );
            Ok(pair)
        });
        resolved.collect()
    }

    /// Finds a model in the registry by its name there, or by the hash of a local folder's weights.
    fn registered(&self, model: &Path) -> anyhow::Result<BlobHash> {
        let (configuration, text) = (&self.settings.configuration, model.display().to_string());
        let is_local = model.exists() || builtin::is_named(model);
        let name = match is_local {
            true => format!(
                "{}:{configuration}",
                read_model(model, configuration.try_into()?)?
                    .manifest
                    .weights
            ),
            false if text.contains(':') => text.clone(),
            false => format!("{text}:{configuration}"),
        };
        let found = match self
            .client
            .get::<ModelAnswer>(&format!("/v1/models/{}", percent_encode(&name)))
        {
            Err(AskError::Refused(_)) if is_local => {
                let command = match builtin::is_named(model) {
                    true => format!(
                        "transfer {text} {configuration} --out net && riftmesh model import net"
                    ),
                    false => format!("model import {text}"),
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

    fn submit_match(
        &mut self,
        candidate: &Player,
        opponent: &Player,
        jobs: u64,
    ) -> anyhow::Result<()> {
        let settings = &self.settings;
        let configuration = Configuration::try_from(&settings.configuration)?;
        let seating = seating(candidate, opponent);
        let sizes = job_sizes(configuration, seating, settings.games, jobs);
        let terms = match_terms(candidate, opponent);
        let jobs = sizes.iter().map(|&games| {
            let (candidate, opponent) = (candidate.clone(), opponent.clone());
            let payload = Payload::Evaluate {
                seed: settings.seed,
                shape: settings.shape,
                candidate,
                opponent,
                games,
            };
            let plain = JobSpec::plain(
                JobKind::Evaluate,
                settings.configuration.clone(),
                payload.to_json(),
            );
            JobRequest {
                spec: JobSpec {
                    priority: PRIORITY,
                    ..plain
                },
                terms: terms.clone(),
            }
        });
        let order = Order::SubmitJobs {
            jobs: jobs.collect(),
            give_way: false,
        };
        let id = self.client.new_id(&order);
        let Reply::Submitted { jobs } = retry(|| self.client.order(id, &order))?.answer.reply
        else {
            bail!("the cluster did not answer with the match's jobs");
        };
        let chance = seating.chance(configuration.players());
        self.matches.push(MatchJobs::new(chance, jobs));
        self.bar
            .inc_length(sizes.iter().copied().map(u64::from).sum());
        Ok(())
    }

    /// Waits for match `number`, or until `is_stopped`. Returns the win rate by chance and the score so far.
    pub fn wait(
        &mut self,
        number: usize,
        is_stopped: impl Fn() -> bool,
    ) -> anyhow::Result<(f64, MatchScore)> {
        let jobs = self
            .matches
            .get_mut(number)
            .context("the match was not submitted")?;
        let games_before = self.bar.position();
        let mut hint = Some(Instant::now() + HINT_AFTER);
        while !is_stopped() {
            let state = retry(|| jobs.collect(&self.client))?;
            let games = games_before + u64::from(jobs.score.games());
            self.bar.set_position(games);
            match state {
                MatchState::Finished => break,
                MatchState::Failed(job, record) => {
                    let phase = record.state.phase();
                    bail!("job {job} of the match is {phase}: {}", record.note)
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
