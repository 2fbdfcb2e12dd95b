//! Notes on jobs and models: values in the state, sentences for people.
//!
//! The `Display` implementations here can be reworded freely, because the state never stores their output.

use std::fmt::{self, Display, Formatter};

use riftmesh_base::{BlobHash, JobId, decode, encode};
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::command::Loss;
use crate::learning::models::{RejectReason, promotion};
use crate::legacy::level7;
use crate::queue::attempt::{AttemptEnd, ReplayDifference};
use crate::queue::job::lifecycle::truncate_note;
use crate::queue::job::{JobPhase, Openings, Player};
use crate::queue::order::Ordered;
use crate::state::State;

/// The first byte of an encoded value. It never occurs in UTF-8, so text needs no tag and is encoded like a `String`.
const VALUE_TAG: u8 = 0xff;

/// An explanation that is attached to a job or a model. In JSON it is always its sentence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Note<T> {
    /// Text from outside the state machine, such as a job's error, or a sentence that was stored at level 7.
    Text(String),
    /// A value that is rendered when it is shown.
    Value(T),
}

impl<T> Note<T> {
    /// Truncates the text to `NOTE_BYTES_MAX`.
    pub fn text(text: &str) -> Self {
        Self::Text(truncate_note(text))
    }

    /// Returns true for the default, which is no note.
    pub fn is_empty(&self) -> bool {
        matches!(self, Self::Text(text) if text.is_empty())
    }

    pub fn value(&self) -> Option<&T> {
        match self {
            Self::Text(_) => None,
            Self::Value(value) => Some(value),
        }
    }
}

impl<T> Default for Note<T> {
    fn default() -> Self {
        Self::Text(String::new())
    }
}

impl<T: Display> Display for Note<T> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => f.write_str(text),
            Self::Value(value) => value.fmt(f),
        }
    }
}

impl<T> schemars::JsonSchema for Note<T> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Note".into()
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        generator.subschema_for::<String>()
    }
}

impl<T: Serialize + Display> Serialize for Note<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Text(text) => serializer.serialize_str(text),
            Self::Value(value) if serializer.is_human_readable() => serializer.collect_str(value),
            Self::Value(value) => serializer.serialize_bytes(&encode(&(VALUE_TAG, value))),
        }
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Note<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            return String::deserialize(deserializer).map(Self::Text);
        }
        match <&[u8]>::deserialize(deserializer)? {
            [VALUE_TAG, value @ ..] => decode(value).map(Self::Value).map_err(Error::custom),
            text => String::from_utf8(text.to_vec())
                .map(Self::Text)
                .map_err(Error::custom),
        }
    }
}

/// The event that last changed a job. New variants go to the end and need a new level.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobEvent {
    /// An operator gave an order about the job.
    Ordered {
        what: Ordered,
        /// The name of the node at which the order was given.
        node: String,
    },
    /// The job was cancelled while it was not running.
    Cancelled,
    /// The job was cancelled while it was running.
    Stopped {
        /// The name of the node at which an operator cancelled it.
        node: Option<String>,
        /// True if the worker did not confirm within the grace period.
        timed_out: bool,
    },
    Lost(Loss),
    Quarantined {
        losses: u32,
        last: Loss,
    },
    /// A worker returned the job because it could not run it.
    Returned(Loss),
    TimedOut,
    Preempted {
        by: JobId,
    },
    /// A dependency of the job died or was cancelled.
    DependencyEnded {
        job: JobId,
        phase: JobPhase,
    },
    /// An attempt failed because its replayed games differed. From level 9 on.
    ReplayDiffered(ReplayDifference),
    /// An array has ended with failed members. From level 9 on.
    MembersFailed {
        failed: u32,
    },
}

impl Display for JobEvent {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ordered { what, node } => write!(f, "{what} at {node}"),
            Self::Cancelled => f.write_str("cancelled"),
            Self::Stopped { node, timed_out } => {
                f.write_str("cancelled")?;
                if let Some(node) = node {
                    write!(f, " at {node}")?;
                }
                f.write_str(if *timed_out {
                    "; its worker did not answer in time"
                } else {
                    " while it ran"
                })
            }
            Self::Lost(reason) => write!(f, "lost: {reason}"),
            Self::Quarantined { losses, last } => write!(
                f,
                "quarantined after {losses} losses; the last cause: {last}"
            ),
            Self::Returned(reason) => write!(f, "given back: {reason}"),
            Self::TimedOut => AttemptEnd::TimedOut.fmt(f),
            Self::ReplayDiffered(difference) => difference.fmt(f),
            Self::MembersFailed { failed } => write!(f, "{failed} of its members failed"),
            Self::Preempted { by } => write!(f, "preempted by {by}"),
            Self::DependencyEnded { job, phase } => write!(f, "its dependency {job} is {phase}"),
        }
    }
}

