//! Tests of nodes with several working addresses. The conformance suite gives each node only one.

use super::*;

#[tokio::test]
async fn gossip_fails_over_to_another_address() {
    // Treat every connection as having been idle for a long time.
    let mut pair = Pair::with(|settings| settings.idle = Duration::from_millis(1));
    let (inside, outside) = (socket().await, socket().await);
    let (client, server) = (pair.alice.local_address(), pair.bob.local_address());
    let announced = at(&pair.bob, inside.local_addr().unwrap());
    pair.alice
        .set_addresses(pair.bob.node(), vec![announced.address, server]);
    let stays = AtomicBool::new(false);
    let saying = async {
        pair.alice
            .datagram(announced, "first".into())
            .await
            .unwrap();
        pair.datagrams.recv().await.unwrap()
    };
    tokio::select! {
        () = translate(client, &inside, [&outside, &outside], server, &stays) => {}
        packets = timeout(DEADLINE, saying) => assert_eq!(packets.unwrap(), "first"),
    }
    // The NAT now drops all packets, but its port is still open.
    let saying = async {
        while pair.datagrams.try_recv().is_err() {
            pair.alice.datagram(announced, "second".into()).await.ok();
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(2 * DEADLINE, saying).await.unwrap();
}

/// Nodes attached to different addresses of one relay are reachable through a single tunnel, and from the relay itself.
#[tokio::test]
async fn one_tunnel_serves_all_addresses_of_a_relay() {
    let pair = Pair::new();
    pair.handler.permits.add_permits(100);
    let anywhere = (Ipv4Addr::UNSPECIFIED, 0).into();
    let relay = pair.link_at(anywhere, 3, pair.handler.clone());
    let port = relay.local_address().port();
    let addresses: Vec<SocketAddr> = [1, 2]
        .map(|host| (Ipv4Addr::new(127, 0, 0, host), port).into())
        .into();
    let hidden = [4, 5].map(|node| pair.link(node, pair.handler.clone()));
    let mut attached = Vec::new();
    for (node, address) in hidden.iter().zip(&addresses) {
        let attachment = node.attach(*address, DEADLINE).await.unwrap();
        let target = behind(*address, node);
        attached.push((attachment, target));
    }
    for link in [&relay, &pair.alice] {
        link.set_addresses(relay.node(), addresses.clone());
        for _ in 0..2 {
            for (_, target) in &attached {
                assert_eq!(hello(link, *target).await.unwrap(), "hello");
            }
        }
    }
    assert_eq!(relay.relay_server.tunnels.lock().len(), 3);
}
