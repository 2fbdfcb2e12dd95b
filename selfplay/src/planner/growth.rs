//! Raises budget, batch and shape as a run matures. See `docs/adr/0070-a-loop-that-grows.md`.
//!
//! Nothing is stored: the values follow from the replicated state, so a new leader arrives at the same ones.

use std::fmt::Display;

use riftmesh_api::answers::ValueSource;
use riftmesh_base::{ConfigurationName, NetShape};
use riftmesh_learning::CHUNK_ROWS;
use riftmesh_learning::net::compatibility::dims_of;
use riftmesh_learning::net::weights::Layout;
use riftmesh_statemachine::State;
use riftmesh_statemachine::models::{RejectReason, StoredModel};

use super::list::ListEntry;
use super::settings::LoopSettings;
use crate::promotion::origin::{NetworkOrigin, with_origins};

/// Budget, batch and the rows between trainings double at each of these numbers of games.
const DOUBLING_GAMES: [u64; 3] = [40_000, 160_000, 640_000];
/// A trainer's cores raise the batch no further than the games do.
const BATCH_MAX: u32 = 512;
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
        scale_steps(entry, factor, &reason);
    }
    grow_shape(entry, state);
}

/// Trains the champion's shape, in turns with the next one if it has stalled.
fn grow_shape(entry: &mut ListEntry, state: &State) -> Option<()> {
    let name = &entry.settings.configuration;
    let champion = state.model(name, state.champion(name)?)?;
    let own: NetShape = champion.record.shape.parse().ok()?;
    let next = shape_after_stall(&entry.settings, state, champion, own);
    let newest = state.models(name).last()?;
    let (shape, reason) = match next {
        Some(next) if newest.record.shape != next.name() => {
            (next, format!("in turns with {own}, which has stalled"))
        }
        // The stall may be chance, and the next shape may never win.
        Some(next) => (own, format!("has stalled; in turns with {next}")),
        None if own > entry.settings.shape => (own, "the champion's".to_owned()),
        None => return None,
    };
    entry.settings.shape = choose(entry, "shape", shape, &reason)?;
    entry.settings.trains_two_shapes = next.is_some();
    Some(())
}

/// Raises the batch until a step has work for `cores`, unless it is set.
pub fn occupy_cores(entry: &mut ListEntry, cores: u32) {
    let wanted = cores.saturating_mul(CHUNK_ROWS as u32).min(BATCH_MAX);
    if let Some(doublings @ 1..) = (wanted / entry.settings.batch).checked_ilog2()
        && is_free(entry, "batch")
    {
        scale_steps(
            entry,
            1 << doublings,
            &format!("for {cores} cores of the trainer"),
        );
    }
}

/// Multiplies the batch, and with it the rows between trainings, so that these keep their number of steps.
fn scale_steps(entry: &mut ListEntry, factor: u32, reason: &str) {
    let (batch, rows) = (entry.settings.batch, entry.settings.rows_step);
    if let Some(batch) = choose(entry, "batch", batch * factor, reason) {
        entry.settings.batch = batch;
    }
    if let Some(rows) = choose(entry, "training-rows", rows * u64::from(factor), reason) {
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

/// Notes `value` as the choice for `key` and returns it, if that key is free.
fn choose<T: Display>(entry: &mut ListEntry, key: &str, value: T, reason: &str) -> Option<T> {
    if !is_free(entry, key) {
        return None;
    }
    let shown = entry.values.iter_mut().find(|shown| shown.key == key)?;
    shown.chosen = Some(format!("{value}; {reason}"));
    Some(value)
}

/// Returns the shape after the champion's `own`, if that has stalled and the window has a row for each parameter.
fn shape_after_stall(
    settings: &LoopSettings,
    state: &State,
    champion: &StoredModel,
    own: NetShape,
) -> Option<NetShape> {
    let name = &settings.configuration;
    let next = NetShape::ALL.into_iter().find(|shape| *shape > own)?;
    let stalled = trained_here(state, name).filter(|model| shows_stall(model, champion, next));
    let window = settings.window(stalled.last()?.record.rows);
    let parameters = Layout::new(dims_of(next, name.try_into().ok()?)).len();
    (window >= parameters as u64).then_some(next)
}

/// Returns the networks that show this run's progress, oldest first.
pub fn trained_here<'a>(
    state: &'a State,
    name: &'a ConfigurationName,
) -> impl Iterator<Item = &'a StoredModel> {
    with_origins(state.models(name))
        .filter_map(|(model, origin)| (origin == NetworkOrigin::Continued).then_some(model))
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
