//! The data of server-sent events.

use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

use riftmesh_base::{ConfigurationName, JobId, LogIndex, Millis, NodeId, TraceId};
use riftmesh_statemachine::job::{JobKind, JobPhase};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::filter::ListFilter;

/// A position in the stream of changes, the same on every node: `17` is the end of log entry 17, and `17.3` is the
/// position after its first three effects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct EventId {
    /// The log entry.
    pub index: LogIndex,
    /// The number of the entry's effects before the position, or `None` for all.
    pub effects: Option<usize>,
}

riftmesh_base::text_schema!(EventId, "pattern": r"^[0-9]+(\.[0-9]+)?$", "examples": ["17.3"]);

impl From<LogIndex> for EventId {
    fn from(index: LogIndex) -> Self {
        Self {
            index,
            effects: None,
        }
    }
}

impl Display for EventId {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.effects {
            Some(effects) => write!(f, "{}.{effects}", self.index.0),
            None => write!(f, "{}", self.index.0),
        }
    }
}

impl FromStr for EventId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = |_| format!("`{text:.80}` is not an event id, such as 17 or 17.3");
        let (index, effects) = match text.split_once('.') {
            Some((index, effects)) => (index, Some(effects.parse::<usize>().map_err(invalid)?)),
            None => (text, None),
        };
        let index = LogIndex(index.parse::<u64>().map_err(invalid)?);
        Ok(Self { index, effects })
    }
}

crate::text_serde::string_conversions!(EventId);

/// The data of a `change` event: one effect of a log entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangeEvent {
    /// The position after this change.
    pub id: EventId,
    /// The entry's log index.
    pub index: LogIndex,
    /// The entry's cluster time.
    pub at: Millis,
    /// The entry's time, as RFC 3339.
    pub date: Option<String>,
    /// The name of the effect, such as `job-done` or `model-promoted`.
    #[serde(rename = "type")]
    pub name: String,
    /// A description for people.
    pub text: String,
    /// The effect's fields.
    pub detail: Value,
    /// The job that changed, as it is when the event is sent.
    pub job: Option<JobStatus>,
}

/// The data of `progress` and `end` events.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobStatus {
    /// The job's id.
    pub id: JobId,
    /// The job's kind.
    pub kind: JobKind,
    /// The job's tenant; empty for the default tenant.
    pub tenant: String,
    /// The job's configuration.
    pub configuration: ConfigurationName,
    /// The job's state.
    pub state: JobPhase,
    /// The node that runs the job or ran it last.
    pub node: Option<NodeId>,
    /// The games or steps that the worker has reported as finished.
    pub done: u64,
    /// The games or steps planned; zero before the first report.
    pub total: u64,
    /// The last thing that happened to the job, such as its error.
    pub note: String,
    /// The trace of the request that submitted the job.
    pub trace: Option<TraceId>,
}

/// A server-sent event, by its `event` field and the JSON in its `data` field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", tag = "event", content = "data")]
pub enum StreamEvent {
    /// The stream is in contact with a quorum.
    Live {},
    /// The stream has lost contact. It stays open and continues where it was.
    Unavailable {
        /// The cause.
        reason: String,
    },
    /// Changes were lost, so the client should read the state again.
    Gap {},
    /// The state has changed.
    Change(Box<ChangeEvent>),
    /// A job's status at the start of the stream or after it has changed.
    Progress(JobStatus),
    /// The stream's job has ended. This is the last event.
    End(JobStatus),
}

/// A stream's request for its next events.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventPageQuery {
    /// The position to continue from, or `None` to start now.
    pub after: Option<EventId>,
    /// The conditions on the events.
    pub filter: ListFilter,
    /// Selects only the events of this job.
    pub job: Option<JobId>,
    /// True to get [`EventPage::jobs`].
    pub with_jobs: bool,
}

/// The answer to an [`EventPageQuery`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventPage {
    /// True if changes before these were lost.
    pub gap: bool,
    /// The matching changes, oldest first.
    pub changes: Vec<ChangeEvent>,
    /// The position to continue from.
    pub next: EventId,
    /// True if more changes may be ready.
    pub more: bool,
    /// The requested job, or else the matching jobs that are running.
    pub jobs: Option<Vec<JobStatus>>,
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn random_ids_round_trip_or_are_rejected() {
        let (mut random, mut valid) = (StdRng::seed_from_u64(1), 0);
        for length in (0..30).cycle().take(5_000) {
            let text: String = (0..length)
                .map(|_| ['0', '1', '9', '.', '-', 'é'][random.random_range(0..6)])
                .collect();
            if let Ok(id) = text.parse::<EventId>() {
                assert!(
                    !text.contains(['-', 'é']) && text.matches('.').count() <= 1,
                    "{text}"
                );
                assert_eq!(id.to_string().parse(), Ok(id));
                valid += 1;
            }
        }
        assert!(valid > 100, "{valid}");
    }
}
