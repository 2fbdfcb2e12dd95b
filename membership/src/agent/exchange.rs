//! Push-pull synchronisation: joining the mesh, and comparing and merging views.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use bytes::Bytes;
use foca::{Member, State};
use rand::RngExt;
use rand::seq::IteratorRandom;
use riftmesh_base::{Millis, NodeId, decode, encode};
use riftmesh_transport::Target;

use super::local_health::LocalHealth;
use super::{Agent, Alarm, SEEK_SLOWDOWN_MAX};
use crate::identity::NodeIdentity;
use crate::message::{MeshReply, MeshRequest, WholeView};
use crate::metadata::NODES_MAX;
use crate::view::NodeState;

/// The number of members that a leaving node notifies directly.
const GOODBYES: usize = 3;
/// The number of peers from a previous run to contact per join attempt.
const SAVED_PEERS_PER_TRY: usize = 4;

impl Agent {
    /// Exchanges views with the seeds and one down member, repeating until a live member is known. Retries also contact
    /// peers from a previous run.
    pub(super) fn seek(&mut self, now: Millis, tries: u64) {
        if self.left || self.seeking || self.lacks_relay() || self.core.num_members() > 0 {
            return;
        }
        self.seeking = true;
        for seed in self.foreign_seeds() {
            self.exchange(Target::any_node_at(seed));
        }
        if tries > 0 {
            let peers = self.saved_peers();
            for peer in peers.sample(&mut self.rng, SAVED_PEERS_PER_TRY) {
                self.exchange(peer);
            }
        }
        if let Some(gone) = self.random_down() {
            self.exchange(gone);
        }
        let slowdown = (tries / 10 + 1).min(SEEK_SLOWDOWN_MAX);
        let period = Millis(self.settings.seek_every.0 * slowdown);
        self.schedule(now, period, Alarm::Seek { tries: tries + 1 });
    }

    /// Runs one anti-entropy round: compares views with a random member, and contacts a seed and a down member in case
    /// they are in another partition.
    pub(super) fn repair(&mut self, now: Millis) {
        if self.left {
            return;
        }
        let is_known = |node| self.tracker.knows(node);
        self.announcements.store().prune_non_members(is_known);
        self.bodies.retain(is_known);
        let member = self.random_member();
        let members = self.core.iter_members();
        let known = members.flat_map(|member| self.addresses_of(member.id().node));
        let known: BTreeSet<_> = known.collect();
        let mut seeds = self.foreign_seeds();
        seeds.retain(|seed| !known.contains(seed));
        let seed = seeds.into_iter().choose(&mut self.rng);
        let seed = seed.map(Target::any_node_at);
        let gone = self.random_down();
        if let Some(to) = member {
            self.compare(to);
            self.call(to, &MeshRequest::Tolerance);
        }
        for partner in [seed, gone].into_iter().flatten() {
            self.exchange(partner);
        }
        let period = self.settings.repair_every;
        let jitter = Millis(self.rng.random_range(0..=period.0 / 10));
        self.schedule(now, period + jitter, Alarm::Repair);
    }

    pub(super) fn foreign_seeds(&self) -> Vec<SocketAddr> {
        let (own, further) = (self.identity().address, &self.own.metadata.advertised);
        let seeds = self.seeds.named.iter().copied();
        seeds
            .filter(|seed| *seed != own && !further.contains(seed))
            .collect()
    }

    pub(super) fn saved_peers(&self) -> impl Iterator<Item = Target> + use<> {
        let own = self.identity().node;
        let met = self.seeds.met.clone().into_iter();
        met.filter(move |peer| peer.node != Some(own))
    }

    pub(super) fn random_member(&mut self) -> Option<Target> {
        let member = self.core.iter_members().choose(&mut self.rng)?;
        Some(self.target(member.id()))
    }

    pub(super) fn random_down(&mut self) -> Option<Target> {
        let store = self.announcements.store();
        let lost = self.tracker.lost(&store).choose(&mut self.rng)?;
        drop(store);
        Some(self.target(&lost))
    }

    /// Notifies a few members over a reliable stream that this node is leaving. Gossip datagrams can be lost when the
    /// connections close, and the node would then be reported as failed.
    pub(super) fn send_goodbyes(&mut self) {
        let members = self.core.iter_members().map(|member| *member.id());
        let recipients = members.sample(&mut self.rng, GOODBYES);
        for identity in recipients {
            self.exchange(self.target(&identity));
        }
    }

    pub(super) fn exchange(&mut self, to: Target) {
        self.call(to, &MeshRequest::Exchange(self.whole_view()));
    }

    /// Sends the digest of this node's view, so that full views are exchanged only if they differ.
    pub(super) fn compare(&mut self, with: Target) {
        let digest = self.digest();
        self.call(with, &MeshRequest::Compare { digest });
    }

    pub(super) fn own_state(&self) -> NodeState {
        if self.left {
            NodeState::Left
        } else {
            NodeState::Alive
        }
    }

    /// Returns the identity and state of every known node, including this one.
    pub(super) fn all_nodes(&self) -> impl Iterator<Item = (NodeIdentity, NodeState)> {
        let own = self.identity();
        let state = self.own_state();
        let others = self.core.iter_membership_state();
        others
            .filter(move |member| member.id().node != own.node)
            .map(|member| (*member.id(), NodeState::from(member.state())))
            .chain([(own, state)])
    }

    pub(super) fn whole_view(&self) -> WholeView {
        let sender = self.identity();
        let members = self.core.iter_membership_state();
        let others = members.filter(|member| member.id().node != sender.node);
        let store = self.announcements.store();
        WholeView {
            sender,
            members: others.cloned().collect(),
            announcements: store.nodes.values().map(|it| (**it).clone()).collect(),
        }
    }

