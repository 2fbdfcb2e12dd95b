//! Submits a match that a person asks for, as jobs.

use riftmesh_api::answers::{MatchRequest, Query, SettingAnswer};
use riftmesh_base::{ConfigurationName, JobId};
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
        entry
            .map(|entry| entry.settings)
            .ok_or_else(|| not_learned(name))
    }

    pub async fn submit_match(&self, request: MatchRequest) -> Answer<Vec<JobId>> {
        let settings = &self.loop_settings(&request.configuration).await?;
        if request.candidate == request.opponent {
            return Err(AnswerError::Invalid(
                "a player cannot play against itself".to_owned(),
            ));
        }
        if !(1..=GAMES_MAX).contains(&request.games) {
            return Err(AnswerError::Invalid(format!(
                "a match takes 1 to {GAMES_MAX} games, not {}",
                request.games
            )));
        }
        let name = &request.configuration;
        let sizes = job_sizes(
            Configuration::try_from(name).map_err(|_| not_learned(name))?,
            seating(&request.candidate, &request.opponent),
            request.games,
            request.games.div_ceil(GAMES_PER_JOB).into(),
        );
        let jobs = sizes.into_iter().enumerate().map(|(chunk, games)| {
            let key = format!("asked/{}/{chunk}", request.key);
            let payload = match_payload(
                settings,
                request.candidate.clone(),
                request.opponent.clone(),
                games,
            );
            JobRequest {
                spec: job_spec(settings, &payload, PRIORITY, key),
                terms: match_terms(&request.candidate, &request.opponent),
            }
        });
        let body = Body::submit_with(jobs.collect(), false);
        match self.client.propose(body, DEADLINE).await? {
            Reply::Submitted { jobs } => Ok(self.responder.linearizable(jobs)),
            other => Err(AnswerError::Unknown(format!("unexpected answer {other:?}"))),
        }
    }
}