/// The reason for a promotion, a rejection or a rollback. New variants go to the end and need a new level.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ModelReason {
    /// The promotion test was applied to the model's games against the champion.
    Tested {
        wins: u32,
        losses: u32,
    },
    /// A newer model was promoted first.
    Overtaken {
        by: BlobHash,
    },
    /// The model was not evaluated, because a newer model is evaluated instead.
    PassedOver,
    WeightsLost,
    /// The candidate beats the champion, but scores clearly worse against a baseline.
    CandidateRegressed(Box<Regression>),
    /// The champion scores clearly worse against a baseline than its predecessor.
    ChampionRegressed(Box<Regression>),
    /// The candidate beats the champion, but misses a win rate against a baseline that the champion reaches.
    BelowBaseline {
        opponent: Player,
        percent: u32,
    },
    /// An operator decided, and gave this text as the reason.
    Operator(String),
    /// The promotion test was applied to matches that counted their openings. From level 10 on.
    TestedInPairs {
        wins: u32,
        losses: u32,
        /// The openings, by the model's wins.
        openings: Openings,
    },
}

/// The scores of a model and of an earlier, better model against the same baseline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Regression {
    pub opponent: Player,
    /// The games that the model won, and the games that it played.
    pub score: (u32, u32),
    pub earlier: BlobHash,
    /// The games that the earlier model won, and the games that it played.
    pub earlier_score: (u32, u32),
}

impl ModelReason {
    pub(crate) fn kind(&self) -> RejectReason {
        match self {
            Self::Tested { .. } | Self::TestedInPairs { .. } => RejectReason::FailedTest,
            Self::Overtaken { .. } => RejectReason::Overtaken,
            Self::PassedOver => RejectReason::PassedOver,
            Self::WeightsLost => RejectReason::WeightsLost,
            Self::CandidateRegressed(_)
            | Self::ChampionRegressed(_)
            | Self::BelowBaseline { .. } => RejectReason::Regressed,
            Self::Operator(_) => RejectReason::Ordered,
        }
    }
}

impl Display for ModelReason {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            &Self::Tested { wins, losses } => {
                f.write_str(&promotion::sentence(wins, losses, &Openings::default()))
            }
            Self::TestedInPairs {
                wins,
                losses,
                openings,
            } => f.write_str(&promotion::sentence(*wins, *losses, openings)),
            Self::Overtaken { by } => write!(f, "{} was promoted first", by.short()),
            Self::PassedOver => f.write_str("a newer model is judged instead"),
            Self::WeightsLost => f.write_str("no node has its weights"),
            Self::CandidateRegressed(regression) => {
                write!(f, "beats the champion, but {regression}")
            }
            Self::ChampionRegressed(regression) => regression.fmt(f),
            Self::BelowBaseline { opponent, percent } => write!(
                f,
                "beats the champion, but wins less than the required {percent} % against {opponent}"
            ),
            Self::Operator(text) => f.write_str(text),
        }
    }
}

impl Display for Regression {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (opponent, (wins, games)) = (&self.opponent, self.score);
        write!(f, "wins only {wins} of {games} games against {opponent}")?;
        let (wins, games) = self.earlier_score;
        write!(f, ", where {} won {wins} of {games}", self.earlier.short())
    }
}

impl State {
    /// Returns the form in which the cluster's level stores `event`.
    pub(crate) fn job_note(&self, event: JobEvent) -> Note<JobEvent> {
        if self.has_level_8() {
            return Note::Value(event);
        }
        Note::text(&level7::job_event(&event))
    }

    /// Returns the form in which the cluster's level stores `reason`.
    pub(crate) fn model_note(&self, reason: ModelReason) -> Note<ModelReason> {
        if self.has_level_8() {
            return Note::Value(reason);
        }
        Note::text(&level7::model_reason(&reason))
    }

    /// Returns the stored form of the reason in a command. Text is marked as an operator's, whatever it says.
    pub(crate) fn proposed_note(&self, reason: &Note<ModelReason>) -> Note<ModelReason> {
        self.model_note(match reason {
            Note::Text(text) | Note::Value(ModelReason::Operator(text)) => {
                ModelReason::Operator(truncate_note(text))
            }
            Note::Value(reason) => reason.clone(),
        })
    }
}
