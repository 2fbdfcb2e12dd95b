//! Updates the view incrementally, so that the cost of a step depends on its changes and not on the mesh size.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use foca::Timer;
use riftmesh_base::{BlobHash, Millis, NodeId};
use riftmesh_transport::relayed;

use super::Agent;
use crate::effect::{MeshEffect, MeshEvent};
use crate::identity::NodeIdentity;
use crate::message::digest;
use crate::track::ViewChanges;
use crate::view::{MembershipView, NodeState};

/// The cache key of a digest: the counts of member and announcement changes, this node's identity, and its `left` flag.
pub(super) type DigestKey = (u64, u64, NodeIdentity, bool);

impl Agent {
    /// Returns this node's current view of the mesh.
    pub fn view(&self, now: Millis) -> MembershipView {
        let store = self.announcements.store();
        MembershipView {
            local: self.identity().node,
            at: now,
            nodes: self.tracker.view(&store, &self.bodies),
        }
    }

    /// Returns the known addresses of `node`, starting with the one in its identity. Empty for a dial-out node.
    pub fn addresses_of(&self, node: NodeId) -> Vec<SocketAddr> {
        let first = self.tracker.address(node);
        let Some(first) = first.filter(|address| relayed::route(*address).is_none()) else {
            return Vec::new();
        };
        let store = self.announcements.store();
        let announced = store.announcement_of(node);
        let further = announced.iter().flat_map(|it| &it.metadata.advertised);
        [first].into_iter().chain(further.copied()).collect()
    }

    /// Applies the changes of the current step to the view and returns the step's effects.
    pub(super) fn finish(&mut self, now: Millis) -> Vec<MeshEffect> {
        self.refute(now);
        let news = self.take_changes();
        if news.is_empty() {
            return std::mem::take(&mut self.effects);
        }
        let store = self.announcements.store();
        let events = self.tracker.refresh(now, &news, &store, &self.bodies);
        let own = self.identity().node;
        for node in news.nodes().into_iter().chain(news.forgotten) {
            let is_there = node != own && self.tracker.is_active(node);
            let announced = store.announcement_of(node).filter(|_| is_there);
            self.bodies
                .want(node, announced.and_then(|announced| announced.body));
        }
        drop(store);
        for event in events {
            if let MeshEvent::Changed {
                node,
                state: NodeState::Suspect,
                ..
            } = event
                && let Some(member) = self.member(node)
            {
                self.investigate(now, member);
            }
            self.effects.push(MeshEffect::Notify(event));
        }
        self.want_bodies(now);
        std::mem::take(&mut self.effects)
    }

    fn take_changes(&mut self) -> ViewChanges {
        let own = self.identity();
        let noted = std::mem::take(&mut self.member_changes.lock().members).into_values();
        // foca also records this node's earlier generations, and marks it down when it leaves.
        let others = noted.filter(|member| member.id().node != own.node);
        let mut members: BTreeMap<_, _> = others
            .map(|member| (member.id().node, (*member.id(), member.state().into())))
            .collect();
        let shown = (own, self.own_state());
        if self.shown != Some(shown) {
            self.shown = Some(shown);
            members.insert(own.node, shown);
        }
        ViewChanges {
            members,
            announced: std::mem::take(&mut self.announcements.store().news),
            learned: std::mem::take(&mut self.bodies.learned),
            forgotten: std::mem::take(&mut self.forgotten),
        }
    }

    /// Removes a member from foca if it is down, and queues its removal from the view unless it is an earlier
    /// generation of this node.
    pub(super) fn forget(&mut self, now: Millis, identity: NodeIdentity) {
        let timer = Timer::RemoveDown(identity);
        self.run(now, |core, runtime| core.handle_timer(timer, runtime));
        let node = identity.node;
        if node != self.identity().node && self.tracker.knows(node) && !self.knows(node) {
            self.forgotten.push(node);
            self.has_forgotten = true;
        }
    }

    /// Returns the digest used to compare views.
    pub(crate) fn digest(&mut self) -> BlobHash {
        let store = self.announcements.store();
        let written = self.member_changes.lock().written;
        let age = (written, store.changes, self.identity(), self.left);
        if let Some((of, known)) = self.last_digest
            && of == age
        {
            return known;
        }
        // Exclude down members, because nodes forget them at different times.
        let living = self.all_nodes();
        let living = living.filter(|(_, state)| *state != NodeState::Down);
        let digest = digest(living, &store.nodes);
        self.last_digest = Some((age, digest));
        digest
    }
}
