//! The report of `up`: chooses the matches that show what each configuration has learned, and prints their results.

use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use riftmesh_api::answers::{MatchRequest, ProgressAnswer};
use riftmesh_api::client::{ApiClient, AskError};
use riftmesh_base::Engine;
use riftmesh_rules::Configuration;
use riftmesh_selfplay::planner::keys::ListState;
use riftmesh_selfplay::planner::settings::LoopSettings;
use riftmesh_selfplay::planner::start::StartOptions;
use riftmesh_selfplay::runner::judge::seating;
use riftmesh_statemachine::job::Player;

use super::start::learning_list;
use super::view::{View, fetch_status, verdict_text};
use crate::match_jobs::{MatchJobs, MatchState};
use crate::output::{count, score_text};

/// The games per match in the final report. Several configurations divide them, so that the report stays short.
const FINAL_GAMES: u32 = 200;

/// The fewest games per match, which is also enough for a budget that is only meant for trying things.
const FINAL_GAMES_MIN: u32 = 20;

/// A game against the search of two turns takes about as long as this many against random play.
const RIVAL_COST: u32 = 10;

const EARLY_GAMES: u32 = 100;

const EARLY_AT: Duration = Duration::from_secs(300);

/// The search budget at which the champion must meet its goal against random play.
const STRONG_SIMULATIONS: u32 = 32;

const REPORT_TIMEOUT: Duration = Duration::from_secs(1_800);

/// Submitting again is safe, because the request's key deduplicates the match.
const SUBMIT_ATTEMPTS: usize = 5;

struct Pairing {
    label: String,
    goal: &'static str,
    simulations: u32,
    opponent: Player,
}

/// A match that the cluster has accepted.
struct Match {
    label: String,
    goal: &'static str,
    jobs: MatchJobs,
}

impl Match {
    /// Returns the line with the result or the failure, or `None` while jobs are unfinished or no node answers.
    fn outcome(&mut self, client: &ApiClient) -> Option<Result<String, String>> {
        let Self { label, goal, jobs } = self;
        match jobs.collect(client).ok()? {
            MatchState::Playing(..) => None,
            MatchState::Failed(job, _, note) => Some(Err(format!(
                "{label}: {job} ended without a result: {note}"
            ))),
            MatchState::Finished => {
                let score = score_text(&jobs.score, jobs.chance);
                Some(Ok(format!("{label}: {score}; {goal}")))
            }
        }
    }
}

/// A configuration on the cluster's list.
struct Subject {
    settings: LoopSettings,
    progress: ProgressAnswer,
    /// The start of its lines: its name if the cluster has several configurations.
    prefix: String,
}

impl Subject {
    /// Fetches the configurations with their current settings, which `riftmesh learn` may have changed.
    fn all(client: &ApiClient, start: &StartOptions) -> Result<Vec<Self>, AskError> {
        let list = learning_list(client, start)?;
        let all: Vec<ProgressAnswer> = client.get("/v1/progress")?.answer;
        let listed = all.into_iter().filter_map(|progress| {
            let entry = list.entry(&progress.configuration)?;
            (entry.state != ListState::Removed).then_some(Self {
                prefix: format!("{}: ", progress.configuration),
                settings: entry.settings,
                progress,
            })
        });
        let mut subjects = Vec::from_iter(listed);
        if let [only] = &mut subjects[..] {
            only.prefix.clear();
        }
        Ok(subjects)
    }

    fn players(&self) -> usize {
        // No games are played for an unknown configuration, so this default is never used.
        Configuration::try_from(&self.settings.configuration).map_or(2, Configuration::players)
    }

    fn bare_policy(&self, label: &str) -> Pairing {
        Pairing {
            label: label.to_owned(),
            goal: match self.players() {
                2 => "goal 70 %",
                _ => "goal above chance, lower bound",
            },
            simulations: 0,
            opponent: Player::Random,
        }
    }

    /// Returns the matches of the final report, each with its number of games.
    fn final_pairings(&self, games: u32) -> Vec<(Pairing, u32)> {
        let simulations = self.settings.match_simulations;
        let strong = STRONG_SIMULATIONS.min(simulations * 2);
        let random = Pairing {
            label: format!("champion at n = {strong} against random"),
            goal: match self.players() {
                2 => "goal 90 %",
                _ => "goal twice chance, lower bound",
            },
            simulations: strong,
            opponent: Player::Random,
        };
        let bare = self.bare_policy("champion's bare policy against random");
        let untrained = Pairing {
            label: format!("champion against the untrained network, both at n = {simulations}"),
            goal: "goal 65 % lower bound",
            simulations,
            opponent: Player::Untrained { simulations },
        };
        // These opponents share nothing with the learner.
        let rivals = Engine::RIVALS.map(|rival| Pairing {
            label: format!("champion at n = {simulations} against {}", rival.as_str()),
            goal: "goal above chance",
            simulations,
            opponent: rival.into(),
        });
        let mut all = Vec::from([random, bare, untrained].map(|it| (it, games)));
        all.extend(rivals.map(|it| (it, games / RIVAL_COST)));
        all
    }

    /// Returns the champion with this search budget, or the untrained network if there is no champion.
    fn champion(&self, simulations: u32) -> Player {
        match self.progress.champion.as_ref().map(|it| it.model) {
            Some(model) => Player::Model { model, simulations },
            None => Player::Untrained { simulations },
        }
    }

    fn summary(&self) -> Vec<String> {
        let (prefix, progress) = (&self.prefix, &self.progress);
        let (games, rows) = (progress.games, progress.rows);
        let mut lines = vec![format!(
            "report: {prefix}{games} self-play games, {rows} rows"
        )];
        lines.extend((progress.verdicts.iter()).map(|it| format!("  {}", verdict_text(it))));
        if progress.champion.is_none() {
            lines.push("  no champion yet, so no matches".to_owned());
        }
        lines
    }
}

