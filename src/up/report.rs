//! The report of `up`: runs evaluation matches as cluster jobs and prints the results with Wilson intervals.

use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use riftmesh_api::answers::{MatchRequest, ProgressAnswer, StatusAnswer};
use riftmesh_api::client::Asker;
use riftmesh_api::orders::Order;
use riftmesh_base::JobId;
use riftmesh_learning::stats::MatchScore;
use riftmesh_node::job::judge::seating;
use riftmesh_node::leader::settings::LoopSettings;
use riftmesh_rules::Configuration;
use riftmesh_statemachine::job::{JobRecord, JobState, MatchRecord, Output, Player};

use super::view::View;

/// The number of games per match in the final report.
const FINAL_GAMES: u32 = 200;

/// The number of games in the early check.
const EARLY_GAMES: u32 = 100;

/// The time of the early check.
const EARLY_AT: Duration = Duration::from_secs(300);

/// The search budget at which the champion must meet its goal against random play.
const STRONG_SIMULATIONS: u32 = 32;

/// The final report gives up after this long.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1_800);

/// The target results printed next to each match.
struct Goals {
    /// The champion with a search, against random play.
    strong: &'static str,
    /// The champion's policy without search, against random play.
    bare: &'static str,
}

impl Goals {
    fn of(players: usize) -> Self {
        match players {
            2 => Self {
                strong: "goal 180 of 200",
                bare: "goal 70 %",
            },
            _ => Self {
                strong: "goal twice chance, lower bound",
                bare: "goal above chance, lower bound",
            },
        }
    }
}

/// A match being played for the report.
struct Match {
    label: String,
    /// The goal printed next to the result.
    remark: String,
    jobs: Vec<JobId>,
}

/// Tracks the matches requested for the report.
pub struct Report {
    settings: LoopSettings,
    players: usize,
    /// Distinguishes the matches of this `up` from those of earlier ones in the same directory.
    run: u64,
    early: Option<Match>,
    early_done: bool,
}

impl Report {
    pub fn new(settings: LoopSettings) -> Self {
        let configuration = Configuration::try_from(&settings.configuration);
        Self {
            // No games are played for an unknown configuration, so this default is never used.
            players: configuration.map_or(2, Configuration::players),
            settings,
            run: riftmesh_base::time::wall_clock().0,
            early: None,
            early_done: false,
        }
    }

    /// Requests the early check once it is due, and returns its result line once it has finished.
    pub fn advance(
        &mut self,
        elapsed: Duration,
        progress: &ProgressAnswer,
        asker: &Asker,
    ) -> Vec<String> {
        if self.early_done || elapsed < EARLY_AT {
            return Vec::new();
        }
        match &self.early {
            None => {
                let games = EARLY_GAMES.min(self.settings.games_per_match * 3);
                let candidate = champion(progress, 0);
                self.early = self
                    .ask(
                        asker,
                        "at 5 minutes, bare policy against random",
                        Goals::of(self.players).bare,
                        candidate,
                        Player::Random,
                        games,
                    )
                    .ok();
                Vec::new()
            }
            Some(early) => match results(asker, early) {
                Ok(Some((wins, losses))) => {
                    self.early_done = true;
                    vec![line(early, wins, losses)]
                }
                Ok(None) => Vec::new(),
                Err(error) => {
                    self.early_done = true;
                    vec![format!("{}: {error}", early.label)]
                }
            },
        }
    }

    /// Plays and prints the final matches, unless interrupted. Returns true if all were played.
    pub fn finish(
        &self,
        asker: &Asker,
        interrupts: &Receiver<()>,
        view: &mut View,
        begin: Instant,
    ) -> bool {
        let (all, first) = (progress(asker, interrupts), &self.settings.configuration);
        let Some(progress) = all.iter().find(|progress| progress.configuration == *first) else {
            view.event("report: unavailable, because no node answers");
            return false;
        };
        let has_others = all.len() > 1;
        all.iter()
            .flat_map(|progress| summary(progress, has_others))
            .for_each(|line| view.event(&line));
        if has_others {
            view.event(&format!(
                "report: the matches are for {first}; `match --cluster` plays any other"
            ));
        }
        let games = if self.settings.match_simulations < 8 {
            20
        } else {
            FINAL_GAMES
        };
        let strong = STRONG_SIMULATIONS.min(self.settings.match_simulations * 2);
        let mut waiting = Vec::new();
        let goals = Goals::of(self.players);
        let wanted = [
            (
                format!("champion at n = {strong} against random"),
                goals.strong,
                champion(progress, strong),
                Player::Random,
            ),
            (
                "champion's bare policy against random".to_owned(),
                goals.bare,
                champion(progress, 0),
                Player::Random,
            ),
            (
                format!(
                    "champion against the untrained network, both at n = {}",
                    self.settings.match_simulations
                ),
                "goal 65 % lower bound",
                champion(progress, self.settings.match_simulations),
                Player::Untrained {
                    simulations: self.settings.match_simulations,
                },
            ),
        ];
        for (label, goal, candidate, opponent) in wanted {
            if candidate == opponent {
                view.event(&format!("{label}: not played, there is no champion yet"));
                continue;
            }
            match self.ask(asker, &label, goal, candidate, opponent, games) {
                Ok(asked) => waiting.push(asked),
                Err(error) => view.event(&format!("{label}: {error}")),
            }
        }
        let asked_all = waiting.len() == 3;
        view.event(&format!(
            "report: playing {games} games for each of {} matches",
            waiting.len()
        ));
        self.collect(asker, interrupts, view, begin, waiting) && asked_all
    }

