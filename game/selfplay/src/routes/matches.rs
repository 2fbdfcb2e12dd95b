//! Submits a match that a person asks for, as jobs.

use riftmesh_api::answers::{MatchRequest, Query, SettingAnswer};
use riftmesh_base::{ConfigurationName, JobId};
use riftmesh_node::peers::answer::invalid;
use riftmesh_rules::Configuration;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::reply::Reply;
use riftmesh_statemachine::terms::JobRequest;

use super::models::{DEADLINE, ModelHandler};
use crate::planner::jobs::{job_spec, match_payload};
use crate::planner::list::LearningList;
use crate::planner::settings::LoopSettings;
use crate::runner::judge::{job_sizes, match_terms, seating};
use riftmesh_httpd::answer::{Answer, AnswerError};

/// Requested matches run before the learning loop's jobs, because a user is waiting.
const PRIORITY: u8 = 200;
const GAMES_MAX: u32 = 10_000;
/// Games per job. Small, so that a match spreads evenly over the slots.
const GAMES_PER_JOB: u32 = 20;

pub(crate) fn not_learned(name: &ConfigurationName) -> AnswerError {
    AnswerError::Invalid(format!(
        "this cluster does not learn {name}; `riftmesh learn add {name}` starts it"
    ))
}

impl ModelHandler {
    async fn loop_settings(&self, name: &ConfigurationName) -> Result<LoopSettings, AnswerError> {
        let settings: Vec<SettingAnswer> = self.queries.get(Query::Settings).await?;
        let list = LearningList::new(settings.iter().map(|setting| &setting.record));
        let entry = list.or_start(&self.start).entry(name);
        Ok(entry.ok_or_else(|| not_learned(name))?.settings)
    }

    pub async fn submit_match(&self, request: MatchRequest) -> Answer<Vec<JobId>> {
        let (name, games) = (&request.configuration, request.games);
        let (candidate, opponent) = (&request.candidate, &request.opponent);
        let settings = &self.loop_settings(name).await?;
        if candidate == opponent {
            return Err(invalid("a player cannot play against itself"));
        }
        if !(1..=GAMES_MAX).contains(&games) {
            let why = format!("a match takes 1 to {GAMES_MAX} games, not {games}");
            return Err(invalid(why));
        }
        let configuration = Configuration::try_from(name).map_err(|_| not_learned(name))?;
        let jobs = games.div_ceil(GAMES_PER_JOB).into();
        let sizes = job_sizes(configuration, seating(candidate, opponent), games, jobs);
        let jobs = sizes.into_iter().enumerate().map(|(chunk, games)| {
            let key = format!("asked/{}/{chunk}", request.key);
            let payload = match_payload(settings, candidate.clone(), opponent.clone(), games);
            JobRequest {
                spec: job_spec(settings, &payload, PRIORITY, key),
                terms: match_terms(candidate, opponent),
            }
        });
        let body = Body::submit_with(jobs.collect(), false);
        match self.client.propose(body, DEADLINE).await? {
            Reply::Submitted { jobs } => Ok(self.responder.linearizable(jobs)),
            other => Err(AnswerError::Unknown(format!("unexpected answer {other:?}"))),
        }
    }
}
