//! Plays matches between two players. Each random opening is played once per seating. There are no draws.

use std::iter::from_fn;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use riftmesh_base::{Engine, Seed};
use riftmesh_rules::{Action, Board, Configuration, RuleOptions};
use riftmesh_search::{Evaluation, Evaluator, Game, Search, Step};
use serde::{Deserialize, Serialize};

use super::stats::MatchScore;
use crate::decision::{Choice, Decision};
use crate::device::choice::Backend;
use crate::net::weights::Weights;
use crate::players::engine::{Play, Turn, without_noise};
use crate::players::evaluator::NetEvaluator;
use crate::players::game_threads;

#[derive(Debug, Clone)]
pub enum MatchEntrant {
    Fixed(Engine),
    /// A network, searched without noise.
    Network {
        /// Weights that fit the match's configuration.
        weights: Weights,
        play: Play,
    },
}

impl MatchEntrant {
    fn play(&self) -> Play {
        match self {
            Self::Fixed(engine) => (*engine).into(),
            Self::Network { play, .. } => *play,
        }
    }
}

/// The seating of games with more than two players.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Seating {
    /// One candidate rotates through the seats against copies of the opponent. Chance win rate: 1/n.
    Single,
    /// One opponent rotates through the seats against copies of the candidate. Chance win rate: 1 - 1/n.
    Crowd,
    /// The seats are split as evenly as possible, in every arrangement. Chance win rate: 1/2.
    Balanced,
}

impl Seating {
    /// Returns the candidate's expected win rate against an equally strong opponent.
    pub fn chance(self, players: usize) -> f64 {
        match self {
            Self::Single => 1.0 / players as f64,
            Self::Crowd => 1.0 - 1.0 / players as f64,
            Self::Balanced => 0.5,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MatchSettings {
    /// The minimum number of games. It is rounded up to whole groups (one opening in all seatings).
    pub games: u32,
    pub concurrent: usize,
    /// An opening has from `opening_min` to `opening_max` random decisions.
    pub opening_min: u32,
    pub opening_max: u32,
    pub seating: Seating,
    /// True if the second player may swap seats (pie rule). The random opening is then the first turn.
    pub swap: bool,
    /// Seed of openings and random players.
    pub seed: Seed,
}

impl Default for MatchSettings {
    fn default() -> Self {
        Self {
            games: 100,
            concurrent: 32,
            opening_min: 2,
            opening_max: 6,
            seating: Seating::Balanced,
            swap: false,
            seed: Seed(0),
        }
    }
}

impl MatchSettings {
    /// Returns the defaults for `configuration`. Two players on a large board soon begin a long race, and a short
    /// opening leaves so little to play for that the same seat mostly wins.
    pub fn of(configuration: Configuration) -> Self {
        let mut settings = Self::default();
        if configuration.players() == 2
            && matches!(configuration.board(), Board::Square19 | Board::Hexagonal)
        {
            (settings.opening_min, settings.opening_max) = (8, 14);
        }
        settings
    }
}

/// Plays a match between the candidate and the opponent in `entrants`, and returns the candidate's score. `progress`
/// gets it after every game and every batch of evaluations. If `stop` is set, only complete groups count.
///
/// A GPU plays all games at once, as far as memory allows, with the use of `cores` cores, or all if that is zero. The
/// number of threads changes no game.
pub fn play_match_on(
    backend: Backend,
    cores: usize,
    configuration: Configuration,
    entrants: &[MatchEntrant; 2],
    settings: &MatchSettings,
    progress: &mut dyn FnMut(&MatchScore),
    stop: &AtomicBool,
) -> MatchScore {
    let seatings = seatings(configuration.players(), settings.seating);
    let size = seatings.len() as u32;
    let schedule = MatchSchedule {
        configuration,
        settings,
        seatings,
        groups: settings.games.div_ceil(size),
        next: AtomicU64::new(0),
    };
    let mut groups = vec![MatchScore::default(); schedule.groups as usize];
    let (threads, concurrent) = match backend {
        Backend::Cpu => (1, settings.concurrent),
        Backend::Gpu(_) => {
            let [first, second] = entrants.each_ref().map(|one| one.play().simulations());
            let games = groups.len() * size as usize;
            game_threads::spread(games, cores, configuration.board(), first.max(second))
        }
    };
    let mut so_far = MatchScore::default();
    game_threads::run(
        threads,
        |emit| schedule.play(entrants, backend, concurrent, emit, stop),
        |_, event| {
            if let MatchEvent::Game { group, is_won } = event {
                let one = MatchScore::new(is_won.into(), (!is_won).into(), &[]);
                groups[group as usize] += &one;
                so_far += &one;
            }
            // Report progress even if no game ended, because long games would otherwise look like a stall.
            progress(&so_far);
            ControlFlow::Continue(())
        },
    );
    let mut score = MatchScore::default();
    for group in groups.iter().filter(|group| group.games() == size) {
        score += &MatchScore::of_opening(group.wins, size);
    }
    score
}

enum MatchEvent {
    /// The candidate has won or lost a game.
    Game { group: u32, is_won: bool },
    /// The pending leaves were evaluated.
    Batch,
}

/// The games of a match, which threads take in order.
struct MatchSchedule<'a> {
    configuration: Configuration,
    settings: &'a MatchSettings,
    seatings: Vec<Vec<bool>>,
    groups: u32,
    next: AtomicU64,
}

impl MatchSchedule<'_> {
    fn next_game(&self) -> Option<MatchGame> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let size = self.seatings.len() as u64;
        let group = u32::try_from(number / size).ok()?;
        let seats = self.seatings[(number % size) as usize].clone();
        (group < self.groups)
            .then(|| MatchGame::new(self.configuration, self.settings, group, seats))
    }

