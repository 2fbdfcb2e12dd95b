//! Adjusts the values that nobody has set as a run matures. See `docs/adr/0041-the-newest-network-plays.md`.
//!
//! Nothing is stored: the values follow from the replicated state, so a new leader arrives at the same ones.

use std::fmt::Display;

use riftmesh_api::answers::ValueSource;
use riftmesh_base::{Millis, NetShape, Recipe};
use riftmesh_learning::train::growth_steps;
use riftmesh_statemachine::State;

use super::list::ListEntry;
use super::usage::LoopUsage;
use crate::promotion::lineage::{NetworkOrigin, with_origins};

/// Budget, batch and the rows between trainings double for the first time at this number of games.
const FIRST_DOUBLING_GAMES: u64 = 40_000;
const DOUBLINGS_MAX: u32 = 3;
/// The games that the second shape needs. Each further one needs four times as many.
const SECOND_SHAPE_GAMES: u64 = 160_000;
/// Play has outrun training if its budget has been raised to this percentage within that time.
const OUTRUN: (u64, Millis) = (125, Millis::from_secs(300));

/// Adjusts `entry` to the cluster's run, and notes the reasons in it.
pub fn grow(entry: &mut ListEntry, state: &State) {
    let name = &entry.settings.configuration;
    let champion = state.champion(name).and_then(|it| state.model(name, it));
    let ledger = state.ledger(name);
    grow_with_games(entry, ledger.games, ledger.rows);
    if let Some(shape) = champion.and_then(|model| model.record.shape.parse().ok()) {
        follow_shape(entry, shape);
        if shape == entry.settings.shape {
            grow_shape(entry, state, ledger.games);
        }
    }
}

/// Takes the shape after the champion's once there are enough games for it, and more are played than the trainer can
/// read. The choice holds from its first network on.
fn grow_shape(entry: &mut ListEntry, state: &State, games: u64) {
    let reached = NetShape::ALL
        .into_iter()
        .take(1 + growth_steps(games, SECOND_SHAPE_GAMES) as usize);
    let Some(next) = reached
        .into_iter()
        .find(|shape| *shape > entry.settings.shape)
    else {
        return;
    };
    let (settings, (percent, lately)) = (&entry.settings, OUTRUN);
    let usage = LoopUsage::of(state, &settings.configuration);
    let least = u64::from(settings.selfplay_simulations) * percent / 100;
    let has_outrun =
        settings.raises_budget && usage.steady_budget(state.now().since(lately)) >= least;
    // A network from before a change of settings may have had its shape from a person, and so may an import.
    let has_begun = with_origins(state.models(&settings.configuration)).any(|(model, origin)| {
        model.record.shape == next.name()
            && origin == NetworkOrigin::Continued
            && model.registered > usage.since
    });
    let is_due = has_outrun || has_begun;
    if is_due && choose(entry, "shape", next, "play has outrun training") {
        entry.settings.shape = next;
    }
}

/// Takes a champion's `shape` if it is larger, because no training can shrink a network.
pub fn follow_shape(entry: &mut ListEntry, shape: NetShape) {
    if shape > entry.settings.shape && choose(entry, "shape", shape, "the champion's") {
        entry.settings.shape = shape;
    }
}

/// Adjusts `entry` to a run that has played `games` with `rows` in all.
pub fn grow_with_games(entry: &mut ListEntry, games: u64, rows: u64) {
    if entry.settings.outgrows_material {
        // The network's values are only as good as the outcomes that it is still trained on.
        let in_window = games.saturating_mul(entry.settings.window(rows)) / rows.max(1);
        entry.settings.recipe.material_percent = Recipe::material_percent_after(in_window);
    }
    let doublings = growth_steps(games, FIRST_DOUBLING_GAMES).min(DOUBLINGS_MAX);
    let Some(last) = doublings
        .checked_sub(1)
        .filter(|_| entry.settings.starts_small)
    else {
        return;
    };
    let factor = 2 << last;
    let reason = format!("over {} games", FIRST_DOUBLING_GAMES << (2 * last));
    let budget = entry.settings.selfplay_simulations * factor;
    // Jobs with a fixed number of games cannot shrink as the budget grows.
    if entry.settings.games_per_job.is_none() && choose(entry, "budget", budget, &reason) {
        entry.settings.selfplay_simulations = budget;
    }
    let batch = entry.settings.batch * factor;
    if choose(entry, "batch", batch, &reason) {
        entry.settings.batch = batch;
    }
    // Trainings so keep their number of steps.
    let rows = entry.settings.rows_step * u64::from(factor);
    if choose(entry, "training-rows", rows, &reason) {
        entry.settings.rows_step = rows;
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

/// Notes `value` as the choice for `key` and returns true, if that key is free.
fn choose(entry: &mut ListEntry, key: &str, value: impl Display, reason: &str) -> bool {
    let is_free = is_free(entry, key);
    if is_free && let Some(shown) = entry.values.iter_mut().find(|shown| shown.key == key) {
        shown.chosen = Some(format!("{value}; {reason}"));
    }
    is_free
}

#[cfg(test)]
#[path = "growth_tests.rs"]
mod tests;
