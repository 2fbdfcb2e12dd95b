//! Finds the move for one position within a limit of simulations or time.
//!
//! Like [`Search`], an [`Analysis`] asks for evaluations instead of computing them, so that many can share a batch.

use std::time::Duration;

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use riftmesh_base::Engine;
use riftmesh_rules::{Action, Position, notation};
use riftmesh_search::{Evaluation, Game, Leaf, Search, SearchSettings, SeatValues, Step, noise};

use super::restrictions::{MoveRestrictions, narrow};
use crate::decision::{Choice, Decision};
use crate::players::heuristic_evaluator::log_odds;

const FIRST_BUDGET: u32 = 16;
/// The number of random moves of which a mistake is the worst. Merely random moves are too strong for ten levels.
const MISTAKE_DRAWS: usize = 8;
/// The scale of the noise of [`SearchEffort::varies`]. Self-play's scale of 1 would cost much strength.
const NOISE_SCALE: f64 = 0.2;
/// The logit of an excluded move. No difference in value outweighs it.
const EXCLUDED: f64 = -1e9;

/// The limits and the handicap of an analysis. The default plays the network's most probable move.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct SearchEffort {
    pub simulations: u32,
    /// The time after which the best move so far is played.
    pub time: Option<Duration>,
    /// Searches with doubling budgets. Sequential halving must know its budget, which a time limit does not tell.
    pub deepens: bool,
    /// Adds Gumbel noise, so that the seed chooses among moves of similar value.
    pub varies: bool,
    /// The probability, from 0 to 1, of a deliberate mistake: the worst of a few random moves, by the heuristic.
    pub mistakes: f64,
}

#[derive(Debug, Clone)]
pub struct AnalysisTask {
    /// The position, which must not be a finished game.
    pub position: Position,
    pub effort: SearchEffort,
    /// The seed of noise and mistakes. It is mixed with the position, so one seed can serve a whole game.
    pub seed: u64,
    /// The legal moves to choose from; empty for all.
    pub candidates: Vec<Action>,
    /// The restrictions on the player to move, now and later.
    pub restrictions: MoveRestrictions,
}

