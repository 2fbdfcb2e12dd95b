//! Alpha-beta search over the player's own turn and that of the next player, who is taken to play against it.

use std::cmp::Reverse;

use rand::Rng;
use riftmesh_rules::{Action, CellContent, CellSet, Phase, Position, Seat};

use super::{ENDINGS, WON, final_score, prefer, ranked_turns};
use crate::turns::TurnWalker;

/// The replies after which the best turn so far is played, on small and on large boards.
const REPLIES: [u64; 2] = [80_000, 8_000];
/// The search goes on this many times as long while every turn so far loses.
const DESPAIR: u64 = 4;
/// The cells to place on, and the moves from each, that are searched on a large board.
const WIDTH: (usize, usize) = (10, 8);

pub(super) fn action(
    position: &Position,
    seat: Seat,
    first: &[Action],
    rng: &mut impl Rng,
) -> Option<Action> {
    let is_large = position.geometry().cells() > 64;
    let cells_of = |position: &Position| is_large.then(|| promising_cells(position));
    let (mut own_cells, mut reply_cells) = (cells_of(position), None);
    let score = |_: &[Action], end: &Position| lead(end, seat);
    let mut replies = TurnWalker::with_endings(ENDINGS);
    let (mut best, mut best_score) = (None, i32::MIN);
    for _ in 0..=u8::from(is_large) {
        for (action, end) in ranked_turns((position, seat), first, rng, narrow(own_cells), score) {
            // One turn changes little on a large board, but the stack that has moved invites a ring on top.
            let moved = end.stacks_of(seat) - position.stacks_of(seat);
            let cells = reply_cells
                .get_or_insert_with(|| cells_of(&end))
                .map(|cells| cells | moved);
            let mut worst = final_score(&end, seat).unwrap_or(WON);
            replies.find(&end, narrow(cells), |_, end| {
                worst = worst.min(lead(end, seat));
                worst <= best_score.max(-WON)
            });
            if worst > best_score {
                (best, best_score) = (Some(action), worst);
            }
            let patience = if best_score == -WON { DESPAIR } else { 1 };
            if best_score == WON || replies.walked() > patience * REPLIES[usize::from(is_large)] {
                break;
            }
        }
        if best_score > -WON {
            break;
        }
        // Every promising turn loses, so it tries to take the opponent's cells first.
        own_cells = reply_cells.flatten();
    }
    best
}

/// Narrows a large board, which has some 50,000 turns, to placements on `cells` and to the likeliest moves.
fn narrow(cells: Option<CellSet>) -> impl Fn(&Position, &mut Vec<Action>) {
    move |position, actions| {
        if let Some(cells) = cells {
            prefer(
                actions,
                |it| !matches!(it, Action::Place { to, .. } if !cells.contains(*to)),
            );
            // Where a single ring lands decides who is inside a wall, so it keeps all its moves.
            let anchor = position.anchor();
            if anchor.is_none_or(|cell| position.height(cell) > 1) {
                keep_moves(position, actions, WIDTH.1);
            }
        }
    }
}

/// Judges each cell by the two likeliest moves of one ring from it, which show the lines and regions that a marker
/// there completes.
fn promising_cells(position: &Position) -> CellSet {
    let (mut legal, mut cells, mut walker) = (Vec::new(), Vec::new(), TurnWalker::with_endings(2));
    position.legal(&mut legal);
    for action in legal {
        if let (Action::Place { to, count: 1 }, Some(seat)) = (action, position.to_move()) {
            let (mut placed, mut best) = (position.clone(), -WON);
            placed.apply(action);
            let narrow = |position: &Position, actions: &mut _| keep_moves(position, actions, 2);
            walker.find(&placed, narrow, |_, end| {
                best = best.max(lead(end, seat));
                false
            });
            // The key scatters equal cells over the board.
            cells.push((Reverse(best), placed.key(), to));
        }
    }
    cells.sort_unstable();
    cells.iter().take(WIDTH.0).map(|(.., cell)| *cell).collect()
}

/// Keeps `width` moves of each stack: those that meet the most markers and stacks, and then the shortest.
fn keep_moves(position: &Position, actions: &mut Vec<Action>, width: usize) {
    let (Some(seat), Phase::Movement) = (position.to_move(), position.phase()) else {
        return;
    };
    let geometry = position.geometry();
    actions.sort_by_cached_key(|action| {
        let (&Action::Move { from, to } | &Action::Capture { from, to, .. }) = action else {
            return None;
        };
        let (direction, distance) = geometry.direction_and_distance(from, to)?;
        let is_met = |cell: &&_| position.content(**cell) != CellContent::Empty;
        let met = geometry.ray(from, direction)[..distance]
            .iter()
            .filter(is_met);
        Some((Reverse(met.count()), distance))
    });
    let stacks = position
        .anchor()
        .map_or(position.stacks_of(seat).len(), |_| 1);
    actions.truncate(width * stacks.max(1));
}

/// The worth of `seat` less that of its strongest opponent.
fn lead(position: &Position, seat: Seat) -> i32 {
    final_score(position, seat).unwrap_or_else(|| {
        let seats = position.configuration().seats();
        let others = seats.filter(|it| *it != seat).map(|it| worth(position, it));
        worth(position, seat) - others.max().unwrap_or(0)
    })
}

/// The weights were tuned in games of this player against itself. A ring in hand is a turn that can be used freely, and
/// rings and cells count more as they near a win.
fn worth(position: &Position, seat: Seat) -> i32 {
    let (configuration, score) = (position.configuration(), position.score(seat));
    let [hand, rings, cells] = [score.hand, score.eliminated, score.territory].map(i32::from);
    let stacks = position.stacks_of(seat).len() as i32;
    let markers = position.markers_of(seat).len() as i32;
    rings * 200
        + rings * rings * 85 / configuration.elimination_threshold() as i32
        + cells * 20
        + cells * cells * 190 / configuration.territory_threshold() as i32
        + hand * 220
        + stacks * 20
        + markers * 14
        - i32::from(hand + stacks == 0) * 750
}
