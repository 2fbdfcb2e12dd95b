//! The routes for metrics, their discovery, stored events, logs and diagnoses.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, HeaderName, header};
use riftmesh_api::answers::Envelope;
use riftmesh_api::diagnosis::{LOG_LINES_MAX, NodeDiagnosis, NodeLogs};
use riftmesh_api::event_history::{StoredEventPage, StoredEventQuery};
use riftmesh_base::Role;
use riftmesh_base::Scope::{Admin, Read};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::inspector::Inspector;
use crate::peers::gossip::MeshMember;
use crate::peers::protocol::Inspection;
use riftmesh_httpd::answer::AnswerError;
use riftmesh_httpd::metrics::exposition::CONTENT_TYPE;
use riftmesh_httpd::route::{JSON, Route};

const DEFAULT_LINES: u16 = 100;

pub(crate) type Node = State<Arc<Inspector>>;
pub(crate) type Answer = Result<([(HeaderName, &'static str); 1], String), AnswerError>;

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
    let node = || Arc::clone(inspector);
    vec![
        Route::get(
            "/metrics",
            Read,
            "Returns Prometheus metrics.",
            own_metrics,
            node(),
        )
        .answers_with("text/plain"),
        Route::get(
            "/v1/metrics/targets",
            Read,
            "Lists the live nodes for Prometheus' HTTP service discovery.",
            targets,
            node(),
        )
        .query::<TargetFilter>()
        .answers::<Vec<TargetGroup>>(),
        Route::get(
            "/v1/nodes/{node}/metrics",
            Read,
            "Returns the Prometheus metrics of any node.",
            metrics,
            node(),
        )
        .answers_with("text/plain"),
        Route::get(
            "/v1/nodes/{node}/logs",
            Admin,
            "Returns the end of a node's log.",
            logs,
            node(),
        )
        .query::<LogLength>()
        .answers::<Envelope<NodeLogs>>(),
        Route::get(
            "/v1/nodes/{node}/diagnosis",
            Admin,
            "Returns a node's state, options and last lines.",
            diagnosis,
            node(),
        )
        .answers::<Envelope<NodeDiagnosis>>(),
        Route::get(
            "/v1/events/history",
            Read,
            "Searches the events on this voter's disk.",
            events,
            node(),
        )
        .query::<StoredEventQuery>()
        .answers::<Envelope<StoredEventPage>>(),
        Route::get(
            "/v1/events/recent",
            Read,
            "Searches the same events backwards, newest first.",
            recent_events,
            node(),
        )
        .query::<StoredEventQuery>()
        .answers::<Envelope<StoredEventPage>>(),
    ]
}

pub(crate) fn typed(content_type: &'static str, body: Result<String, AnswerError>) -> Answer {
    Ok(([(header::CONTENT_TYPE, content_type)], body?))
}

async fn own_metrics(State(node): Node) -> Answer {
    typed(CONTENT_TYPE, node.local(Inspection::Metrics).await)
}

async fn metrics(State(node): Node, Path(name): Path<String>) -> Answer {
    typed(CONTENT_TYPE, node.member(&name, Inspection::Metrics).await)
}

async fn logs(
    State(node): Node,
    Path(name): Path<String>,
    Query(length): Query<LogLength>,
) -> Answer {
    let lines = length.lines.unwrap_or(DEFAULT_LINES);
    if lines > LOG_LINES_MAX {
        let reason = format!("`lines` is at most {LOG_LINES_MAX}");
        return Err(AnswerError::Invalid(reason));
    }
    typed(JSON, node.member(&name, Inspection::Logs { lines }).await)
}

async fn diagnosis(State(node): Node, Path(name): Path<String>) -> Answer {
    typed(JSON, node.member(&name, Inspection::Diagnosis).await)
}

async fn events(State(node): Node, Query(query): Query<StoredEventQuery>) -> Answer {
    let search = query.try_into().map_err(AnswerError::Invalid)?;
    typed(JSON, node.events(move |store| store.page(&search)).await)
}

async fn recent_events(State(node): Node, Query(query): Query<StoredEventQuery>) -> Answer {
    let search = query.try_into().map_err(AnswerError::Invalid)?;
    typed(JSON, node.events(move |store| store.recent(&search)).await)
}

/// Every target is this voter, at the one address that Prometheus is known to reach.
async fn targets(
    State(node): Node,
    Query(filter): Query<TargetFilter>,
    headers: HeaderMap,
) -> Result<Json<Vec<TargetGroup>>, AnswerError> {
    node.require_voter("serve the metrics of other nodes")?;
    let host = headers
        .get(header::HOST)
        .and_then(|host| host.to_str().ok());
    let host = host.ok_or_else(|| AnswerError::Invalid("send a Host header".to_owned()))?;
    let mut members = node.mesh.members();
    members.retain(|member| {
        !member.state.is_gone() && filter.role.is_none_or(|role| member.role == Some(role))
    });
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
