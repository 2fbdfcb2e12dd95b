//! Reads jobs that carry no recipe, as 47a9616 stored them: their rules followed from the board and the network.

use riftmesh_api::payload::InitialPlayer;
use riftmesh_base::{NetShape, Recipe};
use riftmesh_learning::Manifest;
use riftmesh_learning::selfplay::SelfPlaySettings;
use riftmesh_learning::train::TrainSettings;
use riftmesh_rules::Board;
use riftmesh_search::TemperatureSchedule;

/// Gives `settings` the recipe and the temperature that such a job means.
pub(super) fn imply_recipe(
    settings: &mut SelfPlaySettings,
    board: Board,
    beginner: InitialPlayer,
    network: Option<&Manifest>,
) {
    let is_large = matches!(board, Board::Square19 | Board::Hexagonal);
    let (opening, until) = if is_large { (32, 40) } else { (12, 15) };
    let recipe = &mut settings.recipe;
    (recipe.opening, recipe.root_visits, recipe.value_weight) = (0, 1, 1);
    if let Some(network) = network {
        let (is_version_2, is_trained) = (network.version >= 2, network.steps > 0);
        let is_trusted = is_version_2 && network.steps >= 300 && network.data.games > 0;
        if is_version_2 && is_trained && settings.temperature.is_none() {
            recipe.opening = opening;
        }
        if is_trusted && settings.full_share < 1.0 {
            recipe.root_visits = 4;
        }
        if is_trusted || (is_trained && network.shape == NetShape::Tiny) {
            recipe.value_weight = 3;
        }
        if is_version_2 && is_large && beginner == InitialPlayer::Heuristic {
            recipe.material_percent = Recipe::material_percent_after(network.data.games);
        }
    }
    settings
        .temperature
        .get_or_insert(TemperatureSchedule::Step { value: 1.0, until });
}

/// Returns the settings that such a training means.
pub(super) fn implied_training(shape: NetShape, parent: Option<&Manifest>) -> TrainSettings {
    let mut settings = TrainSettings::of(shape, &Recipe::default());
    if parent.is_some_and(|parent| parent.steps > 0) {
        settings.optimizer.warmup_steps = 50;
    } else if shape != NetShape::Tiny {
        settings.optimizer.warmup_steps = 500;
    }
    settings
}
