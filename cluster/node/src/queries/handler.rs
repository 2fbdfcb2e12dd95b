//! A voter's answers from its own copy of the state.
//!
//! Queries must not delay heartbeats. So answers are built on blocking threads and with limited concurrency, and
//! concurrent queries about the whole cluster share one answer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use riftmesh_api::answers::{
    AuthorityAnswer, CertificatesAnswer, Envelope, LockAnswer, MemberAnswer, Query, QuorumAnswer,
    RaftAnswer, ReadConsistency, ReadMode, RotationAnswer, SettingAnswer, SettingChangeAnswer,
    VoterAnswer, WorkAnswer,
};
use riftmesh_api::filter::{JobListQuery, ListFilter};
use riftmesh_api::history::HistoryQuery;
use riftmesh_api::orders::OrderMark;
use riftmesh_base::mutex::Mutex;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{BlobHash, Millis, NodeId};
use riftmesh_httpd::answer::{AnswerError, from_json, to_json};
use riftmesh_raft::RaftStatus;
use riftmesh_statemachine::State;
use riftmesh_statemachine::query::QueueView;
use riftmesh_transport::link::Target;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use super::cluster_view;
use super::coalescer::Coalescer;
use crate::jobs::history;
use crate::jobs::lookup::{self, JobPage, Viewer};
use crate::jobs::records::{date, node_name};
use crate::monitoring::event_page;
use crate::monitoring::health::HealthMonitor;
use crate::monitoring::workload_view::{VoterServices, WorkloadView};
use crate::peers::answer::{Answer, may_be_behind, unavailable};
use crate::peers::client::NodeClient;
use crate::peers::gossip::MeshMember;
use crate::peers::protocol::{Request, Response};

/// The timeout for the linearizable read barrier.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(700);
/// The timeout for asking other voters. Together with [`CONFIRM_TIMEOUT`] it stays below the HTTP client's 1.6 s per
/// address.
pub(super) const FORWARD_TIMEOUT: Duration = Duration::from_millis(500);
/// The concurrency limit for queries that are not coalesced.
const CONCURRENCY: usize = 4;

pub struct QueryHandler {
    name: String,
    pub(crate) voter: VoterServices,
    pub(crate) workload: Arc<dyn WorkloadView>,
    /// The monitor of problems, which the caller must drive.
    pub(crate) health: Arc<HealthMonitor>,
    /// It is set after construction, because the client depends on this value.
    pub(crate) client: OnceLock<Arc<NodeClient>>,
    permits: Semaphore,
    /// The keys are a query and a read mode.
    coalescers: Mutex<BTreeMap<String, Arc<Coalescer<Answer>>>>,
}

impl QueryHandler {
    pub fn new(name: String, health: HealthMonitor) -> Self {
        Self {
            name,
            voter: health.voter.clone(),
            workload: Arc::clone(&health.workload),
            health: Arc::new(health),
            client: OnceLock::new(),
            permits: Semaphore::new(CONCURRENCY),
            coalescers: Mutex::default(),
        }
    }

    pub async fn answer(self: &Arc<Self>, query: Query) -> Answer {
        if self.confirm().await == ReadMode::Stale {
            return self.answer_unconfirmed(query).await;
        }
        let is_about_a_record = matches!(query, Query::Job(job)
            if self.voter.raft.read(|_, state| state.job_record(job).is_some()));
        match self.answer_as(query, ReadMode::Linearizable, None).await {
            // The job is a task. This refusal is not final, so that the worker's client goes on to a voter.
            Err(AnswerError::NotFound(why)) if is_about_a_record => Err(unavailable(why)),
            answer => answer,
        }
    }

    pub async fn job_page(self: &Arc<Self>, query: JobListQuery) -> Answer {
        let mode = self.confirm().await;
        let _permit = self.permits.acquire().await.map_err(unavailable)?;
        self.build(mode, move |own, state| {
            let jobs = lookup::list(state, &own.voter.progress, &query, None)?;
            raw(JobPage::first(&jobs).map_err(unavailable)?)
        })
        .await
    }

    async fn confirm(&self) -> ReadMode {
        match self.voter.raft.linearizable(CONFIRM_TIMEOUT).await {
            Ok(_) => ReadMode::Linearizable,
            Err(_) => ReadMode::Stale,
        }
    }

    /// Returns the mode in which this voter's state meets `consistency`, if it does.
    pub(super) async fn mode(
        &self,
        query: &Query,
        consistency: ReadConsistency,
    ) -> Option<ReadMode> {
        // These always try a confirmed read first.
        let about_leadership = [Query::Status, Query::Leader, Query::Quorum, Query::Raft];
        match consistency {
            ReadConsistency::Stale => Some(ReadMode::Stale),
            ReadConsistency::Bounded(age)
                if !about_leadership.contains(query) && self.is_within(age) =>
            {
                Some(ReadMode::Bounded)
            }
            _ => Some(self.confirm().await).filter(|mode| *mode == ReadMode::Linearizable),
        }
    }

