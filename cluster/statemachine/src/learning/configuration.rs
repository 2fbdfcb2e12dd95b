//! The configurations, and the scheduler's jobs for them.

use std::collections::{BTreeMap, BTreeSet};

use riftmesh_base::{ConfigurationName, JobId};
use serde::{Deserialize, Serialize};

use crate::cause::{Capacity, Cause};
use crate::learning::ledger::Ledger;
use crate::learning::models::pairs::Pairs;
use crate::learning::models::registry::Registry;
use crate::legacy::level7;
use crate::queue::job::lifecycle::{FreshJobs, check_full};
use crate::queue::job::{Output, StoredJob};
use crate::queue::purpose::JobPurpose;
use crate::shared::Shared;
use crate::state::State;

/// The training data, models and scores of one board and player count.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Configuration {
    pub ledger: Ledger,
    pub registry: Registry,
    pub pairs: Pairs,
}

pub(crate) type Configurations = BTreeMap<ConfigurationName, Shared<Configuration>>;

/// Looks up a configuration that must exist. It borrows only this table, so that the caller can change the files too.
pub(crate) fn existing<'a>(
    all: &'a mut Configurations,
    name: &ConfigurationName,
) -> Result<&'a mut Configuration, Cause> {
    let unknown = || Cause::UnknownConfiguration {
        configuration: name.clone(),
    };
    Ok(all.get_mut(name).ok_or_else(unknown)?)
}

impl State {
    /// Creates the configuration if it is new.
    pub(crate) fn configuration_mut(
        &mut self,
        name: &ConfigurationName,
    ) -> Result<&mut Configuration, Cause> {
        let is_new = !self.configurations.contains_key(name);
        let after = self.configurations.len() + usize::from(is_new);
        let max = self.head.bounds.configurations_max;
        check_full(Capacity::Configurations, after, max)?;
        Ok(self.configurations.entry(name.clone()).or_default())
    }

    /// Checks that the configurations of new jobs fit beside the known ones.
    pub(crate) fn check_configurations(&self, jobs: &FreshJobs) -> Result<(), Cause> {
        let named = jobs.iter().filter_map(|(spec, _)| spec.configuration());
        let names: BTreeSet<_> = self.configurations.keys().chain(named).collect();
        let max = self.head.bounds.configurations_max;
        check_full(Capacity::Configurations, names.len(), max)
    }

    /// Adds the outputs of a finished job to the ledger, the registry and the scores.
    pub(crate) fn publish(
        &mut self,
        configuration: &ConfigurationName,
        job: JobId,
        outputs: &[Output],
    ) {
        let has_tenant = |job: &StoredJob| !job.terms.tenant.is_empty();
        let is_tenants = self.has_level_10() && self.queue.get(job).is_some_and(has_tenant);
        for output in outputs {
            match output {
                Output::Segment(segment) => self.accept(configuration, job, segment),
                Output::Model(model) => self.enter_model(configuration, model),
                Output::Match(result) if is_tenants => self.rate_match(configuration, result),
                Output::Match(result) => self.count_match(configuration, result),
            }
        }
    }

    /// Returns the scheduler's unfinished jobs with their purposes. The cost does not depend on other jobs.
    pub fn scheduled_jobs(&self) -> impl Iterator<Item = (&StoredJob, JobPurpose)> {
        let stored = self.queue.purposeful();
        let stored = stored.filter_map(|job| Some((job, job.purpose.clone()?)));
        let parsed = (!self.has_level_8()).then(|| level7::purposes(self));
        let parsed = parsed.into_iter().flatten();
        stored.chain(parsed.filter_map(|(job, purpose)| Some((self.queue.get(job)?, purpose))))
    }
}
