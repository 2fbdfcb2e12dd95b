//! Tests that gossip connections are cheap, since a node has one to every member.

use super::*;

/// More than a handshake and a few hellos need, but less than MTU discovery sends.
const BYTES: u64 = 20_000;

/// Sends `times` hellos. Returns the connection's bytes received and MTU probes sent.
async fn greeted(pair: &Pair, class: Class, times: usize) -> (u64, u64) {
    let dialled = pair.alice.pool.get(pair.target(), class).await.unwrap();
    for _ in 0..times {
        let greeted = pair.alice.greet(pair.target(), class, DEADLINE).await;
        assert_eq!(greeted.unwrap(), pair.bob.node());
    }
    let stats = dialled.connection.stats();
    (stats.udp_rx.bytes, stats.path.sent_plpmtud_probes)
}

#[tokio::test]
async fn gossip_connections_skip_mtu_discovery() {
    let pair = Pair::new();
    let searched = async { while greeted(&pair, Class::Consensus, 1).await.0 < BYTES {} };
    timeout(DEADLINE, searched).await.unwrap();
    let (received, searching) = greeted(&pair, Class::Gossip, 20).await;
    assert!(received < BYTES, "{received}");
    assert_eq!(searching, 0);
}
