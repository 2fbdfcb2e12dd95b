//! Two players that need no network: uniform random, and a heuristic that looks one action ahead.
//!
//! The heuristic player is a baseline for ratings, so its terms, weights and tie-breaking are frozen. Any change needs
//! a new [`HEURISTIC_VERSION`]. The weights were tuned by trial and error in matches of 150 and 200 games on the small
//! boards. Against random play (150 games each, seats rotated) version 1 won 141 on hex8 and 136 on square8 with two
//! players, 99 on hex8 with three and 109 on square8 with four.

use rand::{Rng, RngExt};
use riftmesh_rules::{
    Action, Cell, CellContent, PLAYERS_MAX, Phase, Position, ProcessableRegion, Seat,
};

use crate::SeatValues;
use crate::transform::maximum;

/// Changes whenever the heuristic player would play differently.
pub const HEURISTIC_VERSION: u16 = 1;

/// The weights of a seat's features. Everything is from the seat's own point of view; a position is scored by the
/// seat's sum minus that of its strongest rival.
mod weight {
    /// For eliminated rings, as a fraction of the victory threshold.
    pub const ELIMINATED: f64 = 20.0;
    /// For territory, as a fraction of the victory threshold.
    pub const TERRITORY: f64 = 20.0;
    pub const STACK: f64 = 0.3;
    /// Per ring in a cap.
    pub const CAP: f64 = 0.02;
    /// Per direction in which a controlled stack can move by its own height.
    pub const MOBILITY: f64 = 0.01;
    /// Per stack of a rival that a controlled stack can overtake.
    pub const TARGET: f64 = 0.1;
    /// Per controlled stack that a rival can overtake.
    pub const EXPOSED: f64 = -0.1;
    pub const MARKER: f64 = 0.01;
    /// Per pair of own markers next to each other along an axis: runs grow into lines, and markers that touch
    /// into borders.
    pub const MARKER_PAIR: f64 = 0.01;
    /// Per own ring below the top of a stack.
    pub const BURIED: f64 = -0.02;
    pub const HAND: f64 = 0.1;
    /// For the player to move: share of the gain from the best processable region, which may be taken this turn.
    pub const REGION: f64 = 0.5;
    /// For having neither a stack nor a ring in hand, which soon loses by the last-player-standing rule.
    pub const STRANDED: f64 = -3.0;
    /// Per round in which no rival had a real action; three of them win.
    pub const ALONE: f64 = 2.0;
}

/// The score of a won game, above any sum of features.
const WON: f64 = 1e6;

pub fn random_action(actions: &[Action], rng: &mut impl Rng) -> Action {
    actions[rng.random_range(0..actions.len())]
}

/// Returns the action with the best score for the mover, breaking ties at random. Forced follow-up actions are played
/// before scoring, so the score reflects the end of a turn or game.
///
/// `actions` may be any non-empty subset of the legal actions of `position`.
pub fn heuristic_action(position: &Position, actions: &[Action], rng: &mut impl Rng) -> Action {
    let mut scratch = Vec::new();
    let score = |action: &Action| action_score(position, *action, &mut scratch);
    let scores: Vec<f64> = actions.iter().map(score).collect();
    let best = maximum(&scores);
    let equals: Vec<usize> = (0..scores.len()).filter(|i| scores[*i] == best).collect();
    actions[equals[rng.random_range(0..equals.len())]]
}

fn action_score(position: &Position, action: Action, scratch: &mut Vec<Action>) -> f64 {
    let Some(mover) = position.to_move() else {
        return 0.0;
    };
    let mut after = position.clone();
    after.apply(action);
    settle(&mut after, scratch);
    // After a swap (pie rule), the mover continues in the other seat.
    let swaps = action == Action::Swap;
    position_score(&after, if swaps { Seat(1 - mover.0) } else { mover })
}

/// Plays actions that have no alternative.
fn settle(position: &mut Position, scratch: &mut Vec<Action>) {
    while position.phase() != Phase::Over {
        position.legal(scratch);
        let [only] = scratch[..] else { return };
        position.apply(only);
    }
}

/// Returns the score of `seat` minus the score of its strongest rival, or plus or minus [`WON`] for a finished game.
fn position_score(position: &Position, seat: Seat) -> f64 {
    if let Some(outcome) = position.outcome() {
        return if outcome.winner == seat { WON } else { -WON };
    }
    let mut scores = seat_scores(position);
    let own = std::mem::replace(&mut scores[seat.index()], f64::NEG_INFINITY);
    own - maximum(&scores[..position.configuration().players()])
}

