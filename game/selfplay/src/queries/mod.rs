//! Answers the queries about models, games and progress, from a voter's state.

mod progress;

use std::collections::{BTreeMap, BTreeSet};

use riftmesh_api::answers::{LearningState, ModelAnswer, ProgressAnswer, Query};
use riftmesh_api::files::ConfigurationLoss;
use riftmesh_base::mutex::Mutex;
use riftmesh_base::{BlobHash, ConfigurationName};
use riftmesh_httpd::answer::AnswerError;
use riftmesh_httpd::metrics::exposition::Exposition;
use riftmesh_node::jobs::records;
use riftmesh_node::monitoring::health::facts::{HealthFacts, WorkloadRules};
use riftmesh_node::monitoring::health::tracker::RuleFinding;
use riftmesh_node::monitoring::workload_view::{VoterServices, WorkloadView};
use riftmesh_node::peers::answer::{invalid, unavailable};
use riftmesh_statemachine::models::ModelState;
use riftmesh_statemachine::{Body, State};
use serde_json::value::{RawValue, to_raw_value};

use crate::data::naming::named;
use crate::data::queries::configurations;
use crate::data::ratings::{RatingCache, milli};
use crate::planner::effort::efforts;
use crate::planner::overview::overview;
use crate::planner::round::RoundInput;
use crate::promotion::lineage;
use crate::{data, problems};

pub struct LearningView {
    voter: VoterServices,
    ratings: RatingCache,
    /// The configurations that had the rows for their next training at the last review.
    trainings_due: Mutex<Vec<ConfigurationName>>,
}

impl LearningView {
    pub fn new(voter: VoterServices) -> Self {
        Self {
            voter,
            ratings: RatingCache::default(),
            trainings_due: Mutex::default(),
        }
    }

    fn all_progress(&self) -> Vec<ProgressAnswer> {
        progress::all(&self.voter, &self.ratings)
    }

    fn models(&self) -> Vec<ModelAnswer> {
        let (raft, mut models) = (&self.voter.raft, Vec::new());
        for name in configurations(raft) {
            let entries: Vec<_> = raft.read(|_, it| it.models_with_holders(&name).collect());
            let ratings = self.ratings.get(raft, &name);
            let numbers = BTreeMap::from_iter(entries.iter().map(|it| (it.record.hash, it.number)));
            models.extend(entries.into_iter().map(|entry| ModelAnswer {
                configuration: name.clone(),
                champion: entry.state == ModelState::Promoted,
                skipped: progress::is_skipped(&entry),
                opponent_number: (entry.evidence.opponent).and_then(|it| numbers.get(&it).copied()),
                rating_milli_elo: ratings.of_model(entry.number).map(|it| milli(it.elo)),
                entry: entry.rendered(),
                registered_date: None,
                changed_date: None,
            }));
        }
        raft.read(|_, state| {
            for model in &mut models {
                model.registered_date = records::date(state, model.entry.registered);
                model.changed_date = records::date(state, model.entry.changed);
            }
        });
        models.reverse();
        models
    }

    /// Returns a model and its known ancestors, including those in the configuration that it was transferred from.
    fn lineage(&self, wanted: &str) -> Result<Vec<ModelAnswer>, AnswerError> {
        // List the models only once, because that may fit ratings.
        let models = self.models();
        let mut next = Some(named(&models, wanted)?);
        let mut line: Vec<ModelAnswer> = Vec::new();
        // Imported manifests name their own parents, so configurations could refer to each other in a cycle.
        let mut visited = BTreeSet::new();
        while let Some(model) = next.filter(|model| visited.insert(&model.configuration)) {
            let name = &model.configuration;
            let hashes: Vec<_> = self.voter.raft.read(|_, state| {
                let own = state.lineage(name, model.entry.record.hash);
                own.into_iter().map(|entry| entry.record.hash).collect()
            });
            let with_hash = |hash| models.iter().filter(move |it| it.entry.record.hash == hash);
            let own = |hash| with_hash(hash).find(|known| known.configuration == *name);
            line.extend(hashes.into_iter().filter_map(own).cloned());
            let parent = line.last().and_then(|last| last.entry.record.parent);
            next = parent.and_then(|parent| with_hash(parent).next());
        }
        Ok(line)
    }
}

impl WorkloadView for LearningView {
    fn answer(&self, query: &Query) -> Result<Box<RawValue>, AnswerError> {
        let json = match query {
            Query::Models => to_raw_value(&self.models()),
            Query::Model(wanted) => to_raw_value(named(&self.models(), wanted)?),
            Query::Lineage(wanted) => to_raw_value(&self.lineage(wanted)?),
            Query::Progress => to_raw_value(&self.all_progress()),
            Query::Data(query) => {
                return data::queries::answer(query, &self.voter, &self.ratings);
            }
            other => return Err(invalid(format!("{other:?} is not about learning"))),
        };
        json.map_err(unavailable)
    }

    /// Leaves out the long lists of values.
    fn progress(&self) -> Vec<ProgressAnswer> {
        let mut answers = self.all_progress();
        let learning = answers.iter_mut().flat_map(|answer| &mut answer.learning);
        learning.for_each(|learning| learning.values.clear());
        answers
    }

    fn selfplay_model(&self, configuration: &ConfigurationName) -> Option<BlobHash> {
        let voters = riftmesh_node::peers::voters(&self.voter.raft.status());
        let (models, champion) = self.voter.raft.read(|_, state| {
            let models = state.models_with_holders(configuration);
            (models.collect::<Vec<_>>(), state.champion(configuration))
        });
        lineage::selfplay_model(&models, champion, &voters)
    }

    fn losses(&self, state: &State, lost: &BTreeSet<BlobHash>) -> Vec<ConfigurationLoss> {
        data::retention::losses(state, lost)
    }

    fn limits_that_keep(&self, state: &State) -> Vec<Body> {
        data::retention::limits_that_keep(state)
    }

    fn write_metrics(&self, out: &mut Exposition) {
        progress::write_learning(out, &self.progress());
    }
}

impl WorkloadRules for LearningView {
    fn findings(&self, state: &State, facts: &HealthFacts) -> Vec<RuleFinding> {
        let due = self.trainings_due.lock();
        let mut found = Vec::new();
        for effort in efforts(state) {
            if effort.state == LearningState::Learning {
                let is_due = due.contains(&effort.name);
                found.extend(problems::findings(state, facts, &effort.name, is_due));
            }
        }
        found.extend(data::lost::findings(state, facts));
        found
    }

    fn review(&self) {
        let raft = &self.voter.raft;
        let round = raft.read(|_, state| RoundInput::of(state, &BTreeSet::new()));
        let all = overview(&round).into_iter();
        let due = all.filter(|(_, one)| one.rows_to_training == Some(0));
        *self.trainings_due.lock() = due.map(|(name, _)| name).collect();
    }
}
