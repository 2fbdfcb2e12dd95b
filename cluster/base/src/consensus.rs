//! Status reports and membership change requests for the Raft group.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{LogIndex, Millis, NodeId, Term};

/// The id and address of a leader whose quorum is confirmed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderHint {
    pub node: NodeId,
    /// `host:port` of the leader's QUIC endpoint.
    pub address: String,
}

/// A node's current role in the Raft group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RaftRole {
    /// Accepts proposals.
    Leader,
    /// Follows a leader, and votes.
    Follower,
    /// Asks for votes.
    Candidate,
    /// Follows without a vote, or belongs to no group yet.
    Learner,
    /// Raft has shut down on this node.
    Stopped,
}

impl fmt::Display for RaftRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// A member of the Raft group. Replication progress is `None` unless the leader made the report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MemberStatus {
    /// The member's id.
    pub node: NodeId,
    /// The member's `host:port` as recorded in the log. User-facing responses hold its current address instead.
    pub address: String,
    /// True for a voter, false for a learner.
    pub voter: bool,
    /// The last entry known to be replicated to the member.
    pub matched: Option<LogIndex>,
    /// The number of entries by which the member trails the leader's log.
    pub lag: Option<u64>,
    /// The time since the member last responded to the leader.
    pub contact_age: Option<Millis>,
}

/// One node's view of the Raft group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RaftStatus {
    /// The id of the reporting node.
    pub node: NodeId,
    /// The node's current role.
    pub role: RaftRole,
    /// The cluster's epoch, which changes with each forced recovery from a single node.
    #[serde(default)]
    pub epoch: u64,
    /// The newest term whose vote is durable.
    pub term: Term,
    /// The leader of this term, if known. May be stale unless `has_quorum` is true.
    pub leader: Option<NodeId>,
    /// On the leader, the time since the last ack from a quorum. On other nodes, the time since the last message from
    /// the leader.
    pub quorum_ack_age: Option<Millis>,
    /// True if the leader's quorum is confirmed: `quorum_ack_age` is known and shorter than an election timeout.
    pub has_quorum: bool,
    /// True if this node belongs to a group. False for a new node until it is initialised or added.
    pub initialised: bool,
    /// The members, sorted by id.
    pub members: Vec<MemberStatus>,
    /// The index of the current membership entry, used to compare-and-set membership changes.
    pub members_index: Option<LogIndex>,
    /// True during joint consensus, when commits need a quorum of both the old and the new voters.
    #[serde(default)]
    pub joint: bool,
    /// The last entry in this node's log.
    pub last_log: Option<LogIndex>,
    /// The last entry this node knows to be committed.
    pub committed: Option<LogIndex>,
    /// The last entry applied to this node's state.
    pub applied: Option<LogIndex>,
    /// The last entry covered by this node's snapshot.
    pub snapshot: Option<LogIndex>,
    /// The last entry removed from this node's log.
    pub purged: Option<LogIndex>,
    /// The median duration of this node's recent log writes in microseconds, including fsync.
    pub sync_p50_micros: u64,
    /// The 99th percentile of the same durations, in microseconds.
    pub sync_p99_micros: u64,
    /// The fatal error that stopped Raft on this node, if any. The process should then exit.
    pub dead: Option<String>,
}

impl RaftStatus {
    /// Returns true if this node is the leader and its quorum is confirmed. A leader without a confirmed quorum may
    /// already have been replaced.
    pub fn leads(&self) -> bool {
        self.role == RaftRole::Leader && self.has_quorum
    }

    /// Returns the number of voters that can fail without losing the quorum. Counts all configured voters, including
    /// unresponsive ones.
    pub fn failure_tolerance(&self) -> usize {
        let voters = self.members.iter().filter(|member| member.voter).count();
        voters.saturating_sub(1) / 2
    }

    pub fn hint(&self) -> Option<LeaderHint> {
        let leader = self.leader.filter(|_| self.has_quorum)?;
        let member = self.members.iter().find(|member| member.node == leader)?;
        Some(LeaderHint {
            node: leader,
            address: member.address.clone(),
        })
    }
}

impl fmt::Display for RaftStatus {
    /// `leader 000000000000000a (term 12, quorum ack 41ms ago, confirmed)` or `leader unknown (...)`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let term = self.term;
        match (self.leader, self.quorum_ack_age) {
            (Some(leader), Some(age)) if self.has_quorum => write!(
                f,
                "leader {leader} (term {term}, quorum ack {age} ago, confirmed)"
            ),
            (Some(leader), Some(age)) => {
                write!(f, "leader unknown ({leader} claimed it {age} ago)")
            }
            (Some(leader), None) => {
                write!(
                    f,
                    "leader unknown ({leader} claims term {term}, unconfirmed)"
                )
            }
            (None, _) => write!(f, "leader unknown (term {term}, {})", self.role),
        }
    }
}

/// An order to change the Raft group's members or its leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MemberOrder {
    /// Adds a member that follows the log without a vote.
    AddLearner {
        /// The node to add.
        node: NodeId,
        /// `host:port` of its QUIC endpoint.
        address: String,
    },
    /// Adds a node as a learner, and makes it a voter once it has caught up and stayed caught up.
    AddVoter {
        /// The node to add.
        node: NodeId,
        /// `host:port` of its QUIC endpoint.
        address: String,
    },
    /// Removes a voter or learner. A leader transfers leadership before it is removed.
    Remove {
        /// The node to remove.
        node: NodeId,
    },
    /// Transfers leadership to another voter.
    MoveLeader {
        /// The new leader, or `None` for the most up-to-date voter.
        to: Option<NodeId>,
    },
    /// Swaps a voter and a learner in one membership change, whose quorum needs neither of them. The change starts once
    /// the learner has caught up and stayed caught up.
    Replace {
        /// The voter that becomes a learner.
        gone: NodeId,
        /// The learner that becomes a voter.
        by: NodeId,
    },
}

/// A human-readable status of autopilot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AutopilotReport {
    /// True if autopilot may change the members (the `autopilot.enabled` setting).
    pub enabled: bool,
    /// The condition that autopilot is waiting for or that an operator must fix. `None` while the voters are healthy.
    pub problem: Option<String>,
    /// A description of the last change that autopilot requested while this node was the leader.
    pub last: Option<String>,
}
