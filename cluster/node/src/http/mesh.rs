//! The `/v1/mesh` routes: ping, events, timing and leave.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use bytes::Bytes;
use futures::stream::{self, StreamExt};
use riftmesh_base::limits::{SESSION_GRACE, SESSION_TTL};
use riftmesh_base::{Millis, NodeId};
use riftmesh_membership::MembershipSettings;
use riftmesh_statemachine::expiry::SILENCE_WITH_EVIDENCE;
use riftmesh_transport::link::SharedLink;
use riftmesh_transport::{CallError, Target};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

use super::events::{Lines, as_line};
use crate::gossip::SharedMesh;
use crate::gossip::event_log::MeshLog;
use riftmesh_api::answers::{Envelope, MeshLine, PingAnswer, PingRequest, ReadMode, TimingAnswer};
use riftmesh_httpd::answer::{Answer, AnswerError, Responder};

/// The maximum ping timeout, which leaves time to answer the user within two seconds.
const PING_MAX: Duration = Duration::from_millis(1_400);
/// The time, beyond the pause tolerance, to detect a failure and gossip it to all members.
const NOTICED_WITHIN: Millis = Millis::from_secs(4);
/// The time for the leader to requeue the jobs of a member that is down.
const TAKEN_BACK_WITHIN: Millis = Millis::from_secs(4);
const FOLLOWERS_MAX: usize = 64;

pub struct MeshHandler {
    responder: Responder,
    link: SharedLink,
    mesh: SharedMesh,
    log: MeshLog,
    settings: MembershipSettings,
    followers: Arc<Semaphore>,
    leaving: watch::Sender<bool>,
}

impl MeshHandler {
    pub fn new(
        responder: Responder,
        link: SharedLink,
        mesh: SharedMesh,
        log: MeshLog,
        settings: MembershipSettings,
    ) -> Self {
        Self {
            responder,
            link,
            mesh,
            log,
            settings,
            followers: Arc::new(Semaphore::new(FOLLOWERS_MAX)),
            leaving: watch::Sender::new(false),
        }
    }

    pub fn leaving(&self) -> watch::Receiver<bool> {
        self.leaving.subscribe()
    }

    /// Pings another node over the same path as gossip. A lost ping is reported in the answer, not as an error.
    pub async fn ping(&self, request: &PingRequest) -> Answer<PingAnswer> {
        if request.node == self.responder.node {
            let reason = format!("{} is the node that was asked", self.responder.name);
            return Err(AnswerError::Invalid(reason));
        }
        let members = self.mesh.members();
        let member = members.iter().find(|member| member.node == request.node);
        let member = member.ok_or_else(|| {
            AnswerError::NotFound(format!("the mesh does not know node {}", request.node))
        })?;
        let wait = Duration::from_millis(request.timeout_ms).min(PING_MAX);
        let sent = Instant::now();
        let target = Target {
            node: Some(request.node),
            address: member.address,
        };
        let answered = self.link.identify(target, wait).await;
        let took = sent.elapsed();
        let lost = answered.err().map(|error| in_short(&error));
        let rtt_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let answer = PingAnswer {
            node: request.node,
            address: member.address.to_string(),
            rtt_us: lost.is_none().then_some(rtt_us),
            lost,
            traffic: self.mesh.traffic(request.node),
        };
        Ok(self.responder.answer(ReadMode::Gossip, answer))
    }

    pub fn timing(&self) -> Json<Envelope<TimingAnswer>> {
        self.responder
            .answer(ReadMode::Gossip, timing(&self.settings))
    }

    /// Streams the buffered mesh events and, with `follow`, future events too.
    pub fn events(&self, follow: bool) -> Result<Lines, AnswerError> {
        let mut reader = self.log.read();
        let first = stream::iter(reader.unread());
        if !follow {
            return Ok(first.filter_map(line).boxed());
        }
        let place = Arc::clone(&self.followers).try_acquire_owned();
        let place = place.map_err(|_| {
            AnswerError::Unavailable(format!(
                "{FOLLOWERS_MAX} clients are already following this node"
            ))
        })?;
        let next = stream::unfold((reader, place), |(mut reader, place)| async move {
            let lines = reader.next_lines().await?;
            Some((stream::iter(lines), (reader, place)))
        });
        Ok(first.chain(next.flatten()).filter_map(line).boxed())
    }

    /// Asks the node to release its jobs, leave the mesh and exit.
    pub fn leave(&self) -> Json<Envelope<NodeId>> {
        tracing::info!("asked to leave");
        self.leaving.send_replace(true);
        self.responder.answer(ReadMode::Gossip, self.responder.node)
    }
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

/// Formats the error without the peer, which the answer already names.
fn in_short(error: &CallError) -> String {
    match error {
        CallError::Unreachable { reason, .. } | CallError::Untrusted { reason, .. } => {
            reason.clone()
        }
        other => other.to_string(),
    }
}

async fn line(line: MeshLine) -> Option<Result<Bytes, Infallible>> {
    as_line(&line)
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
