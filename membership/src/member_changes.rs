//! Records the member changes that foca makes.
//!
//! foca's notifications omit suspicions and refutations. However, foca encodes a member for broadcast whenever it
//! changes, so a wrapping codec sees every change. The one exception is the removal of a down member, which has its own
//! timer.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::{Buf, BufMut};
use foca::{Codec, Header, Member, PostcardCodec};
use riftmesh_base::NodeId;

use crate::identity::NodeIdentity;

/// The members that foca encoded since the last `take`: all that changed, and possibly others.
#[derive(Debug, Clone, Default)]
pub(crate) struct MemberChanges(Arc<Mutex<Recorded>>);

#[derive(Debug, Default)]
struct Recorded {
    members: BTreeMap<NodeId, Member<NodeIdentity>>,
    written: u64,
}

impl MemberChanges {
    pub(crate) fn note(&self, member: Member<NodeIdentity>) {
        let mut member_changes = self.lock();
        member_changes.members.insert(member.id().node, member);
        member_changes.written += 1;
    }

    /// Returns the last identity recorded for `node` since the last `take`.
    pub(crate) fn identity_of(&self, node: NodeId) -> Option<NodeIdentity> {
        self.lock().members.get(&node).map(|member| *member.id())
    }

    /// Returns the members recorded since the last call.
    pub(crate) fn take(&self) -> BTreeMap<NodeId, Member<NodeIdentity>> {
        std::mem::take(&mut self.lock().members)
    }

    /// Returns a counter that increases whenever a member may have changed.
    pub(crate) fn written(&self) -> u64 {
        self.lock().written
    }

    fn lock(&self) -> MutexGuard<'_, Recorded> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// foca has its own version of postcard.
pub(crate) type CodecError = <PostcardCodec as Codec<NodeIdentity>>::Error;

pub(crate) struct RecordingCodec {
    codec: PostcardCodec,
    member_changes: MemberChanges,
}

impl RecordingCodec {
    pub(crate) fn new(member_changes: MemberChanges) -> Self {
        Self {
            codec: PostcardCodec,
            member_changes,
        }
    }
}

impl Codec<NodeIdentity> for RecordingCodec {
    type Error = CodecError;

    fn encode_header(
        &mut self,
        header: &Header<NodeIdentity>,
        buf: impl BufMut,
    ) -> Result<(), CodecError> {
        self.codec.encode_header(header, buf)
    }

    fn decode_header(&mut self, buf: impl Buf) -> Result<Header<NodeIdentity>, CodecError> {
        self.codec.decode_header(buf)
    }

    fn encode_member(
        &mut self,
        member: &Member<NodeIdentity>,
        buf: impl BufMut,
    ) -> Result<(), CodecError> {
        // Record first, because the member has changed even if encoding fails.
        self.member_changes.note(member.clone());
        self.codec.encode_member(member, buf)
    }

    fn decode_member(&mut self, buf: impl Buf) -> Result<Member<NodeIdentity>, CodecError> {
        self.codec.decode_member(buf)
    }
}
