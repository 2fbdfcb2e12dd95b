//! Collects loss curves, separately for each training run.

use std::collections::BTreeMap;
use std::path::Path;

use riftmesh_base::Seed;
use riftmesh_learning::net::checkpoint::Manifest;
use serde::Serialize;

/// The losses that are charted. The other heads have much lower weights.
const HEADS: [&str; 3] = ["policy", "value", "policy_entropy"];

/// The name of the single curve for a cluster's networks, which have no folders and are each trained from the previous
/// network.
const CLUSTER: &str = "networks of a cluster";

/// Losses by head and step. If a step was repeated after a crash, the last value wins.
pub type Heads = BTreeMap<&'static str, BTreeMap<u64, f64>>;

#[derive(Debug, Serialize)]
pub struct Training {
    /// The run's folder relative to the report's root, numbered if it held several runs.
    pub name: String,
    #[serde(skip)]
    folder: String,
    #[serde(skip)]
    seed: Option<Seed>,
    /// Mean training losses.
    pub training: Heads,
    /// Validation losses, one point per saved network.
    pub validation: Heads,
}

#[derive(Debug, Default)]
pub struct Trainings(Vec<Training>);

impl Trainings {
    pub fn add_report(
        &mut self,
        folder: &str,
        run: Option<Seed>,
        step: u64,
        losses: &BTreeMap<String, f64>,
    ) {
        note(&mut self.training(folder, run).training, step, |head| {
            losses.get(head)
        });
    }

    pub fn add_manifest(&mut self, folder: &str, path: &Path, manifest: &Manifest) {
        let training = if path.file_name().is_some_and(|name| name == "manifest") {
            self.training(folder, Some(manifest.seed))
        } else {
            self.training(CLUSTER, None)
        };
        note(&mut training.validation, manifest.steps, |head| {
            manifest.metrics.get(&format!("validation_{head}"))
        });
    }

    fn training(&mut self, folder: &str, seed: Option<Seed>) -> &mut Training {
        let is_it = |one: &Training| one.folder == folder && one.seed == seed;
        // Search from the end, because a run's journal lines are consecutive.
        let at = self.0.iter().rposition(is_it).unwrap_or_else(|| {
            let before = self.0.iter().filter(|one| one.folder == folder).count();
            self.0.push(Training {
                name: match before {
                    0 => folder.to_owned(),
                    _ => format!("{folder} ({})", before + 1),
                },
                folder: folder.to_owned(),
                seed,
                training: Heads::new(),
                validation: Heads::new(),
            });
            self.0.len() - 1
        });
        &mut self.0[at]
    }

    /// Returns the runs that have losses, lowest final policy loss first.
    pub fn ranked(self) -> Vec<Training> {
        let mut all = self.0;
        all.retain(|one| !(one.training.is_empty() && one.validation.is_empty()));
        all.sort_by(|a, b| a.end().total_cmp(&b.end()));
        all
    }
}

impl Training {
    fn end(&self) -> f64 {
        let last = |heads: &Heads| Some(*heads.get(HEADS[0])?.last_key_value()?.1);
        let end = last(&self.validation).or_else(|| last(&self.training));
        end.unwrap_or(f64::INFINITY)
    }
}

fn note<'a>(heads: &mut Heads, step: u64, loss: impl Fn(&str) -> Option<&'a f64>) {
    for head in HEADS {
        if let Some(loss) = loss(head).filter(|loss| loss.is_finite()) {
            heads.entry(head).or_default().insert(step, *loss);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each run gets its own curve, even within one folder. A repeated step is one point.
    #[test]
    fn each_run_has_its_own_curve() {
        let mut trainings = Trainings::default();
        let mut report = |folder, run, step, policy| {
            let losses = [("policy".to_owned(), policy), ("aux".to_owned(), 9.0)];
            trainings.add_report(folder, Some(Seed(run)), step, &losses.into());
        };
        report("a", 1, 20, 4.0);
        report("a", 1, 40, 3.0);
        report("a", 1, 40, 3.5);
        report("a", 2, 20, 2.0);
        report("b", 1, 20, 1.0);
        report("b", 3, 20, f64::NAN);
        let ranked = trainings.ranked();
        let policy = |one: &Training| Vec::from_iter(one.training["policy"].clone());
        let lines = Vec::from_iter(ranked.iter().map(|one| (one.name.as_str(), policy(one))));
        let expected = [
            ("b", vec![(20, 1.0)]),
            ("a (2)", vec![(20, 2.0)]),
            ("a", vec![(20, 4.0), (40, 3.5)]),
        ];
        assert_eq!(lines, expected);
        assert!(!ranked[0].training.contains_key("value"));
    }
}
