//! The endpoint's UDP socket. Unlike quinn's, it receives ICMP errors (`IP_RECVERR`).
//!
//! Probing from a separate socket is not enough, because ICMP errors are rate-limited and the packets in flight to a
//! busy process that dies use up the allowance.
//!
//! An ICMP error is pending on the socket until it is read, so it can fail an unrelated send or receive. Those
//! operations are retried, and a separate task drains the error queue.

use std::io::{self, ErrorKind, IoSliceMut};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use nix::errno::Errno;
use quinn::UdpPoller;
use quinn::udp::{RecvMeta, Transmit, UdpSocketState};
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::task::AbortHandle;
use tokio::time::{Sleep, sleep};

use super::closed_ports::ClosedPorts;
use super::relay::canonical;

/// Maximum send retries after `ECONNREFUSED` errors caused by earlier packets. One error is pending at a time, and
/// reading the error queue makes the next one pending.
const REFUSED_RETRIES_MAX: usize = 1_000;
/// Maximum send retries after "host unreachable" and "network unreachable" errors.
const UNREACHABLE_RETRIES_MAX: usize = 8;
/// The retry delay when the send buffer is full; short enough that its megabytes do not drain. Polling for writability
/// does not work, because the socket always reports writable after an error.
const FULL_PAUSE: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(super) struct Udp {
    pub(super) socket: Arc<UdpSocket>,
    pub(super) state: UdpSocketState,
    ports: Arc<ClosedPorts>,
    is_full: AtomicBool,
    listening: AbortHandle,
}

impl Udp {
    pub(super) fn new(socket: std::net::UdpSocket, ports: Arc<ClosedPorts>) -> io::Result<Self> {
        let state = UdpSocketState::new((&socket).into())?;
        // Elsewhere a closed port is as silent as a lost machine, and timeouts find both.
        #[cfg(target_os = "linux")]
        if riftmesh_base::build::uses_linux() {
            errors::enable(&socket)?;
        }
        let socket = Arc::new(UdpSocket::from_std(socket)?);
        let listening = tokio::spawn(listen(Arc::clone(&socket), Arc::clone(&ports)));
        Ok(Self {
            socket,
            state,
            ports,
            is_full: AtomicBool::new(false),
            listening: listening.abort_handle(),
        })
    }

    /// Sends a packet, retrying after errors that belong to earlier packets.
    fn send(&self, transmit: &Transmit) -> io::Result<()> {
        let socket = || (&*self.socket).into();
        let mut unreachable = 0;
        for _ in 0..REFUSED_RETRIES_MAX {
            match self.state.try_send(socket(), transmit) {
                // This error always belongs to an earlier packet.
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => {}
                // This error may belong to an earlier packet. If it belongs to this one, the packet is eventually
                // dropped.
                Err(error) if is_unreachable(&error) && unreachable < UNREACHABLE_RETRIES_MAX => {
                    unreachable += 1;
                }
                // The device queue is full, which counts as packet loss.
                Err(error) if error.raw_os_error() == Some(Errno::ENOBUFS as i32) => return Ok(()),
                // The error may belong to any packet. Retry once, and let quinn handle it if it recurs.
                Err(error) if error.kind() != ErrorKind::WouldBlock => break,
                sent => return sent,
            }
        }
        self.state.send(socket(), transmit)
    }
}

impl Drop for Udp {
    fn drop(&mut self) {
        self.listening.abort();
    }
}

fn is_unreachable(error: &io::Error) -> bool {
    use ErrorKind::{HostUnreachable, NetworkUnreachable};
    matches!(error.kind(), HostUnreachable | NetworkUnreachable)
}

/// Drains the socket's error queue into `ports` until the task is aborted.
async fn listen(socket: Arc<UdpSocket>, ports: Arc<ClosedPorts>) {
    while socket.ready(Interest::ERROR).await.is_ok() {
        let read = socket.try_io(Interest::ERROR, || {
            let refused = errors::refused(&socket);
            refused.into_iter().for_each(|at| ports.note(canonical(at)));
            // The queue is empty, so clear tokio's readiness flag.
            Err::<(), _>(ErrorKind::WouldBlock.into())
        });
        drop(read);
    }
}

