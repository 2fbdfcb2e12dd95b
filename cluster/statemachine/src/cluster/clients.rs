//! Deduplicates retried commands by storing the last reply to each client.

use imbl::OrdMap;
use riftmesh_base::{FencingToken, JobId, LogIndex};
use serde::{Deserialize, Serialize};

use crate::command::Origin;
use crate::form::added;
use crate::level::BASE_LEVEL;
use crate::outcome::Outcome;
use crate::queue::job::granted::GrantExtras;
use crate::queue::job::table::Queue;
use crate::queue::job::{Grant, GrantedJob};
use crate::queue::preemption::JobCheckpoint;
use crate::queue::submission::JobOption;
use crate::reply::Reply;

/// A bounded table that evicts the client whose last command is oldest. [`Clients::forgotten`] detects commands that
/// may be retries of an evicted client.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Clients {
    entries: OrdMap<u64, ClientEntry>,
    /// The last entry with a command of a client that was removed out of turn. From level 9 on.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    removed: Option<LogIndex>,
    #[serde(skip)]
    oldest: OrdMap<Position, u64>,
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
    GrantedFrom(Vec<StoredGrant>, Vec<(JobId, JobCheckpoint)>),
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
        match outcome {
            Outcome::Granted(jobs) => Self::granting(jobs),
            Outcome::Reply(reply) => Self::Other(reply.clone()),
            _ if level > BASE_LEVEL => Self::Value(outcome.clone()),
            _ => Self::Other(outcome.clone().into_reply(level)),
        }
    }

    fn granting(jobs: &[GrantedJob]) -> Self {
        let grants = jobs.iter().map(|GrantedJob { grant, .. }| StoredGrant {
            job: grant.job,
            token: grant.token,
            attempt: grant.attempt,
            losses: grant.losses,
        });
        let grants = grants.collect();
        let GrantExtras(checkpoints, options) = GrantExtras::of(jobs);
        match (checkpoints.is_empty(), options.is_empty()) {
            (true, true) => Self::Granted(grants),
            (false, true) => Self::GrantedFrom(grants, checkpoints),
            (_, false) => Self::GrantedWith(grants, checkpoints, options),
        }
    }

    /// Reconstructs the outcome. Grants of jobs that have since been archived are omitted.
    pub fn outcome(&self, queue: &Queue) -> Outcome {
        let (grants, checkpoints, options) = match self.clone() {
            Self::Value(outcome) => return outcome,
            Self::Other(reply) => return Outcome::Reply(reply),
            Self::Granted(grants) => (grants, Vec::new(), Vec::new()),
            Self::GrantedFrom(grants, checkpoints) => (grants, checkpoints, Vec::new()),
            Self::GrantedWith(grants, checkpoints, options) => (grants, checkpoints, options),
        };
        let grants = grants.into_iter().filter_map(|stored| {
            let record = queue.get(stored.job)?;
            let grant = Grant {
                job: stored.job,
                token: stored.token,
                attempt: stored.attempt,
                losses: stored.losses,
                spec: record.spec.clone(),
            };
            Some((grant, record.owner))
        });
        Outcome::Granted(GrantExtras(checkpoints, options).join(grants))
    }
}

impl Clients {
    /// Returns the sequence number and the reply of the client's last command.
    pub fn last(&self, client: u64) -> Option<(u64, &StoredReply)> {
        self.entries.get(&client).map(|it| (it.seq, &it.reply))
    }

    /// Returns the index up to which replies may be missing, if `origin` may be a retry of such a command.
    ///
    /// Only a full table evicts, and it evicts in log order. So every command of an evicted client precedes all stored
    /// replies, and all that were removed later.
    pub fn forgotten(&self, origin: Origin, clients_max: usize) -> Option<LogIndex> {
        let earliest = origin.earliest()?;
        let is_full = self.entries.len() >= clients_max;
        let oldest = self.oldest.get_min().filter(|_| is_full);
        let until = oldest.map(|((index, _), _)| *index).max(self.removed)?;
        let is_known = self.entries.contains_key(&origin.client);
        (!is_known && earliest <= until).then_some(until)
    }

    pub fn remove(&mut self, client: u64) {
        if let Some(entry) = self.entries.remove(&client) {
            self.oldest.remove(&entry.at);
            self.removed = self.removed.max(Some(entry.at.0));
        }
    }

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
            && let Some(&(at, client)) = self.oldest.get_min()
        {
            self.oldest.remove(&at);
            self.entries.remove(&client);
        }
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn rebuild(&mut self) {
        self.oldest = self.entries.iter().map(|(id, e)| (e.at, *id)).collect();
    }
}
