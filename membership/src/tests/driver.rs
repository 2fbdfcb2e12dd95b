//! Tests of the driver over the in-memory network and over QUIC on loopback. Each node has its own runtime.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{ClusterId, Millis, NodeId, Role, Seed};
use riftmesh_transport::{
    BoxFuture, ClusterAuthority, Handler, Lane, MemoryNetwork, Peer, QuicLink, QuicSettings,
    Refused, SharedLink, Target,
};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use super::metadata;
use crate::{
    BODY_BYTES_MAX, GenerationFile, Membership, MembershipSettings, MembershipView, NodeMetadata,
    NodeState, PeerFile, Seeds, twin_at,
};

const TIMEOUT: Duration = Duration::from_secs(20);

/// Returns settings that are up to ten times faster than the defaults.
fn settings() -> MembershipSettings {
    MembershipSettings {
        pause_tolerance: Millis(1_600),
        probe_every: Millis(200),
        probe_rtt: Millis(80),
        repair_every: Millis(3_000),
        seek_every: Millis(100),
        evidence_patience: Millis(200),
        ..MembershipSettings::default()
    }
}

struct MeshHandler(Membership);

impl Handler for MeshHandler {
    fn call(&self, from: Peer, _: Lane, request: Bytes) -> BoxFuture<'_, Result<Bytes, Refused>> {
        Box::pin(self.0.handle_call(from, request))
    }
    fn datagram(&self, from: Peer, payload: Bytes) {
        self.0.handle_datagram(from, payload);
    }
}

enum Network {
    Memory(MemoryNetwork),
    Quic(Box<ClusterAuthority>),
}

impl Network {
    fn memory(seed: u64) -> Self {
        Self::Memory(MemoryNetwork::new(Seed(seed)))
    }

    fn quic(cluster: u8) -> Self {
        let authority = ClusterAuthority::create(ClusterId([cluster; 16]), wall_clock());
        Self::Quic(authority.unwrap().into())
    }

    /// Only the network in memory takes `port`. QUIC takes any free one.
    fn link(&self, node: NodeId, port: u16) -> SharedLink {
        match self {
            Self::Memory(network) => network.link(node, ([10, 1, 1, node.0 as u8], port).into()),
            Self::Quic(authority) => {
                let credential =
                    authority.issue(node, Role::Voter, Millis::from_secs(3_600), wall_clock());
                let address = (Ipv4Addr::LOCALHOST, 0).into();
                QuicLink::bind(address, &credential.unwrap(), QuicSettings::default()).unwrap()
            }
        }
    }

    fn stop(&self, node: NodeId) {
        if let Self::Memory(network) = self {
            network.stop(node);
        }
    }

    /// Blocks incoming connections to a node, if the network supports that.
    fn hide(&self, node: NodeId) {
        if let Self::Memory(network) = self {
            network.hide(node);
        }
    }
}

fn peers(folder: &TempDir, node: u64) -> PeerFile {
    PeerFile::eager(folder.path().join(format!("peers-{node}")))
}

struct Options {
    settings: MembershipSettings,
    port: u16,
    /// An address that the node advertises before its real one.
    first_address: Option<SocketAddr>,
}

impl Options {
    fn of(settings: MembershipSettings) -> Self {
        Self {
            settings,
            port: 7_000,
            first_address: None,
        }
    }
}

struct Process {
    runtime: Option<Runtime>,
    membership: Membership,
    link: SharedLink,
    address: SocketAddr,
}

impl Process {
    fn start(network: &Network, folder: &TempDir, node: u64, seeds: &[SocketAddr]) -> Self {
        Self::with(Options::of(settings()), network, folder, node, seeds)
    }

