//! The configurations, and the scheduler's jobs for them.

use riftmesh_base::ConfigurationName;
use serde::{Deserialize, Serialize};

use crate::cause::{Capacity, Cause};
use crate::learning::ledger::Ledger;
use crate::learning::models::pairs::Pairs;
use crate::learning::models::registry::Registry;
use crate::legacy::level7;
use crate::queue::job::StoredJob;
use crate::queue::job::lifecycle::check_full;
use crate::queue::purpose::JobPurpose;
use crate::state::State;

/// The training data, models and scores of one board and player count.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Configuration {
    pub ledger: Ledger,
    pub registry: Registry,
    pub pairs: Pairs,
}

impl Configuration {
    /// Returns a copy without the ledger's index.
    pub fn frozen(&self) -> Self {
        Self {
            ledger: self.ledger.frozen(),
            registry: self.registry.clone(),
            pairs: self.pairs.clone(),
        }
    }
}

impl State {
    /// Returns the configuration, creating it if necessary.
    pub(crate) fn configuration_mut(
        &mut self,
        name: &ConfigurationName,
    ) -> Result<&mut Configuration, Cause> {
        let known = self.configurations.contains_key(name);
        let after = self.configurations.len() + usize::from(!known);
        let max = self.head.bounds.configurations_max;
        check_full(Capacity::Configurations, after as u64, max as u64)?;
        Ok(self.configurations.entry(name.clone()).or_default())
    }

    /// Returns the scheduler's unfinished jobs with their purposes. The cost does not depend on other jobs.
    pub fn scheduled_jobs(&self) -> impl Iterator<Item = (&StoredJob, JobPurpose)> {
        let stored = self
            .purposes
            .iter()
            .map(|(job, purpose)| (*job, purpose.clone()));
        let parsed = (!self.has_level_8()).then(|| level7::purposes(self));
        let purposes = stored.chain(parsed.into_iter().flatten());
        purposes.filter_map(|(job, purpose)| Some((self.queue.get(job)?, purpose)))
    }
}
