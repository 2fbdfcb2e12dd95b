//! What a worker that joined with a token may do beyond the learning loop. Below level 10 it may do all that it offers.

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};

use riftmesh_base::NodeId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cause::{Cause, NameKind, Quantity};
use crate::check_label;
use crate::reply::{Replied, Reply};
use crate::state::State;

/// The rights that a token gives its nodes. With the default, a node sees nothing of any tenant's tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NodeRights {
    /// The users' tasks that it may run, at most `TASKS_MAX`.
    pub tasks: BTreeSet<String>,
    /// True if it may keep copies of all tenants' files.
    pub store: bool,
}

static PLAIN: NodeRights = NodeRights {
    tasks: BTreeSet::new(),
    store: false,
};

impl NodeRights {
    pub(super) fn check(&self) -> Result<(), Cause> {
        Quantity::Tasks.check(self.tasks.len())?;
        let mut tasks = self.tasks.iter();
        tasks.try_for_each(|task| check_label(NameKind::Task, task))
    }

    /// Returns those of these rights that `allowed` lacks, if there are any.
    pub fn beyond(&self, allowed: &Self) -> Option<Self> {
        let lacking = Self {
            tasks: &self.tasks - &allowed.tasks,
            store: self.store && !allowed.store,
        };
        (lacking != PLAIN).then_some(lacking)
    }

    #[must_use]
    pub fn and(&self, other: &Self) -> Self {
        Self {
            tasks: &self.tasks | &other.tasks,
            store: self.store || other.store,
        }
    }

    /// Returns the options of `token create` and `node allow` that give these rights. Workers choose the names of their
    /// tasks, so a name that a shell would act on is left out.
    pub fn options(&self) -> String {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        let tasks = self.tasks.iter().map(String::as_str);
        let tasks = Vec::from_iter(tasks.filter(|task| task.chars().all(is_plain)));
        let tasks = (!tasks.is_empty()).then(|| format!("--tasks {}", tasks.join(",")));
        let store = self.store.then(|| "--store".to_owned());
        Vec::from_iter(tasks.into_iter().chain(store)).join(" ")
    }
}

/// Continues the word "may".
impl Display for NodeRights {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let tasks = Vec::from_iter(self.tasks.iter().map(String::as_str)).join(", ");
        match (tasks.is_empty(), self.store) {
            (true, false) => f.write_str("work only for the learning loop"),
            (true, true) => f.write_str("store tenants' files"),
            (false, false) => write!(f, "run {tasks}"),
            (false, true) => write!(f, "run {tasks} and store tenants' files"),
        }
    }
}

impl State {
    /// Returns the rights that bind a node. A node with the credential has none, because it could pose as a voter.
    pub fn node_rights(&self, node: NodeId) -> Option<&NodeRights> {
        (self.has_level_10() && self.joined_with_token(node) && !self.is_voter(node))
            .then(|| self.trust.rights.get(&node).unwrap_or(&PLAIN))
    }

    /// True if the node may be given copies of tenants' files.
    pub fn may_store_for_tenants(&self, node: NodeId) -> bool {
        self.node_rights(node).is_none_or(|rights| rights.store)
    }

    /// Returns what a node offers although its rights lack it.
    pub fn withheld_offers(&self, node: NodeId) -> Option<NodeRights> {
        self.node(node)?;
        let session = self.session_of(node);
        let offered = NodeRights {
            tasks: session.map_or_default(|it| it.record.withheld_tasks.clone()),
            store: self.is_store(node),
        };
        offered.beyond(self.node_rights(node)?)
    }

    pub(super) fn allow(&mut self, node: NodeId, rights: &NodeRights) -> Replied {
        rights.check()?;
        if !self.joined_with_token(node) {
            return Err(Cause::NotWelcome(super::JoinFault::NotCertified));
        }
        self.trust.set_rights(node, rights);
        self.withhold_tasks(node);
        Ok(Reply::Done)
    }

    /// Leaves a node's session only the tasks that it may run, so that no grant needs to look at rights.
    pub(crate) fn withhold_tasks(&mut self, node: NodeId) {
        let allowed = self.node_rights(node).map(|rights| rights.tasks.clone());
        let is_allowed = |task: &String| allowed.as_ref().is_none_or(|all| all.contains(task));
        let session = self.node(node).and_then(|entry| entry.session);
        if let Some(session) = session.and_then(|id| self.nodes.sessions.get_mut(&id)) {
            let record = &mut session.record;
            let offered = &record.abilities.tasks | &record.withheld_tasks;
            (record.abilities.tasks, record.withheld_tasks) =
                offered.into_iter().partition(is_allowed);
        }
    }

    /// Takes from earlier tokens and keys what their makers never named, as the cluster reaches level 10.
    pub(crate) fn narrow_rights(&mut self) {
        for node in Vec::from_iter(self.sessions().map(|session| session.node)) {
            self.withhold_tasks(node);
        }
        let tenants = self.tenants_in_use();
        self.keys.give_tenants(&tenants);
    }
}
