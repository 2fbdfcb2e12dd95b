//! Tests voters that are restarted or restored from a backup.

use std::assert_matches;
use std::time::Duration;

use riftmesh_base::NodeId;
use riftmesh_transport::Refused;
use tokio::time::{sleep, timeout};

use crate::error::OpenError;
use crate::settings::{RaftStore, RaftTimings};
use crate::tests::cluster::{Group, SOON, submit, until};
use crate::tests::malformed_requests::{answer, append, member, message};
use crate::wire::Request;

/// A directory restored from a backup lacks the later votes and acks. The other voters know a later run, so the
/// restored voter stops permanently.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_from_a_backup_does_not_vote() {
    let mut group = Group::of(3, RaftTimings::default()).await;
    let victim = group.followers(group.leader().await)[0];
    let backup = RaftStore {
        lives: group.store(victim).lives.copy(),
        ..group.store(victim)
    };
    group.crash(victim).await;
    group.start(victim).await;
    group.commit().await;
    group.crash(victim).await;
    group.set_store(victim, backup);
    group.start(victim).await;
    let reason = timeout(SOON, group.node(victim).death()).await;
    let reason = reason.expect("it ends");
    assert!(reason.contains("a data directory was copied"), "{reason}");
    assert!(reason.contains("raft remove-voter"), "{reason}");
    group.propose(submit(1, 10)).await;
    group.crash(victim).await;
    let again = group.try_start(victim).await;
    assert_matches!(again, Err(OpenError::Copied(_)));
}

/// With one other voter in reach, a copy cannot know whether the original has a quorum with the third.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copied_files_vote_only_after_both_other_voters_accept_them() {
    let mut group = Group::of(3, RaftTimings::default()).await;
    let copy_files = async |group: &mut Group| {
        group.crash(1).await;
        let mut store = group.store(1);
        store.lives = store.lives.copy_files();
        group.set_store(1, store);
        group.start(1).await;
    };
    group.commit().await;
    // An in-memory store has no creation time until it is copied once.
    copy_files(&mut group).await;
    group.commit().await;

    group.crash(3).await;
    copy_files(&mut group).await;
    sleep(Duration::from_secs(5)).await;
    for voter in [1, 2] {
        assert!(
            group
                .node(voter)
                .propose(submit(1, 10), Duration::from_millis(500))
                .await
                .is_err()
        );
    }
    group.start(3).await;
    group.commit().await;
    assert!(!group.store(1).lives.is_relocated());
}

/// Restarting all voters together, or one voter repeatedly, never makes a voter look like its own copy.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_voter_is_not_taken_for_a_copy() {
    let mut group = Group::of(3, RaftTimings::default()).await;
    for _ in 0..2 {
        for i in 1..=3 {
            group.crash(i).await;
        }
        for i in 1..=3 {
            group.start(i).await;
        }
        group.commit().await;
    }
    let alone = group.followers(group.leader().await)[0];
    for _ in 0..5 {
        group.crash(alone).await;
        group.start(alone).await;
    }
    group.commit().await;
}

/// After a split brain, the losing side must not continue the other side's log on top of its own state.
#[tokio::test]
async fn append_that_replaces_an_applied_entry_is_refused() {
    let node = member().await;
    let send = async |rpc| answer(&node, NodeId(1), message(4, Request::Append(rpc))).await;
    let mut rpc = append(7..9);
    rpc.leader_commit = Some(rpc.entries[1].log_id);
    send(rpc.clone()).await.unwrap();
    until("the entries are applied", || {
        (node.metrics().last_applied == rpc.leader_commit).then_some(())
    })
    .await;
    send(rpc.clone()).await.unwrap();

    rpc.vote.leader_id.term += 1;
    rpc.entries[1].log_id.leader_id.term += 1;
    let Refused(reason) = send(rpc).await.unwrap_err();
    assert!(reason.contains("committed entry 8"), "{reason}");
}
