//! Server-sent events. A stream polls for pages of changes through the query service, so it works alike on voters and
//! workers and outlives any voter. It reads the next page only when its client has taken the last.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, Query as UrlQuery, State};
use axum::http::HeaderMap;
use bytes::Bytes;
use futures::Stream;
use futures::stream::{self, StreamExt};
use riftmesh_api::answers::{EventLine, Query, ReadConsistency};
use riftmesh_api::dates::rfc3339;
use riftmesh_api::events::{EventId, EventPage, EventPageQuery, JobStatus, StreamEvent};
use riftmesh_api::filter::ListFilter;
use riftmesh_base::{ConfigurationName, JobId, LogIndex, Millis, Scope};
use riftmesh_httpd::answer::{AnswerError, LINES, RawAnswer, from_json, live_stream};
use riftmesh_httpd::error::accepts;
use riftmesh_httpd::route::{EVENT_STREAM, Route, RouteMaker};
use riftmesh_raft::Change;
use riftmesh_statemachine::job::{JobKind, JobPhase};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};

use super::HttpHandlers;
use super::lists::Since;
use crate::peers::answer::{invalid, unavailable, unconfirmed};
use crate::queries::QueryService;

const POLL_EVERY: Duration = Duration::from_millis(250);
/// The interval between reads of all running jobs. Workers report progress every two seconds.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);
/// The longest silence, so that proxies keep the connection open.
const KEEP_ALIVE_EVERY: Duration = Duration::from_secs(10);
/// The age of a voter's state beyond which its streams count as out of contact.
const STALENESS_MAX: Millis = Millis::from_secs(3);

const WATCHERS_MAX: usize = 64;

/// Server-sent events and JSON lines each have their own limit of streams.
type Streams = State<(HttpHandlers, Watchers, Watchers)>;

