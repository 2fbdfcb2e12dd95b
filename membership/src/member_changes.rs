//! Records the member changes that foca makes.
//!
//! foca's notifications omit suspicions and refutations. However, foca encodes a member for broadcast whenever it
//! changes, so a wrapping codec sees every change. The one exception is the removal of a down member, which has its own
//! timer.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};

use bytes::{Buf, BufMut};
use foca::{Codec, Header, Member, PostcardCodec};
use riftmesh_base::NodeId;
use riftmesh_base::mutex::Mutex;

use crate::identity::NodeIdentity;

#[derive(Debug, Clone, Default)]
pub(crate) struct MemberChanges(Arc<Mutex<Recorded>>);

#[derive(Debug, Default)]
pub(crate) struct Recorded {
    /// The members that foca encoded since the view was last updated: all that changed, and possibly others.
    pub(crate) members: BTreeMap<NodeId, Member<NodeIdentity>>,
    /// A counter that increases whenever a member may have changed.
    pub(crate) written: u64,
}

impl MemberChanges {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Recorded> {
        self.0.lock()
    }
}

/// foca has its own version of postcard.
pub(crate) type CodecError = <PostcardCodec as Codec<NodeIdentity>>::Error;

impl Codec<NodeIdentity> for MemberChanges {
    type Error = CodecError;

    fn encode_header(
        &mut self,
        header: &Header<NodeIdentity>,
        buf: impl BufMut,
    ) -> Result<(), CodecError> {
        PostcardCodec.encode_header(header, buf)
    }

    fn decode_header(&mut self, buf: impl Buf) -> Result<Header<NodeIdentity>, CodecError> {
        PostcardCodec.decode_header(buf)
    }

    fn encode_member(
        &mut self,
        member: &Member<NodeIdentity>,
        buf: impl BufMut,
    ) -> Result<(), CodecError> {
        // Record first, because the member has changed even if encoding fails.
        let mut recorded = self.0.lock();
        recorded.members.insert(member.id().node, member.clone());
        recorded.written += 1;
        PostcardCodec.encode_member(member, buf)
    }

    fn decode_member(&mut self, buf: impl Buf) -> Result<Member<NodeIdentity>, CodecError> {
        PostcardCodec.decode_member(buf)
    }
}
