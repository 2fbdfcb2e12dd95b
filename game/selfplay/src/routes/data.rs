//! The routes for games, ratings and curves.

use std::sync::Arc;

use anyhow::{anyhow, bail};
use axum::extract::{Path, Query as UrlQuery, State};
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use riftmesh_api::answers::{Envelope, Query};
use riftmesh_api::data::{
    CurveAnswer, DataQuery, DataSummary, GameFile, PUSH_BYTES_MAX, PushAnswer, RatingsAnswer,
    SegmentList,
};
use riftmesh_base::Scope::{Admin, Read};
use riftmesh_base::{BlobHash, ConfigurationName, NodeId};
use riftmesh_httpd::answer::{AnswerError, FILE, json};
use riftmesh_httpd::route::{Route, RouteMaker};
use riftmesh_learning::games::game_validation::GameValidator;
use riftmesh_learning::games::segment::Segment;
use riftmesh_node::files::BorrowedBlob;
use riftmesh_node::files::routes::file_response;
use riftmesh_node::http::HttpHandlers;
use riftmesh_node::http::consistency::{ReadParameter, Reader};
use riftmesh_node::peers::answer::{invalid, unavailable};
use riftmesh_node::peers::client::deadlines;
use riftmesh_node::peers::protocol::Located;
use riftmesh_rules::Configuration;
use riftmesh_statemachine::data::DataVerb;
use riftmesh_statemachine::job::SegmentRecord;
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::models::{ModelHandler, require_file};
use crate::data::curves;
use crate::data::fetch::change;
use crate::data::latest_game::{GameAnswer, latest_game};

/// The files of games that are decoded at a time.
const DECODERS_MAX: usize = 2;

type Answer = Result<Response, AnswerError>;
type Decoder = State<(Arc<ModelHandler>, Arc<Semaphore>)>;

pub fn routes(node: &HttpHandlers, models: &Arc<ModelHandler>) -> Vec<Route> {
    let api = RouteMaker(node.clone());
    let queries = [
        api.get("/v1/data", Read, summary)
            .summary("Counts the games of each configuration.")
            .answers::<Envelope<Vec<DataSummary>>>(),
        api.get("/v1/data/{configuration}", Read, files)
            .summary("Lists the newest files of games, oldest first.")
            .query::<NewestRows>()
            .answers::<Envelope<Vec<GameFile>>>(),
        api.get("/v1/ratings/{configuration}", Read, ratings)
            .summary("Lists the rated players, best first.")
            .answers::<Envelope<RatingsAnswer>>(),
        api.get("/v1/curves", Read, curves)
            .summary("Returns the learning curves.")
            .query::<CurvesOf>()
            .answers::<Envelope<Vec<CurveAnswer>>>(),
    ];
    let queries = queries.map(Route::query::<ReadParameter>);
    queries.into_iter().chain(file_routes(models)).collect()
}

