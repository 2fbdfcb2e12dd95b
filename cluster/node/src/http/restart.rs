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
use riftmesh_httpd::answer::{AnswerError, FILE};
use riftmesh_httpd::route::{JSON, Route};
use tempfile::NamedTempFile;
use tokio::io::AsyncWriteExt;

use crate::monitoring::inspector::Inspector;
use crate::monitoring::routes::{Answer, Node, typed};
use crate::peers::protocol::Inspection;

pub fn routes(inspector: &Arc<Inspector>) -> Vec<Route> {
    let node = || Arc::clone(inspector);
    vec![
        Route::get(
            "/v1/nodes/{node}/restart",
            Admin,
            "Returns a node's build and its latest restart.",
            latest,
            node(),
        )
        .answers::<Envelope<RestartAnswer>>(),
        Route::post(
            "/v1/nodes/{node}/restart",
            Admin,
            "Begins to restart a node, whatever the state of the others.",
            begin,
            node(),
        )
        .body::<RestartOrder>()
        .answers::<Envelope<RestartAnswer>>(),
        Route::post(
            "/v1/builds",
            Admin,
            "Stores a signed binary on this voter, for restarts.",
            upload,
            node(),
        )
        .query::<SignedBuild>()
        .body_with(FILE)
        .answers::<Envelope<BlobHash>>(),
    ]
}

async fn latest(State(node): Node, Path(name): Path<String>) -> Answer {
    typed(JSON, node.member(&name, Inspection::Restart(None)).await)
}

async fn begin(
    State(node): Node,
    Path(name): Path<String>,
    Json(order): Json<RestartOrder>,
) -> Answer {
    typed(
        JSON,
        node.member(&name, Inspection::Restart(Some(order))).await,
    )
}

fn not_stored(error: impl std::fmt::Display) -> AnswerError {
    AnswerError::Unavailable(format!("cannot store the binary: {error:#}"))
}

async fn upload(State(node): Node, Query(build): Query<SignedBuild>, body: Body) -> Answer {
    node.require_voter("pass a binary on")?;
    let restarts = &node.restarts;
    restarts
        .verify(&build)
        .await
        .map_err(AnswerError::Refused)?;
    let (file, path) = NamedTempFile::new_in(&restarts.dir)
        .map_err(not_stored)?
        .into_parts();
    let (mut file, mut hasher) = (tokio::fs::File::from_std(file), blake3::Hasher::new());
    let mut chunks = body.into_data_stream();
    while hasher.count() <= BUILD_BYTES_MAX as u64
        && let Some(chunk) = chunks.try_next().await.map_err(not_stored)?
    {
        hasher.update(&chunk);
        file.write_all(&chunk).await.map_err(not_stored)?;
    }
    if hasher.finalize() != build.hash.0 {
        return Err(AnswerError::Refused(
            "the body is not the binary that was signed".to_owned(),
        ));
    }
    file.flush().await.map_err(not_stored)?;
    restarts.offer(build.hash);
    restarts
        .blobs
        .keep(path.to_path_buf())
        .await
        .map_err(not_stored)?;
    typed(JSON, node.wrap(build.hash))
}
