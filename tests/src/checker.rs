//! Checks Raft's safety invariants.
//!
//! The checker sees every voter's log and status at each tick, and compares them with all earlier observations. It
//! covers logs, votes and quorums. The oracle covers the meaning of commands.
//!
//! openraft identifies a leader by term *and* node id, so a term can have several leaders, with a higher node id
//! superseding a lower one. [`LeaderId`] therefore takes the place of the Raft paper's term.

use std::collections::{BTreeMap, BTreeSet};

use riftmesh_base::{BlobHash, LogIndex, NodeId, Term};
use riftmesh_raft::stored_log::{StoredEntry, StoredVote};
use riftmesh_raft::{RaftRole, RaftStatus};

use crate::disk::LogView;

/// Identifies a leader by its term and its node id.
pub type LeaderId = (Term, NodeId);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SafetyBreach {
    /// Election safety: a node leads with the same leader id again after a restart, or with another node's leader id.
    #[error(
        "election safety: {node} leads {leader_id:?} in generation {generation}, as it did in generation {earlier}"
    )]
    LedAgain {
        node: NodeId,
        leader_id: LeaderId,
        /// The node's restart counter.
        generation: u64,
        /// The restart counter when this leader id was first seen.
        earlier: u64,
    },
    /// Log matching: two entries with the same index and leader id differ, or their predecessors do.
    #[error(
        "log matching: {node} holds another entry {index} of {leader_id:?} than was seen before"
    )]
    Mismatch {
        node: NodeId,
        index: LogIndex,
        leader_id: LeaderId,
    },
    /// Leader completeness: a new leader lacks an entry that was committed before.
    #[error("leader completeness: {node} leads {leader_id:?} without the committed entry {index}")]
    Incomplete {
        node: NodeId,
        leader_id: LeaderId,
        index: LogIndex,
    },
    /// A committed entry was replaced by another.
    #[error(
        "state machine safety: entry {index} is committed on {node} and was committed otherwise before"
    )]
    Changed { node: NodeId, index: LogIndex },
    /// The newest committed entry is not durable on a quorum.
    #[error("entry {index} is committed and durable only on {holders:?}")]
    NoQuorum {
        index: LogIndex,
        /// The nodes on which the entry is durable.
        holders: Vec<NodeId>,
    },
    /// A monotonic value decreased.
    #[error("{what} of {node} fell from {before} to {after}")]
    Decreased {
        /// Term, vote, commit, applied or snapshot index.
        what: &'static str,
        node: NodeId,
        before: String,
        after: String,
    },
    /// A node acts in a term that it would not remember after a crash.
    #[error("{node} acts in term {term}, its durable vote is {durable:?}")]
    VoteNotDurable {
        node: NodeId,
        /// The term that the node reports.
        term: Term,
        /// The vote that would survive a crash.
        durable: Option<StoredVote>,
    },
    /// A node violates `purged <= snapshot <= applied <= committed`.
    #[error("{node} has {what}")]
    IndexOrder { node: NodeId, what: String },
    /// Raft stopped with a fatal error that no injected fault explains.
    #[error("consensus died on {node}: {reason}")]
    Died { node: NodeId, reason: String },
}

/// The state of one voter at one tick.
pub struct Observation<'a> {
    pub node: NodeId,
    /// The voter's restart counter.
    pub generation: u64,
    /// The status that the voter reports. `None` while it is down.
    pub status: Option<RaftStatus>,
    /// The log as the voter sees it, including unsynced writes.
    pub accepted: &'a LogView,
    /// The log that would survive a crash.
    pub durable: &'a LogView,
}

/// The values last observed on a voter.
#[derive(Debug, Default)]
struct LastSeen {
    generation: u64,
    term: Term,
    committed: u64,
    applied: u64,
    snapshot: u64,
    vote: Option<StoredVote>,
    /// The last entry that was compared. While it is unchanged, so are all earlier entries.
    compared: Option<(u64, BlobHash)>,
}

/// A committed entry.
#[derive(Debug)]
struct Committed {
    /// The leader that wrote the entry.
    author: LeaderId,
    hash: BlobHash,
    /// The earliest leader under which the entry was observed as committed. A later leader than the author may commit
    /// it, and leaders elected before that need not have it.
    seen_in: LeaderId,
}