pub fn routes(node: &HttpHandlers) -> Vec<Route> {
    let api = RouteMaker((node.clone(), Watchers::default(), Watchers::default()));
    vec![
        api.get("/v1/events", Scope::Read, cluster_events)
            .summary("Streams changes and progress.")
            .query::<StreamParameters>()
            .streams::<StreamEvent>(EVENT_STREAM)
            .streams::<EventLine>(LINES),
        api.get("/v1/jobs/{id}/events", Scope::Read, job_events)
            .summary("Follows a job until it ends.")
            .query::<JobStreamParameters>()
            .streams::<StreamEvent>(EVENT_STREAM),
    ]
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct StreamParameters {
    /// Continues after this event. The header `Last-Event-ID` takes precedence.
    after: Option<EventId>,
    /// Selects only events of jobs of this kind.
    kind: Option<JobKind>,
    /// Selects only events that put a job in this state.
    state: Option<JobPhase>,
    /// Selects only events of this configuration.
    configuration: Option<ConfigurationName>,
    /// Selects only events of this tenant.
    tenant: Option<String>,
    /// Selects only events of the node with this name or id.
    node: Option<String>,
    /// Starts with the buffered events from this RFC 3339 date on.
    since: Option<Since>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct JobStreamParameters {
    /// Continues after this event. The header `Last-Event-ID` takes precedence.
    after: Option<EventId>,
}

async fn cluster_events(
    State((node, watchers, line_streams)): Streams,
    headers: HeaderMap,
    UrlQuery(given): UrlQuery<StreamParameters>,
) -> RawAnswer {
    let (after, state, since) = (given.after, given.state, given.since);
    let filter = ListFilter {
        kind: given.kind,
        state,
        configuration: given.configuration,
        tenant: given.tenant,
        node: given.node,
        since: since.map(|since| since.0),
    };
    let needs_pages =
        filter != ListFilter::default() || after.is_some_and(|after| after.effects.is_some());
    if !needs_pages && !accepts(&headers, EVENT_STREAM) {
        let (raft, place) = (node.commands.own_raft()?, line_streams.admit()?);
        let watching = (raft.subscribe(after.map(|after| after.index)), place);
        let changes = stream::unfold(watching, |(mut watch, place)| async move {
            Some((watch.next().await?, (watch, place)))
        });
        return Ok(live_stream(LINES, Body::from_stream(lines(changes))));
    }
    if let Some(state @ (JobPhase::Waiting | JobPhase::Delayed)) = state {
        let why = format!("no event announces that a job is {state}; ask /v1/jobs?state={state}");
        return Err(invalid(why));
    }
    let oldest = since.map(|_| LogIndex(0).into());
    let after = last_event_id(&headers)?.or(after).or(oldest);
    open(node.queries, after, filter, None, &watchers).await
}

async fn job_events(
    State((node, watchers, _)): Streams,
    Path(id): Path<String>,
    headers: HeaderMap,
    UrlQuery(given): UrlQuery<JobStreamParameters>,
) -> RawAnswer {
    let after = last_event_id(&headers)?.or(given.after);
    let job = Some(id.parse().map_err(invalid)?);
    open(node.queries, after, ListFilter::default(), job, &watchers).await
}

fn last_event_id(headers: &HeaderMap) -> Result<Option<EventId>, AnswerError> {
    let value = headers.get("last-event-id").filter(|it| !it.is_empty());
    let id = value.map(|value| String::from_utf8_lossy(value.as_bytes()).parse());
    id.transpose()
        .map_err(|error| invalid(format!("Last-Event-ID: {error}")))
}

/// Starts a stream. A missing quorum is an event and not an error, because browsers give up after an error status.
async fn open(
    queries: Arc<QueryService>,
    after: Option<EventId>,
    filter: ListFilter,
    job: Option<JobId>,
    watchers: &Watchers,
) -> RawAnswer {
    let query = EventPageQuery {
        after,
        filter,
        job,
        with_jobs: true,
    };
    let mut poller = Poller {
        queries,
        position: Position::new(query),
        jobs_read: Instant::now(),
        _permit: watchers.admit()?,
    };
    let first = poller.poll().await?;
    let rest = stream::unfold(poller, |mut poller| async move {
        Some((poller.next_text().await?, poller))
    });
    let texts = stream::iter([first]).chain(rest).map(Ok::<_, !>);
    Ok(live_stream(EVENT_STREAM, Body::from_stream(texts)))
}

struct Poller {
    queries: Arc<QueryService>,
    position: Position,
    jobs_read: Instant,
    _permit: OwnedSemaphorePermit,
}

impl Poller {
    /// Waits for more text. After an error the stream ends, and a client that reconnects gets it as the response.
    async fn next_text(&mut self) -> Option<String> {
        let began = Instant::now();
        while !self.position.has_ended {
            if !self.position.has_more {
                sleep(POLL_EVERY).await;
            }
            let query = &mut self.position.query;
            query.with_jobs = query.job.is_some() || self.jobs_read.elapsed() >= PROGRESS_EVERY;
            if query.with_jobs {
                self.jobs_read = Instant::now();
            }
            let text = self.poll().await.ok()?;
            if !text.is_empty() {
                return Some(text);
            }
            if began.elapsed() >= KEEP_ALIVE_EVERY {
                // The id lets a filtered stream resume from here instead of from its last match.
                let id = id_line(self.position.query.after);
                return Some(format!(": keep-alive\n{id}\n"));
            }
        }
        None
    }

    async fn poll(&mut self) -> Result<String, AnswerError> {
        let consistency = match self.position.is_live {
            Some(true) => ReadConsistency::Bounded(STALENESS_MAX),
            // The stream must see a job that was submitted just before.
            Some(false) | None => ReadConsistency::Linearizable,
        };
        let query = Query::Events(self.position.query.clone());
        let events = match self.queries.answer(query, consistency).await {
            Ok(json) => self.position.advance(from_json(&json)?.answer)?,
            Err(error) if error == unconfirmed() => {
                let reason = "no quorum of voters answers";
                self.position.interrupt(reason.to_owned())
            }
            Err(AnswerError::Unavailable(reason)) => self.position.interrupt(reason),
            Err(error) => return Err(error),
        };
        let texts = events.iter().map(|(id, event)| encode(*id, event));
        texts.collect::<Result<_, _>>().map_err(unavailable)
    }
}

fn id_line(id: Option<EventId>) -> String {
    id.map_or_default(|id| format!("id: {id}\n"))
}

/// Formats an event. JSON escapes line breaks, so the data is one line.
fn encode(id: Option<EventId>, event: &StreamEvent) -> serde_json::Result<String> {
    let fields = serde_json::to_value(event)?;
    let name = fields["event"].as_str().unwrap_or_default();
    let (id, data) = (id_line(id), &fields["data"]);
    Ok(format!("{id}event: {name}\ndata: {data}\n\n"))
}

/// Events, each with the position from which a client resumes after it.
type Events = Vec<(Option<EventId>, StreamEvent)>;

/// A stream's cursor, which records the events already sent.
#[derive(Default)]
struct Position {
    query: EventPageQuery,
    jobs: BTreeMap<JobId, JobStatus>,
    /// `None` before the first poll.
    is_live: Option<bool>,
    has_more: bool,
    has_ended: bool,
}

impl Position {
    fn new(query: EventPageQuery) -> Self {
        Self {
            query,
            ..Self::default()
        }
    }

    fn interrupt(&mut self, reason: String) -> Events {
        self.has_more = false;
        let is_news = self.is_live.replace(false) != Some(false);
        Vec::from_iter(is_news.then_some((None, StreamEvent::Unavailable { reason })))
    }

    fn advance(&mut self, page: EventPage) -> Result<Events, AnswerError> {
        let mut events = Events::new();
        let next = page.changes.is_empty().then_some(page.next);
        if self.is_live.replace(true) != Some(true) {
            events.push((self.query.after.or(next), StreamEvent::Live {}));
        }
        events.extend(page.gap.then_some((next, StreamEvent::Gap {})));
        for change in page.changes {
            events.push((Some(change.id), StreamEvent::Change(Box::new(change))));
        }
        (self.query.after, self.has_more) = (Some(page.next), page.more);
        let Some(jobs) = page.jobs else {
            return Ok(events);
        };
        if let Some(job) = self.query.job.filter(|_| jobs.is_empty()) {
            return Err(AnswerError::NotFound(format!(
                "there is no job {job} among the unfinished and recently finished jobs; /v1/history?job={job} looks further"
            )));
        }
        for job in &jobs {
            match (job.state.is_final(), self.jobs.get(&job.id) == Some(job)) {
                (false, false) => events.push((None, StreamEvent::Progress(job.clone()))),
                // End at the second sight, because a voter publishes a change just after applying it.
                (true, true) if !page.more => {
                    events.push((None, StreamEvent::End(job.clone())));
                    self.has_ended = true;
                }
                _ => {}
            }
        }
        self.jobs = jobs.into_iter().map(|job| (job.id, job)).collect();
        Ok(events)
    }
}

/// Limits the number of open streams.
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
        Arc::clone(&self.0)
            .try_acquire_owned()
            .map_err(|_| unavailable(full))
    }
}

