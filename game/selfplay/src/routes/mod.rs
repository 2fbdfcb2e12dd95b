//! The routes for games, models, matches and moves, and the pages.

mod data;
mod models;
pub mod pages;
pub mod play;

use std::sync::Arc;

use riftmesh_httpd::route::Route;
use riftmesh_node::workload::NodeServices;

use self::models::ModelHandler;
use crate::planner::start::StartOptions;

pub(crate) fn all(node: &NodeServices, start: &StartOptions) -> Vec<Route> {
    let models = Arc::new(ModelHandler {
        responder: node.responder.clone(),
        blobs: Arc::clone(&node.blobs),
        client: Arc::new(node.clients.make()),
        queries: Arc::clone(&node.handlers.queries),
        start: start.clone(),
    });
    let groups = [
        models::routes(&node.handlers, &models),
        data::routes(&node.handlers, &models),
        pages::routes(),
        play::routes(node.http),
    ];
    groups.concat()
}
