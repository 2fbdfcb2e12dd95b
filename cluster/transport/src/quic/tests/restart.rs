//! Tests with peers that are killed and restarted without closing their connections.

use tokio::runtime::Runtime;

use super::*;

/// A node with its own runtime. Shutting the runtime down simulates a kill.
struct KillableNode {
    credential: NodeCredential,
    settings: QuicSettings,
    address: SocketAddr,
    runtime: Runtime,
    datagrams: mpsc::Receiver<Bytes>,
}

impl KillableNode {
    fn start(credential: NodeCredential, settings: QuicSettings, address: SocketAddr) -> Self {
        let runtime = own_runtime();
        let (handler, datagrams) = BlockingHandler::new(0);
        let link = {
            let _inside = runtime.enter();
            QuicLink::bind(address, &credential, settings.clone()).unwrap()
        };
        link.serve(handler);
        Self {
            credential,
            settings,
            address: link.local_address(),
            runtime,
            datagrams,
        }
    }

    /// Kills the node and restarts it at the same address.
    async fn restart(self) -> Self {
        self.runtime.shutdown_background();
        // The port is free once the runtime has gone.
        while std::net::UdpSocket::bind(self.address).is_err() {
            sleep(Duration::from_millis(10)).await;
        }
        Self::start(self.credential, self.settings, self.address)
    }

    fn target(&self) -> Target {
        Target {
            node: Some(self.credential.node()),
            address: self.address,
        }
    }

    async fn received(&mut self) -> Bytes {
        let received = timeout(DEADLINE, self.datagrams.recv()).await;
        received.unwrap().unwrap()
    }
}

fn with_killable_node(
    authority: &ClusterAuthority,
    settings: &QuicSettings,
    scene: impl AsyncFnOnce(Arc<QuicLink>, KillableNode),
) {
    let issue = |node| issue(authority, node, Role::Voter);
    let bob = KillableNode::start(issue(2), settings.clone(), ANY_PORT);
    let ours = Runtime::new().unwrap();
    ours.block_on(async {
        let alice = QuicLink::bind(ANY_PORT, &issue(1), settings.clone()).unwrap();
        scene(alice, bob).await;
    });
}

#[test]
fn first_datagram_reaches_a_restarted_peer() {
    let settings = QuicSettings {
        // Treat every connection as having been idle for a long time.
        idle: Duration::from_millis(1),
        ..QuicSettings::default()
    };
    with_killable_node(&authority(), &settings, async |alice, mut bob| {
        let to_the_first = alice.datagram(bob.target(), "to the first".into());
        to_the_first.await.unwrap();
        assert_eq!(bob.received().await, "to the first");
        let mut bob = bob.restart().await;
        let to_the_second = alice.datagram(bob.target(), "to the second".into());
        to_the_second.await.unwrap();
        assert_eq!(bob.received().await, "to the second");
        bob.runtime.shutdown_background();
    });
}

#[test]
fn prepare_and_identify_survive_a_peer_restart_with_a_new_key() {
    let authority = authority();
    with_killable_node(
        &authority,
        &QuicSettings::default(),
        async |alice, mut bob| {
            bob.credential = issue(&authority, 2, Role::Voter);
            let (node, target) = (bob.credential.node(), bob.target());
            alice.prepare(target, Lane::Raft, DEADLINE).await.unwrap();
            assert_eq!(alice.identify(target, DEADLINE).await, Ok(node));
            let bob = bob.restart().await;
            alice.prepare(target, Lane::Raft, DEADLINE).await.unwrap();
            assert_eq!(alice.identify(target, DEADLINE).await, Ok(node));
            bob.runtime.shutdown_background();
        },
    );
}

/// A wiped machine comes back as another node, while the pool still has a connection to the old one.
#[test]
fn a_new_node_is_reached_at_the_address_of_a_killed_one() {
    let authority = authority();
    let issue = |node| issue(&authority, node, Role::Voter);
    let bob = KillableNode::start(issue(2), QuicSettings::default(), ANY_PORT);
    Runtime::new().unwrap().block_on(async {
        let alice = QuicLink::bind(ANY_PORT, &issue(1), QuicSettings::default()).unwrap();
        alice.pool.get(bob.target(), Class::Bulk).await.unwrap();
        let carol = KillableNode {
            credential: issue(3),
            ..bob
        }
        .restart()
        .await;
        sleep(Duration::from_secs(2)).await;
        let reached = alice.pool.get(carol.target(), Class::Bulk).await.map(drop);
        carol.runtime.shutdown_background();
        reached.unwrap();
    });
}

#[test]
fn a_poll_sends_no_pings_and_ends_when_other_traffic_finds_the_port_closed() {
    with_killable_node(
        &authority(),
        &QuicSettings::default(),
        async |alice, bob| {
            let target = bob.target();
            let dialled = alice.pool.get(target, Class::General).await.unwrap();
            let mut poll = alice.call(target, Lane::Poll, "wait".into(), 4 * DEADLINE);
            let early = timeout(5 * LIVENESS_CHECK_AFTER, &mut poll).await;
            bob.runtime.shutdown_background();
            assert!(early.is_err());
            assert_eq!(dialled.connection.stats().frame_tx.datagram, 0);
            assert!(alice.port_refused(target, DEADLINE).await);
            let error = poll.await.unwrap_err().to_string();
            assert!(error.contains("its port is closed"), "{error}");
        },
    );
}
