//! Resolves and caches configured host names. A name may appear after the node starts, or change its address when a
//! container is replaced, so names are resolved on demand and again while no peer responds.

use std::collections::BTreeSet;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use futures::future::join_all;
use riftmesh_base::HostAddress;
use riftmesh_base::mutex::Mutex;
use riftmesh_membership::Membership;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

/// The time to wait for the resolver. A later answer still updates the cache.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// The cache lifetime while the node depends on the names.
pub const SHORT_TTL: Duration = Duration::from_secs(2);
/// The cache lifetime while the node knows other members.
const LONG_TTL: Duration = Duration::from_secs(60);
const FOLLOW_EVERY: Duration = Duration::from_secs(2);

/// A blocking DNS lookup.
type Resolver = dyn Fn(&str, u16) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// A list of hosts in configured order. Clones share the cache of resolved addresses.
#[derive(Clone)]
pub struct HostList(Arc<Shared>);

struct Shared {
    hosts: Vec<HostAddress>,
    resolver: Box<Resolver>,
    /// One result per host, in the same order.
    found: Mutex<Vec<FoundHost>>,
    /// The end of the last lookup. It is locked during one, so that a hanging resolver is not called again.
    last_lookup: Arc<tokio::sync::Mutex<Option<Instant>>>,
}

#[derive(Clone, Default)]
struct FoundHost {
    addresses: Vec<SocketAddr>,
    /// The error of the last lookup, if it failed. Earlier addresses are kept.
    failure: Option<String>,
}

/// The sort key for resolved addresses. Loopback comes last, because many systems resolve their own name to it. All
/// nodes prefer IPv4, because each listens on only one family.
fn preference(address: &SocketAddr) -> (bool, bool, SocketAddr) {
    (address.ip().is_loopback(), address.is_ipv6(), *address)
}

impl fmt::Debug for HostList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(&self.0.hosts).finish()
    }
}

impl FromIterator<HostAddress> for HostList {
    fn from_iter<I: IntoIterator<Item = HostAddress>>(hosts: I) -> Self {
        let resolver = |host: &str, port: u16| Ok((host, port).to_socket_addrs()?.collect());
        Self::with(hosts.into_iter().collect(), Box::new(resolver))
    }
}

impl From<Vec<SocketAddr>> for HostList {
    fn from(addresses: Vec<SocketAddr>) -> Self {
        addresses.into_iter().map(HostAddress::from).collect()
    }
}

impl HostList {
    fn with(hosts: Vec<HostAddress>, resolver: Box<Resolver>) -> Self {
        let known = |host: &HostAddress| FoundHost {
            addresses: match host {
                HostAddress::Ip(address) => vec![*address],
                HostAddress::Name(..) => Vec::new(),
            },
            failure: None,
        };
        Self(Arc::new(Shared {
            found: Mutex::new(hosts.iter().map(known).collect()),
            hosts,
            resolver,
            last_lookup: Arc::default(),
        }))
    }

    pub fn hosts(&self) -> &[HostAddress] {
        &self.0.hosts
    }

