//! Read-only views, ready to be sent or printed. All of them encode as JSON and in the tagged form.

use std::collections::{BTreeMap, BTreeSet};

use riftmesh_base::{
    BlobHash, ClusterId, ConfigurationName, JobId, LogIndex, Millis, NodeId, SessionId,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::bounds::CANCEL_GRACE;
use crate::cluster::lock::LockRecord;
use crate::cluster::roster::{NodeEntry, SessionRecord};
use crate::cluster::setting::{SettingChange, SettingRecord};
use crate::learning::models::{ModelState, StoredModel, promotion};
use crate::queue::archive::ArchiveLink;
use crate::queue::job::{JobKind, JobPhase, Openings, Player, StoredJob};
use crate::queue::preemption::{JobCheckpoint, PreemptionRequest};
use crate::queue::terms::TenantShare;
use crate::state::State;

pub use crate::learning::ledger::{LedgerTotals, SegmentEntry};
pub use crate::queue::job::groups::DeadJobs;

/// A filter for listing jobs. A field that is `None` matches every job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobFilter {
    pub phase: Option<JobPhase>,
    pub kind: Option<JobKind>,
    pub configuration: Option<ConfigurationName>,
    /// Matches jobs that this node currently holds.
    pub node: Option<NodeId>,
    /// Matches jobs older than this job, for paging.
    pub before: Option<JobId>,
    pub limit: usize,
}

impl JobFilter {
    /// Returns true if the job matches. Ignores `limit`.
    pub fn admits(&self, record: &StoredJob) -> bool {
        let spec = &record.spec;
        let node = record.state.lease().map(|lease| lease.node);
        self.phase.is_none_or(|p| p == record.state.phase())
            && self.kind.is_none_or(|kind| Some(kind) == spec.kind())
            && (self.configuration.is_none() || self.configuration.as_ref() == spec.configuration())
            && self.node.is_none_or(|wanted| node == Some(wanted))
            && self.before.is_none_or(|before| record.id < before)
    }
}

/// The number of jobs of one configuration, kind and state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobCount {
    /// The configuration's name, such as `hex8_2p`.
    pub configuration: ConfigurationName,
    /// The kind of the jobs.
    pub kind: JobKind,
    /// The state of the jobs. Finished jobs are counted until they are archived.
    pub phase: JobPhase,
    /// The number of jobs.
    pub jobs: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RosterRow {
    pub node: NodeEntry,
    pub session: Option<SessionView>,
    /// The cluster time at which the node's jobs are taken back, if it is draining with a deadline.
    pub drained_by: Option<Millis>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionView {
    pub record: SessionRecord,
    pub slots_used: u16,
    pub cuda_used: bool,
    pub jobs: Vec<JobId>,
}

/// The score between two players. External tools can fit their own ratings to these scores.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PairView {
    pub first: Player,
    pub second: Player,
    pub first_wins: u64,
    pub second_wins: u64,
    /// The pair's openings, by the wins of the first player.
    pub openings: Openings,
}

/// The queue as a whole.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct QueueView {
    /// The cluster time of the last applied entry. It never goes back between linearizable reads.
    pub now: Millis,
    /// The time since the answering node applied that entry. Adding it to `now` estimates the current cluster time.
    #[serde(default)]
    pub idle: Millis,
    /// Jobs by configuration, kind and state.
    pub counts: Vec<JobCount>,
    /// The number of jobs that are not finished.
    pub live: u64,
    /// The maximum number of unfinished jobs.
    pub live_max: u64,
    /// The estimated size of the unfinished jobs.
    pub live_bytes: u64,
    /// The limit on `live_bytes`.
    pub live_bytes_max: u64,
    /// The number of finished jobs kept for queries.
    pub finished: u64,
    /// The number of open sessions.
    pub sessions: usize,
    /// The number of slots that all sessions offer.
    pub slots: u64,
    /// The number of reserved slots.
    pub slots_used: u64,
    /// The job that has been ready for longest, and for how long in cluster time.
    pub longest_ready: Option<(JobId, Millis)>,
    /// The usage of each tenant.
    pub tenants: Vec<TenantView>,
}

