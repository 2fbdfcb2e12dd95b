//! The endpoints that attach nodes to the wire: a TAP device in a namespace, or a UDP proxy port on loopback.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use super::frame::{self, Datagram, UDP_HEADERS};

/// The largest UDP payload on Ethernet. Loopback allows more, but larger datagrams are dropped as on a real network.
const PAYLOAD_MAX: usize = 1_472;

pub enum WireEnd {
    Device(File),
    /// The loopback port through which other nodes reach a node.
    ProxyPort(ProxyPort),
}

impl WireEnd {
    pub fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Device(device) => (&*device).read(buffer),
            Self::ProxyPort(proxy) => proxy.read(buffer),
        }
    }

    pub fn write(&self, frame: &mut [u8]) -> io::Result<()> {
        match self {
            Self::Device(device) => (&*device).write_all(frame),
            Self::ProxyPort(proxy) => proxy.write(frame),
        }
    }
}

impl AsFd for WireEnd {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Self::Device(device) => device.as_fd(),
            Self::ProxyPort(proxy) => proxy.all.sockets[proxy.node].as_fd(),
        }
    }
}

/// A node's UDP proxy port. Datagrams sent to it are forwarded to the node from the sender's proxy port, so that
/// replies take the same path. Nodes see only each other's proxy ports.
pub struct ProxyPort {
    node: usize,
    all: Arc<ProxyPorts>,
}

struct ProxyPorts {
    sockets: Vec<UdpSocket>,
    /// The nodes' real listen addresses.
    nodes: Vec<SocketAddr>,
}

impl ProxyPort {
    pub fn make(nodes: Vec<SocketAddr>) -> io::Result<Vec<Self>> {
        let socket = |_: &_| {
            let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
            socket.set_nonblocking(true)?;
            Ok(socket)
        };
        let sockets = nodes.iter().map(socket).collect::<io::Result<_>>()?;
        let all = Arc::new(ProxyPorts { sockets, nodes });
        let proxy = |node| Self {
            node,
            all: Arc::clone(&all),
        };
        Ok((0..all.nodes.len()).map(proxy).collect())
    }

    pub fn address(&self) -> io::Result<SocketAddr> {
        self.all.sockets[self.node].local_addr()
    }

    fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let (headers, payload) = buffer.split_at_mut(UDP_HEADERS);
        let (length, source) = self.all.sockets[self.node].recv_from(payload)?;
        let from = self.all.nodes.iter().position(|node| *node == source);
        // Drop closed-port probes: they come from a separate port, to which no reply could be routed.
        let from = from.ok_or(io::ErrorKind::AddrNotAvailable)?;
        if length > PAYLOAD_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        headers.copy_from_slice(&frame::udp_headers(from, self.node, length));
        Ok(UDP_HEADERS + length)
    }

    fn write(&self, frame: &mut [u8]) -> io::Result<()> {
        let sender = frame::sender(frame).and_then(|from| self.all.sockets.get(from));
        let (sender, datagram) = sender
            .zip(Datagram::of(frame))
            .ok_or(io::ErrorKind::InvalidData)?;
        sender.send_to(datagram.payload(), self.all.nodes[self.node])?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::net::rule::Rule;
    use crate::net::wire::Wire;

    /// Datagrams arrive from the sender's proxy port, and a cut drops them in one direction only.
    #[test]
    fn loopback_traffic_passes_through_proxy_ports() {
        let node = || {
            let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
            let patience = Some(Duration::from_secs(20));
            socket.set_read_timeout(patience).unwrap();
            socket
        };
        let (a, b) = (node(), node());
        let proxies =
            ProxyPort::make(vec![a.local_addr().unwrap(), b.local_addr().unwrap()]).unwrap();
        let seen: Vec<_> = proxies
            .iter()
            .map(|proxy| proxy.address().unwrap())
            .collect();
        let wire = Wire::start(proxies.into_iter().map(WireEnd::ProxyPort).collect(), 1);
        let hear = |node: &UdpSocket| {
            let mut buffer = [0; 2_000];
            let (length, from) = node.recv_from(&mut buffer).unwrap();
            (buffer[..length].to_vec(), from)
        };
        a.send_to(b"question", seen[1]).unwrap();
        assert_eq!(hear(&b), (b"question".to_vec(), seen[0]));
        b.send_to(&[7; PAYLOAD_MAX + 1], seen[0]).unwrap();
        b.send_to(b"answer", seen[0]).unwrap();
        assert_eq!(hear(&a), (b"answer".to_vec(), seen[1]));

        let cut = |from, to| Rule {
            cut: (from, to) == (0, 1),
            ..Rule::default()
        };
        wire.set(cut);
        a.send_to(b"lost", seen[1]).unwrap();
        b.send_to(b"one way", seen[0]).unwrap();
        assert_eq!(hear(&a).0, b"one way");
        while wire.tally().cut == 0 {
            std::thread::yield_now();
        }
        wire.heal();
        a.send_to(b"again", seen[1]).unwrap();
        assert_eq!(hear(&b).0, b"again");
    }
}
