//! The messages that voters exchange on the Raft lane.
//!
//! Voters of different releases must understand each other, so `tests/formats.rs` pins the bytes of openraft's types.

use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use riftmesh_base::codec::decode_first;
use riftmesh_base::{BlobHash, DecodeError, decode, encode};
use serde::{Deserialize, Serialize};

use crate::copy_detection::{OtherRun, RunHeader, RunId};
use crate::lost_writes::Acknowledged;
use crate::pipeline::Append;
use crate::types::{LogId, Membership, Payload, TypeConfig, Vote};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    Append(AppendEntriesRequest<TypeConfig>),
    Vote(Candidacy),
    PreVote(Candidacy),
    Transfer(TransferLeaderRequest<TypeConfig>),
    Snapshot(SnapshotPart),
    /// Asks the leader for an index that a linearizable read has to wait for.
    ReadIndex,
    /// Wraps an encoded request sent in an epoch other than 0. Must not be nested.
    InEpoch {
        epoch: u64,
        request: Payload,
    },
    /// A pipelined append whose predecessor may not have been acknowledged yet.
    AppendNext(AppendEntriesRequest<TypeConfig>),
    /// Notifies the receiver that it rejected an entry that it had acknowledged to this leader.
    Remind(Acknowledged),
    /// Asks how much of a snapshot has arrived, to resume an interrupted transfer.
    SnapshotHeld {
        vote: Vote,
        /// The hash of the whole snapshot.
        image: BlobHash,
    },
    /// Asks the receiver to confirm that the leader is gone, for fast failover.
    Missed {
        by: u64,
        /// The vote with which the leader was elected.
        leader: Vote,
    },
    /// Identifies the sender's run. The actual request follows.
    Claimed(RunHeader),
    /// Announces the sender's run, at startup and periodically.
    Greet,
    /// Asks for the receiver's current run.
    WhichRun,
}

/// A request for a vote or a pre-vote.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Candidacy {
    pub vote: Vote,
    pub last_log_id: Option<LogId>,
    /// True after a leader transfer or a fast failover, in which voters do not wait for their leader's lease to end.
    pub is_transfer: bool,
}

impl From<VoteRequest<TypeConfig>> for Candidacy {
    fn from(request: VoteRequest<TypeConfig>) -> Self {
        let VoteRequest {
            vote,
            last_log_id,
            leadership_transfer_from,
        } = request;
        Self {
            vote,
            last_log_id,
            is_transfer: leadership_transfer_from.is_some(),
        }
    }
}

impl Candidacy {
    /// Returns the request for a voter whose vote is `own`.
    ///
    /// openraft honours only a transfer that names the voter's leader, and the message names none. Taking the voter's
    /// own is safe, because no read relies on a lease.
    pub fn for_voter(self, own: Vote) -> VoteRequest<TypeConfig> {
        VoteRequest {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: self.is_transfer.then_some(own),
        }
    }
}

