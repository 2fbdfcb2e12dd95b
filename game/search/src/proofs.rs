//! Proves what a turn achieves, by trying every turn that follows it.

use rand::Rng;
use riftmesh_rules::{Action, Position, Seat};

use crate::random_action;
use crate::turns::{TurnWalker, is_between_turns};

/// The turns after which a question stays open. A position has some 3,000 on a small board and 50,000 on a large one.
const TURNS_MAX: u64 = 2_000_000;

/// A position is too easy if two of this many random turns solve it.
const GUESSES: usize = 10;

/// A proven position sets the player to move one of these goals.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TurnGoal {
    /// The turn wins the game.
    Win,
    /// The turn does not lose the game, and the next player cannot win in its turn.
    Defend,
    /// The turn wins, or every reply allows a win in one turn. For two players.
    WinInTwo,
}

impl TurnGoal {
    pub const ALL: [Self; 3] = [Self::Win, Self::Defend, Self::WinInTwo];

    /// The name in files of positions.
    pub fn name(self) -> &'static str {
        match self {
            Self::Win => "win",
            Self::Defend => "defend",
            Self::WinInTwo => "win-in-two",
        }
    }

    /// Returns whether the turn from `position` to `end` meets the goal, or `None` if there are too many turns.
    pub fn is_met(self, position: &Position, end: &Position) -> Option<bool> {
        self.is_met_within(position, end, TURNS_MAX)
    }

    /// As [`is_met`](Self::is_met), but gives up after this many turns.
    pub fn is_met_within(self, position: &Position, end: &Position, turns: u64) -> Option<bool> {
        let mut solver = Solver::new(turns);
        let is_met = solver.is_met(self, position.to_move()?, end);
        solver.has_time().then_some(is_met)
    }

    /// Returns whether any turn of `position` meets the goal, or `None` if there are too many turns.
    pub fn can_be_met(self, position: &Position) -> Option<bool> {
        let (seat, mut solver) = (position.to_move()?, Solver::new(TURNS_MAX));
        let is_found = TurnWalker::default().find(position, keep_all, |_, end| {
            solver.turns += 1;
            solver.is_met(self, seat, end) || !solver.has_time()
        });
        solver.has_time().then_some(is_found)
    }

    /// Returns the goal that makes `position` a test: it can be met, but hardly by chance. Trying every turn for a win
    /// in two takes seconds, so only the turn that a game `played` to this end is tried.
    pub fn of(position: &Position, played: &Position, rng: &mut impl Rng) -> Option<Self> {
        let configuration = position.configuration();
        // Every player finds the last rings of a race.
        let rings = |seat| usize::from(position.score(seat).eliminated);
        if configuration
            .seats()
            .any(|seat| rings(seat) + 2 >= configuration.elimination_threshold())
        {
            return None;
        }
        let mut is_hard = |goal: Self| {
            let guesses = (0..GUESSES).map(|_| goal.is_met(position, &random_turn(position, rng)));
            guesses.filter(|met| *met != Some(false)).nth(1).is_none()
        };
        if Self::Win.can_be_met(position)? {
            is_hard(Self::Win).then_some(Self::Win)
        } else if configuration.players() == 2 && Self::WinInTwo.is_met(position, played)? {
            is_hard(Self::WinInTwo).then_some(Self::WinInTwo)
        } else {
            (is_hard(Self::Defend) && Self::Defend.can_be_met(position)?).then_some(Self::Defend)
        }
    }
}

/// Returns the end of a turn of random actions. The game must not be over.
fn random_turn(position: &Position, rng: &mut impl Rng) -> Position {
    let (mut end, mut legal) = (position.clone(), Vec::new());
    loop {
        end.legal(&mut legal);
        end.apply(random_action(&legal, rng));
        if is_between_turns(&end) {
            return end;
        }
    }
}

fn keep_all(_: &Position, _: &mut Vec<Action>) {}

/// The solver's answers mean nothing once it has tried more than `turns_max` turns.
struct Solver {
    wins: TurnWalker,
    turns: u64,
    turns_max: u64,
}

impl Solver {
    fn new(turns_max: u64) -> Self {
        Self {
            wins: TurnWalker::default(),
            turns: 0,
            turns_max,
        }
    }

    fn has_time(&self) -> bool {
        self.turns <= self.turns_max
    }

    fn is_met(&mut self, goal: TurnGoal, seat: Seat, end: &Position) -> bool {
        match (goal, end.to_move()) {
            (TurnGoal::Win, _) | (_, None) => end.outcome().is_some_and(|it| it.winner == seat),
            // A player without rings is passed over.
            (TurnGoal::Defend, Some(next)) => next == seat || !self.can_win(next, end),
            (TurnGoal::WinInTwo, Some(next)) if next == seat => self.can_win(seat, end),
            (TurnGoal::WinInTwo, Some(_)) => {
                !TurnWalker::default().find(end, keep_all, |_, end| {
                    self.turns += 1;
                    !self.can_win(seat, end) || !self.has_time()
                })
            }
        }
    }

    /// True if `seat` has won, or is to move and can win in this turn.
    fn can_win(&mut self, seat: Seat, position: &Position) -> bool {
        let has_won = |end: &Position| end.outcome().is_some_and(|it| it.winner == seat);
        has_won(position)
            || position.to_move() == Some(seat)
                && self.wins.find(position, keep_all, |_, end| {
                    self.turns += 1;
                    has_won(end) || self.turns > self.turns_max
                })
    }
}
