//! The routes for models, matches and progress.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query as UrlQuery, State};
use axum::http::HeaderMap;
use axum::response::Response;
use bytes::Bytes;
use riftmesh_api::answers::{
    Envelope, MatchRequest, ModelAnswer, ModelEnteredAnswer, ProgressAnswer, Query,
};
use riftmesh_api::filter::meets;
use riftmesh_api::model_bundle::BUNDLE_BYTES_MAX;
use riftmesh_base::Scope::{Admin, Read, Submit};
use riftmesh_base::{BlobHash, ConfigurationName, JobId};
use riftmesh_httpd::answer::{Answer, AnswerError, FILE, file, from_json, json, to_json};
use riftmesh_httpd::route::{Route, RouteMaker};
use riftmesh_node::http::HttpHandlers;
use riftmesh_node::http::consistency::{ReadParameter, Reader};
use riftmesh_node::http::lists::Since;
use riftmesh_statemachine::models::ModelState;
use schemars::JsonSchema;
use serde::Deserialize;

use super::models::{ModelHandler, require_file};

type Models = State<Arc<ModelHandler>>;

pub fn routes(node: &HttpHandlers, models: &Arc<ModelHandler>) -> Vec<Route> {
    let (api, files) = (RouteMaker(node.clone()), RouteMaker(Arc::clone(models)));
    vec![
        node.route::<Vec<ProgressAnswer>>("/v1/progress", Read, Query::Progress)
            .summary("Returns the progress of learning."),
        files
            .post("/v1/models", Admin, import_model)
            .summary("Imports a network.")
            .body_with(FILE)
            .body_limit(BUNDLE_BYTES_MAX)
            .answers::<Envelope<ModelEnteredAnswer>>(),
        api.get("/v1/models/{model}", Read, model)
            .summary("Returns a model.")
            .query::<ReadParameter>()
            .answers::<Envelope<ModelAnswer>>(),
        files
            .get("/v1/models/{model}/parcel", Read, bundle)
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
            .post("/v1/matches", Submit, matches)
            .summary("Submits a match.")
            .body::<MatchRequest>()
            .answers::<Envelope<Vec<JobId>>>(),
    ]
}

async fn model(reader: Reader, Path(model): Path<String>) -> Result<Response, AnswerError> {
    reader.respond(Query::Model(model)).await
}

async fn bundle(State(models): Models, Path(model): Path<String>) -> Result<Response, AnswerError> {
    Ok(file(models.export(model).await?))
}

async fn lineage(reader: Reader, Path(model): Path<String>) -> Result<Response, AnswerError> {
    reader.respond(Query::Lineage(model)).await
}

async fn import_model(
    State(models): Models,
    headers: HeaderMap,
    bundle: Bytes,
) -> Answer<ModelEnteredAnswer> {
    require_file(&headers, "network")?;
    models.import(bundle).await
}

async fn matches(State(models): Models, Json(request): Json<MatchRequest>) -> Answer<Vec<JobId>> {
    models.submit_match(request).await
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
        let changed = model
            .changed_date
            .clone()
            .and_then(|date| Since::try_from(date).ok());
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
