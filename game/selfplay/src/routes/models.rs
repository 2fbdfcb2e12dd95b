//! The routes for models, matches and progress.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query as UrlQuery, State};
use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use bytes::Bytes;
use riftmesh_api::answers::{
    Envelope, MatchRequest, ModelAnswer, ModelEnteredAnswer, ProgressAnswer, Query,
    ReadConsistency, SettingAnswer,
};
use riftmesh_api::filter::meets;
use riftmesh_api::model_bundle::{BUNDLE_BYTES_MAX, pack, unpack};
use riftmesh_base::Scope::{Admin, Read, Submit};
use riftmesh_base::{BlobHash, ConfigurationName, JobId, Millis};
use riftmesh_httpd::answer::{
    Answer, AnswerError, FILE, Responder, file, from_json, json, to_json,
};
use riftmesh_httpd::route::{Route, RouteMaker};
use riftmesh_learning::net::checkpoint::{Checkpoint, Manifest};
use riftmesh_learning::net::compatibility::check_compatible;
use riftmesh_node::files::BlobAccess;
use riftmesh_node::http::HttpHandlers;
use riftmesh_node::http::consistency::{ReadParameter, Reader};
use riftmesh_node::http::lists::Since;
use riftmesh_node::peers::answer::invalid;
use riftmesh_node::peers::client::NodeClient;
use riftmesh_node::peers::protocol::Holder;
use riftmesh_node::queries::QueryService;
use riftmesh_rules::Configuration;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::job::ModelRecord;
use riftmesh_statemachine::models::ModelState;
use riftmesh_statemachine::reply::Reply;
use riftmesh_statemachine::terms::JobRequest;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::planner::jobs::{job_spec, match_payload};
use crate::planner::list::LearningList;
use crate::planner::settings::LoopSettings;
use crate::planner::start::StartOptions;
use crate::runner::judge::{job_sizes, match_terms, seating};

/// The timeout for registering a model once its files are stored, or for submitting a match.
const DEADLINE: std::time::Duration = Millis(1_550).duration();

/// Requested matches run before the learning loop's jobs, because a user is waiting.
const PRIORITY: u8 = 200;
const GAMES_MAX: u32 = 10_000;
/// Games per job. Small, so that a match spreads evenly over the slots.
const GAMES_PER_JOB: u32 = 20;

pub struct ModelHandler {
    pub responder: Responder,
    pub blobs: Arc<BlobAccess>,
    pub client: Arc<NodeClient>,
    pub queries: Arc<QueryService>,
    /// This node's own options, which count until the cluster has recorded some.
    pub start: StartOptions,
}

type Models = State<Arc<ModelHandler>>;

pub fn routes(node: &HttpHandlers, models: &Arc<ModelHandler>) -> Vec<Route> {
    let (api, files) = (RouteMaker(node.clone()), RouteMaker(Arc::clone(models)));
    vec![
        node.route::<Vec<ProgressAnswer>>("/v1/progress", Read, Query::Progress)
            .summary("Returns the progress of learning."),
        files
            .post("/v1/models", Admin, import)
            .summary("Imports a network.")
            .body_with(FILE)
            .body_limit(BUNDLE_BYTES_MAX)
            .answers::<Envelope<ModelEnteredAnswer>>(),
        api.get("/v1/models/{model}", Read, model)
            .summary("Returns a model.")
            .query::<ReadParameter>()
            .answers::<Envelope<ModelAnswer>>(),
        files
            .get("/v1/models/{model}/parcel", Read, export)
            .summary("Downloads a network.")
            .answers_with(FILE),
        api.get("/v1/models/{model}/lineage", Read, lineage)
            .summary("Lists a model and its ancestors.")
            .query::<ReadParameter>()
            .answers::<Envelope<Vec<ModelAnswer>>>(),
        api.get("/v1/models", Read, list)
            .summary("Lists models, newest first.")
            .query::<ModelParameters>()
            .query::<ReadParameter>()
            .answers::<Envelope<Vec<ModelAnswer>>>(),
        files
            .post("/v1/matches", Submit, submit_match)
            .summary("Submits a match.")
            .body::<MatchRequest>()
            .answers::<Envelope<Vec<JobId>>>(),
    ]
}

impl ModelHandler {
    /// Reads a file of a model without storing it on this node.
    async fn read(&self, file: BlobHash, holders: &[Holder]) -> anyhow::Result<Vec<u8>> {
        self.blobs.set_damaged_aside(vec![file]).await;
        let blob = self.blobs.borrow_blob(file, holders).await?;
        // Limit the read, because the recorded size comes from an untrusted worker.
        let length = tokio::fs::metadata(blob.path()).await?.len();
        anyhow::ensure!(length <= BUNDLE_BYTES_MAX as u64, "its files are too large");
        Ok(tokio::fs::read(blob.path()).await?)
    }

