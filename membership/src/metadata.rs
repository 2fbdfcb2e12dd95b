//! Node metadata that is spread by gossip, and the store of each node's latest announcement.
//!
//! Announcements are sent as foca custom broadcasts. Larger metadata goes into a body, of which gossip carries only the
//! hash; see `bodies`. A joining node receives all announcements in its first exchange.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, MutexGuard};

use foca::{BroadcastHandler, Invalidates};
use riftmesh_base::limits::{MESSAGE_BYTES_MAX, NODE_NAME_BYTES_MAX};
use riftmesh_base::mutex::Mutex;
use riftmesh_base::{BlobHash, DecodeError, NodeId, Role, decode, encode};
use riftmesh_transport::relayed;
use serde::{Deserialize, Serialize};

use crate::agent::max_plausible_generation;
use crate::identity::NodeIdentity;

/// The maximum number of known nodes, including those that are down or have left.
pub const NODES_MAX: usize = 16_384;

const _: () = assert!(
    NODES_MAX * 256 <= MESSAGE_BYTES_MAX,
    "a full view fits one message"
);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeMetadata {
    /// The node's display name, which need not be unique.
    pub name: String,
    /// The role that the node claims. The roster in the log is authoritative.
    pub role: Role,
    /// Up to [`ADVERTISED_MAX`] addresses in addition to the one in the node's identity.
    pub advertised: Vec<SocketAddr>,
}

/// The maximum number of additional addresses that a node may advertise.
pub const ADVERTISED_MAX: usize = 3;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MetadataError {
    #[error("{field} has {bytes} bytes, over the bound of {max}")]
    TooLong {
        field: &'static str,
        bytes: usize,
        max: usize,
    },
    #[error("{0} addresses besides the first, over the bound of {ADVERTISED_MAX}")]
    TooManyAddresses(usize),
    /// Peers cannot dial the address, because it is a wildcard, multicast, broadcast or relayed address, or has port 0.
    #[error("{0} cannot be advertised: name an address by which peers reach the node")]
    Unreachable(SocketAddr),
}

impl NodeMetadata {
    pub fn check(&self) -> Result<(), MetadataError> {
        within("name", self.name.len(), NODE_NAME_BYTES_MAX)?;
        if self.advertised.len() > ADVERTISED_MAX {
            return Err(MetadataError::TooManyAddresses(self.advertised.len()));
        }
        self.advertised.iter().copied().try_for_each(can_advertise)
    }
}

/// Checks that `address` is a unicast address that peers could dial directly.
pub fn can_advertise(address: SocketAddr) -> Result<(), MetadataError> {
    let ip = address.ip().to_canonical();
    let is_of_one = !ip.is_unspecified() && !ip.is_multicast() && ip != Ipv4Addr::BROADCAST;
    let is_dialled = is_of_one && address.port() != 0 && relayed::route(address).is_none();
    is_dialled.ok_or(MetadataError::Unreachable(address))
}

pub(crate) fn within(field: &'static str, bytes: usize, max: usize) -> Result<(), MetadataError> {
    (bytes <= max).ok_or(MetadataError::TooLong { field, bytes, max })
}

/// One version of a node's metadata, as sent by gossip.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Announcement {
    pub(crate) node: NodeId,
    pub(crate) generation: u64,
    /// Counts up within a generation.
    pub(crate) version: u32,
    /// True if the node left gracefully in this generation.
    pub(crate) left: bool,
    /// The address of the node's relay, for a dial-out node.
    pub(crate) relay: Option<SocketAddr>,
    /// Shared with the published views.
    pub(crate) metadata: Arc<NodeMetadata>,
    /// The hash of the node's metadata body, if it has one.
    pub(crate) body: Option<BlobHash>,
}