    fn collect(
        &self,
        asker: &Asker,
        interrupts: &Receiver<()>,
        view: &mut View,
        begin: Instant,
        mut waiting: Vec<Match>,
    ) -> bool {
        let start = Instant::now();
        let mut complete = true;
        while !waiting.is_empty() && start.elapsed() < REPORT_TIMEOUT {
            waiting.retain(|one| match results(asker, one) {
                Ok(Some((wins, losses))) => {
                    view.event(&line(one, wins, losses));
                    false
                }
                Ok(None) => true,
                Err(error) => {
                    complete = false;
                    view.event(&format!("{}: {error}", one.label));
                    false
                }
            });
            let status = asker.get::<StatusAnswer>("/v1/status");
            view.show(
                begin.elapsed(),
                status
                    .as_ref()
                    .map(|envelope| &envelope.answer)
                    .map_err(ToString::to_string),
            );
            match interrupts.recv_timeout(Duration::from_secs(2)) {
                Err(RecvTimeoutError::Timeout) => {}
                Ok(()) | Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        for job in waiting.iter().flat_map(|one| &one.jobs) {
            // Ignore errors on exit: finished jobs refuse the order, and the cluster may be gone.
            let order = Order::CancelJob(*job);
            drop(asker.order(asker.new_id(&order), &order));
        }
        complete && waiting.is_empty()
    }

    fn ask(
        &self,
        asker: &Asker,
        label: &str,
        goal: &'static str,
        candidate: Player,
        opponent: Player,
        games: u32,
    ) -> anyhow::Result<Match> {
        // With two players chance is always 50 %, so it is not printed.
        let chance = seating(&candidate, &opponent).chance(self.players);
        let remark = match self.players {
            2 => goal.to_owned(),
            _ => format!("chance {:.1} %; {goal}", 100.0 * chance),
        };
        let request = MatchRequest {
            configuration: self.settings.configuration.clone(),
            candidate,
            opponent,
            games,
            key: format!("report/{}/{label}", self.run),
        };
        // Retrying is safe, because the key deduplicates the match.
        let mut last = None;
        for _ in 0..5 {
            match asker.post::<Vec<JobId>>("/v1/matches", &request) {
                Ok(envelope) => {
                    return Ok(Match {
                        label: label.to_owned(),
                        remark,
                        jobs: envelope.answer,
                    });
                }
                Err(error) => last = Some(error),
            }
        }
        anyhow::bail!(
            "the cluster did not accept the match: {}",
            last.map_or_else(String::new, |error| error.to_string())
        )
    }
}

/// Returns the champion with this search budget, or the untrained network if there is no champion.
fn champion(progress: &ProgressAnswer, simulations: u32) -> Player {
    match &progress.champion {
        Some(champion) => Player::Model {
            model: champion.model,
            simulations,
        },
        None => Player::Untrained { simulations },
    }
}

/// Returns the progress of all configurations, or nothing if no node answers.
fn progress(asker: &Asker, interrupts: &Receiver<()>) -> Vec<ProgressAnswer> {
    for _ in 0..15 {
        if let Ok(envelope) = asker.get("/v1/progress") {
            return envelope.answer;
        }
        if interrupts.recv_timeout(Duration::from_secs(1)).is_ok() {
            break;
        }
    }
    Vec::new()
}

/// Returns a match's wins and losses, or `None` until all its jobs are done.
fn results(asker: &Asker, wanted: &Match) -> anyhow::Result<Option<(u32, u32)>> {
    let (mut wins, mut losses) = (0, 0);
    for id in &wanted.jobs {
        // Try again later, because the cluster may be electing a leader.
        let Ok(envelope) = asker.get::<JobRecord>(&format!("/v1/jobs/{id}")) else {
            return Ok(None);
        };
        let job = envelope.answer;
        match job.state {
            JobState::Done => {
                for output in job.outputs {
                    if let Output::Match(MatchRecord {
                        wins: won,
                        losses: lost,
                        ..
                    }) = output
                    {
                        wins += won;
                        losses += lost;
                    }
                }
            }
            JobState::Dead | JobState::Cancelled => {
                anyhow::bail!("{id} ended without a result: {}", job.note)
            }
            JobState::Waiting
            | JobState::Delayed { .. }
            | JobState::Ready
            | JobState::Leased(_)
            | JobState::Cancelling(_) => return Ok(None),
        }
    }
    Ok(Some((wins, losses)))
}

fn summary(progress: &ProgressAnswer, is_named: bool) -> Vec<String> {
    let name = if is_named {
        format!("{}: ", progress.configuration)
    } else {
        String::new()
    };
    let mut lines = vec![format!(
        "report: {name}{} self-play games, {} rows",
        progress.games, progress.rows
    )];
    for verdict in &progress.verdicts {
        let word = if verdict.promoted {
            "promoted"
        } else {
            "rejected"
        };
        lines.push(format!(
            "  #{} {} {word}: {}",
            verdict.number,
            verdict.model.short(),
            verdict.reason
        ));
    }
    lines
}

fn line(played: &Match, wins: u32, losses: u32) -> String {
    let games = wins + losses;
    let (low, high) = MatchScore { wins, losses }.wilson();
    format!(
        "{}: {wins} of {games} ({:.1} %, 95 % interval {:.1} to {:.1} %; {})",
        played.label,
        100.0 * f64::from(wins) / f64::from(games.max(1)),
        100.0 * low,
        100.0 * high,
        played.remark
    )
}