    /// Returns the current row count. Training continues from an imported model once enough rows are added to it.
    async fn rows(&self, configuration: &ConfigurationName) -> Result<u64, AnswerError> {
        let progress: Vec<ProgressAnswer> = self.queries.get(Query::Progress).await?;
        let is_listed = progress.iter().any(|known| known.learning.is_some());
        let mut learned = progress.into_iter();
        let learned = learned.find(|learned| learned.configuration == *configuration);
        // This node's own options count only until the cluster has recorded its list.
        let mut own = self.start.configurations.names();
        let is_own = !is_listed && own.any(|name| name == configuration);
        let rows = learned.map(|it| it.rows).or(is_own.then_some(0));
        rows.ok_or_else(|| not_learned(configuration))
    }

    async fn is_new(&self, model: BlobHash) -> Result<bool, AnswerError> {
        let query = Query::Model(model.to_string());
        match self.queries.answer(query, ReadConsistency::default()).await {
            Ok(_) => Ok(false),
            // An election must not end the import: its proposal waits for the leader.
            Err(AnswerError::NotFound(_) | AnswerError::Unavailable(_)) => Ok(true),
            Err(error) => Err(error),
        }
    }

    async fn loop_settings(&self, name: &ConfigurationName) -> Result<LoopSettings, AnswerError> {
        let settings: Vec<SettingAnswer> = self.queries.get(Query::Settings).await?;
        let list = LearningList::new(settings.iter().map(|setting| &setting.record));
        let entry = list.or_start(&self.start).entry(name);
        Ok(entry.ok_or_else(|| not_learned(name))?.settings)
    }
}

/// Validates a model bundle, stores its files and registers it as a candidate. An already registered model keeps
/// its state.
async fn import(
    State(node): Models,
    headers: HeaderMap,
    bundle: Bytes,
) -> Answer<ModelEnteredAnswer> {
    require_file(&headers, "network")?;
    let (manifest_file, weights) = unpack(&bundle).map_err(AnswerError::Invalid)?;
    let files = [manifest_file, weights].map(|file| bundle.slice_ref(file));
    let checking = tokio::task::spawn_blocking(move || check(&files[0], &files[1]));
    let manifest = checking.await.map_err(unavailable)??;
    let (model, configuration) = (manifest.weights, manifest.configuration.clone());
    let rows = node.rows(&configuration).await?;
    let is_new = node.is_new(model).await?;
    let keep = async |file: &[u8]| {
        let kept = node.blobs.put_bytes(file.to_vec()).await;
        kept.map_err(unavailable)
    };
    let record = ModelRecord {
        hash: keep(weights).await?,
        bytes: weights.len() as u64,
        manifest: keep(manifest_file).await?,
        parent: manifest.parent,
        shape: manifest.shape.to_string(),
        rows,
        steps: manifest.steps,
        holder: node.responder.node,
    };
    let register = Body::RegisterModel {
        configuration: configuration.clone(),
        model: record,
    };
    match node.client.propose(register, DEADLINE).await? {
        Reply::Done => Ok(node.responder.linearizable(ModelEnteredAnswer {
            model,
            configuration,
            is_new,
        })),
        other => Err(AnswerError::Unknown(format!("unexpected answer {other:?}"))),
    }
}

/// Returns a model as a bundle, fetching its files if necessary. `wanted` is resolved as in [`Query::Model`].
async fn export(State(node): Models, Path(wanted): Path<String>) -> Result<Response, AnswerError> {
    let away = |why: String| AnswerError::Unavailable(format!("the network is unavailable: {why}"));
    let found: ModelAnswer = node.queries.get(Query::Model(wanted)).await?;
    let (of, record) = (found.configuration, found.entry.record);
    if record.bytes > BUNDLE_BYTES_MAX as u64 {
        return Err(AnswerError::Invalid(format!(
            "the network has {} bytes, over the download limit of {BUNDLE_BYTES_MAX}",
            record.bytes
        )));
    }
    let holders = node.client.holders(Some(&of), record.hash).await;
    let holders = holders.map_err(|error| away(error.to_string()))?;
    let read = async |file| {
        let bytes = node.read(file, &holders).await;
        bytes.map_err(|error| away(format!("{error:#}")))
    };
    let manifest = read(record.manifest).await?;
    Ok(file(pack(&manifest, &read(record.hash).await?)))
}

