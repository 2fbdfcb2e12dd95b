//! The routes for files and their copies.

use std::io::{self, SeekFrom};
use std::sync::Arc;

use axum::Json;
use axum::body::Body as HttpBody;
use axum::extract::{Path, Query as UrlQuery, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures::{Stream, stream};
use riftmesh_api::answers::{Envelope, ReadMode};
use riftmesh_api::files::{RiskAnswer, ScrubAnswer};
use riftmesh_base::BlobHash;
use riftmesh_base::Scope::{Admin, Read};
use riftmesh_httpd::answer::{Answer, AnswerError, FILE, Responder};
use riftmesh_httpd::route::{Route, RouteMaker};
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::io::{AsyncReadExt, AsyncSeekExt};

use super::keeper::TableClient;
use super::scrub::Scrubber;
use super::{BlobAccess, BorrowedBlob};
use crate::peers::answer::{invalid, unavailable};
use crate::peers::client::deadlines;
use crate::peers::protocol::BlobRight;
use crate::peers::protocol::files::FileRequest;
use crate::runtime::fault::MissingBlob;
use crate::trust::RightsSource;

const CHUNK_BYTES: usize = 256 << 10;

pub(crate) struct FileHandler {
    pub responder: Responder,
    pub blobs: Arc<BlobAccess>,
    pub table: TableClient,
    /// `None` on a voter.
    pub rights: Option<RightsSource>,
    pub scrubber: Arc<Scrubber>,
}

type Handler = State<Arc<FileHandler>>;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Without {
    /// The ids of the nodes to do without, separated by commas.
    without: Option<String>,
}

pub(crate) fn routes(handler: &Arc<FileHandler>) -> Vec<Route> {
    let api = RouteMaker(Arc::clone(handler));
    vec![
        api.get("/v1/files/risk", Read, risk)
            .summary("Lists the stores, and what would be lost without some nodes.")
            .query::<Without>()
            .answers::<Envelope<RiskAnswer>>(),
        api.get("/v1/files/scrub", Read, scrubbed)
            .summary("Returns the progress of this node's latest scrub.")
            .answers::<Envelope<ScrubAnswer>>(),
        api.post("/v1/files/scrub", Admin, scrub)
            .summary("Begins to compare this node's files with their hashes.")
            .body::<()>()
            .answers::<Envelope<ScrubAnswer>>(),
        api.get("/v1/files/{hash}", Admin, download)
            .summary("Downloads any file of the cluster.")
            .answers_with(FILE),
    ]
}

async fn risk(State(node): Handler, UrlQuery(query): UrlQuery<Without>) -> Answer<RiskAnswer> {
    let ids = query.without.iter().flat_map(|list| list.split(','));
    let ids = ids.filter(|id| !id.is_empty()).map(str::parse);
    let without = ids.collect::<Result<_, _>>().map_err(invalid)?;
    let request = FileRequest::Losses { without };
    let answer = node.table.risk(request, deadlines::QUERY).await;
    Ok(node.responder.linearizable(answer.map_err(unavailable)?))
}

async fn scrubbed(State(node): Handler) -> Json<Envelope<ScrubAnswer>> {
    node.responder
        .answer(ReadMode::Stale, node.scrubber.progress())
}

async fn scrub(State(node): Handler, Json(()): Json<()>) -> Json<Envelope<ScrubAnswer>> {
    node.responder
        .answer(ReadMode::Stale, node.scrubber.request())
}

async fn download(State(node): Handler, Path(hash): Path<String>) -> Result<Response, AnswerError> {
    let hash = hash.parse::<BlobHash>().map_err(invalid)?;
    // Whoever runs a worker decides who is an administrator there.
    if let Some(rights) = &node.rights {
        let right = rights.blob_right(node.responder.node, hash).await;
        if right.map_err(unavailable)? != BlobRight::Open {
            let why = "a worker gives out only games, networks and checkpoints; ask a voter";
            return Err(AnswerError::Forbidden(why.to_owned()));
        }
    }
    let mut holders = Vec::new();
    // A backup must not fail on a copy that another node can replace.
    if node.blobs.local(&hash).is_none() || node.blobs.set_damaged_aside(vec![hash]).await > 0 {
        let listed = node.table.client.holders(None, hash).await;
        holders = listed.map_err(unavailable)?;
    }
    // This node may be listed for a file that has just vanished from its disk.
    let is_listed = holders.iter().any(|holder| holder.node != node.table.node);
    if !is_listed {
        // A backup asks for the files of its snapshot. Voters keep those that have been merged or retired since.
        holders = node.blobs.running_voters();
    }
    match node.blobs.borrow_blob(hash, &holders).await {
        Ok(blob) => file_response(blob).await,
        Err(error) if !is_listed && error.is::<MissingBlob>() => Err(AnswerError::NotFound(
            format!("no node has file {}", hash.short()),
        )),
        Err(error) => Err(unavailable(error)),
    }
}

pub async fn file_response(blob: BorrowedBlob) -> Result<Response, AnswerError> {
    let chunks = blob_chunks(Arc::new(blob), 0, u64::MAX).await;
    let body = HttpBody::from_stream(chunks.map_err(unavailable)?);
    Ok(([(header::CONTENT_TYPE, FILE)], body).into_response())
}

/// Streams up to `bytes` of a blob from `start` on, and keeps it borrowed until the client has them.
pub(crate) async fn blob_chunks(
    blob: Arc<BorrowedBlob>,
    start: u64,
    bytes: u64,
) -> io::Result<impl Stream<Item = io::Result<Vec<u8>>>> {
    let mut file = tokio::fs::File::open(blob.path()).await?;
    file.seek(SeekFrom::Start(start)).await?;
    let reading = (file.take(bytes), blob);
    Ok(stream::try_unfold(reading, |(mut file, blob)| async move {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let read = file.read_buf(&mut chunk).await;
        read.map(|bytes| (bytes > 0).then_some((chunk, (file, blob))))
    }))
}
