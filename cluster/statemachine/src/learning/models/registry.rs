//! The models of a configuration: candidates, evidence and the champion.
//!
//! While there is no champion, candidates take the same test against the untrained network at the same budget. So a
//! model that does not beat random weights never becomes champion.

use std::collections::BTreeMap;

use riftmesh_base::{BlobHash, ConfigurationName, Engine, EngineMix, Millis, NodeId};
use serde::{Deserialize, Serialize};

use crate::cause::{Cause, Quantity};
use crate::cluster::roster::add_holder;
use crate::effect::Effect;
use crate::files::{FileOwner, OwnedFile};
use crate::learning::configuration::{Configuration, existing};
use crate::learning::models::{Evidence, ModelState, StoredModel, promotion};
use crate::note::{ModelReason, Note};
use crate::outcome::Outcome;
use crate::queue::job::{MatchRecord, ModelRecord, Player};
use crate::reply::{Replied, Reply};
use crate::state::State;

/// The number of champions that are remembered for rollback.
const CHAMPIONS_KEPT: usize = 64;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Registry {
    pub registered: u32,
    /// The models by sequence number.
    models: BTreeMap<u32, StoredModel>,
    /// The last [`CHAMPIONS_KEPT`] champions, oldest first.
    pub champions: Vec<BlobHash>,
    #[serde(skip)]
    pub by_hash: BTreeMap<BlobHash, u32>,
}

impl Registry {
    /// Returns the models, oldest first.
    pub fn models(&self) -> impl DoubleEndedIterator<Item = &StoredModel> {
        self.models.values()
    }

    pub fn get(&self, model: BlobHash) -> Option<&StoredModel> {
        self.models.get(self.by_hash.get(&model)?)
    }

    fn get_mut(&mut self, model: BlobHash) -> Option<&mut StoredModel> {
        self.models.get_mut(self.by_hash.get(&model)?)
    }

    pub fn champion(&self) -> Option<BlobHash> {
        self.champions.last().copied()
    }

    /// Returns the champion that a rollback would restore.
    pub fn previous(&self) -> Option<BlobHash> {
        self.champions.iter().rev().nth(1).copied()
    }

    /// Returns a model followed by its registered ancestors. Parents are not validated, so the walk stops at a cycle.
    pub fn lineage(&self, model: BlobHash) -> Vec<&StoredModel> {
        let mut line: Vec<&StoredModel> = Vec::new();
        let mut next = self.get(model);
        while let Some(entry) = next
            && line.iter().all(|known| known.number != entry.number)
        {
            line.push(entry);
            next = entry.record.parent.and_then(|parent| self.get(parent));
        }
        line
    }

    /// Returns the most recently registered model, in any state.
    pub fn latest(&self) -> Option<BlobHash> {
        self.models.values().next_back().map(|m| m.record.hash)
    }

    /// Registers a new candidate and returns its number.
    fn enter(&mut self, record: &ModelRecord, now: Millis) -> u32 {
        self.registered += 1;
        let number = self.registered;
        let entry = StoredModel {
            record: record.clone(),
            number,
            state: ModelState::Candidate,
            evidence: Evidence::default(),
            verdict: Note::default(),
            holders: Vec::new(),
            registered: now,
            changed: now,
        };
        self.by_hash.insert(record.hash, number);
        self.models.insert(number, entry);
        number
    }

    pub fn bytes(&self) -> u64 {
        let sizes = self.models().map(|model| model.record.bytes);
        sizes.fold(0, u64::saturating_add)
    }

    /// Returns the oldest `wanted` model that is neither champion nor its predecessor nor the latest.
    fn dispensable(&self, wanted: impl Fn(&StoredModel) -> bool) -> Option<BlobHash> {
        let spared = [self.champion(), self.previous(), self.latest()];
        let wanted = self.models().filter(|model| wanted(model));
        wanted
            .map(|model| model.record.hash)
            .find(|hash| !spared.contains(&Some(*hash)))
    }

    /// Returns the oldest dispensable model that is no candidate.
    pub fn oldest_judged(&self) -> Option<BlobHash> {
        self.dispensable(|model| model.state != ModelState::Candidate)
    }

    /// Returns the dispensable model that is no candidate, and whose weights or manifest are `file`.
    pub fn judged_with(&self, file: BlobHash) -> Option<BlobHash> {
        self.dispensable(|StoredModel { record, state, .. }| {
            *state != ModelState::Candidate && [record.hash, record.manifest].contains(&file)
        })
    }

