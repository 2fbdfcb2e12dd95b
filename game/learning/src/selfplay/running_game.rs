//! A running game of self-play.

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use riftmesh_rules::{Action, Position, RuleOptions};
use riftmesh_search::temperature::{relative_entropy, sample};
use riftmesh_search::{
    Algorithm, Evaluation, GumbelSettings, Search, SearchOutcome, SeatValues, Step,
    TemperatureContext,
};

use crate::decision::{Choice, Decision};
use crate::encode::codec::Codec;
use crate::games::record::{DecisionRecord, FLAG_ROW, FLAG_SAMPLED, GameRecord, PROBABILITY_MIN};
use crate::net::weights::SEATS;
use crate::players::engine::{Turn, without_noise};
use crate::players::evaluator::{BatchAnswers, CountingEvaluator};
use crate::players::material;
use crate::selfplay::{SelfPlayJob, SelfPlaySettings};
use crate::step::value_target::mixed;

/// Gives the games the `answers` to the last batch, plays on until each waits again or is over, and replaces `answers`
/// by those to the new batch. Returns the number of decisions made.
///
/// Between two calls, the games that wait must keep their order.
pub(crate) fn play_batch(
    running: &mut [RunningGame],
    job: &SelfPlayJob,
    answers: &mut BatchAnswers,
    evaluator: &mut dyn CountingEvaluator,
) -> u64 {
    let (mut decisions, mut room) = (0, Evaluation::default());
    let material = f64::from(job.settings.recipe.material_percent) / 100.0;
    for game in running {
        if let Some(search) = &mut game.search {
            resume(search, answers, material, &mut room);
        }
        decisions += game.advance(job);
        if let Some(search) = &game.search {
            search.leaves().for_each(|leaf| evaluator.queue(leaf));
        }
    }
    *answers = evaluator.flush();
    decisions
}

/// Gives `search` its `answers`, with this `share` of each value replaced by the count of material.
fn resume(
    search: &mut Search<Decision>,
    answers: &mut BatchAnswers,
    share: f64,
    room: &mut Evaluation,
) {
    let leaves = search.leaves().filter(|_| share > 0.0);
    let counted: Vec<_> = leaves
        .map(|leaf| material::values(leaf.game.position()))
        .collect();
    let mut counted = counted.into_iter();
    search.resume_with(room, |answer| {
        answers(answer);
        if let Some(counted) = counted.next() {
            answer.values = mixed(answer.values, counted, share);
        }
    });
}

pub(crate) struct RunningGame {
    number: u64,
    decision: Decision,
    /// The number of random decisions with which the game begins.
    opening: usize,
    /// The search for the next decision, once it has begun.
    search: Option<Search<Decision>>,
    /// The last finished search, whose memory the next one reuses.
    spent: Option<Search<Decision>>,
    /// True if the running search has the full number of simulations.
    full: bool,
    moves: Vec<Action>,
    records: Vec<DecisionRecord>,
    rng: Xoshiro256PlusPlus,
}

impl RunningGame {
    pub(crate) fn new(job: &SelfPlayJob, number: u64) -> Self {
        let (swap, mut moves) = (job.settings.swap, Vec::new());
        let start = Position::start(job.configuration, RuleOptions { swap });
        let decision = Decision::after(start, &mut |action| moves.push(action));
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(job.seed.derive("game", number).0);
        Self {
            number,
            decision,
            opening: match job.settings.recipe.opening {
                0 => 0,
                most => rng.random_range(0..=most) as usize,
            },
            search: None,
            spent: None,
            full: false,
            moves,
            records: Vec::new(),
            rng,
        }
    }

    pub(crate) fn is_over(&self) -> bool {
        self.decision.decider().is_none()
    }

    /// Plays until an evaluation is needed or the game is over. Returns the number of decisions made.
    fn advance(&mut self, job: &SelfPlayJob) -> u64 {
        let mut decisions = 0;
        while !self.is_over() {
            match &mut self.search {
                None => decisions += u64::from(self.begin(&job.settings)),
                Some(search) => match search.step() {
                    Step::Evaluate => break,
                    Step::Done => {
                        let outcome = search.outcome();
                        self.spent = self.search.take();
                        self.decide(job, &outcome);
                        decisions += 1;
                    }
                },
            }
        }
        decisions
    }

