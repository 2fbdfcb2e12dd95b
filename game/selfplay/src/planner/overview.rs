//! Describes the planner's view of each configuration for `learn list`, `learn show` and `status`.

use std::collections::BTreeMap;

use riftmesh_api::answers::{LearningAnswer, LearningState, LearningValue};
use riftmesh_base::ConfigurationName;
use riftmesh_learning::step::optimizer::OptimizerSettings;
use riftmesh_statemachine::job::{DeviceNeed, JobKind};

use super::keys::AUTO;
use super::round::RoundInput;
use super::sizing::Sizing;
use super::transfer::transferred_from;
use super::{facts, plan};

const DEVICES: [(DeviceNeed, &str); 2] = [(DeviceNeed::Any, "CPU"), (DeviceNeed::Cuda, "GPU")];

/// Returns an answer for each configuration that is or was on the list.
pub fn overview(round: &RoundInput) -> BTreeMap<ConfigurationName, LearningAnswer> {
    let total: u64 = round.loops.iter().map(|input| input.used.0).sum();
    let answers = round.loops.iter().map(|input| {
        let (effort, sizing) = (&input.effort, input.sizing(&round.fleet));
        let is_learning = effort.state == LearningState::Learning;
        let values = effort.entry.values.iter().map(|value| LearningValue {
            chosen: chosen(value, &sizing).or_else(|| value.chosen.clone()),
            ..value.clone()
        });
        let answer = LearningAnswer {
            state: effort.state,
            weight: input.settings().effort.weight,
            share: effort.share,
            used: (total > 0).then(|| input.used.0 as f64 / total as f64),
            reason: effort.reason.clone(),
            rows_to_training: is_learning.then(|| {
                plan::rows_to_training(&facts::of(&input.copy, &sizing), input.settings())
            }),
            transferred_from: transferred_from(round, input),
            values: values.collect(),
        };
        (effort.name.clone(), answer)
    });
    answers.collect()
}

/// Returns what a value that depends on the cluster amounts to now.
fn chosen(value: &LearningValue, sizing: &Sizing<'_>) -> Option<String> {
    let settings = sizing.settings;
    let per_device = |figure: &dyn Fn(DeviceNeed) -> String| {
        let used = DEVICES.iter().filter(|(it, _)| sizing.slots(*it) > 0);
        let figures = used.map(|(device, name)| format!("{} on a {name}", figure(*device)));
        figures.reduce(|first, second| format!("{first}, {second}"))
    };
    let device = |kind| match sizing.device(kind) {
        DeviceNeed::Any => "any".to_owned(),
        DeviceNeed::Cuda => "cuda".to_owned(),
    };
    match (value.key.as_str(), value.value.as_str()) {
        (
            "opening"
            | "root-visits"
            | "value-weight"
            | "quick-percent"
            | "material-percent"
            | "search-target-percent"
            | "side-heads-percent"
            | "tactics"
            | "optimizer",
            _,
        ) if !settings.sends_recipe => Some("counts from level 10 on".to_owned()),
        ("window", _) => Some(settings.window(sizing.ledger.rows).to_string()),
        // The reason of a grown budget stands until the load raises it further.
        ("budget", _)
            if value.chosen.is_some() && sizing.budget() == settings.selfplay_simulations =>
        {
            None
        }
        ("budget", _) => sizing.overload().map(|load| {
            let budget = sizing.budget();
            format!("{budget}; play is {load:.1} times training's pace")
        }),
        ("rate", AUTO) => Some(OptimizerSettings::of(settings.shape).rate.to_string()),
        ("material-percent", AUTO) => Some(settings.recipe.material_percent.to_string()),
        ("games", AUTO) => per_device(&|device| sizing.selfplay_games(device).to_string()),
        ("job-time", AUTO) => per_device(&|device| sizing.job_time(device).to_string()),
        ("verdict-rows", AUTO) => Some(sizing.verdict_rows().to_string()),
        ("train-device", AUTO) => Some(device(JobKind::Train)),
        ("match-device", AUTO) => Some(device(JobKind::Evaluate)),
        _ => None,
    }
}