/// A tenant's usage and share.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TenantView {
    /// The tenant's name. Empty for the default tenant.
    pub tenant: String,
    /// Its share, if it was given one.
    pub share: Option<TenantShare>,
    /// Its unfinished jobs.
    pub jobs: u64,
    /// The number of slots that the tenant's jobs hold.
    pub slots: u64,
}

/// The sizes of the state's tables, for the status line and for metrics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateSummary {
    pub cluster: Option<ClusterId>,
    pub level: u32,
    pub now: Millis,
    pub applied: LogIndex,
    pub nodes: usize,
    pub sessions: usize,
    pub slots: u64,
    pub slots_used: u64,
    pub clients: usize,
    /// Jobs by state, every state listed.
    pub jobs: BTreeMap<JobPhase, u64>,
    /// The estimated size of the unfinished jobs.
    pub jobs_live_bytes: u64,
    pub match_names: usize,
    pub locks: usize,
    pub settings: usize,
    pub configurations: Vec<ConfigurationName>,
}

impl State {
    pub fn summary(&self) -> StateSummary {
        let sessions = || self.nodes.sessions.values();
        let jobs = JobPhase::ALL.map(|phase| (phase, self.queue.count(phase)));
        StateSummary {
            cluster: self.cluster(),
            level: self.level(),
            now: self.now(),
            applied: self.applied(),
            nodes: self.nodes.roster.len(),
            sessions: self.nodes.sessions.len(),
            slots: sessions().map(|it| u64::from(it.record.slots)).sum(),
            slots_used: sessions().map(|it| u64::from(it.slots_used)).sum(),
            clients: self.clients.len(),
            jobs: jobs.into(),
            jobs_live_bytes: self.queue.live_bytes(),
            match_names: self.matches.len(),
            locks: self.locks.held.len(),
            settings: self.settings.records.len(),
            configurations: self.configurations.keys().cloned().collect(),
        }
    }

    /// Returns the next cluster time at which a delay, lock, cancellation, preemption, drain, cooldown, node
    /// preference, result or upload expires. An idle leader proposes a `Tick` then.
    pub fn next_deadline(&self) -> Option<Millis> {
        let (delayed, cancelling) = (&self.queue.index.delayed, &self.queue.index.cancelling);
        let deadlines = [
            delayed.get_min().map(|(until, _)| *until),
            self.locks().map(|lock| lock.until).min(),
            self.drains.values().min().copied(),
            cancelling.get_min().map(|(since, _)| *since + CANCEL_GRACE),
            self.preemption_deadline(),
            self.task_deadline(),
            self.attempts.next_deadline(self.now()),
        ];
        deadlines.into_iter().flatten().min()
    }

    pub fn archive_head(&self) -> Option<ArchiveLink> {
        self.archive.head
    }

    /// Returns the number of the newest batch that has been deleted for room, or zero.
    pub fn archive_trimmed(&self) -> u64 {
        self.archive.trimmed
    }

    /// Counts the jobs of deleted batches too.
    pub fn archived_jobs(&self) -> u64 {
        self.archive.jobs
    }

    /// Returns the link, bytes and holders of each batch that still needs to be copied.
    pub fn archive_outbox(&self) -> impl Iterator<Item = (ArchiveLink, &[u8], &[NodeId])> {
        let outbox = self.archive.outbox.iter();
        outbox.map(|(number, outgoing)| {
            let (number, hash) = (*number, outgoing.hash);
            let link = ArchiveLink { number, hash };
            (link, outgoing.bytes.as_slice(), outgoing.holders.as_slice())
        })
    }

    /// Returns the finished jobs that are not in an archive batch yet, most recently finished first.
    pub fn ended(&self) -> impl Iterator<Item = &StoredJob> {
        let kept = self.queue.finished.iter().rev();
        let kept = kept.filter_map(|job| self.queue.get(*job));
        kept.chain(self.archive.open.iter().rev().map(AsRef::as_ref))
    }

