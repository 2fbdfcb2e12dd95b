//! The agent's inputs, effects and events.

use std::fmt;
use std::net::SocketAddr;

use bytes::Bytes;
use riftmesh_base::{Millis, NodeId};
use riftmesh_transport::Target;

use crate::metadata::NodeMetadata;
use crate::view::NodeState;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TimerId(pub u64);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    Datagram {
        /// The sender, as authenticated by its certificate.
        from: NodeId,
        payload: Bytes,
    },
    /// A timer asked for by [`MeshEffect::Schedule`] is due.
    Timer(TimerId),
    /// A request arrived on the mesh lane. The agent responds with a [`MeshEffect::Reply`].
    Request {
        from: NodeId,
        /// An id that the agent copies into its reply.
        ticket: u64,
        body: Bytes,
    },
    /// The response to a [`MeshEffect::Exchange`] arrived. Failed calls need not be reported.
    Exchanged {
        body: Bytes,
    },
    /// A [`MeshEffect::Investigate`] found the member's port closed.
    PortRefused {
        node: NodeId,
        generation: u64,
    },
    /// A datagram bounced with a "port unreachable" error.
    Undelivered {
        to: Target,
    },
    /// A new generation asked for by [`MeshEffect::Renew`] is durable.
    Renewed {
        generation: u64,
    },
    /// A [`MeshEffect::SeekRelay`] finished, or the relay was lost.
    Relayed {
        /// The relay's address, or `None` if no relay was found or the relay was lost.
        relay: Option<SocketAddr>,
    },
    Seeds(Vec<SocketAddr>),
    /// Replaces this node's metadata.
    Describe(NodeMetadata),
    /// Replaces this node's metadata body, of at most [`BODY_BYTES_MAX`](crate::BODY_BYTES_MAX) bytes.
    Publish(Bytes),
    Leave,
}

impl Input {
    /// Returns the sender of an incoming datagram or request, unless it is `own`. Responses do not count, because they
    /// do not show that this node can be dialled. A node can receive its own datagrams, because foca periodically
    /// contacts down members, including this node's earlier generations.
    pub(crate) fn dialled_by(&self, own: NodeId) -> Option<NodeId> {
        match self {
            Self::Datagram { from, .. } | Self::Request { from, .. } => {
                Some(*from).filter(|from| *from != own)
            }
            _ => None,
        }
    }
}

/// An action that the driver must perform for the agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MeshEffect {
    /// Send a gossip datagram, best effort.
    Send {
        to: Target,
        payload: Bytes,
    },
    /// Deliver [`Input::Timer`] after a delay. The timer may fire late but must not be dropped.
    Schedule {
        timer: TimerId,
        after: Millis,
    },
    /// Call a node on the mesh lane and deliver the response as [`Input::Exchanged`].
    Exchange {
        to: Target,
        body: Bytes,
    },
    /// Answer the [`Input::Request`] with this ticket.
    Reply {
        ticket: u64,
        /// The encoded response, or the reason for refusing the request.
        body: Result<Bytes, String>,
    },
    /// Check whether a member's port is closed, and deliver [`Input::PortRefused`] if it is.
    Investigate {
        node: NodeId,
        generation: u64,
        address: SocketAddr,
    },
    /// Replace the current relay with the candidate that has the lowest round-trip time. Deliver [`Input::Relayed`]
    /// with the result, and again when the relay is lost.
    SeekRelay {
        /// The nodes to try, in no particular order.
        candidates: Vec<Target>,
    },
    /// This node's generation was declared down or superseded. Persist a generation above `floor`, then deliver
    /// [`Input::Renewed`].
    Renew {
        floor: u64,
    },
    Notify(MeshEvent),
}

/// A change in this node's view of the mesh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MeshEvent {
    /// A node appeared, or its state, generation or address changed.
    Changed {
        node: NodeId,
        generation: u64,
        state: NodeState,
    },
    MetadataChanged {
        node: NodeId,
    },
    /// A new metadata body was stored.
    BodyChanged {
        node: NodeId,
    },
    /// A node that was down or had left was removed from the view.
    Forgotten {
        node: NodeId,
    },
    /// This node now knows at least one other live member.
    Joined,
    /// This node no longer knows any other live member.
    Alone,
    /// Peers respond to this node but never contact it, so it probably cannot be dialled.
    Unreached,
    /// Another node has a different pause tolerance.
    ToleranceMismatch {
        node: NodeId,
        theirs: Millis,
        ours: Millis,
    },
}

impl fmt::Display for MeshEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Changed {
                node,
                generation,
                state,
            } => write!(f, "{node}#{generation} is {state}"),
            Self::MetadataChanged { node } => write!(f, "{node} announced its metadata"),
            Self::BodyChanged { node } => write!(f, "fetched the metadata of {node}"),
            Self::Forgotten { node } => write!(f, "{node} is forgotten"),
            Self::Joined => f.write_str("joined"),
            Self::Alone => f.write_str("alone"),
            Self::ToleranceMismatch { node, theirs, ours } => write!(
                f,
                "{node} tolerates pauses of {theirs}, and this node of {ours}: the shorter counts for all, so give every node the same \
                 --pause-tolerance"
            ),
            Self::Unreached => f.write_str(
                "others answer this node, but none of them reaches it, so they will declare it down: behind NAT or a firewall use \
                 --dial-out, and if its external address differs, use --advertise",
            ),
        }
    }
}

impl fmt::Display for MeshEffect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Send { to, payload } => write!(f, "send {} bytes to {to}", payload.len()),
            Self::Schedule { timer, after } => write!(f, "schedule {} in {after}", timer.0),
            Self::Exchange { to, .. } => write!(f, "exchange views with {to}"),
            Self::Reply { body: Ok(_), .. } => f.write_str("reply"),
            Self::Reply {
                body: Err(reason), ..
            } => write!(f, "refuse: {reason}"),
            Self::Investigate { node, address, .. } => {
                write!(f, "look whether the port of {node} at {address} is closed")
            }
            Self::SeekRelay { candidates } => {
                write!(f, "look for a relay among {}", candidates.len())
            }
            Self::Renew { floor } => write!(f, "renew above {floor}"),
            Self::Notify(event) => write!(f, "notify: {event}"),
        }
    }
}
