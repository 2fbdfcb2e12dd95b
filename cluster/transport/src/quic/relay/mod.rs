//! Relaying for nodes that cannot accept incoming connections.
//!
//! Such a node keeps a connection, called a *tunnel*, to a relay. Its peers open tunnels to the same relay. Tunnels
//! carry the packets of ordinary end-to-end QUIC connections, each prefixed with the recipient's id, which the relay
//! replaces with the sender's id.
//!
//! The relay sees only sender, recipient and size, because TLS is end to end. The rest of the endpoint treats a relayed
//! node as an ordinary address ([`crate::relayed`]), which the socket routes through the tunnel.

mod server;
mod socket;
mod tunnel;

use std::net::SocketAddr;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::FutureExt;
use quinn::Connection;
use riftmesh_base::NodeId;
use tokio::time::{Duration, timeout};

pub(super) use self::server::{RelayServer, TunnelEnd};
pub(super) use self::socket::{RelaySocket, canonical};
pub(super) use self::tunnel::Tunnels;

const PACKET_BYTES_MAX: usize = 1_500;
/// The packet size that every QUIC path must support (RFC 9000 section 14). Such packets fall back to a stream if they
/// do not fit a tunnel datagram. Larger ones are MTU probes and may be dropped.
const PACKET_BYTES_GUARANTEED: usize = 1_200;
/// The size of the node id that precedes each packet in a tunnel.
const HEAD_BYTES: usize = 8;
pub(super) const FRAME_BYTES_MAX: usize = HEAD_BYTES + PACKET_BYTES_MAX;
/// The capacity of the queue of received packets. Further packets are dropped.
pub(super) const ARRIVALS_MAX: usize = 1_024;
/// The timeout for operations on a tunnel's streams.
const STREAM_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Arrival {
    /// The sender's relayed address.
    from: SocketAddr,
    packet: Bytes,
}

/// Prefixes a packet with the other node's id.
fn frame(other: NodeId, packet: &[u8]) -> Bytes {
    let mut frame = BytesMut::with_capacity(HEAD_BYTES + packet.len());
    frame.put_u64(other.0);
    frame.put_slice(packet);
    frame.freeze()
}

/// Splits a tunnel message into node id and packet. Returns `None` if it is invalid.
fn open(mut frame: Bytes) -> Option<(NodeId, Bytes)> {
    if frame.len() <= HEAD_BYTES || frame.len() > FRAME_BYTES_MAX {
        return None;
    }
    Some((NodeId(frame.get_u64()), frame))
}

/// Sends a message through a tunnel without blocking. Any failure counts as packet loss.
fn pass(tunnel: &Connection, frame: Bytes) {
    if tunnel.max_datagram_size() >= Some(frame.len()) {
        tunnel.send_datagram(frame).ok();
        return;
    }
    // Until MTU discovery has run on the tunnel, even a minimal Initial packet does not fit a datagram. The peer limits
    // the number of these streams.
    if frame.len() <= HEAD_BYTES + PACKET_BYTES_GUARANTEED
        && let Some(Ok(mut stream)) = tunnel.open_uni().now_or_never()
    {
        tokio::spawn(timeout(STREAM_TIMEOUT, async move {
            stream.write_all(&frame).await.ok();
            stream.finish().ok();
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_bounded() {
        let (node, packet) = open(frame(NodeId(7), b"packet")).unwrap();
        assert_eq!((node, &packet[..]), (NodeId(7), &b"packet"[..]));
        for bad in [&b""[..], &[0; HEAD_BYTES], &[0; FRAME_BYTES_MAX + 1]] {
            assert!(open(Bytes::copy_from_slice(bad)).is_none(), "{}", bad.len());
        }
        assert!(open(Bytes::from(vec![0; FRAME_BYTES_MAX])).is_some());
    }
}
