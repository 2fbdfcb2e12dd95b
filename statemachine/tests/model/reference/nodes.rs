//! The reference model of revoking, draining and removing nodes.

use std::collections::BTreeSet;

use riftmesh_base::NodeId;

use super::{Answer, Answered, Reference};

impl Reference {
    pub(super) fn check_not_revoked(&self, node: NodeId) -> Result<(), &'static str> {
        if self.trust.revoked.contains(&node) {
            return Err("node-revoked");
        }
        Ok(())
    }

    pub(super) fn distrust(&mut self, node: NodeId) -> Answered {
        let in_roster = self.nodes.contains_key(&node);
        if !in_roster && !self.trust.knows(node) {
            return Err("unknown");
        }
        // Node 1 is the only voter.
        if in_roster && node == NodeId(1) {
            return Err("conflict");
        }
        if self.trust.revoked.insert(node)
            && let Some(session) = self.sessions.iter().find(|s| s.node == node)
        {
            self.end_session(session.id);
        }
        Ok(Answer::Done)
    }

    pub(super) fn drain(&mut self, node: NodeId, drain: bool, grace: Option<u64>) -> Answered {
        let until = grace.map(|grace| self.now + grace);
        let node = self.nodes.get_mut(&node).ok_or("unknown")?;
        (node.draining, node.drained_by) = (drain, until);
        self.end_drains();
        Ok(Answer::Done)
    }

    /// Takes back the jobs of nodes whose drain deadline has passed, by node id.
    pub(super) fn end_drains(&mut self) {
        let now = self.now;
        let due = self.nodes.iter_mut().filter_map(|(id, node)| {
            let due = node.drained_by.filter(|until| *until <= now);
            due.map(|_| {
                node.drained_by = None;
                *id
            })
        });
        for node in due.collect::<Vec<_>>() {
            let session = self.sessions.iter().find(|s| s.node == node);
            let held = session.map(|session| self.held_by(session.id).map(|job| job.id));
            for job in held.into_iter().flatten().collect::<BTreeSet<_>>() {
                self.hand_over(job);
            }
        }
    }

    pub(super) fn forget(&mut self, node: NodeId) -> Answered {
        self.nodes.get(&node).ok_or("unknown")?;
        if self.sessions.iter().any(|s| s.node == node) {
            return Err("conflict");
        }
        self.nodes.remove(&node);
        self.data.drop_holder(node);
        if !self.trust.knows(node) {
            self.trust.rotation.forget(node);
        }
        Ok(Answer::Done)
    }
}
