//! The handlers of `/v1/move`, `/v1/predict` and `/v1/players`.

use axum::Json;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::Response;
use riftmesh_api::play::{
    AnalysisAnswer, AnalysisRequest, MoveRequest, PlayersAnswer, PredictAnswer, PredictRequest,
};
use riftmesh_httpd::answer::json;
use riftmesh_httpd::error::ApiError;
use riftmesh_learning::matches::analysis::AnalysisSpec;
use riftmesh_play::game::{play_forced, position_of};
use riftmesh_play::moves::{effort, move_answer, parse_positions, position_count, prediction};
use serde::Serialize;

use super::body::{blocking_if, invalid, invalid_position, read_json};
use super::state::ServeCall;
use crate::routes::play::{MOVE_BYTES_MAX, PREDICT_BYTES_MAX};

/// More positions, or more moves, take over a millisecond to read or write.
const FEW_POSITIONS: usize = 16;
const FEW_MOVES: usize = 256;

pub async fn choose_move(call: ServeCall, request: Request) -> Result<Response, ApiError> {
    let request: AnalysisRequest = read_json(request, MOVE_BYTES_MAX).await?;
    let skips_forced = request.skip_forced;
    let (wants_territory, request) = (request.territory, MoveRequest::from(request));
    let effort = effort(&request, call.simulations_max).map_err(invalid)?;
    let mut position = blocking_if(request.moves.len() > FEW_MOVES, || position_of(&request))
        .map_err(invalid_position)?;
    if skips_forced {
        play_forced(&mut position).map_err(invalid_position)?;
    }
    let seed = request.seed.unwrap_or_else(rand::random);
    let spec = AnalysisSpec::new(position.clone(), effort, seed);
    let (result, model) = call.search(spec).await?;
    let territory = match wants_territory {
        true => Some(call.territory(&position, seed).await?),
        false => None,
    };
    respond(&AnalysisAnswer {
        answer: move_answer(&position, result, model, call.elapsed_ms()),
        territory,
    })
}

pub async fn predict(call: ServeCall, request: Request) -> Result<Response, ApiError> {
    let request: PredictRequest = read_json(request, PREDICT_BYTES_MAX).await?;
    let count = position_count(&request).map_err(invalid)?;
    let positions = blocking_if(count > FEW_POSITIONS, || parse_positions(&request))
        .map_err(invalid_position)?;
    let results = call.evaluate(&positions).await?;
    blocking_if(count > FEW_POSITIONS, || {
        let predictions = positions
            .iter()
            .zip(results)
            .map(|(position, result)| Ok(prediction(position, result, call.model(position)?)))
            .collect::<Result<_, ApiError>>()?;
        respond(&PredictAnswer { predictions })
    })
}

pub async fn players(call: ServeCall) -> Json<PlayersAnswer> {
    Json(PlayersAnswer {
        players: call.models.labels().cloned().collect(),
    })
}

fn respond(answer: &impl Serialize) -> Result<Response, ApiError> {
    let status = StatusCode::INTERNAL_SERVER_ERROR;
    let failed = |error: serde_json::Error| ApiError::new(status, "internal", error.to_string());
    serde_json::to_string(answer).map(json).map_err(failed)
}
