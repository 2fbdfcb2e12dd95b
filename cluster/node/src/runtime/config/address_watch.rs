//! Detects that the machine has lost the node's address, for example through DHCP. The node then exits instead of
//! staying unreachable. After a restart it keeps its id and uses the new address.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use nix::ifaddrs::getifaddrs;
use nix::sys::socket::SockaddrStorage;
use riftmesh_base::limits::SESSION_TTL;
use tokio::time::{Instant, interval};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Addresses that no machine has: they are kept for documentation (RFC 5737, RFC 3849).
const RESERVED_ADDRESSES: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)),
];

/// True if the address belongs to this machine, or if that cannot be determined.
pub fn is_local(address: SocketAddr) -> bool {
    let ip = address.ip().to_canonical();
    let [v4, v6] = RESERVED_ADDRESSES;
    let reserved = if ip.is_ipv4() { v4 } else { v6 };
    // With `ip_nonlocal_bind`, any address can be bound, so check the interfaces too.
    can_bind(ip) && (!can_bind(reserved) || is_on_interface(ip))
}

fn can_bind(ip: IpAddr) -> bool {
    let bound = UdpSocket::bind((ip, 0));
    !bound.is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}

/// True if an interface has the address. All of 127.0.0.0/8 counts, although no interface lists it.
fn is_on_interface(ip: IpAddr) -> bool {
    let Ok(mut interfaces) = getifaddrs() else {
        return true;
    };
    let address_of = |of: &SockaddrStorage| {
        let v4 = of.as_sockaddr_in().map(|found| IpAddr::V4(found.ip()));
        v4.or_else(|| Some(IpAddr::V6(of.as_sockaddr_in6()?.ip())))
    };
    let mut is_listed =
        || interfaces.any(|one| one.address.as_ref().and_then(address_of) == Some(ip));
    ip.is_loopback() || is_listed()
}

/// Completes when the address has been missing for the session TTL; a shorter outage loses no jobs. Never completes for
/// an address that was not local at the start, such as a NAT router's.
pub async fn lost(is_local: impl Fn() -> bool) {
    if !is_local() {
        return std::future::pending().await;
    }
    let (mut checks, mut seen) = (interval(CHECK_INTERVAL), Instant::now());
    while seen.elapsed() <= SESSION_TTL.duration() {
        checks.tick().await;
        if is_local() {
            seen = Instant::now();
        }
    }
}

pub fn exit_message(address: SocketAddr) -> String {
    format!(
        "this machine does not have the address {} any more, so the node is unreachable; after a restart it takes the machine's new one, \
         unless --listen or --advertise names the old one",
        address.ip()
    )
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::time::timeout;

    use super::*;

    /// An address that comes back, or was never local, does not stop the node.
    #[tokio::test(start_paused = true)]
    async fn only_a_lasting_address_loss_stops_the_node() {
        let begin = Instant::now();
        let is_local = || {
            let seconds = begin.elapsed().as_secs();
            !(10..35).contains(&seconds) && seconds < 100
        };
        lost(is_local).await;
        let took = begin.elapsed().as_secs();
        assert!((125..=140).contains(&took), "{took}");
        let checks = Cell::new(0);
        let never = lost(|| {
            checks.set(checks.get() + 1);
            checks.get() > 1
        });
        let hour = Duration::from_secs(3_600);
        assert!(timeout(hour, never).await.is_err());
    }

    /// This must also hold where `net.ipv4.ip_nonlocal_bind` is 1.
    #[test]
    fn local_addresses_are_recognized() {
        assert!(is_local("127.0.0.1:7700".parse().unwrap()));
        assert!(is_on_interface(Ipv4Addr::LOCALHOST.into()));
        assert!(!is_on_interface(RESERVED_ADDRESSES[0]) && !is_on_interface(RESERVED_ADDRESSES[1]));
        // This address is reserved for documentation.
        assert!(!is_local("192.0.2.1:7700".parse().unwrap()));
    }
}
