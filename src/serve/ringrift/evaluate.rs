//! Evaluations for the game server's spectators.

use axum::Json;
use axum::extract::Request;
use riftmesh_node::http::error::ApiError;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, json};

use super::game_state::{ServerGame, ServerPlayer};
use super::{Answer, BODY_BYTES_MAX, Call, now, seat_index};
use crate::serve::body::{invalid, invalid_position, read_json};
use crate::serve::state::ServeCall;

/// Asks for the evaluation of a game.
#[derive(Deserialize, JsonSchema)]
pub struct AiEvaluateRequest {
    game_state: ServerGame,
    /// The default is the player to move.
    player_number: Option<u8>,
}

pub async fn for_player(call: Call, request: Request) -> Answer {
    let request: AiEvaluateRequest = read_json(request, BODY_BYTES_MAX).await?;
    let game = request.game_state;
    let seat = seat_index(&game, request.player_number.unwrap_or(game.current_player))?;
    let (values, profile) = values(&call?, &game).await?;
    let score = 2.0 * values[seat] - 1.0;
    let breakdown = json!({ "total": score, "win_probability": values[seat] });
    Ok(Json(
        json!({ "score": score, "breakdown": breakdown, "engine_profile": profile }),
    ))
}

pub async fn for_all(call: Call, request: Request) -> Answer {
    let request: AiEvaluateRequest = read_json(request, BODY_BYTES_MAX).await?;
    let game = request.game_state;
    let (values, profile) = values(&call?, &game).await?;
    let mut per_player = Map::new();
    for player in &game.players {
        let value = values[seat_index(&game, player.player_number)?];
        let evaluation = json!({
            "totalEval": value,
            "winProbability": value,
            "territoryEval": lead(&game, player, |player| player.territory_spaces),
            "ringEval": lead(&game, player, |player| player.eliminated_rings),
        });
        per_player.insert(player.player_number.to_string(), evaluation);
    }
    Ok(Json(json!({
        "engine_profile": profile,
        "board_type": game.board_type,
        "game_id": game.id,
        "move_number": game.move_history.len(),
        "per_player": per_player,
        "evaluation_scale": "win_probability",
        "generated_at": now(),
    })))
}

/// Returns by how much `player` is ahead of its best rival in `count`.
fn lead(game: &ServerGame, player: &ServerPlayer, count: fn(&ServerPlayer) -> u16) -> i32 {
    let rivals = game
        .players
        .iter()
        .filter(|other| other.player_number != player.player_number);
    i32::from(count(player)) - i32::from(rivals.map(count).max().unwrap_or(0))
}

/// Returns each seat's probability of winning, and the name of its source.
async fn values(call: &ServeCall, game: &ServerGame) -> Result<(Vec<f32>, String), ApiError> {
    if game.is_over() {
        let seats = game.configuration().map_err(invalid)?.seats();
        let won = seats.map(|seat| f32::from(game.winner == Some(seat.number())));
        return Ok((won.collect(), "result".to_owned()));
    }
    let position = game.position().map_err(invalid_position)?;
    let model = &call.model(&position)?.label;
    let profile = match model.hash {
        Some(hash) => format!("{} {hash}", model.name),
        None => model.name.clone(),
    };
    Ok((call.evaluate(&[position]).await?.remove(0).values, profile))
}