    /// True if this voter's state is no older than `age`.
    pub(super) fn is_within(&self, age: Millis) -> bool {
        self.voter.raft.staleness().is_some_and(|most| most <= age)
    }

    /// Answers from a state that may be old. An error has no `mode` to say so, and callers take "not found" as final.
    pub(super) async fn answer_unconfirmed(self: &Arc<Self>, query: Query) -> Answer {
        match self.answer_as(query, ReadMode::Stale, None).await {
            Err(AnswerError::NotFound(why)) => Err(may_be_behind(&self.name, &why)),
            answer => answer,
        }
    }

    /// Answers from the state as it is.
    pub(super) async fn answer_as(
        self: &Arc<Self>,
        query: Query,
        mode: ReadMode,
        viewer: Option<Viewer>,
    ) -> Answer {
        let is_confirmed = mode == ReadMode::Linearizable;
        let coalescer = self.coalescer(&query, mode);
        let answer = async move {
            let at_leader = match query {
                Query::Status | Query::Quorum if is_confirmed => self.voters_at_leader().await,
                _ => None,
            };
            let at_leader = at_leader.unwrap_or_default();
            let body = move |own: &Self, state: &State| {
                own.body(state, &query, mode, viewer.as_ref(), &at_leader)
            };
            self.build(mode, body).await
        };
        if let Some(coalescer) = coalescer {
            return coalescer.get(answer).await;
        }
        let _permit = self.permits.acquire().await.map_err(unavailable)?;
        answer.await
    }

    /// Only queries whose answer is the same for every caller may be coalesced.
    fn coalescer(&self, query: &Query, mode: ReadMode) -> Option<Arc<Coalescer<Answer>>> {
        let is_shared = matches!(
            query,
            Query::Status | Query::Members | Query::Models | Query::Progress | Query::Queue
        );
        is_shared.then(|| {
            let mut all = self.coalescers.lock();
            Arc::clone(all.entry(format!("{query:?} {mode}")).or_default())
        })
    }

    /// Asks the leader, if another voter leads, how well the voters follow it. Only the leader knows that.
    async fn voters_at_leader(&self) -> Option<Vec<VoterAnswer>> {
        let status = self.voter.raft.status();
        let leader = status.leader.filter(|leader| *leader != status.node)?;
        let (node, address) = (Some(leader), self.voter.mesh.address_of(leader)?);
        let target = Target { node, address };
        let (client, request) = (self.client.get()?, Request::Query(Query::Quorum));
        let Response::Answer { json } = client.ask_one(target, &request, FORWARD_TIMEOUT).await?
        else {
            return None;
        };
        let quorum = from_json::<QuorumAnswer>(&json).ok()?.answer;
        quorum.confirmed.then_some(quorum.voters)
    }

    /// Makes the body of an answer from a frozen state, on a blocking thread, and puts it in an envelope.
    async fn build(
        self: &Arc<Self>,
        mode: ReadMode,
        body: impl FnOnce(&Self, &State) -> Body + Send + 'static,
    ) -> Answer {
        let own = Arc::clone(self);
        let built = spawn_blocking(move || {
            let status = own.voter.raft.status();
            let state = own.voter.raft.read(|_, state| state.clone());
            to_json(&Envelope {
                node: status.node,
                name: own.name.clone(),
                mode,
                applied_index: status.applied.map(|index| index.0),
                term: Some(status.term.0),
                leader_contact_ms: status.quorum_ack_age.map(|age| age.0),
                answer: body(&own, &state)?,
            })
        });
        built.await.map_err(unavailable)?
    }

    fn body(
        &self,
        state: &State,
        query: &Query,
        mode: ReadMode,
        viewer: Option<&Viewer>,
        at_leader: &[VoterAnswer],
    ) -> Body {
        let (raft, mesh, progress) = (&self.voter.raft, &self.voter.mesh, &self.voter.progress);
        let confirmed = mode == ReadMode::Linearizable;
        let status = || cluster_view::completed(raft.status(), &mesh.members(), at_leader);
        match query {
            Query::Status => raw(cluster_view::status(
                state,
                state.now() + self.time_since_entry(),
                &status(),
                confirmed,
                &self.seen(state),
                self.health.report(confirmed),
                self.workload.progress(),
            )),
            Query::Leader => raw(cluster_view::leader(state, &status(), confirmed)),
            Query::Quorum => {
                let members = mesh.members();
                raw(cluster_view::quorum(state, &status(), confirmed, &members))
            }
            Query::Raft => raw(self.raft(state, status())),
            Query::Members => raw(self.members(state)),
            Query::Job(job) => raw(lookup::built_in(state, progress, *job)?),
            Query::JobList(query) => raw(lookup::list(state, progress, query, viewer)?),
            Query::History(query) => self.history(state, query, &ListFilter::default(), viewer),
            Query::FilteredHistory(query, filter) => self.history(state, query, filter, viewer),
            Query::Events(query) => raw(event_page::read(raft, progress, query, mode)?),
            Query::Models
            | Query::Model(_)
            | Query::Lineage(_)
            | Query::Progress
            | Query::Data(_) => self.workload.answer(query),
            Query::Queue => raw(self.queue(state)),
            Query::Locks => list(state.locks().map(|lock| LockAnswer {
                since_date: date(state, lock.since),
                until_date: date(state, lock.until),
                record: lock.clone(),
            })),
            Query::Settings => list(state.settings().map(|record| SettingAnswer {
                changed_date: date(state, record.changed),
                record: record.clone(),
            })),
            Query::SettingChanges(key) => {
                let changes = state.setting_changes(key.as_deref());
                list(changes.map(|change| SettingChangeAnswer {
                    at_date: date(state, change.at),
                    change: change.clone(),
                }))
            }
            Query::Tokens => raw(state.join_tokens()),
            Query::Certificates => raw(CertificatesAnswer {
                certificates: state.certificates().cloned().collect(),
                revoked: state.revocations().cloned().collect(),
            }),
            Query::Authority => raw(authority(state)),
            Query::OrderMark => raw(OrderMark {
                after: raft.read(|index, _| Some(index)),
            }),
        }
    }