async fn submit_match(
    State(node): Models,
    Json(request): Json<MatchRequest>,
) -> Answer<Vec<JobId>> {
    let (name, games) = (&request.configuration, request.games);
    let (candidate, opponent) = (&request.candidate, &request.opponent);
    let settings = &node.loop_settings(name).await?;
    if candidate == opponent {
        return Err(invalid("a player cannot play against itself"));
    }
    if !(1..=GAMES_MAX).contains(&games) {
        let why = format!("a match takes 1 to {GAMES_MAX} games, not {games}");
        return Err(invalid(why));
    }
    let configuration = Configuration::try_from(name).map_err(|_| not_learned(name))?;
    let jobs = games.div_ceil(GAMES_PER_JOB).into();
    let sizes = job_sizes(configuration, seating(candidate, opponent), games, jobs);
    let jobs = sizes.into_iter().enumerate().map(|(chunk, games)| {
        let key = format!("asked/{}/{chunk}", request.key);
        let payload = match_payload(settings, candidate.clone(), opponent.clone(), games);
        JobRequest {
            spec: job_spec(settings, &payload, PRIORITY, key),
            terms: match_terms(candidate, opponent),
        }
    });
    let body = Body::submit_with(jobs.collect(), false);
    match node.client.propose(body, DEADLINE).await? {
        Reply::Submitted { jobs } => Ok(node.responder.linearizable(jobs)),
        other => Err(AnswerError::Unknown(format!("unexpected answer {other:?}"))),
    }
}

/// Requires the binary content type, which a web page cannot send to another origin without asking first.
pub fn require_file(headers: &HeaderMap, what: &str) -> Result<(), AnswerError> {
    let is_file = headers.get(CONTENT_TYPE).is_some_and(|kind| kind == FILE);
    is_file.ok_or_else(|| invalid(format!("a {what} is sent as {FILE}")))
}

fn check(manifest: &[u8], weights: &[u8]) -> Result<Manifest, AnswerError> {
    let checkpoint = Checkpoint::from_bytes(manifest, weights).map_err(invalid)?;
    let configuration = Configuration::try_from(&checkpoint.manifest.configuration);
    check_compatible(&checkpoint, configuration.map_err(invalid)?).map_err(invalid)?;
    Ok(checkpoint.manifest)
}

/// Returns the error for an import that failed without effect, for a reason other than the model.
fn unavailable(error: impl std::fmt::Display) -> AnswerError {
    AnswerError::Unavailable(format!("the network could not be imported: {error:#}"))
}

fn not_learned(name: &ConfigurationName) -> AnswerError {
    AnswerError::Invalid(format!(
        "this cluster does not learn {name}; `riftmesh learn add {name}` starts it"
    ))
}

async fn model(reader: Reader, Path(model): Path<String>) -> Result<Response, AnswerError> {
    reader.respond(Query::Model(model)).await
}

async fn lineage(reader: Reader, Path(model): Path<String>) -> Result<Response, AnswerError> {
    reader.respond(Query::Lineage(model)).await
}

/// Unknown parameters are ignored, as in the first release.
#[derive(Debug, Default, PartialEq, Deserialize, JsonSchema)]
struct ModelParameters {
    /// Selects only models of this configuration.
    configuration: Option<ConfigurationName>,
    /// Selects only models in this state.
    state: Option<ModelPhase>,
    /// Selects only models that last changed at or after this RFC 3339 date.
    since: Option<Since>,
    /// The cursor: the hash of the last model of the previous page.
    before: Option<BlobHash>,
    /// The page size, unlimited by default. A shorter page is the last.
    limit: Option<usize>,
}

/// A model's state without its reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum ModelPhase {
    Candidate,
    Promoted,
    Rejected,
    Superseded,
    RolledBack,
}

impl ModelParameters {
    fn admits(&self, model: &ModelAnswer) -> bool {
        let phase = match model.entry.state {
            ModelState::Candidate => ModelPhase::Candidate,
            ModelState::Promoted => ModelPhase::Promoted,
            ModelState::Rejected { .. } => ModelPhase::Rejected,
            ModelState::Superseded => ModelPhase::Superseded,
            ModelState::RolledBack { .. } => ModelPhase::RolledBack,
        };
        let changed = model.changed_date.clone();
        let changed = changed.and_then(|date| Since::try_from(date).ok());
        // Dates in answers are cut to whole seconds.
        let second = |date: Since| date.0.0 / 1_000;
        meets(self.state, Some(phase))
            && meets(self.configuration.as_ref(), Some(&model.configuration))
            && changed.map(second) >= self.since.map(second)
    }
}

/// The registry is bounded and its answer is shared between callers, so it is filtered here and not by the voter.
async fn list(
    reader: Reader,
    UrlQuery(given): UrlQuery<ModelParameters>,
) -> Result<Response, AnswerError> {
    let all = reader.answer(Query::Models).await?;
    if given == ModelParameters::default() {
        return Ok(json(all));
    }
    let mut envelope: Envelope<Vec<ModelAnswer>> = from_json(&all)?;
    let mut models = std::mem::take(&mut envelope.answer).into_iter();
    if let Some(before) = given.before
        && !models.any(|model| model.entry.record.hash == before)
    {
        let reason =
            format!("before={before}: that model is not listed; start from the first page");
        return Err(AnswerError::Invalid(reason));
    }
    let matching = models.filter(|model| given.admits(model));
    envelope.answer = matching.take(given.limit.unwrap_or(usize::MAX)).collect();
    Ok(json(to_json(&envelope)?))
}
