//! A task that keeps failing on a node rests there. The node's other work goes on, because a user's program says
//! little about the machine.

use riftmesh_base::{Millis, NodeId};
use serde::{Deserialize, Serialize};

use crate::bounds::{FAULTS_BEFORE_COOLDOWN, TASK_REST};
use crate::cluster::roster::Session;
use crate::queue::attempt::AttemptEnd;
use crate::queue::job::JobKind;
use crate::queue::job::class::Class;
use crate::state::State;

/// A node, a task and a tenant. One tenant's wrong parameters must not rest the task for the others.
pub(crate) type RestKey = (NodeId, String, String);

fn key(node: NodeId, class: &Class) -> RestKey {
    let task = class.task().unwrap_or_default();
    (node, task.to_owned(), class.tenant().to_owned())
}

/// The faults of one task on one node since its last success there.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rest {
    faults: u32,
    until: Millis,
}

impl State {
    /// Counts an attempt. A task rests only if another node could take its jobs, so a wrong program fails quickly.
    pub(crate) fn rate_task(&mut self, node: NodeId, class: &Class, end: &AttemptEnd) {
        let key = key(node, class);
        if *end == AttemptEnd::Done && self.tasks.rests.contains_key(&key) {
            self.tasks.rests.remove(&key);
        }
        if !end.is_fault() {
            return;
        }
        let has_others = self.nodes.sessions.values().any(|other| {
            other.record.node != node
                && class.suits(other, &JobKind::ALL)
                && !self.is_excluded(other)
                && self.rest_left(other, class).is_none()
        });
        let until = self.now() + TASK_REST;
        let rest = self.tasks.rests.entry(key).or_default();
        rest.faults = rest.faults.saturating_add(1);
        if has_others && rest.faults as usize >= FAULTS_BEFORE_COOLDOWN {
            rest.until = until;
        }
    }

    /// Returns the time for which the task of `class` still rests on a session's node.
    pub(crate) fn rest_left(&self, session: &Session, class: &Class) -> Option<Millis> {
        class.task().filter(|_| !self.tasks.rests.is_empty())?;
        let key = key(session.record.node, class);
        let until = self.tasks.rests.get(&key)?.until;
        (until > self.now()).then(|| until.since(self.now()))
    }

    /// True if a session runs as many jobs of the task of `class` as its operator allows.
    pub(crate) fn is_task_full(&self, session: &Session, class: &Class) -> bool {
        let limits = &session.record.abilities.task_slots;
        let limit = class.task().and_then(|task| limits.get(task));
        limit.is_some_and(|limit| {
            let held = session.held.iter().filter_map(|job| self.queue.get(*job));
            let alike = held.filter(|job| job.spec.task.name() == class.task());
            alike.count() >= usize::from(*limit)
        })
    }

    /// True unless the task of `class` rests on the session's node, has no slot there, or has no room for its result.
    pub(crate) fn takes_task(&self, session: &Session, class: &Class) -> bool {
        self.rest_left(session, class).is_none()
            && !self.is_task_full(session, class)
            && !self.lacks_room_for_result(class)
    }

    pub(super) fn lacks_room_for_result(&self, class: &Class) -> bool {
        class.task().is_some() && self.are_results_full(class.tenant())
    }

    pub(super) fn next_rest_end(&self) -> Option<Millis> {
        let ends = self.tasks.rests.values().map(|rest| rest.until);
        ends.filter(|until| *until > self.now()).min()
    }

    /// Forgets the faults on a node whose session has ended. Its operator may have mended the task.
    pub(crate) fn forget_rests(&mut self, node: NodeId) {
        let keys = self.tasks.rests.keys().filter(|key| key.0 == node);
        for key in keys.cloned().collect::<Vec<_>>() {
            self.tasks.rests.remove(&key);
        }
    }
}
