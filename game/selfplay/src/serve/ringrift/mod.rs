//! The routes that RingRift's game server expects of its AI service.

mod choice;
mod error;
mod evaluate;
mod game_state;
mod history;
mod moves;
mod notices;
mod sandbox;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::Json;
use axum::extract::{Query, Request};
use riftmesh_api::dates::rfc3339;
use riftmesh_api::play::ServedModel;
use riftmesh_base::Scope;
use riftmesh_base::time::wall_clock;
use riftmesh_httpd::error::ApiError;
use riftmesh_httpd::route::{Access, Route, RouteMaker};
use riftmesh_learning::matches::analysis::{AnalysisResult, AnalysisSpec, SearchEffort};
use riftmesh_play::json::parse;
use riftmesh_play::levels::{LEVELS, effort_of};
use riftmesh_rules::{Action, Position};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::error::{DetailBody, DetailError};
use self::game_state::ServerGame;
use self::history::HistoryFilter;
use super::body::{invalid, invalid_position, read_filtered};
use super::state::{ServeCall, ServeState};

pub use self::notices::GameNotices;

/// A request's history takes up to 10 kB a move. It is not kept.
const BODY_BYTES_MAX: usize = 256 << 20;
/// Without its history, a request takes about 200 bytes a move.
const KEPT_BYTES_MAX: usize = 8 << 20;
const DIFFICULTY_DEFAULT: u8 = 5;
/// The game server's name for our search.
const AI_TYPE: &str = "gumbel_mcts";

/// A call, or its rejection, which handlers convert to a [`DetailError`].
type Call = Result<ServeCall, ApiError>;
type Answer<T = Value> = Result<Json<T>, DetailError>;

pub fn routes(state: &Arc<ServeState>) -> Vec<Route> {
    let at = RouteMaker(Arc::clone(state));
    let routes = [
        at.get("/health", Access::Public, health)
            .summary("Tells RingRift that moves can be asked for.")
            .answers::<Value>(),
        at.get("/internal/ladder/health", Scope::Play, tiers)
            .summary("Lists the player behind each difficulty.")
            .query::<LadderFilter>()
            .answers::<Value>(),
        at.post("/ai/move", Scope::Play, choose_move)
            .summary("Chooses a move for RingRift.")
            .body::<AiMoveRequest>()
            .answers::<AiMoveAnswer>(),
        at.post("/ai/evaluate", Scope::Play, evaluate::for_player)
            .summary("Evaluates a game for one player.")
            .body::<evaluate::AiEvaluateRequest>()
            .answers::<Value>(),
        at.post("/ai/evaluate_position", Scope::Play, evaluate::for_all)
            .summary("Evaluates a game for all players.")
            .body::<evaluate::AiEvaluateRequest>()
            .answers::<Value>(),
        at.post("/ai/choice/{kind}", Scope::Play, choice::choose)
            .summary("Selects one of RingRift's options.")
            .body::<choice::AiChoiceRequest>()
            .answers::<Value>(),
    ];
    routes.map(Route::fails_with::<DetailBody>).into()
}

/// Reads a request without its game's history.
async fn read_request<T: DeserializeOwned>(request: Request) -> Result<T, ApiError> {
    let mut filter = HistoryFilter::default();
    let append = move |kept: &mut Vec<u8>, piece: &[u8]| filter.append(kept, piece);
    read_filtered(request, BODY_BYTES_MAX, KEPT_BYTES_MAX, append).await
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
    /// Null if the player is not to move, the game is not supported, or the sandbox cannot play the move.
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
    /// Why the game is not supported.
    #[serde(skip_serializing_if = "Option::is_none")]
    unsupported: Option<String>,
}

