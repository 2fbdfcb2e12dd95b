//! Follows a match that a cluster plays, for `match`, `tournament` and the report of `up`.

use riftmesh_api::client::{ApiClient, AskError};
use riftmesh_api::orders::Order;
use riftmesh_base::JobId;
use riftmesh_learning::matches::stats::MatchScore;
use riftmesh_statemachine::job::{JobPhase, JobRecord, Output};

/// A match in a cluster's queue. Each of its jobs is either open or counted in the score.
pub struct MatchJobs {
    /// The win rate of equal players.
    pub chance: f64,
    pub score: MatchScore,
    /// The last submitted job comes first.
    open: Vec<JobId>,
}

pub enum MatchState {
    Finished,
    /// The oldest open job is in this phase.
    Playing(JobId, JobPhase),
    /// This job has ended without a result, in this phase and with this note.
    Failed(JobId, JobPhase, String),
}

impl MatchJobs {
    pub fn new(chance: f64, mut jobs: Vec<JobId>) -> Self {
        jobs.reverse();
        Self {
            chance,
            score: MatchScore::default(),
            open: jobs,
        }
    }

    /// Adds finished jobs to the score, up to the first that has no result. It can be called again after an error.
    pub fn collect(&mut self, client: &ApiClient) -> Result<MatchState, AskError> {
        while let Some(&job) = self.open.last() {
            let record: JobRecord = client.get(&format!("/v1/jobs/{job}"))?.answer;
            match (record.state.phase(), &record.outputs[..]) {
                (JobPhase::Done, [Output::Match(result)]) => {
                    self.score += &MatchScore::new(result.wins, result.losses, &result.openings.0);
                    self.open.pop();
                }
                (phase, _) if phase.is_final() => {
                    return Ok(MatchState::Failed(job, phase, record.note.to_string()));
                }
                (phase, _) => return Ok(MatchState::Playing(job, phase)),
            }
        }
        Ok(MatchState::Finished)
    }

    /// Cancels the open jobs. Returns false if the cluster did not answer.
    pub fn cancel(&self, client: &ApiClient) -> bool {
        self.open.iter().all(|job| {
            let outcome = client.new_order(&Order::CancelJob(*job));
            // A job that has finished refuses the order.
            matches!(outcome, Ok(_) | Err(AskError::Refused(_)))
        })
    }
}
