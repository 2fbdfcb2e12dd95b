//! Recognises connections from a web server on this machine, by the account that owns their other end.
//!
//! nginx 1.29.7 and later forwards a request in HTTP/1.1 and adds no header, so nothing in the request gives it away.

use std::collections::BTreeMap;
use std::net::SocketAddr;

#[cfg(target_os = "linux")]
use crate::socket_owner::owner;

/// The accounts under which distributions and upstream builds run web servers and proxies.
const WEB_ACCOUNTS: [&str; 12] = [
    "www-data", "www", "wwwrun", "http", "nginx", "apache", "lighttpd", "caddy", "haproxy",
    "traefik", "envoy", "nobody",
];

/// The web servers' accounts on this machine: their names by user id.
#[derive(Debug, Default)]
pub(super) struct WebAccounts(pub BTreeMap<u32, &'static str>);

impl WebAccounts {
    /// Reads the accounts. A container may have no such file, and then has no such accounts either.
    pub fn of_this_machine() -> Self {
        if !riftmesh_base::build::uses_linux() {
            return Self::default();
        }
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

#[cfg(not(target_os = "linux"))]
fn owner(_source: SocketAddr, _destination: SocketAddr) -> Option<u32> {
    None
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