/// A follower's response to an append. The leader knows from its request which entry the response is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Appended {
    Success,
    /// No release sends this variant. It keeps the numbers of the next two.
    Reserved,
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<TypeConfig>> for Appended {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

impl Appended {
    /// Returns the result of an append that follows `prev` and ends at `last`, or `None` if it cannot have this one.
    pub fn into_result(
        self,
        prev: Option<LogId>,
        last: Option<LogId>,
    ) -> Option<AppendResult<TypeConfig>> {
        match self {
            Self::Success => Some(Ok(last)),
            Self::Reserved => None,
            Self::Conflict => prev.map(|log_id| Err(AppendError::Conflict { log_id, hint: None })),
            Self::HigherVote(vote) => Some(Err(AppendError::HigherVote(vote))),
        }
    }
}

pub(crate) fn malformed_message(reason: impl std::fmt::Display) -> String {
    format!("the raft request is malformed: {reason}")
}

/// Encodes a request for node `to`, preceded by `header` if there is one. It names its target, so that a node that
/// took over an address does not respond for the previous owner.
pub(crate) fn write_request(to: u64, header: Option<RunHeader>, request: &Request) -> Vec<u8> {
    match header {
        None => encode(&(to, request)),
        Some(header) => encode(&(to, Request::Claimed(header), request)),
    }
}

/// Decodes the output of [`write_request`] into the target node, the run header and the request. The error is the
/// rejection message.
pub(crate) fn read_request(bytes: &[u8]) -> Result<(u64, Option<RunHeader>, Request), String> {
    let ((to, request), rest) = decode_first(bytes).map_err(malformed_message)?;
    match request {
        Request::Claimed(header) => {
            let request = decode(rest).map_err(malformed_message)?;
            Ok((to, Some(header), request))
        }
        request if rest.is_empty() => Ok((to, None, request)),
        _ => Err(malformed_message(DecodeError::Trailing(rest.len()))),
    }
}

/// The limit on terms and indexes. No real cluster reaches it, and incrementing larger values could overflow.
const NUMBER_MAX: u64 = 1 << 56;

impl Request {
    /// Returns the vote that the request carries, if it has one.
    pub fn vote(&self) -> Option<&Vote> {
        match self {
            Self::Append(rpc) | Self::AppendNext(rpc) => Some(&rpc.vote),
            Self::Vote(rpc) | Self::PreVote(rpc) => Some(&rpc.vote),
            Self::Transfer(rpc) => Some(rpc.from_leader()),
            Self::Snapshot(part) => Some(&part.vote),
            Self::Remind(known) => Some(&known.leader),
            Self::SnapshotHeld { vote, .. } | Self::Missed { leader: vote, .. } => Some(vote),
            Self::ReadIndex
            | Self::InEpoch { .. }
            | Self::Claimed(_)
            | Self::Greet
            | Self::WhichRun => None,
        }
    }

    /// Validates the request's terms and indexes, because openraft trusts them and panics on some impossible values.
    pub fn check_numbers(&self) -> Result<(), String> {
        self.vote().map_or(Ok(()), check_vote)?;
        match self {
            Self::Append(rpc) | Self::AppendNext(rpc) => {
                check_id(rpc.prev_log_id)?;
                check_id(rpc.leader_commit)?;
                let first = rpc.prev_log_id.map_or(0, |prev| prev.index + 1);
                (first..).zip(&rpc.entries).try_for_each(|(index, entry)| {
                    check_id(Some(entry.log_id))?;
                    let found = entry.log_id.index;
                    let next = format!("entry {found} where {index} should be");
                    (found == index).ok_or(next)
                })
            }
            Self::Vote(rpc) | Self::PreVote(rpc) => check_id(rpc.last_log_id),
            Self::Transfer(rpc) => check_id(rpc.last_log_id().copied()),
            Self::Snapshot(part) => {
                check_id(part.last_log_id).and(check_id(*part.membership.log_id()))
            }
            Self::Remind(known) => check_id(Some(known.last)),
            _ => Ok(()),
        }
    }

    /// Wraps the request with `epoch`. Requests in epoch 0 are not wrapped.
    pub fn within(self, epoch: u64) -> Self {
        match epoch {
            0 => self,
            epoch => Self::InEpoch {
                epoch,
                request: Payload(encode(&self).into()),
            },
        }
    }

    /// Returns the request's epoch and the unwrapped request.
    pub fn unwrap_epoch(self) -> Result<(u64, Self), DecodeError> {
        match self {
            Self::InEpoch { epoch, request } => Ok((epoch, decode(&request.0)?)),
            request => Ok((0, request)),
        }
    }
}

/// Refuses an append whose commit index is from a later leader than its sender. No valid append has one.
///
/// A leader of an older release can send one if its replication stream stalls across a change of term. A follower that
/// is still in the old term would apply entries that were never committed.
pub(crate) fn check_commit(append: &Append) -> Result<(), String> {
    match append.leader_commit {
        Some(commit) if commit.leader_id > append.vote.leader_id => Err(format!(
            "an append of term {} carries the commit index of term {}",
            append.vote.leader_id.term, commit.leader_id.term
        )),
        _ => Ok(()),
    }
}

fn check_vote(vote: &Vote) -> Result<(), String> {
    let term = vote.leader_id.term;
    let reason = || format!("term {term} is beyond any that a cluster reaches");
    (term < NUMBER_MAX).ok_or_else(reason)
}

fn check_id(id: Option<LogId>) -> Result<(), String> {
    let Some(id) = id else { return Ok(()) };
    let (index, term) = (id.index, id.leader_id.term);
    let reason = || format!("entry {index} of term {term} is beyond any that a cluster reaches");
    (index < NUMBER_MAX && term < NUMBER_MAX).ok_or_else(reason)
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Response {
    Append(Appended),
    Vote(VoteResponse<TypeConfig>),
    Transfer(TransferLeaderResponse<TypeConfig>),
    /// The snapshot part was accepted; send the next.
    PartTaken,
    Installed(SnapshotResponse<TypeConfig>),
    ReadIndex(Result<u64, ReadRefusal>),
    /// Confirms that the receiver's disk lost acknowledged entries. It never votes again.
    Forgotten,
    /// The receiver has the first `bytes` bytes of the snapshot.
    Held {
        bytes: u64,
        /// The hash of those bytes.
        hash: BlobHash,
    },
    /// The sender's epoch has been superseded by `epoch`.
    GivenUp {
        epoch: u64,
    },
    /// True if the receiver confirms that the leader is gone, or knows a newer vote.
    Missed(bool),
    /// The responder's run. If the request had a run header, the actual response follows.
    FromRun(RunId),
    /// The receiver accepts another run of the sender's node id. The request was not executed.
    OtherRun(OtherRun),
    Greeted,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ReadRefusal {
    NotLeader,
    NoQuorum(String),
}

/// One chunk of a snapshot. Parts are sent in order, from offset 0 or from the offset in [`Response::Held`], and are
/// resent on timeout.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SnapshotPart {
    pub vote: Vote,
    pub last_log_id: Option<LogId>,
    pub membership: Membership,
    /// The length of the whole snapshot.
    pub total: u64,
    /// The hash of the whole snapshot.
    pub hash: BlobHash,
    /// The offset of `bytes` in the snapshot.
    pub offset: u64,
    pub bytes: Payload,
}

impl SnapshotPart {
    pub fn end(&self) -> u64 {
        self.offset.saturating_add(self.bytes.0.len() as u64)
    }
}
