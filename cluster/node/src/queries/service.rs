//! Answers the queries of HTTP clients on any node: from its own state if that is fresh enough, or else through the
//! voters, or else from what the node knows.

use std::sync::Arc;

use futures::{Stream, StreamExt};
use riftmesh_api::answers::{Query, ReadConsistency, ReadMode, is_confirmed};
use riftmesh_api::client::CallFailure;
use riftmesh_api::filter::JobListQuery;
use riftmesh_httpd::answer::{AnswerError, Responder, from_json, to_json};
use serde::de::DeserializeOwned;

use super::cluster_view;
use super::handler::{FORWARD_TIMEOUT, QueryHandler};
use crate::jobs::lookup::{JobPage, Viewer};
use crate::peers::answer::{Answer, invalid, no_tasks, unavailable, unconfirmed};
use crate::peers::client::{NodeClient, deadlines};
use crate::peers::gossip::SharedMesh;
use crate::peers::protocol::{Request, Response, is_lookup};

pub struct QueryService {
    pub(crate) responder: Responder,
    pub(crate) client: Arc<NodeClient>,
    pub(crate) mesh: SharedMesh,
    /// `None` on a worker.
    pub(crate) own: Option<Arc<QueryHandler>>,
}

/// What the voters made of a query.
#[derive(Debug, PartialEq, Eq)]
enum Forwarded {
    Confirmed(String),
    Unconfirmed(String),
    Refused(String),
    /// They cannot tell whether the item exists, or will not show it to a node.
    Undecided(String),
    Unanswered(String),
}

impl From<Response> for Forwarded {
    fn from(response: Response) -> Self {
        match response {
            Response::Answer { json } if is_confirmed(&json) => Self::Confirmed(json),
            Response::Answer { json } => Self::Unconfirmed(json),
            Response::Invalid { reason } => Self::Refused(reason),
            Response::Unknown { reason } => Self::Undecided(reason),
            other => Self::Unanswered(format!("unexpected answer {other:?}")),
        }
    }
}

impl QueryService {
    /// Returns the newest answer that can be had.
    pub async fn get<T: DeserializeOwned>(&self, query: Query) -> Result<T, AnswerError> {
        let json = self.answer(query, ReadConsistency::Newest).await?;
        Ok(from_json(&json)?.answer)
    }

    /// Returns an envelope as JSON text, well within 1.5 s.
    pub async fn answer(&self, query: Query, consistency: ReadConsistency) -> Answer {
        self.answer_to(None, query, consistency).await
    }

    /// Like [`Self::answer`]. Lists of jobs include the viewer's tasks. A node that cannot show those counts as
    /// unavailable, so that the client goes on to its next address.
    pub(crate) async fn answer_to(
        &self,
        viewer: Option<Viewer>,
        query: Query,
        consistency: ReadConsistency,
    ) -> Answer {
        use ReadConsistency::{Bounded, Newest, Stale};
        if let Query::JobList(_) | Query::History(_) | Query::FilteredHistory(..) = query
            && viewer.is_some()
        {
            let own = self.own.as_ref().ok_or_else(|| no_tasks(&self.responder))?;
            let mode = own.mode(&query, Newest).await;
            let mode =
                mode.ok_or_else(|| unavailable("no quorum confirms an answer about tasks now"))?;
            return own.answer_as(query, mode, viewer).await;
        }
        if let Some(own) = &self.own
            && let Some(mode) = own.mode(&query, consistency).await
        {
            return own.answer_as(query, mode, None).await;
        }
        let forwarded = match &query {
            // This query describes the voter that is asked.
            Query::Raft if self.own.is_some() => Forwarded::Unanswered(String::new()),
            Query::JobList(list) => self.join_pages(list.clone()).await?,
            query => self.ask(Request::Query(query.clone())).await,
        };
        match (forwarded, &self.own, consistency) {
            (Forwarded::Confirmed(json), ..) => Ok(json),
            (Forwarded::Refused(why), ..) if is_lookup(&query) => Err(AnswerError::NotFound(why)),
            (Forwarded::Refused(why), ..) => Err(invalid(why)),
            (_, Some(own), Newest) => own.answer_unconfirmed(query).await,
            (_, Some(own), Bounded(age)) if own.is_within(age) => {
                own.answer_as(query, ReadMode::Bounded, None).await
            }
            (Forwarded::Unconfirmed(json), None, Newest | Stale) => Ok(json),
            (Forwarded::Undecided(why), None, Stale) => Err(AnswerError::NotFound(why)),
            (Forwarded::Undecided(why), None, _) => Err(unavailable(why)),
            (Forwarded::Unanswered(why), None, Newest | Stale) => self.by_gossip(&query, &why),
            (Forwarded::Unanswered(why), None, _) => {
                self.by_gossip(&query, &why).and(Err(unconfirmed()))
            }
            // A worker cannot tell how stale a voter is, so its bounded reads need a confirmed answer too.
            _ => Err(unconfirmed()),
        }
    }