    /// Plays `concurrent` games at a time until none is left, `stop` is set or `emit` returns `Break`.
    fn play(
        &self,
        entrants: &[MatchEntrant; 2],
        backend: Backend,
        concurrent: usize,
        emit: &mut dyn FnMut(MatchEvent) -> ControlFlow<()>,
        stop: &AtomicBool,
    ) {
        let mut evaluators = entrants.each_ref().map(|entrant| match entrant {
            MatchEntrant::Fixed(_) => None,
            MatchEntrant::Network { weights, .. } => {
                Some(NetEvaluator::new(weights, self.configuration, backend))
            }
        });
        let mut boards: Vec<MatchGame> = Vec::new();
        while !stop.load(Ordering::Relaxed) {
            let free = concurrent.max(1) - boards.len();
            boards.extend(from_fn(|| self.next_game()).take(free));
            if boards.is_empty() {
                return;
            }
            boards.iter_mut().for_each(|board| board.advance(entrants));
            for board in boards.extract_if(.., |board| board.decision.decider().is_none()) {
                let (group, is_won) = (board.group, board.candidate_won());
                if emit(MatchEvent::Game { group, is_won }).is_break() {
                    return;
                }
            }
            for (side, evaluator) in evaluators.iter_mut().enumerate() {
                if let Some(evaluator) = evaluator {
                    evaluate(&mut boards, side, evaluator);
                }
            }
            if emit(MatchEvent::Batch).is_break() {
                return;
            }
        }
    }
}

/// Returns all seat assignments of `seating`. `true` marks a seat of the candidate.
pub fn seatings(players: usize, seating: Seating) -> Vec<Vec<bool>> {
    let all = (0u32..1 << players)
        .map(|mask| -> Vec<bool> { (0..players).map(|seat| mask >> seat & 1 == 1).collect() });
    let fits = |seats: &Vec<bool>| {
        let candidates = seats.iter().filter(|candidate| **candidate).count();
        match seating {
            Seating::Single => candidates == 1,
            Seating::Crowd => candidates == players - 1,
            // With an odd number of players, either side can get the extra seat.
            Seating::Balanced => candidates == players / 2 || candidates == players.div_ceil(2),
        }
    };
    all.filter(fits).collect()
}

/// Evaluates the pending leaves of one side's searches in a single batch.
fn evaluate(boards: &mut [MatchGame], side: usize, evaluator: &mut NetEvaluator) {
    let own = boards.iter_mut().filter(|board| board.side() == side);
    let searches: Vec<_> = own.filter_map(|board| board.search.as_mut()).collect();
    let leaves: Vec<_> = searches.iter().flat_map(|search| search.leaves()).collect();
    if leaves.is_empty() {
        return;
    }
    let mut evaluations = evaluator.evaluate(&leaves).into_iter();
    for search in searches {
        let count = search.leaves().len();
        let own: Vec<Evaluation> = evaluations.by_ref().take(count).collect();
        search.resume(own);
    }
}

