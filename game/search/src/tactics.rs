//! Sorts the moves of a RingRift turn by what the rules prove: whether the turn can still win, or else leave the next
//! player no win.

use riftmesh_base::Tactics;
use riftmesh_rules::{Position, Seat, WinFinder};

use crate::game::Sifted;
use crate::turns::{TurnWalker, is_between_turns};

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
    wanted: usize,
    tactics: Tactics,
) -> Sifted {
    // Showing that every turn loses takes some 20,000 steps on a small board, and 400,000 on a large one.
    let (seat, mut finder, steps_max) = match (position.to_move(), tactics) {
        (Some(seat), Tactics::Quick) => (seat, WinFinder::new(2, 400), 4_000),
        (Some(seat), Tactics::Thorough) => (seat, WinFinder::new(u16::MAX, 100_000), 4_000_000),
        (None, _) | (_, Tactics::Off) => return Sifted::Nothing,
    };
    if finder.can_win(position) {
        let mut wins = |next: &Position| match next.outcome() {
            Some(outcome) => outcome.winner == seat,
            None => !is_between_turns(next) && finder.can_win(next),
        };
        let winning = order.iter().filter(|it| after(**it).iter().any(&mut wins));
        let winning: Vec<_> = winning.copied().take(wanted).collect();
        if !winning.is_empty() {
            return Sifted::Winning(winning);
        }
    }
    let (mut safe, mut rest) = (Vec::new(), order);
    while let [next, later @ ..] = rest
        && safe.len() < wanted
        && finder.steps() < steps_max
    {
        let is_safe = |it| can_end_safely(it, seat, &mut finder, steps_max);
        safe.extend(after(*next).iter().any(is_safe).then_some(next));
        rest = later;
    }
    if safe.len() + rest.len() == order.len() || safe.is_empty() && rest.is_empty() {
        Sifted::Nothing
    } else if safe.is_empty() {
        Sifted::Safe(rest.to_vec())
    } else {
        Sifted::Safe(safe)
    }
}

/// True if `seat` can end its turn without losing at once or in the next turn, or if the steps ran out.
fn can_end_safely(position: &Position, seat: Seat, finder: &mut WinFinder, steps_max: u64) -> bool {
    let mut is_safe = |end: &Position| match end.outcome() {
        Some(outcome) => outcome.winner == seat,
        // A player without rings is passed over.
        None => end.to_move() == Some(seat) || !finder.can_win(end) || finder.steps() >= steps_max,
    };
    if is_between_turns(position) {
        return is_safe(position);
    }
    TurnWalker::with_endings(ENDINGS).find(position, |_, _| {}, |_, end| is_safe(end))
}
