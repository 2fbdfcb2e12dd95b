//! Checks model promotions and their evidence.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::reads;
use super::watched_log::WatchedLog;
use crate::history::{History, Operation};
use crate::observed::{ObservedEffect, ObservedModel, ObservedQueue};
use crate::verdict::Finding;

/// The champion history of all configurations, built from watch events.
#[derive(Debug, Default)]
struct Succession {
    champions: BTreeMap<String, String>,
    /// Maps each promoted model to the champion that it replaced.
    promoted: BTreeMap<String, Option<String>>,
    rejected: BTreeSet<String>,
    rollbacks: usize,
}

impl Succession {
    fn take(&mut self, step: &ObservedEffect) -> Result<(), String> {
        let text = |field: &str| step.text(field).map(str::to_owned);
        let Some(configuration) = text("configuration") else {
            return Ok(());
        };
        let champion = self.champions.get(&configuration).cloned();
        match (step.what.as_str(), text("model")) {
            ("model-promoted", Some(model)) => {
                let previous = text("previous");
                if previous != champion {
                    return Err(format!(
                        "{model} replaces {previous:?}, but {champion:?} is champion"
                    ));
                }
                if self.promoted.contains_key(&model) || self.rejected.contains(&model) {
                    return Err(format!("{model} is promoted and had been judged before"));
                }
                self.promoted.insert(model.clone(), previous);
                self.champions.insert(configuration, model);
            }
            ("model-rejected", Some(model)) => {
                if self.promoted.contains_key(&model) || self.rejected.contains(&model) {
                    return Err(format!("{model} is rejected and had been judged before"));
                }
                self.rejected.insert(model);
            }
            ("model-rolled-back", _) => {
                let (from, to) = (text("from"), text("to").unwrap_or_default());
                if from != champion || !self.promoted.contains_key(&to) {
                    return Err(format!(
                        "rollback from {from:?} to {to} while {champion:?} is champion"
                    ));
                }
                self.champions.insert(configuration, to);
                self.rollbacks += 1;
            }
            _ => {}
        }
        Ok(())
    }

    fn of(history: &History) -> Result<(Self, String), String> {
        let (log, mut all) = (WatchedLog::of(history), Self::default());
        for (index, step) in log.steps() {
            all.take(step)
                .map_err(|why| format!("entry {index}: {why}"))?;
        }
        Ok((all, log.extent()))
    }
}

/// Checks that each promotion replaces the current champion, no model is judged twice, and rollbacks restore only
/// former champions. An acknowledged promotion must have replaced the champion that its client expected.
pub fn champions_follow_each_other(history: &History) -> Finding {
    const PROPERTY: &str = "one line of champions";
    let (all, extent) = match Succession::of(history) {
        Ok(all) => all,
        Err(why) => return Finding::invalid(PROPERTY, why),
    };
    for value in history.results("judge") {
        let text = |field: &str| value.text_at(field);
        let observed = text("model").filter(|_| text("verdict") == Some("promoted"));
        let Some(previous) = observed.and_then(|model| all.promoted.get(model)) else {
            continue;
        };
        if previous.as_deref() != text("expected") {
            let detail = format!("{value} was acknowledged, but the model replaced {previous:?}");
            return Finding::invalid(PROPERTY, detail);
        }
    }
    let detail = format!(
        "{} promoted, {} rejected, {} rolled back, {extent}",
        all.promoted.len(),
        all.rejected.len(),
        all.rollbacks
    );
    Finding::held(PROPERTY, all.promoted.len(), detail)
}

/// Candidate, opponent (`None` if untrained), and simulations per decision.
type Pairing = (String, Option<String>, i64);

/// Checks that every promoted model won enough games against its predecessor, and that jobs played those games.
pub fn promotions_have_evidence(history: &History) -> Finding {
    const PROPERTY: &str = "promotions are earned";
    let Ok((all, _)) = Succession::of(history) else {
        return Finding::unknown(PROPERTY, "the champion history is inconsistent");
    };
    let shown: BTreeMap<String, ObservedModel> = history
        .results("models")
        .flat_map(|list| list.items_at("models"))
        .filter_map(ObservedModel::from_edn)
        .filter(|model| model.state != "candidate")
        .map(|model| (model.model.clone(), model))
        .collect();
    let finals = reads(history, "final-jobs");
    // A list that reached the size limit may omit the oldest matches.
    let is_whole = finals.iter().all(|(_, queue)| queue.is_whole());
    let played = played(&finals);
    let mut earned = 0;
    for (model, previous) in &all.promoted {
        let Some(shown) = shown.get(model) else {
            continue;
        };
        let games = (shown.wins, shown.losses);
        let pairing = (model.clone(), previous.clone(), shown.simulations);
        let (wins, losses) = played.get(&pairing).copied().unwrap_or_default();
        let problem = if shown.opponent != *previous {
            "wrong opponent"
        } else if !suffices(games.0, games.1, &shown.openings) {
            "too few wins"
        } else if is_whole && (games.0 > wins || games.1 > losses) {
            "fewer games were played"
        } else {
            earned += 1;
            continue;
        };
        let detail = format!(
            "{model} took the place of {previous:?} with games {games:?} against {:?}: {problem}; the jobs that are done \
             played {wins} and {losses}",
            shown.opponent
        );
        return Finding::invalid(PROPERTY, detail);
    }
    match earned {
        0 => Finding::unknown(PROPERTY, "no promoted model was listed"),
        count => Finding::valid(PROPERTY, format!("{count} promotions")),
    }
}

