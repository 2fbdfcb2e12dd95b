//! Streams changes of a voter's state as JSON lines.

use std::sync::Arc;

use bytes::Bytes;
use futures::Stream;
use futures::stream::{self, BoxStream, StreamExt};
use riftmesh_api::answers::EventLine;
use riftmesh_api::dates::rfc3339;
use riftmesh_base::LogIndex;
use riftmesh_raft::{Change, RaftNode};
use serde::Serialize;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use riftmesh_httpd::answer::AnswerError;

use crate::peers::answer::unavailable;

const WATCHERS_MAX: usize = 64;

/// A stream of newline-terminated JSON values.
pub type Lines = BoxStream<'static, Result<Bytes, !>>;

#[derive(Clone)]
pub struct Watchers(Arc<Semaphore>);

impl Default for Watchers {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(WATCHERS_MAX)))
    }
}

impl Watchers {
    /// Counts a stream as open until the permit is dropped.
    pub(super) fn admit(&self) -> Result<OwnedSemaphorePermit, AnswerError> {
        let full = format!("{WATCHERS_MAX} clients are already watching this node");
        (Arc::clone(&self.0).try_acquire_owned()).map_err(|_| unavailable(full))
    }

    /// Streams state changes from now, or from after the entry `after`, until the node stops.
    pub fn watch(&self, raft: &RaftNode, after: Option<LogIndex>) -> Result<Lines, AnswerError> {
        let place = self.admit()?;
        let watching = (raft.subscribe(after), place);
        let changes = stream::unfold(watching, |(mut watch, place)| async move {
            Some((watch.next().await?, (watch, place)))
        });
        Ok(lines(changes).boxed())
    }
}

fn lines(
    changes: impl Stream<Item = Change> + Send,
) -> impl Stream<Item = Result<Bytes, !>> + Send {
    changes.filter_map(|change| async move {
        let line = match change {
            Change::Applied {
                index,
                at,
                date,
                effects,
            } => EventLine::Applied {
                index,
                effects: effects.to_vec(),
                at,
                date: date.and_then(rfc3339),
            },
            Change::Gap => EventLine::Gap,
        };
        as_line(&line)
    })
}

pub fn as_line<T: Serialize>(value: &T) -> Option<Result<Bytes, !>> {
    let log = |error| tracing::error!(%error, "an event cannot be written as JSON");
    let line = serde_json::to_string(value).map_err(log).ok()?;
    Some(Ok(Bytes::from(line + "\n")))
}

#[cfg(test)]
mod tests {
    use riftmesh_base::{JobId, Millis};
    use riftmesh_statemachine::Effect;

    use super::*;

    #[tokio::test]
    async fn each_change_is_one_json_line() {
        let effect = Effect::JobReady { job: JobId(3) };
        let changes = [
            Change::Applied {
                index: LogIndex(7),
                at: Millis(9),
                date: None,
                effects: vec![effect.clone()].into(),
            },
            Change::Gap,
        ];
        let streamed: Vec<_> = lines(stream::iter(changes)).collect().await;
        let streamed: Vec<EventLine> = streamed
            .into_iter()
            .map(|Ok(line)| {
                assert_eq!(line.iter().filter(|byte| **byte == b'\n').count(), 1);
                serde_json::from_slice(&line).unwrap()
            })
            .collect();
        let first = EventLine::Applied {
            index: LogIndex(7),
            effects: vec![effect],
            at: Millis(9),
            date: None,
        };
        assert_eq!(streamed, [first, EventLine::Gap]);
    }
}