/// The parts of quinn's `AsyncUdpSocket` that `RelaySocket` leaves to the real socket.
impl Udp {
    pub(super) fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(WritePoller {
            socket: self,
            waiting: None,
        })
    }

    pub(super) fn try_send(&self, transmit: &Transmit) -> io::Result<()> {
        self.send(transmit)
            .inspect_err(|_| self.is_full.store(true, Ordering::Release))
    }

    pub(super) fn poll_recv(
        &self,
        cx: &mut Context,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.socket.poll_recv_ready(cx))?;
            let receive = || self.state.recv((&*self.socket).into(), bufs, meta);
            // An error here belongs to a packet sent earlier, so retry.
            if let Ok(received) = self.socket.try_io(Interest::READABLE, receive) {
                let from = meta.iter().take(received).map(|meta| meta.addr);
                self.ports.heard_from(from.map(canonical));
                return Poll::Ready(Ok(received));
            }
        }
    }
}

#[derive(Debug)]
struct WritePoller {
    socket: Arc<Udp>,
    waiting: Option<Pin<Box<Sleep>>>,
}

impl UdpPoller for WritePoller {
    fn poll_writable(mut self: Pin<&mut Self>, cx: &mut Context) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if !this.socket.is_full.load(Ordering::Acquire) {
            this.waiting = None;
            return Poll::Ready(Ok(()));
        }
        let pause = || Box::pin(sleep(FULL_PAUSE));
        ready!(this.waiting.get_or_insert_with(pause).as_mut().poll(cx));
        this.waiting = None;
        this.socket.is_full.store(false, Ordering::Release);
        Poll::Ready(Ok(()))
    }
}

/// Other systems have no error queue.
#[cfg(not(target_os = "linux"))]
mod errors {
    pub(super) fn refused<S>(_socket: &S) -> Vec<std::net::SocketAddr> {
        Vec::new()
    }
}

/// Access to the kernel's socket error queue (`MSG_ERRQUEUE`).
#[cfg(target_os = "linux")]
mod errors {
    use std::io::IoSliceMut;
    use std::net::{SocketAddr, UdpSocket};
    use std::os::fd::AsRawFd;

    use nix::cmsg_space;
    use nix::errno::Errno;
    use nix::sys::socket::sockopt::{Ipv4RecvErr, Ipv6RecvErr};
    use nix::sys::socket::{ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, setsockopt};

    /// Large enough for all control messages of a packet.
    const CONTROL_BYTES: usize = 512;

    /// Enables the error queue. An IPv6 socket needs both options, because it may also carry IPv4.
    pub(super) fn enable(socket: &UdpSocket) -> std::io::Result<()> {
        if socket.local_addr()?.is_ipv6() {
            setsockopt(socket, Ipv6RecvErr, &true)?;
        }
        Ok(setsockopt(socket, Ipv4RecvErr, &true)?)
    }

    /// Drains the error queue and returns the addresses that reported "port unreachable".
    pub(super) fn refused(socket: &impl AsRawFd) -> Vec<SocketAddr> {
        let mut refused = Vec::new();
        // The buffer receives the usual per-packet control messages as well as the error.
        let mut control = cmsg_space!([u8; CONTROL_BYTES]);
        loop {
            // The original payload is not needed.
            let mut packet = [0; 1];
            let mut packet = [IoSliceMut::new(&mut packet)];
            let flags = MsgFlags::MSG_ERRQUEUE | MsgFlags::MSG_DONTWAIT;
            let socket = socket.as_raw_fd();
            let reported =
                recvmsg::<SockaddrStorage>(socket, &mut packet, Some(&mut control), flags);
            let Ok(reported) = reported else {
                return refused;
            };
            let is_refusal = reported.cmsgs().is_ok_and(|mut reported| {
                reported.any(|reported| match reported {
                    ControlMessageOwned::Ipv4RecvErr(error, _)
                    | ControlMessageOwned::Ipv6RecvErr(error, _) => {
                        error.ee_errno == Errno::ECONNREFUSED as u32
                    }
                    _ => false,
                })
            });
            // The address is the destination of the original packet.
            let destination = reported.address.as_ref().and_then(address);
            refused.extend(destination.filter(|_| is_refusal));
        }
    }

