//! Tests membership changes and forced recovery on a running group.

use std::assert_matches;
use std::collections::BTreeMap;
use std::time::Duration;

use openraft::Membership;
use openraft::async_runtime::WatchReceiver as _;
use riftmesh_base::consensus::{MemberOrder, RaftRole};
use riftmesh_base::{FencingToken, LogIndex, Millis, NodeId};
use riftmesh_statemachine::job::JobPhase;
use riftmesh_statemachine::lock::LockVerb;
use riftmesh_statemachine::{Body, Command, Reply};
use riftmesh_storage::SavedSnapshot;
use tokio::time::{Instant, sleep};

use crate::epoch;
use crate::error::{MemberError, ProposeError, ReadError, RecoverError};
use crate::inspect;
use crate::members::MemberProgress;
use crate::recovery;
use crate::settings::{RaftStore, RaftTimings};
use crate::tests::cluster::{Group, SOON, address, submit, until, until_applied, voters};
use crate::types::Address;
use crate::wire::{Request, write_request};

/// Timings that promote learners after half a second, so that a test sees both the wait and the promotion.
fn timings() -> RaftTimings {
    RaftTimings {
        learner_steady: Millis(500),
        ..RaftTimings::default()
    }
}

/// Starts nodes 1 to 4, with 1 to 3 as voters.
async fn three_of_four() -> Group {
    let group = Group::empty(4, timings()).await;
    group.node(1).initialize(voters(3)).await.unwrap();
    let again = group.node(1).initialize(voters(3)).await.unwrap_err();
    assert_matches!(again, MemberError::Refused(reason) if reason.contains("has data"));
    group.leader_among(&[1, 2, 3]).await;
    group
}

fn add_voter(i: u64) -> MemberOrder {
    MemberOrder::AddVoter {
        node: NodeId(i),
        address: address(i).to_string(),
    }
}

fn remove(i: u64) -> MemberOrder {
    MemberOrder::Remove { node: NodeId(i) }
}

/// Repeats `order` on the current leader until it is done. Returns the reasons given for waiting.
async fn run_order(group: &Group, order: MemberOrder) -> Vec<String> {
    run_order_among(group, &[1, 2, 3, 4], order).await
}

/// Like [`run_order`], but looks for the leader only among `ids`.
async fn run_order_among(group: &Group, ids: &[u64], order: MemberOrder) -> Vec<String> {
    let deadline = Instant::now() + SOON;
    let mut waits = Vec::new();
    loop {
        let leader = group.leader_among(ids).await;
        let step = group.node(leader).change_members(order.clone(), None, SOON);
        match step.await {
            Ok(MemberProgress::Done(_)) => return waits,
            Ok(MemberProgress::Waiting(reason)) => waits.push(reason),
            Err(MemberError::NotLeader { .. }) => {}
            Err(error) => panic!("{order:?}: {error}"),
        }
        assert!(Instant::now() < deadline, "{order:?}: {waits:?}");
        sleep(Duration::from_millis(20)).await;
    }
}

/// Restores `saved` on the new node 5, starts it, and returns the snapshot's index.
async fn restore_on_5(group: &mut Group, saved: &SavedSnapshot) -> LogIndex {
    let (store, own) = (RaftStore::in_memory(), address(5).to_string());
    let restored = recovery::restore(&store, saved, 0, NodeId(5), own, 7, Millis(0));
    group.set_store(5, store);
    group.start(5).await;
    restored.unwrap()
}

fn voters_of(group: &Group, i: u64) -> Vec<u64> {
    let members = group.node(i).status().members;
    let voters = members.iter().filter(|member| member.voter);
    voters.map(|member| member.node.0).collect()
}