impl Announcement {
    pub(crate) fn age(&self) -> (u64, u32) {
        (self.generation, self.version)
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum AnnouncementError {
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error(transparent)]
    Metadata(#[from] MetadataError),
}

/// The newest announcement of each node.
#[derive(Debug, Default)]
pub(crate) struct AnnouncementStore {
    pub(crate) nodes: BTreeMap<NodeId, Arc<Announcement>>,
    /// The number of announcements stored so far, used to detect changes.
    pub(crate) changes: u64,
    /// The nodes whose announcement changed since the view was last updated, with their previous announcement.
    pub(crate) news: BTreeMap<NodeId, Option<Arc<Announcement>>>,
    /// The nodes that had an announcement but were not members at the last `prune_non_members`.
    non_members: BTreeSet<NodeId>,
    /// This node's own announcement. No other announcement with this node's id is stored.
    pub(crate) own: Option<Announcement>,
    /// The generation and version of the newest conflicting announcement that could supersede this node's own.
    pub(crate) foreign: Option<(u64, u32)>,
    /// The last relay named in a conflicting announcement.
    pub(crate) foreign_relay: Option<SocketAddr>,
}

impl AnnouncementStore {
    pub(crate) fn announcement_of(&self, node: NodeId) -> Option<&Announcement> {
        self.nodes.get(&node).map(Arc::as_ref)
    }

    /// Returns true if `announcement` has this node's id but differs from its own. Records the conflict unless it is
    /// older.
    fn is_foreign(&mut self, announcement: &Announcement) -> bool {
        let own = self.own.as_ref();
        let own = own.filter(|own| own.node == announcement.node && *own != announcement);
        let Some(own) = own else { return false };
        if announcement.age() >= own.age() {
            self.foreign = self.foreign.max(Some(announcement.age()));
            self.foreign_relay = announcement.relay.or(self.foreign_relay);
        }
        true
    }

    /// Returns true if the generation is so high that the node's real announcements could never supersede it.
    fn is_implausible(&self, announcement: &Announcement) -> bool {
        let own = self.own.as_ref();
        own.is_some_and(|own| announcement.generation > max_plausible_generation(own.generation))
    }

    /// Returns true if `announcement` is acceptable and newer than the one that is known of its node, if any.
    fn is_news(&mut self, announcement: &Announcement) -> bool {
        let is_refused = self.is_foreign(announcement) || self.is_implausible(announcement);
        let known = self.nodes.get(&announcement.node);
        !is_refused && known.is_none_or(|known| announcement.age() > known.age())
    }

    /// Drops the announcements of nodes that were not members at this call and the previous one. The delay is needed
    /// because an announcement can arrive before the update that adds its node.
    pub(crate) fn prune_non_members(&mut self, is_member: impl Fn(NodeId) -> bool) {
        let nodes = self.nodes.keys().copied();
        let non_members: BTreeSet<_> = nodes.filter(|node| !is_member(*node)).collect();
        self.nodes
            .retain(|node, _| !(non_members.contains(node) && self.non_members.contains(node)));
        self.non_members = non_members;
    }
}

/// The announcement store, shared between the agent and foca's broadcast handler.
#[derive(Debug, Clone, Default)]
pub(crate) struct Announcements(Arc<Mutex<AnnouncementStore>>);

impl Announcements {
    pub(crate) fn store(&self) -> MutexGuard<'_, AnnouncementStore> {
        self.0.lock()
    }

    /// Stores `announcement` and returns true if it is newer than the known one.
    fn learn(&self, announcement: Announcement) -> Result<bool, MetadataError> {
        announcement.metadata.check()?;
        let mut store = self.store();
        let has_room =
            store.nodes.len() < NODES_MAX || store.nodes.contains_key(&announcement.node);
        let is_news = store.is_news(&announcement) && has_room;
        if is_news {
            let node = announcement.node;
            let before = store.nodes.insert(node, Arc::new(announcement));
            store.news.entry(node).or_insert(before);
            store.changes += 1;
        }
        Ok(is_news)
    }

    /// Returns the encodings of the announcements that are newer than the known ones, for rebroadcasting.
    pub(crate) fn select_newer(&self, announcements: Vec<Announcement>) -> Vec<Vec<u8>> {
        let mut store = self.store();
        let newer = announcements.iter().filter(|a| store.is_news(a));
        newer.map(encode).collect()
    }
}

/// Identifies an announcement in foca's broadcast queue, where a newer one replaces an older one of the same node.
#[derive(Debug)]
pub(crate) struct AnnouncementKey {
    node: NodeId,
    age: (u64, u32),
}

impl Invalidates for AnnouncementKey {
    fn invalidates(&self, other: &Self) -> bool {
        self.node == other.node && self.age >= other.age
    }
}

impl BroadcastHandler<NodeIdentity> for Announcements {
    type Key = AnnouncementKey;
    type Error = AnnouncementError;