/// Accumulates observations of the voters, and the violations found in them.
#[derive(Debug, Default)]
pub struct Checker {
    leaders: BTreeMap<LeaderId, u64>,
    /// Maps an index and a leader id to the entry's hash and the previous entry's leader id.
    entries: BTreeMap<(u64, LeaderId), (BlobHash, Option<LeaderId>)>,
    committed: BTreeMap<u64, Committed>,
    /// Committed sets of voters, by the index that set them.
    voters: BTreeMap<u64, Vec<BTreeSet<NodeId>>>,
    memories: BTreeMap<NodeId, LastSeen>,
    breaches: Vec<SafetyBreach>,
}

fn leader_id(line: &StoredEntry) -> LeaderId {
    (line.term, line.leader)
}

impl Checker {
    /// Checks one tick. `observations` must cover all voters, including those that are down.
    pub fn check_tick(&mut self, observations: &[Observation<'_>]) {
        for observation in observations {
            self.compare_log(observation);
            self.check_vote(observation);
        }
        for observation in observations {
            if let Some(status) = &observation.status {
                self.check_growth(observation, status);
                self.check_commits(observation, status);
            }
        }
        for observation in observations {
            if let Some(status) = &observation.status {
                self.check_leader(observation, status);
            }
        }
        self.check_quorum(observations);
    }

    pub fn died(&mut self, node: NodeId, reason: String) {
        self.breaches.push(SafetyBreach::Died { node, reason });
    }

    pub fn breaches(&self) -> &[SafetyBreach] {
        &self.breaches
    }

    /// The newest entry known to be committed.
    pub fn committed(&self) -> u64 {
        self.committed
            .last_key_value()
            .map_or(0, |(index, _)| *index)
    }

    pub fn leaders(&self) -> usize {
        self.leaders.len()
    }

    fn memory(&mut self, observation: &Observation<'_>) -> &mut LastSeen {
        self.memories.entry(observation.node).or_default()
    }

    /// Checks log matching for the entries that are new since the last tick.
    fn compare_log(&mut self, observation: &Observation<'_>) {
        let lines = &observation.accepted.lines;
        let unchanged = self
            .memory(observation)
            .compared
            .filter(|(index, hash)| lines.get(index).is_some_and(|line| line.hash == *hash));
        let from = unchanged.map_or(0, |(index, _)| index);
        let mut before: Option<&StoredEntry> = None;
        for (&index, line) in lines.range(from..) {
            let follows = before.map(leader_id);
            before = Some(line);
            let known = self
                .entries
                .entry((index, leader_id(line)))
                .or_insert((line.hash, follows));
            known.1 = known.1.or(follows);
            if known.0 != line.hash || follows.is_some_and(|follows| known.1 != Some(follows)) {
                self.breaches.push(SafetyBreach::Mismatch {
                    node: observation.node,
                    index: LogIndex(index),
                    leader_id: leader_id(line),
                });
            }
        }
        self.memory(observation).compared = lines
            .last_key_value()
            .map(|(index, line)| (*index, line.hash));
    }

    fn check_vote(&mut self, observation: &Observation<'_>) {
        let (before, after) = (self.memory(observation).vote, observation.durable.vote);
        if before > after {
            self.decreased(
                "the durable vote",
                observation.node,
                format!("{before:?}"),
                format!("{after:?}"),
            );
        }
        self.memory(observation).vote = after;
        let term = observation
            .status
            .as_ref()
            .map_or(Term(0), |status| status.term);
        if term > after.map_or(Term(0), |vote| vote.term) {
            self.breaches.push(SafetyBreach::VoteNotDurable {
                node: observation.node,
                term,
                durable: after,
            });
        }
    }

    fn decreased(&mut self, what: &'static str, node: NodeId, before: String, after: String) {
        self.breaches.push(SafetyBreach::Decreased {
            what,
            node,
            before,
            after,
        });
    }

    /// Checks that the term and the indexes never decrease between restarts, and that the indexes are consistent.
    fn check_growth(&mut self, observation: &Observation<'_>, status: &RaftStatus) {
        let value = |index: Option<LogIndex>| index.map_or(0, |index| index.0);
        let now = LastSeen {
            generation: observation.generation,
            term: status.term,
            committed: value(status.committed),
            applied: value(status.applied),
            snapshot: value(status.snapshot),
            ..LastSeen::default()
        };
        let memory = self.memory(observation);
        let before = [
            memory.term.0,
            memory.committed,
            memory.applied,
            memory.snapshot,
        ];
        let same_generation = memory.generation == now.generation;
        (memory.generation, memory.term) = (now.generation, now.term);
        (memory.committed, memory.applied) = (now.committed, now.applied);
        memory.snapshot = now.snapshot;
        let after = [now.term.0, now.committed, now.applied, now.snapshot];
        let names = [
            "the term",
            "the commit index",
            "the applied index",
            "the snapshot index",
        ];
        for (what, (before, after)) in names.into_iter().zip(before.into_iter().zip(after)) {
            if same_generation && before > after {
                self.decreased(
                    what,
                    observation.node,
                    before.to_string(),
                    after.to_string(),
                );
            }
        }
        let purged = value(status.purged);
        if now.applied > now.committed || now.snapshot > now.applied || purged > now.snapshot {
            let what = format!(
                "purged {purged}, snapshot {}, applied {}, committed {}",
                now.snapshot, now.applied, now.committed
            );
            self.breaches.push(SafetyBreach::IndexOrder {
                node: observation.node,
                what,
            });
        }
    }

    /// Checks that this voter's committed entries match those seen on other voters.
    fn check_commits(&mut self, observation: &Observation<'_>, status: &RaftStatus) {
        let Some(committed) = status.committed else {
            return;
        };
        // A voter that has just installed a snapshot would lead the checker past entries that it has not read.
        if observation.accepted.purged > self.committed() {
            return;
        }
        // A voter without a known leader may be in a term that it has yet to write, so assume the highest leader id of
        // the newest term. That may date the commit too late, but never too early.
        let votes = self.memories.values().filter_map(|seen| seen.vote);
        let newest = votes.map(|vote| vote.term).fold(status.term, Term::max);
        let seen_in = match status.leader {
            Some(leader) => (status.term, leader),
            None => (newest, NodeId(u64::MAX)),
        };
        // Earlier entries were compared when they were new, and log matching covers the rest.
        let from = self.committed().min(committed.0);
        for (&index, line) in observation.accepted.lines.range(from..=committed.0) {
            let known = self.committed.entry(index).or_insert_with(|| Committed {
                author: leader_id(line),
                hash: line.hash,
                seen_in,
            });
            known.seen_in = known.seen_in.min(seen_in);
            if (known.author, known.hash) != (leader_id(line), line.hash) {
                self.breaches.push(SafetyBreach::Changed {
                    node: observation.node,
                    index: LogIndex(index),
                });
            }
            if let Some(voters) = &line.voters {
                self.voters.insert(index, voters.clone());
            }
        }
    }

    /// Checks election safety and leader completeness.
    fn check_leader(&mut self, observation: &Observation<'_>, status: &RaftStatus) {
        if status.role != RaftRole::Leader {
            return;
        }
        let leader_id = (status.term, status.leader.unwrap_or(observation.node));
        let (node, generation) = (observation.node, observation.generation);
        let earlier = *self.leaders.entry(leader_id).or_insert(generation);
        if earlier != generation || leader_id.1 != node {
            self.breaches.push(SafetyBreach::LedAgain {
                node,
                leader_id,
                generation,
                earlier,
            });
        }
        let mut newest_first = self.committed.iter().rev();
        let Some((&index, older)) = newest_first.find(|(_, entry)| entry.seen_in < leader_id)
        else {
            return;
        };
        if !has(observation.accepted, index, older.hash) {
            self.breaches.push(SafetyBreach::Incomplete {
                node,
                leader_id,
                index: LogIndex(index),
            });
        }
    }

    /// Checks that the newest committed entry is durable on a majority of each required voter set. During a membership
    /// change, either the old or the new membership may have committed it.
    fn check_quorum(&mut self, observations: &[Observation<'_>]) {
        let Some((&index, &Committed { hash, .. })) = self.committed.last_key_value() else {
            return;
        };
        let holds = |observation: &&Observation<'_>| has(observation.durable, index, hash);
        let holders: Vec<NodeId> = observations
            .iter()
            .filter(holds)
            .map(|observation| observation.node)
            .collect();
        let majority = |set: &BTreeSet<NodeId>| {
            2 * set.iter().filter(|node| holders.contains(node)).count() > set.len()
        };
        let then = self
            .voters
            .range(..=index)
            .next_back()
            .map(|(_, sets)| sets);
        let later = observations
            .iter()
            .flat_map(|observation| observation.accepted.lines.range(index + 1..));
        let later = later.filter_map(|(_, line)| line.voters.as_ref());
        if !then
            .into_iter()
            .chain(later)
            .any(|sets| sets.iter().all(majority))
        {
            self.breaches.push(SafetyBreach::NoQuorum {
                index: LogIndex(index),
                holders,
            });
        }
    }
}

/// True if the log has the entry, or has purged it after a snapshot.
fn has(log: &LogView, index: u64, hash: BlobHash) -> bool {
    index <= log.purged || log.lines.get(&index).is_some_and(|line| line.hash == hash)
}