    /// Adds a match to a candidate's evidence if it was played against the champion (or the untrained network if there
    /// is none) with equal budgets. The first such match fixes the budget.
    pub fn count_evidence(&mut self, result: &MatchRecord) {
        let Player::Model { model, simulations } = &result.candidate else {
            return;
        };
        let champion = self.champion();
        let expected = Player::new(champion, EngineMix::only(Engine::Gumbel), *simulations);
        let Some(entry) = self.get_mut(*model) else {
            return;
        };
        let judged = entry.state != ModelState::Candidate;
        if judged || result.opponent != expected || *simulations < entry.evidence.simulations {
            return;
        }
        let Evidence { wins, losses, .. } = entry.evidence;
        let has_begun = entry.evidence.opponent == champion && wins.saturating_add(losses) > 0;
        if has_begun && *simulations != entry.evidence.simulations {
            return;
        }
        if entry.evidence.opponent != champion || entry.evidence.simulations != *simulations {
            entry.evidence = Evidence {
                opponent: champion,
                simulations: *simulations,
                ..Evidence::default()
            };
        }
        entry.evidence.wins = entry.evidence.wins.saturating_add(result.wins);
        entry.evidence.losses = entry.evidence.losses.saturating_add(result.losses);
        entry.evidence.openings.add(&result.openings);
    }

    /// Returns a candidate's games against the current champion, or the games on which a model's verdict was based.
    pub fn evidence(&self, entry: &StoredModel) -> Evidence {
        let champion = self.champion();
        if entry.state != ModelState::Candidate || entry.evidence.opponent == champion {
            return entry.evidence.clone();
        }
        Evidence {
            opponent: champion,
            ..Evidence::default()
        }
    }

    fn set_state(&mut self, model: BlobHash, state: ModelState<Note<ModelReason>>, now: Millis) {
        if let Some(entry) = self.get_mut(model) {
            entry.state = state;
            entry.changed = now;
        }
    }

    fn set_verdict(&mut self, model: BlobHash, verdict: Note<ModelReason>) {
        if let Some(entry) = self.get_mut(model) {
            entry.verdict = verdict;
        }
    }

    /// Returns the candidates registered before `model`, which the promotion of `model` has overtaken.
    fn overtaken(&self, model: BlobHash) -> Vec<BlobHash> {
        let before = self.by_hash.get(&model).copied().unwrap_or(0);
        let older = self.models.range(..before).map(|(_, entry)| entry);
        older
            .filter(|entry| entry.state == ModelState::Candidate)
            .map(|entry| entry.record.hash)
            .collect()
    }

    pub fn holders_mut(&mut self, blob: BlobHash) -> Option<&mut Vec<NodeId>> {
        self.get_mut(blob).map(|entry| &mut entry.holders)
    }

    pub fn retain_holders(&mut self, keeps: impl Fn(&NodeId) -> bool) {
        for entry in self.models.values_mut() {
            entry.holders.retain(&keeps);
        }
    }

    pub fn derived_index(&self) -> BTreeMap<BlobHash, u32> {
        let models = self.models.iter();
        models.map(|(number, m)| (m.record.hash, *number)).collect()
    }
}

impl State {
    pub(crate) fn register_model(
        &mut self,
        name: &ConfigurationName,
        record: &ModelRecord,
    ) -> Replied {
        Quantity::ShapeBytes.check(record.shape.len())?;
        self.configuration_mut(name)?;
        self.enter_model(name, record);
        Ok(Reply::Done)
    }

    /// Does nothing if the model is registered already.
    pub(crate) fn enter_model(&mut self, name: &ConfigurationName, record: &ModelRecord) {
        let has_table = self.has_level_9();
        let Ok(Configuration { registry, .. }) = existing(&mut self.configurations, name) else {
            return;
        };
        if registry.get(record.hash).is_none() {
            self.effects.push(Effect::ModelRegistered {
                configuration: name.clone(),
                model: record.hash,
                number: registry.enter(record, self.head.now),
            });
        }
        if !has_table && let Some(holders) = registry.holders_mut(record.hash) {
            add_holder(holders, record.holder);
        }
        // A model that was registered before keeps its first manifest.
        let files = registry.get(record.hash).map(|it| model_files(name, it));
        for file in files.into_iter().flatten() {
            if [record.hash, record.manifest].contains(&file.hash) {
                self.enter_file(file, record.holder);
            }
        }
        while let Some(registry) = self.configurations.get(name).map(|known| &known.registry)
            && registry.models.len() > self.head.bounds.models_kept
            && let Some(model) = registry.dispensable(|_| true)
        {
            self.retire_model(name, model);
        }
    }

    pub(crate) fn retire_model(&mut self, name: &ConfigurationName, model: BlobHash) {
        if let Some(known) = self.configurations.get_mut(name) {
            let files = known.registry.get(model).map(|it| model_files(name, it));
            for file in files.into_iter().flatten() {
                self.files.disown(file.hash, &file.owner);
            }
            if let Some(number) = known.registry.by_hash.remove(&model) {
                known.registry.models.remove(&number);
            }
            known.registry.champions.retain(|other| *other != model);
            known.pairs.drop_model(model);
        }
        let configuration = name.clone();
        self.effects.push(Effect::ModelRetired {
            configuration,
            model,
        });
    }

    fn registry_mut(&mut self, name: &ConfigurationName) -> Result<&mut Registry, Cause> {
        Ok(&mut existing(&mut self.configurations, name)?.registry)
    }

