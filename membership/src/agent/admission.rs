//! Validates incoming datagrams: checks the sender's identity and enforces the mesh size limit.

use std::borrow::Cow;

use bytes::{Buf, BufMut};
use foca::{Codec, Header, Member, Message, PostcardCodec};
use riftmesh_base::{Millis, NodeId};

use super::Agent;
use super::refute::max_plausible_generation;
use crate::identity::NodeIdentity;
use crate::member_changes::CodecError;
use crate::metadata::NODES_MAX;

#[derive(Debug, thiserror::Error)]
enum DatagramError {
    #[error("it cannot be read: {0}")]
    Malformed(#[from] CodecError),
    #[error("it claims to be from {0}")]
    Forged(NodeId),
    #[error("the generation of {0} is implausibly high")]
    ImplausibleGeneration(NodeIdentity),
    #[error("the mesh is full with {NODES_MAX} nodes, and none of them is known to be gone")]
    Full,
}

impl Agent {
    pub(super) fn datagram(&mut self, now: Millis, from: NodeId, payload: &[u8]) {
        self.make_room(now, from);
        match self.admit(from, payload) {
            Ok(payload) => self.run(now, |core, runtime| core.handle_data(&payload, runtime)),
            Err(error) => tracing::warn!(%from, %error, "a datagram was refused"),
        }
    }

    /// Returns the datagram without the updates about unknown nodes that exceed the size limit. The rest is kept
    /// because it may be the ack of a probe.
    fn admit<'a>(&self, from: NodeId, payload: &'a [u8]) -> Result<Cow<'a, [u8]>, DatagramError> {
        let mut rest = payload;
        let mut header: Header<NodeIdentity> = PostcardCodec.decode_header(&mut rest)?;
        if header.src.node != from {
            return Err(DatagramError::Forged(header.src.node));
        }
        let mut named: Vec<Member<NodeIdentity>> = Vec::new();
        // foca's datagram layout: header, update count, updates, custom broadcasts.
        if rest.remaining() >= 2 && header.message != Message::Broadcast {
            for _ in 0..rest.get_u16() {
                named.push(PostcardCodec.decode_member(&mut rest)?);
            }
        }
        let identities = || named.iter().map(Member::id).chain([&header.src]);
        if let Some(identity) = identities().find(|identity| self.is_implausible(identity)) {
            return Err(DatagramError::ImplausibleGeneration(*identity));
        }
        let count = named.len();
        let mut room = self.room();
        // Lookups are slow in a large mesh, so do them only if the updates could exceed the limit.
        if room <= count {
            let own = self.identity().node;
            if !self.knows(from) {
                // The sender has priority over the nodes that it reports on.
                room = room.checked_sub(1).ok_or(DatagramError::Full)?;
            }
            named.retain(|member| {
                let node = member.id().node;
                let is_known = node == own || node == from || self.knows(node);
                let is_let_in = is_known || room > 0;
                room -= usize::from(is_let_in && !is_known);
                is_let_in
            });
        }
        let targets_unknown_address = self.targets_unknown_address(&header.message);
        if named.len() == count && !targets_unknown_address {
            return Ok(payload.into());
        }
        if targets_unknown_address {
            header.message = Message::Gossip;
        }
        let mut admitted = Vec::with_capacity(payload.len());
        PostcardCodec.encode_header(&header, &mut admitted)?;
        admitted.put_u16(named.len() as u16);
        for member in &named {
            PostcardCodec.encode_member(member, &mut admitted)?;
        }
        admitted.put_slice(rest);
        Ok(admitted.into())
    }

    /// Returns true if `message` would make this node contact an address that is not the target member's known address.
    /// A faulty member could otherwise make its peers dial arbitrary addresses.
    ///
    /// Generations are not compared, because a restarted node usually keeps its address. `IndirectPing` needs no check,
    /// because its ack goes to the sender.
    fn targets_unknown_address(&self, message: &Message<NodeIdentity>) -> bool {
        let (Message::PingReq { target, .. } | Message::IndirectAck { target, .. }) = message
        else {
            return false;
        };
        let mut members = self.core.iter_membership_state().map(Member::id);
        !members.any(|identity| (identity.node, identity.address) == (target.node, target.address))
    }

    /// Returns true if the generation is so high that its node could never supersede it. Accepting it would be
    /// permanent.
    pub(super) fn is_implausible(&self, identity: &NodeIdentity) -> bool {
        identity.generation > max_plausible_generation(self.identity().generation)
    }

    pub(super) fn is_full(&self) -> bool {
        self.room() == 0
    }

    fn room(&self) -> usize {
        NODES_MAX.saturating_sub(self.core.iter_membership_state().len())
    }

    pub(super) fn knows(&self, node: NodeId) -> bool {
        let mut members = self.core.iter_membership_state();
        members.any(|member| member.id().node == node)
    }

    /// If the mesh is full, makes room for a node that contacts this one directly by evicting the member that has been
    /// down longest. This recovers from a flood of fake nodes, because those are soon declared down.
    pub(super) fn make_room(&mut self, now: Millis, newcomer: NodeId) {
        if !self.is_full() || self.knows(newcomer) {
            return;
        }
        if let Some(identity) = self.tracker.gone_longest() {
            self.forget(now, identity);
        }
    }
}
