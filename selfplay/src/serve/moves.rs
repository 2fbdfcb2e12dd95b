//! The handlers of `/v1/move`, `/v1/predict` and `/v1/players`.

use std::time::Duration;

use crate::routes::play::{MOVE_BYTES_MAX, PREDICT_BYTES_MAX};
use axum::Json;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::Response;
use riftmesh_api::play::{
    MoveAnswer, MoveProbability, MoveRequest, POSITIONS_MAX, PlayersAnswer, PositionPrediction,
    PredictAnswer, PredictRequest,
};
use riftmesh_httpd::answer::json;
use riftmesh_httpd::error::ApiError;
use riftmesh_learning::matches::analysis::{AnalysisResult, AnalysisTask, SearchEffort};
use riftmesh_rules::{Position, RuleOptions, Seat, notation};
use serde::Serialize;

use super::body::{blocking_if, invalid, invalid_position, read_json};
use super::state::{SEARCH_TIME_MAX, ServeCall};
use crate::engine::game::position_of;
use crate::engine::levels::{SIMULATIONS_DEFAULT, effort_of};

/// More positions, or more moves, take over a millisecond to read or write.
const FEW_POSITIONS: usize = 16;
const FEW_MOVES: usize = 256;

pub async fn choose_move(call: ServeCall, request: Request) -> Result<Response, ApiError> {
    let request: MoveRequest = read_json(request, MOVE_BYTES_MAX).await?;
    let effort = effort(&request, call.simulations_max).map_err(invalid)?;
    let position = blocking_if(request.moves.len() > FEW_MOVES, || position_of(&request))
        .map_err(invalid_position)?;
    let task = AnalysisTask::new(
        position.clone(),
        effort,
        request.seed.unwrap_or_else(rand::random),
    );
    let (mut result, model) = call.search(task).await?;
    result.probabilities.sort_by(|a, b| b.1.total_cmp(&a.1));
    let describe = |&(action, probability)| MoveProbability {
        action: notation::format(&position, action),
        probability,
    };
    respond(&MoveAnswer {
        action: notation::format(&position, result.line[0]),
        seat: position.to_move().map_or(0, Seat::number),
        probabilities: result.probabilities.iter().map(describe).collect(),
        line: result.line_text(&position),
        values: result.values,
        simulations: result.simulations,
        milliseconds: call.elapsed_ms(),
        model,
    })
}

/// Returns the effort that `request` asks for. A budget that it leaves open stays within `simulations_max`.
fn effort(request: &MoveRequest, simulations_max: u32) -> Result<SearchEffort, String> {
    let time = request
        .milliseconds
        .map(|ms| Duration::from_millis(ms.into()));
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

pub async fn predict(call: ServeCall, request: Request) -> Result<Response, ApiError> {
    let PredictRequest { positions } = read_json(request, PREDICT_BYTES_MAX).await?;
    let count = positions.len();
    if !(1..=POSITIONS_MAX).contains(&count) {
        return Err(invalid(format!(
            "positions: expected 1 to {POSITIONS_MAX}, found {count}"
        )));
    }
    let parse = |(index, text): (usize, &String)| {
        Position::parse(text.trim(), RuleOptions::default())
            .map_err(|error| invalid_position(format!("positions[{index}]: {error}")))
    };
    let positions = blocking_if(count > FEW_POSITIONS, || {
        positions
            .iter()
            .enumerate()
            .map(parse)
            .collect::<Result<Vec<_>, _>>()
    })?;
    let results = call.evaluate(&positions).await?;
    blocking_if(count > FEW_POSITIONS, || {
        let predictions = positions
            .iter()
            .zip(results)
            .map(|(position, result)| prediction(&call, position, result))
            .collect::<Result<_, _>>()?;
        respond(&PredictAnswer { predictions })
    })
}

fn prediction(
    call: &ServeCall,
    position: &Position,
    result: AnalysisResult,
) -> Result<PositionPrediction, ApiError> {
    let (moves, probabilities) = result
        .probabilities
        .into_iter()
        .map(|(action, probability)| (notation::format(position, action), probability))
        .unzip();
    Ok(PositionPrediction {
        moves,
        probabilities,
        values: result.values,
        model: call.model(position)?.label.clone(),
    })
}

pub async fn players(call: ServeCall) -> Json<PlayersAnswer> {
    Json(PlayersAnswer {
        players: call.models.labels().cloned().collect(),
    })
}

fn respond(answer: &impl Serialize) -> Result<Response, ApiError> {
    serde_json::to_string(answer).map(json).map_err(|error| {
        ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "internal",
            error.to_string(),
        )
    })
}
