//! The model workload. Workers play, train and evaluate, while two clients judge candidates and occasionally reject or
//! roll back a model. It uses a configuration that the cluster does not train, so the scheduler does not interfere.

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};

use super::jobs::{JobOrder, selfplay};
use super::{Process, fresh_list, unreadable};
use crate::edn::Edn;
use crate::observed::{ObservedJob, ObservedModel};
use crate::phase::RunPhase;

/// The key prefix of this workload's jobs. The run does not wait for them to finish.
const KEY_PREFIX: &str = "lesson";
/// The workload uses the first of these that the cluster does not train itself.
const CONFIGURATIONS: [&str; 2] = ["square8_2p", "hex8_2p"];
/// Simulations per decision in matches; zero keeps matches short.
const SIMULATIONS: i64 = 0;
const MATCH_GAMES: i64 = 60;
const PLAY_GAMES: u32 = 16;
const SEGMENTS_MIN: usize = 2;
/// The optimiser steps of the first training, which mostly beat an untrained network. Each later training doubles
/// the steps, so that it sometimes beats its predecessor.
const STEPS: u64 = 10;
const DOUBLINGS_MAX: usize = 6;

#[derive(Debug, Default)]
struct TrainingState {
    /// The hash and row count of each segment, oldest first.
    segments: Vec<(String, i64)>,
    /// The kinds of the unfinished jobs.
    busy: Vec<String>,
    /// The models, newest first.
    models: Vec<ObservedModel>,
}

impl TrainingState {
    fn champion(&self) -> Option<&str> {
        let mut models = self.models.iter();
        Some(models.find(|model| model.leads)?.model.as_str())
    }

    fn candidates(&self) -> Vec<&ObservedModel> {
        let models = self.models.iter();
        models.filter(|model| model.state == "candidate").collect()
    }

    fn former(&self) -> Vec<&ObservedModel> {
        let former =
            |model: &&ObservedModel| ["superseded", "rolled-back"].contains(&model.state.as_str());
        self.models.iter().filter(former).collect()
    }

    /// Returns the kind, payload and priority of the next job to submit, if any.
    fn next_job(&self) -> Option<(&'static str, Value, u8)> {
        let is_busy = |kind: &str| self.busy.iter().any(|of| of == kind);
        if let Some(candidate) = self.candidates().first() {
            if is_busy("evaluate") {
                return None;
            }
            let opponent = match self.champion() {
                Some(model) => json!({"model": {"model": model, "simulations": SIMULATIONS}}),
                None => json!({"untrained": {"simulations": SIMULATIONS}}),
            };
            let candidate =
                json!({"model": {"model": candidate.model, "simulations": SIMULATIONS}});
            let order = json!({
                "seed": 1, "shape": "tiny", "candidate": candidate, "opponent": opponent, "games": MATCH_GAMES,
            });
            return Some(("evaluate", order, 250));
        }
        if self.segments.len() < SEGMENTS_MIN {
            return (!is_busy("selfplay")).then(|| ("selfplay", selfplay(PLAY_GAMES), 240));
        }
        let rows: i64 = self.segments.iter().map(|(_, rows)| rows).sum();
        let segments: Vec<_> = self.segments.iter().map(|(hash, _)| hash).collect();
        let parent = self.models.first().map(|model| model.model.as_str());
        let order = json!({
            "seed": self.models.len(), "shape": "tiny", "parent": parent, "segments": segments,
            "steps": STEPS << self.models.len().min(DOUBLINGS_MAX), "batch": 64, "rows": rows,
        });
        (!is_busy("train")).then_some(("train", order, 245))
    }
}

