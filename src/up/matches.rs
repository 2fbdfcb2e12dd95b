//! A match of the report of `up`, played as cluster jobs.

use riftmesh_api::answers::MatchRequest;
use riftmesh_api::client::ApiClient;
use riftmesh_api::orders::Order;
use riftmesh_base::JobId;
use riftmesh_learning::matches::stats::MatchScore;
use riftmesh_statemachine::job::{JobRecord, JobState, Output};

use crate::output::score_text;

/// Retrying is safe, because the request's key deduplicates the match.
const ATTEMPTS: usize = 5;

/// A match that the cluster has accepted.
pub struct Match {
    label: String,
    /// The goal, which is printed next to the result.
    goal: &'static str,
    /// The win rate of equal players.
    chance: f64,
    jobs: Vec<JobId>,
}

impl Match {
    /// Submits a match. The error is the line to print.
    pub fn submit(
        client: &ApiClient,
        request: &MatchRequest,
        label: String,
        goal: &'static str,
        chance: f64,
    ) -> Result<Self, String> {
        let post = || client.post::<Vec<JobId>>("/v1/matches", request);
        match (1..ATTEMPTS).fold(post(), |last, _| last.or_else(|_| post())) {
            Ok(envelope) => Ok(Self {
                label,
                goal,
                chance,
                jobs: envelope.answer,
            }),
            Err(error) => Err(format!(
                "{label}: the cluster did not accept the match: {error}"
            )),
        }
    }

    /// Returns the line with the result or the failure, or `None` while jobs are unfinished.
    pub fn outcome(&self, client: &ApiClient) -> Option<Result<String, String>> {
        let mut score = MatchScore::default();
        for id in &self.jobs {
            // After an error the caller tries again, because the cluster may be electing a leader.
            let job: JobRecord = client.get(&format!("/v1/jobs/{id}")).ok()?.answer;
            match job.state {
                JobState::Done => {}
                JobState::Dead | JobState::Cancelled => {
                    let (label, note) = (&self.label, job.note);
                    return Some(Err(format!("{label}: {id} ended without a result: {note}")));
                }
                JobState::Waiting
                | JobState::Delayed { .. }
                | JobState::Ready
                | JobState::Leased(_)
                | JobState::Cancelling(_) => return None,
            }
            for output in job.outputs {
                if let Output::Match(result) = output {
                    score += &MatchScore::new(result.wins, result.losses, &result.openings.0);
                }
            }
        }
        let score = score_text(&score, self.chance);
        Some(Ok(format!("{}: {score}; {}", self.label, self.goal)))
    }

    pub fn cancel(&self, client: &ApiClient) {
        for job in &self.jobs {
            // Ignore errors on exit: finished jobs refuse the order, and the cluster may be gone.
            let order = Order::CancelJob(*job);
            drop(client.order(client.new_id(&order), &order));
        }
    }
}
