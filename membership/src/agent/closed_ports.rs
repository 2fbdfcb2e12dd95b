//! Detects dead members by their closed UDP ports.
//!
//! A single "port unreachable" error may be forged, or come from another machine that has the same address on the
//! observer's network. A closed port therefore counts only once this member and another have both observed it. The
//! first observer asks a few members to check, and they ask a few more, so that the result spreads quickly.

use bytes::Bytes;
use rand::seq::IteratorRandom;
use riftmesh_base::{Millis, NodeId, encode};
use riftmesh_transport::Target;

use super::{Agent, Alarm, INVESTIGATORS};
use crate::effect::MeshEffect;
use crate::identity::NodeIdentity;
use crate::message::MeshRequest;

/// Closed-port reports expire after this time.
const SEEN_MAX: Millis = Millis::from_secs(10);

/// The times at which this node and another member last found a member's port closed.
#[derive(Debug, Default)]
pub(super) struct Sightings {
    here: Option<Millis>,
    elsewhere: Option<Millis>,
    /// True if the reporting member asked for the check to be passed on.
    is_to_spread: bool,
}

impl Sightings {
    fn forget_before(&mut self, limit: Millis) {
        for seen in [&mut self.here, &mut self.elsewhere] {
            *seen = seen.filter(|at| *at >= limit);
        }
    }

    fn is_empty(&self) -> bool {
        self.here.is_none() && self.elsewhere.is_none()
    }
}

impl Agent {
    /// Checks the recipient's port as soon as a datagram bounces, without waiting for the probe to time out.
    pub(super) fn undelivered(&mut self, to: Target) {
        let known = to.node.and_then(|node| self.member(node));
        let Some(life) = known.map(|known| *known.id()) else {
            return;
        };
        let is_seen = |sightings: &Sightings| sightings.here.is_some();
        if life.address == to.address && !self.sightings.get(&life).is_some_and(is_seen) {
            self.look_at_port(life);
        }
    }

    /// Handles this node's own observation that a member's port is closed.
    pub(super) fn port_refused(&mut self, now: Millis, node: NodeId, generation: u64) {
        let Some(life) = self.living(node, generation) else {
            return;
        };
        let sightings = self.sightings(now, life);
        let is_news = sightings.here.replace(now).is_none();
        let (is_alone, spreads) = (sightings.elsewhere.is_none(), sightings.is_to_spread);
        if is_alone || is_news && spreads {
            self.have_others_look(life, is_alone);
        }
        if !is_alone || !self.has_others(node) {
            self.condemn(now, life);
        } else if let Some(known) = self.member(node) {
            self.suspect(now, &known);
        }
    }

    /// Handles another member's report of a closed port. With `spread`, this node asks more members once it confirms
    /// it.
    pub(super) fn port_refused_elsewhere(
        &mut self,
        now: Millis,
        node: NodeId,
        generation: u64,
        spread: bool,
    ) {
        let Some(life) = self.living(node, generation) else {
            return;
        };
        let sightings = self.sightings(now, life);
        sightings.elsewhere = Some(now);
        sightings.is_to_spread |= spread;
        match sightings.here {
            Some(_) => self.condemn(now, life),
            None => self.look_at_port(life),
        }
    }

    fn living(&self, node: NodeId, generation: u64) -> Option<NodeIdentity> {
        let member = self.member(node)?;
        Some(*member.id()).filter(|life| life.generation == generation)
    }

    fn sightings(&mut self, now: Millis, life: NodeIdentity) -> &mut Sightings {
        let limit = Millis(now.0.saturating_sub(SEEN_MAX.0));
        self.sightings.retain(|_, sightings| {
            sightings.forget_before(limit);
            !sightings.is_empty()
        });
        self.sightings.entry(life).or_default()
    }

    /// Returns true if any member other than `node` could confirm the observation.
    fn has_others(&self, node: NodeId) -> bool {
        self.core
            .iter_members()
            .any(|member| member.id().node != node)
    }

    fn have_others_look(&mut self, life: NodeIdentity, spread: bool) {
        let others = self.core.iter_members().map(|member| *member.id());
        let others = others.filter(|other| other.node != life.node);
        let asked = others.sample(&mut self.rng, INVESTIGATORS);
        let request = MeshRequest::PortRefused {
            node: life.node,
            generation: life.generation,
            spread,
        };
        let body = Bytes::from(encode(&request));
        for other in asked {
            let (to, body) = (self.target(&other), body.clone());
            self.effects.push(MeshEffect::Exchange { to, body });
        }
    }

    /// Suspects a member and declares it down after a short timeout, which gives a live node time to refute.
    fn condemn(&mut self, now: Millis, life: NodeIdentity) {
        let Some(known) = self.member(life.node) else {
            return;
        };
        let suspect = self.suspect(now, &known);
        let patience = self.settings.evidence_patience;
        self.schedule(now, patience, Alarm::Verdict(suspect));
    }
}
