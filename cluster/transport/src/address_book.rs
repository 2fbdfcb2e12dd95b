//! The address book: each node's addresses, the one that last worked, and the order in which to try them.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use riftmesh_base::NodeId;
use tokio::time::sleep;

use crate::link::Target;
use crate::relayed::{self, RelayRoute};

/// The delay before also trying the next address, as recommended by RFC 8305 (Happy Eyeballs).
const HEAD_START: Duration = Duration::from_millis(250);
/// Maximum nodes tracked, equal to the mesh size limit. Further nodes are dialled only at their first address, and
/// their ports are never probed.
const NODES_MAX: usize = 16_384;

#[derive(Debug)]
pub(crate) struct AddressBook {
    own: NodeId,
    /// This node's canonical address as a relay.
    home: SocketAddr,
    /// Entries for this node, and for peers that have several addresses or have been connected.
    nodes: RwLock<BTreeMap<NodeId, Known>>,
}

#[derive(Debug, Default)]
struct Known {
    /// The node's addresses. Empty for a peer with only one.
    addresses: Vec<SocketAddr>,
    /// The address at which the node last responded.
    reached: Option<SocketAddr>,
    /// The source address of the node's last incoming connection.
    dialled_from: Option<SocketAddr>,
}

impl AddressBook {
    pub(crate) fn new(own: NodeId, address: SocketAddr) -> Self {
        let home = match address.ip() {
            // `[::]` is dual-stack, and a relay needs an IPv4 address.
            IpAddr::V6(ip) if ip.is_unspecified() => (Ipv4Addr::UNSPECIFIED, address.port()).into(),
            _ => address,
        };
        Self {
            own,
            home,
            nodes: RwLock::default(),
        }
    }

    pub(crate) fn home(&self) -> SocketAddr {
        self.home
    }

    /// Replaces the addresses of `node`. An empty list removes its entry.
    pub(crate) fn note(&self, node: NodeId, addresses: Vec<SocketAddr>) {
        if addresses.is_empty() {
            self.write().remove(&node);
        } else if addresses.len() > 1 || node == self.own {
            self.change(node, |known| known.addresses = addresses);
        } else if let Some(known) = self.write().get_mut(&node) {
            known.addresses = Vec::new();
        }
    }

    pub(crate) fn answered(&self, node: NodeId, address: SocketAddr) {
        let reached = |known: &Known| known.reached;
        if self.read().get(&node).and_then(reached) != Some(address) {
            self.change(node, |known| known.reached = Some(address));
        }
    }

    /// Records that `node` completed a handshake from `address`.
    pub(crate) fn dialled_from(&self, node: NodeId, address: SocketAddr) {
        self.change(node, |known| known.dialled_from = Some(address));
    }

    fn change(&self, node: NodeId, change: impl FnOnce(&mut Known)) {
        let mut nodes = self.write();
        if nodes.len() < NODES_MAX || nodes.contains_key(&node) {
            change(nodes.entry(node).or_default());
        }
    }

    /// The most likely address comes first.
    pub(crate) fn to(&self, target: Target) -> Vec<SocketAddr> {
        let mut addresses = vec![self.canonical_route(target.address)];
        let nodes = self.read();
        if let Some(known) = target.node.and_then(|node| nodes.get(&node)) {
            for address in &known.addresses {
                if !addresses.contains(address) {
                    addresses.push(*address);
                }
            }
            // Move the last working address to the front, if the node still has it.
            let reached = addresses.iter().position(|a| Some(*a) == known.reached);
            addresses[..=reached.unwrap_or(0)].rotate_right(1);
        }
        addresses
    }

    /// Returns a current address of the target at which it has been authenticated. Only a closed port there is evidence
    /// of its exit, because other addresses, such as private ones, may lead to different machines.
    pub(crate) fn verified_address(&self, target: Target) -> Option<SocketAddr> {
        let addresses = self.to(target);
        let nodes = self.read();
        let known = nodes.get(&target.node?)?;
        let mut met = known.reached.into_iter().chain(known.dialled_from);
        met.find(|address| addresses.contains(address))
    }

    /// Returns the nodes that advertise `address` as one of several. There can be more than one, because a machine with
    /// a wiped disk returns as a new node.
    pub(crate) fn owners(&self, address: SocketAddr) -> Vec<NodeId> {
        let nodes = self.read();
        let all = nodes.iter();
        let owners = all.filter(|(_, known)| known.addresses.contains(&address));
        owners.map(|(node, _)| *node).collect()
    }

    pub(crate) fn same_node(&self, one: SocketAddr, other: SocketAddr) -> bool {
        let nodes = self.read();
        let mut all = nodes.values().map(|known| &known.addresses);
        one == other || all.any(|of| of.contains(&one) && of.contains(&other))
    }

    pub(crate) fn is_own(&self, address: SocketAddr) -> bool {
        let nodes = self.read();
        let own = nodes.get(&self.own);
        address == self.home || own.is_some_and(|own| own.addresses.contains(&address))
    }

