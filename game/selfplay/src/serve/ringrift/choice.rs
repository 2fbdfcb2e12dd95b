//! Selects among the options that the game server lists for a line, a region, a price or a capture.

use axum::Json;
use axum::extract::{Path, Request};
use riftmesh_api::play::ServedModel;
use riftmesh_httpd::error::ApiError;
use riftmesh_learning::matches::analysis::{AnalysisSpec, SearchEffort};
use riftmesh_rules::{Action, Position};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::DetailError;
use super::game_state::ServerGame;
use super::moves::Coordinates;
use super::{AI_TYPE, Answer, Call, level, read_request};
use crate::serve::body::{invalid, invalid_position};
use crate::serve::state::ServeCall;

/// More than the largest board has cells.
const OPTIONS_MAX: usize = 512;

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChoiceKind {
    LineRewardOption,
    LineOrder,
    RingElimination,
    RegionOrder,
    CaptureDirection,
}

/// Asks for one of `options`.
#[derive(Deserialize, JsonSchema)]
pub struct AiChoiceRequest {
    game_state: Option<ServerGame>,
    difficulty: Option<u8>,
    options: Vec<Value>,
}

/// The game server may send no game, one from before the move that caused the choice, or one that is not supported. It
/// then gets its first option, and `aiType` says so.
pub async fn choose(call: Call, Path(kind): Path<ChoiceKind>, request: Request) -> Answer {
    let request: AiChoiceRequest = read_request(request).await?;
    let (difficulty, effort) = level(request.difficulty)?;
    let (count, options) = (request.options.len(), request.options);
    if !(1..=OPTIONS_MAX).contains(&count) {
        let message = format!("options: expected 1 to {OPTIONS_MAX}, found {count}");
        return Err(DetailError(invalid(message)));
    }
    let mut answer =
        json!({ "selectedOption": options[0], "aiType": "first_option", "difficulty": difficulty });
    let Some(game) = request.game_state else {
        return Ok(Json(answer));
    };
    let call = call?;
    match search(&call, &game, effort, kind, &options).await {
        Ok(Some((option, model))) => {
            answer["selectedOption"] = option.clone();
            answer["aiType"] = AI_TYPE.into();
            answer["model"] = json!(model);
        }
        Ok(None) => {}
        Err(error) => answer["unsupported"] = call.notices().unsupported(&game, error)?.into(),
    }
    Ok(Json(answer))
}

/// Returns the best of the `options` that are legal in `game`.
async fn search<'a>(
    call: &ServeCall,
    game: &ServerGame,
    effort: SearchEffort,
    kind: ChoiceKind,
    options: &'a [Value],
) -> Result<Option<(&'a Value, ServedModel)>, ApiError> {
    let position = game.position().map_err(invalid_position)?;
    let plays = |option: &Value, action| stands_for(kind, option, &position, action);
    let option_of = |action| options.iter().find(|option| plays(option, action));
    let seed = game.rng_seed.unwrap_or_else(rand::random);
    let mut spec = AnalysisSpec::new(position.clone(), effort, seed);
    spec.candidates = position.legal_actions();
    spec.candidates.retain(|it| option_of(*it).is_some());
    if spec.candidates.is_empty() {
        return Ok(None);
    }
    let (result, model) = call.search(spec).await?;
    Ok(option_of(result.line[0]).map(|option| (option, model)))
}

/// True if selecting `option` plays `action`.
fn stands_for(kind: ChoiceKind, option: &Value, position: &Position, action: Action) -> bool {
    let cell = |at: &Value| Coordinates::deserialize(at).ok()?.cell(position.geometry());
    match (kind, action) {
        (ChoiceKind::LineRewardOption, Action::LineAll { .. }) => {
            option == "option_1_collapse_all_and_eliminate"
        }
        (ChoiceKind::LineRewardOption, Action::LineWindow { .. }) => {
            option == "option_2_min_collapse_no_elimination"
        }
        (
            ChoiceKind::LineOrder,
            Action::LineAll { axis, low } | Action::LineWindow { axis, low },
        ) => {
            let markers = option["markerPositions"].as_array().into_iter().flatten();
            // Two cells identify a line.
            position
                .cells_along(axis, low, 2)
                .all(|own| markers.clone().any(|at| cell(at) == Some(own)))
        }
        (
            ChoiceKind::RingElimination,
            Action::PayLine { from }
            | Action::PayTerritory { from }
            | Action::PayExtraction { from }
            | Action::Eliminate { from },
        ) => cell(&option["stackPosition"]) == Some(from),
        (ChoiceKind::RegionOrder, Action::Territory { wall, low }) => {
            let cells = position.region_cells(wall, low);
            option["size"] == cells.len()
                && cell(&option["representativePosition"]).is_some_and(|one| cells.contains(one))
        }
        (ChoiceKind::RegionOrder, Action::SkipTerritory) => option["size"] == 0,
        (
            ChoiceKind::CaptureDirection,
            Action::Capture { over, to, .. } | Action::ContinueCapture { over, to, .. },
        ) => {
            cell(&option["targetPosition"]) == Some(over)
                && cell(&option["landingPosition"]) == Some(to)
        }
        _ => false,
    }
}