    /// Cluster time stands still between entries, so ages add this time.
    fn time_since_entry(&self) -> Millis {
        self.voter.raft.time_since_entry().into()
    }

    fn raft(&self, state: &State, status: RaftStatus) -> RaftAnswer {
        let named = status.members.iter().filter_map(|member| {
            let name = state.node(member.node)?.record.name.clone();
            Some((member.node.to_string(), name))
        });
        RaftAnswer {
            names: named.collect(),
            status,
            autopilot: self.health.autopilot.borrow().clone(),
        }
    }

    fn members(&self, state: &State) -> Vec<MemberAnswer> {
        let now = state.now() + self.time_since_entry();
        let mut members = cluster_view::members(&state.roster(), &self.seen(state), now);
        let slow = self.health.slow_jobs();
        for member in &mut members {
            let node = member.node;
            member.rights = state.node_rights(node).cloned();
            member.withheld = state.withheld_offers(node);
            member.work = work(state, node, slow.get(&node).copied().unwrap_or(0));
        }
        cluster_view::add_metadata(&mut members, self.voter.mesh.bodies());
        members
    }

    /// Returns the mesh members, without removed and revoked nodes that gossip still remembers.
    fn seen(&self, state: &State) -> Vec<MeshMember> {
        let revoked = state.revocations().map(|known| known.node);
        let retired: BTreeSet<_> = revoked.filter(|node| state.node(*node).is_none()).collect();
        let mut members = self.voter.mesh.members();
        members.retain(|member| !retired.contains(&member.node));
        members
    }

    fn queue(&self, state: &State) -> QueueView {
        let mut queue = state.queue_view();
        queue.idle = self.time_since_entry();
        if let Some((_, age)) = &mut queue.longest_ready {
            *age += queue.idle;
        }
        queue
    }

    fn history(
        &self,
        state: &State,
        query: &HistoryQuery,
        filter: &ListFilter,
        viewer: Option<&Viewer>,
    ) -> Body {
        let read = |hash: &BlobHash| {
            // A newly closed batch may not have been written to disk yet.
            self.voter.blobs.read_whole(hash).or_else(|problem| {
                let found = state.archive_outbox().find(|(link, ..)| link.hash == *hash);
                found.map(|(_, bytes, _)| bytes.to_vec()).ok_or(problem)
            })
        };
        let page = history::search(state, query, filter, viewer, read)?;
        raw(page.filter_map(|job| lookup::describe(state, &self.voter.progress, &job)))
    }
}

type Body = Result<Box<RawValue>, AnswerError>;

fn raw(body: impl Serialize) -> Body {
    to_raw_value(&body).map_err(unavailable)
}

fn list(items: impl Iterator<Item = impl Serialize>) -> Body {
    raw(Vec::from_iter(items))
}

fn work(state: &State, node: NodeId, slow: u64) -> Option<WorkAnswer> {
    let record = state.node_record(node)?;
    Some(WorkAnswer {
        done: record.done,
        failed: record.failed,
        lost: record.lost,
        returned: record.returned,
        slow,
        drained_for: crate::monitoring::health::drain_reason(state, node),
        trouble: record.describe_failures(),
        rests_for_ms: state.node_cooldown(node).map(|rest| rest.left.0),
    })
}

fn authority(state: &State) -> AuthorityAnswer {
    let names = |nodes: Vec<NodeId>| nodes.iter().map(|it| node_name(state, *it)).collect();
    let trusted = state.authorities().into_iter();
    AuthorityAnswer {
        trusted: trusted.map(|known| known.fingerprint).collect(),
        rotation: state.rotation(wall_clock()).map(|rotation| RotationAnswer {
            next: rotation.next.fingerprint,
            phase: rotation.phase,
            begun: rotation.begun,
            done: names(rotation.done),
            awaited: names(rotation.awaited),
        }),
    }
}
