//! Recognises connections from a web server on this machine, by the account that owns their other end.
//!
//! nginx 1.29.7 and later forwards a request in HTTP/1.1 and adds no header, so nothing in the request gives it away.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;

use nix::libc::{AF_INET, AF_INET6, IPPROTO_TCP, NLM_F_REQUEST};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket,
};

/// The accounts under which distributions and upstream builds run web servers and proxies.
const WEB_ACCOUNTS: [&str; 12] = [
    "www-data", "www", "wwwrun", "http", "nginx", "apache", "lighttpd", "caddy", "haproxy",
    "traefik", "envoy", "nobody",
];
/// The message type `SOCK_DIAG_BY_FAMILY` of sock_diag(7).
const BY_FAMILY: u16 = 20;
/// The size of `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;
/// The offset of `idiag_uid` in the response.
const OWNER_AT: usize = 80;

/// The web servers' accounts on this machine: their names by user id.
#[derive(Debug, Default)]
pub(super) struct WebAccounts(pub BTreeMap<u32, &'static str>);

impl WebAccounts {
    /// Reads the accounts. A container may have no such file, and then has no such accounts either.
    pub fn of_this_machine() -> Self {
        let passwd = std::fs::read("/etc/passwd").unwrap_or_default();
        let own = rustix::process::geteuid().as_raw();
        Self::parse(&String::from_utf8_lossy(&passwd), own)
    }

    /// Leaves out root and `own`, which can read the node's credential anyway.
    fn parse(passwd: &str, own: u32) -> Self {
        let accounts = passwd.lines().filter_map(|line| {
            let mut fields = line.split(':');
            let name = fields.next()?;
            let name = WEB_ACCOUNTS.into_iter().find(|web| *web == name)?;
            Some((fields.nth(1)?.parse().ok()?, name))
        });
        Self(accounts.filter(|(id, _)| ![0, own].contains(id)).collect())
    }

    /// Returns the account of the connection from `peer` to `listener`, if it is a web server's.
    pub fn of_connection(&self, peer: SocketAddr, listener: SocketAddr) -> Option<&'static str> {
        self.0.get(&owner(peer, listener)?).copied()
    }
}

/// Asks the kernel who owns the socket from `source` to `destination`. Some sandboxes do not answer that.
fn owner(source: SocketAddr, destination: SocketAddr) -> Option<u32> {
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

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn only_other_accounts_of_web_servers_count() {
        let passwd = "root:x:0:0::/:/bin/sh\nwww-data:x:33:33::/:/bin/false\nana:x:1000:1000::/:/bin/sh\n\
                      nobody:x:65534:65534::/:/bin/false\nnginx:broken";
        assert_eq!(
            WebAccounts::parse(passwd, 65_534).0,
            [(33, "www-data")].into()
        );
    }

    #[test]
    fn a_connection_is_traced_to_its_account() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let to = listener.local_addr().unwrap();
        let client = TcpStream::connect(to).unwrap();
        let from = client.local_addr().unwrap();
        let accounts = WebAccounts([(rustix::process::geteuid().as_raw(), "nginx")].into());
        assert_eq!(accounts.of_connection(from, to), Some("nginx"));
        assert_eq!(WebAccounts::default().of_connection(from, to), None);
        assert_eq!(
            accounts.of_connection(SocketAddr::new(from.ip(), 1), to),
            None
        );
    }
}
