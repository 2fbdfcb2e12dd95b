//! Counts eliminated rings, territory and rings in hand.
//!
//! A ring in hand is almost a point, because its owner can place it and eliminate it on a marker in one turn. Two
//! players therefore run a race, which one ring decides. A network sees that count only roughly, and seldom proposes
//! the long chains of captures that change it.

use riftmesh_rules::{Action, Phase, Position, Seat};

use crate::is_allowed;
use crate::turns::TurnWalker;

/// The worth of a ring in hand, in eliminated rings. A ring on the board counts nothing.
pub const HAND: f64 = 0.8;
/// The share of a region that counts before it is taken. It is below 1, so that taking it is a gain.
const OPEN_REGION: f64 = 0.9;
/// The rings that taking a region usually costs.
const REGION_PRICE: f64 = 1.0;

/// The log-odds that one ring adds to an evaluator's value.
const VALUE_PER_RING: f64 = 0.5;
/// The logit that a move loses for each ring by which it falls short of the best.
const PRIOR_PER_RING: f64 = 2.0;
/// The most rings by which a move counts as falling short. The best turn may lose, and the others must stay in reach.
const SHORTFALL_MAX: f64 = 5.0;
/// The ends of a turn that are counted after each move or capture.
const ENDINGS: u64 = 8;

/// Returns what `seat` has, in eliminated rings.
pub fn material(position: &Position, seat: Seat) -> f64 {
    let (configuration, score) = (position.configuration(), position.score(seat));
    let cell =
        configuration.elimination_threshold() as f64 / configuration.territory_threshold() as f64;
    let region = OPEN_REGION * cell * largest_region(position, seat) as f64 - REGION_PRICE;
    f64::from(score.eliminated)
        + cell * f64::from(score.territory)
        + HAND * f64::from(score.hand)
        + region.max(0.0)
}

/// Returns the cells of the largest region that `seat` may take now. Without them, the move that cuts it off would
/// look like any other.
fn largest_region(position: &Position, seat: Seat) -> usize {
    let is_choosing = position.to_move() == Some(seat)
        && position.phase() == Phase::Territory
        && !position.flags().territory_due;
    if !is_choosing {
        return 0;
    }
    let regions = position.processable_regions().into_iter();
    regions.map(|region| region.cells.len()).max().unwrap_or(0)
}

/// Returns the material of `seat` minus that of its strongest rival. A win counts as all the rings that it needs.
pub fn lead(position: &Position, seat: Seat) -> f64 {
    let configuration = position.configuration();
    if let Some(outcome) = position.outcome() {
        let sign = if outcome.winner == seat { 1.0 } else { -1.0 };
        return sign * configuration.elimination_threshold() as f64;
    }
    let rivals = configuration.seats().filter(|rival| *rival != seat);
    let rivals = rivals.map(|rival| material(position, rival));
    material(position, seat) - rivals.fold(0.0, f64::max)
}

/// Returns the [`lead`] between two turns. A turn of the race gains `1 - HAND`, and half of that counts in advance, so
/// that the lead is the same whoever is to move.
fn lead_in_race(position: &Position, seat: Seat) -> f64 {
    let sign = |mover| if mover == seat { 1.0 } else { -1.0 };
    lead(position, seat) + (1.0 - HAND) / 2.0 * position.to_move().map_or(0.0, sign)
}

/// Implements [`Game::count`](crate::Game::count) for `position`, with the `action` of each move.
///
/// With more than two players nobody's own rings are enough to win, and the count misleads.
pub fn count(
    position: &Position,
    action: impl Fn(usize) -> Action,
    logits: &mut [f64],
    wide_endings: u64,
) -> Option<f64> {
    let seat = position.to_move()?;
    if position.configuration().players() > 2 {
        return None;
    }
    let mut lead = lead_in_race(position, seat);
    if position.phase() != Phase::Placement {
        lead = lower_shortfalls((position, seat), action, logits, u64::MAX);
    } else if wide_endings > 0 && !position.swap_open() {
        // The value stays that of the turn's start, like those of the positions with which the search compares it.
        lower_shortfalls((position, seat), action, logits, wide_endings);
    }
    Some(VALUE_PER_RING * if seat == Seat(0) { lead } else { -lead })
}

/// Lowers the logit of each allowed move by the rings that its best turn gains less than the best of all, whose lead is
/// returned. Follows the likeliest moves to about `endings` ends in all, and takes the others to keep the present lead.
fn lower_shortfalls(
    (position, seat): (&Position, Seat),
    action: impl Fn(usize) -> Action,
    logits: &mut [f64],
    endings: u64,
) -> f64 {
    let mut moves: Vec<_> = (0..logits.len()).collect();
    moves.retain(|index| is_allowed(logits[*index]));
    if endings < u64::MAX {
        moves.sort_by(|a, b| logits[*b].total_cmp(&logits[*a]));
    }
    let present = lead_in_race(position, seat);
    let (mut walker, mut next) = (TurnWalker::with_endings(ENDINGS), position.clone());
    let best_after = |index: &usize| {
        if walker.walked() >= endings {
            return present;
        }
        let mut best = f64::NEG_INFINITY;
        next.clone_from(position);
        next.apply(action(*index));
        walker.find_end(&next, |end| {
            best = best.max(lead_in_race(end, seat));
            false
        });
        best
    };
    let leads: Vec<_> = moves.iter().map(best_after).collect();
    let best = leads.iter().copied().reduce(f64::max).unwrap_or(present);
    for (index, lead) in moves.into_iter().zip(leads) {
        logits[index] -= PRIOR_PER_RING * (best - lead).min(SHORTFALL_MAX);
    }
    best
}