async fn choose_move(call: Call, request: Request) -> Answer<AiMoveAnswer> {
    let (call, request): (_, AiMoveRequest) = (call?, read_request(request).await?);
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
    let seed = request.seed.map(u64::from).or(game.rng_seed);
    let seed = seed.unwrap_or_else(rand::random);
    let (position, result, model) = match search(&call, &game, effort, seed).await {
        Ok(found) => found,
        Err(error) => {
            answer.unsupported = Some(call.notices().unsupported(&game, error)?);
            return Ok(Json(answer));
        }
    };
    answer.action = describe(&game, &position, result.line[0]);
    if let Some(action) = &mut answer.action {
        let number = game.move_history.len() + 1;
        action["id"] = format!("riftmesh-{number}").into();
        action["moveNumber"] = number.into();
        action["timestamp"] = now().into();
        action["thinkTime"] = call.elapsed_ms().into();
    }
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

/// Searches the moves that the sender of `game` can play.
async fn search(
    call: &ServeCall,
    game: &ServerGame,
    effort: SearchEffort,
    seed: u64,
) -> Result<(Position, AnalysisResult, ServedModel), ApiError> {
    call.notices().move_asked();
    let position = game.position().map_err(invalid_position)?;
    let restrictions = game.restrictions(&position);
    let mut spec = AnalysisSpec::new(position.clone(), effort, seed);
    spec.restrictions = restrictions.clone();
    let (result, model) = call.search(spec).await?;
    if restrictions.leads_to_long_line(&position, result.line[0]) {
        call.notices().long_line(game);
    }
    Ok((position, result, model))
}

/// Describes the legal `action` as the sender of `game` lists it.
fn describe(game: &ServerGame, position: &Position, action: Action) -> Option<Value> {
    match game.is_sandbox() {
        true => sandbox::describe(position, action),
        false => Some(moves::describe(position, action)),
    }
}

/// Reads the body of `POST /ai/move`, and describes every legal move of its position. An error starts with the field at
/// fault.
pub fn legal_answers(body: &[u8]) -> Result<Vec<Value>, String> {
    let mut kept = Vec::new();
    HistoryFilter::default().append(&mut kept, body);
    let game = parse::<AiMoveRequest>(&kept)?.game_state;
    let position = game.position()?;
    let legal = position.legal_actions().into_iter();
    Ok(legal
        .filter_map(|action| describe(&game, &position, action))
        .collect())
}

fn level(difficulty: Option<u8>) -> Result<(u8, SearchEffort), ApiError> {
    let level = difficulty.unwrap_or(DIFFICULTY_DEFAULT);
    let effort = effort_of(level).map_err(|error| invalid(format!("difficulty: {error}")))?;
    Ok((level, effort))
}

fn seat_index(game: &ServerGame, number: u8) -> Result<usize, ApiError> {
    let players = game.players.len();
    if !(1..=players).contains(&number.into()) {
        let message = format!("player_number: expected 1 to {players}, found {number}");
        return Err(invalid(message));
    }
    Ok(usize::from(number) - 1)
}

fn now() -> Option<String> {
    rfc3339(wall_clock())
}

/// Selects tiers; a missing field matches all.
#[derive(Serialize, Deserialize, JsonSchema)]
struct LadderFilter {
    /// An unknown board has no tiers.
    board_type: Option<String>,
    num_players: Option<usize>,
    difficulty: Option<u8>,
}

async fn tiers(call: Call, Query(filter): Query<LadderFilter>) -> Answer {
    let mut tiers = Vec::new();
    for model in call?.models.labels() {
        let (board, players) = (model.configuration.board(), model.configuration.players());
        if filter.board_type.iter().any(|it| *it != board.to_string())
            || filter.num_players.unwrap_or(players) != players
        {
            continue;
        }
        for difficulty in filter.difficulty.map_or(LEVELS, |one| one..=one) {
            let (_, effort) = level(Some(difficulty))?;
            tiers.push(json!({
                "difficulty": difficulty,
                "board_type": board,
                "num_players": players,
                "ai_type": AI_TYPE,
                "use_neural_net": model.hash.is_some(),
                "model_id": model.name,
                "model_hash": model.hash,
                "randomness": effort.mistakes,
                "simulations": effort.simulations,
            }));
        }
    }
    let summary = json!({ "tiers": tiers.len() });
    Ok(Json(
        json!({ "generated_at": now(), "filters": filter, "summary": summary, "tiers": tiers }),
    ))
}