pub struct Report<'a> {
    client: &'a ApiClient,
    start: StartOptions,
    /// Distinguishes the matches of this `up` from those of earlier ones in the same directory.
    run: u64,
    submitted: u32,
    /// True until the check after five minutes has been requested.
    awaits_early: bool,
    /// The match of that check, while it is played.
    early: Option<Match>,
}

impl<'a> Report<'a> {
    /// `start` counts until the cluster has recorded its start options.
    pub fn new(client: &'a ApiClient, start: StartOptions) -> Self {
        Self {
            client,
            start,
            run: riftmesh_base::time::wall_clock().0,
            submitted: 0,
            awaits_early: true,
            early: None,
        }
    }

    /// Requests the early check once it is due, and returns its line once it has finished. Its goal assumes the whole
    /// machine, so a cluster with several configurations has none.
    pub fn advance(&mut self, elapsed: Duration) -> Option<String> {
        if self.awaits_early && elapsed >= EARLY_AT {
            let subjects = Subject::all(self.client, &self.start).ok()?;
            self.awaits_early = false;
            let [only] = &subjects[..] else { return None };
            let games = EARLY_GAMES.min(only.settings.games_per_match * 3);
            let pairing = only.bare_policy("at 5 minutes, bare policy against random");
            let submitted = self.submit(only, pairing, games);
            return submitted.map(|playing| self.early = Some(playing)).err();
        }
        let (Ok(line) | Err(line)) = self.early.as_mut()?.outcome(self.client)?;
        self.early = None;
        Some(line)
    }

    /// Plays and prints the final matches of every champion, unless interrupted. Returns true if there was a champion
    /// and all matches were played.
    pub fn finish(&mut self, interrupts: &Receiver<()>, view: &mut View, begin: Instant) -> bool {
        let Some(mut subjects) = self.subjects(interrupts) else {
            view.event("report: unavailable, because no node answers");
            return false;
        };
        if subjects.is_empty() {
            view.event("report: the cluster learns no configuration yet");
        }
        let summaries = subjects.iter().flat_map(Subject::summary);
        summaries.for_each(|line| view.event(&line));
        subjects.retain(|subject| subject.progress.champion.is_some());
        if subjects.is_empty() {
            return false;
        }
        let (mut waiting, mut is_complete) = (Vec::new(), true);
        for subject in &subjects {
            let games = match subject.settings.match_simulations {
                ..8 => FINAL_GAMES_MIN,
                _ => FINAL_GAMES_MIN.max(FINAL_GAMES / subjects.len() as u32),
            };
            for (pairing, games) in subject.final_pairings(games) {
                // A cluster below level 10 refuses these opponents, and the line says so.
                let is_optional = pairing.opponent.needs_level_10();
                match self.submit(subject, pairing, games) {
                    Ok(playing) => waiting.push(playing),
                    Err(line) => {
                        is_complete &= is_optional;
                        view.event(&line);
                    }
                }
            }
        }
        let (matches, champions) = (waiting.len(), count(subjects.len(), "champion"));
        view.event(&format!("report: playing {matches} matches of {champions}"));
        self.collect(interrupts, view, begin, waiting) && is_complete
    }

    /// Returns `None` if no node answers for 15 s.
    fn subjects(&self, interrupts: &Receiver<()>) -> Option<Vec<Subject>> {
        for _ in 0..15 {
            if let Ok(subjects) = Subject::all(self.client, &self.start) {
                return Some(subjects);
            }
            if interrupts.recv_timeout(Duration::from_secs(1)).is_ok() {
                break;
            }
        }
        None
    }

    fn collect(
        &self,
        interrupts: &Receiver<()>,
        view: &mut View,
        begin: Instant,
        mut waiting: Vec<Match>,
    ) -> bool {
        let start = Instant::now();
        let mut is_complete = true;
        while !waiting.is_empty() && start.elapsed() < REPORT_TIMEOUT {
            waiting.retain_mut(|playing| {
                let Some(outcome) = playing.outcome(self.client) else {
                    return true;
                };
                is_complete &= outcome.is_ok();
                view.event(&outcome.unwrap_or_else(|failure| failure));
                false
            });
            view.show(begin.elapsed(), &fetch_status(self.client));
            if interrupts.recv_timeout(Duration::from_secs(2)) != Err(RecvTimeoutError::Timeout) {
                break;
            }
        }
        for playing in &waiting {
            playing.jobs.cancel(self.client);
        }
        is_complete && waiting.is_empty()
    }

    fn submit(&mut self, subject: &Subject, pairing: Pairing, games: u32) -> Result<Match, String> {
        let (candidate, goal) = (subject.champion(pairing.simulations), pairing.goal);
        let chance = seating(&candidate, &pairing.opponent).chance(subject.players());
        self.submitted += 1;
        let request = MatchRequest {
            configuration: subject.settings.configuration.clone(),
            candidate,
            opponent: pairing.opponent,
            games,
            key: format!("report/{}/{}", self.run, self.submitted),
        };
        let label = format!("{}{}", subject.prefix, pairing.label);
        let post = || self.client.post("/v1/matches", &request);
        let posted = (1..SUBMIT_ATTEMPTS).fold(post(), |last, _| last.or_else(|_| post()));
        let refusal = |error| format!("{label}: the cluster did not accept the match: {error}");
        let jobs = MatchJobs::new(chance, posted.map_err(refusal)?.answer);
        Ok(Match { label, goal, jobs })
    }
}
