//! The model registry: candidates, evidence, the promotion rule and the champion pointer.

use riftmesh_base::{BlobHash, Millis, NodeId};
use serde::{Deserialize, Serialize};

use crate::job::ModelRecord;
use crate::level7;
use crate::note::{ModelReason, Note};

/// Why a candidate was rejected. The text beside it is for people; nothing depends on its words.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RejectReason {
    /// The promotion rule, after its games against the champion.
    Outplayed,
    /// A later one was promoted first, so that its own games were against a champion that is gone.
    Overtaken,
    /// It was not judged, since later networks stand for it.
    PassedOver,
    /// Nobody has its weights any more.
    WeightsLost,
    /// It beats the champion and does worse than that against others.
    Regressed,
    /// Somebody ordered it.
    Ordered,
}

/// Where a model stands.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ModelState<N = String> {
    /// Waiting for evidence.
    Candidate,
    /// The champion.
    Promoted,
    /// Refused by the promotion rule.
    Rejected {
        /// The rule's words.
        reason: N,
    },
    /// Was champion until a better one came.
    Superseded,
    /// Was champion until an operator or a regression took it back.
    RolledBack {
        /// Why.
        reason: N,
    },
}

/// A model in the registry. Its rating is not part of the state: see [`Rating`](crate::query::Rating).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModelEntry<N = String> {
    /// As registered.
    pub record: ModelRecord,
    /// Rises by one with every model of a configuration; for people.
    pub number: u32,
    /// Where it stands.
    pub state: ModelState<N>,
    /// Games won and lost against the champion it challenges, the evidence of the promotion rule.
    pub evidence: Evidence,
    /// The last words of the promotion rule about it, empty before it was judged.
    pub verdict: N,
    /// Nodes known to have the weights, at most `HOLDERS_MAX`, the longest known first.
    pub holders: Vec<NodeId>,
    /// Cluster time of registration.
    pub registered: Millis,
    /// Cluster time of the last change of state.
    pub changed: Millis,
}

/// A model as the state stores it, with its verdict as a value.
pub type StoredModel = ModelEntry<Note<ModelReason>>;

impl StoredModel {
    /// Returns the kind of rejection, if the model was rejected.
    pub fn rejected_for(&self) -> Option<RejectReason> {
        let ModelState::Rejected { reason } = &self.state else {
            return None;
        };
        Some(match reason {
            Note::Value(reason) => reason.kind(),
            Note::Text(text) => level7::reject_reason(text, self.evidence),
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
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evidence {
    /// The opponent: the champion when the first of these games was reported, none for the untrained start.
    pub opponent: Option<BlobHash>,
    /// Simulations per decision on both sides; zero before the first game. Games at a smaller budget do not count,
    /// games at a larger one start the evidence anew, or up to level 5 do so at any time.
    pub simulations: u32,
    /// Won.
    pub wins: u32,
    /// Lost.
    pub losses: u32,
}

/// What the promotion rule says.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// The champion pointer moved to the candidate.
    Promoted {
        /// Such as `+133 Elo after 92 games (63-29), SPRT 2.95 of 2.94`.
        reason: String,
    },
    /// The candidate was rejected.
    Rejected {
        /// Such as `-98 Elo after 97 games (35-62), SPRT -3.21 of 2.94`.
        reason: String,
    },
    /// More games are needed.
    Undecided {
        /// Where the test stands.
        reason: String,
    },
}