fn lines(changes: impl Stream<Item = Change>) -> impl Stream<Item = Result<Bytes, !>> {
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
    use serde_json::json;

    use super::*;

    fn page(state: &str, done: u64) -> EventPage {
        let job = json!({
            "id": "j1", "kind": "train", "tenant": "", "configuration": "hex8_2p",
            "state": state, "done": done, "total": 8, "note": "a\n\nevent: end",
        });
        let page = json!({"gap": false, "changes": [], "next": "9", "more": false, "jobs": [job]});
        serde_json::from_value(page).unwrap()
    }

    #[test]
    fn a_stream_tells_each_thing_once() {
        let mut position = Position::new(EventPageQuery {
            job: Some(JobId(1)),
            ..EventPageQuery::default()
        });
        let mut events = position.advance(page("leased", 1)).unwrap();
        for _ in 0..2 {
            events.extend(position.interrupt("no quorum".to_owned()));
        }
        for (state, done) in [("leased", 1), ("leased", 2), ("done", 2), ("done", 2)] {
            assert!(!position.has_ended);
            events.extend(position.advance(page(state, done)).unwrap());
        }
        assert!(position.has_ended);
        let text = String::from_iter(events.iter().flat_map(|(id, event)| encode(*id, event)));
        assert!(
            text.starts_with("id: 9\nevent: live\ndata: {}\n\n"),
            "{text}"
        );
        let names = Vec::from_iter(text.lines().filter_map(|line| line.strip_prefix("event: ")));
        let expected = "live progress unavailable live progress end";
        assert_eq!(names.join(" "), expected);
    }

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
