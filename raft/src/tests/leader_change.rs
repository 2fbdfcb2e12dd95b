//! Tests two races that a change of leader opens.

use std::assert_matches;

use riftmesh_base::NodeId;
use riftmesh_base::consensus::MemberOrder;

use crate::members::MemberProgress;
use crate::node::RaftNode;
use crate::pipeline::Append;
use crate::settings::RaftTimings;
use crate::tests::cluster::{Group, SOON, address, submit, until};
use crate::tests::malformed_requests::{answer, append, member, message};
use crate::types::{LogId, Vote};
use crate::wire::Request;

/// Returns a follower of term 1 whose entries 7 and 8 are not committed.
async fn follower_with_uncommitted_entries() -> RaftNode {
    let node = member().await;
    let request = message(4, Request::Append(append(7..9)));
    answer(&node, NodeId(1), request).await.unwrap();
    node
}

/// Returns what a replication stream of term 1 builds if its thread stalls between checking that it leads and reading
/// the commit index, while its node loses entries 7 and 8 to term 2, leads again in term 3, and commits entry 9.
fn append_of_a_stalled_stream() -> Append {
    Append {
        leader_commit: Some(LogId::new(Vote::new(3, 1).leader_id, 9)),
        ..append(9..9)
    }
}

async fn committed(node: &RaftNode) -> Option<u64> {
    let look = node
        .0
        .core
        .with_raft_state(|state| state.local_committed().map(|id| id.index));
    look.await.unwrap()
}

/// The leader may run an older release, which sends such appends.
#[tokio::test]
async fn a_follower_refuses_the_commit_index_of_a_later_term() {
    let follower = follower_with_uncommitted_entries().await;
    let request = message(4, Request::Append(append_of_a_stalled_stream()));
    let reply = answer(&follower, NodeId(1), request).await;
    assert_eq!(committed(&follower).await, Some(6));
    assert!(reply.is_err());
}

/// A change that began before could be chosen beside an uncommitted change of the last leader.
#[tokio::test]
async fn a_new_leader_changes_members_only_after_committing_an_entry_of_its_term() {
    let group = Group::of(3, RaftTimings::patient()).await;
    group.commit().await;
    let old = group.leader().await;
    let new = group.followers(old)[0];
    group.lose_entries(true);
    group
        .node(old)
        .0
        .core
        .trigger()
        .transfer_leader(new)
        .await
        .unwrap();
    let leader = group.node(new);
    until("the new leader", || leader.status().leads().then_some(())).await;

    let members = leader.status().members_index;
    let order = MemberOrder::AddLearner {
        node: NodeId(4),
        address: address(4).to_string(),
    };
    let outcome = leader.change_members(order.clone(), None, SOON).await;
    assert_eq!(leader.status().members_index, members);
    assert_matches!(outcome, Ok(MemberProgress::Waiting(_)));

    group.lose_entries(false);
    group.propose(submit(1, 10)).await;
    leader.change_members(order, None, SOON).await.unwrap();
    assert!(leader.status().members_index > members);
}