fn file_routes(models: &Arc<ModelHandler>) -> [Route; 3] {
    let decoders = Arc::new(Semaphore::new(DECODERS_MAX));
    let api = RouteMaker((Arc::clone(models), decoders));
    [
        api.get("/v1/data/{configuration}/{hash}", Read, download)
            .summary("Downloads a file of games.")
            .answers_with(FILE),
        api.get("/v1/data/{configuration}/{hash}/game", Read, game)
            .summary("Returns the moves of a file's newest game.")
            .answers::<Envelope<GameAnswer>>(),
        api.post("/v1/data", Admin, import)
            .summary("Checks a segment against the rules and imports it.")
            .body_with(FILE)
            .body_limit(PUSH_BYTES_MAX)
            .answers::<Envelope<PushAnswer>>(),
    ]
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewestRows {
    /// Lists only the newest files that together have this many rows.
    rows: Option<u64>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct CurvesOf {
    /// Selects one configuration, such as `hex8_2p`.
    configuration: Option<String>,
    /// Thins each curve evenly to at most this many points, among them the first and the last.
    #[schemars(range(min = 2))]
    points: Option<u16>,
}

fn configuration(text: &str) -> Result<ConfigurationName, AnswerError> {
    Ok(text.parse::<Configuration>().map_err(invalid)?.into())
}

async fn answer(reader: Reader, query: DataQuery) -> Answer {
    reader.respond(Query::Data(query)).await
}

async fn summary(reader: Reader) -> Answer {
    answer(reader, DataQuery::Summary).await
}

async fn files(
    reader: Reader,
    Path(name): Path<String>,
    UrlQuery(newest): UrlQuery<NewestRows>,
) -> Answer {
    let list = SegmentList {
        last: u64::MAX,
        rows: newest.rows.unwrap_or(u64::MAX),
    };
    answer(reader, DataQuery::Files(configuration(&name)?, list)).await
}

async fn ratings(reader: Reader, Path(name): Path<String>) -> Answer {
    answer(reader, DataQuery::Ratings(configuration(&name)?)).await
}

async fn curves(reader: Reader, UrlQuery(of): UrlQuery<CurvesOf>) -> Answer {
    let name = of.configuration.as_deref().map(configuration).transpose()?;
    let query = DataQuery::Curves(name);
    let Some(points) = of.points else {
        return answer(reader, query).await;
    };
    if points < 2 {
        return Err(invalid("`points` is at least 2"));
    }
    let whole = reader.answer(Query::Data(query)).await?;
    let thinning = spawn_blocking(move || curves::thinned(&whole, points.into()));
    thinning.await.map_err(unavailable)?.map(json)
}

/// Returns the holders of a file of games, or `None` if the state lists none.
async fn locate(
    node: &ModelHandler,
    name: &ConfigurationName,
    hash: BlobHash,
) -> Result<Option<Located>, AnswerError> {
    let places = node.client.locate(Some(name), vec![hash], deadlines::QUERY);
    let place = places.await.map_err(unavailable)?.pop();
    Ok(place.filter(|place| place.manifest.is_none() && !place.holders.is_empty()))
}

async fn download(State((node, _)): Decoder, Path((name, hash)): Path<(String, String)>) -> Answer {
    file_response(borrow(&node, &name, &hash).await?).await
}

async fn game(
    State((node, decoders)): Decoder,
    Path((name, hash)): Path<(String, String)>,
) -> Answer {
    // A slow holder must not keep imports waiting.
    let blob = borrow(&node, &name, &hash).await?;
    let read = move || latest_game(&std::fs::read(blob.path())?);
    let game = decode(decoders, read).await?.map_err(unavailable)?;
    let game = game.ok_or_else(|| {
        AnswerError::NotFound("the newest games of that file all swap seats".to_owned())
    })?;
    Ok(node.responder.linearizable(game).into_response())
}

/// Runs `work` on a thread once one of the `decoders` is free. It stays taken even if the client leaves.
async fn decode<T: Send + 'static>(
    decoders: Arc<Semaphore>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, AnswerError> {
    let permit = timeout(deadlines::COMMAND, decoders.acquire_owned()).await;
    let busy = |_| unavailable("this node is busy checking other games; try again");
    let permit = permit.map_err(busy)?.map_err(unavailable)?;
    let decoding = spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    decoding.await.map_err(unavailable)
}

async fn borrow(node: &ModelHandler, name: &str, hash: &str) -> Result<BorrowedBlob, AnswerError> {
    let name = configuration(name)?;
    let hash = hash.parse::<BlobHash>().map_err(invalid)?;
    let short = hash.short();
    let missing = format!("{name} has no file {short}; if it was merged, list the files again");
    let place = locate(node, &name, hash).await?;
    let place = place.ok_or(AnswerError::NotFound(missing))?;
    let blob = node.blobs.borrow_blob(hash, &place.holders).await;
    blob.map_err(unavailable)
}

async fn import(State((node, decoders)): Decoder, headers: HeaderMap, file: Bytes) -> Answer {
    require_file(&headers, "segment")?;
    let (bytes, holder) = (file.clone(), node.responder.node);
    let checking = decode(decoders, move || check(&bytes, holder));
    let (configuration, record) = checking.await?.map_err(invalid)?;
    let was_listed = locate(&node, &configuration, record.hash).await?.is_some();
    let stored = node.blobs.put_bytes(file.into()).await;
    let (hash, games, rows) = (stored.map_err(unavailable)?, record.games, record.rows);
    let import = DataVerb::Import(record);
    change(&node.client, configuration.clone(), import).await?;
    let answer = PushAnswer {
        // A segment that is in a merged file is not listed again.
        is_new: !was_listed && locate(&node, &configuration, hash).await?.is_some(),
        configuration,
        hash,
        games,
        rows,
    };
    Ok(node.responder.linearizable(answer).into_response())
}

/// Replays every game of a segment and returns its record. One bad game refuses the segment.
fn check(bytes: &[u8], holder: NodeId) -> anyhow::Result<(ConfigurationName, SegmentRecord)> {
    let segment = Segment::from_bytes(bytes)?;
    let configuration = Configuration::try_from(&segment.header.configuration)?;
    let (header, mut validator) = (&segment.header, GameValidator::new());
    let fits = validator.admit_segment(header, segment.games.len(), configuration);
    fits.map_err(|defect| anyhow!("the segment does not fit this build: {defect}"))?;
    for game in &segment.games {
        if let Err(defect) = validator.admit_game(header, configuration, game) {
            let advice = "`riftmesh data inspect` checks all games";
            bail!("game {} is refused as {defect}; {advice}", game.number);
        }
    }
    let record = SegmentRecord {
        hash: BlobHash::of(bytes),
        bytes: bytes.len() as u64,
        games: segment.games.len().try_into()?,
        rows: segment.rows().try_into()?,
        model: segment.header.model,
        holder,
    };
    Ok((configuration.into(), record))
}
