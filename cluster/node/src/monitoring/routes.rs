//! The routes for metrics, their discovery, stored events, logs and diagnoses.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use riftmesh_api::answers::Envelope;
use riftmesh_api::diagnosis::{LOG_LINES_MAX, NodeDiagnosis, NodeLogs};
use riftmesh_api::event_history::{StoredEventPage, StoredEventQuery};
use riftmesh_api::filter::meets;
use riftmesh_base::Role;
use riftmesh_base::Scope::{Admin, Read};
use riftmesh_httpd::answer::{AnswerError, RawAnswer, json};
use riftmesh_httpd::metrics::exposition::CONTENT_TYPE;
use riftmesh_httpd::route::{Route, RouteMaker};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::inspector::Inspector;
use crate::peers::answer::invalid;
use crate::peers::gossip::MeshMember;
use crate::peers::protocol::Inspection;

const DEFAULT_LINES: u16 = 100;

pub(crate) type Node = State<Arc<Inspector>>;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct LogLength {
    /// The number of lines: 100 by default, at most 5,000.
    #[schemars(range(max = LOG_LINES_MAX))]
    lines: Option<u16>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct TargetFilter {
    /// Selects only nodes with this role.
    role: Option<Role>,
}

/// One node in the format of Prometheus' `http_sd`.
#[derive(Serialize, JsonSchema)]
struct TargetGroup {
    /// The address at which the responding voter was asked.
    targets: Vec<String>,
    /// The node's name, id and role, and the path of its metrics.
    labels: BTreeMap<String, String>,
}

pub fn routes(inspector: &Arc<Inspector>) -> Vec<Route> {
    let api = RouteMaker(Arc::clone(inspector));
    vec![
        api.get("/metrics", Read, own_metrics)
            .summary("Returns Prometheus metrics.")
            .answers_with("text/plain"),
        api.get("/v1/metrics/targets", Read, targets)
            .summary("Lists the live nodes for Prometheus' HTTP service discovery.")
            .query::<TargetFilter>()
            .answers::<Vec<TargetGroup>>(),
        api.get("/v1/nodes/{node}/metrics", Read, metrics)
            .summary("Returns the Prometheus metrics of any node.")
            .answers_with("text/plain"),
        api.get("/v1/nodes/{node}/logs", Admin, logs)
            .summary("Returns the end of a node's log.")
            .query::<LogLength>()
            .answers::<Envelope<NodeLogs>>(),
        api.get("/v1/nodes/{node}/diagnosis", Admin, diagnosis)
            .summary("Returns a node's state, options and last lines.")
            .answers::<Envelope<NodeDiagnosis>>(),
        api.get("/v1/events/history", Read, events)
            .summary("Searches the events on this voter's disk.")
            .query::<StoredEventQuery>()
            .answers::<Envelope<StoredEventPage>>(),
        api.get("/v1/events/recent", Read, recent_events)
            .summary("Searches the same events backwards, newest first.")
            .query::<StoredEventQuery>()
            .answers::<Envelope<StoredEventPage>>(),
    ]
}

fn exposition(text: String) -> Response {
    ([(header::CONTENT_TYPE, CONTENT_TYPE)], text).into_response()
}

async fn own_metrics(State(node): Node) -> RawAnswer {
    node.local(Inspection::Metrics).await.map(exposition)
}

async fn metrics(State(node): Node, Path(name): Path<String>) -> RawAnswer {
    Ok(exposition(node.member(&name, Inspection::Metrics).await?))
}

async fn logs(
    State(node): Node,
    Path(name): Path<String>,
    Query(length): Query<LogLength>,
) -> RawAnswer {
    let lines = length.lines.unwrap_or(DEFAULT_LINES);
    if lines > LOG_LINES_MAX {
        return Err(invalid(format!("`lines` is at most {LOG_LINES_MAX}")));
    }
    Ok(json(node.member(&name, Inspection::Logs { lines }).await?))
}

async fn diagnosis(State(node): Node, Path(name): Path<String>) -> RawAnswer {
    Ok(json(node.member(&name, Inspection::Diagnosis).await?))
}

async fn events(State(node): Node, Query(query): Query<StoredEventQuery>) -> RawAnswer {
    let search = query.try_into().map_err(AnswerError::Invalid)?;
    Ok(json(node.events(move |store| store.page(&search)).await?))
}

async fn recent_events(State(node): Node, Query(query): Query<StoredEventQuery>) -> RawAnswer {
    let search = query.try_into().map_err(AnswerError::Invalid)?;
    Ok(json(node.events(move |store| store.recent(&search)).await?))
}

/// Every target is this voter, at the one address that Prometheus is known to reach.
async fn targets(
    State(node): Node,
    Query(filter): Query<TargetFilter>,
    headers: HeaderMap,
) -> Result<Json<Vec<TargetGroup>>, AnswerError> {
    node.require_voter("serve the metrics of other nodes")?;
    let host = headers.get(header::HOST).and_then(|it| it.to_str().ok());
    let host = host.ok_or_else(|| invalid("send a Host header"))?;
    let mut members = node.metrics.mesh.running();
    members.retain(|member| meets(filter.role, member.role));
    let groups = members.into_iter().filter_map(|one| target(one, host));
    Ok(Json(groups.collect()))
}

/// Returns `None` until the member's metadata has arrived.
fn target(member: MeshMember, host: &str) -> Option<TargetGroup> {
    let id = member.node;
    let labels = [
        ("__metrics_path__", format!("/v1/nodes/{id}/metrics")),
        ("instance", member.name),
        ("node_id", id.to_string()),
        ("role", member.role?.to_string()),
    ];
    Some(TargetGroup {
        targets: vec![host.to_owned()],
        labels: labels.map(|(name, value)| (name.to_owned(), value)).into(),
    })
}
