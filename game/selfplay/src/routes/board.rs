//! `POST /v1/board`, from which the page at `/play` draws a game.

use axum::Json;
use axum::http::StatusCode;
use riftmesh_base::Scope;
use riftmesh_httpd::error::ApiError;
use riftmesh_httpd::route::{Route, RouteMaker};
use riftmesh_play::board::{BoardRequest, BoardView, describe};

const BODY_BYTES_MAX: usize = 256 << 10;

/// Returns the route, which keeps no state.
pub fn route() -> Route {
    RouteMaker(())
        .post("/v1/board", Scope::Play, board)
        .summary("Describes a game's position and legal choices.")
        .body::<BoardRequest>()
        .body_limit(BODY_BYTES_MAX)
        .answers::<BoardView>()
}

async fn board(Json(request): Json<BoardRequest>) -> Result<Json<BoardView>, ApiError> {
    let described = tokio::task::spawn_blocking(move || describe(&request)).await;
    let status = StatusCode::INTERNAL_SERVER_ERROR;
    let described = described.map_err(|why| ApiError::new(status, "internal", why.to_string()))?;
    described.map(Json).map_err(|reason| {
        ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid-position", reason)
    })
}