    /// A worker asks the voters in turn. A voter has used most of its time on its own read, so it asks all at once.
    async fn ask(&self, request: Request) -> Forwarded {
        if self.own.is_some() {
            return best(self.client.ask_each(&request, FORWARD_TIMEOUT)).await;
        }
        match self.client.ask_any(request, deadlines::QUERY).await {
            Ok(response) => response.into(),
            Err(CallFailure::Refused(refusal)) => Forwarded::Refused(refusal.to_string()),
            Err(error) => Forwarded::Unanswered(error.to_string()),
        }
    }

    /// Joins the pages of a job list. Each page is a separate read, and the list is stale if any page is.
    async fn join_pages(&self, mut query: JobListQuery) -> Result<Forwarded, AnswerError> {
        let mut first = None;
        loop {
            let mut page = match self.ask(Request::JobPage(query.clone())).await {
                Forwarded::Confirmed(json) | Forwarded::Unconfirmed(json) => {
                    from_json::<JobPage>(&json)?
                }
                failure => return Ok(failure),
            };
            let (JobPage { jobs, next }, mode) = (std::mem::take(&mut page.answer), page.mode);
            let list = first.get_or_insert_with(|| page.with(Vec::new()));
            if mode != ReadMode::Linearizable {
                list.mode = mode;
            }
            query.before = next;
            let count = jobs.len().try_into().unwrap_or(u32::MAX);
            query.limit = query.limit.saturating_sub(count);
            list.answer.extend(jobs);
            match (next, list.mode) {
                (Some(_), _) => {}
                (None, ReadMode::Linearizable) => return to_json(list).map(Forwarded::Confirmed),
                (None, _) => return to_json(list).map(Forwarded::Unconfirmed),
            }
        }
    }

    /// Answers from the membership view alone, if the query allows it.
    fn by_gossip(&self, query: &Query, why: &str) -> Answer {
        let (responder, mode) = (&self.responder, ReadMode::Gossip);
        let members = self.mesh.members();
        let status = cluster_view::status_by_gossip(&members, why);
        match query {
            Query::Status => to_json(&responder.answer(mode, status)),
            Query::Leader => to_json(&responder.answer(mode, status.leader)),
            Query::Quorum => to_json(&responder.answer(mode, status.quorum)),
            Query::Members => {
                let mut answers: Vec<_> = members.iter().map(cluster_view::from_mesh).collect();
                cluster_view::add_metadata(&mut answers, self.mesh.bodies());
                to_json(&responder.answer(mode, answers))
            }
            _ => Err(unavailable(format!(
                "no voter answers this node, and gossip cannot answer this query: {why}"
            ))),
        }
    }
}

/// Returns the first answer that a quorum confirmed, or else a refusal, if there is one.
async fn best(mut responses: impl Stream<Item = Response> + Unpin) -> Forwarded {
    let mut best = Forwarded::Unanswered(String::new());
    while let Some(response) = responses.next().await {
        match Forwarded::from(response) {
            confirmed @ Forwarded::Confirmed(_) => return confirmed,
            refused @ Forwarded::Refused(_) => best = refused,
            _ => {}
        }
    }
    best
}

#[cfg(test)]
mod tests {
    use futures::stream::iter;

    use super::*;
    use crate::peers::answer::to_response;

    #[tokio::test]
    async fn a_confirmed_answer_beats_an_earlier_refusal() {
        let (reason, json) = ("no job", r#"{"mode":"linearizable"}"#);
        let refusal = || to_response(Err(AnswerError::NotFound(reason.to_owned())));
        let both = iter([refusal(), to_response(Ok(json.to_owned()))]);
        assert_eq!(best(both).await, Forwarded::Confirmed(json.to_owned()));
        let alone = best(iter([refusal()])).await;
        assert_eq!(alone, Forwarded::Refused(reason.to_owned()));
    }
}