impl AnalysisTask {
    pub fn new(position: Position, effort: SearchEffort, seed: u64) -> Self {
        Self {
            position,
            effort,
            seed,
            candidates: Vec::new(),
            restrictions: MoveRestrictions::default(),
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct AnalysisResult {
    /// The expected moves, forced ones included. Never empty: the first is the move to play.
    pub line: Vec<Action>,
    /// All legal moves in the order of the rules, with probabilities that sum to 1.
    pub probabilities: Vec<(Action, f32)>,
    /// Each seat's probability of winning with best play.
    pub values: Vec<f32>,
    /// The simulations of the search that gave this result.
    pub simulations: u32,
}

impl AnalysisResult {
    /// Returns the notation of the line, which starts at `position`.
    pub fn line_text(&self, position: &Position) -> Vec<String> {
        let mut position = position.clone();
        let play = |action: &Action| {
            let text = notation::format(&position, *action);
            position.apply(*action);
            text
        };
        self.line.iter().map(play).collect()
    }
}

#[derive(Debug)]
pub struct Analysis {
    task: AnalysisTask,
    /// The forced moves between the task's position and `root`.
    forced: Vec<Action>,
    root: Decision,
    /// `None` if the forced moves end the game.
    search: Option<Search<Decision>>,
    budget: u32,
    is_root_evaluated: bool,
    /// The result of the last search that used its whole budget, while deepening.
    completed: Option<AnalysisResult>,
    /// The index of the choice that the handicap plays in place of the best.
    mistake: Option<usize>,
    rng: Xoshiro256PlusPlus,
}

impl Analysis {
    /// Starts an analysis. A forced move is not searched; its values are those of the next decision.
    pub fn new(mut task: AnalysisTask) -> Self {
        let mut forced = Vec::new();
        let root = Decision::after(task.position.clone(), &mut |action| forced.push(action));
        if !forced.is_empty() {
            task.effort = SearchEffort::default();
            task.candidates.clear();
        }
        let effort = task.effort;
        let mut analysis = Self {
            rng: Xoshiro256PlusPlus::seed_from_u64(task.seed ^ task.position.key()),
            task,
            forced,
            root,
            search: None,
            budget: 0,
            is_root_evaluated: false,
            completed: None,
            mistake: None,
        };
        if analysis.root.decider().is_some() {
            analysis.mistake = analysis.draw_mistake();
            analysis.start_search(if effort.deepens {
                FIRST_BUDGET
            } else {
                effort.simulations
            });
        }
        analysis
    }

    fn draw_mistake(&mut self) -> Option<usize> {
        if self.rng.random::<f64>() >= self.task.effort.mistakes {
            return None;
        }
        let choices = self.root.choices();
        let is_allowed = self.allowed(&self.root);
        let allowed: Vec<_> = (0..choices.len())
            .filter(|index| is_allowed[*index])
            .collect();
        let drawn = (0..MISTAKE_DRAWS).filter_map(|_| allowed.choose(&mut self.rng));
        let rated = drawn.map(|index| (*index, log_odds(&self.root, choices[*index])));
        rated
            .min_by(|a, b| a.1.total_cmp(&b.1))
            .map(|(index, _)| index)
    }

    fn start_search(&mut self, budget: u32) {
        self.budget = budget.min(self.task.effort.simulations);
        self.is_root_evaluated = false;
        let (root, settings) = (self.root.clone(), SearchSettings::gumbel(self.budget));
        let noise = match self.task.effort.varies {
            true => noise::gumbel(root.choices().len(), NOISE_SCALE, &mut self.rng),
            false => Vec::new(),
        };
        self.search = Some(Search::with_noise(root, settings, noise));
    }

    /// Returns whether the task permits each choice of `decision`, which is the root until that has been evaluated.
    fn allowed(&self, decision: &Decision) -> Vec<bool> {
        let (task, is_root) = (&self.task, !self.is_root_evaluated);
        let is_restricted = task.restrictions != MoveRestrictions::default()
            && decision.decider() == task.position.to_move();
        let mut allowed = match is_restricted {
            true => task.restrictions.allowed(decision, is_root),
            false => vec![true; decision.choices().len()],
        };
        if is_root {
            narrow(&mut allowed, |index| {
                let mut candidates = task.candidates.iter();
                candidates
                    .any(|action| decision.choice_toward(*action) == decision.choices()[index])
            });
        }
        allowed
    }

    /// Makes the analysis end as soon as it has a move.
    pub fn stop(&mut self) {
        self.task.effort.time = Some(Duration::ZERO);
    }

    /// Runs until evaluations are needed or a limit is reached. `elapsed` is the time since the move was asked for.
    pub fn step(&mut self, elapsed: Duration) -> Step {
        if self.is_root_evaluated && self.task.effort.time.is_some_and(|time| elapsed >= time) {
            return Step::Done;
        }
        let Some(search) = &mut self.search else {
            return Step::Done;
        };
        if search.step() == Step::Evaluate {
            return Step::Evaluate;
        }
        self.completed = None;
        if self.budget == self.task.effort.simulations {
            return Step::Done;
        }
        self.completed = Some(self.result());
        self.start_search(self.budget.saturating_mul(2));
        Step::Evaluate
    }

    pub fn leaves(&self) -> impl Iterator<Item = Leaf<'_, Decision>> {
        self.search.iter().flat_map(Search::leaves)
    }

    /// Supplies the evaluations of [`leaves`](Self::leaves), in order. Panics as [`Search::resume`] does.
    pub fn resume(&mut self, mut evaluations: Vec<Evaluation>) {
        // Logits are masked here, because an evaluator's cache expects the same moves whenever it meets a position.
        for (leaf, evaluation) in self.leaves().zip(&mut evaluations) {
            for (logit, is_allowed) in evaluation.logits.iter_mut().zip(self.allowed(leaf.game)) {
                if !is_allowed {
                    *logit = EXCLUDED;
                }
            }
        }
        if let Some(search) = &mut self.search {
            search.resume(evaluations);
        }
        self.is_root_evaluated = true;
    }

    /// Returns the best result so far. Panics if called before both the first [`resume`](Self::resume) and
    /// [`Step::Done`].
    pub fn result(&self) -> AnalysisResult {
        if let Some(completed) = &self.completed {
            return completed.clone();
        }
        let by_seat = |values: SeatValues| {
            values
                .seats(self.root.players())
                .iter()
                .map(|value| *value as f32)
                .collect()
        };
        let Some(search) = &self.search else {
            return AnalysisResult {
                line: self.forced.clone(),
                probabilities: self.probabilities(&[]),
                values: by_seat(self.root.terminal_values()),
                simulations: 0,
            };
        };
        let outcome = search.outcome();
        AnalysisResult {
            line: self.line(&search.principal_variation(self.mistake.unwrap_or(outcome.chosen))),
            probabilities: self.probabilities(&outcome.policy),
            // The root's own mean includes the bad moves that the search tried.
            values: by_seat(outcome.move_values[outcome.chosen].unwrap_or(outcome.raw_values)),
            simulations: outcome.visits.iter().sum(),
        }
    }

    fn line(&self, choices: &[Choice]) -> Vec<Action> {
        let (mut line, mut decision) = (self.forced.clone(), self.root.clone());
        for choice in choices {
            decision.choose(*choice, &mut |action| line.push(action));
        }
        if line.is_empty() {
            // A recovery slide that no simulation entered lacks its second step, the stack that pays.
            let choice = decision.fixed_choice(Engine::Heuristic, &mut self.rng.clone());
            decision.choose(choice, &mut |action| line.push(action));
        }
        line
    }

    /// Converts a policy over choices to one over moves. The moves that complete a slide share its probability.
    fn probabilities(&self, policy: &[f64]) -> Vec<(Action, f32)> {
        if let Some(only) = self.forced.first() {
            return vec![(*only, 1.0)];
        }
        let mut legal = Vec::new();
        self.task.position.legal(&mut legal);
        let groups =
            legal.chunk_by(|a, b| self.root.choice_toward(*a) == self.root.choice_toward(*b));
        groups
            .zip(policy)
            .flat_map(|(group, probability)| {
                let share = *probability as f32 / group.len() as f32;
                group.iter().map(move |action| (*action, share))
            })
            .collect()
    }
}
