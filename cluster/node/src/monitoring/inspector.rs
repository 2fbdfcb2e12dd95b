//! Answers requests about one node (metrics, log, diagnosis and restart), and passes them on through the mesh.
//!
//! This needs no leader, and reaches nodes behind NAT. Only voters may inspect another node.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use riftmesh_api::answers::{Envelope, ReadMode};
use riftmesh_api::dates::rfc3339;
use riftmesh_api::diagnosis::{DiagnosedState, NodeDiagnosis, NodeLogs};
use riftmesh_api::event_history::StoredEventPage;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{NodeId, Role};
use riftmesh_httpd::answer::{AnswerError, to_json};
use riftmesh_httpd::metrics::exposition::Exposition;
use riftmesh_raft::RaftNode;
use riftmesh_tasks::log::RunningLogs;
use riftmesh_transport::link::Lane;
use riftmesh_transport::{CallError, Link as _};
use serde::Serialize;
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::event_history::store::EventStore;
use super::health::HealthMonitor;
use super::metrics::cluster::VoterMetrics;
use super::metrics::node::NodeMetrics;
use crate::cluster::restart::Restarts;
use crate::peers::answer::{Answer, may_be_behind, refused, to_response, unavailable};
use crate::peers::gossip::{MeshMember, state_name};
use crate::peers::protocol::{Inspection, Request, Response, call};
use crate::runtime::config::NodeConfig;
use crate::runtime::logging::recent as recent_log;
use crate::runtime::logging::redact::{REDACTED, redact};

const DEADLINE: Duration = Duration::from_secs(5);
const CONCURRENCY: usize = 2;
const DIAGNOSIS_LINES: u16 = 1_000;
const BARRIER_WAIT: Duration = Duration::from_secs(1);
const TASK_LOG_WAIT: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub struct InspectedVoter {
    pub raft: RaftNode,
    pub metrics: Arc<VoterMetrics>,
    pub events: EventStore,
    pub health: Arc<HealthMonitor>,
}