    fn with(
        options: Options,
        network: &Network,
        folder: &TempDir,
        node: u64,
        seeds: &[SocketAddr],
    ) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let _inside = runtime.enter();
        let link = network.link(NodeId(node), options.port);
        let peers = peers(folder, node);
        let seeds = Seeds {
            named: seeds.to_vec(),
            met: peers.read(),
        };
        let mut addresses = Vec::from_iter(options.first_address);
        addresses.push(link.local_address());
        let described = NodeMetadata {
            advertised: addresses.split_off(1),
            ..metadata(node)
        };
        let membership = Membership::start(
            options.settings,
            link.clone(),
            NodeId(node),
            addresses[0],
            GenerationFile::new(folder.path().join(node.to_string())),
            described,
            seeds,
        )
        .unwrap();
        tokio::spawn(peers.follow(membership.clone()));
        let address = link.local_address();
        link.serve(Arc::new(MeshHandler(membership.clone())));
        Self {
            runtime: Some(runtime),
            membership,
            link,
            address,
        }
    }

    fn generation_of(&self, node: u64) -> u64 {
        self.membership.view().get(NodeId(node)).unwrap().generation
    }

    async fn sees_as(&self, node: u64, state: NodeState) {
        let what = format!("{node} as {state}");
        self.sees(&what, |view| is(view, node, state)).await;
    }

    async fn sees(&self, what: &str, predicate: impl Fn(&MembershipView) -> bool) {
        let mut views = self.membership.subscribe();
        let seen = timeout(TIMEOUT, views.wait_for(|view| predicate(view))).await;
        let view = self.membership.view();
        assert!(
            seen.is_ok(),
            "{} does not see {what}: {view:#?}",
            self.membership.node()
        );
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

fn is(view: &MembershipView, node: u64, state: NodeState) -> bool {
    view.get(NodeId(node)).is_some_and(|n| n.state == state)
}

async fn know_each_other(processes: [&Process; 3]) {
    let described = |view: &MembershipView| view.active().flat_map(|it| &it.metadata).count();
    for process in processes {
        process.sees("all three", |view| described(view) == 3).await;
    }
}

/// Three nodes join through one seed. They then observe a published body, a crash, a restart at another address and a
/// graceful leave.
async fn member_lifecycle(network: Network) {
    let folder = tempfile::tempdir().unwrap();
    let one = Process::start(&network, &folder, 1, &[]);
    let seeds = [one.address];
    let two = Process::start(&network, &folder, 2, &seeds);
    let three = Process::start(&network, &folder, 3, &seeds);
    know_each_other([&one, &two, &three]).await;

    let body = Bytes::from_static(b"what takes more words");
    two.membership.publish(body.clone()).await.unwrap();
    for process in [&one, &two, &three] {
        process
            .sees("two's metadata body", |view| {
                let known = &view.get(NodeId(2)).unwrap().body;
                known.as_ref().is_some_and(|known| known.bytes == body)
            })
            .await;
    }
    let long = Bytes::from(vec![0; BODY_BYTES_MAX + 1]);
    let refused = two.membership.publish(long).await.unwrap_err().to_string();
    assert_eq!(refused, "body has 4097 bytes, over the bound of 4096");

    let first_generation = one.generation_of(3);
    drop(three);
    network.stop(NodeId(3));
    one.sees_as(3, NodeState::Down).await;
    two.sees_as(3, NodeState::Down).await;

    let mut elsewhere = Options::of(settings());
    elsewhere.port += 1;
    let three = Process::with(elsewhere, &network, &folder, 3, &seeds);
    for process in [&one, &two] {
        process
            .sees("three's new generation", |view| {
                let seen = view.get(NodeId(3)).unwrap();
                seen.state == NodeState::Alive
                    && seen.generation > first_generation
                    && seen.address == three.address
            })
            .await;
    }

    two.membership.leave().await;
    for process in [&one, &three] {
        process.sees_as(2, NodeState::Left).await;
    }
    // A busy machine makes members suspect each other for a moment.
    one.sees("two leave, and nothing else", |view| {
        let states = view.nodes.values().map(|node| (node.id, node.state));
        let doubts = Vec::from_iter(states.filter(|(_, state)| *state != NodeState::Alive));
        doubts == [(NodeId(2), NodeState::Left)]
    })
    .await;
}

/// Two processes started from copies of one data directory detect each other and agree on which started later. An
/// ordinary restart is not reported as a duplicate.
#[tokio::test]
async fn duplicate_processes_detect_each_other() {
    let network = Network::quic(1);
    let (folder, copied) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let one = Process::start(&network, &folder, 1, &[]);
    let seeds = [one.address];
    drop(Process::start(&network, &folder, 2, &seeds));
    let first = Process::start(&network, &folder, 2, &seeds);
    one.sees_as(2, NodeState::Alive).await;
    assert_eq!(*first.membership.twin().borrow(), None);
    for file in ["2", "peers-2"] {
        // The peer file may not exist yet.
        std::fs::copy(folder.path().join(file), copied.path().join(file)).ok();
    }
    let second = Process::start(&network, &copied, 2, &seeds);
    for (process, other) in [(&first, &second), (&second, &first)] {
        let mut met = process.membership.twin();
        let met = timeout(TIMEOUT, met.wait_for(Option::is_some)).await;
        let met = met.expect("they meet").unwrap();
        assert_eq!(*met, Some(other.membership.own_process()));
    }
    let (first, second) = (&first.membership, &second.membership);
    assert!(second.own_process().is_later_than(&first.own_process()));
    let met = twin_at(&one.link, second.own_process().address).await;
    assert_eq!(met, None, "a node with another id gets no response");
}

/// A node whose first address is unreachable is reached at its second address.
async fn reach_second_address(network: Network, nowhere: SocketAddr) {
    let folder = tempfile::tempdir().unwrap();
    let one = Process::start(&network, &folder, 1, &[]);
    let two = Process::start(&network, &folder, 2, &[one.address]);
    let seeds = [one.address];
    let mut options = Options::of(settings());
    options.first_address = Some(nowhere);
    let three = Process::with(options, &network, &folder, 3, &seeds);
    know_each_other([&one, &two, &three]).await;
    for process in [&one, &two] {
        let view = process.membership.view();
        let known = view.get(NodeId(3)).unwrap();
        assert_eq!(known.address, nowhere);
        let target = Target {
            node: Some(NodeId(3)),
            address: nowhere,
        };
        let found = process.link.identify(target, TIMEOUT).await;
        assert_eq!(found, Ok(NodeId(3)));
    }
}

/// A dial-out node joins through the seeds and is probed through its relay. It switches relays when the first one dies,
/// and is declared down when it dies itself.
async fn relayed_lifecycle(network: Network) {
    let folder = tempfile::tempdir().unwrap();
    // Detecting a lost relay takes a few seconds, during which the node must not be declared down.
    let patient = MembershipSettings {
        pause_tolerance: Millis(8_000),
        ..settings()
    };
    let hidden = MembershipSettings {
        dial_out: true,
        ..patient.clone()
    };
    let start = |node, seeds: &[_]| {
        Process::with(Options::of(patient.clone()), &network, &folder, node, seeds)
    };
    let one = start(1, &[]);
    let two = start(2, &[one.address]);
    let three = start(3, &[one.address]);
    let seeds = [one.address, two.address, three.address];
    network.hide(NodeId(4));
    let four = Process::with(Options::of(hidden), &network, &folder, 4, &seeds);
    let relay_in = |view: &MembershipView| view.get(NodeId(4))?.relay;
    for process in [&one, &two, &three, &four] {
        let is_seen = |view: &MembershipView| {
            is(view, 4, NodeState::Alive) && relay_in(view).is_some() && view.active().count() == 4
        };
        process.sees("the hidden one and its relay", is_seen).await;
    }
    let generation = four.generation_of(4);
    let relay = relay_in(&one.membership.view()).unwrap();
    let (dead, living): (Vec<_>, Vec<_>) = [one, two, three]
        .into_iter()
        .partition(|process| process.address == relay);
    for process in dead {
        let node = process.membership.node();
        drop(process);
        network.stop(node);
    }
    for process in &living {
        let is_back = |view: &MembershipView| {
            let other = relay_in(view).is_some_and(|now| now != relay);
            other && is(view, 4, NodeState::Alive)
        };
        process.sees("another relay", is_back).await;
    }
    let still = living[0].generation_of(4);
    assert_eq!(still, generation, "the node was never declared down");
    drop(four);
    network.stop(NodeId(4));
    for process in &living {
        process.sees_as(4, NodeState::Down).await;
    }
}

/// A node whose only seed is gone rejoins through its saved peers. With `hidden`, it is a dial-out node.
async fn rejoin_without_seeds(network: Network, hidden: bool) {
    let folder = tempfile::tempdir().unwrap();
    let settings = MembershipSettings {
        dial_out: hidden,
        ..settings()
    };
    let seed = Process::start(&network, &folder, 1, &[]);
    let seeds = [seed.address];
    let other = Process::start(&network, &folder, 2, &seeds);
    if hidden {
        network.hide(NodeId(3));
    }
    let start = || Process::with(Options::of(settings.clone()), &network, &folder, 3, &seeds);
    let is_there = |view: &MembershipView| is(view, 3, NodeState::Alive);
    let before = start();
    other.sees("three", is_there).await;
    let met = async {
        let knows = |met: Vec<Target>| met.iter().any(|peer| peer.node == Some(NodeId(2)));
        while !knows(peers(&folder, 3).read()) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIMEOUT, met).await.expect("two is written down");
    for (process, node) in [(before, NodeId(3)), (seed, NodeId(1))] {
        drop(process);
        network.stop(node);
        other.sees_as(node.0, NodeState::Down).await;
    }
    let after = start();
    other.sees("three again", is_there).await;
    after.sees_as(2, NodeState::Alive).await;
}

#[tokio::test]
async fn rejoin_without_seeds_in_memory() {
    rejoin_without_seeds(Network::memory(3), false).await;
}

#[tokio::test]
async fn rejoin_without_seeds_through_a_relay() {
    rejoin_without_seeds(Network::memory(4), true).await;
}

#[tokio::test]
async fn rejoin_without_seeds_over_quic() {
    rejoin_without_seeds(Network::quic(5), false).await;
}

#[tokio::test]
async fn second_address_is_used_in_memory() {
    let nowhere = ([10, 99, 0, 1], 7_000).into();
    reach_second_address(Network::memory(5), nowhere).await;
}

#[tokio::test]
async fn second_address_is_used_over_quic() {
    // This socket neither responds nor causes "port unreachable" errors.
    let silent = std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let nowhere = silent.local_addr().unwrap();
    reach_second_address(Network::quic(6), nowhere).await;
}

#[tokio::test]
async fn relayed_lifecycle_in_memory() {
    relayed_lifecycle(Network::memory(2)).await;
}

#[tokio::test]
async fn relayed_lifecycle_over_quic() {
    relayed_lifecycle(Network::quic(4)).await;
}

#[tokio::test]
async fn member_lifecycle_in_memory() {
    member_lifecycle(Network::memory(1)).await;
}

#[tokio::test]
async fn member_lifecycle_over_quic() {
    member_lifecycle(Network::quic(3)).await;
}
