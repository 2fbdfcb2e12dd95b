//! The model registry: candidates, evidence, the promotion rule and the champion pointer.

pub(crate) mod pairs;
pub(crate) mod promotion;
pub(crate) mod registry;
pub(crate) mod sprt;

use std::fmt;

use riftmesh_base::{BlobHash, Millis, NodeId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::form::added;
use crate::legacy::level7;
use crate::note::{ModelReason, Note};
use crate::queue::job::{ModelRecord, Openings};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RejectReason {
    FailedTest,
    /// A newer candidate was promoted first, which made this candidate's games obsolete.
    Overtaken,
    PassedOver,
    WeightsLost,
    /// The candidate beats the champion, but does worse against a baseline.
    Regressed,
    /// An operator rejected the candidate.
    Ordered,
}

/// The status of a model in the registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ModelState<N = String> {
    /// Waiting for evidence.
    Candidate,
    /// The model is the current champion.
    Promoted,
    /// The candidate was rejected.
    Rejected {
        /// The reason for the rejection.
        reason: N,
    },
    /// The model was champion until another model was promoted.
    Superseded,
    /// The model was champion until an operator or the scheduler rolled it back.
    RolledBack {
        /// The reason for the rollback.
        reason: N,
    },
}

/// A model in the registry. Its rating is not part of the state, but computed from the matches.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ModelEntry<N = String> {
    /// The model as it was registered.
    pub record: ModelRecord,
    /// The model's sequence number within its configuration, from 1.
    pub number: u32,
    /// The model's current status.
    pub state: ModelState<N>,
    /// Games won and lost against the champion it challenges, the evidence of the promotion rule.
    pub evidence: Evidence,
    /// The explanation of the latest verdict. Empty before the first verdict.
    pub verdict: N,
    /// Nodes known to have the weights, oldest first. From level 9 on the state lists them in its table of files, and
    /// fills this in for readers.
    pub holders: Vec<NodeId>,
    /// Cluster time of registration.
    pub registered: Millis,
    /// Cluster time of the last change of state.
    pub changed: Millis,
}

/// A model as the state stores it, with its verdict as a value.
pub type StoredModel = ModelEntry<Note<ModelReason>>;

impl StoredModel {
    pub fn rejected_for(&self) -> Option<RejectReason> {
        let ModelState::Rejected { reason } = &self.state else {
            return None;
        };
        Some(match reason {
            Note::Value(reason) => reason.kind(),
            Note::Text(text) => level7::reject_reason(text, &self.evidence),
        })
    }

    /// Returns the model as clients see it, with its verdict as a sentence.
    pub fn rendered(self) -> ModelEntry {
        let state = match self.state {
            ModelState::Candidate => ModelState::Candidate,
            ModelState::Promoted => ModelState::Promoted,
            ModelState::Superseded => ModelState::Superseded,
            ModelState::Rejected { reason } => ModelState::Rejected {
                reason: reason.to_string(),
            },
            ModelState::RolledBack { reason } => ModelState::RolledBack {
                reason: reason.to_string(),
            },
        };
        ModelEntry {
            record: self.record,
            number: self.number,
            state,
            evidence: self.evidence,
            verdict: self.verdict.to_string(),
            holders: self.holders,
            registered: self.registered,
            changed: self.changed,
        }
    }
}

/// Games of a candidate against one opponent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Evidence {
    /// The champion against which the games were played, or `None` for the untrained network.
    pub opponent: Option<BlobHash>,
    /// Simulations per decision on both sides, or zero before the first game. The first counted match sets the budget,
    /// and games at other budgets do not count.
    pub simulations: u32,
    /// The number of games that the candidate won.
    pub wins: u32,
    /// The number of games that the candidate lost.
    pub losses: u32,
    /// The number of openings in which the candidate won no game, one game, and so on. From level 10 on.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    #[schemars(with = "Vec<u32>")]
    pub openings: Openings,
}

/// The result of the promotion test.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// The champion pointer moved to the candidate.
    Promoted {
        /// An explanation, such as `stronger, with 14 of 40 openings won and 1 lost (games 53-27)`.
        reason: String,
    },
    /// The candidate was rejected.
    Rejected {
        /// An explanation, such as `no stronger, with 18 of 200 openings won and 21 lost (games 197-203)`.
        reason: String,
    },
    /// More games are needed.
    Undecided {
        /// The score so far.
        reason: String,
    },
}

impl<N: fmt::Display> fmt::Display for ModelState<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Candidate => f.write_str("candidate"),
            Self::Promoted => f.write_str("promoted"),
            Self::Rejected { reason } => write!(f, "rejected ({reason})"),
            Self::Superseded => f.write_str("superseded"),
            Self::RolledBack { reason } => write!(f, "rolled back ({reason})"),
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Promoted { reason } => write!(f, "promoted: {reason}"),
            Self::Rejected { reason } => write!(f, "rejected: {reason}"),
            Self::Undecided { reason } => write!(f, "undecided: {reason}"),
        }
    }
}