    pub(crate) fn promote(
        &mut self,
        name: &ConfigurationName,
        model: BlobHash,
        expected: Option<BlobHash>,
    ) -> Result<Outcome, Cause> {
        let registry = self.registry_mut(name)?;
        let entry = registry.get(model).ok_or(Cause::UnknownModel { model })?;
        check_champion(registry, expected)?;
        check_candidate(entry)?;
        let evidence = registry.evidence(entry);
        let (wins, losses, openings) = (evidence.wins, evidence.losses, evidence.openings);
        let verdict = self.model_note(promotion::tested(wins, losses, openings.clone()));
        self.registry_mut(name)?.set_verdict(model, verdict.clone());
        match promotion::decide(wins, losses, &openings) {
            Some(true) => self.make_champion(name, model)?,
            Some(false) => self.reject(name, model, verdict)?,
            None => {}
        }
        Ok(Outcome::Judged {
            wins,
            losses,
            champion: self.champion(name),
            openings,
        })
    }

    fn reject(
        &mut self,
        name: &ConfigurationName,
        model: BlobHash,
        reason: Note<ModelReason>,
    ) -> Result<(), Cause> {
        let (now, registry) = (self.now(), self.registry_mut(name)?);
        registry.set_verdict(model, reason.clone());
        registry.set_state(model, ModelState::Rejected { reason }, now);
        self.effects.push(Effect::ModelRejected {
            configuration: name.clone(),
            model,
        });
        Ok(())
    }

    pub(crate) fn reject_candidate(
        &mut self,
        name: &ConfigurationName,
        model: BlobHash,
        reason: &Note<ModelReason>,
    ) -> Replied {
        let registry = self.registry_mut(name)?;
        let entry = registry.get(model).ok_or(Cause::UnknownModel { model })?;
        check_candidate(entry)?;
        self.reject(name, model, self.proposed_note(reason))?;
        Ok(Reply::Done)
    }

    /// Makes a candidate the champion and rejects older candidates, because their evidence is obsolete and testing them
    /// again would delay newer candidates.
    fn make_champion(&mut self, name: &ConfigurationName, model: BlobHash) -> Result<(), Cause> {
        let (now, registry) = (self.now(), self.registry_mut(name)?);
        let previous = registry.champion();
        let overtaken = registry.overtaken(model);
        if let Some(previous) = previous {
            registry.set_state(previous, ModelState::Superseded, now);
        }
        registry.set_state(model, ModelState::Promoted, now);
        registry.champions.retain(|champion| *champion != model);
        registry.champions.push(model);
        if registry.champions.len() > CHAMPIONS_KEPT {
            registry.champions.remove(0);
        }
        self.effects.push(Effect::ModelPromoted {
            configuration: name.clone(),
            model,
            previous,
        });
        for older in overtaken {
            let reason = self.model_note(ModelReason::Overtaken { by: model });
            self.reject(name, older, reason)?;
        }
        Ok(())
    }

    pub(crate) fn roll_back(
        &mut self,
        name: &ConfigurationName,
        model: BlobHash,
        expected: Option<BlobHash>,
        reason: &Note<ModelReason>,
    ) -> Replied {
        let registry = self.registry_mut(name)?;
        let entry = registry.get(model).ok_or(Cause::UnknownModel { model })?;
        if expected.is_some() {
            check_champion(registry, expected)?;
        }
        let from = match (&entry.state, registry.champion()) {
            (ModelState::Superseded | ModelState::RolledBack { .. }, Some(from)) => from,
            (ModelState::Promoted, _) => return Err(Cause::AlreadyChampion { model }),
            (_, _) => {
                return Err(Cause::NeverChampion {
                    model,
                    configuration: name.clone(),
                });
            }
        };
        let (reason, now) = (self.proposed_note(reason), self.now());
        let registry = self.registry_mut(name)?;
        registry.champions.pop();
        registry.set_state(from, ModelState::RolledBack { reason }, now);
        // The successors of a former champion leave the history.
        let champions = &mut registry.champions;
        match champions.iter().position(|former| *former == model) {
            Some(position) => champions.truncate(position + 1),
            None => champions.push(model),
        }
        registry.set_state(model, ModelState::Promoted, now);
        self.effects.push(Effect::ModelRolledBack {
            configuration: name.clone(),
            from,
            to: model,
        });
        Ok(Reply::Done)
    }
}

pub(crate) fn model_files(name: &ConfigurationName, model: &StoredModel) -> [OwnedFile; 2] {
    let (record, made) = (&model.record, model.registered);
    let file = |hash, bytes, owner| OwnedFile {
        hash,
        bytes,
        owner,
        made,
    };
    let manifest_owner = FileOwner::Manifest(name.clone(), record.hash);
    [
        file(record.hash, record.bytes, FileOwner::Network(name.clone())),
        file(record.manifest, 0, manifest_owner),
    ]
}

fn check_candidate(entry: &StoredModel) -> Result<(), Cause> {
    let model = entry.record.hash;
    (entry.state == ModelState::Candidate).ok_or(Cause::NotCandidate { model })
}

fn check_champion(registry: &Registry, expected: Option<BlobHash>) -> Result<(), Cause> {
    let champion = registry.champion();
    (champion == expected).ok_or(Cause::ChampionChanged { champion, expected })
}