    /// Makes a random decision, which becomes no row. The swap is left to a search, if one gets there.
    fn choose_at_random(&mut self) {
        let ([Choice::Act(Action::Swap), choices @ ..] | choices) = self.decision.choices();
        let choice = choices[self.rng.random_range(0..choices.len())];
        self.choose(choice, DecisionRecord::default());
    }

    /// Starts the search for the next decision. If that needs no search, makes the decision and returns true.
    fn begin(&mut self, settings: &SelfPlaySettings) -> bool {
        if self.records.len() < self.opening {
            self.choose_at_random();
            return true;
        }
        let mut search = match settings.play.turn(&self.decision, &mut self.rng) {
            Turn::Search(search) => search,
            Turn::Made(choice) => {
                self.choose(choice, DecisionRecord::default());
                return true;
            }
        };
        let recipe = &settings.recipe;
        if let Algorithm::Gumbel(gumbel) = &mut search.algorithm {
            *gumbel = GumbelSettings::of(recipe);
        }
        let full_share = settings.full_share;
        self.full =
            search.simulations > 0 && (full_share >= 1.0 || self.rng.random::<f64>() < full_share);
        if !self.full {
            // A reduced search affects training only through its value and the game's result, which noise would make
            // less informative.
            search = without_noise(search);
            search.simulations = (search.simulations * recipe.quick_percent).div_ceil(100);
        }
        let root = self.decision.clone();
        self.search = Some(match self.spent.take() {
            Some(spent) => spent.restart(root, search, &mut self.rng),
            None => Search::new(root, search, &mut self.rng),
        });
        false
    }

    fn decide(&mut self, job: &SelfPlayJob, outcome: &SearchOutcome<Choice>) {
        let temperature = job.settings.temperature.map_or(0.0, |schedule| {
            schedule.at(TemperatureContext {
                decision: self.records.len() as u32,
                entropy: relative_entropy(&outcome.policy),
                progress: job.settings.progress,
            })
        });
        let sampled = temperature > 0.0;
        let index = if sampled {
            sample(&outcome.policy, temperature, &mut self.rng)
        } else {
            outcome.chosen
        };
        let record = self.record(outcome, sampled);
        self.choose(outcome.actions[index], record);
    }

    fn choose(&mut self, choice: Choice, record: DecisionRecord) {
        let codec = Codec::of(self.decision.position().configuration().board());
        let chosen = codec.encode(&self.decision, choice);
        self.records.push(DecisionRecord { chosen, ..record });
        let moves = &mut self.moves;
        self.decision
            .choose(choice, &mut |action| moves.push(action));
    }

    /// Builds the record of a search, leaving `chosen` unset.
    fn record(&self, outcome: &SearchOutcome<Choice>, sampled: bool) -> DecisionRecord {
        let codec = Codec::of(self.decision.position().configuration().board());
        let index = |choice: &Choice| codec.encode(&self.decision, *choice);
        let mut policy: Vec<(u32, f32)> = Vec::new();
        if self.full {
            let entries = outcome.actions.iter().map(index).zip(&outcome.policy);
            policy.extend(entries.map(|(action, probability)| (action, *probability as f32)));
            policy.retain(|(_, probability)| *probability >= PROBABILITY_MIN);
            policy.sort_unstable_by_key(|entry| entry.0);
        }
        let mut values = [0.0; SEATS];
        let players = self.decision.position().configuration().players();
        for (value, seat) in values.iter_mut().zip(under_policy(outcome).seats(players)) {
            *value = *seat as f32;
        }
        let row = if self.full { FLAG_ROW } else { 0 };
        DecisionRecord {
            policy,
            values,
            simulations: outcome.visits.iter().sum(),
            flags: row | if sampled { FLAG_SAMPLED } else { 0 },
            ..DecisionRecord::default()
        }
    }

    pub(crate) fn into_record(self) -> GameRecord {
        let position = self.decision.position();
        GameRecord {
            number: self.number,
            moves: self.moves,
            decisions: self.records,
            winner: position.outcome().map_or(0, |outcome| outcome.winner.0),
            end: position.text_hash(),
        }
    }
}

/// Returns the root's values if its mover follows the search's policy. The mean over all visits also counts the bad
/// moves that were only tried, so it rates even a win in one move as uncertain. It only stands in for unvisited moves.
fn under_policy<A>(outcome: &SearchOutcome<A>) -> SeatValues {
    let mut sum = SeatValues::default();
    for (share, values) in outcome.policy.iter().zip(&outcome.move_values) {
        sum += values.unwrap_or(outcome.values).scaled(*share);
    }
    sum
}
