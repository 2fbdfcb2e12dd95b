//! Asks Linux for the owner of a local TCP socket.

use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;

use nix::libc::{AF_INET, AF_INET6, IPPROTO_TCP, NLM_F_REQUEST};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket,
};

/// The message type `SOCK_DIAG_BY_FAMILY` of sock_diag(7).
const BY_FAMILY: u16 = 20;
/// The size of `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;
/// The offset of `idiag_uid` in the response.
const OWNER_AT: usize = 80;

/// Asks the kernel who owns the socket from `source` to `destination`. Some sandboxes do not answer that.
pub(crate) fn owner(source: SocketAddr, destination: SocketAddr) -> Option<u32> {
    let family = if source.is_ipv4() { AF_INET } else { AF_INET6 };
    let padded = |address: SocketAddr| match address.ip() {
        IpAddr::V4(ip) => [&ip.octets()[..], &[0; 12]].concat(),
        IpAddr::V6(ip) => ip.octets().into(),
    };
    let (sequence_and_port_id, any_state, any_interface, no_cookie) =
        ([0; 8], [0xff; 4], [0; 4], [0xff; 8]);
    let request = [
        &REQUEST_BYTES.to_ne_bytes()[..],
        &BY_FAMILY.to_ne_bytes(),
        &(NLM_F_REQUEST as u16).to_ne_bytes(),
        &sequence_and_port_id,
        &[family as u8, IPPROTO_TCP as u8, 0, 0],
        &any_state,
        &source.port().to_be_bytes(),
        &destination.port().to_be_bytes(),
        &padded(source),
        &padded(destination),
        &any_interface,
        &no_cookie,
    ];
    // The kernel answers before `send` returns, so nothing here waits.
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let protocol = SockProtocol::NetlinkSockDiag;
    let kernel = socket(AddressFamily::Netlink, SockType::Datagram, flags, protocol).ok()?;
    send(kernel.as_raw_fd(), &request.concat(), MsgFlags::empty()).ok()?;
    let mut response = [0; OWNER_AT + 4];
    let length = recv(kernel.as_raw_fd(), &mut response, MsgFlags::empty()).ok()?;
    let is_found = length == response.len() && response[4..6] == BY_FAMILY.to_ne_bytes();
    let owner = u32::from_ne_bytes(*response.last_chunk()?);
    is_found.then_some(owner)
}
