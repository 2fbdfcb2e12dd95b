//! Sorts the moves of a RingRift turn by what the rules prove: whether the turn can still win, force a win in the
//! player's next turn, or else leave the rivals no win.

use riftmesh_rules::{Action, Position, Seat, WinFinder};

use crate::forcing::ForcingFinder;
use crate::turns::{TurnWalker, is_between_turns};
use crate::{Scrutiny, SiftLimits, Sifted};

/// The ends of a turn that are tried after each move. Chains of captures can have millions.
const ENDINGS: u64 = 2_000;
/// The search for a turn that stops all rivals gets one in this many steps. Often there is none, which uses them all.
const ALL_RIVALS_DIVISOR: u64 = 32;
/// Once one move is proven to win, the search for a preferred move that wins too gets this many steps.
const PREFERRED_WIN_STEPS: u64 = 30_000;

/// Implements [`Game::sure_winner`](crate::Game::sure_winner). A search asks this of every position, so only turns with
/// one move or capture count. Two cost as much time as they gain.
pub fn sure_winner(position: &Position) -> Option<Seat> {
    position
        .to_move()
        .filter(|_| WinFinder::new(1, 160).can_win(position))
}

fn short_turns() -> WinFinder {
    WinFinder::new(2, 400)
}

/// Returns the finders for the mover's own win, which is asked for once, and for all other positions.
fn finders(limits: SiftLimits, is_large: bool) -> [WinFinder; 2] {
    const STEPS_MIN: u64 = 1_000;
    // Tall stacks on a large board use up any limit, and stay for many turns.
    let divisors = [4, if is_large { 50 } else { 10 }];
    divisors.map(|divisor| match limits.scrutiny >= Scrutiny::LongTurns {
        true => WinFinder::new(u16::MAX, STEPS_MIN.max(limits.steps / divisor)),
        false => short_turns(),
    })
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
    let (is_large, players) = (
        position.geometry().cells() > 64,
        position.configuration().players(),
    );
    let [mut own, finder] = finders(limits, is_large);
    let win = own.can_win(position).then(|| own.found()).flatten();
    let mut sieve = Sieve {
        seat,
        finder,
        other_steps: own.steps(),
        limits,
        winner: seat,
    };
    if let Some(action) = win {
        let winning = sieve.winning_moves(position, action, &after, order);
        // The move that wins may be forbidden, and the others then need their defences.
        if !winning.is_empty() {
            return Sifted::Winning(winning);
        }
    }
    // On a large board, the replies to one turn are too many to try.
    if players == 2 && !is_large {
        let mut forcing = ForcingFinder::new(seat, limits.forcing_steps);
        let is_forcing = |index: &&usize| {
            forcing.has_steps() && after(**index).iter().any(|next| forcing.can_force(next))
        };
        if let Some(index) = order.iter().find(is_forcing) {
            return Sifted::Winning(vec![*index]);
        }
    }
    if limits.scrutiny == Scrutiny::ShortWins {
        return Sifted::Nothing;
    }
    if players > 2 && limits.scrutiny == Scrutiny::AllRivals {
        match sieve.first_to_stop_all(&after, order) {
            Some(0) => return Sifted::Nothing,
            Some(at) => return Sifted::Safe(vec![order[at]]),
            None => {}
        }
    }
    sieve.safe_moves(&after, order)
}

struct Sieve {
    seat: Seat,
    finder: WinFinder,
    /// The steps of other finders, and the ends of turns that were examined.
    other_steps: u64,
    limits: SiftLimits,
    /// The seat that wins after the last turn that was refuted.
    winner: Seat,
}

impl Sieve {
    fn steps(&self) -> u64 {
        self.finder.steps() + self.other_steps
    }

    fn has_steps(&self) -> bool {
        self.steps() < self.limits.steps
    }

    /// Returns the first moves in `order` that win. The caller has proved that `action` wins.
    fn winning_moves(
        &mut self,
        position: &Position,
        action: Action,
        after: impl Fn(usize) -> Vec<Position>,
        order: &[usize],
    ) -> Vec<usize> {
        let (mut proven, wanted) = (position.clone(), self.limits.wanted);
        proven.apply(action);
        let deadline = self.limits.steps.min(self.steps() + PREFERRED_WIN_STEPS);
        let mut wins = |next: &Position| match next.outcome() {
            Some(outcome) => outcome.winner == self.seat,
            None => {
                *next == proven
                    || self.steps() < deadline
                        && !is_between_turns(next)
                        && self.finder.can_win(next)
            }
        };
        let winning = order.iter().filter(|it| after(**it).iter().any(&mut wins));
        winning.copied().take(wanted).collect()
    }

    /// Returns the first place in `order` whose move can end the turn so that no rival threatens to win. A player who
    /// leaves that defence to the next one loses whenever the next one overlooks it.
    fn first_to_stop_all(
        &mut self,
        after: impl Fn(usize) -> Vec<Position>,
        order: &[usize],
    ) -> Option<usize> {
        let (deadline, mut threats) = (
            self.steps() + self.limits.steps / ALL_RIVALS_DIVISOR,
            short_turns(),
        );
        let mut is_found = false;
        let mut is_done = |end: &Position| {
            let (before, seat) = (threats.steps(), self.seat);
            let mut rivals = end.configuration().seats().filter(|it| *it != seat);
            is_found = !rivals.any(|rival| threats.threatens(end, rival)) && self.is_safe(end);
            self.other_steps += threats.steps() - before;
            is_found || self.steps() >= deadline
        };
        let mut ends_scan =
            |next: &Position| TurnWalker::with_endings(ENDINGS).find_end(next, &mut is_done);
        let scanned = (order.iter()).position(|index| after(*index).iter().any(&mut ends_scan));
        scanned.filter(|_| is_found)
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
        self.other_steps += 1;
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
