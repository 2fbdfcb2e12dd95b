//! Evaluations for the game server's spectators.

use axum::Json;
use axum::extract::Request;
use riftmesh_httpd::error::ApiError;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use super::game_state::{ServerGame, ServerPlayer};
use super::{Answer, Call, now, read_request, seat_index};
use crate::serve::body::invalid_position;
use crate::serve::state::ServeCall;

/// The `engine_profile` of an answer without numbers.
const UNSUPPORTED: &str = "unsupported";

/// Asks for the evaluation of a game.
#[derive(Deserialize, JsonSchema)]
pub struct AiEvaluateRequest {
    game_state: ServerGame,
    /// The default is the player to move.
    player_number: Option<u8>,
}

pub async fn for_player(call: Call, request: Request) -> Answer {
    let (call, request): (_, AiEvaluateRequest) = (call?, read_request(request).await?);
    let game = request.game_state;
    let seat = seat_index(&game, request.player_number.unwrap_or(game.current_player))?;
    let (values, profile) = match values(&call, &game).await {
        Ok(found) => found,
        Err(error) => {
            let reason = call.notices().unsupported(&game, error)?;
            return Ok(Json(json!({
                "score": null, "breakdown": {}, "engine_profile": UNSUPPORTED, "unsupported": reason,
            })));
        }
    };
    let score = 2.0 * values[seat] - 1.0;
    let breakdown = json!({ "total": score, "win_probability": values[seat] });
    Ok(Json(
        json!({ "score": score, "breakdown": breakdown, "engine_profile": profile }),
    ))
}

pub async fn for_all(call: Call, request: Request) -> Answer {
    let (call, request): (_, AiEvaluateRequest) = (call?, read_request(request).await?);
    let game = request.game_state;
    let mut answer = json!({
        "engine_profile": UNSUPPORTED,
        "board_type": game.board_type,
        "game_id": game.id,
        "move_number": game.move_history.len(),
        "per_player": {},
        "evaluation_scale": "win_probability",
        "generated_at": now(),
    });
    let (values, profile) = match values(&call, &game).await {
        Ok(found) => found,
        Err(error) => {
            answer["unsupported"] = call.notices().unsupported(&game, error)?.into();
            return Ok(Json(answer));
        }
    };
    answer["engine_profile"] = profile.into();
    for player in &game.players {
        let value = values[seat_index(&game, player.player_number)?];
        answer["per_player"][player.player_number.to_string()] = json!({
            "totalEval": value,
            "winProbability": value,
            "territoryEval": lead(&game, player, |player| player.territory_spaces),
            "ringEval": lead(&game, player, |player| player.eliminated_rings),
        });
    }
    Ok(Json(answer))
}

/// Returns by how much `player` is ahead of its best rival in `count`.
fn lead(game: &ServerGame, player: &ServerPlayer, count: fn(&ServerPlayer) -> u16) -> i32 {
    let own = player.player_number;
    let rivals = game.players.iter().filter(|it| it.player_number != own);
    i32::from(count(player)) - i32::from(rivals.map(count).max().unwrap_or(0))
}

/// Returns each seat's probability of winning, and the name of its source.
async fn values(call: &ServeCall, game: &ServerGame) -> Result<(Vec<f32>, String), ApiError> {
    if game.is_over() {
        let seats = game.configuration().map_err(invalid_position)?.seats();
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
