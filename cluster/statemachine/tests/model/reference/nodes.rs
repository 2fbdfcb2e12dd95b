//! The reference model of revoking, draining and removing nodes.

use std::collections::BTreeSet;

use riftmesh_base::{NodeId, SessionId};
use riftmesh_statemachine::command::Loss;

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
        if !in_roster && self.trust.key(node).is_none() {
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

    pub(super) fn expire(&mut self, session: SessionId, reason: Loss) -> Answered {
        let node = self.session(session)?.node;
        if reason == Loss::Left && self.level >= 9 {
            self.nodes.get_mut(&node).unwrap().closed_by = self.client;
            for job in Vec::from_iter(self.held_by(session).map(|job| job.id)) {
                self.hand_over(job);
            }
        }
        self.end_session(session);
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
        let closed_by = self.nodes.remove(&node).and_then(|node| node.closed_by);
        if let Some(at) = self
            .clients
            .iter()
            .position(|known| Some(known.client) == closed_by)
        {
            self.client_removed = self.client_removed.max(self.clients.remove(at).index);
        }
        if self.level >= 9 {
            self.trust.forget(node);
        }
        self.data.drop_holder(node);
        if !self.trust.knows(node) {
            self.trust.rotation.forget(node);
        }
        Ok(Answer::Done)
    }
}
