//! The abilities of a worker, and the labels that its session implies.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use riftmesh_base::NodeId;
use serde::{Deserialize, Serialize};

use crate::cluster::roster::SessionRecord;
use crate::form::added;
use crate::queue::job::JobKind;
use crate::state::State;

/// A label that every session which reads segment lists implies, so that a job can require the ability.
pub const LISTS_LABEL: &str = "riftmesh.lists";
/// A label that every session which reads networks of version 2 implies.
pub const NETWORKS_2_LABEL: &str = "riftmesh.networks-2";
/// A label of the workers that run jobs with a recipe. It is no ability, which a leader at level 9 would refuse.
pub const RECIPES_LABEL: &str = "riftmesh.recipes";
/// A label that every session without a CUDA device implies from level 8 on.
pub const CPU_LABEL: &str = "riftmesh.cpu";
/// The setting that holds the version of new networks. From level 9 on, its value decides who is granted jobs.
pub const NETWORK_VERSION_KEY: &str = "learning.network-version";
const RESERVED: &str = "riftmesh.";
const NODE_PREFIX: &str = "riftmesh.node=";
const MEMORY_PREFIX: &str = "riftmesh.memory-mib=";

/// Returns the label of a worker whose tasks may reserve this much memory. It is no ability for the same reason as
/// [`RECIPES_LABEL`].
pub fn memory_label(mib: u32) -> String {
    format!("{MEMORY_PREFIX}{mib}")
}

/// Returns a label that only the sessions of `node` imply, from level 8 on.
pub fn node_label(node: NodeId) -> String {
    format!("{NODE_PREFIX}{node}")
}

pub fn is_node_label(label: &str) -> bool {
    label.starts_with(NODE_PREFIX)
}

/// A worker's abilities. The default describes a worker of the first release.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Abilities {
    pub refused_kinds: BTreeSet<JobKind>,
    /// The number of CUDA devices beyond the first.
    pub further_gpus: u16,
    /// True if each of its GPUs runs several jobs in one process.
    pub warm_gpu: bool,
    pub reads_lists: bool,
    /// The tasks that it runs, at most `TASKS_MAX`. Below level 9 there are none.
    pub tasks: BTreeSet<String>,
    /// The most jobs at once, for those tasks that have a limit.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub task_slots: BTreeMap<String, u16>,
    #[serde(default, skip_serializing_if = "added::is_default")]
    pub reads_networks_2: bool,
}

impl Abilities {
    pub fn new(kinds: &[JobKind], gpus: usize) -> Self {
        let refused = JobKind::ALL
            .into_iter()
            .filter(|kind| !kinds.contains(kind));
        Self {
            refused_kinds: refused.collect(),
            further_gpus: gpus.saturating_sub(1).try_into().unwrap_or(u16::MAX),
            warm_gpu: gpus > 0,
            reads_lists: true,
            reads_networks_2: true,
            ..Self::default()
        }
    }
}

impl SessionRecord {
    /// Returns the worker's abilities, at any level.
    pub fn abilities(&self) -> Cow<'_, Abilities> {
        if self.abilities == Abilities::default() {
            Cow::Owned(Abilities::in_labels(&self.labels))
        } else {
            Cow::Borrowed(&self.abilities)
        }
    }

    pub fn takes(&self, kind: JobKind) -> bool {
        !self.abilities().refused_kinds.contains(&kind)
    }

    /// Returns the number of CUDA devices. Below level 8, only one job that needs a device is granted at a time.
    pub fn gpus(&self) -> u16 {
        u16::from(self.cuda) * self.abilities().further_gpus.saturating_add(1)
    }

    /// Returns true if the worker has the label, or an ability that implies it.
    pub fn offers(&self, label: &String) -> bool {
        self.labels.contains(label) || self.abilities.labels().contains(label)
    }

    /// Returns the labels that were given with `--label`.
    pub fn operator_labels(&self) -> Vec<String> {
        let labels = self.labels.iter();
        labels
            .filter(|label| !label.starts_with(RESERVED))
            .cloned()
            .collect()
    }
}

impl State {
    /// Returns true if the cluster trains networks that the worker cannot read. It would fail users' jobs too, because
    /// they play the newest network.
    pub fn is_outdated(&self, worker: &SessionRecord) -> bool {
        let version = || self.setting(NETWORK_VERSION_KEY);
        self.has_level_9()
            && !worker.abilities().reads_networks_2
            && version().is_some_and(|version| version.value == "2")
    }
}

/// The abilities as grants look them up. The default is level 7's behaviour, which ignores abilities.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct AbilityIndex {
    pub refused_kinds: BTreeSet<JobKind>,
    pub further_gpus: u32,
    pub memory_mib: u32,
    pub implied_labels: Vec<String>,
}

impl AbilityIndex {
    pub fn of(record: &SessionRecord) -> Self {
        let mut implied_labels = record.abilities.labels();
        implied_labels.extend((!record.cuda).then(|| CPU_LABEL.to_owned()));
        implied_labels.push(node_label(record.node));
        let memory = |label: &String| label.strip_prefix(MEMORY_PREFIX)?.parse().ok();
        Self {
            implied_labels,
            memory_mib: record.labels.iter().find_map(memory).unwrap_or(0),
            refused_kinds: record.abilities().refused_kinds.clone(),
            further_gpus: record.gpus().saturating_sub(1).into(),
        }
    }
}
