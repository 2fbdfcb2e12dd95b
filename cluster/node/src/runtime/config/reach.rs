//! Determines a node's listen address and advertised addresses, and detects that the machine has lost them, for example
//! through DHCP. The node then exits instead of staying unreachable. After a restart it keeps its id and uses the new
//! address.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use nix::ifaddrs::getifaddrs;
use nix::sys::socket::SockaddrStorage;
use riftmesh_base::limits::SESSION_TTL;
use riftmesh_base::{HostAddress, NODE_PORT};
use riftmesh_membership::{ADVERTISED_MAX, can_advertise};
use tokio::time::{Instant, interval, sleep};

use super::NodeConfig;
use super::hosts::{HostList, SHORT_TTL};

/// The timeout for resolving names at startup. The node then exits, and its supervisor restarts it.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(60);

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAddresses {
    /// The listen address, which may be a wildcard.
    pub listen: SocketAddr,
    pub address: SocketAddr,
    pub advertised: Vec<SocketAddr>,
}

impl NodeAddresses {
    /// Returns the addresses to watch: the listen address, or the advertised addresses if it is a wildcard.
    pub(crate) fn to_watch(&self) -> Vec<SocketAddr> {
        if self.listen.ip().is_unspecified() {
            [&[self.address], &self.advertised[..]].concat()
        } else {
            vec![self.listen]
        }
    }

    /// Derives the addresses from `config`. Retries name lookups, because the resolver may start after the node.
    pub async fn find(config: &NodeConfig) -> anyhow::Result<Self> {
        let listen = match &config.listen {
            Some(HostAddress::Ip(address)) => *address,
            Some(name) => {
                let found = resolve(&HostList::from_iter([name.clone()]), |_| false).await;
                own(name, &found.context("--listen")?).context("--listen")?
            }
            None => SocketAddr::new(source_address_for_seeds(&config.seeds).await?, NODE_PORT),
        };
        if config.dial_out {
            return Ok(Self {
                listen,
                address: listen,
                advertised: Vec::new(),
            });
        }
        let advertise = config.advertise.iter().cloned().collect();
        let addresses = resolve(&advertise, |_| false).await;
        let mut addresses = addresses.context("--advertise")?;
        // A wildcard cannot be advertised. Without `--advertise`, use the local address that routes to a seed.
        if !listen.ip().is_unspecified() {
            addresses.retain(|address| *address != listen);
            addresses.insert(0, listen);
        } else if addresses.is_empty() {
            let ip = source_address_for_seeds(&config.seeds).await?;
            addresses.push(SocketAddr::new(ip, listen.port()));
        }
        let mut seeds = config.seeds.addresses().into_iter();
        let has_others = seeds.any(|seed| !seed.ip().is_loopback());
        for address in &addresses {
            can_advertise(*address).context("--listen or --advertise")?;
            if has_others && address.ip().is_loopback() {
                tracing::warn!(
                    "only this machine reaches the node at {address}: name an address of its network in --listen"
                );
            }
        }
        let advertised = addresses.split_off(1);
        ensure!(
            advertised.len() <= ADVERTISED_MAX,
            "--advertise takes {ADVERTISED_MAX} addresses at most besides the first one"
        );
        Ok(Self {
            listen,
            address: addresses[0],
            advertised,
        })
    }
}

/// Resolves a host, which must be this machine. Blocks on the system's resolver.
pub fn own_address(host: &HostAddress) -> anyhow::Result<SocketAddr> {
    let hosts: HostList = [host.clone()].into_iter().collect();
    match (host, &hosts.look_up_now()[..]) {
        (HostAddress::Ip(address), _) => Ok(*address),
        (_, []) => bail!("{}", hosts.missing().join("; ")),
        (_, found) => own(host, found),
    }
}

fn own(host: &HostAddress, found: &[SocketAddr]) -> anyhow::Result<SocketAddr> {
    let here = found.iter().copied().find(|address| is_local(*address));
    here.with_context(|| {
        let found = Vec::from_iter(found.iter().map(|address| address.ip().to_string()));
        let found = found.join(" and ");
        format!("{host} is {found}, which is not this machine")
    })
}

/// Looks the hosts up until all have addresses, or one of the addresses `is_enough`.
async fn resolve(
    hosts: &HostList,
    is_enough: fn(&SocketAddr) -> bool,
) -> anyhow::Result<Vec<SocketAddr>> {
    let end = Instant::now() + RESOLVE_TIMEOUT;
    loop {
        let (addresses, missing) = (hosts.fresh(SHORT_TTL).await, hosts.missing());
        if missing.is_empty() || addresses.iter().any(is_enough) {
            return Ok(addresses);
        }
        ensure!(Instant::now() < end, "{}", missing.join("; "));
        sleep(SHORT_TTL).await;
    }
}

/// Returns the local address that routes to the seeds. Sends no packets to them.
async fn source_address_for_seeds(seeds: &HostList) -> anyhow::Result<IpAddr> {
    if seeds.hosts().is_empty() {
        return main_address();
    }
    // The machine's own name is often among the seeds, and often a loopback address.
    let addresses = resolve(seeds, |seed| !seed.ip().is_loopback()).await;
    let mut addresses = addresses.map_err(|why| anyhow!("{why}; give --listen to start anyway"))?;
    addresses.sort_by_key(|seed| seed.ip().is_loopback());
    let mut found = addresses.iter().map(|seed| {
        source_address(*seed).with_context(|| format!("no route to {seed}: give --listen"))
    });
    let first = found.next().context("there are no seeds")?;
    first.or_else(|error| found.find_map(Result::ok).ok_or(error))
}

/// Returns the address of the default route, or else the machine's only IPv4 address. Sends no packets.
fn main_address() -> anyhow::Result<IpAddr> {
    // RFC 5737 keeps this address out of real networks, so only the default route leads to it.
    if let Ok(address) = source_address((Ipv4Addr::new(198, 51, 100, 1), NODE_PORT).into()) {
        return Ok(address);
    }
    let all = getifaddrs()?.filter_map(|it| Some(it.address?.as_sockaddr_in()?.ip()));
    match all.filter(|ip| !ip.is_loopback()).collect::<Vec<_>>()[..] {
        [only] => Ok(only.into()),
        _ => bail!(
            "this machine has no default route; give --listen with the address at which others reach it"
        ),
    }
}

/// Returns the address to bind for sending to `address` from any port.
pub(crate) fn any_port_like(address: SocketAddr) -> SocketAddr {
    match address {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    }
}

fn source_address(seed: SocketAddr) -> io::Result<IpAddr> {
    let socket = UdpSocket::bind(any_port_like(seed))?;
    socket.connect(seed)?;
    Ok(socket.local_addr()?.ip())
}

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
pub async fn address_lost(is_local: impl Fn() -> bool) {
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
        address_lost(is_local).await;
        let took = begin.elapsed().as_secs();
        assert!((125..=140).contains(&took), "{took}");
        let checks = Cell::new(0);
        let never = address_lost(|| {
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
