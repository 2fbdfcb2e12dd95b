//! A match of the report of `up`, played as cluster jobs.

use riftmesh_api::answers::MatchRequest;
use riftmesh_api::client::ApiClient;
use riftmesh_api::orders::Order;
use riftmesh_base::JobId;
use riftmesh_learning::matches::stats::MatchScore;
use riftmesh_statemachine::job::{JobRecord, JobState, MatchRecord, Output};

/// Retrying is safe, because the request's key deduplicates the match.
const ATTEMPTS: usize = 5;

/// A match that the cluster has accepted.
pub struct Match {
    label: String,
    /// The goal, which is printed next to the result.
    remark: String,
    jobs: Vec<JobId>,
}

impl Match {
    /// Submits a match.
    ///
    /// # Errors
    /// Returns the line to print if the cluster does not accept it.
    pub fn submit(
        client: &ApiClient,
        request: &MatchRequest,
        label: String,
        remark: String,
    ) -> Result<Self, String> {
        let post = || client.post::<Vec<JobId>>("/v1/matches", request);
        match (1..ATTEMPTS).fold(post(), |last, _| last.or_else(|_| post())) {
            Ok(envelope) => Ok(Self {
                label,
                remark,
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
                if let Output::Match(MatchRecord { wins, losses, .. }) = output {
                    score = score.with(MatchScore { wins, losses });
                }
            }
        }
        Some(Ok(self.line(score)))
    }

    /// Cancels the unfinished jobs.
    pub fn cancel(&self, client: &ApiClient) {
        for job in &self.jobs {
            // Ignore errors on exit: finished jobs refuse the order, and the cluster may be gone.
            let order = Order::CancelJob(*job);
            drop(client.order(client.new_id(&order), &order));
        }
    }

    fn line(&self, score: MatchScore) -> String {
        let (low, high) = score.wilson();
        format!(
            "{}: {} of {} ({:.1} %, 95 % interval {:.1} to {:.1} %; {})",
            self.label,
            score.wins,
            score.games(),
            100.0 * f64::from(score.wins) / f64::from(score.games().max(1)),
            100.0 * low,
            100.0 * high,
            self.remark
        )
    }
}
