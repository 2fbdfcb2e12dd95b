//! Tells the game server's sandbox which player stands behind each difficulty.

use axum::Json;
use axum::extract::Query;
use riftmesh_play::levels::LEVELS;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{AI_TYPE, Answer, Call, level, now};

/// Selects tiers; a missing field matches all.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct LadderFilter {
    /// An unknown board has no tiers.
    board_type: Option<String>,
    num_players: Option<usize>,
    difficulty: Option<u8>,
}

pub async fn tiers(call: Call, Query(filter): Query<LadderFilter>) -> Answer {
    let mut tiers = Vec::new();
    for model in call?.models.labels() {
        let (board, players) = (model.configuration.board(), model.configuration.players());
        if filter
            .board_type
            .as_ref()
            .is_some_and(|name| *name != board.to_string())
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
