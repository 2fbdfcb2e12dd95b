//! Sorts the moves of a RingRift turn by what the rules prove: whether the turn can still win, force a win in the
//! player's next turn, or else leave the next player no win.

use riftmesh_rules::{Position, Seat, WinFinder};

use crate::forcing::ForcingFinder;
use crate::turns::{TurnWalker, is_between_turns};
use crate::{SiftLimits, Sifted};

/// The ends of a turn that are tried after each move. Chains of captures can have millions.
const ENDINGS: u64 = 2_000;

/// Implements [`Game::sure_winner`](crate::Game::sure_winner). A search asks this of every position, so only turns with
/// one move or capture count. Two cost as much time as they gain.
pub fn sure_winner(position: &Position) -> Option<Seat> {
    position
        .to_move()
        .filter(|_| WinFinder::new(1, 160).can_win(position))
}

/// Implements [`Game::sift`](crate::Game::sift) for `position`. `after` returns the positions to which a move can lead;
/// there are several if it stands for several actions.
pub fn sift(
    position: &Position,
    after: impl Fn(usize) -> Vec<Position>,
    order: &[usize],
    limits: SiftLimits,
) -> Sifted {
    let Some(seat) = position.to_move() else {
        return Sifted::Nothing;
    };
    let segments = if limits.is_thorough { u16::MAX } else { 2 };
    // Tall stacks on a large board use up any limit, and stay for many turns.
    let is_large = position.geometry().cells() > 64;
    let is_costly = limits.is_thorough && is_large;
    let share = if is_costly { 50 } else { 10 };
    let mut sieve = Sieve {
        seat,
        finder: WinFinder::new(segments, limits.steps / share),
        endings: 0,
        limits,
        winner: seat,
    };
    let mut winning = sieve.winning_moves(position, &after, order);
    // On a large board, the replies to one turn are too many to try.
    if winning.is_empty() && position.configuration().players() == 2 && !is_large {
        let mut forcing = ForcingFinder::new(seat, limits.forcing_steps);
        let is_forcing = |index: &&usize| {
            forcing.has_steps() && after(**index).iter().any(|next| forcing.can_force(next))
        };
        winning.extend(order.iter().find(is_forcing));
    }
    if winning.is_empty() {
        sieve.safe_moves(&after, order)
    } else {
        Sifted::Winning(winning)
    }
}

struct Sieve {
    seat: Seat,
    finder: WinFinder,
    /// The ends of turns that were examined. They count as steps.
    endings: u64,
    limits: SiftLimits,
    /// The seat that wins after the last turn that was refuted.
    winner: Seat,
}

impl Sieve {
    fn has_steps(&self) -> bool {
        self.finder.steps() + self.endings < self.limits.steps
    }

    fn winning_moves(
        &mut self,
        position: &Position,
        after: impl Fn(usize) -> Vec<Position>,
        order: &[usize],
    ) -> Vec<usize> {
        let can_win = self.finder.can_win(position);
        let Some(action) = self.finder.found().filter(|_| can_win) else {
            return Vec::new();
        };
        let (mut proven, wanted) = (position.clone(), self.limits.wanted);
        proven.apply(action);
        let mut wins = |next: &Position| match next.outcome() {
            Some(outcome) => outcome.winner == self.seat,
            None => {
                *next == proven
                    || self.has_steps() && !is_between_turns(next) && self.finder.can_win(next)
            }
        };
        let winning = order.iter().filter(|it| after(**it).iter().any(&mut wins));
        winning.copied().take(wanted).collect()
    }

    fn safe_moves(&mut self, after: impl Fn(usize) -> Vec<Position>, order: &[usize]) -> Sifted {
        let (mut kept, mut has_refuted) = (Vec::new(), false);
        for (at, &next) in order.iter().enumerate() {
            let is_safe = after(next).iter().any(|it| self.can_end_safely(it));
            if !self.has_steps() {
                kept.extend(&order[at..]);
                break;
            }
            kept.extend(is_safe.then_some(next));
            has_refuted |= !is_safe;
            if kept.len() == self.limits.wanted {
                break;
            }
        }
        if !has_refuted {
            Sifted::Nothing
        } else if kept.is_empty() {
            let winner = self.winner.index();
            Sifted::Lost { winner }
        } else {
            Sifted::Safe(kept)
        }
    }

    /// True if the turn can end without a loss at once or in the next turn. It means nothing if no steps are left.
    fn can_end_safely(&mut self, position: &Position) -> bool {
        let is_done = |end: &Position| self.is_safe(end) || !self.has_steps();
        TurnWalker::with_endings(ENDINGS).find_end(position, is_done)
    }

    fn is_safe(&mut self, end: &Position) -> bool {
        self.endings += 1;
        // The seat moves again if nobody else has a ring.
        let next = end
            .to_move()
            .filter(|next| *next != self.seat && self.finder.can_win(end));
        let winner = end.outcome().map(|outcome| outcome.winner).or(next);
        let other = winner.filter(|winner| *winner != self.seat);
        self.winner = other.unwrap_or(self.winner);
        other.is_none()
    }
}
