//! The reference model of the registry.

use riftmesh_base::{BlobHash, ConfigurationName};
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::job::{MatchRecord, ModelRecord, Player};
use riftmesh_statemachine::note::Note;

use crate::reference::{Answer, Answered, PlainModel, Reference};

impl Reference {
    pub fn champion(&self) -> Option<BlobHash> {
        self.champions.last().copied()
    }

    pub fn register(&mut self, model: &ModelRecord) {
        if self.models.iter().any(|known| known.hash == model.hash) {
            return;
        }
        self.models.push(PlainModel {
            hash: model.hash,
            state: "candidate",
            matches: Vec::new(),
        });
    }

    pub fn count(&mut self, result: &MatchRecord) {
        let champion = self.champion();
        let model = result.candidate.model();
        // Every generated match is played at the same budget.
        let opponent = match &result.opponent {
            Player::Untrained { .. } => None,
            Player::Model { model, .. } => Some(*model),
            Player::Random | Player::Heuristic | Player::Engine { .. } => return,
        };
        let candidate = self.models.iter_mut().find(|m| Some(m.hash) == model);
        if let Some(candidate) = candidate.filter(|m| m.state == "candidate")
            && opponent == champion
        {
            candidate
                .matches
                .push((opponent, result.wins, result.losses));
        }
    }

    pub fn promote(&mut self, model: BlobHash, expected: Option<BlobHash>) -> Answered {
        let Some(at) = self.models.iter().position(|m| m.hash == model) else {
            return Err("unknown");
        };
        let champion = self.champion();
        if champion != expected || self.models[at].state != "candidate" {
            return Err("conflict");
        }
        // The matches since the opponent last changed, if they were against the current champion.
        let matches = self.models[at].matches.iter().rev();
        let counted = matches.take_while(|(opponent, ..)| *opponent == champion);
        let (wins, losses) =
            counted.fold((0, 0), |(w, l), (_, wins, losses)| (w + wins, l + losses));
        let verdict = verdict(wins, losses);
        match verdict {
            "rejected" => self.models[at].state = "rejected",
            "promoted" => {
                for older in &mut self.models[..at] {
                    if older.state == "candidate" {
                        older.state = "rejected";
                    }
                }
                if let Some(before) = self.models.iter_mut().find(|m| Some(m.hash) == champion) {
                    before.state = "superseded";
                }
                self.models[at].state = "promoted";
                self.champions.push(model);
            }
            _ => {}
        }
        Ok(Answer::Judged(verdict, self.champion()))
    }

    pub fn reject(&mut self, model: BlobHash) -> Answered {
        let mut models = self.models.iter_mut();
        let found = models.find(|known| known.hash == model).ok_or("unknown")?;
        if found.state != "candidate" {
            return Err("conflict");
        }
        found.state = "rejected";
        Ok(Answer::Done)
    }

    /// Returns a former champion if there is one, for most picks.
    fn former(&self, pick: u8) -> BlobHash {
        let was_champion = |state| ["superseded", "rolled back"].contains(&state);
        let models = self.models.iter();
        let mut former = models
            .filter(|model| was_champion(model.state))
            .map(|m| m.hash);
        match former.next() {
            Some(first) if pick > 0 => former.nth(usize::from(pick)).unwrap_or(first),
            _ => BlobHash([pick; 32]),
        }
    }

    /// Builds a rollback to a former champion. `seen` makes it conditional, and `Some(true)` expects the wrong
    /// champion.
    pub fn rollback(&self, configuration: ConfigurationName, pick: u8, seen: Option<bool>) -> Body {
        let (model, reason) = (self.former(pick), "regression".to_owned());
        let Some(wrongly) = seen else {
            return Body::Rollback {
                configuration,
                model,
                expected: None,
                reason: Note::Text(reason),
            };
        };
        let champion = self.champion().filter(|_| !wrongly);
        Body::Rollback {
            configuration,
            model,
            expected: Some(champion.unwrap_or(BlobHash([99; 32]))),
            reason: Note::Text(reason),
        }
    }

    pub fn roll_back(&mut self, model: BlobHash, expected: Option<BlobHash>) -> Answered {
        let champion = self.champion();
        let target = self
            .models
            .iter()
            .position(|m| m.hash == model)
            .ok_or("unknown")?;
        if expected.is_some() && champion != expected {
            return Err("conflict");
        }
        if !matches!(self.models[target].state, "superseded" | "rolled back") {
            return Err("conflict");
        }
        for entry in &mut self.models {
            if Some(entry.hash) == champion {
                entry.state = "rolled back";
            }
        }
        self.models[target].state = "promoted";
        match self.champions.iter().position(|former| *former == model) {
            Some(position) => self.champions.truncate(position + 1),
            None => *self.champions.last_mut().unwrap() = model,
        }
        Ok(Answer::Done)
    }
}

/// Returns the promotion rule in floating point.
fn verdict(wins: u32, losses: u32) -> &'static str {
    let p1 = 1.0 / (1.0 + 10f64.powf(-35.0 / 400.0));
    let ratio = f64::from(wins) * (p1 / 0.5).ln() + f64::from(losses) * ((1.0 - p1) / 0.5).ln();
    let bound = (0.95f64 / 0.05).ln();
    let capped = wins + losses >= 400;
    if ratio >= bound || (capped && ratio > 1.6) {
        "promoted"
    } else if ratio <= -bound || capped {
        "rejected"
    } else {
        "undecided"
    }
}