/// Estimates each seat's win probability as the softmax of the heuristic scores at `temperature`. A finished game gives
/// its exact result. At temperature 3, leading one rival by 15 % of the elimination threshold gives 73 %.
pub fn heuristic_values(position: &Position, temperature: f64) -> SeatValues {
    if let Some(outcome) = position.outcome() {
        return SeatValues::winner(outcome.winner.index());
    }
    let players = position.configuration().players();
    let seat_scores = seat_scores(position);
    let best = maximum(&seat_scores[..players]);
    let weights = seat_scores.map(|score| ((score - best) / temperature).exp());
    let sum: f64 = weights[..players].iter().sum();
    SeatValues::new(&weights[..players]).scaled(1.0 / sum)
}

/// Returns the weighted sum of features for every seat.
fn seat_scores(position: &Position) -> [f64; PLAYERS_MAX] {
    let mut seat_scores = [0.0; PLAYERS_MAX];
    for seat in position.configuration().seats() {
        let mut sum = material_score(position, seat);
        for cell in position.stacks_of(seat).iter() {
            sum += weight::STACK + weight::CAP * f64::from(position.cap(cell));
            let buried = position.rings(cell).skip(1);
            buried.for_each(|owner| seat_scores[owner.index()] += weight::BURIED);
            add_ray_scores(position, seat, cell, &mut seat_scores);
        }
        seat_scores[seat.index()] += sum;
    }
    if let Some(mover) = position.to_move() {
        seat_scores[mover.index()] += weight::REGION * best_region(position);
    }
    let tracker = position.tracker();
    if let Some(seat) = tracker.exclusive {
        seat_scores[seat.index()] += weight::ALONE * f64::from(tracker.rounds);
    }
    seat_scores
}

/// The gain of the player to move from its best region: the cells, and the rings on them.
fn best_region(position: &Position) -> f64 {
    let configuration = position.configuration();
    let cell = weight::TERRITORY / configuration.territory_threshold() as f64;
    let ring = weight::ELIMINATED / configuration.elimination_threshold() as f64;
    let gain = |region: &ProcessableRegion| {
        let rings: u16 = region.cells.iter().map(|cell| position.height(cell)).sum();
        cell * region.cells.len() as f64 + ring * f64::from(rings)
    };
    let regions = position.processable_regions();
    regions.iter().map(gain).fold(0.0, f64::max)
}

fn material_score(position: &Position, seat: Seat) -> f64 {
    let configuration = position.configuration();
    let score = position.score(seat);
    let share = |part: u16, whole: usize| f64::from(part) / whole as f64;
    let is_stranded = score.hand == 0 && position.stacks_of(seat).is_empty();
    let markers = position.markers_of(seat);
    let geometry = position.geometry();
    let next_along =
        |cell: Cell, axis: usize| geometry.ray(cell, geometry.axis_direction(axis)).first();
    let pairs = markers
        .iter()
        .flat_map(|cell| (0..geometry.axes()).filter_map(move |axis| next_along(cell, axis)))
        .filter(|next| markers.contains(**next))
        .count();
    weight::ELIMINATED * share(score.eliminated, configuration.elimination_threshold())
        + weight::TERRITORY * share(score.territory, configuration.territory_threshold())
        + weight::MARKER * markers.len() as f64
        + weight::MARKER_PAIR * pairs as f64
        + weight::HAND * f64::from(score.hand)
        + if is_stranded { weight::STRANDED } else { 0.0 }
}

/// Adds the mobility and capture threats of the stack on `cell` to the scores.
fn add_ray_scores(
    position: &Position,
    seat: Seat,
    cell: Cell,
    seat_scores: &mut [f64; PLAYERS_MAX],
) {
    let height = usize::from(position.height(cell));
    let passable = |cell: &&Cell| {
        matches!(
            position.content(**cell),
            CellContent::Empty | CellContent::Marker(_)
        )
    };
    for ray in position.geometry().rays(cell) {
        let open = ray.iter().take_while(passable).count();
        if open >= height {
            seat_scores[seat.index()] += weight::MOBILITY;
        }
        let Some(&target) = ray.get(open) else {
            continue;
        };
        let CellContent::Stack(rival) = position.content(target) else {
            continue;
        };
        let beyond = ray[open + 1..].iter().take_while(passable).count();
        // The farthest landing is `open + 1 + beyond` steps away, the stack itself at `open + 1`.
        let lands = beyond > 0 && open + 1 + beyond >= height;
        if rival != seat && lands && position.cap(cell) >= position.cap(target) {
            seat_scores[seat.index()] += weight::TARGET;
            seat_scores[rival.index()] += weight::EXPOSED;
        }
    }
}