/// A fourth node joins as a learner, catches up, stays caught up and is promoted. Then the leader transfers leadership
/// and is removed. No acknowledged entry is lost, and each order is idempotent.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_joins_a_live_group_and_the_leader_leaves_it() {
    let mut group = three_of_four().await;
    for _ in 0..20 {
        group.propose(submit(3, 10)).await;
    }
    let began = Instant::now();
    let waits = run_order(&group, add_voter(4)).await;
    assert!(
        waits.iter().any(|wait| wait.contains("steady for")),
        "{waits:?}"
    );
    assert!(
        began.elapsed() >= Duration::from_millis(500),
        "{:?}",
        began.elapsed()
    );
    let leader = group.leader().await;
    assert_eq!(voters_of(&group, leader), [1, 2, 3, 4]);
    assert_eq!(run_order(&group, add_voter(4)).await, Vec::<String>::new());

    run_order(&group, remove(leader)).await;
    let next = group.leader_among(&group.followers(leader)).await;
    assert!(!voters_of(&group, next).contains(&leader));
    assert!(!group.node(next).status().joint);
    run_order(&group, remove(leader)).await;
    let (index, _) = group.node(next).propose(submit(1, 1), SOON).await.unwrap();
    group.crash(leader).await;
    group.all_agree_at(index).await;
    let refused = group.node(group.followers(next)[0]);
    let refused = refused.change_members(remove(next), None, SOON).await;
    assert_matches!(refused, Err(MemberError::NotLeader { .. }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn order_with_stale_membership_index_is_rejected() {
    let group = three_of_four().await;
    let leader = group.node(group.leader().await);
    let seen = leader.status().members_index;
    let learner = MemberOrder::AddLearner {
        node: NodeId(4),
        address: address(4).to_string(),
    };
    let wrong = leader
        .change_members(learner.clone(), Some(LogIndex(77)), SOON)
        .await;
    assert_matches!(&wrong, Err(MemberError::Refused(reason)) if reason.contains("not 77"));
    let done = leader.change_members(learner.clone(), seen, SOON).await;
    assert_matches!(done, Ok(MemberProgress::Done(_)));
    until("the members have changed", || {
        (leader.status().members_index > seen).then_some(())
    })
    .await;
    let late = leader.change_members(remove(4), seen, SOON).await;
    assert_matches!(late, Err(MemberError::Refused(_)));
    // An order that is already satisfied succeeds even with an outdated membership index.
    let again = leader.change_members(learner, seen, SOON).await;
    assert_matches!(again, Ok(MemberProgress::Done(_)));
}

/// An isolated leader does not know that it was removed. If ordered to add itself as a voter, it must not report
/// success from its stale membership.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deposed_leader_does_not_report_an_order_done() {
    let group = three_of_four().await;
    let old = group.leader().await;
    group.network.isolate(NodeId(old));
    let others: Vec<u64> = (1..=3).filter(|i| *i != old).collect();
    run_order_among(&group, &others, remove(old)).await;
    assert!(voters_of(&group, old).contains(&old), "it has not heard");
    let result = group.node(old).change_members(add_voter(old), None, SOON);
    let result = result.await;
    assert_matches!(result, Err(MemberError::NotLeader { .. }));
}

/// A leader that dies between the two halves of a change leaves a joint configuration; the next one finishes it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_finishes_a_joint_change() {
    let mut group = three_of_four().await;
    let old = group.leader().await;
    let core = group.node(old).0.core.clone();
    let (mut nodes, voters) = {
        let metrics = core.metrics();
        let metrics = metrics.borrow_watched();
        let members = metrics.membership_config.membership();
        let nodes: BTreeMap<_, _> = members.nodes().map(|(id, at)| (*id, at.clone())).collect();
        (nodes, members.get_joint_config()[0].clone())
    };
    nodes.insert(4, Address(address(4).to_string()));
    let more = voters.iter().copied().chain([4]).collect();
    let joint = Membership::new(vec![voters, more], nodes).unwrap();
    group.propose(submit(1, 1)).await;
    core.append_membership(joint, openraft::EntryPayload::Blank, [])
        .await
        .unwrap();
    group.crash(old).await;
    let next = until("the change is whole", || {
        let whole = |i: &u64| {
            let status = group.node(*i).status();
            status.has_quorum && !status.joint && voters_of(&group, *i).len() == 4
        };
        group.followers(old).into_iter().find(whole)
    })
    .await;
    assert_eq!(voters_of(&group, next), [1, 2, 3, 4]);
}

