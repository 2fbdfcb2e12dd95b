//! Tests with a disk that loses acknowledged writes.

use std::assert_matches;

use riftmesh_base::NodeId;
use riftmesh_storage::{LogHead, LogOp};
use tokio::time::timeout;

use crate::error::OpenError;
use crate::settings::{RaftStore, RaftTimings};
use crate::tests::cluster::{Group, SOON, submit, until, without_elections};

/// Rolls a log back to an earlier head without its voter knowing.
fn roll_back(store: &RaftStore, to: LogHead) {
    let (_, last) = to.entries.expect("entries");
    let committed = to.committed.expect("a commit mark");
    let ops = [LogOp::TruncateFrom(last + 1), LogOp::Committed(committed)];
    store.log.write(&ops).unwrap();
}

/// Commits an entry and waits until `follower` has applied and acknowledged it. Applying alone is not enough, because a
/// follower can apply an entry that its disk thread has yet to write.
async fn replicate_to(group: &Group, leader: u64, follower: u64) {
    let index = group.commit().await;
    until("the follower's ack", || {
        let mut members = group.node(leader).status().members.into_iter();
        members.find(|member| member.node == NodeId(follower) && member.matched >= Some(index))
    })
    .await;
}

/// A voter that restarts without entries it acknowledged stops and cannot start again. The leader stays in its term,
/// even with debug assertions enabled, and the cluster keeps serving.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voter_that_lost_acked_entries_stops_permanently() {
    // Only the leader that received the ack can detect the loss, so it must stay leader even on a busy machine.
    let timings = without_elections(RaftTimings::default());
    let mut group = Group::of(3, timings).await;
    let leader = group.leader().await;
    let victim = group.followers(leader)[0];
    // A commit mark is written together with the next entry.
    for _ in 0..2 {
        replicate_to(&group, leader, victim).await;
    }
    let before = group.store(victim).log.head().unwrap();
    replicate_to(&group, leader, victim).await;
    let term = group.node(leader).status().term;
    group.crash(victim).await;
    roll_back(&group.store(victim), before);
    group.start(victim).await;

    let reason = timeout(SOON, group.node(victim).death()).await;
    let reason = reason.expect("the voter stops");
    assert!(reason.contains("does not vote again"), "{reason}");
    group.propose(submit(1, 10)).await;
    let status = group.node(leader).status();
    assert_eq!((status.term, status.dead), (term, None));
    group.crash(victim).await;
    let again = group.try_start(victim).await;
    assert_matches!(again, Err(OpenError::Forgotten(_)));
}
