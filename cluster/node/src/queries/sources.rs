//! Builds answers from the local state, Raft status and gossip. This can be slow, so it runs on blocking threads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use riftmesh_base::time::wall_clock;
use riftmesh_base::{JobId, Millis, NodeId};
use riftmesh_raft::{AutopilotReport, RaftNode, RaftStatus};

use riftmesh_statemachine::job::JobRecord;
use riftmesh_statemachine::query::{QueueView, RosterRow};
use serde::Serialize;
use tokio::sync::watch;

use super::job_page::JobPage;
use super::{cluster_view, event_page, job_page, name_of, records, unavailable};
use crate::blobs::BlobAccess;
use crate::gossip::{MeshMember, SharedMesh};
use crate::health::HealthMonitor;
use crate::sessions::LiveProgress;
use crate::view::WorkloadView;
use riftmesh_api::answers::{
    AuthorityAnswer, CertificatesAnswer, Envelope, JobAnswer, LockAnswer, MemberAnswer, Query,
    RaftAnswer, ReadMode, RotationAnswer, SettingAnswer, SettingChangeAnswer, VoterAnswer,
};
use riftmesh_api::filter::{JobListQuery, ListFilter};
use riftmesh_api::orders::OrderMark;
use riftmesh_httpd::answer::{AnswerError, to_json};

#[derive(Clone)]
pub struct Sources {
    pub name: String,
    pub raft: RaftNode,
    pub mesh: SharedMesh,
    pub blobs: Arc<BlobAccess>,
    pub progress: LiveProgress,
    pub autopilot: watch::Receiver<AutopilotReport>,
    pub workload: Arc<dyn WorkloadView>,
    pub health: Arc<HealthMonitor>,
}

impl Sources {
    /// Answers from the current local state, as a JSON envelope. `at_leader` has the voters as another node, the
    /// leader, sees them.
    pub fn answer(
        &self,
        query: &Query,
        mode: ReadMode,
        at_leader: &[VoterAnswer],
    ) -> Result<String, AnswerError> {
        let (mut status, confirmed) = (self.raft.status(), mode == ReadMode::Linearizable);
        if matches!(
            query,
            Query::Status | Query::Leader | Query::Quorum | Query::Raft
        ) {
            cluster_view::locate(&mut status.members, &self.mesh.members());
            cluster_view::add_contacts(&mut status.members, at_leader);
        }
        match query {
            Query::Status => {
                let (summary, roster, now) = self
                    .raft
                    .read(|_, state| (state.summary(), state.roster(), state.now()));
                let view = cluster_view::ClusterView {
                    summary,
                    roster,
                    now: now + Millis::from(self.raft.time_since_entry()),
                    status: &status,
                    confirmed,
                    mesh: &self.seen(),
                    report: self.health.report(confirmed),
                    progress: self.workload.progress(),
                };
                self.wrap(&status, mode, view.status())
            }
            Query::Leader => {
                let leader = cluster_view::leader(&self.roster(), &status, confirmed);
                self.wrap(&status, mode, leader)
            }
            Query::Quorum => {
                let (roster, members) = (self.roster(), self.mesh.members());
                let quorum = cluster_view::quorum(&roster, &status, confirmed, &members);
                self.wrap(&status, mode, quorum)
            }
            Query::Members => self.wrap(&status, mode, self.members()),
            Query::Jobs { kind, state, limit } => {
                let query = job_page::unfiltered_query(*kind, state.as_deref(), *limit)?;
                self.answer(&Query::JobList(query), mode, at_leader)
            }
            Query::JobList(query) => self.wrap(
                &status,
                mode,
                job_page::select(&self.raft, &self.progress, query)?,
            ),
            Query::Events(query) => self.wrap(
                &status,
                mode,
                event_page::read(&self.raft, &self.progress, query, mode)?,
            ),
            Query::FilteredHistory(query, filter) => {
                self.wrap(&status, mode, self.history(query, filter)?)
            }
            Query::Job(job) => self.wrap(&status, mode, self.job(*job)?),
            Query::Models
            | Query::Model(_)
            | Query::Lineage(_)
            | Query::Progress
            | Query::Data(_) => self.wrap(&status, mode, self.workload.answer(query)?),
            Query::Queue => self.wrap(&status, mode, self.queue()),
            Query::Locks => self.wrap(&status, mode, self.locks()),
            Query::Settings => self.wrap(&status, mode, self.settings()),
            Query::SettingChanges(key) => {
                self.wrap(&status, mode, self.setting_changes(key.as_deref()))
            }
            Query::Raft => {
                let answer = RaftAnswer {
                    names: self.member_names(&status),
                    status: status.clone(),
                    autopilot: self.autopilot.borrow().clone(),
                };
                self.wrap(&status, mode, answer)
            }
            Query::Tokens => {
                let tokens = self.raft.read(|_, state| state.join_tokens());
                self.wrap(&status, mode, tokens)
            }
            Query::Certificates => self.wrap(&status, mode, self.certificates()),
            Query::Authority => self.wrap(&status, mode, self.authority()),
            Query::History(wanted) => {
                self.wrap(&status, mode, self.history(wanted, &ListFilter::default())?)
            }
            Query::OrderMark => self.wrap(&status, mode, self.order_mark()),
        }
    }

