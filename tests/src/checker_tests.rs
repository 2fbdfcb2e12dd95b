//! Unit tests of the checker, on which every simulation depends.

use riftmesh_base::{BlobHash, LogIndex, NodeId, Term};
use riftmesh_raft::stored_log::{StoredEntry, StoredVote};
use riftmesh_raft::{RaftRole, RaftStatus};

use crate::checker::{Checker, LeaderId, Observation, SafetyBreach};
use crate::disk::LogView;

/// Returns a log with one entry from each of these leaders.
fn log(leaders: &[LeaderId]) -> LogView {
    let lines = (1..).zip(leaders).map(|(index, &(term, leader))| {
        let hash = BlobHash::of(format!("{index} {term} {leader}").as_bytes());
        let line = StoredEntry {
            index: LogIndex(index),
            term,
            leader,
            hash,
            voters: None,
            commands: None,
        };
        (index, line)
    });
    LogView {
        lines: lines.collect(),
        purged: 0,
        vote: Some(StoredVote {
            term: Term(9),
            node: NodeId(0),
            committed: true,
        }),
    }
}

/// Returns the status of a voter whose leader is `leader_id` and whose commit index is `committed`.
fn status(node: u64, leader_id: LeaderId, committed: u64) -> RaftStatus {
    let index = Some(LogIndex(committed));
    RaftStatus {
        node: NodeId(node),
        role: if leader_id.1 == NodeId(node) {
            RaftRole::Leader
        } else {
            RaftRole::Follower
        },
        epoch: 0,
        term: leader_id.0,
        leader: Some(leader_id.1),
        quorum_ack_age: None,
        has_quorum: false,
        initialised: true,
        members: Vec::new(),
        members_index: None,
        joint: false,
        last_log: index,
        committed: index,
        applied: index,
        snapshot: None,
        purged: None,
        sync_p50_micros: 0,
        sync_p99_micros: 0,
        dead: None,
    }
}

/// Shows these voters to a checker one at a time, and returns the leader completeness violations.
fn incomplete(voters: &[(u64, LeaderId, u64, &LogView)]) -> Vec<SafetyBreach> {
    let mut checker = Checker::default();
    for &(node, leader_id, committed, log) in voters {
        checker.check_tick(&[Observation {
            node: NodeId(node),
            generation: 1,
            status: Some(status(node, leader_id, committed)),
            accepted: log,
            durable: log,
        }]);
    }
    let found = checker.breaches().iter();
    let is_wanted = |breach: &&SafetyBreach| matches!(breach, SafetyBreach::Incomplete { .. });
    found.filter(is_wanted).cloned().collect()
}

const FIRST: LeaderId = (Term(2), NodeId(1));
const LOWER: LeaderId = (Term(3), NodeId(2));
const HIGHER: LeaderId = (Term(3), NodeId(5));

/// Two nodes are elected in one term, the lower id first. The higher id then commits an entry of the previous leader,
/// which the lower id was not required to have.
#[test]
fn earlier_leader_may_lack_a_later_commit() {
    let (long, short) = (log(&[FIRST, FIRST]), log(&[FIRST]));
    let seen = [(5, HIGHER, 2, &long), (2, LOWER, 1, &short)];
    assert_eq!(incomplete(&seen), []);
}

#[test]
fn later_leader_must_have_committed_entries() {
    let (long, short) = (log(&[FIRST, FIRST]), log(&[FIRST]));
    let seen = [(2, LOWER, 2, &long), (5, HIGHER, 1, &short)];
    let breach = SafetyBreach::Incomplete {
        node: NodeId(5),
        leader_id: HIGHER,
        index: LogIndex(2),
    };
    assert_eq!(incomplete(&seen), [breach]);
}

/// Entry 2 removes nodes 3 and 4 from the voters. Node 1, which the checker sees first, has it only in a snapshot.
#[test]
fn a_change_of_voters_counts_although_a_snapshot_hides_it_from_one_node() {
    let mut whole = log(&[FIRST; 3]);
    for (index, voters) in [(1, 1..=4), (2, 1..=2)] {
        whole.lines.get_mut(&index).unwrap().voters = Some(vec![voters.map(NodeId).collect()]);
    }
    let mut purged = whole.clone();
    (purged.lines, purged.purged) = (purged.lines.split_off(&3), 2);
    let observe = |node, committed, log| Observation {
        node: NodeId(node),
        generation: 1,
        status: Some(status(node, LOWER, committed)),
        accepted: log,
        durable: log,
    };
    let mut checker = Checker::default();
    checker.check_tick(&[1, 2, 3].map(|node| observe(node, 1, &whole)));
    for committed in [1, 3] {
        checker.check_tick(&[observe(1, 3, &purged), observe(2, committed, &whole)]);
    }
    assert_eq!(checker.committed(), 3);
    assert_eq!(checker.breaches(), []);
}
