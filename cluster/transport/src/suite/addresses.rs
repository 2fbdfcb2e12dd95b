//! Conformance cases for multiple addresses and closed-port detection.

use super::*;
use crate::BlobFetch;

/// A closed port counts only at an address where the node was authenticated, whichever side dialled. A private address
/// from another network may belong to a different machine here.
pub(super) async fn closed_ports_count_only_at_verified_addresses(rig: &impl Rig) {
    let (alice, bob) = pair(rig, Script::default());
    let carol = rig.start(CAROL, None, Script::default());
    let to_carol = at(CAROL, &carol);
    let hello = || Bytes::from("hello");
    let called = alice.call(bob, Lane::Mesh, hello(), DEADLINE).await;
    called.unwrap();
    let called = carol.call(at(ALICE, &alice), Lane::Mesh, hello(), DEADLINE);
    called.await.unwrap();
    let short = Duration::from_millis(300);
    assert!(!alice.port_refused(bob, short).await);
    assert!(!alice.closed_port_reported(bob, short).await);
    assert!(!alice.port_refused(to_carol, short).await);
    let elsewhere = target(BOB, rig.closed_port());
    assert!(!alice.port_refused(elsewhere, short).await);
    drop(carol);
    rig.kill(BOB).await;
    rig.kill(CAROL).await;
    // The result does not matter, because any packet triggers the ICMP error.
    alice.datagram(bob, hello()).await.ok();
    assert!(alice.closed_port_reported(bob, DEADLINE).await);
    assert!(alice.port_refused(bob, DEADLINE).await);
    assert!(alice.port_refused(to_carol, DEADLINE).await);
}

/// All operations find the node's working address, and only a closed port at that address counts. Another node at one
/// of the addresses is not mistaken for it.
pub(super) async fn the_address_that_answers_is_found(rig: &impl Rig) {
    let folder = tempfile::tempdir().unwrap();
    let (bytes, hash, script, mut datagrams) = blob_server(folder.path());
    let (alice, bob) = pair(rig, script);
    let carol = rig.start(CAROL, None, Script::default());
    let closed_port = rig.closed_port();
    let announced = target(BOB, closed_port);
    let addresses = vec![
        closed_port,
        carol.local_address(),
        rig.silent(),
        bob.address,
    ];
    alice.set_addresses(BOB, addresses);
    assert!(!alice.port_refused(announced, DEADLINE).await);
    for lane in [Lane::Raft, Lane::Client, Lane::Mesh] {
        let reply = ask(&alice, announced, lane, "hello").await;
        assert_eq!(reply.unwrap(), format!("{ALICE} {lane} 5"));
    }
    let payload = Bytes::from(vec![7; DATAGRAM_BYTES_MAX]);
    alice.datagram(announced, payload.clone()).await.unwrap();
    let (_, received) = timeout(DEADLINE, datagrams.recv()).await.unwrap().unwrap();
    assert_eq!(received, payload);
    let into = folder.path().join("blob");
    let fetched = alice
        .fetch(announced, BlobFetch::new(hash, &into, DEADLINE))
        .await;
    assert_eq!(fetched, Ok(bytes.len() as u64));
    assert_eq!(alice.identify(announced, DEADLINE).await, Ok(BOB));
    let short = Duration::from_millis(300);
    assert!(!alice.port_refused(announced, short).await);
    rig.kill(BOB).await;
    assert!(alice.port_refused(announced, DEADLINE).await);
}