/// Sums the wins and losses of finished match jobs.
fn played(finals: &[(Operation<'_>, ObservedQueue)]) -> BTreeMap<Pairing, (i64, i64)> {
    let jobs = finals.iter().flat_map(|(_, queue)| &queue.jobs);
    let done: BTreeMap<i64, Vec<Value>> = jobs
        .filter(|job| job.state == "done")
        .map(|job| (job.id, job.outputs()))
        .collect();
    let mut all: BTreeMap<Pairing, (i64, i64)> = BTreeMap::new();
    for output in done.values().flatten() {
        let result = &output["match"];
        let (candidate, opponent) = (&result["candidate"]["model"], &result["opponent"]);
        let simulations = candidate["simulations"].as_i64();
        let (Some(model), Some(simulations)) = (candidate["model"].as_str(), simulations) else {
            continue;
        };
        let champion = opponent["model"]["model"].as_str();
        let other = [&opponent["model"], &opponent["untrained"]];
        let same = other.map(|other| other["simulations"].as_i64());
        if !same.contains(&Some(simulations)) {
            continue;
        }
        let pairing = (model.to_owned(), champion.map(str::to_owned), simulations);
        let (wins, losses) = all.entry(pairing).or_default();
        *wins += result["wins"].as_i64().unwrap_or(0);
        *losses += result["losses"].as_i64().unwrap_or(0);
    }
    all
}

/// True if the score meets the documented promotion rule: a lead in openings of 3 standard errors, or 1.8 after 400
/// games. Without openings it is an SPRT of +35 Elo against 0, which picks the likelier hypothesis after 400 games.
fn suffices(wins: i64, losses: i64, openings: &[i64]) -> bool {
    if let Some(seatings) = openings.len().checked_sub(1).map(|games| games as i64) {
        let squares = (0_i64..)
            .zip(openings)
            .map(|(won, count)| count * (2 * won - seatings).pow(2));
        let alone = wins + losses - seatings * openings.iter().sum::<i64>();
        let lead = (wins - losses) as f64 / ((squares.sum::<i64>() + alone) as f64).sqrt();
        return lead >= if wins + losses < 400 { 2.999 } else { 1.8 };
    }
    let stronger = 1.0 / (1.0 + 10_f64.powf(-35.0 / 400.0));
    let (won, lost) = (wins as f64, losses as f64);
    let ratio = won * (2.0 * stronger).ln() + lost * (2.0 * (1.0 - stronger)).ln();
    // Allow for rounding, because riftmesh computes in integer millionths.
    ratio >= 19_f64.ln() - 0.001 || (wins + losses >= 400 && ratio > -0.001)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::builder::{HistoryBuilder, job};
    use crate::edn::Edn;
    use crate::observed::ObservedJob;

    use crate::verdict::Validity::{Invalid, Unknown, Valid};

    const A: &str = "model-promoted configuration=c model=a";
    const B: &str = "model-promoted configuration=c model=b previous=a";
    const BACK: &str = "model-rolled-back configuration=c from=b to=a";

    /// Covers a wrong predecessor, a model judged twice, and a rollback to a model that was never champion.
    #[test]
    fn inconsistent_champion_history_is_found() {
        let of = |observed: &[&str]| {
            let builder = HistoryBuilder::default().watched(0, observed);
            champions_follow_each_other(&builder.0).validity
        };
        assert_eq!(of(&[A, B, BACK]), Valid);
        assert_eq!(of(&[A, "model-promoted configuration=c model=b"]), Invalid);
        assert_eq!(of(&[A, B, BACK, B]), Invalid, "twice");
        assert_eq!(of(&["model-rejected configuration=c model=a", A]), Invalid);
        assert_eq!(
            of(&[A, "model-rolled-back configuration=c from=a to=x"]),
            Invalid
        );
        assert_eq!(of(&[A, "model-promoted configuration=d model=x"]), Valid);
        assert_eq!(of(&[]), Unknown);
    }

    #[test]
    fn promotion_with_stale_expected_champion_is_found() {
        let judged = |expected: &str| {
            let verdict = Edn::map([
                ("model", Edn::from("b")),
                ("expected", Edn::from(expected)),
                ("verdict", Edn::keyword("promoted")),
            ]);
            let builder = HistoryBuilder::default()
                .watched(0, &[A, B])
                .ok("judge", verdict);
            champions_follow_each_other(&builder.0).validity
        };
        assert_eq!(judged("a"), Valid);
        assert_eq!(judged("x"), Invalid);
    }

    /// Covers too few games, a wrong opponent, and games that no job played.
    #[test]
    fn promotion_without_evidence_is_found() {
        let of = |wins: i64, opponent: Option<&str>, played: i64| {
            let model = ObservedModel {
                configuration: "c".to_owned(),
                model: "a".to_owned(),
                state: "promoted".to_owned(),
                leads: true,
                opponent: opponent.map(str::to_owned),
                simulations: 2,
                wins,
                losses: 10,
                openings: Vec::new(),
            };
            let made = format!(
                r#"[{{"match":{{"candidate":{{"model":{{"model":"a","simulations":2}}}},"opponent":{{"untrained":{{"simulations":2}}}},"wins":{played},"losses":10}}}}]"#
            );
            let played = ObservedJob {
                made,
                ..job(1, "done", 7)
            };
            let list = Edn::map([("models", Edn::Vector(vec![model.to_edn()]))]);
            let builder = HistoryBuilder::default()
                .watched(0, &[A])
                .ok("models", list);
            let builder = builder.read("final-jobs", "v1", &[played]);
            promotions_have_evidence(&builder.0).validity
        };
        assert_eq!(of(42, None, 42), Valid);
        assert_eq!(of(40, None, 42), Invalid, "too few");
        assert_eq!(of(42, Some("x"), 42), Invalid);
        assert_eq!(of(42, None, 40), Invalid);
    }
}