struct MatchGame {
    group: u32,
    /// For each seat, true if the candidate plays it. The pie rule exchanges the first two.
    seats: Vec<bool>,
    decision: Decision,
    search: Option<Search<Decision>>,
    rng: Xoshiro256PlusPlus,
}

impl MatchGame {
    fn new(
        configuration: Configuration,
        settings: &MatchSettings,
        group: u32,
        seats: Vec<bool>,
    ) -> Self {
        let MatchSettings { seed, swap, .. } = *settings;
        let mut opening = Xoshiro256PlusPlus::seed_from_u64(seed.derive("opening", group.into()).0);
        let length = opening.random_range(settings.opening_min..=settings.opening_max);
        let seating = seats
            .iter()
            .fold(0, |mask, candidate| 2 * mask + u64::from(*candidate));
        let stream = seed
            .derive("match", group.into())
            .derive("seating", seating);
        let mut game = Self {
            group,
            seats,
            decision: Decision::start(configuration, RuleOptions { swap }),
            search: None,
            rng: Xoshiro256PlusPlus::seed_from_u64(stream.0),
        };
        for _ in 0..length {
            let choices = game.decision.choices();
            if choices.is_empty() || choices.contains(&Choice::Act(Action::Swap)) {
                break;
            }
            let choice = choices[opening.random_range(0..choices.len())];
            game.choose(choice);
        }
        game
    }

    /// The player to move: 0 is the candidate, 1 the opponent.
    fn side(&self) -> usize {
        let mover = self.decision.mover();
        mover.map_or(0, |seat| usize::from(!self.seats[seat]))
    }

    fn candidate_won(&self) -> bool {
        let outcome = self.decision.position().outcome();
        outcome.is_some_and(|outcome| self.seats[outcome.winner.index()])
    }

    fn choose(&mut self, choice: Choice) {
        if self.decision.exchanges_seats(choice) {
            self.seats.swap(0, 1);
        }
        self.decision.choose(choice, &mut |_| {});
    }

    /// Plays until an evaluation is needed or the game is over.
    fn advance(&mut self, entrants: &[MatchEntrant; 2]) {
        while self.decision.mover().is_some()
            && let Some(choice) = self.next_choice(entrants[self.side()].play())
        {
            self.choose(choice);
        }
    }

    /// Returns the player's choice, or `None` while its search waits for evaluations.
    fn next_choice(&mut self, play: Play) -> Option<Choice> {
        if self.search.is_none() {
            let settings = match play.turn(&self.decision, &mut self.rng) {
                Turn::Made(choice) => return Some(choice),
                Turn::Search(settings) => without_noise(settings),
            };
            self.search = Some(Search::new(self.decision.clone(), settings, &mut self.rng));
        }
        let search = self.search.as_mut()?;
        if search.step() == Step::Evaluate {
            return None;
        }
        let choice = search.outcome().action();
        self.search = None;
        Some(choice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_opening_leaves_the_swap_to_the_second_player() {
        for (swap, group) in [false, true].into_iter().cycle().zip(0..40) {
            let settings = MatchSettings {
                swap,
                ..MatchSettings::default()
            };
            let hex8 = "hex8_2p".parse().unwrap();
            let game = MatchGame::new(hex8, &settings, group, vec![true, false]);
            let choices = game.decision.choices();
            assert_eq!(choices.contains(&Choice::Act(Action::Swap)), swap);
        }
    }

    /// The candidate gets every seat equally often, at a rate equal to its chance win rate.
    #[test]
    fn seatings_are_fair() {
        for (players, seating, count) in [
            (2, Seating::Single, 2),
            (2, Seating::Crowd, 2),
            (2, Seating::Balanced, 2),
            (3, Seating::Single, 3),
            (3, Seating::Crowd, 3),
            (3, Seating::Balanced, 6),
            (4, Seating::Single, 4),
            (4, Seating::Crowd, 4),
            (4, Seating::Balanced, 6),
        ] {
            let all = seatings(players, seating);
            assert_eq!(all.len(), count);
            for seat in 0..players {
                let mine = all.iter().filter(|seats| seats[seat]).count();
                let share = mine as f64 / count as f64;
                assert!((share - seating.chance(players)).abs() < 1e-9);
            }
        }
    }
}
