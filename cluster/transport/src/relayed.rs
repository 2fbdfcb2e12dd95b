//! Relayed addresses, for nodes that cannot accept incoming connections.
//!
//! A relayed address encodes a relay and a node as a synthetic IPv6 address, so it fits wherever a `SocketAddr` does.
//! It never appears in an IP header.
//!
//! The layout is a reserved prefix (4 bytes), the node id (8) and the relay's IPv4 address (4). The port is the
//! relay's. A relay must therefore have an IPv4 address.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use riftmesh_base::NodeId;

/// A prefix from the unique local address range (RFC 4193).
const PREFIX: [u8; 4] = [0xfd, b'r', b'm', b'r'];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct RelayRoute {
    /// The relay's address, or `None` if the node has no known relay.
    pub relay: Option<SocketAddr>,
    pub node: NodeId,
}

/// Returns the address of `node` through `relay`, or `None` if `relay` is not IPv4.
pub fn through(relay: SocketAddr, node: NodeId) -> Option<SocketAddr> {
    match relay.ip().to_canonical() {
        IpAddr::V4(ip) => Some(address(ip, relay.port(), node)),
        IpAddr::V6(_) => None,
    }
}

/// Returns the unreachable placeholder address of a dial-out node whose relay is unknown.
pub fn nowhere(node: NodeId) -> SocketAddr {
    address(Ipv4Addr::UNSPECIFIED, 0, node)
}

/// Decodes a relayed address. Returns `None` for an ordinary address.
pub fn route(address: SocketAddr) -> Option<RelayRoute> {
    let IpAddr::V6(ip) = address.ip() else {
        return None;
    };
    let octets = ip.octets();
    let rest = octets.strip_prefix(&PREFIX)?;
    let (node, relay) = rest.split_first_chunk::<8>()?;
    let relay = <[u8; 4]>::try_from(relay).ok()?;
    let relay = SocketAddr::from((relay, address.port()));
    Some(RelayRoute {
        relay: (relay.port() != 0).then_some(relay),
        node: NodeId(u64::from_be_bytes(*node)),
    })
}

fn address(relay: Ipv4Addr, port: u16, node: NodeId) -> SocketAddr {
    let mut octets = [0; 16];
    octets[..4].copy_from_slice(&PREFIX);
    octets[4..12].copy_from_slice(&node.0.to_be_bytes());
    octets[12..].copy_from_slice(&relay.octets());
    SocketAddr::from((Ipv6Addr::from(octets), port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_round_trip() {
        let node = NodeId(0x0123_4567_89ab_cdef);
        let relay: SocketAddr = "10.1.2.3:7700".parse().unwrap();
        let address = through(relay, node).unwrap();
        assert_eq!(
            address.to_string(),
            "[fd72:6d72:123:4567:89ab:cdef:a01:203]:7700"
        );
        let found = route(address).unwrap();
        assert_eq!((found.relay, found.node), (Some(relay), node));
        let mapped: SocketAddr = "[::ffff:10.1.2.3]:7700".parse().unwrap();
        assert_eq!(through(mapped, node), Some(address));
        let lost = route(nowhere(node)).unwrap();
        assert_eq!((lost.relay, lost.node), (None, node));
        for other in ["10.1.2.3:7700", "[fd00::1]:7700", "[::1]:7700"] {
            assert_eq!(route(other.parse().unwrap()), None, "{other}");
        }
        assert_eq!(through("[fd00::1]:7700".parse().unwrap(), node), None);
    }
}
