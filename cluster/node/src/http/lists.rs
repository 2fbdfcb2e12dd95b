//! The lists of jobs, with their filters and cursors.

use axum::extract::Query as UrlQuery;
use riftmesh_api::answers::{Envelope, JobAnswer, Query};
use riftmesh_api::filter::{JobListQuery, ListFilter};
use riftmesh_api::history::{HistoryAnswer, HistoryPlace, HistoryQuery};
use riftmesh_base::Scope::Read;
use riftmesh_base::{ConfigurationName, JobId, Millis};
use riftmesh_httpd::answer::{AnswerError, RawAnswer};
use riftmesh_httpd::route::{Route, RouteMaker};
use riftmesh_statemachine::job::{JobKind, JobPhase};
use riftmesh_userio::time::parse_query_time;
use schemars::JsonSchema;
use serde::Deserialize;

use super::HttpHandlers;
use super::consistency::{ReadParameter, Reader};
use crate::jobs::lookup::JOBS_LISTED_MAX;

/// The length of a job list without `limit`.
const JOBS_LISTED: u32 = 100;

pub fn routes(node: &HttpHandlers) -> Vec<Route> {
    let api = RouteMaker(node.clone());
    let routes = [
        api.get("/v1/jobs", Read, jobs)
            .summary("Lists jobs, newest first.")
            .query::<JobParameters>()
            .answers::<Envelope<Vec<JobAnswer>>>(),
        api.get("/v1/history", Read, history)
            .summary("Searches the jobs that have ended.")
            .query::<HistoryParameters>()
            .answers::<Envelope<HistoryAnswer<JobAnswer>>>(),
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

async fn jobs(reader: Reader, UrlQuery(given): UrlQuery<JobParameters>) -> RawAnswer {
    let (before, limit) = (given.before, given.limit.unwrap_or(JOBS_LISTED));
    if limit > JOBS_LISTED_MAX {
        let reason = format!("limit={limit}: one answer lists at most {JOBS_LISTED_MAX} jobs");
        return Err(AnswerError::Invalid(reason));
    }
    let filter = ListFilter {
        kind: given.kind,
        state: given.state,
        configuration: given.configuration,
        tenant: given.tenant,
        node: given.node,
        since: given.since.map(|since| since.0),
    };
    let query = JobListQuery {
        filter,
        before,
        limit,
    };
    reader.respond(Query::JobList(query)).await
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

async fn history(reader: Reader, UrlQuery(given): UrlQuery<HistoryParameters>) -> RawAnswer {
    let query = HistoryQuery {
        kind: given.kind,
        state: given.state,
        configuration: given.configuration,
        job: given.job,
        from: given.from,
        limit: given.limit.unwrap_or(0),
    };
    let filter = Box::new(ListFilter {
        tenant: given.tenant,
        node: given.node,
        since: given.since.map(|since| since.0),
        ..ListFilter::default()
    });
    reader.respond(Query::FilteredHistory(query, filter)).await
}
