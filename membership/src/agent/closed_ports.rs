//! Detects dead members by their closed UDP ports.
//!
//! A single "port unreachable" error may be forged, or come from another machine that has the same address on the
//! observer's network. A closed port therefore counts only once this member and another have both observed it. The
//! first observer asks a few members to check, and they ask a few more, so that the result spreads quickly.

use rand::seq::IteratorRandom;
use riftmesh_base::{Millis, NodeId};
use riftmesh_transport::Target;

use super::{Agent, Alarm, INVESTIGATORS};
use crate::identity::NodeIdentity;
use crate::message::MeshRequest;

const REPORT_TTL: Millis = Millis::from_secs(10);

/// The times at which this node and another member last found a member's port closed.
#[derive(Debug, Default)]
pub(super) struct PortReports {
    here: Option<Millis>,
    elsewhere: Option<Millis>,
    /// True if the reporting member asked for the check to be passed on.
    is_to_spread: bool,
}

impl Agent {
    /// Checks the recipient's port as soon as a datagram bounces, without waiting for the probe to time out.
    pub(super) fn undelivered(&mut self, to: Target) {
        let known = to.node.and_then(|node| self.member(node));
        let Some(identity) = known.map(|known| *known.id()) else {
            return;
        };
        let is_seen = |port_reports: &PortReports| port_reports.here.is_some();
        if identity.address == to.address && !self.port_reports.get(&identity).is_some_and(is_seen)
        {
            self.check_port(identity);
        }
    }

    /// Handles this node's own observation that a member's port is closed.
    pub(super) fn port_refused(&mut self, now: Millis, node: NodeId, generation: u64) {
        let Some(identity) = self.living(node, generation) else {
            return;
        };
        let port_reports = self.port_reports(now, identity);
        let is_news = port_reports.here.replace(now).is_none();
        let (is_alone, spreads) = (port_reports.elsewhere.is_none(), port_reports.is_to_spread);
        if is_alone || is_news && spreads {
            self.request_port_checks(identity, is_alone);
        }
        // Without other members, nobody could confirm the observation.
        if !is_alone || self.core.iter_members().all(|it| it.id().node == node) {
            self.schedule_down(now, identity);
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
        let Some(identity) = self.living(node, generation) else {
            return;
        };
        let port_reports = self.port_reports(now, identity);
        port_reports.elsewhere = Some(now);
        port_reports.is_to_spread |= spread;
        match port_reports.here {
            Some(_) => self.schedule_down(now, identity),
            None => self.check_port(identity),
        }
    }

    fn living(&self, node: NodeId, generation: u64) -> Option<NodeIdentity> {
        let member = self.member(node)?;
        Some(*member.id()).filter(|identity| identity.generation == generation)
    }

    fn port_reports(&mut self, now: Millis, identity: NodeIdentity) -> &mut PortReports {
        let limit = now.since(REPORT_TTL);
        self.port_reports.retain(|_, reports| {
            reports.here.take_if(|at| *at < limit);
            reports.elsewhere.take_if(|at| *at < limit);
            reports.here.is_some() || reports.elsewhere.is_some()
        });
        self.port_reports.entry(identity).or_default()
    }

    fn request_port_checks(&mut self, identity: NodeIdentity, spread: bool) {
        let others = self.core.iter_members().map(|member| *member.id());
        let others = others.filter(|other| other.node != identity.node);
        let asked = others.sample(&mut self.rng, INVESTIGATORS);
        let request = MeshRequest::PortRefused {
            node: identity.node,
            generation: identity.generation,
            spread,
        };
        for other in asked {
            self.call(self.target(&other), &request);
        }
    }

    /// Suspects a member and declares it down after a short timeout, which gives a live node time to refute.
    fn schedule_down(&mut self, now: Millis, identity: NodeIdentity) {
        let Some(known) = self.member(identity.node) else {
            return;
        };
        let suspect = self.suspect(now, &known);
        let suspicion_timeout = self.settings.evidence_patience;
        self.schedule(now, suspicion_timeout, Alarm::ClosedPortTimeout(suspect));
    }
}
