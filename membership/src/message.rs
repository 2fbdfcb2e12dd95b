//! Requests and responses on the mesh lane.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use foca::Member;
use riftmesh_base::{BlobHash, Millis, NodeId, encode};
use serde::{Deserialize, Serialize};

use crate::identity::NodeIdentity;
use crate::metadata::Announcement;
use crate::twin::Twin;
use crate::view::NodeState;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum MeshRequest {
    /// Push-pull: sends the caller's full view. The reply is [`MeshReply::View`].
    Exchange(WholeView),
    /// Compares views by digest. In a converged mesh the reply is [`MeshReply::Same`], and no view needs to be sent.
    Compare {
        /// The [`digest`] of the caller's view.
        digest: BlobHash,
    },
    /// Reports that the calling node's process has exited. Sent by its supervisor, using the node's credential.
    Goodbye {
        /// The generation that ended.
        generation: u64,
    },
    /// Fetches metadata bodies. The reply is [`MeshReply::Bodies`], with the bodies that the receiver has.
    Bodies {
        /// The hashes of at most [`BODIES_PER_CALL`](crate::bodies::BODIES_PER_CALL) bodies.
        hashes: Vec<BlobHash>,
    },
    /// Checks that the receiver is alive. The reply is [`MeshReply::Here`].
    Ping,
    /// Reports a member's closed port and asks the receiver to confirm it. The reply is [`MeshReply::Here`].
    PortRefused {
        node: NodeId,
        generation: u64,
        /// If true, a receiver that confirms the closed port asks more members to check.
        spread: bool,
    },
    /// Requests the receiver's pause tolerance. The reply is [`MeshReply::Tolerance`].
    Tolerance,
    /// Tells the receiver that it is suspected. The reply is a [`MeshReply::View`] that holds only its refutation.
    Suspected {
        generation: u64,
        incarnation: u16,
        /// True if the caller suspects most members, so that the fault is probably its own.
        widely: bool,
    },
    /// Asks which process is running under the caller's own node id. Only a caller with the receiver's certificate gets
    /// the reply, a [`Twin`]. The payload describes the calling process, or is `None` for a plain query.
    Twin(Option<Twin>),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum MeshReply {
    /// The responder's view from before it merged the caller's.
    View(WholeView),
    Same,
    /// The digests differ. The caller should exchange views with this node.
    Different(NodeIdentity),
    /// Metadata bodies in any order. The caller identifies them by hash.
    Bodies(Vec<Vec<u8>>),
    /// An ack with the responder's identity.
    Here(NodeIdentity),
    /// The responder's id and pause tolerance.
    Tolerance(NodeId, Millis),
}

/// Hashes each member's identity, state and announcement version. Incarnations are left out, because a refuted
/// suspicion makes no difference to the view.
pub(crate) fn digest(
    members: impl Iterator<Item = (NodeIdentity, NodeState)>,
    announced: &BTreeMap<NodeId, Arc<Announcement>>,
) -> BlobHash {
    let mut lines: Vec<_> = members
        .map(|(identity, state)| {
            let node = identity.node;
            let age = announced.get(&node).map(|announcement| announcement.age());
            (node, identity.generation, identity.address, state, age)
        })
        .collect();
    lines.sort_unstable();
    BlobHash::of(&encode(&lines))
}

/// A node's full view of the mesh, as sent in a push-pull exchange.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct WholeView {
    pub(crate) sender: NodeIdentity,
    pub(crate) members: Vec<Member<NodeIdentity>>,
    pub(crate) announcements: Vec<Announcement>,
}

/// Encodes the mesh request with which a supervisor reports that this generation of its node has exited. The receiver
/// gossips this to all other members.
pub fn goodbye(generation: u64) -> Bytes {
    encode(&MeshRequest::Goodbye { generation }).into()
}