    /// Returns the cached addresses of all hosts, without duplicates.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        let (found, mut seen) = (self.0.found.lock(), BTreeSet::new());
        let all = found.iter().flat_map(|host| &host.addresses).copied();
        all.filter(|address| seen.insert(*address)).collect()
    }

    pub fn missing(&self) -> Vec<String> {
        let found = self.0.found.lock();
        let hosts = found.iter().zip(&self.0.hosts);
        let missing = hosts.filter(|(found, _)| found.addresses.is_empty());
        Vec::from_iter(missing.map(|(found, host)| {
            let reason = found.failure.as_deref().unwrap_or("not looked up yet");
            format!("cannot find the address of {host}: {reason}")
        }))
    }

    /// Like [`HostList::addresses`], but refreshes the cache first if it is older than `age`.
    pub async fn fresh(&self, age: Duration) -> Vec<SocketAddr> {
        if self.has_names()
            && let Ok(mut last) = Arc::clone(&self.0.last_lookup).try_lock_owned()
            && last.is_none_or(|last| last.elapsed() >= age)
        {
            let lookups = join_all((0..self.0.hosts.len()).map(|index| {
                let hosts = self.clone();
                spawn_blocking(move || hosts.resolve(index))
            }));
            let look = tokio::spawn(async move {
                lookups.await;
                *last = Some(Instant::now());
            });
            if timeout(ANSWER_WITHIN, look).await.is_err() {
                tracing::warn!(hosts = ?self, "the DNS lookup is slow");
            }
        }
        self.addresses()
    }

    /// Like [`HostList::addresses`], but resolves every name first. Blocks on the system's resolver.
    pub fn look_up_now(&self) -> Vec<SocketAddr> {
        (0..self.0.hosts.len()).for_each(|index| self.resolve(index));
        self.addresses()
    }

    /// Keeps the mesh's seed addresses up to date. `current` are the addresses that it started with.
    pub async fn follow(self, mut current: Vec<SocketAddr>, membership: Membership) {
        while self.has_names() {
            let view = membership.view();
            let is_alone = view.active().all(|node| node.id == view.local);
            let age = if is_alone { SHORT_TTL } else { LONG_TTL };
            let now = self.fresh(age).await;
            if now != current {
                membership.update_seeds(now.clone()).await;
                current = now;
            }
            sleep(FOLLOW_EVERY).await;
        }
    }

    fn has_names(&self) -> bool {
        let mut hosts = self.0.hosts.iter();
        hosts.any(|host| matches!(host, HostAddress::Name(..)))
    }

    /// Resolves the host at `index` into the cache, unless it is an IP address.
    fn resolve(&self, index: usize) {
        let host @ HostAddress::Name(name, port) = &self.0.hosts[index] else {
            return;
        };
        let answer = (self.0.resolver)(name, *port);
        let found = &mut self.0.found.lock()[index];
        let reason = match answer {
            Ok(addresses) if addresses.is_empty() => "it has none".to_owned(),
            Ok(mut addresses) => {
                addresses.sort_by_key(preference);
                if found.addresses != addresses {
                    tracing::info!(%host, ?addresses, "resolved");
                }
                (found.addresses, found.failure) = (addresses, None);
                return;
            }
            Err(error) => error.to_string(),
        };
        if found.failure.as_ref() != Some(&reason) {
            tracing::warn!("cannot find the address of {host}: {reason}; retrying");
            found.failure = Some(reason);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    type Names = Arc<Mutex<BTreeMap<&'static str, Vec<&'static str>>>>;

    /// Hosts whose names are looked up in `names`.
    fn hosts(list: &[&str], names: &Names) -> HostList {
        let names = Arc::clone(names);
        let resolver = move |host: &str, port| {
            let names = names.lock();
            let ips = names.get(host).ok_or(io::Error::other("Name not known"))?;
            let address = |ip: &&str| SocketAddr::new(ip.parse().unwrap(), port);
            Ok(ips.iter().map(address).collect())
        };
        let list = list.iter().map(|host| host.parse().unwrap()).collect();
        HostList::with(list, Box::new(resolver))
    }

    fn texts(addresses: Vec<SocketAddr>) -> Vec<String> {
        addresses.iter().map(ToString::to_string).collect()
    }

    /// A container's name appears when it starts and changes address when it is replaced. A failed lookup keeps the
    /// last address.
    #[tokio::test(start_paused = true)]
    async fn names_are_looked_up_again_while_they_are_needed() {
        let names = Names::default();
        let seeds = hosts(&["10.0.0.1", "node-b", "all:7710"], &names);
        assert_eq!(texts(seeds.fresh(SHORT_TTL).await), ["10.0.0.1:7700"]);
        assert_eq!(
            seeds.missing(),
            [
                "cannot find the address of node-b:7700: Name not known",
                "cannot find the address of all:7710: Name not known"
            ]
        );
        names.lock().extend([
            ("node-b", vec!["10.0.0.2"]),
            ("all", vec!["10.0.0.3", "fd00::4"]),
        ]);
        assert_eq!(texts(seeds.fresh(SHORT_TTL).await), ["10.0.0.1:7700"]);
        sleep(SHORT_TTL).await;
        let all = [
            "10.0.0.1:7700",
            "10.0.0.2:7700",
            "10.0.0.3:7710",
            "[fd00::4]:7710",
        ];
        assert_eq!(texts(seeds.fresh(SHORT_TTL).await), all);
        assert!(seeds.missing().is_empty());
        names.lock().clear();
        sleep(SHORT_TTL).await;
        assert_eq!(texts(seeds.fresh(SHORT_TTL).await), all);
        names.lock().insert("node-b", vec!["10.0.0.9"]);
        assert_eq!(texts(seeds.look_up_now())[1], "10.0.0.9:7700");
    }

    /// A hanging resolver is called only once and does not block seeds with known addresses.
    #[tokio::test]
    async fn a_resolver_that_hangs_is_not_waited_for() {
        let (let_go, held) = std::sync::mpsc::sync_channel::<()>(0);
        let held = Mutex::new(held);
        let asked = Arc::new(std::sync::atomic::AtomicUsize::new(0));
        let count = Arc::clone(&asked);
        let resolver = move |_: &str, _| {
            count.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
            held.lock().recv().unwrap_err();
            Ok(Vec::new())
        };
        let list = ["10.0.0.1", "node-b"].map(|host| host.parse().unwrap());
        let seeds = HostList::with(list.to_vec(), Box::new(resolver));
        for _ in 0..2 {
            assert_eq!(texts(seeds.fresh(SHORT_TTL).await), ["10.0.0.1:7700"]);
        }
        assert_eq!(asked.load(std::sync::atomic::Ordering::SeqCst), 1);
        drop(let_go);
    }
}
