//! Finds the move for one position within a limit of simulations or time.
//!
//! Like [`Search`], an [`Analysis`] asks for evaluations instead of computing them, so that many can share a batch.

use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use riftmesh_rules::{Action, Position, notation};
use riftmesh_search::{
    Algorithm, Evaluation, FORBIDDEN, Game, GumbelSettings, Leaf, Search, SearchSettings,
    SeatValues, Sifted, Step, is_allowed, noise,
};

use super::restrictions::{MoveRestrictions, narrow};
use crate::decision::{Choice, Decision};
use crate::net::cpu::CpuPrecision;

/// With this many steps for each millisecond of a time limit, the final check seldom adds over a quarter to it.
const CHECK_STEPS_PER_MS: u64 = 500;
/// The scale of the noise of [`SearchEffort::varies`]. Self-play's scale of 1 would cost much strength.
const NOISE_SCALE: f64 = 0.2;

/// The limits and the handicap of an analysis. The default plays the network's most probable move.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct SearchEffort {
    pub simulations: u32,
    /// The time after which the best move so far is played.
    pub time: Option<Duration>,
    /// Grows the tree in doubling steps. Sequential halving must know its budget, which a time limit does not tell.
    pub deepens: bool,
    /// Adds Gumbel noise, so that the seed chooses among moves of similar value.
    pub varies: bool,
    /// The probability, from 0 to 1, of a deliberate mistake: a move that chance takes from the policy, unchecked.
    pub mistakes: f64,
    /// Takes no region that is most of the board while most of its rings are in hand. That would end a beginner's game
    /// before it has begun.
    pub is_gentle: bool,
}

#[derive(Debug, Clone)]
pub struct AnalysisSpec {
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

impl AnalysisSpec {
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
    spec: AnalysisSpec,
    /// The forced moves between the spec's position and `root`.
    forced: Vec<Action>,
    root: Decision,
    /// `None` if the forced moves end the game.
    search: Option<Search<Decision>>,
    is_root_evaluated: bool,
    /// The index of the choice that the handicap plays in place of the best.
    mistake: Option<usize>,
    rng: Xoshiro256PlusPlus,
}

impl Analysis {
    /// Starts an analysis. A forced move is not searched; its values are those of the next decision.
    pub fn new(mut spec: AnalysisSpec) -> Self {
        let mut forced = Vec::new();
        let root = Decision::after(spec.position.clone(), &mut |action| forced.push(action));
        if !forced.is_empty() {
            spec.effort = SearchEffort::default();
            spec.candidates.clear();
        }
        let mut analysis = Self {
            rng: Xoshiro256PlusPlus::seed_from_u64(spec.seed ^ spec.position.key()),
            spec,
            forced,
            root,
            search: None,
            is_root_evaluated: false,
            mistake: None,
        };
        if analysis.root.decider().is_some() {
            analysis.start_search();
        }
        analysis
    }

    /// Perhaps draws a choice from the root's policy, flattened by the share of mistakes. So a strong level errs with a
    /// plausible move, and one that always errs plays at random.
    fn draw_mistake(&mut self, logits: &[f64]) -> Option<usize> {
        let share = self.spec.effort.mistakes;
        if self.rng.random::<f64>() >= share {
            return None;
        }
        let noise = noise::gumbel(logits.len(), 1.0, &mut self.rng);
        let score = |index: &usize| (1.0 - share) * logits[*index] + noise[*index];
        let allowed = (0..logits.len()).filter(|index| is_allowed(logits[*index]));
        allowed.max_by(|a, b| score(a).total_cmp(&score(b)))
    }

    fn start_search(&mut self) {
        let (root, effort) = (self.root.clone(), self.spec.effort);
        let settings = SearchSettings {
            simulations: effort.simulations,
            algorithm: Algorithm::Gumbel(self.settings()),
        };
        let scale = if effort.varies { NOISE_SCALE } else { 0.0 };
        let noise = noise::gumbel(root.choices().len(), scale, &mut self.rng);
        self.search = Some(Search::with_noise(root, settings, noise));
    }

    /// Returns whether the spec permits each choice of `decision`, which is the root until that has been evaluated.
    fn allowed(&self, decision: &Decision) -> Vec<bool> {
        let (spec, is_root) = (&self.spec, !self.is_root_evaluated);
        let is_restricted = spec.restrictions != MoveRestrictions::default()
            && decision.decider() == spec.position.to_move();
        let mut allowed = match is_restricted {
            true => spec.restrictions.allowed(decision, is_root),
            false => vec![true; decision.choices().len()],
        };
        if is_root && spec.effort.is_gentle {
            narrow(&mut allowed, |index| !is_ambush(decision, index));
        }
        if is_root {
            narrow(&mut allowed, |index| {
                let mut candidates = spec.candidates.iter();
                candidates
                    .any(|action| decision.choice_toward(*action) == decision.choices()[index])
            });
        }
        allowed
    }

