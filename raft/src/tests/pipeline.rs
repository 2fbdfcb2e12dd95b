//! Tests pipelined appends.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, stream};
use openraft::errors::RPCError;
use openraft::network::{RPCOption, RaftNetworkFactory as _, RaftNetworkV2 as _};
use riftmesh_base::{NodeId, Seed, decode, encode};
use riftmesh_transport::memory::MemoryNetwork;
use riftmesh_transport::{BoxFuture, Handler, Lane, Link as _, Peer, Refused};
use tokio::sync::{Barrier, watch};
use tokio::time::{sleep, timeout};

use crate::copy_detection::{RunRecord, RunTracker};
use crate::disk::Disk;
use crate::epoch::Epoch;
use crate::network::{Answer, Network};
use crate::pipeline::{LogEnds, delay_notices};
use crate::tests::cluster::{SOON, address};
use crate::tests::malformed_requests::{answer, append, id, member, message};
use crate::types::Address;
use crate::wire::{Appended, Request, Response, read_request};

fn is_success(reply: &Result<Bytes, Refused>) -> bool {
    let response = reply.as_ref().map(|bytes| decode(bytes).unwrap());
    matches!(response, Ok(Response::Append(Appended::Success)))
}

#[tokio::test]
async fn early_append_waits_for_its_predecessor() {
    let node = member().await;
    let send = async |request| answer(&node, NodeId(1), message(4, request)).await;
    let (third, second, first) = tokio::join!(
        send(Request::AppendNext(append(11..13))),
        send(Request::AppendNext(append(9..11))),
        send(Request::Append(append(7..9))),
    );
    assert!([&first, &second, &third].into_iter().all(is_success));
}

/// An append whose predecessor never arrives is rejected and does not block the leader's retry.
#[tokio::test]
async fn append_without_predecessor_is_rejected() {
    let node = member().await;
    let send = async |request| answer(&node, NodeId(1), message(4, request)).await;
    let early = send(Request::AppendNext(append(9..11))).await;
    let response = decode(&early.unwrap()).unwrap();
    assert_matches!(response, Response::Append(Appended::Conflict));
    assert!(is_success(&send(Request::Append(append(7..9))).await));
    assert!(is_success(&send(Request::AppendNext(append(9..11))).await));
}

/// A mock follower that waits for two appends and responds to the second with `second`.
struct InPairs {
    both: Barrier,
    second: Appended,
}

impl Handler for InPairs {
    fn call(&self, _: Peer, _: Lane, request: Bytes) -> BoxFuture<'_, Result<Bytes, Refused>> {
        Box::pin(async move {
            self.both.wait().await;
            let answer = match read_request(&request).unwrap().2 {
                Request::AppendNext(_) => self.second,
                _ => Appended::Success,
            };
            Ok(encode(&Response::Append(answer)).into())
        })
    }
}

/// Pipelines two appends and returns the results that the leader sees if the second gets the response `second`.
async fn leader_results(second: Appended) -> Vec<Answer> {
    let network = MemoryNetwork::new(Seed(1));
    let follower = network.link(NodeId(4), address(4));
    let both = Barrier::new(2);
    follower.serve(Arc::new(InPairs { both, second }));
    let leader = network.link(NodeId(1), address(1));
    let lives = Arc::new(RunTracker::new(NodeId(1), RunRecord::default()));
    lives.enter();
    let mut factory = Network::new(
        leader,
        Disk::Threads,
        Epoch::default(),
        SOON,
        lives,
        watch::Sender::default().subscribe(),
    );
    let mut client = factory
        .new_client(4, &Address(address(4).to_string()))
        .await;
    let appends = stream::iter([append(7..9), append(9..11)]);
    let option = RPCOption::new(Duration::from_secs(1));
    let answers = client.stream_append(appends, option).await.unwrap();
    timeout(SOON, answers.collect()).await.expect("answers")
}

#[tokio::test]
async fn the_next_append_does_not_wait_for_an_answer() {
    let answers = leader_results(Appended::Success).await.into_iter();
    let matching: Vec<_> = answers.map(|a| a.unwrap().unwrap()).collect();
    assert_eq!(matching, [Some(id(8)), Some(id(10))]);
}

/// A follower that rejects an early append and then accepts its predecessor has lost no data. The leader must retry
/// instead of reporting a log reversion, on which openraft panics with debug assertions.
#[tokio::test]
async fn early_append_is_retried() {
    let answers = leader_results(Appended::Conflict).await;
    assert_matches!(&answers[0], Ok(Ok(matching)) if *matching == Some(id(8)));
    assert_matches!(&answers[1..], [Err(RPCError::Network(_))]);
}

#[tokio::test(start_paused = true)]
async fn a_commit_waits_briefly_for_an_entry_and_nothing_else_waits() {
    let log = watch::Sender::new(LogEnds {
        last: 8,
        committed: 0,
    });
    let appends = stream::iter([7..9, 9..11, 11..11].map(append));
    let mut appends = Box::pin(delay_notices(appends, log.subscribe()));
    let mut is_ready = || appends.next().now_or_never().is_some();
    assert!(is_ready());
    log.send_modify(|ends| ends.committed = 8);
    assert!(!is_ready());
    log.send_modify(|ends| ends.last = 10);
    assert!(is_ready(), "an entry does not wait");
    log.send_modify(|ends| ends.committed = 10);
    assert!(!is_ready());
    sleep(Duration::from_millis(2)).await;
    assert!(is_ready(), "no entry has come");
    assert!(is_ready(), "a heartbeat's stream ends at once");
}
