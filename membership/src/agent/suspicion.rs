//! Checks suspects by other means than probes, and declares them down.

use foca::{Member, State, Timer};
use rand::RngExt;
use riftmesh_base::{Millis, NodeId};

use super::{Agent, Alarm, GOSSIP_GRACE, INVESTIGATE_EVERY, INVESTIGATORS};
use crate::effect::MeshEffect;
use crate::identity::NodeIdentity;

impl Agent {
    /// Handles the timeout of a direct probe. If foca sends indirect probes, the ack is missing, so the member's port
    /// is checked too. This detects a killed process before it is even suspected.
    pub(super) fn probe_late(&mut self, now: Millis, probed: NodeIdentity, token: u8) {
        let before = self.effects.len();
        let timer = Timer::SendIndirectProbe {
            probed_id: probed,
            token,
        };
        self.run(now, |core, runtime| core.handle_timer(timer, runtime));
        if self.effects.len() > before {
            self.check_port(probed);
        }
    }

    pub(super) fn check_port(&mut self, of: NodeIdentity) {
        if of.is_dial_out() {
            return;
        }
        self.effects.push(MeshEffect::Investigate {
            node: of.node,
            generation: of.generation,
            address: of.address,
        });
    }

    pub(super) fn member(&self, node: NodeId) -> Option<Member<NodeIdentity>> {
        let mut members = self.core.iter_members();
        members.find(|member| member.id().node == node).cloned()
    }

    /// Checks a new suspect, schedules periodic checks for as long as there are suspects, and starts a suspicion timer.
    /// foca starts one only on the node that probed the suspect, whose timeout may be stretched by poor local health.
    pub(super) fn investigate(&mut self, now: Millis, suspect: Member<NodeIdentity>) {
        self.check_suspect(&suspect);
        self.schedule_recheck(now);
        let after = self.suspicion_timeout() + GOSSIP_GRACE;
        self.schedule(now, after, Alarm::SuspicionTimeout(suspect));
    }

    /// On a random subset of members, calls the suspect and checks whether its port is closed. The call lets the
    /// suspect refute even if datagrams are being lost.
    fn check_suspect(&mut self, suspect: &Member<NodeIdentity>) {
        let members = self.core.num_members();
        if self.rng.random_range(0..members) < INVESTIGATORS {
            self.notify_suspect(suspect);
            self.check_port(*suspect.id());
        }
    }

    fn schedule_recheck(&mut self, now: Millis) {
        if !self.investigating {
            self.investigating = true;
            self.schedule(now, INVESTIGATE_EVERY, Alarm::Investigate);
        }
    }

    pub(super) fn recheck_suspects(&mut self, now: Millis) {
        self.investigating = false;
        let members = self.core.iter_members();
        let suspects = members.filter(|member| member.state() == State::Suspect);
        let suspects: Vec<_> = suspects.cloned().collect();
        if suspects.is_empty() {
            return;
        }
        // This node may have missed the down notices or refutations. Compare views once, not once per suspect, which
        // would overload a mesh with many suspects.
        if let Some(member) = self.random_member() {
            self.compare(member);
        }
        for suspect in &suspects {
            self.check_suspect(suspect);
        }
        self.schedule_recheck(now);
    }

    /// Suspects a member in the generation and incarnation of `known`, and returns the suspect record.
    pub(super) fn suspect(
        &mut self,
        now: Millis,
        known: &Member<NodeIdentity>,
    ) -> Member<NodeIdentity> {
        let suspect = Member::new(*known.id(), known.incarnation(), State::Suspect);
        if known.state() == State::Alive {
            self.apply(now, [suspect.clone()]);
        }
        suspect
    }

    /// Declares a member down, unless it has refuted or restarted since `known` was read.
    pub(super) fn declare_down(&mut self, now: Millis, known: &Member<NodeIdentity>) {
        if self.member(known.id().node).as_ref() == Some(known) {
            let down = Member::new(*known.id(), known.incarnation(), State::Down);
            self.apply(now, [down]);
        }
    }
}
