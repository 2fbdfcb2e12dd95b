//! The nodes that the cluster has admitted, their sessions, and the deadlines of their drains.

pub mod abilities;

use std::collections::{BTreeMap, BTreeSet};

use imbl::OrdMap;
use riftmesh_base::limits::SESSION_TTL;
use riftmesh_base::{ClusterId, FencingToken, JobId, Millis, NodeId, SessionId};
use serde::{Deserialize, Serialize};

use crate::bounds::HOLDERS_MAX;
use crate::cause::{Capacity, Cause, NameKind, Quantity};
use crate::cluster::roster::abilities::{Abilities, AbilityIndex};
use crate::command::Loss;
use crate::effect::Effect;
use crate::form::added;
use crate::queue::job::lifecycle::check_full;
use crate::queue::job::{DeviceNeed, StoredJob};
use crate::queue::tenants::{check_label, check_labels};
use crate::queue::terms::Offer;
use crate::reply::{Replied, Reply};
use crate::shared::change_values;
use crate::state::State;

pub use riftmesh_base::Role;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    pub id: NodeId,
    /// The node's display name. It need not be unique.
    pub name: String,
    pub role: Role,
    /// `host:port` of its QUIC endpoint when it was admitted.
    pub address: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeEntry {
    /// The record from the node's latest admission.
    pub record: NodeRecord,
    /// Cluster time of the first admission.
    pub admitted: Millis,
    /// The mesh generation of its last session, zero before the first.
    pub generation: u64,
    /// A draining node gets no new jobs.
    pub draining: bool,
    pub session: Option<SessionId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionRecord {
    pub id: SessionId,
    pub node: NodeId,
    /// The node's generation in the mesh.
    pub generation: u64,
    pub slots: u16,
    pub cuda: bool,
    /// Cluster time.
    pub opened: Millis,
    /// The memory of the CUDA device in MiB, or zero if unknown.
    #[serde(default)]
    pub gpu_memory_mib: u32,
    /// Labels offered, sorted.
    #[serde(default)]
    pub labels: Vec<String>,
    /// The abilities from level 9 on. [`SessionRecord::abilities`] also finds them in the labels of lower levels.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub abilities: Abilities,
    /// The tasks that the worker offers but may not run. `abilities` leaves them out. From level 10 on.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub withheld_tasks: BTreeSet<String>,
}

/// Records that `node` holds a blob. A full list evicts its oldest holder.
pub(crate) fn add_holder(holders: &mut Vec<NodeId>, node: NodeId) {
    if holders.contains(&node) {
        return;
    }
    if holders.len() >= HOLDERS_MAX {
        holders.remove(0);
    }
    holders.push(node);
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Nodes {
    pub roster: OrdMap<NodeId, NodeEntry>,
    pub sessions: OrdMap<SessionId, Session>,
    pub opened: u64,
    /// The nodes that have closed their session on purpose, and not returned. From level 9 on.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub departures: OrdMap<NodeId, Departure>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Departure {
    at: Millis,
    /// The client that closed the session, whose reply is stored until the node is forgotten.
    client: Option<u64>,
}

/// A session and its reservations. The reservations are derived from the leases and not stored in snapshots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Session {
    pub record: SessionRecord,
    #[serde(skip)]
    pub held: BTreeSet<JobId>,
    /// The session's jobs that wait for a slot, in the order of their grants.
    #[serde(skip)]
    pub ahead: BTreeMap<FencingToken, JobId>,
    #[serde(skip)]
    pub slots_used: u16,
    #[serde(skip)]
    pub abilities: AbilityIndex,
    /// The memory that its tasks have reserved, in MiB.
    #[serde(skip)]
    pub memory_used: u64,
    /// The number of jobs that have a device, or a part of one. A job with several counts for each.
    #[serde(skip)]
    pub cuda_jobs: u32,
    /// The reserved memory of the device, in MiB.
    #[serde(skip)]
    pub gpu_memory_used: u64,
    /// The number of jobs that share the device.
    #[serde(skip)]
    pub sharers: u32,
}

impl Session {
    pub fn new(record: SessionRecord) -> Self {
        Self {
            record,
            held: BTreeSet::new(),
            ahead: BTreeMap::new(),
            slots_used: 0,
            abilities: AbilityIndex::default(),
            memory_used: 0,
            cuda_jobs: 0,
            gpu_memory_used: 0,
            sharers: 0,
        }
    }

    fn derive_abilities(&mut self, level: u32) {
        if level >= 9 {
            self.record.abilities.take_from(&mut self.record.labels);
        }
        if level >= 8 {
            self.abilities = AbilityIndex::of(&self.record);
        }
    }

    pub fn slots_free(&self) -> u16 {
        self.record.slots - self.slots_used
    }

    /// Reserves the resources of `job`, which the caller has found free. The sums saturate, so that a damaged snapshot
    /// fails validation instead of overflowing.
    pub fn reserve(&mut self, job: &StoredJob, slots: u16) {
        let (needs, gpu_memory_mib) = (job.spec.task_needs(), job.terms.gpu_memory_mib);
        self.held.insert(job.id);
        self.slots_used = self.slots_used.saturating_add(slots);
        self.memory_used += u64::from(needs.memory_mib);
        if job.spec.needs.device == DeviceNeed::Cuda {
            self.cuda_jobs = self.cuda_jobs.saturating_add(needs.gpus());
            self.gpu_memory_used = self.gpu_memory_used.saturating_add(gpu_memory_mib.into());
            self.sharers += u32::from(gpu_memory_mib > 0);
        }
    }

    pub fn give_back(&mut self, job: &StoredJob) {
        let (needs, gpu_memory_mib) = (job.spec.task_needs(), job.terms.gpu_memory_mib);
        self.held.remove(&job.id);
        self.slots_used -= job.spec.needs.slots;
        self.memory_used -= u64::from(needs.memory_mib);
        if job.spec.needs.device == DeviceNeed::Cuda {
            self.gpu_memory_used -= u64::from(gpu_memory_mib);
            self.sharers -= u32::from(gpu_memory_mib > 0);
            self.cuda_jobs -= needs.gpus();
        }
    }

    pub fn has_memory_free(&self, mib: u32) -> bool {
        self.memory_used + u64::from(mib) <= self.abilities.memory_mib.into()
    }

    /// Returns true if a CUDA device has this much memory free, and `further_gpus` others are idle. Zero asks for a
    /// whole device.
    ///
    /// The worker gives a job an idle device if it has one. Otherwise the state cannot know which device is shared, so
    /// all jobs together must fit one.
    pub fn device_free(&self, gpu_memory_mib: u32, further_gpus: u16) -> bool {
        if self.cuda_jobs + u32::from(further_gpus) <= self.abilities.further_gpus {
            return gpu_memory_mib <= self.record.gpu_memory_mib;
        }
        let all_share = gpu_memory_mib > 0 && self.sharers == self.cuda_jobs;
        all_share
            && self.gpu_memory_used + u64::from(gpu_memory_mib)
                <= u64::from(self.record.gpu_memory_mib)
    }

    pub fn labels(&self) -> impl Iterator<Item = &String> {
        std::iter::chain(&self.record.labels, &self.abilities.implied_labels)
    }

    pub fn has_label(&self, label: &str) -> bool {
        self.labels().any(|known| known == label)
    }
}

impl State {
    /// Returns the nodes that have left on purpose and not returned, each with the cluster time at which it left.
    pub fn departures(&self) -> impl ExactSizeIterator<Item = (NodeId, Millis)> {
        let departures = self.nodes.departures.iter();
        departures.map(|(node, departure)| (*node, departure.at))
    }

    /// Indexes the sessions' abilities, after a restore or an upgrade.
    pub(crate) fn derive_abilities(&mut self) {
        let level = self.level();
        change_values(&mut self.nodes.sessions, |session| {
            session.derive_abilities(level)
        });
    }

    pub(crate) fn found(&mut self, cluster: ClusterId) -> Replied {
        match self.head.cluster {
            Some(known) if known == cluster => Ok(Reply::Done),
            Some(known) => Err(Cause::AlreadyFounded { cluster: known }),
            None => {
                self.head.cluster = Some(cluster);
                self.effects.push(Effect::ClusterFounded { cluster });
                Ok(Reply::Done)
            }
        }
    }

    pub(crate) fn admit(&mut self, record: &NodeRecord) -> Replied {
        Quantity::NodeNameBytes.check(record.name.len())?;
        Quantity::AddressBytes.check(record.address.len())?;
        self.trust.check_not_revoked(record.id)?;
        let nodes_max = self.head.bounds.nodes_max;
        if let Some(entry) = self.nodes.roster.get_mut(&record.id) {
            entry.record = record.clone();
        } else {
            check_full(Capacity::Roster, self.nodes.roster.len() + 1, nodes_max)?;
            let entry = NodeEntry {
                record: record.clone(),
                admitted: self.head.now,
                generation: 0,
                draining: false,
                session: None,
            };
            self.nodes.roster.insert(record.id, entry);
        }
        self.nodes.departures.remove(&record.id);
        // A worker may have become a voter.
        self.withhold_tasks(record.id);
        self.effects.push(Effect::NodeAdmitted { node: record.id });
        Ok(Reply::Done)
    }

    pub(crate) fn session_of(&self, node: NodeId) -> Option<&Session> {
        self.nodes.sessions.get(&self.node(node)?.session?)
    }

    pub(crate) fn check_in_roster(&self, node: NodeId) -> Result<(), Cause> {
        self.node(node).is_some().ok_or(Cause::NotInRoster { node })
    }

    fn node_mut(&mut self, node: NodeId) -> Result<&mut NodeEntry, Cause> {
        let entry = self.nodes.roster.get_mut(&node);
        entry.ok_or(Cause::NotInRoster { node })
    }

    pub(crate) fn set_draining(&mut self, node: NodeId, drain: bool) -> Replied {
        let entry = self.node_mut(node)?;
        if entry.draining != drain {
            entry.draining = drain;
            self.effects.push(Effect::NodeDraining { node, drain });
        }
        // A new drain replaces any earlier deadline.
        self.drains.remove(&node);
        Ok(Reply::Done)
    }

    pub(crate) fn forget(&mut self, node: NodeId) -> Replied {
        if let Some(session) = self.node_mut(node)?.session {
            return Err(Cause::SessionOpen { node, session });
        }
        self.nodes.roster.remove(&node);
        let departure = self.nodes.departures.remove(&node);
        if let Some(client) = departure.and_then(|departure| departure.client) {
            self.clients.remove(client);
        }
        if self.has_level_9() {
            self.trust.forget(node);
        }
        self.drains.remove(&node);
        self.attempts.nodes.remove(&node);
        self.forget_reports();
        self.drop_archive_holder(node);
        self.effects.push(Effect::NodeForgotten { node });
        Ok(Reply::Done)
    }

    pub(crate) fn open_session(&mut self, node: NodeId, generation: u64, offer: &Offer) -> Replied {
        let slots = offer.slots;
        Quantity::OfferedSlots.check(slots)?;
        check_labels(&offer.labels)?;
        Quantity::Tasks.check(offer.abilities.tasks.len())?;
        Quantity::Tasks.check(offer.abilities.task_slots.len())?;
        let limited = offer.abilities.task_slots.keys();
        for task in offer.abilities.tasks.iter().chain(limited) {
            check_label(NameKind::Task, task)?;
        }
        self.trust.check_not_revoked(node)?;
        let entry = self.node_mut(node)?;
        if generation < entry.generation {
            return Err(Cause::StaleGeneration {
                node,
                generation,
                last: entry.generation,
            });
        }
        if let Some(older) = entry.session {
            self.end_session(older, Loss::Replaced);
        }
        self.nodes.departures.remove(&node);
        self.nodes.opened += 1;
        let id = SessionId(self.nodes.opened);
        let entry = self.node_mut(node)?;
        entry.generation = generation;
        entry.session = Some(id);
        let record = SessionRecord {
            id,
            node,
            generation,
            slots,
            cuda: offer.cuda,
            opened: self.head.now,
            gpu_memory_mib: offer.gpu_memory_mib,
            labels: offer.labels.clone(),
            abilities: offer.abilities.clone(),
            withheld_tasks: BTreeSet::new(),
        };
        let mut session = Session::new(record);
        session.derive_abilities(self.level());
        self.nodes.sessions.insert(id, session);
        self.withhold_tasks(node);
        self.effects
            .push(Effect::SessionOpened { session: id, node });
        Ok(Reply::Session {
            session: id,
            ttl: SESSION_TTL,
        })
    }

    pub(crate) fn expire(
        &mut self,
        session: SessionId,
        reason: Loss,
        client: Option<u64>,
    ) -> Replied {
        let node = self.session_node(session);
        let node = node.ok_or(Cause::SessionOver(session))?;
        self.end_session(session, reason);
        if reason == Loss::Left && self.has_level_9() {
            let at = self.head.now;
            self.nodes.departures.insert(node, Departure { at, client });
        }
        Ok(Reply::Done)
    }

    /// Ends a session and loses its jobs, in the order of their ids.
    pub(crate) fn end_session(&mut self, session: SessionId, reason: Loss) {
        let Some(ended) = self.nodes.sessions.get(&session) else {
            return;
        };
        let node = ended.record.node;
        let held = ended.held.clone();
        self.effects.push(Effect::SessionEnded {
            session,
            node,
            reason,
        });
        for job in held {
            self.lose(job, reason);
        }
        self.nodes.sessions.remove(&session);
        self.forget_rests(node);
        if let Some(entry) = self.nodes.roster.get_mut(&node) {
            entry.session = None;
        }
    }
}

/// The cluster times at which the jobs of draining nodes are taken back. A node that is drained without such a time may
/// finish whatever it holds.
pub(crate) type Drains = BTreeMap<NodeId, Millis>;

impl State {
    pub(crate) fn drain(&mut self, node: NodeId, grace: Option<Millis>) -> Replied {
        Quantity::DrainGrace.check(grace.unwrap_or_default().0)?;
        let reply = self.set_draining(node, true)?;
        if let Some(grace) = grace {
            self.drains.insert(node, self.head.now + grace);
            self.end_drains();
        }
        Ok(reply)
    }

    /// Takes back the jobs of nodes whose deadline has passed. The nodes stay drained.
    pub(crate) fn end_drains(&mut self) {
        let now = self.head.now;
        while let Some((&node, _)) = self.drains.iter().find(|(_, until)| **until <= now) {
            self.drains.remove(&node);
            for job in self.session_of(node).map_or_default(|it| it.held.clone()) {
                self.lose(job, Loss::Drained);
            }
        }
    }

    pub fn drained_by(&self, node: NodeId) -> Option<Millis> {
        self.drains.get(&node).copied()
    }
}