    pub fn checkpoint(&self, job: JobId) -> Option<&JobCheckpoint> {
        self.preemptions.checkpoints.get(&job)
    }

    pub fn preemption_request(&self) -> Option<&PreemptionRequest> {
        self.preemptions.request()
    }

    /// Returns the locks that are held, in the order of their names.
    pub fn locks(&self) -> impl Iterator<Item = &LockRecord> {
        self.locks.held.values()
    }

    pub fn setting(&self, key: &str) -> Option<&SettingRecord> {
        self.settings_table(key).records.get(key)
    }

    /// Returns the settings, in the order of their keys. From level 9 on the leader's records are not among them.
    pub fn settings(&self) -> impl Iterator<Item = &SettingRecord> {
        self.settings.records.values()
    }

    pub fn settings_and_records(&self) -> impl Iterator<Item = &SettingRecord> {
        self.settings().chain(self.leader_records.records.values())
    }

    /// Returns the last changes of one setting or record, or of all [`settings`](Self::settings), newest first.
    pub fn setting_changes(&self, key: Option<&str>) -> impl Iterator<Item = &SettingChange> {
        let table = key.map_or(&*self.settings, |key| self.settings_table(key));
        let changes = table.history.iter().rev();
        changes.filter(move |change| key.is_none_or(|key| change.key == key))
    }

    /// Returns a job, unless it is unknown or has been moved to the archive.
    pub fn job_record(&self, job: JobId) -> Option<&StoredJob> {
        self.queue.get(job)
    }

    pub fn jobs_in(&self, phase: JobPhase) -> u64 {
        self.queue.count(phase)
    }

    pub fn queue_view(&self) -> QueueView {
        let summary = self.summary();
        let bounds = self.bounds();
        let longest = self.longest_ready();
        QueueView {
            now: summary.now,
            idle: Millis(0),
            counts: self.job_counts(),
            live: self.queue.live() as u64,
            live_max: bounds.jobs_live_max as u64,
            live_bytes: summary.jobs_live_bytes,
            live_bytes_max: bounds.jobs_live_bytes_max,
            finished: self.queue.finished.len() as u64,
            sessions: summary.sessions,
            slots: summary.slots,
            slots_used: summary.slots_used,
            tenants: self.tenants(),
            longest_ready: longest.map(|(job, since)| (job, self.now().since(since))),
        }
    }

    /// Returns the tenants that have unfinished jobs or a share, in the order of their names.
    pub fn tenants(&self) -> Vec<TenantView> {
        let shares = &self.tenants.shares;
        let with_jobs = self.queue.tenant_uses().map(|(tenant, _)| tenant);
        let names: BTreeSet<&str> = with_jobs.chain(shares.keys().map(String::as_str)).collect();
        let rows = names.into_iter().map(|tenant| {
            let used = self.queue.tenant_use(tenant);
            TenantView {
                tenant: tenant.to_owned(),
                share: shares.get(tenant).copied(),
                jobs: used.jobs,
                slots: used.slots,
            }
        });
        rows.collect()
    }

    /// Returns the roster, in the order of ids.
    pub fn roster(&self) -> Vec<RosterRow> {
        let entries = self.nodes.roster.values();
        let rows = entries.map(|entry| RosterRow {
            node: entry.clone(),
            session: entry.session.and_then(|id| self.session(id)),
            drained_by: self.drained_by(entry.record.id),
        });
        rows.collect()
    }