    pub fn job_page(&self, query: &JobListQuery, mode: ReadMode) -> Result<String, AnswerError> {
        let status = self.raft.status();
        let jobs = job_page::select(&self.raft, &self.progress, query)?;
        self.wrap(&status, mode, JobPage::first(&jobs).map_err(unavailable)?)
    }

    fn member_names(&self, status: &RaftStatus) -> BTreeMap<String, String> {
        let roster = self.roster();
        let named = status.members.iter().filter_map(|member| {
            let name = name_of(&roster, member.node)?;
            Some((member.node.to_string(), name))
        });
        named.collect()
    }

    fn members(&self) -> Vec<MemberAnswer> {
        let (roster, now) = self.raft.read(|_, state| (state.roster(), state.now()));
        let now = now + Millis::from(self.raft.time_since_entry());
        let mut members = cluster_view::members(&roster, &self.seen(), now);
        let slow = self.health.slow_jobs();
        self.raft.read(|_, state| {
            for member in &mut members {
                member.rights = state.node_rights(member.node).cloned();
                member.withheld = state.withheld_offers(member.node);
                member.work = records::work(
                    state,
                    member.node,
                    slow.get(&member.node).copied().unwrap_or(0),
                );
            }
        });
        cluster_view::add_metadata(&mut members, self.mesh.bodies());
        members
    }

    /// Returns the mesh members, without removed and revoked nodes that gossip still remembers.
    fn seen(&self) -> Vec<MeshMember> {
        let mut members = self.mesh.members();
        self.raft.read(|_, state| {
            let retired: BTreeSet<_> = state
                .revocations()
                .map(|known| known.node)
                .filter(|node| state.node(*node).is_none())
                .collect();
            members.retain(|member| !retired.contains(&member.node));
        });
        members
    }

    fn certificates(&self) -> CertificatesAnswer {
        self.raft.read(|_, state| CertificatesAnswer {
            certificates: state.certificates().cloned().collect(),
            revoked: state.revocations().cloned().collect(),
        })
    }

    fn authority(&self) -> AuthorityAnswer {
        self.raft.read(|_, state| {
            let roster = state.roster();
            let names = |nodes: Vec<NodeId>| {
                let name =
                    |node: NodeId| name_of(&roster, node).unwrap_or_else(|| node.to_string());
                nodes.into_iter().map(name).collect()
            };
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
        })
    }

    fn order_mark(&self) -> OrderMark {
        let after = self.raft.read(|index, _| Some(index));
        OrderMark { after }
    }

    fn locks(&self) -> Vec<LockAnswer> {
        self.raft.read(|_, state| {
            let dated = state.locks().map(|lock| LockAnswer {
                since_date: records::date(state, lock.since),
                until_date: records::date(state, lock.until),
                record: lock.clone(),
            });
            dated.collect()
        })
    }

    fn settings(&self) -> Vec<SettingAnswer> {
        self.raft.read(|_, state| {
            let settings = state.settings();
            settings.map(|one| records::setting(state, one)).collect()
        })
    }

    fn setting_changes(&self, key: Option<&str>) -> Vec<SettingChangeAnswer> {
        self.raft.read(|_, state| {
            let changes = state.setting_changes(key);
            changes.map(|one| records::change(state, one)).collect()
        })
    }

    fn wrap<T: Serialize>(
        &self,
        status: &RaftStatus,
        mode: ReadMode,
        answer: T,
    ) -> Result<String, AnswerError> {
        let envelope = Envelope {
            node: status.node,
            name: self.name.clone(),
            mode,
            applied_index: status.applied.map(|index| index.0),
            term: Some(status.term.0),
            leader_contact_ms: status.quorum_ack_age.map(|age| age.0),
            answer,
        };
        to_json(&envelope)
    }

    /// Returns the queue view. Ages include the time since the last entry, in which cluster time stands still.
    fn queue(&self) -> QueueView {
        let time_since_entry = Millis::from(self.raft.time_since_entry());
        let mut queue = self.raft.read(|_, state| state.queue_view());
        queue.idle = time_since_entry;
        if let Some((_, age)) = &mut queue.longest_ready {
            *age += time_since_entry;
        }
        queue
    }

    fn roster(&self) -> Vec<RosterRow> {
        self.raft.read(|_, state| state.roster())
    }

    fn job(&self, job: JobId) -> Result<JobAnswer, AnswerError> {
        let found = self.raft.read(|_, state| {
            let record = state.job_record(job).ok_or_else(|| {
                if let Some(label) = state.removed_task(job) {
                    return label.fate();
                }
                format!("there is no job {job} among the unfinished and recently finished jobs; `job history {job}` looks further")
            })?;
            let (task, phase) = (&record.spec.task, record.state.phase());
            let progress = self.progress.of(record);
            let rendered = record.rendered().map(|record| JobRecord { progress, ..record });
            let rendered = rendered.ok_or_else(|| format!("{job} ({task}, {phase}) is a task; ask a voter about it, with a key of its tenant"));
            rendered.map(|record| records::job(state, record))
        });
        found.map_err(AnswerError::NotFound)
    }
}
