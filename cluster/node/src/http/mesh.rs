//! The `/v1/mesh` routes: ping, events, timing and leave.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::{Query, State};
use axum::http::HeaderMap;
use futures::stream::{self, StreamExt};
use riftmesh_api::answers::{Envelope, MeshLine, PingAnswer, PingRequest, ReadMode, TimingAnswer};
use riftmesh_base::Scope::{Admin, Read};
use riftmesh_base::limits::{SESSION_GRACE, SESSION_TTL};
use riftmesh_base::{Millis, NodeId};
use riftmesh_httpd::answer::{Answer, AnswerError, LINES, RawAnswer, Responder, live_stream};
use riftmesh_httpd::error::accepts;
use riftmesh_httpd::route::{Route, RouteMaker};
use riftmesh_membership::MembershipSettings;
use riftmesh_statemachine::expiry::SILENCE_WITH_EVIDENCE;
use riftmesh_transport::CallError;
use riftmesh_transport::link::SharedLink;
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::HttpHandlers;
use super::event_stream::{Watchers, as_line};
use crate::peers::gossip::SharedMesh;
use crate::peers::gossip::event_log::MeshLog;

/// The maximum ping timeout, which leaves time to answer the user within two seconds.
const PING_MAX: Duration = Duration::from_millis(1_400);
/// The time, beyond the pause tolerance, to detect a failure and gossip it to all members.
const NOTICED_WITHIN: Millis = Millis::from_secs(4);
/// The time for the leader to requeue the jobs of a member that is down.
const TAKEN_BACK_WITHIN: Millis = Millis::from_secs(4);
/// The content type of the same lines for clients that do not know [`LINES`], such as generated ones.
const TEXT: &str = "text/plain";

pub struct MeshHandler {
    pub responder: Responder,
    pub link: SharedLink,
    pub mesh: SharedMesh,
    pub log: MeshLog,
    pub settings: MembershipSettings,
    pub followers: Watchers,
    /// Cancelled when a client asks this node to leave.
    pub leaving: CancellationToken,
}

type Handler = State<Arc<MeshHandler>>;

pub fn routes(node: &HttpHandlers) -> Vec<Route> {
    let api = RouteMaker(Arc::clone(&node.mesh));
    vec![
        api.post("/v1/mesh/ping", Admin, ping)
            .summary("Measures round trips to a node.")
            .body::<PingRequest>()
            .answers::<Envelope<PingAnswer>>(),
        api.get("/v1/mesh/events", Read, events)
            .summary("Streams changes of the mesh.")
            .query::<Following>()
            .streams::<MeshLine>(LINES)
            .streams::<MeshLine>(TEXT),
        api.get("/v1/mesh/timing", Read, timeouts)
            .summary("Returns the mesh's timeouts.")
            .answers::<Envelope<TimingAnswer>>(),
        api.post("/v1/mesh/leave", Admin, leave)
            .summary("Makes this node leave and stop.")
            .body::<()>()
            .answers::<Envelope<NodeId>>(),
    ]
}

/// Pings another node over the same path as gossip. A lost ping is reported in the answer, not as an error.
async fn ping(State(node): Handler, Json(request): Json<PingRequest>) -> Answer<PingAnswer> {
    if request.node == node.responder.node {
        let reason = format!("{} is the node that was asked", node.responder.name);
        return Err(AnswerError::Invalid(reason));
    }
    let member = node.mesh.member(request.node).ok_or_else(|| {
        AnswerError::NotFound(format!("the mesh does not know node {}", request.node))
    })?;
    let wait = Duration::from_millis(request.timeout_ms).min(PING_MAX);
    let sent = Instant::now();
    let answered = node.link.identify(member.target(), wait).await;
    let took = sent.elapsed();
    // The answer names the peer already.
    let lost = answered.err().map(|error| match error {
        CallError::Unreachable { reason, .. } | CallError::Untrusted { reason, .. } => reason,
        other => other.to_string(),
    });
    let rtt_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
    let answer = PingAnswer {
        node: request.node,
        address: member.address.to_string(),
        rtt_us: lost.is_none().then_some(rtt_us),
        lost,
        traffic: node.mesh.traffic(request.node),
    };
    Ok(node.responder.answer(ReadMode::Gossip, answer))
}

async fn timeouts(State(node): Handler) -> Json<Envelope<TimingAnswer>> {
    node.responder
        .answer(ReadMode::Gossip, timing(&node.settings))
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Following {
    /// True to keep the stream open for further changes.
    #[serde(default)]
    follow: bool,
}

async fn events(
    State(node): Handler,
    Query(Following { follow }): Query<Following>,
    headers: HeaderMap,
) -> RawAnswer {
    let mut reader = node.log.read();
    let mut lines = stream::iter(reader.unread()).boxed();
    if follow {
        let place = node.followers.admit()?;
        let next = stream::unfold((reader, place), |(mut reader, place)| async move {
            let lines = reader.next_lines().await?;
            Some((stream::iter(lines), (reader, place)))
        });
        lines = lines.chain(next.flatten()).boxed();
    }
    let lines = lines.filter_map(|line| ready(as_line(&line)));
    let content_type = if accepts(&headers, TEXT) { TEXT } else { LINES };
    Ok(live_stream(content_type, Body::from_stream(lines)))
}

/// It requires a JSON body, which a web page cannot send to another origin without asking first.
async fn leave(State(node): Handler, Json(()): Json<()>) -> Json<Envelope<NodeId>> {
    tracing::info!("asked to leave");
    node.leaving.cancel();
    node.responder.answer(ReadMode::Gossip, node.responder.node)
}

/// The times added to the pause tolerance are measured values plus a margin; see `docs/reference/performance-mesh.md`.
fn timing(settings: &MembershipSettings) -> TimingAnswer {
    let silent_down = settings.pause_tolerance + NOTICED_WITHIN;
    let silent_jobs = silent_down.max(SILENCE_WITH_EVIDENCE) + TAKEN_BACK_WITHIN;
    TimingAnswer {
        pause_tolerance_ms: settings.pause_tolerance.0,
        closed_port_ms: settings.evidence_patience.0,
        silent_down_ms: silent_down.0,
        silent_jobs_ms: silent_jobs.0,
        unheard_jobs_ms: (SESSION_TTL + SESSION_GRACE).0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detection_times_depend_on_the_pause_tolerance() {
        let of = |seconds| {
            let timing = timing(&MembershipSettings {
                pause_tolerance: Millis::from_secs(seconds),
                ..MembershipSettings::default()
            });
            [timing.silent_down_ms, timing.silent_jobs_ms].map(|ms| ms / 1_000)
        };
        assert_eq!((of(4), of(16), of(30)), ([8, 12], [20, 24], [34, 38]));
    }
}
