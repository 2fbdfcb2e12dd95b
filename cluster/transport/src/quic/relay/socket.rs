//! The endpoint's socket, which sends to relayed addresses through tunnels and to all others over UDP.
//!
//! It always appears to quinn as an IPv6 socket, because relayed addresses are IPv6. IPv4-mapped addresses are
//! converted back if the real socket is IPv4.

use std::fmt;
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use riftmesh_base::mutex::Mutex;
use tokio::sync::mpsc;

use super::Arrival;
use super::tunnel::Tunnels;
use crate::quic::udp::Udp;
use crate::relayed;

pub(in crate::quic) struct RelaySocket {
    udp: Arc<Udp>,
    takes_ipv6: bool,
    tunnels: Arc<Tunnels>,
    arrivals: Mutex<mpsc::Receiver<Arrival>>,
    /// The bytes sent over UDP.
    pub(in crate::quic) sent: Arc<AtomicU64>,
}

impl RelaySocket {
    pub(in crate::quic) fn new(
        udp: Arc<Udp>,
        tunnels: Arc<Tunnels>,
        arrivals: mpsc::Receiver<Arrival>,
    ) -> Self {
        Self {
            takes_ipv6: udp.socket.local_addr().is_ok_and(|own| own.is_ipv6()),
            udp,
            tunnels,
            arrivals: Mutex::new(arrivals),
            sent: Arc::default(),
        }
    }

    /// Fills `bufs` with packets received through tunnels and returns their number. Registers the waker if the queue
    /// runs empty.
    fn take(&self, cx: &mut Context, bufs: &mut [IoSliceMut<'_>], meta: &mut [RecvMeta]) -> usize {
        let mut arrivals = self.arrivals.lock();
        let mut taken = 0;
        while let (Some(buf), Some(meta)) = (bufs.get_mut(taken), meta.get_mut(taken)) {
            let Poll::Ready(Some(Arrival { from, packet })) = arrivals.poll_recv(cx) else {
                break;
            };
            let Some(room) = buf.get_mut(..packet.len()) else {
                continue;
            };
            room.copy_from_slice(&packet);
            *meta = RecvMeta {
                addr: from,
                len: packet.len(),
                stride: packet.len(),
                ecn: None,
                dst_ip: None,
            };
            taken += 1;
        }
        taken
    }
}

impl fmt::Debug for RelaySocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.udp.fmt(f)
    }
}

impl AsyncUdpSocket for RelaySocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.udp).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit) -> io::Result<()> {
        let Some(route) = relayed::route(transmit.destination) else {
            let mut transmit = transmit.clone();
            if !self.takes_ipv6 {
                transmit.destination = canonical(transmit.destination);
            }
            self.udp.try_send(&transmit)?;
            let bytes = transmit.contents.len() as u64;
            self.sent.fetch_add(bytes, Ordering::Relaxed);
            return Ok(());
        };
        let whole = transmit.contents.len();
        let size = transmit.segment_size.unwrap_or(whole).max(1);
        for packet in transmit.contents.chunks(size) {
            self.tunnels.send(route, Bytes::copy_from_slice(packet));
        }
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        // Tunnelled packets go first. They cannot starve the UDP socket, because they arrive through it.
        let taken = self.take(cx, bufs, meta);
        if taken > 0 {
            return Poll::Ready(Ok(taken));
        }
        let received = ready!(self.udp.poll_recv(cx, bufs, meta))?;
        for meta in &mut meta[..received] {
            meta.addr = mapped(meta.addr);
        }
        Poll::Ready(Ok(received))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.udp.socket.local_addr().map(mapped)
    }

    fn max_transmit_segments(&self) -> usize {
        self.udp.state.max_gso_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.udp.state.gro_segments()
    }

    fn may_fragment(&self) -> bool {
        self.udp.state.may_fragment()
    }
}

/// Converts an IPv4-mapped IPv6 address to IPv4.
pub(in crate::quic) fn canonical(address: SocketAddr) -> SocketAddr {
    match address.ip().to_canonical() {
        IpAddr::V4(ip) => (ip, address.port()).into(),
        // Return it unchanged to keep the scope id of a link-local address.
        IpAddr::V6(_) => address,
    }
}

/// Converts an IPv4 address to the IPv4-mapped IPv6 form that the endpoint uses.
fn mapped(address: SocketAddr) -> SocketAddr {
    match address {
        SocketAddr::V4(v4) => (v4.ip().to_ipv6_mapped(), v4.port()).into(),
        SocketAddr::V6(_) => address,
    }
}