    pub(super) fn request(
        &mut self,
        now: Millis,
        from: NodeId,
        body: &[u8],
    ) -> Result<Bytes, String> {
        if from == self.identity().node {
            return Err("a node does not call itself".to_owned());
        }
        if self.left {
            return Err("this node is leaving".to_owned());
        }
        match decode::<MeshRequest>(body).map_err(|error| error.to_string())? {
            MeshRequest::Exchange(view) if view.sender.node != from => {
                Err(format!("{from} sent a view of {}", view.sender.node))
            }
            MeshRequest::Exchange(view) => {
                let reply = MeshReply::View(self.whole_view());
                self.make_room(now, from);
                self.merge(now, view);
                Ok(encode(&reply).into())
            }
            MeshRequest::Compare { digest } => {
                let reply = if digest == self.digest() {
                    MeshReply::Same
                } else {
                    MeshReply::Different(self.identity())
                };
                Ok(encode(&reply).into())
            }
            MeshRequest::Goodbye { generation } => {
                if let Some(member) = self.member(from)
                    && member.id().generation == generation
                {
                    self.declare_down(now, &member);
                }
                Ok(Bytes::new())
            }
            MeshRequest::Bodies { hashes } => self.answer_bodies(&hashes),
            MeshRequest::Ping => Ok(self.here()),
            MeshRequest::PortRefused {
                node,
                generation,
                spread,
            } => {
                self.port_refused_elsewhere(now, node, generation, spread);
                Ok(self.here())
            }
            MeshRequest::Suspected {
                generation,
                incarnation,
                widely,
            } => Ok(self.refute_suspicion(now, generation, incarnation, widely)),
            MeshRequest::Twin(_) => Err("a different node is at this address".to_owned()),
            MeshRequest::Tolerance => {
                let own = (self.identity().node, self.settings.pause_tolerance);
                Ok(encode(&MeshReply::Tolerance(own.0, own.1)).into())
            }
        }
    }

    /// Notifies a member that it is suspected. Its response is a refutation, whose size does not depend on the mesh
    /// size.
    pub(super) fn notify_suspect(&mut self, suspect: &Member<NodeIdentity>) {
        let all = self.core.iter_members();
        let suspects = all.filter(|member| member.state() == State::Suspect);
        let request = MeshRequest::Suspected {
            generation: suspect.id().generation,
            incarnation: suspect.incarnation(),
            widely: 2 * suspects.count() > self.core.num_members(),
        };
        self.call(self.target(suspect.id()), &request);
    }

    /// Refutes a suspicion of this node. If the suspicion is about another generation, only returns the current
    /// identity.
    fn refute_suspicion(
        &mut self,
        now: Millis,
        generation: u64,
        incarnation: u16,
        widely: bool,
    ) -> Bytes {
        let sender = self.identity();
        let mut members = Vec::new();
        if generation == sender.generation {
            if !widely {
                self.note_suspicion(now, Some((generation, incarnation)));
            }
            self.apply(now, [Member::new(sender, incarnation, State::Suspect)]);
            // foca's incarnation is now at least this number.
            let newer = incarnation.saturating_add(1);
            members.push(Member::new(sender, newer, State::Alive));
        }
        let announcements = Vec::new();
        let reply = MeshReply::View(WholeView {
            sender,
            members,
            announcements,
        });
        encode(&reply).into()
    }

    /// Lowers local health because this node is suspected. Repeats of the same suspicion are ignored, because they come
    /// from members that have not yet received the refutation.
    fn note_suspicion(&mut self, now: Millis, suspected: Option<(u64, u16)>) {
        if suspected > self.suspected {
            self.suspected = suspected;
            self.update_health(now, LocalHealth::suspected);
        }
    }

    fn here(&self) -> Bytes {
        encode(&MeshReply::Here(self.identity())).into()
    }

    /// Returns the generation and incarnation in which `view` suspects this node. Returns `None` if the view suspects
    /// most members, because then its sender was probably partitioned.
    fn suspected_in(&self, view: &WholeView) -> Option<(u64, u16)> {
        let suspects = view.members.iter();
        let mut suspects = suspects.filter(|member| member.state() == State::Suspect);
        if 2 * suspects.clone().count() > view.members.len() {
            return None;
        }
        let own = self.identity();
        let own = suspects.find(|member| *member.id() == own)?;
        Some((own.id().generation, own.incarnation()))
    }

    pub(super) fn merge(&mut self, now: Millis, view: WholeView) {
        if view.members.len() > NODES_MAX || view.announcements.len() > NODES_MAX {
            return tracing::warn!(sender = %view.sender, "a view with too many nodes was refused");
        }
        self.note_suspicion(now, self.suspected_in(&view));
        for member in [Member::alive(view.sender)].into_iter().chain(view.members) {
            if self.is_implausible(member.id()) {
                tracing::warn!(node = %member.id(), "ignored a member with an implausibly high generation");
                continue;
            }
            // Nodes forget down members at different times, and would keep reintroducing them to each other. A node
            // must still learn that it has itself been declared down.
            let node = member.id().node;
            self.note_possible_twin(member.id());
            let is_gone = member.state() == State::Down && !self.knows(node);
            if is_gone && node != self.own.node && self.has_forgotten {
                continue;
            }
            if self.is_full() && !self.knows(member.id().node) {
                tracing::warn!(node = %member.id(), "the mesh is full; a node was refused");
                continue;
            }
            self.apply(now, [member]);
        }
        for news in self.announcements.select_newer(view.announcements) {
            self.run(now, |core, _| core.add_broadcast(&news).map(drop));
        }
    }
}