    fn address(of: &SockaddrStorage) -> Option<SocketAddr> {
        let v4 = of.as_sockaddr_in().map(|v4| SocketAddr::V4((*v4).into()));
        v4.or_else(|| of.as_sockaddr_in6().map(|v6| SocketAddr::V6((*v6).into())))
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::net::{Ipv4Addr, SocketAddr};
    use std::time::Duration;

    use tokio::time::{Instant, timeout};

    use super::*;

    const DEADLINE: Duration = Duration::from_secs(5);

    fn open(address: &str) -> (Udp, Arc<ClosedPorts>) {
        let socket = std::net::UdpSocket::bind(address).unwrap();
        let ports = Arc::new(ClosedPorts::default());
        (Udp::new(socket, Arc::clone(&ports)).unwrap(), ports)
    }

    fn send(from: &Udp, to: SocketAddr) {
        let destination = match from.socket.local_addr().unwrap() {
            SocketAddr::V4(_) => to,
            SocketAddr::V6(_) => match to.ip() {
                std::net::IpAddr::V4(ip) => (ip.to_ipv6_mapped(), to.port()).into(),
                std::net::IpAddr::V6(_) => to,
            },
        };
        let transmit = Transmit {
            destination,
            ecn: None,
            contents: b"packet",
            segment_size: None,
            src_ip: None,
        };
        from.try_send(&transmit).unwrap();
    }

    async fn receive(at: &Udp) -> usize {
        let mut buffer = [0; 64];
        let mut meta = [RecvMeta::default()];
        let received =
            poll_fn(|cx| at.poll_recv(cx, &mut [IoSliceMut::new(&mut buffer)], &mut meta));
        let received = timeout(DEADLINE, received).await;
        received.expect("a packet is lost").unwrap();
        meta[0].len
    }

    /// Unconnected IPv4 and dual-stack sockets detect a closed port, and lose no outgoing or incoming packets to the
    /// error.
    #[tokio::test]
    async fn closed_ports_are_detected_without_packet_loss() {
        for own in ["127.0.0.1:0", "[::]:0"] {
            let (one, ports) = open(own);
            let (other, _) = open("127.0.0.1:0");
            let own_port = one.socket.local_addr().unwrap().port();
            let closed = {
                let socket = std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
                socket.local_addr().unwrap()
            };
            let begin = Instant::now();
            for _ in 0..20 {
                send(&one, closed);
                send(&one, other.socket.local_addr().unwrap());
                assert_eq!(receive(&other).await, 6);
                send(&other, (Ipv4Addr::LOCALHOST, own_port).into());
                assert_eq!(receive(&one).await, 6);
            }
            let heard = timeout(DEADLINE, ports.reported(closed, begin)).await;
            heard.expect("the closed port was not detected");
            let never = ports.reported(other.socket.local_addr().unwrap(), begin);
            assert!(timeout(Duration::from_millis(20), never).await.is_err());
        }
    }

    #[tokio::test]
    async fn a_full_socket_is_tried_again() {
        let (one, _) = open("127.0.0.1:0");
        one.is_full.store(true, Ordering::Release);
        let one = Arc::new(one);
        let mut room = Arc::clone(&one).create_io_poller();
        let waited = timeout(DEADLINE, poll_fn(|cx| room.as_mut().poll_writable(cx))).await;
        waited.expect("it is tried again").unwrap();
        assert!(!one.is_full.load(Ordering::Acquire));
    }

    /// A constant stream of errors from a dead peer causes no loss of packets to another peer, even while another
    /// thread drains the error queue.
    #[tokio::test(flavor = "multi_thread", worker_threads = 3)]
    async fn icmp_errors_drop_no_packets_to_other_peers() {
        let (one, _) = open("127.0.0.1:0");
        let (one, (other, _)) = (Arc::new(one), open("127.0.0.1:0"));
        let closed = {
            let socket = std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
            socket.local_addr().unwrap()
        };
        let is_over = Arc::new(AtomicBool::new(false));
        let flood = tokio::spawn({
            let (one, is_over) = (Arc::clone(&one), Arc::clone(&is_over));
            async move {
                while !is_over.load(Ordering::Acquire) {
                    send(&one, closed);
                    tokio::task::yield_now().await;
                }
            }
        });
        let to = other.socket.local_addr().unwrap();
        for _ in 0..5_000 {
            send(&one, to);
            assert_eq!(receive(&other).await, 6);
        }
        is_over.store(true, Ordering::Release);
        flood.await.unwrap();
    }
}
