//! Tests of how commands are packed into entries.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use super::cluster::{Group, SOON, TroubledLog, submit, until};
use crate::{ProposeError, RaftTimings};

/// Proposes `first` commands together, and three more one by one while their entry cannot commit. Returns how many
/// entries after the first each of the three is.
async fn entries_behind(first: usize) -> Vec<u64> {
    let log = Arc::new(TroubledLog::default());
    let group = Group::alone_on(log.clone()).await;
    let before = group.propose(submit(1, 1)).await.0;
    let propose = |count| {
        let (node, commands) = (group.node(1).clone(), vec![submit(1, 1); count]);
        tokio::spawn(async move { node.propose_all(&commands, SOON).await.unwrap().0.0 })
    };
    let appended = |count| {
        let last = group.node(1).status().last_log?;
        (last.0 >= before.0 + count).then_some(())
    };

    let gate = log.gate.lock().await;
    let first = propose(first);
    until("the first entry", || appended(1)).await;
    let mut later = Vec::new();
    for _ in 0..3 {
        later.push(propose(1));
        // The runtime has one thread, so the command is queued before the sleep ends.
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    until("a second entry before the commit", || appended(2)).await;
    drop(gate);

    let first = first.await.unwrap();
    let later = futures::future::try_join_all(later).await.unwrap();
    later.into_iter().map(|index| index - first).collect()
}

#[tokio::test]
async fn a_second_entry_waits_until_it_is_as_large_as_the_first() {
    assert_eq!(entries_behind(3).await, [1, 1, 1]);
}

#[tokio::test]
async fn a_lone_command_does_not_wait_for_another() {
    assert_eq!(entries_behind(1).await[0], 1);
}

#[tokio::test]
async fn a_deposed_leader_redirects_although_its_entry_is_undecided() {
    let group = Group::of(3, RaftTimings::patient()).await;
    let before = group.commit().await;
    let old = group.leader().await;
    let node = group.node(old).clone();
    group.lose_entries(true);
    let proposer = node.clone();
    tokio::spawn(async move { proposer.propose_all(&vec![submit(1, 1); 3], SOON).await });
    until("the entry", || {
        node.status().last_log.filter(|last| *last > before)
    })
    .await;

    let waiting = node.propose(submit(1, 1), SOON);
    // A higher term deposes it, and no entry of that term arrives to replace its own.
    let fall = async {
        node.0.core.runtime_config().elect(false);
        let rival = group.node(group.followers(old)[0]);
        rival.0.core.trigger().elect(false).await.unwrap();
    };

    let (outcome, ()) = tokio::join!(waiting, fall);
    assert_matches!(outcome, Err(ProposeError::NotLeader { .. }));
}
