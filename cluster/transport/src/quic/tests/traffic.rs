//! Tests of per-peer traffic counters.

use super::*;
use crate::{BlobFetch, OversizeCounts, PeerTraffic};

/// Both ends attribute calls, blob requests, datagrams and bytes to the right peer, and keep the counts after the
/// connection closes. An oversized datagram is counted and not sent.
#[tokio::test]
async fn both_ends_count_the_same() {
    let authority = authority();
    let [alice, mut echo, carol] =
        [1, 2, 3].map(|node| Echo::start(&issue(&authority, node, Role::Voter)));
    let (alice, bob, carol) = (alice.link, echo.link, carol.link);
    assert_eq!(alice.traffic(bob.node()), None);
    let sizes = [1, 100, 100_000, 300_000];
    for size in sizes {
        let request = Bytes::from(vec![0; size]);
        let call = alice.call(target(&bob), Lane::Client, request, DEADLINE);
        assert_eq!(call.await.unwrap().len(), size);
    }
    let folder = tempfile::tempdir().unwrap();
    let into = folder.path().join("blob");
    let fetched = alice.fetch(
        target(&bob),
        BlobFetch::new(BlobHash([7; 32]), &into, DEADLINE),
    );
    assert!(fetched.await.is_err(), "there is none");
    for _ in 0..3 {
        alice.datagram(target(&bob), "x".into()).await.unwrap();
        timeout(DEADLINE, echo.datagrams.recv()).await.unwrap();
    }
    let long = Bytes::from(vec![0; DATAGRAM_BYTES_MAX + 1]);
    let refused = alice.datagram(target(&bob), long).await;
    assert_matches!(refused, Err(CallError::TooLarge { .. }));
    let call = hello(&carol, target(&bob));
    call.await.unwrap();

    let sent = alice.traffic(bob.node()).unwrap();
    let total: usize = sizes.iter().sum();
    assert!(sent.bytes_sent as usize > total, "{sent:?}");
    assert!(sent.bytes_received as usize > total, "{sent:?}");
    assert_eq!((sent.calls_made, sent.calls_answered), (5, 0));
    assert_eq!((sent.datagrams_sent, sent.datagrams_received), (3, 0));
    let got = bob.traffic(alice.node()).unwrap();
    assert!(got.bytes_received as usize > total, "{got:?}");
    assert_eq!((got.calls_made, got.calls_answered), (0, 5));
    assert_eq!((got.datagrams_sent, got.datagrams_received), (0, 3));
    let small = bob.traffic(carol.node()).unwrap();
    assert_eq!(small.calls_answered, 1);
    assert!((small.bytes_received as usize) < total, "{small:?}");
    assert_eq!(bob.total_traffic().calls_answered, 6);
    let refused = OversizeCounts {
        refused: 1,
        ..OversizeCounts::default()
    };
    assert_eq!(alice.oversize(), refused);

    alice.close().await;
    let gone = |now: PeerTraffic| now.bytes_received >= got.bytes_received;
    assert!(bob.traffic(alice.node()).is_some_and(gone));
    let sent_now = alice.traffic(bob.node()).unwrap();
    assert!(sent_now.bytes_sent >= sent.bytes_sent);
}
