//! Raises budget, batch and shape as a run matures. See `docs/adr/0070-a-loop-that-grows.md`.
//!
//! Nothing is stored: the values follow from the ledger and the registry, so a new leader arrives at the same ones.

use std::fmt::Display;

use riftmesh_api::answers::ValueSource;
use riftmesh_base::{ConfigurationName, NetShape};
use riftmesh_learning::net::evaluator::dims_of;
use riftmesh_learning::net::weights::Layout;
use riftmesh_statemachine::State;
use riftmesh_statemachine::models::{RejectReason, StoredModel};

use super::list::ListEntry;
use super::settings::LoopSettings;

/// Budget, batch and the rows between trainings double at each of these numbers of games.
const DOUBLING_GAMES: [u64; 3] = [40_000, 160_000, 640_000];
/// A shape has reached its limit when this many times the champion's rows do not make a better network.
const STALL_FACTOR: u64 = 2;

/// Raises those values of `entry` that nobody has set, and notes the reasons in it.
pub fn grow(entry: &mut ListEntry, state: &State) {
    let usual = entry.settings.clone();
    let games = state.ledger(&usual.configuration).games;
    if let Some(last) = DOUBLING_GAMES.iter().rposition(|from| games >= *from) {
        let factor = 2 << last;
        let reason = format!("over {} games", DOUBLING_GAMES[last]);
        // Jobs on a GPU, or with a fixed number of games, cannot shrink as the budget grows.
        let jobs_shrink =
            usual.games_per_job.is_none() && !state.sessions().any(|session| session.cuda);
        if jobs_shrink
            && let Some(budget) = choose(
                entry,
                "budget",
                usual.selfplay_simulations * factor,
                &reason,
            )
        {
            entry.settings.selfplay_simulations = budget;
        }
        if let Some(batch) = choose(entry, "batch", usual.batch * factor, &reason) {
            entry.settings.batch = batch;
        }
        if let Some(rows) = choose(
            entry,
            "training-rows",
            usual.rows_step * u64::from(factor),
            &reason,
        ) {
            entry.settings.rows_step = rows;
        }
    }
    if let Some((shape, reason)) = due_shape(&usual, state)
        && shape > usual.shape
        && let Some(shape) = choose(entry, "shape", shape, &reason)
    {
        entry.settings.shape = shape;
    }
}

/// True if the loop may choose the value of `key`.
pub fn is_free(entry: &ListEntry, key: &str) -> bool {
    let mut values = entry.values.iter();
    entry.settings.grows
        && values.any(|shown| {
            shown.key == key && matches!(shown.source, ValueSource::Preset | ValueSource::Board)
        })
}

/// Notes `value` as the choice for `key` and returns it, if that key is free.
fn choose<T: Display>(entry: &mut ListEntry, key: &str, value: T, reason: &str) -> Option<T> {
    if !is_free(entry, key) {
        return None;
    }
    let shown = entry.values.iter_mut().find(|shown| shown.key == key)?;
    shown.chosen = Some(format!("{value}; {reason}"));
    Some(value)
}

/// Returns the champion's shape, or the next one if it has stalled and the window has a row for each parameter.
fn due_shape(settings: &LoopSettings, state: &State) -> Option<(NetShape, String)> {
    let name = &settings.configuration;
    let champion = state.model(name, state.champion(name)?)?;
    let own: NetShape = champion.record.shape.parse().ok()?;
    let configuration = name.try_into().ok()?;
    let has_stalled = |next: &NetShape| {
        let newest = state
            .models(name)
            .filter(|model| is_trained_here(state, name, model))
            .filter(|model| shows_stall(model, champion, *next))
            .last();
        newest.is_some_and(|model| {
            settings.window(model.record.rows)
                >= Layout::new(dims_of(*next, configuration)).len() as u64
        })
    };
    let next = NetShape::ALL
        .into_iter()
        .find(|shape| *shape > own)
        .filter(has_stalled);
    Some(match next {
        Some(next) => (next, format!("{own} has stalled")),
        None => (own, "the champion's".to_owned()),
    })
}

/// A transferred or imported network has no parent here, and says nothing about this run's progress.
pub fn is_trained_here(state: &State, name: &ConfigurationName, model: &StoredModel) -> bool {
    (model.record.parent).is_some_and(|parent| state.model(name, parent).is_some())
}

fn shows_stall(model: &StoredModel, champion: &StoredModel, next: NetShape) -> bool {
    let is_no_better = model.record.shape == champion.record.shape
        && model.record.steps >= champion.record.steps
        && model.rejected_for() == Some(RejectReason::FailedTest)
        && model.evidence.wins <= model.evidence.losses;
    // The registry forgets that rejection in time, but not the networks that are trained because of it.
    (is_no_better || model.record.shape == next.name())
        && model.number > champion.number
        && model.record.rows >= champion.record.rows.saturating_mul(STALL_FACTOR)
}

#[cfg(test)]
#[path = "growth_tests.rs"]
mod tests;
