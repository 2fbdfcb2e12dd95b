//! Two players that each follow one simple plan, and never look at the reply.

use rand::Rng;
use riftmesh_rules::{Action, Cell, CellSet, Geometry, Phase, Position, Seat};

use super::{prefer, ranked_turns};

/// Places one ring and moves it onto the outermost marker of an opponent, or else onto one of its own. That eliminates
/// a ring in every turn.
pub(super) fn race(
    position: &Position,
    seat: Seat,
    first: &[Action],
    rng: &mut impl Rng,
) -> Option<Action> {
    let geometry = position.geometry();
    let corners = corners(geometry);
    let mut aims = vec![0; geometry.cells()];
    for owner in position.configuration().seats() {
        for cell in position.markers_of(owner) {
            // This sum grows with the distance from the middle.
            let squares = corners.iter().map(|at| steps(geometry, at, cell).pow(2));
            aims[usize::from(cell)] = squares.sum::<i32>() + if owner == seat { 0 } else { 10_000 };
        }
    }
    let aim = |action: &Action| match action {
        Action::Move { to, .. } => aims[usize::from(*to)],
        _ => 0,
    };
    let narrow = |now: &Position, actions: &mut Vec<Action>| {
        prefer(
            actions,
            |action| matches!(action, Action::Place { to, count: 1 } if position.height(*to) == 0),
        );
        if now.phase() == Phase::Movement {
            *actions = Vec::from_iter(actions.iter().copied().rev().max_by_key(aim));
        }
    };
    let score = |line: &[Action], end: &Position| {
        1_000 * line.iter().map(aim).sum::<i32>() + i32::from(end.score(seat).eliminated)
    };
    let best = ranked_turns((position, seat), first, rng, narrow, score).next();
    best.map(|(action, _)| action)
}

/// Walls its stacks into a corner. The rest of the board is then a region without it, which it takes.
pub(super) fn build_wall(
    position: &Position,
    seat: Seat,
    first: &[Action],
    rng: &mut impl Rng,
) -> Option<Action> {
    let geometry = position.geometry();
    let (mut plans, mut site) = (Vec::new(), CellSet::EMPTY);
    for corner in corners(geometry).iter() {
        let within = |most| cells(geometry, |cell| steps(geometry, corner, cell) <= most);
        plans.extend([1, 2].map(|far| (within(far - 1), within(far) - within(far - 1))));
        site |= within(2);
    }
    let narrow = |position: &Position, actions: &mut Vec<Action>| {
        if position.phase() == Phase::Placement {
            prefer(actions, |action| match action {
                Action::Place { to, count } => *count == 1 && site.contains(*to),
                _ => true,
            });
        }
    };
    let score = |_: &[Action], end: &Position| {
        let (mut closed, mut others) = (CellSet::EMPTY, CellSet::EMPTY);
        let own = end.stacks_of(seat);
        for seat in end.configuration().seats() {
            closed |= end.territory_of(seat);
            others |= end.stacks_of(seat) - own;
        }
        let turns_left = |&(inside, wall): &(CellSet, CellSet)| {
            let gaps = (wall - closed - end.markers_of(seat)).len();
            let is_empty = (own & inside).is_empty();
            gaps + (own - inside).len() + (others & inside).len() + usize::from(is_empty)
        };
        let open = plans.iter().filter(|plan| !(plan.0 - closed).is_empty());
        let left = open.map(turns_left).min().unwrap_or(0) as i32;
        let score = end.score(seat);
        i32::from(score.territory + score.eliminated) - 4 * left
    };
    let best = ranked_turns((position, seat), first, rng, narrow, score).next();
    best.map(|(action, _)| action)
}

fn cells(geometry: &Geometry, is_wanted: impl Fn(Cell) -> bool) -> CellSet {
    let all = 0..geometry.cells() as Cell;
    all.filter(|cell| is_wanted(*cell)).collect()
}

/// The cells with as few neighbours as cell 0, which is a corner on every board.
fn corners(geometry: &Geometry) -> CellSet {
    let neighbours = |cell| geometry.territory_adjacent(cell).len();
    cells(geometry, |cell| neighbours(cell) == neighbours(0))
}

/// The distance of two cells, in steps between the neighbours that hold a region together.
fn steps(geometry: &Geometry, from: Cell, to: Cell) -> i32 {
    let (from, to) = (geometry.coordinates(from), geometry.coordinates(to));
    let (x, y) = (to.0 - from.0, to.1 - from.1);
    if geometry.board().is_hex() {
        x.abs().max(y.abs()).max((x + y).abs())
    } else {
        x.abs() + y.abs()
    }
}
