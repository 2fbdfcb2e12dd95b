//! The interface between the search and a game.

use std::fmt::Debug;

use riftmesh_base::Tactics;

use crate::values::SeatValues;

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
    fn exchanges_seats(&self, action: Self::Action) -> bool {
        let _ = action;
        false
    }

    /// Returns the seat that is sure to win this unfinished game, if the rules show that faster than an evaluator
    /// answers.
    fn sure_winner(&self) -> Option<usize> {
        None
    }

    /// Examines moves, given as indices in the `order` of preference, until `wanted` of them win or else are safe.
    fn sift(&self, order: &[usize], wanted: usize, tactics: Tactics) -> Sifted {
        let _ = (order, wanted, tactics);
        Sifted::Nothing
    }

    /// Overwrites this position with the one after `action` in `parent`, reusing its memory where possible. `action` is
    /// one of the parent's [`actions`](Self::actions). Anything else is a bug of the caller and may panic.
    fn follow(&mut self, parent: &Self, action: Self::Action);
}

/// The moves that the rules show to be better than the others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Sifted {
    /// The preferred moves are safe, or all moves lose.
    Nothing,
    /// A preferred move loses, and these were not found to.
    Safe(Vec<usize>),
    Winning(Vec<usize>),
}
