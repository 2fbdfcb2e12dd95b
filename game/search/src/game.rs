//! The interface between the search and a game.

use std::fmt::Debug;

use crate::SeatValues;

/// A deterministic game of perfect information for up to [`SEATS_MAX`](crate::SEATS_MAX) seats.
///
/// A value of this type is a position in which a player must choose, or a finished game. Turns need not alternate.
pub trait Game: Clone {
    /// A move. Two different legal moves of one position are never equal.
    type Action: Copy + Eq + Debug;

    /// The number of seats, the same in every position of a game.
    fn players(&self) -> usize;

    /// Returns the zero-based seat to move, or `None` if the game is over.
    fn mover(&self) -> Option<usize>;

    /// Returns the exact result. Called only when the game is over.
    fn terminal_values(&self) -> SeatValues;

    /// Returns the legal moves, always in the same order for the same position. There are none if the game is over,
    /// and otherwise at least one.
    fn actions(&self) -> &[Self::Action];

    /// True if `action` swaps the players in seats 0 and 1 (pie rule). Their values are swapped when backed up through
    /// such a move.
    fn exchanges_seats(&self, _action: Self::Action) -> bool {
        false
    }

    /// Returns the seat that is sure to win this unfinished game, if the rules show that faster than an evaluator
    /// answers.
    fn sure_winner(&self) -> Option<usize> {
        None
    }

    /// Counts what the mover can gain in this turn, if a count says much about this game. Lowers the `logits` of the
    /// moves that gain less than others, and returns the lead of seat 0 over seat 1 as log-odds. Where the moves are
    /// too many for every position of a search, it follows them to about `wide_endings` ends of the turn.
    fn count(&self, _logits: &mut [f64], _wide_endings: u64) -> Option<f64> {
        None
    }

    /// Examines moves, given as indices in the `order` of preference, until enough of them win or else are safe.
    fn sift(&self, _order: &[usize], _limits: SiftLimits) -> Sifted {
        Sifted::Nothing
    }

    /// Overwrites this position with the one after `action` in `parent`, reusing its memory where possible. `action` is
    /// one of the parent's [`actions`](Self::actions). Anything else is a bug of the caller and may panic.
    fn follow(&mut self, parent: &Self, action: Self::Action);
}

/// The scrutiny says which wins [`Game::sift`] looks for. Each variant includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scrutiny {
    /// It finds the mover's wins by short turns.
    ShortWins,
    /// It finds such wins of the next player too.
    ShortReplies,
    /// It finds the wins of both by turns of any length.
    LongTurns,
    /// It also finds the short wins of the players after the next.
    AllRivals,
}

#[derive(Debug, Clone, Copy)]
pub struct SiftLimits {
    pub scrutiny: Scrutiny,
    /// The number of moves that are enough.
    pub wanted: usize,
    /// The most work, in actions that are played.
    pub steps: u64,
    /// The most work for finding a win in two turns.
    pub forcing_steps: u64,
}

impl SiftLimits {
    const QUICK_STEPS: u64 = 4_000;

    pub fn quick(scrutiny: Scrutiny, wanted: usize) -> Self {
        Self {
            scrutiny,
            wanted,
            steps: Self::QUICK_STEPS,
            forcing_steps: 0,
        }
    }

    /// Returns the limits for finding one move, with at least as many steps as a quick sifting has.
    pub fn thorough(steps: u64) -> Self {
        Self {
            steps: steps.max(Self::QUICK_STEPS),
            ..Self::quick(Scrutiny::AllRivals, 1)
        }
    }
}

/// The result of sifting: the moves of a position that the rules show to win, or not to lose.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Sifted {
    /// None of the preferred moves was found to lose.
    Nothing,
    /// A preferred move loses or leaves a later rival a win, and these were not found to.
    Safe(Vec<usize>),
    Winning(Vec<usize>),
    /// Every move loses.
    Lost {
        winner: usize,
    },
}