    fn receive_item(
        &mut self,
        data: &[u8],
        _sender: Option<&NodeIdentity>,
    ) -> Result<Option<AnnouncementKey>, AnnouncementError> {
        let announcement: Announcement = decode(data)?;
        let (node, age) = (announcement.node, announcement.age());
        let is_news = self.learn(announcement)?;
        Ok(is_news.then_some(AnnouncementKey { node, age }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn announcement(generation: u64, version: u32, name: &str) -> Announcement {
        Announcement {
            node: NodeId(1),
            generation,
            version,
            left: false,
            relay: None,
            metadata: Arc::new(NodeMetadata {
                name: name.to_owned(),
                role: Role::Worker,
                advertised: Vec::new(),
            }),
            body: None,
        }
    }

    #[test]
    fn only_newer_valid_announcements_are_stored() {
        let mut store = Announcements::default();
        let mut receive = |a: &Announcement| store.receive_item(&encode(a), None);
        assert!(receive(&announcement(5, 1, "new")).unwrap().is_some());
        assert!(receive(&announcement(5, 1, "same")).unwrap().is_none());
        assert!(
            receive(&announcement(4, 9, "older generation"))
                .unwrap()
                .is_none()
        );
        assert!(receive(&announcement(6, 0, &"x".repeat(65))).is_err());
        let nowhere = [
            "0.0.0.0:7700",
            "[::]:7700",
            "10.0.0.1:0",
            "255.255.255.255:7700",
            "224.0.0.1:7700",
            "[::ffff:0.0.0.0]:7700",
            "[fd72:6d72:123:4567:89ab:cdef:a01:203]:7700",
        ];
        let nowhere = nowhere.map(|address| vec![address.parse().unwrap()]);
        for addresses in [vec!["10.0.0.1:7700".parse().unwrap(); 4]]
            .into_iter()
            .chain(nowhere)
        {
            let mut announced = announcement(6, 0, "invalid address");
            Arc::make_mut(&mut announced.metadata).advertised = addresses;
            assert!(receive(&announced).is_err(), "{announced:?}");
        }
        assert!(store.receive_item(b"junk", None).is_err());
        assert_eq!(store.store().nodes[&NodeId(1)].metadata.name, "new");
    }

    #[test]
    fn announcements_of_non_members_are_pruned() {
        let announcements = Announcements::default();
        announcements.learn(announcement(1, 0, "gone")).unwrap();
        announcements.store().prune_non_members(|_| false);
        assert_eq!(announcements.store().nodes.len(), 1, "it may be joining");
        announcements.store().prune_non_members(|_| true);
        announcements.store().prune_non_members(|_| false);
        assert_eq!(announcements.store().nodes.len(), 1, "it was a member");
        announcements.store().prune_non_members(|_| false);
        assert_eq!(announcements.store().nodes.len(), 0);
    }

    /// The largest announcement leaves room for member updates in a datagram.
    #[test]
    fn announcements_are_small() {
        let mut largest = announcement(u64::MAX, u32::MAX, &"x".repeat(NODE_NAME_BYTES_MAX));
        let address = "[ffff:ffff::1]:65535".parse().unwrap();
        largest.relay = Some(address);
        Arc::make_mut(&mut largest.metadata).advertised = vec![address; ADVERTISED_MAX];
        largest.body = Some(BlobHash([255; 32]));
        assert!(encode(&largest).len() <= 210);
    }
}
