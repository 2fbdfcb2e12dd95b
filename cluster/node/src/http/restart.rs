//! The routes that restart a node, and take the binary for it.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, Query, State};
use futures::TryStreamExt;
use riftmesh_api::answers::Envelope;
use riftmesh_api::restart::{BUILD_BYTES_MAX, RestartAnswer, RestartOrder, SignedBuild};
use riftmesh_base::BlobHash;
use riftmesh_base::Scope::Admin;
use riftmesh_httpd::answer::{AnswerError, FILE, RawAnswer, json};
use riftmesh_httpd::route::{Route, RouteMaker};
use tempfile::NamedTempFile;
use tokio::io::AsyncWriteExt;

use crate::monitoring::inspector::Inspector;
use crate::monitoring::routes::Node;
use crate::peers::answer::refused;
use crate::peers::protocol::Inspection;

pub fn routes(inspector: &Arc<Inspector>) -> Vec<Route> {
    let api = RouteMaker(Arc::clone(inspector));
    vec![
        api.get("/v1/nodes/{node}/restart", Admin, latest)
            .summary("Returns a node's build and its latest restart.")
            .answers::<Envelope<RestartAnswer>>(),
        api.post("/v1/nodes/{node}/restart", Admin, begin)
            .summary("Begins to restart a node, whatever the state of the others.")
            .body::<RestartOrder>()
            .answers::<Envelope<RestartAnswer>>(),
        api.post("/v1/builds", Admin, upload)
            .summary("Stores a signed binary on this voter, for restarts.")
            .query::<SignedBuild>()
            .body_with(FILE)
            .answers::<Envelope<BlobHash>>(),
    ]
}

async fn latest(State(node): Node, Path(name): Path<String>) -> RawAnswer {
    Ok(json(node.member(&name, Inspection::Restart(None)).await?))
}

async fn begin(
    State(node): Node,
    Path(name): Path<String>,
    Json(order): Json<RestartOrder>,
) -> RawAnswer {
    let restart = Inspection::Restart(Some(order));
    Ok(json(node.member(&name, restart).await?))
}

fn not_stored(error: impl std::fmt::Display) -> AnswerError {
    AnswerError::Unavailable(format!("cannot store the binary: {error:#}"))
}

async fn upload(State(node): Node, Query(build): Query<SignedBuild>, body: Body) -> RawAnswer {
    node.require_voter("pass a binary on")?;
    let restarts = &node.restarts;
    restarts.verify(&build).await.map_err(refused)?;
    let temporary = NamedTempFile::new_in(&restarts.dir).map_err(not_stored)?;
    let (file, path) = temporary.into_parts();
    let (mut file, mut hasher) = (tokio::fs::File::from_std(file), blake3::Hasher::new());
    let mut chunks = body.into_data_stream();
    while hasher.count() <= BUILD_BYTES_MAX as u64
        && let Some(chunk) = chunks.try_next().await.map_err(not_stored)?
    {
        hasher.update(&chunk);
        file.write_all(&chunk).await.map_err(not_stored)?;
    }
    if hasher.finalize() != build.hash.0 {
        return Err(refused("the body is not the binary that was signed"));
    }
    file.flush().await.map_err(not_stored)?;
    restarts.offer(build.hash);
    let kept = restarts.blobs.keep(path.to_path_buf()).await;
    kept.map_err(not_stored)?;
    Ok(json(node.wrap(build.hash)?))
}
