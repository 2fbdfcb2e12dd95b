//! Deduplicates retried commands by storing the last reply to each client.

use std::collections::BTreeMap;

use riftmesh_base::{FencingToken, JobId, LogIndex};
use serde::{Deserialize, Serialize};

use crate::command::Origin;
use crate::level::BASE_LEVEL;
use crate::outcome::Outcome;
use crate::queue::job::Grant;
use crate::queue::job::table::Queue;
use crate::queue::preemption::JobCheckpoint;
use crate::queue::submission::JobOption;
use crate::reply::Reply;

/// A bounded table that evicts the client whose last command is oldest. [`Clients::forgotten`] detects commands that
/// may be retries of an evicted client.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Clients {
    entries: BTreeMap<u64, ClientEntry>,
    #[serde(skip)]
    oldest: BTreeMap<Position, u64>,
}

/// The log index of a command and its ordinal within the entry.
pub(crate) type Position = (LogIndex, u32);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct ClientEntry {
    seq: u64,
    at: Position,
    reply: StoredReply,
}

/// A stored reply. Grants omit the job's specification, so that payloads are stored only in the queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum StoredReply {
    Granted(Vec<StoredGrant>),
    Other(Reply),
    /// Grants with checkpoints.
    GrantedFrom(Vec<StoredGrant>, Vec<(JobId, JobCheckpoint)>),
    /// Grants with checkpoints and options.
    GrantedWith(
        Vec<StoredGrant>,
        Vec<(JobId, JobCheckpoint)>,
        Vec<(JobId, Vec<JobOption>)>,
    ),
    /// A refusal or a verdict as a value. Level 7 stores their sentences in `Other` instead.
    Value(Outcome),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredGrant {
    job: JobId,
    token: FencingToken,
    attempt: u32,
    losses: u32,
}

impl StoredReply {
    pub fn of(outcome: &Outcome, level: u32) -> Self {
        let reply = match outcome {
            Outcome::Reply(reply) => reply,
            _ if level > BASE_LEVEL => return Self::Value(outcome.clone()),
            _ => return Self::Other(outcome.clone().into_reply(level)),
        };
        match reply {
            Reply::Granted { grants } => Self::Granted(stored(grants)),
            Reply::GrantedFrom {
                grants,
                checkpoints,
            } => Self::GrantedFrom(stored(grants), checkpoints.clone()),
            Reply::GrantedWith {
                grants,
                checkpoints,
                options,
            } => Self::GrantedWith(stored(grants), checkpoints.clone(), options.clone()),
            other => Self::Other(other.clone()),
        }
    }

    /// Reconstructs the reply. Grants of jobs that have since been archived are omitted.
    pub fn reply(&self, queue: &Queue, level: u32) -> Reply {
        match self {
            Self::Value(outcome) => outcome.clone().into_reply(level),
            Self::Other(reply) => reply.clone(),
            Self::Granted(grants) => Reply::Granted {
                grants: restored(grants, queue),
            },
            Self::GrantedFrom(grants, checkpoints) => Reply::GrantedFrom {
                grants: restored(grants, queue),
                checkpoints: checkpoints.clone(),
            },
            Self::GrantedWith(grants, checkpoints, options) => Reply::GrantedWith {
                grants: restored(grants, queue),
                checkpoints: checkpoints.clone(),
                options: options.clone(),
            },
        }
    }
}

fn stored(grants: &[Grant]) -> Vec<StoredGrant> {
    let stored = grants.iter().map(|grant| StoredGrant {
        job: grant.job,
        token: grant.token,
        attempt: grant.attempt,
        losses: grant.losses,
    });
    stored.collect()
}

fn restored(grants: &[StoredGrant], queue: &Queue) -> Vec<Grant> {
    let grants = grants.iter().filter_map(|grant| {
        Some(Grant {
            job: grant.job,
            token: grant.token,
            attempt: grant.attempt,
            losses: grant.losses,
            spec: queue.get(grant.job)?.spec.clone(),
        })
    });
    grants.collect()
}

/// The result of looking up an origin.
pub(crate) enum Seen<'a> {
    /// The command has not been applied yet.
    New,
    /// The command is a retry.
    Repeat(&'a StoredReply),
    /// The client has sent a later command already.
    Stale { last: u64 },
}

impl Clients {
    pub fn seen(&self, origin: Origin) -> Seen<'_> {
        match self.entries.get(&origin.client) {
            None => Seen::New,
            Some(entry) if origin.seq > entry.seq => Seen::New,
            Some(entry) if origin.seq == entry.seq => Seen::Repeat(&entry.reply),
            Some(entry) => Seen::Stale { last: entry.seq },
        }
    }

    /// Returns the index of the oldest stored reply if `origin` may be a retry of an evicted client.
    ///
    /// Only a full table evicts, and it evicts in log order. So every command of an evicted client precedes all stored
    /// replies.
    pub fn forgotten(&self, origin: Origin, clients_max: usize) -> Option<LogIndex> {
        let earliest = origin.earliest()?;
        let ((oldest, _), _) = self.oldest.first_key_value()?;
        let full = self.entries.len() >= clients_max;
        let known = self.entries.contains_key(&origin.client);
        (full && !known && earliest <= *oldest).then_some(*oldest)
    }

    /// Remembers the reply to `origin`, the command at `at`.
    pub fn store(&mut self, origin: Origin, reply: StoredReply, at: Position, clients_max: usize) {
        let entry = ClientEntry {
            seq: origin.seq,
            at,
            reply,
        };
        if let Some(before) = self.entries.insert(origin.client, entry) {
            self.oldest.remove(&before.at);
        }
        self.oldest.insert(at, origin.client);
        while self.entries.len() > clients_max
            && let Some((_, client)) = self.oldest.pop_first()
        {
            self.entries.remove(&client);
        }
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Rebuilds the index, which snapshots do not store.
    pub fn rebuild(&mut self) {
        self.oldest = self.entries.iter().map(|(id, e)| (e.at, *id)).collect();
    }
}
