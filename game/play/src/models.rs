//! The models that play, one per configuration.

use std::collections::BTreeMap;
use std::sync::Arc;

use riftmesh_base::game::requests::ServedModel;
use riftmesh_learning::net::compatibility::check_compatible;
use riftmesh_learning::players::evaluator::CountingEvaluator;
use riftmesh_learning::players::heuristic_evaluator::HeuristicEvaluator;
use riftmesh_learning::{Backend, Checkpoint, CpuPrecision, NetEvaluator, Weights};
use riftmesh_rules::Configuration;

/// A network in memory, or the heuristic.
pub struct LoadedModel {
    /// The model's description in answers.
    pub label: ServedModel,
    pub(crate) weights: Option<Weights>,
}

impl LoadedModel {
    /// Fails if this build cannot run the network.
    pub fn network(name: String, checkpoint: Checkpoint) -> anyhow::Result<Self> {
        let configuration = Configuration::try_from(&checkpoint.manifest.configuration)?;
        check_compatible(&checkpoint, configuration)?;
        let hash = Some(checkpoint.manifest.weights);
        Ok(Self {
            label: ServedModel {
                configuration,
                name,
                hash,
            },
            weights: Some(checkpoint.weights),
        })
    }

    pub fn heuristic(configuration: Configuration) -> Self {
        Self {
            label: ServedModel {
                configuration,
                name: "heuristic".to_owned(),
                hash: None,
            },
            weights: None,
        }
    }

    /// Creates an evaluator for the calling thread.
    pub fn evaluator(
        &self,
        backend: Backend,
        precision: CpuPrecision,
    ) -> Box<dyn CountingEvaluator> {
        let configuration = self.label.configuration;
        let network =
            |weights| NetEvaluator::with_precision(weights, configuration, backend, precision);
        match &self.weights {
            Some(weights) => Box::new(network(weights)),
            None => Box::new(HeuristicEvaluator::default()),
        }
    }
}

#[derive(Clone, Default)]
pub struct ModelSet(BTreeMap<Configuration, Arc<LoadedModel>>);

impl ModelSet {
    /// Adds a model, and returns the one that it replaces.
    pub fn insert(&mut self, model: LoadedModel) -> Option<Arc<LoadedModel>> {
        self.0.insert(model.label.configuration, Arc::new(model))
    }

    /// Lets the heuristic play the configurations that have no model.
    pub fn fill_with_heuristic(&mut self) {
        for configuration in Configuration::ALL {
            self.0
                .entry(configuration)
                .or_insert_with(|| Arc::new(LoadedModel::heuristic(configuration)));
        }
    }

    /// If `configuration` has no model, the error lists the configurations that have one.
    pub fn get(&self, configuration: Configuration) -> Result<&Arc<LoadedModel>, String> {
        self.0.get(&configuration).ok_or_else(|| {
            let known = Vec::from_iter(self.0.keys().map(ToString::to_string)).join(", ");
            format!("no model plays {configuration} here, only {known}")
        })
    }

    pub fn labels(&self) -> impl Iterator<Item = &ServedModel> {
        self.0.values().map(|model| &model.label)
    }
}