    /// Returns the nodes of the roster, in the order of ids.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = &NodeEntry> {
        self.nodes.roster.values()
    }

    pub fn node(&self, node: NodeId) -> Option<&NodeEntry> {
        self.nodes.roster.get(&node)
    }

    pub fn session(&self, session: SessionId) -> Option<SessionView> {
        self.nodes.sessions.get(&session).map(|known| SessionView {
            record: known.record.clone(),
            slots_used: known.slots_used,
            cuda_used: known.cuda_jobs > 0,
            jobs: known.held.iter().copied().collect(),
        })
    }

    pub fn session_node(&self, session: SessionId) -> Option<NodeId> {
        let known = self.nodes.sessions.get(&session)?;
        Some(known.record.node)
    }

    /// Returns the open sessions, sorted by id. A new leader gives each a full time to live.
    pub fn sessions(&self) -> impl Iterator<Item = &SessionRecord> {
        self.nodes.sessions.values().map(|session| &session.record)
    }

    /// Returns the names of the configurations that have had a job, a model or a match.
    pub fn configurations(&self) -> impl Iterator<Item = &ConfigurationName> {
        self.configurations.keys()
    }

    pub fn champion(&self, name: &ConfigurationName) -> Option<BlobHash> {
        self.configurations.get(name)?.registry.champion()
    }

    pub fn previous_champion(&self, name: &ConfigurationName) -> Option<BlobHash> {
        self.configurations.get(name)?.registry.previous()
    }

    /// Returns the most recently registered model of a configuration, in any state.
    pub fn latest(&self, name: &ConfigurationName) -> Option<BlobHash> {
        self.configurations.get(name)?.registry.latest()
    }

    /// Returns true if a `Promote` command would promote the candidate now.
    pub fn passes_promotion_test(&self, name: &ConfigurationName, model: BlobHash) -> bool {
        self.configurations.get(name).is_some_and(|known| {
            let entry = known.registry.get(model);
            let candidate = entry.filter(|entry| entry.state == ModelState::Candidate);
            let evidence = candidate.map(|entry| known.registry.evidence(entry));
            evidence.and_then(|it| promotion::decide(it.wins, it.losses, &it.openings))
                == Some(true)
        })
    }

    pub fn model(&self, name: &ConfigurationName, model: BlobHash) -> Option<&StoredModel> {
        self.configurations.get(name)?.registry.get(model)
    }

    /// Returns the models of a configuration, oldest first. For holders, see [`State::models_with_holders`].
    pub fn models(&self, name: &ConfigurationName) -> impl Iterator<Item = &StoredModel> {
        let known = self.configurations.get(name).into_iter();
        known.flat_map(|known| known.registry.models())
    }

    /// Returns a model followed by its ancestors, as far as they are in the registry.
    pub fn lineage(&self, name: &ConfigurationName, model: BlobHash) -> Vec<&StoredModel> {
        let known = self.configurations.get(name);
        known.map_or_default(|known| known.registry.lineage(model))
    }

    /// Returns the models waiting for evidence, oldest first.
    pub fn candidates(&self, name: &ConfigurationName) -> impl Iterator<Item = &StoredModel> {
        self.models(name)
            .filter(|model| model.state == ModelState::Candidate)
    }

    /// Returns all training data ever accepted for a configuration.
    pub fn ledger(&self, name: &ConfigurationName) -> LedgerTotals {
        let known = self.configurations.get(name);
        known.map_or_default(|known| known.ledger.totals)
    }

    /// Returns the listed segments of a configuration, newest first.
    pub fn segments(&self, name: &ConfigurationName) -> impl Iterator<Item = &SegmentEntry> {
        let known = self.configurations.get(name).into_iter();
        known.flat_map(|known| known.ledger.segments().rev())
    }

    pub fn pairs(&self, name: &ConfigurationName) -> Vec<PairView> {
        let known = self.configurations.get(name).into_iter();
        let scores = known.flat_map(|known| &known.pairs.scores);
        let rows = scores.map(|((first, second), score)| PairView {
            first: first.clone(),
            second: second.clone(),
            first_wins: score.first,
            second_wins: score.second,
            openings: score.openings.clone(),
        });
        rows.collect()
    }

    /// Returns the number of matches that a configuration has counted. It never falls.
    pub fn matches_counted(&self, name: &ConfigurationName) -> u64 {
        let known = self.configurations.get(name);
        known.map_or(0, |known| known.pairs.matches)
    }
}
