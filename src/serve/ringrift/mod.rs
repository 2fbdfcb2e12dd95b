//! The routes that RingRift's game server expects of its AI service.

mod choice;
mod error;
mod evaluate;
mod game_state;
mod ladder;
mod moves;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::Json;
use axum::extract::Request;
use axum::handler::Handler;
use riftmesh_api::dates::rfc3339;
use riftmesh_base::Scope;
use riftmesh_base::time::wall_clock;
use riftmesh_learning::analysis::{AnalysisTask, SearchEffort};
use riftmesh_node::http::error::ApiError;
use riftmesh_node::http::route::{Access, Route};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::error::{DetailBody, DetailError};
use self::game_state::ServerGame;
use super::body::{invalid, invalid_position, read_json};
use super::state::{ServeCall, ServeState};
use crate::engine::levels::effort_of;

/// Requests carry the whole history, about 1 kB a move.
const BODY_BYTES_MAX: usize = 8 << 20;
const DIFFICULTY_DEFAULT: u8 = 5;
/// The game server's name for our search.
const AI_TYPE: &str = "gumbel_mcts";

/// A call, or its rejection, which handlers convert to a [`DetailError`].
type Call = Result<ServeCall, ApiError>;
type Answer<T = Value> = Result<Json<T>, DetailError>;

/// Returns the game server's routes.
pub fn routes(state: &Arc<ServeState>) -> Vec<Route> {
    let routes = [
        Route::get(
            "/health",
            Access::Public,
            "Tells RingRift that moves can be asked for.",
            health,
            Arc::clone(state),
        )
        .answers::<Value>(),
        Route::get(
            "/internal/ladder/health",
            Scope::Play,
            "Lists the player behind each difficulty.",
            ladder::tiers,
            Arc::clone(state),
        )
        .query::<ladder::LadderFilter>()
        .answers::<Value>(),
        post(
            "/ai/move",
            "Chooses a move for RingRift.",
            choose_move,
            state,
        )
        .body::<AiMoveRequest>()
        .answers::<AiMoveAnswer>(),
        post(
            "/ai/evaluate",
            "Evaluates a game for one player.",
            evaluate::for_player,
            state,
        )
        .body::<evaluate::AiEvaluateRequest>()
        .answers::<Value>(),
        post(
            "/ai/evaluate_position",
            "Evaluates a game for all players.",
            evaluate::for_all,
            state,
        )
        .body::<evaluate::AiEvaluateRequest>()
        .answers::<Value>(),
        post(
            "/ai/choice/{kind}",
            "Selects one of RingRift's options.",
            choice::choose,
            state,
        )
        .body::<choice::AiChoiceRequest>()
        .answers::<Value>(),
    ];
    routes.map(Route::fails_with::<DetailBody>).into()
}

fn post<T: 'static>(
    path: &'static str,
    summary: &'static str,
    handler: impl Handler<T, Arc<ServeState>>,
    state: &Arc<ServeState>,
) -> Route {
    Route::post(path, Scope::Play, summary, handler, Arc::clone(state)).body_limit(BODY_BYTES_MAX)
}

async fn health(call: Call) -> Answer {
    call?;
    Ok(Json(json!({ "status": "healthy" })))
}

/// The game server also sends `ai_type`, which it derives from the difficulty. It is ignored.
#[derive(Deserialize, JsonSchema)]
struct AiMoveRequest {
    game_state: ServerGame,
    player_number: u8,
    difficulty: Option<u8>,
    seed: Option<u32>,
}

#[derive(Default, Serialize, JsonSchema)]
struct AiMoveAnswer {
    /// Null if the player is not to move.
    #[serde(rename = "move")]
    action: Option<Value>,
    /// From -1, a certain loss for the player, to 1.
    evaluation: f32,
    thinking_time_ms: u64,
    ai_type: &'static str,
    difficulty: u8,
    heuristic_profile_id: Option<String>,
    use_neural_net: bool,
    /// The model's name.
    nn_model_id: Option<String>,
    /// The hash of its weights.
    nn_checkpoint: Option<String>,
    nnue_checkpoint: Option<String>,
}

async fn choose_move(call: Call, request: Request) -> Answer<AiMoveAnswer> {
    let (call, request): (_, AiMoveRequest) = (call?, read_json(request, BODY_BYTES_MAX).await?);
    let (difficulty, effort) = level(request.difficulty)?;
    let game = request.game_state;
    let seat = seat_index(&game, request.player_number)?;
    let mut answer = AiMoveAnswer {
        ai_type: AI_TYPE,
        difficulty,
        ..AiMoveAnswer::default()
    };
    if game.is_over() || game.current_player != request.player_number {
        return Ok(Json(answer));
    }
    let position = game.position().map_err(invalid_position)?;
    let seed = request
        .seed
        .map(u64::from)
        .or(game.rng_seed)
        .unwrap_or_else(rand::random);
    let mut task = AnalysisTask::new(position.clone(), effort, seed);
    // `skip_capture` is legal, but missing from the moves that the game server accepts.
    task.must_capture = true;
    let (result, model) = call.search(task).await?;
    let mut action = moves::describe(&position, result.line[0]);
    let number = game.move_history.len() + 1;
    action["id"] = format!("riftmesh-{number}").into();
    action["moveNumber"] = number.into();
    action["timestamp"] = now().into();
    action["thinkTime"] = call.elapsed_ms().into();
    answer.action = Some(action);
    answer.evaluation = 2.0 * result.values[seat] - 1.0;
    answer.thinking_time_ms = call.elapsed_ms();
    answer.use_neural_net = model.hash.is_some();
    answer.nn_checkpoint = model.hash.map(|hash| hash.to_string());
    match model.hash {
        Some(_) => answer.nn_model_id = Some(model.name),
        None => answer.heuristic_profile_id = Some(model.name),
    }
    Ok(Json(answer))
}

fn level(difficulty: Option<u8>) -> Result<(u8, SearchEffort), ApiError> {
    let level = difficulty.unwrap_or(DIFFICULTY_DEFAULT);
    let effort = effort_of(level).map_err(|error| invalid(format!("difficulty: {error}")))?;
    Ok((level, effort))
}

fn seat_index(game: &ServerGame, number: u8) -> Result<usize, ApiError> {
    let players = game.configuration().map_err(invalid)?.players();
    let index = usize::from(number)
        .checked_sub(1)
        .filter(|index| *index < players);
    index.ok_or_else(|| {
        invalid(format!(
            "player_number: expected 1 to {players}, found {number}"
        ))
    })
}

fn now() -> Option<String> {
    rfc3339(wall_clock())
}