    /// The numbers in which a CPU should evaluate. A search gains more from the speed of 8 bits than it loses. Without
    /// one, the answer shows the network's outputs, which people compare with those of another runtime.
    pub fn precision(&self) -> CpuPrecision {
        if self.spec.effort.simulations > 0 {
            CpuPrecision::Int8
        } else {
            CpuPrecision::F32
        }
    }

    /// Makes the analysis end as soon as it has a move.
    pub fn stop(&mut self) {
        self.spec.effort.time = Some(Duration::ZERO);
    }

    /// Runs until evaluations are needed or a limit is reached. `elapsed` is the time since the move was asked for.
    pub fn step(&mut self, elapsed: Duration) -> Step {
        let Some(search) = &mut self.search else {
            return Step::Done;
        };
        if self.spec.effort.time.is_some_and(|time| elapsed >= time) {
            search.stop();
        }
        search.step()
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
                    *logit = FORBIDDEN;
                }
            }
        }
        if let (false, Some(root)) = (self.is_root_evaluated, evaluations.first()) {
            self.mistake = self.draw_mistake(&root.logits);
        }
        if let Some(search) = &mut self.search {
            search.resume(evaluations);
        }
        self.is_root_evaluated = true;
    }

    /// Returns the best result so far. Panics if called before both the first [`resume`](Self::resume) and
    /// [`Step::Done`].
    pub fn result(&self) -> AnalysisResult {
        let by_seat = |values: SeatValues| {
            let seats = values.seats(self.root.players()).iter();
            seats.map(|value| *value as f32).collect()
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
        let chosen = self.mistake.unwrap_or(outcome.chosen);
        let simulations = outcome.visits.iter().sum();
        AnalysisResult {
            line: self.line(&search.principal_variation(chosen), simulations),
            probabilities: self.probabilities(&outcome.policy),
            // The root's own mean includes the bad moves that the search tried.
            values: by_seat(outcome.move_values[outcome.chosen].unwrap_or(outcome.raw_values)),
            simulations,
        }
    }

    fn line(&self, choices: &[Choice], simulations: u32) -> Vec<Action> {
        let (mut line, mut decision) = (self.forced.clone(), self.root.clone());
        for (at, &choice) in choices.iter().enumerate() {
            decision.choose(choice, &mut |action| line.push(action));
            if line.is_empty() {
                let second = self.second_step(&decision, choices.get(at + 1), simulations);
                if choices.get(at + 1) != Some(&second) {
                    decision.choose(second, &mut |action| line.push(action));
                    break;
                }
            }
        }
        line
    }

    /// Returns the second step of a recovery slide, the stack that pays. The search has checked only that one of them
    /// will do, and may have `expected` another or none.
    fn second_step(&self, slide: &Decision, expected: Option<&Choice>, simulations: u32) -> Choice {
        let mut order: Vec<_> = (0..slide.choices().len()).collect();
        order.sort_by_key(|index| Some(&slide.choices()[*index]) != expected);
        let limits = self.settings().final_check(simulations);
        if self.spec.effort.simulations > 0
            && let Sifted::Safe(kept) | Sifted::Winning(kept) = slide.sift(&order, limits)
        {
            order = kept;
        }
        slide.choices()[order[0]]
    }

    fn settings(&self) -> GumbelSettings {
        let (usual, effort) = (GumbelSettings::default(), self.spec.effort);
        // The final check follows the search and cannot be interrupted.
        let in_time = |time: Duration| CHECK_STEPS_PER_MS.saturating_mul(time.as_millis() as u64);
        GumbelSettings {
            deepens: effort.deepens,
            check_steps: effort.time.map_or(u64::MAX, in_time).min(usual.check_steps),
            // The proof does not know which moves the player may make in its next turn.
            forces_wins: self.spec.restrictions == MoveRestrictions::default(),
            ..usual
        }
    }

    /// Converts a policy over choices to one over moves. The moves that complete a slide share its probability.
    fn probabilities(&self, policy: &[f64]) -> Vec<(Action, f32)> {
        if let Some(only) = self.forced.first() {
            return vec![(*only, 1.0)];
        }
        let legal = self.spec.position.legal_actions();
        let groups =
            legal.chunk_by(|a, b| self.root.choice_toward(*a) == self.root.choice_toward(*b));
        let shares = groups.zip(policy).flat_map(|(group, probability)| {
            let share = *probability as f32 / group.len() as f32;
            group.iter().map(move |action| (*action, share))
        });
        shares.collect()
    }
}

/// True if the choice takes most of the board, and the player still holds most of its rings.
fn is_ambush(decision: &Decision, choice: usize) -> bool {
    let (position, board) = (decision.position(), decision.position().geometry().board());
    let (Some(seat), Choice::Act(Action::Territory { wall, low })) =
        (decision.decider(), decision.choices()[choice])
    else {
        return false;
    };
    2 * usize::from(position.score(seat).hand) > board.rings_per_player()
        && 2 * position.region_cells(wall, low).len() > board.cells()
}
