//! The server's routes.

use std::sync::Arc;

use riftmesh_node::http::play;
use riftmesh_node::http::route::{Access, Route};

use super::state::{ServeCall, ServeState};
use super::{moves, ringrift};

/// Returns all routes.
pub fn routes(state: &Arc<ServeState>) -> Vec<Route> {
    let mut routes = play::routes_with(
        moves::choose_move,
        moves::predict,
        moves::players,
        Arc::clone(state),
    );
    routes.extend(ringrift::routes(state));
    routes.extend([
        Route::get(
            "/healthz",
            Access::Public,
            "Checks that the process answers.",
            async || "ok\n",
            (),
        )
        .answers_with("text/plain"),
        Route::get(
            "/readyz",
            Access::Public,
            "Checks that the server has its models and is not stopping.",
            async |_: ServeCall| "ok\n",
            Arc::clone(state),
        )
        .answers_with("text/plain"),
    ]);
    routes
}