    /// Rewrites an address relayed by this node to use `home`, so that each attached node has one address here.
    fn canonical_route(&self, address: SocketAddr) -> SocketAddr {
        let is_own = |route: &RelayRoute| route.relay.is_some_and(|relay| self.is_own(relay));
        let route = relayed::route(address).filter(is_own);
        let home = route.and_then(|route| relayed::through(self.home, route.node));
        home.unwrap_or(address)
    }

    fn read(&self) -> RwLockReadGuard<'_, BTreeMap<NodeId, Known>> {
        self.nodes.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, BTreeMap<NodeId, Known>> {
        self.nodes.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Races `tries`, starting each when an earlier one fails or after `HEAD_START`. Returns the first success, or all
/// failures.
pub(crate) async fn first<T, E>(
    tries: impl IntoIterator<Item = impl Future<Output = Result<T, E>>>,
) -> Result<T, Vec<E>> {
    let mut waiting = tries.into_iter().peekable();
    let (mut running, mut failures) = (FuturesUnordered::new(), Vec::new());
    running.extend(waiting.next());
    loop {
        tokio::select! {
            biased;
            ended = running.next() => match ended {
                Some(Ok(found)) => return Ok(found),
                Some(Err(failure)) => {
                    failures.push(failure);
                    running.extend(waiting.next());
                }
                None => return Err(failures),
            },
            () = sleep(HEAD_START), if waiting.peek().is_some() => running.extend(waiting.next()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::future::BoxFuture;

    use super::*;

    const BOB: NodeId = NodeId(2);

    fn at(host: u8) -> SocketAddr {
        ([10, 0, 0, host], 7_000).into()
    }

    fn bob(host: u8) -> Target {
        Target {
            node: Some(BOB),
            address: at(host),
        }
    }

    /// The last working address comes first while the node still has it, and only authenticated addresses count as
    /// verified.
    #[test]
    fn last_working_address_is_tried_first() {
        let address_book = AddressBook::new(NodeId(1), at(1));
        assert_eq!(address_book.to(bob(2)), [at(2)]);
        assert_eq!(address_book.verified_address(bob(2)), None);
        address_book.answered(BOB, at(2));
        assert_eq!(address_book.verified_address(bob(2)), Some(at(2)));
        address_book.note(BOB, vec![at(7)]);
        assert_eq!(
            address_book.verified_address(bob(7)),
            None,
            "the address is unverified"
        );
        address_book.dialled_from(BOB, at(7));
        assert_eq!(address_book.verified_address(bob(7)), Some(at(7)));
        address_book.note(BOB, Vec::new());
        assert_eq!(address_book.verified_address(bob(7)), None);
        address_book.note(BOB, vec![at(2), at(3), at(4)]);
        assert_eq!(address_book.to(bob(2)), [at(2), at(3), at(4)]);
        assert_eq!(address_book.verified_address(bob(2)), None);
        address_book.answered(BOB, at(4));
        assert_eq!(address_book.to(bob(2)), [at(4), at(2), at(3)]);
        assert_eq!(address_book.verified_address(bob(2)), Some(at(4)));
        assert_eq!(address_book.owners(at(3)), [BOB]);
        assert!(address_book.same_node(at(2), at(4)) && !address_book.same_node(at(2), at(5)));
        // The node moves to new addresses.
        address_book.note(BOB, vec![at(5), at(6)]);
        assert_eq!(address_book.to(bob(5)), [at(5), at(6)]);
        assert_eq!(address_book.verified_address(bob(5)), None);
        address_book.note(BOB, vec![at(5)]);
        assert_eq!(address_book.to(bob(5)), [at(5)]);
        let anybody = Target {
            node: None,
            ..bob(5)
        };
        assert_eq!(address_book.to(anybody), [at(5)]);
    }

    /// A relay recognises addresses relayed through any of its own addresses.
    #[test]
    fn a_relay_knows_itself_by_all_its_addresses() {
        let everywhere = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 7_000));
        let address_book = AddressBook::new(NodeId(1), "[::]:7000".parse().unwrap());
        address_book.note(NodeId(1), vec![at(1)]);
        assert!(address_book.is_own(at(1)) && !address_book.is_own(at(2)));
        let behind = |relay| Target {
            node: Some(BOB),
            address: relayed::through(relay, BOB).unwrap(),
        };
        assert_eq!(address_book.to(behind(at(1))), [behind(everywhere).address]);
        assert_eq!(address_book.to(behind(at(2))), [behind(at(2)).address]);
    }

    /// The next attempt starts after a failure or a delay. The first success wins even if it is slow; otherwise all
    /// failures are returned.
    #[tokio::test]
    async fn the_first_success_counts() {
        type Try = BoxFuture<'static, Result<u8, u8>>;
        let silent = || -> Try { Box::pin(pending()) };
        let says = |answer| -> Try { Box::pin(ready(answer)) };
        assert_eq!(first([says(Err(1)), says(Ok(2)), silent()]).await, Ok(2));
        assert_eq!(first([says(Err(1)), says(Err(2))]).await, Err(vec![1, 2]));
        assert_eq!(first([silent(), says(Err(1)), says(Ok(2))]).await, Ok(2));
        let late: Try = Box::pin(async {
            sleep(2 * HEAD_START).await;
            Ok(3)
        });
        assert_eq!(first([late, silent(), silent(), silent()]).await, Ok(3));
    }
}
