//! Opponents that measure the learner. They know only the rules, so they cannot share its blind spots.
//!
//! They keep no plan: each action comes from a new search of the rest of the turn. The work is bounded by counts, and
//! chance only breaks ties, so a seed repeats a game on any machine.

mod tricks;
mod two_turn;

use std::cmp::Reverse;

use rand::Rng;
use riftmesh_base::Engine;
use riftmesh_rules::{Action, Position, Seat};

use crate::turns::TurnWalker;
use crate::{heuristic_action, random_action};

/// The score of a won game, above any other.
const WON: i32 = 1 << 30;

/// The approximate number of ends to which the opponents follow each move.
const ENDINGS: u64 = 48;

/// Returns the action of an engine that [needs no network](Engine::is_fixed), and `None` for any other. `actions` are
/// some or all of the legal actions, and at least one.
pub fn fixed_action(
    engine: Engine,
    position: &Position,
    actions: &[Action],
    rng: &mut impl Rng,
) -> Option<Action> {
    let seat = position.to_move()?;
    match engine {
        Engine::Random => Some(random_action(actions, rng)),
        Engine::Heuristic => Some(heuristic_action(position, actions, rng)),
        Engine::TwoTurn => two_turn::action(position, seat, actions, rng),
        Engine::Racer => tricks::race(position, seat, actions, rng),
        Engine::WallBuilder => tricks::build_wall(position, seat, actions, rng),
        _ => None,
    }
}

/// Returns the first action and the end of the turns that begin with one of `first`, by falling `score`. A turn that
/// ends the game comes first or last.
fn ranked_turns(
    (position, seat): (&Position, Seat),
    first: &[Action],
    rng: &mut impl Rng,
    mut narrow: impl FnMut(&Position, &mut Vec<Action>),
    score: impl Fn(&[Action], &Position) -> i32,
) -> impl Iterator<Item = (Action, Position)> {
    let (mut turns, mut first) = (Vec::new(), Some(first));
    let narrow = |position: &Position, actions: &mut Vec<Action>| {
        if let Some(first) = first.take().filter(|first| first.len() < actions.len()) {
            actions.retain(|action| first.contains(action));
        }
        narrow(position, actions);
    };
    TurnWalker::with_endings(ENDINGS).find(position, narrow, |line, end| {
        let score = final_score(end, seat).unwrap_or_else(|| score(line, end));
        turns.push((Reverse((score, rng.next_u32())), line.to_vec()));
        score == WON
    });
    turns.sort_by_key(|(rank, _)| *rank);
    turns.into_iter().map(move |(_, line)| {
        let mut end = position.clone();
        line.iter().for_each(|action| end.apply(*action));
        (line[0], end)
    })
}

fn final_score(position: &Position, seat: Seat) -> Option<i32> {
    let outcome = position.outcome()?;
    Some(if outcome.winner == seat { WON } else { -WON })
}

/// Keeps the actions that are `wanted`, if there are any.
fn prefer(actions: &mut Vec<Action>, wanted: impl Fn(&Action) -> bool) {
    if actions.iter().any(&wanted) {
        actions.retain(wanted);
    }
}