pub struct Inspector {
    config: NodeConfig,
    workload_options: Vec<(&'static str, serde_json::Value)>,
    pub metrics: NodeMetrics,
    pub(crate) restarts: Arc<Restarts>,
    pub task_logs: RunningLogs,
    /// Set when Raft has started.
    pub voter: OnceLock<InspectedVoter>,
    /// Scrapes have their own permits, so that they never wait behind reads of a slow disk.
    scrapes: Arc<Semaphore>,
    reads: Arc<Semaphore>,
}

impl Inspector {
    pub fn new(
        config: NodeConfig,
        workload_options: Vec<(&'static str, serde_json::Value)>,
        metrics: NodeMetrics,
        restarts: Arc<Restarts>,
    ) -> Self {
        Self {
            config,
            workload_options,
            metrics,
            restarts,
            task_logs: RunningLogs::default(),
            voter: OnceLock::new(),
            scrapes: Arc::new(Semaphore::new(CONCURRENCY)),
            reads: Arc::new(Semaphore::new(CONCURRENCY)),
        }
    }

    /// Returns the voter's sources, or an error that says that a worker does not do `what`.
    pub fn require_voter(&self, what: &str) -> Result<&InspectedVoter, AnswerError> {
        self.voter.get().ok_or_else(|| {
            let name = &self.config.name;
            AnswerError::Invalid(format!("{name} is a worker and cannot {what}; ask a voter"))
        })
    }

    pub async fn local(self: &Arc<Self>, what: Inspection) -> Answer {
        match what {
            Inspection::Metrics => self.build(&self.scrapes, Self::scrape).await,
            Inspection::Diagnosis => self.build(&self.reads, Self::diagnosis).await,
            Inspection::TaskLog { job, from } => {
                let part = self.task_logs.read(job, from, TASK_LOG_WAIT).await;
                self.wrap(part.map(|part| (String::from_utf8_lossy_owned(part.bytes), part.next)))
            }
            Inspection::Restart(order) => {
                if let Some(order) = order {
                    self.restarts.begin(order).await.map_err(refused)?;
                }
                let follows_log = match self.voter.get() {
                    Some(voter) => voter.raft.linearizable(BARRIER_WAIT).await.is_ok(),
                    None => false,
                };
                self.wrap(self.restarts.answer(follows_log))
            }
            Inspection::Logs { lines } => self.wrap(NodeLogs {
                lines: recent_log::last(lines),
            }),
        }
    }

    pub async fn answer(self: &Arc<Self>, caller: Role, what: Inspection) -> Response {
        match caller {
            Role::Voter => to_response(self.local(what).await),
            Role::Worker => Response::invalid("only voters may inspect other nodes"),
        }
    }

    pub async fn member(self: &Arc<Self>, wanted: &str, what: Inspection) -> Answer {
        let found = find_member(self.metrics.mesh.members(), wanted);
        let member = match (found, self.voter.get()) {
            // A voter that is cut off, or has just started, does not know all members.
            (Err(AnswerError::NotFound(why)), Some(voter))
                if voter.raft.linearizable(BARRIER_WAIT).await.is_err() =>
            {
                return Err(may_be_behind(&self.config.name, &why));
            }
            (found, _) => found?,
        };
        if member.node == self.metrics.node {
            return self.local(what).await;
        }
        self.require_voter("inspect other nodes")?;
        let answer = self.call(&member, what).await;
        // Not `Unavailable`, which tells clients that this voter is at fault.
        answer.map_err(|reason| AnswerError::Refused(format!("{} {reason}", member.name)))
    }

    /// Returns the page that `read` finds in this voter's stored events.
    pub async fn events(
        self: &Arc<Self>,
        read: impl FnOnce(&EventStore) -> io::Result<StoredEventPage> + Send + 'static,
    ) -> Answer {
        let page = move |own: &Self| {
            let page = read(&own.require_voter("list events")?.events);
            own.wrap(page.map_err(|error| unavailable(format!("cannot read events: {error}")))?)
        };
        self.build(&self.reads, page).await
    }

    /// Errors continue a sentence that starts with the member's name.
    async fn call(&self, member: &MeshMember, what: Inspection) -> Result<String, String> {
        if member.is_gone() {
            let (state, since) = (state_name(member.state), member.since);
            return Err(format!("is gone ({state} for {since})"));
        }
        let request = call::encode(&Request::Inspect(what));
        let link = &self.metrics.link;
        let reply = link.call_repeatable(member.target(), Lane::Inspect, request, DEADLINE);
        let reply = reply.await.map_err(|error| match error {
            CallError::Unknown(_) => format!("did not answer within {DEADLINE:?}"),
            CallError::Unreachable { reason, .. } => format!("is unreachable: {reason}"),
            other => format!("did not answer: {other}"),
        })?;
        match call::decode_response(&reply) {
            Ok(Response::Answer { json }) => Ok(json),
            Ok(Response::Invalid { reason }) => Err(format!("says: {reason}")),
            Ok(_) | Err(_) => Err("sent a malformed response".to_owned()),
        }
    }

    /// Runs `work` on a blocking thread. The thread holds the permit, so that a hung disk cannot collect threads.
    async fn build(
        self: &Arc<Self>,
        permits: &Arc<Semaphore>,
        work: impl FnOnce(&Self) -> Answer + Send + 'static,
    ) -> Answer {
        let (own, permits) = (Arc::clone(self), Arc::clone(permits));
        let built = async {
            let permit = permits.acquire_owned().await.map_err(unavailable)?;
            let thread = spawn_blocking(move || {
                let _permit = permit;
                work(&own)
            });
            thread.await.map_err(unavailable)?
        };
        let late = |_| unavailable("the node is overloaded, or its disk hangs");
        timeout(DEADLINE, built).await.map_err(late)?
    }

    fn scrape(&self) -> Answer {
        let mut out = Exposition::default();
        self.metrics.write(&mut out);
        let text = match self.voter.get() {
            Some(voter) => voter.metrics.finish(out),
            None => out.text(),
        };
        text.map_err(unavailable)
    }

    fn diagnosis(&self) -> Answer {
        let voter = self.voter.get();
        let mut mesh = BTreeMap::<_, Vec<_>>::new();
        for member in self.metrics.mesh.members() {
            let state = state_name(member.state).to_owned();
            mesh.entry(state).or_default().push(member.name);
        }
        let events = voter.map_or(Ok(Vec::new()), |voter| voter.events.last());
        let mut options = options(&self.config);
        for (name, value) in &self.workload_options {
            options[name] = value.clone();
        }
        let json = self.wrap(NodeDiagnosis {
            state: DiagnosedState {
                version: riftmesh_base::build::version().to_owned(),
                date: rfc3339(wall_clock()),
                raft: voter.map(|voter| voter.raft.status()),
                mesh,
            },
            options,
            metrics: self.scrape()?,
            log: recent_log::last(DIAGNOSIS_LINES),
            events_error: events.as_ref().err().map(ToString::to_string),
            events: events.unwrap_or_default(),
        })?;
        Ok(redact(&json))
    }

    pub(crate) fn wrap(&self, answer: impl Serialize) -> Answer {
        let (node, name, mode) = (self.metrics.node, &self.config.name, ReadMode::Gossip);
        to_json(&Envelope::without_state(node, name, mode, answer))
    }
}

/// Lists the options one by one, so that a new option with a secret is not included by accident.
fn options(config: &NodeConfig) -> serde_json::Value {
    let advertised: Vec<_> = config.advertise.iter().map(ToString::to_string).collect();
    json!({
        "name": config.name,
        "role": config.role,
        "dir": config.dir.to_string_lossy(),
        "listen": config.listen.as_ref().map(ToString::to_string),
        "advertise": advertised,
        "dial_out": config.dial_out,
        "pause_tolerance_ms": config.pause_tolerance,
        "http": config.http,
        "http_open": config.http_open,
        "health": config.health,
        "api": config.api.as_ref().map(|api| api.address),
        "api_names": config.api.as_ref().map(|api| &api.names),
        "seeds": config.seeds.addresses(),
        "bootstrap_expect": config.bootstrap_expect,
        "credential": config.credential.as_ref().map(|path| path.to_string_lossy()),
        "join": config.join.as_ref().map(|_| REDACTED),
        "found": config.found,
        "accept_updates": config.accept_updates,
        "slots": config.slots,
        "kinds": config.kinds,
        "tasks": Vec::from_iter(config.tasks.tasks().keys()),
        "cuda": config.gpus,
        "gpu_memory_mib": config.gpu_memory_mib,
        "labels": config.labels,
        "job_silence_ms": config.job_silence,
        "log_engine": config.log_engine.map(|engine| format!("{engine:?}").to_lowercase()),
        "zone": config.zone,
        "store_bytes": config.files.store,
        "upload_limit": config.files.upload_limit,
        "download_limit": config.files.download_limit,
        "stop_grace_ms": config.stop_grace,
        "leave_when_idle_ms": config.leave_when_idle,
    })
}

/// Finds a member by id or name. A replacement often has the name of a node that is gone, so live members come first.
fn find_member(mut members: Vec<MeshMember>, wanted: &str) -> Result<MeshMember, AnswerError> {
    let id = wanted.parse::<NodeId>().ok();
    // Ids win, or a worker could name itself after another node's id.
    let id = id.filter(|id| members.iter().any(|member| member.node == *id));
    members.retain(|member| id.map_or(member.name == wanted, |id| member.node == id));
    members.sort_by_key(MeshMember::is_gone);
    match members.as_slice() {
        [] => Err(AnswerError::NotFound(format!(
            "the mesh has no node {wanted:?}; `riftmesh members` lists the nodes"
        ))),
        [first, second, ..] if !second.is_gone() => Err(AnswerError::Invalid(format!(
            "several nodes are called {wanted:?}; give an id, such as {} or {}",
            first.node, second.node
        ))),
        [first, ..] => Ok(first.clone()),
    }
}