/// Two of three voters are lost and the third is force-recovered. It continues alone with all its data, rejects the
/// lost voters when they return, and adds a new node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forced_recovery_fences_off_the_lost_voters() {
    let mut group = three_of_four().await;
    let (index, _) = group.propose(submit(5, 10)).await;
    for i in 1..=3 {
        until_applied(group.node(i), index).await;
    }
    let jobs = group.node(1).read(|_, state| state.summary().jobs);
    for i in 1..=3 {
        group.crash(i).await;
    }
    let store = group.store(1);
    let before = recovery::holdings(&store).unwrap();
    assert_eq!(before.voters.len(), 3);
    assert!(before.last >= index, "{before:?}");
    let after = recovery::recover(&store, NodeId(1), address(1).to_string(), 7, Millis(0)).unwrap();
    assert_eq!((epoch::count(after.epoch), after.voters), (1, voters(1)));

    group.start(1).await;
    assert_eq!(group.leader_among(&[1]).await, 1);
    assert_eq!(group.node(1).read(|_, state| state.summary().jobs), jobs);
    let (index, _) = group.node(1).propose(submit(1, 1), SOON).await.unwrap();

    // The lost voters return and elect their own leader. It learns from node 1 that its epoch is superseded and rejects
    // writes, which would be lost.
    for i in 2..=3 {
        group.start(i).await;
    }
    let other = until("the lost ones have a leader that knows", || {
        let leads = |i: &u64| group.node(*i).status().role == RaftRole::Leader;
        let knows = |i: &u64| group.node(*i).is_superseded();
        (2..=3).filter(leads).find(knows)
    })
    .await;
    let refused = group.node(other).propose(submit(7, 1), SOON).await;
    assert_matches!(refused, Err(ProposeError::NotLeader { hint: None }));
    let read = group.node(other).linearizable(SOON).await;
    assert_matches!(read, Err(ReadError::NoLeader));
    let follower = 5 - other;
    let read = group.node(follower).linearizable(SOON).await;
    assert!(read.is_err(), "{read:?}");
    // Poll, because on an overloaded machine the last quorum ack may briefly be older than the election timeout.
    until("it goes on in its own epoch", || {
        let status = group.node(1).status();
        (status.has_quorum && status.epoch == after.epoch).then_some(())
    })
    .await;

    run_order_among(&group, &[1], add_voter(4)).await;
    assert_eq!(voters_of(&group, 1), [1, 4]);
    assert!(*group.node(4).applied().borrow() >= index);
    assert_eq!(group.node(4).status().epoch, after.epoch);
    assert_eq!(
        group
            .node(1)
            .read(|_, state| state.jobs_in(JobPhase::Ready)),
        6
    );
    let saved = store.snapshots.load().unwrap().unwrap();
    let again = recovery::restore(&store, &saved, 1, NodeId(9), String::new(), 7, Millis(0));
    assert_eq!(again, Err(RecoverError::NotEmpty));
}

