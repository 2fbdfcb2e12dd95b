//! Validates the requests of `/v1/move` and `/v1/predict`, and builds their answers. The caller runs the search.

use std::time::Duration;

use riftmesh_base::game::requests::{
    MoveAnswer, MoveProbability, MoveRequest, POSITIONS_MAX, PositionPrediction, PredictRequest,
    ServedModel,
};
use riftmesh_learning::matches::analysis::{AnalysisResult, SearchEffort};
use riftmesh_rules::{Position, RuleOptions, Seat, notation};

use crate::levels::{SIMULATIONS_DEFAULT, effort_of};
use crate::models::LoadedModel;

/// The time after which any search plays its best move so far.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(20);

/// Returns the effort that `request` asks for. A budget that it leaves open stays within `simulations_max`. An error
/// starts with the field at fault.
pub fn effort(request: &MoveRequest, simulations_max: u32) -> Result<SearchEffort, String> {
    let milliseconds = request.milliseconds.map(u64::from);
    let time = milliseconds.map(Duration::from_millis);
    match (request.simulations, time, request.level) {
        (simulations, None, None) => Ok(SearchEffort {
            simulations: simulations.unwrap_or(SIMULATIONS_DEFAULT.min(simulations_max)),
            ..SearchEffort::default()
        }),
        (None, Some(time), None) if time > SEARCH_TIME_MAX => Err(format!(
            "milliseconds: the limit is {}",
            SEARCH_TIME_MAX.as_millis()
        )),
        (None, Some(_), None) => Ok(SearchEffort {
            simulations: simulations_max,
            time,
            deepens: true,
            ..SearchEffort::default()
        }),
        (None, None, Some(level)) => effort_of(level).map_err(|error| format!("level: {error}")),
        _ => Err("body: give only one of simulations, milliseconds and level".to_owned()),
    }
}

/// Gives `effort` a time limit if it has none. Fails if it needs more than `simulations_max`.
pub fn limit_effort(effort: &mut SearchEffort, simulations_max: u32) -> Result<(), String> {
    let needed = effort.simulations;
    if needed > simulations_max {
        return Err(format!(
            "this needs {needed} simulations, and your limit is {simulations_max}; ask for fewer or a lower level"
        ));
    }
    effort.time.get_or_insert(SEARCH_TIME_MAX);
    Ok(())
}

pub fn move_answer(
    position: &Position,
    mut result: AnalysisResult,
    model: ServedModel,
    milliseconds: u64,
) -> MoveAnswer {
    result.probabilities.sort_by(|a, b| b.1.total_cmp(&a.1));
    let describe = |&(action, probability)| MoveProbability {
        action: notation::format(position, action),
        probability,
    };
    MoveAnswer {
        action: notation::format(position, result.line[0]),
        seat: position.to_move().map_or(0, Seat::number),
        probabilities: result.probabilities.iter().map(describe).collect(),
        line: result.line_text(position),
        values: result.values,
        simulations: result.simulations,
        milliseconds,
        model,
    }
}

/// Fails if `request` has no positions or too many.
pub fn position_count(request: &PredictRequest) -> Result<usize, String> {
    match request.positions.len() {
        count @ 1..=POSITIONS_MAX => Ok(count),
        count => Err(format!(
            "positions: expected 1 to {POSITIONS_MAX}, found {count}"
        )),
    }
}

/// An error starts with the first position that is invalid.
pub fn parse_positions(request: &PredictRequest) -> Result<Vec<Position>, String> {
    let parse = |(index, text): (usize, &String)| {
        Position::parse(text.trim(), RuleOptions::default())
            .map_err(|error| format!("positions[{index}]: {error}"))
    };
    request.positions.iter().enumerate().map(parse).collect()
}

pub fn prediction(
    position: &Position,
    result: AnalysisResult,
    model: &LoadedModel,
) -> PositionPrediction {
    let (actions, probabilities): (Vec<_>, _) = result.probabilities.into_iter().unzip();
    PositionPrediction {
        moves: notation::format_all(position, &actions),
        probabilities,
        values: result.values,
        model: model.label.clone(),
    }
}
