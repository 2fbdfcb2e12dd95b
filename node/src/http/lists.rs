//! The lists that can be long, with their filters and cursors. A request that the first release could answer is sent
//! to the voters in the form that it knows.

use axum::extract::Query as UrlQuery;
use axum::response::Response;
use riftmesh_api::answers::{Envelope, JobAnswer, ModelAnswer, Query};
use riftmesh_api::filter::{JobListQuery, ListFilter, ListedJob, meets};
use riftmesh_api::history::{HistoryAnswer, HistoryPlace, HistoryQuery};
use riftmesh_base::Scope::Read;
use riftmesh_base::{BlobHash, ConfigurationName, JobId, Millis};
use riftmesh_statemachine::job::{JobKind, JobPhase};
use riftmesh_statemachine::models::ModelState;
use riftmesh_userio::time::parse_query_time;
use schemars::JsonSchema;
use serde::Deserialize;

use super::HttpHandlers;
use super::consistency::{ReadParameter, Reader};
use crate::httpd::answer::json;
use crate::httpd::answer::{AnswerError, to_json};
use crate::httpd::route::Route;
use crate::queries::{JOBS_LISTED_MAX, job_page};

/// The length of a job list without `limit`.
const JOBS_LISTED: u32 = 100;

/// Returns the routes of the lists.
pub fn routes(node: &HttpHandlers) -> Vec<Route> {
    let routes = [
        Route::get(
            "/v1/jobs",
            Read,
            "Lists jobs, newest first.",
            jobs,
            node.clone(),
        )
        .query::<JobParameters>()
        .answers::<Envelope<Vec<ListedJob>>>(),
        Route::get(
            "/v1/history",
            Read,
            "Searches the jobs that have ended.",
            history,
            node.clone(),
        )
        .query::<HistoryParameters>()
        .answers::<Envelope<HistoryAnswer<JobAnswer>>>(),
        Route::get(
            "/v1/models",
            Read,
            "Lists models, newest first.",
            models,
            node.clone(),
        )
        .query::<ModelParameters>()
        .answers::<Envelope<Vec<ModelAnswer>>>(),
    ];
    routes.map(Route::query::<ReadParameter>).into()
}

/// A time in a query string, as milliseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub struct Since(pub Millis);

riftmesh_base::text_schema!(Since);

impl TryFrom<String> for Since {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        parse_query_time(&text).map(Self)
    }
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct JobParameters {
    /// Selects only jobs of this kind.
    kind: Option<JobKind>,
    /// Selects only jobs in this state.
    state: Option<JobPhase>,
    /// Selects only jobs of this configuration.
    configuration: Option<ConfigurationName>,
    /// Selects only jobs of this tenant; empty for the default tenant.
    tenant: Option<String>,
    /// Selects only jobs that the node with this name or id runs or ran last.
    node: Option<String>,
    /// Selects only jobs that last changed at or after this RFC 3339 date.
    since: Option<Since>,
    /// The cursor: the id of the last job of the previous page.
    before: Option<JobId>,
    /// The page size: 100 by default, at most 1,000. A shorter page is the last.
    #[schemars(range(max = JOBS_LISTED_MAX))]
    limit: Option<u32>,
}

async fn jobs(
    reader: Reader,
    UrlQuery(given): UrlQuery<JobParameters>,
) -> Result<Response, AnswerError> {
    let JobParameters {
        kind,
        state,
        configuration,
        tenant,
        node,
        since,
        before,
        limit,
    } = given;
    let limit = limit.unwrap_or(JOBS_LISTED);
    if limit > JOBS_LISTED_MAX {
        let reason = format!("limit={limit}: one answer lists at most {JOBS_LISTED_MAX} jobs");
        return Err(AnswerError::Invalid(reason));
    }
    let state = state.map(|state| state.to_string());
    let plain = job_page::plain_query(kind, state.as_deref(), limit)?;
    let since = since.map(|since| since.0);
    let filter = ListFilter {
        configuration,
        tenant,
        node,
        since,
        ..plain.filter
    };
    let query = match (JobListQuery {
        filter,
        before,
        limit,
    }) {
        query if query == plain => Query::Jobs { kind, state, limit },
        query => Query::JobList(query),
    };
    Ok(json(reader.answer(query).await?))
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct HistoryParameters {
    /// Selects only jobs of this kind.
    kind: Option<JobKind>,
    /// Selects only jobs that ended in this state.
    state: Option<JobPhase>,
    /// Selects only jobs of this configuration.
    configuration: Option<ConfigurationName>,
    /// Selects only jobs of this tenant; empty for the default tenant.
    tenant: Option<String>,
    /// Selects only jobs that the node with this name or id ran last. Archived jobs name no node.
    node: Option<String>,
    /// Selects only jobs that ended at or after this RFC 3339 date.
    since: Option<Since>,
    /// Selects only this job.
    job: Option<JobId>,
    /// The cursor: `next` of the previous page.
    from: Option<HistoryPlace>,
    /// The page size, at most and by default 200.
    limit: Option<u32>,
}

async fn history(
    reader: Reader,
    UrlQuery(given): UrlQuery<HistoryParameters>,
) -> Result<Response, AnswerError> {
    let HistoryParameters {
        kind,
        state,
        configuration,
        tenant,
        node,
        since,
        job,
        from,
        limit,
    } = given;
    let query = HistoryQuery {
        kind,
        state,
        configuration,
        job,
        from,
        limit: limit.unwrap_or(0),
    };
    let filter = ListFilter {
        tenant,
        node,
        since: since.map(|since| since.0),
        ..ListFilter::default()
    };
    let query = match filter == ListFilter::default() {
        true => Query::History(query),
        false => Query::FilteredHistory(query, Box::new(filter)),
    };
    Ok(json(reader.answer(query).await?))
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
async fn models(
    reader: Reader,
    UrlQuery(given): UrlQuery<ModelParameters>,
) -> Result<Response, AnswerError> {
    let all = reader.answer(Query::Models).await?;
    if given == ModelParameters::default() {
        return Ok(json(all));
    }
    let mut envelope: Envelope<Vec<ModelAnswer>> =
        serde_json::from_str(&all).map_err(|error| AnswerError::Unavailable(error.to_string()))?;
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