impl Process<'_> {
    /// Submits self-play, training and match jobs until the phase ends, so that there are candidates to judge.
    pub fn train_until(&mut self, phase: &RunPhase) -> anyhow::Result<()> {
        let configuration = self.model_configuration();
        let mut count = 0;
        while self.rest(phase, 200..600) {
            let Some(training_state) = self.training_state()? else {
                continue;
            };
            let Some((kind, payload, priority)) = training_state.next_job() else {
                continue;
            };
            count += 1;
            let job = JobOrder {
                key: &format!("{KEY_PREFIX}-{}-{count}", self.number),
                kind,
                configuration,
                payload,
                priority,
                after: &[],
                not_before: 0,
            };
            self.submit_job("lesson", &job, false)?;
        }
        Ok(())
    }

    /// Judges candidates until the phase ends, and occasionally rejects one or restores a former champion.
    pub fn judge_until(&mut self, phase: &RunPhase) -> anyhow::Result<()> {
        // The previous view, used to send some orders with a stale expected champion.
        let mut before = TrainingState::default();
        while self.rest(phase, 300..1_200) {
            let Some(training_state) = self.training_state()? else {
                continue;
            };
            let (candidates, former) = (training_state.candidates(), training_state.former());
            let roll = self.rng.random_range(0..100);
            let has_champion = training_state.champion().is_some();
            let model = |of: &&ObservedModel| of.model.clone();
            let candidate = candidates.choose(&mut self.rng);
            match (candidate, former.choose(&mut self.rng)) {
                (_, Some(former)) if roll < 4 => {
                    self.decide("roll-back", "roll-back-model", &model(former))?;
                }
                (Some(candidate), _) if roll < 5 && has_champion => {
                    self.decide("reject", "reject-model", &model(candidate))?;
                }
                (Some(candidate), _) => {
                    let seen = if roll < 25 { &before } else { &training_state };
                    self.judge(&model(candidate), seen.champion())?;
                }
                _ => {}
            }
            before = training_state;
        }
        Ok(())
    }

    fn model_configuration(&self) -> &'static str {
        let learnt = self.clients.configuration.as_str();
        let mut free = CONFIGURATIONS.into_iter().filter(|of| *of != learnt);
        free.next().unwrap_or(CONFIGURATIONS[0])
    }

    pub(super) fn models(&mut self) -> anyhow::Result<Option<Vec<ObservedModel>>> {
        let voter = self.any_voter();
        let mut models = None;
        self.operation("models", voter.to_edn(), |api| {
            let answer = api.get(&voter, "/v1/models")?;
            let list = fresh_list(&answer)?.iter().map(ObservedModel::from_json);
            let list: Vec<_> = list.collect::<anyhow::Result<_>>()?;
            let recorded = list.iter().map(ObservedModel::to_edn).collect();
            models = Some(list);
            Ok(voter.with([("models", Edn::Vector(recorded))]))
        })?;
        Ok(models)
    }

    /// Reads this workload's models and jobs. Returns `None` unless both reads were linearizable.
    fn training_state(&mut self) -> anyhow::Result<Option<TrainingState>> {
        let configuration = self.model_configuration();
        let Some(mut models) = self.models()? else {
            return Ok(None);
        };
        models.retain(|model| model.configuration == configuration);
        let voter = self.any_voter();
        let Some(queue) = self.newest_jobs(&voter) else {
            return Ok(None);
        };
        let ours = |job: &&ObservedJob| {
            let key = job.key.as_deref();
            key.is_some_and(|key| key.starts_with(KEY_PREFIX))
        };
        let mut training_state = TrainingState {
            models,
            ..TrainingState::default()
        };
        for job in queue.jobs.iter().rev().filter(ours) {
            if !job.is_over() {
                training_state.busy.push(job.kind.clone());
            }
            for output in job.outputs() {
                let segment = &output["segment"];
                let found = segment["hash"].as_str().zip(segment["rows"].as_i64());
                training_state
                    .segments
                    .extend(found.map(|(hash, rows)| (hash.to_owned(), rows)));
            }
        }
        Ok(Some(training_state))
    }

    /// Applies the promotion rule to a candidate, on condition that the champion is `expected`.
    fn judge(&mut self, model: &str, expected: Option<&str>) -> anyhow::Result<()> {
        let (voter, client) = (self.any_voter(), self.rng.random());
        let order = json!({"judge-model": {
            "configuration": self.model_configuration(), "model": model, "expected": expected,
        }});
        let recorded = |verdict: Edn| {
            Edn::map([
                ("model", Edn::from(model)),
                ("expected", expected.into()),
                ("verdict", verdict),
            ])
        };
        self.operation("judge", recorded(Edn::Nil), |api| {
            let reply = Self::order(api, &voter, client, &order)?;
            let verdict = reply["Judged"]["verdict"].as_object();
            let verdict = verdict.and_then(|verdict| verdict.keys().next());
            let verdict = verdict.ok_or_else(|| unreadable(&reply))?;
            Ok(recorded(Edn::keyword(verdict)))
        })?;
        Ok(())
    }

    /// Sends a manual rejection or rollback.
    fn decide(&mut self, f: &str, order: &str, model: &str) -> anyhow::Result<()> {
        let voter = self.any_voter();
        let order = json!({order: {
            "configuration": self.model_configuration(), "model": model, "reason": "jepsen",
        }});
        let recorded = Edn::map([("model", Edn::from(model))]);
        self.give(f, recorded, &voter, &order)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn model(model: &str, state: &str) -> ObservedModel {
        ObservedModel {
            configuration: CONFIGURATIONS[0].to_owned(),
            model: model.to_owned(),
            state: state.to_owned(),
            leads: state == "promoted",
            opponent: None,
            simulations: 0,
            wins: 0,
            losses: 0,
            openings: Vec::new(),
        }
    }

    /// Self-play, training, a match, then training from the newest model, with one job of each kind at a time.
    #[test]
    fn jobs_follow_the_training_loop() {
        let mut training_state = TrainingState::default();
        let next = TrainingState::next_job;
        assert_eq!(next(&training_state).unwrap().0, "selfplay");
        training_state.busy.push("selfplay".to_owned());
        assert_eq!(next(&training_state), None);
        training_state.segments = vec![("s1".to_owned(), 7), ("s2".to_owned(), 5)];
        let (kind, payload, _) = next(&training_state).unwrap();
        assert_eq!((kind, &payload["rows"]), ("train", &json!(12)));
        assert_eq!(payload["parent"], Value::Null);
        training_state.models = vec![model("b", "candidate"), model("a", "promoted")];
        let (kind, payload, _) = next(&training_state).unwrap();
        assert_eq!(kind, "evaluate");
        assert_eq!(payload["opponent"]["model"]["model"], "a");
        training_state.models = vec![model("b", "rejected"), model("a", "promoted")];
        assert_eq!(next(&training_state).unwrap().1["parent"], "b");
    }
}