/// Two survivors are recovered independently, giving two clusters with the same id and history. Ordering one to add the
/// other must not overwrite entries that the other has acknowledged since.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_recoveries_of_one_cluster_do_not_mix() {
    let mut group = Group::of(3, timings()).await;
    group.commit().await;
    for i in 1..=3 {
        group.crash(i).await;
    }
    for i in 1..=2 {
        let (store, random) = (group.store(i), i << 60);
        recovery::recover(&store, NodeId(i), address(i).to_string(), random, Millis(0)).unwrap();
        group.start(i).await;
        group.leader_among(&[i]).await;
    }
    let own = group.node(2).propose(submit(7, 1), SOON);
    let (own, _) = own.await.unwrap();
    let state = group.node(2).read(|_, state| state.hash());

    let added = group.node(1).change_members(add_voter(2), None, SOON).await;
    assert_matches!(added, Ok(MemberProgress::Waiting(_)));
    for (from, to) in [(1, 2), (2, 1)] {
        let request = Request::ReadIndex.within(group.node(from).status().epoch);
        let request = write_request(to, None, &request);
        let refused = group.node(to).handle(NodeId(from), request.into()).await;
        assert!(refused.unwrap_err().0.contains("two recoveries"));
    }
    let after = group.node(2).read(|index, state| (index, state.hash()));
    assert_eq!((after, voters_of(&group, 2)), ((own, state), vec![2]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_is_restored_into_an_empty_store() {
    let mut group = three_of_four().await;
    // Move past the first term, as nearly every real snapshot has.
    let (before, _) = group.propose(submit(5, 9)).await;
    for i in 1..=3 {
        until_applied(group.node(i), before).await;
    }
    let first = group.leader().await;
    group.node(first).transfer_leader(None, SOON).await.unwrap();
    group.propose(submit(6, 1)).await;
    let leader = group.leader().await;
    let index = group.node(leader).snapshot(SOON).await.unwrap();
    let saved = group.store(leader).snapshots.load().unwrap().unwrap();
    let (state, jobs) = group
        .node(leader)
        .read(|_, state| (state.hash(), state.summary().jobs));
    let seen = inspect::snapshot(&saved).unwrap();
    assert_eq!(seen.last.map(|(_, last)| last), Some(index));
    assert_eq!((seen.voters.len(), seen.state.hash()), (3, state));
    for i in 1..=4 {
        group.crash(i).await;
    }
    assert_eq!(restore_on_5(&mut group, &saved).await, index);
    assert_eq!(group.leader_among(&[5]).await, 5);
    assert_eq!(group.node(5).read(|_, state| state.summary().jobs), jobs);
    let (index, _) = group.node(5).propose(submit(1, 1), SOON).await.unwrap();
    // New entries survive a restart and replicate to other nodes.
    group.crash(5).await;
    group.start(5).await;
    assert_eq!(group.leader_among(&[5]).await, 5);
    until_applied(group.node(5), index).await;
    group.set_store(4, RaftStore::in_memory());
    group.start(4).await;
    run_order_among(&group, &[5], add_voter(4)).await;
    assert_eq!(voters_of(&group, 5), [4, 5]);
}

/// Acquires a free lock and returns its fencing token.
async fn locked(group: &Group, name: &str) -> FencingToken {
    let lock = LockVerb::Acquire {
        name: name.to_owned(),
        owner: "tester".to_owned(),
        ttl: Millis::from_secs(3_600),
    };
    let command = Command {
        origin: None,
        body: Body::Lock(lock),
    };
    match group.propose(command).await {
        (_, Reply::Locked { token, .. }) => token,
        (_, other) => panic!("{other}"),
    }
}

/// External resources reject fencing tokens lower than they have seen. Tokens granted after a recovery or restore must
/// exceed those that the lost voters granted in entries missing from the survivor and the backup.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_rise_over_a_recovery_and_a_restored_backup() {
    let mut group = Group::of(3, timings()).await;
    group.propose(submit(5, 10)).await;
    let leader = group.leader().await;
    group.node(leader).snapshot(SOON).await.unwrap();
    let backup = group.store(leader).snapshots.load().unwrap().unwrap();
    let survivor = group.followers(leader)[0];
    group.crash(survivor).await;
    for _ in 0..50 {
        group.propose(submit(1, 10)).await;
    }
    let before = locked(&group, "before").await;
    for i in (1..=3).filter(|i| *i != survivor) {
        group.crash(i).await;
    }

    let own = address(survivor).to_string();
    recovery::recover(&group.store(survivor), NodeId(survivor), own, 7, Millis(0)).unwrap();
    group.start(survivor).await;
    let recovered = locked(&group, "recovered").await;
    assert!(recovered > before, "{recovered} after {before}");
    group.crash(survivor).await;

    restore_on_5(&mut group, &backup).await;
    let restored = locked(&group, "restored").await;
    assert!(restored > before, "{restored} after {before}");
}
