//! Forwards a worker's HTTP queries to a voter, falling back to gossip if no voter is reachable.

use std::sync::Arc;

use riftmesh_api::filter::JobListQuery;
use riftmesh_statemachine::roster::Role;
use riftmesh_transport::link::BoxFuture;
use serde_json::value::RawValue;

use super::cluster_view::{add_metadata, from_mesh};
use super::job_page::{JobPage, unfiltered_query};
use crate::client::{NodeClient, deadlines};
use crate::gossip::{MeshMember, MeshState, SharedMesh};
use crate::health::no_voter_answers;
use crate::protocol::{Request, Response, is_lookup};
use crate::service::{QueryService, unconfirmed};
use riftmesh_api::answers::{
    ClusterStatus, Envelope, Health, JobCounts, LeaderAnswer, Query, QuorumAnswer, ReadConsistency,
    ReadMode, VoterAnswer, is_confirmed,
};
use riftmesh_api::client::CallFailure;
use riftmesh_httpd::answer::{AnswerError, Responder, to_json};

/// The [`QueryService`] of a node that has no replicated state.
pub struct QueryForwarder {
    pub responder: Responder,
    pub client: Arc<NodeClient>,
    pub mesh: SharedMesh,
}

impl QueryForwarder {
    async fn forward(
        &self,
        query: Query,
        consistency: ReadConsistency,
    ) -> Result<String, AnswerError> {
        let list = match &query {
            Query::Jobs { kind, state, limit } => {
                Some(unfiltered_query(*kind, state.as_deref(), *limit)?)
            }
            Query::JobList(list) => Some(list.clone()),
            _ => None,
        };
        let answer = match list {
            Some(list) => self.list_jobs(list).await.map(|jobs| to_json(&jobs)),
            None => match self.ask(Request::Query(query.clone())).await {
                Ok(Response::Unknown { reason }) => Ok(Err(match consistency {
                    ReadConsistency::Stale => AnswerError::NotFound(reason),
                    _ => AnswerError::Unavailable(reason),
                })),
                response => response.and_then(json_of).map(Ok),
            },
        };
        match answer {
            Ok(json) => json,
            Err(CallFailure::Refused(refusal)) => Err(match is_lookup(&query) {
                true => AnswerError::NotFound(refusal.to_string()),
                false => AnswerError::Invalid(refusal.to_string()),
            }),
            Err(error) => self.by_gossip(&query, &error.to_string()),
        }
    }

    async fn ask(&self, request: Request) -> Result<Response, CallFailure> {
        self.client.ask_any(request, deadlines::QUERY).await
    }

    /// Joins the pages of a job list. Each page is a separate read, and the list is stale if any page is.
    async fn list_jobs(
        &self,
        mut query: JobListQuery,
    ) -> Result<Envelope<Vec<Box<RawValue>>>, CallFailure> {
        let mut first = self.job_page(&query).await?;
        let JobPage { mut jobs, mut next } = std::mem::take(&mut first.answer);
        let limit = query.limit;
        while next.is_some() {
            query.before = next;
            query.limit = limit.saturating_sub(jobs.len().try_into().unwrap_or(limit));
            let page = self.job_page(&query).await?;
            if page.mode != ReadMode::Linearizable {
                first.mode = page.mode;
            }
            jobs.extend(page.answer.jobs);
            next = page.answer.next;
        }
        Ok(first.with(jobs))
    }

    async fn job_page(&self, query: &JobListQuery) -> Result<Envelope<JobPage>, CallFailure> {
        let json = json_of(self.ask(Request::JobPage(query.clone())).await?)?;
        serde_json::from_str(&json)
            .map_err(|error| CallFailure::Unavailable(format!("malformed job list: {error}")))
    }

    /// Answers from the membership view alone, if the query allows it.
    fn by_gossip(&self, query: &Query, why: &str) -> Result<String, AnswerError> {
        let members = self.mesh.members();
        let leader = LeaderAnswer {
            node: None,
            name: None,
            address: None,
            term: 0,
            quorum_ack_ms: None,
            confirmed: false,
        };
        let (responder, mode) = (&self.responder, ReadMode::Gossip);
        match query {
            Query::Leader => to_json(&responder.answer(mode, leader)),
            Query::Quorum => to_json(&responder.answer(mode, quorum(&members))),
            Query::Members => {
                let mut answers: Vec<_> = members.iter().map(from_mesh).collect();
                add_metadata(&mut answers, self.mesh.bodies());
                to_json(&responder.answer(mode, answers))
            }
            Query::Status => {
                let status = ClusterStatus {
                    health: Health::NoQuorum,
                    problems: vec![no_voter_answers(why).summary],
                    problem_details: vec![no_voter_answers(why)],
                    silences: Vec::new(),
                    cluster: None,
                    leader,
                    quorum: quorum(&members),
                    members: members.len(),
                    members_up: members
                        .iter()
                        .filter(|member| member.state == MeshState::Up)
                        .count(),
                    sessions: 0,
                    slots: 0,
                    jobs: JobCounts::default(),
                    progress: Vec::new(),
                };
                to_json(&responder.answer(mode, status))
            }
            Query::Jobs { .. }
            | Query::JobList(_)
            | Query::FilteredHistory(..)
            | Query::Events(_)
            | Query::Job(_)
            | Query::Models
            | Query::Model(_)
            | Query::Progress
            | Query::Data(_)
            | Query::Queue
            | Query::Locks
            | Query::Settings
            | Query::SettingChanges(_)
            | Query::Lineage(_)
            | Query::Raft
            | Query::Tokens
            | Query::Certificates
            | Query::Authority
            | Query::History(_)
            | Query::OrderMark => Err(AnswerError::Unavailable(format!(
                "no voter answers this node, and gossip cannot answer this query: {why}"
            ))),
        }
    }
}

fn json_of(response: Response) -> Result<String, CallFailure> {
    match response {
        Response::Answer { json } => Ok(json),
        other => Err(CallFailure::Unavailable(format!(
            "unexpected answer {other:?}"
        ))),
    }
}

fn quorum(members: &[MeshMember]) -> QuorumAnswer {
    let voters: Vec<_> = members
        .iter()
        .filter(|member| member.role == Some(Role::Voter))
        .map(|member| VoterAnswer {
            node: member.node,
            name: member.name.clone(),
            address: member.address.to_string(),
            leader: false,
            up: Some(!member.state.is_gone()),
            lag: None,
            contact_ms: None,
        })
        .collect();
    QuorumAnswer {
        confirmed: false,
        needed: voters.len() / 2 + 1,
        failure_tolerance: None,
        voters,
    }
}

impl QueryService for QueryForwarder {
    fn answer(
        &self,
        query: Query,
        consistency: ReadConsistency,
    ) -> BoxFuture<'_, Result<String, AnswerError>> {
        Box::pin(async move {
            let json = self.forward(query, consistency).await?;
            match consistency {
                ReadConsistency::Newest | ReadConsistency::Stale => Ok(json),
                // A worker cannot tell how stale a voter is, so bounded reads need a confirmed answer too.
                ReadConsistency::Linearizable | ReadConsistency::Bounded(_) => {
                    is_confirmed(&json).then_some(json).ok_or_else(unconfirmed)
                }
            }
        })
    }
}
