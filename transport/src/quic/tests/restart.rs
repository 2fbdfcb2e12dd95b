//! Tests with peers that are killed and restarted without closing their connections.

use tokio::runtime::Runtime;

use super::*;

/// A node with its own runtime. Shutting the runtime down simulates a kill.
struct Mortal {
    credential: NodeCredential,
    settings: QuicSettings,
    address: SocketAddr,
    life: Runtime,
    datagrams: mpsc::Receiver<Bytes>,
}

impl Mortal {
    fn start(credential: NodeCredential, settings: QuicSettings, address: SocketAddr) -> Self {
        let life = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let (sender, datagrams) = mpsc::channel(16);
        let link = {
            let _inside = life.enter();
            QuicLink::bind(address, &credential, settings.clone()).unwrap()
        };
        link.serve(Arc::new(Gate {
            entered: Semaphore::new(0),
            permits: Semaphore::new(0),
            datagrams: sender,
        }));
        Self {
            credential,
            settings,
            address: link.local_address(),
            life,
            datagrams,
        }
    }

    /// Kills the node and restarts it at the same address.
    async fn reborn(self) -> Self {
        self.life.shutdown_background();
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

/// Runs a test with an ordinary node and a killable node.
fn with_a_mortal(settings: &QuicSettings, scene: impl AsyncFnOnce(Arc<QuicLink>, Mortal)) {
    let authority = ClusterAuthority::create(ClusterId([9; 16]), wall_clock()).unwrap();
    let issue = |node| {
        let lasting = Millis::from_secs(3_600);
        let credential = authority.issue(NodeId(node), Role::Voter, lasting, wall_clock());
        credential.unwrap()
    };
    let anywhere = (Ipv4Addr::LOCALHOST, 0).into();
    let bob = Mortal::start(issue(2), settings.clone(), anywhere);
    let ours = Runtime::new().unwrap();
    ours.block_on(async {
        let alice = QuicLink::bind(anywhere, &issue(1), settings.clone()).unwrap();
        scene(alice, bob).await;
    });
}

/// A restarted peer receives the first datagram, even though the sender does not know about the restart.
#[test]
fn datagrams_reach_who_started_anew() {
    let settings = QuicSettings {
        // Treat every connection as having been idle for a long time.
        idle: Duration::from_millis(1),
        ..QuicSettings::default()
    };
    with_a_mortal(&settings, async |alice, mut bob| {
        let to_the_first = alice.datagram(bob.target(), "to the first".into());
        to_the_first.await.unwrap();
        assert_eq!(bob.received().await, "to the first");
        let mut bob = bob.reborn().await;
        let to_the_second = alice.datagram(bob.target(), "to the second".into());
        to_the_second.await.unwrap();
        assert_eq!(bob.received().await, "to the second");
        bob.life.shutdown_background();
    });
}

/// `prepare` and `identify` recover from a stale connection to a restarted peer.
#[test]
fn who_started_anew_is_within_reach() {
    with_a_mortal(&QuicSettings::default(), async |alice, bob| {
        let (node, target) = (bob.credential.node(), bob.target());
        alice.prepare(target, Lane::Raft, DEADLINE).await.unwrap();
        assert_eq!(alice.identify(target, DEADLINE).await, Ok(node));
        let bob = bob.reborn().await;
        alice.prepare(target, Lane::Raft, DEADLINE).await.unwrap();
        assert_eq!(alice.identify(target, DEADLINE).await, Ok(node));
        bob.life.shutdown_background();
    });
}
