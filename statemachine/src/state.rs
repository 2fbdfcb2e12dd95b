//! The state as a whole.

use std::collections::BTreeMap;

use riftmesh_base::{ClusterId, ConfigurationName, JobId, LogIndex, Millis};
use serde::{Deserialize, Serialize};

use crate::bounds::Bounds;
use crate::cluster::clients::Clients;
use crate::cluster::dates::Dates;
use crate::cluster::lock::table::Locks;
use crate::cluster::roster::drains::Drains;
use crate::cluster::roster::table::Nodes;
use crate::cluster::rotation::table::Authorities;
use crate::cluster::setting::table::Settings;
use crate::cluster::trust::keys::KeyTable;
use crate::cluster::trust::table::Trust;
use crate::effect::Effect;
use crate::learning::configuration::Configuration;
use crate::learning::curves::Curves;
use crate::learning::models::pairs::MatchIds;
use crate::level::Level;
use crate::queue::archive::Archive;
use crate::queue::attempt::table::Attempts;
use crate::queue::job::table::Queue;
use crate::queue::preemption::table::Preemptions;
use crate::queue::purpose::JobPurpose;
use crate::queue::slicing::Slicing;
use crate::queue::submission::JobOptions;
use crate::queue::tenants::Tenants;

/// Everything the voters agree on.
///
/// It changes only through [`State::apply`], and equal entries give equal states.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct State {
    pub(crate) head: Head,
    pub(crate) clients: Clients,
    pub(crate) nodes: Nodes,
    pub(crate) queue: Queue,
    pub(crate) matches: MatchIds,
    pub(crate) configurations: BTreeMap<ConfigurationName, Configuration>,
    pub(crate) locks: Locks,
    pub(crate) settings: Settings,
    pub(crate) tenants: Tenants,
    pub(crate) level: Level,
    pub(crate) trust: Trust,
    pub(crate) keys: KeyTable,
    pub(crate) preemptions: Preemptions,
    pub(crate) archive: Archive,
    pub(crate) drains: Drains,
    pub(crate) authorities: Authorities,
    pub(crate) attempts: Attempts,
    pub(crate) options: JobOptions,
    pub(crate) dates: Dates,
    pub(crate) curves: Curves,
    pub(crate) slicing: Slicing,
    /// The purposes of the unfinished jobs that the scheduler submitted.
    pub(crate) purposes: BTreeMap<JobId, JobPurpose>,
}

/// The state's limits, cluster id, time and log position.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head {
    pub bounds: Bounds,
    pub cluster: Option<ClusterId>,
    /// Cluster time. Never goes back.
    pub now: Millis,
    /// Index of the last entry applied.
    pub applied: LogIndex,
}

/// The context of the entry that is being applied. It collects the entry's effects.
#[derive(Debug)]
pub(crate) struct ApplyContext {
    /// The current cluster time.
    pub now: Millis,
    /// The entry's log index.
    pub index: LogIndex,
    /// The number of fencing tokens that this entry has issued so far.
    pub grants: u32,
    pub effects: Vec<Effect>,
}

impl ApplyContext {
    pub fn emit(&mut self, effect: Effect) {
        self.effects.push(effect);
    }
}

impl State {
    /// Creates an empty state with the default bounds.
    pub fn new() -> Self {
        Self::with_bounds(Bounds::default())
    }

    /// Creates an empty state with custom bounds. Every replica must use the same bounds.
    pub fn with_bounds(bounds: Bounds) -> Self {
        Self {
            head: Head {
                bounds,
                ..Head::default()
            },
            clients: Clients::default(),
            nodes: Nodes::default(),
            queue: Queue::default(),
            matches: MatchIds::default(),
            configurations: BTreeMap::new(),
            locks: Locks::default(),
            settings: Settings::default(),
            tenants: Tenants::default(),
            level: Level::default(),
            trust: Trust::default(),
            keys: KeyTable::default(),
            preemptions: Preemptions::default(),
            archive: Archive::default(),
            drains: Drains::default(),
            authorities: Authorities::default(),
            attempts: Attempts::default(),
            options: JobOptions::default(),
            dates: Dates::default(),
            curves: Curves::new(),
            purposes: BTreeMap::new(),
            slicing: Slicing::default(),
        }
    }

    /// Returns the cluster's id, once it is founded.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.head.cluster
    }

    /// Returns the cluster time: the highest stamped on an entry so far.
    pub fn now(&self) -> Millis {
        self.head.now
    }

    /// Returns the index of the last entry applied, zero before the first.
    pub fn applied(&self) -> LogIndex {
        self.head.applied
    }

    /// Returns the limits of this state.
    pub fn bounds(&self) -> &Bounds {
        &self.head.bounds
    }
}

impl Default for State {
    fn default() -> Self {
        Self::new()
    }
}
