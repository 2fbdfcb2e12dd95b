//! The reference model of accounts: it has no index, and scans all jobs for every figure.

use std::collections::{BTreeMap, BTreeSet};

use riftmesh_base::Millis;
use riftmesh_statemachine::State;
use riftmesh_statemachine::accounts::ConfigurationWeights;
use riftmesh_statemachine::job::{DeviceNeed, JobPhase};

use crate::reference::{Answer, Answered, PlainJob, Reference};

/// A tenant, or a configuration on a kind of device.
type Name = (Option<DeviceNeed>, String);

const SECOND: u64 = 1_000_000;

#[derive(Debug, Default)]
pub struct PlainAccounts {
    debts: BTreeMap<Name, u64>,
    weights: ConfigurationWeights,
    used: BTreeMap<String, u64>,
}

fn tenant(job: &PlainJob) -> Name {
    (None, job.terms.tenant.clone())
}

fn configuration(job: &PlainJob) -> Option<Name> {
    let name = job.spec.configuration.to_string();
    job.has_purpose
        .then_some((Some(job.spec.needs.device), name))
}

fn names(job: &PlainJob) -> Vec<Name> {
    configuration(job)
        .into_iter()
        .chain([tenant(job)])
        .collect()
}

impl Reference {
    fn weight(&self, (device, name): &Name) -> u64 {
        let mut weights = self.accounts.weights.iter();
        let weight = match device {
            None => self.shares.get(name).map(|share| share.weight),
            Some(_) => weights.find_map(|(known, w)| (known.as_str() == name).then_some(w.get())),
        };
        weight.unwrap_or(1).into()
    }

    fn debt(&self, name: &Name) -> u64 {
        self.accounts.debts.get(name).copied().unwrap_or(0)
    }

    fn slots_held(&self, name: &Name) -> u64 {
        let held = self.jobs.iter().filter(|job| job.holder.is_some());
        let own = held.filter(|job| names(job).contains(name));
        own.map(|job| u64::from(job.spec.needs.slots)).sum()
    }

    fn place(&self, name: &Name) -> u64 {
        (self.debt(name) + 10 * SECOND * self.slots_held(name)) / self.weight(name)
    }

    /// Returns the accounts with a ready or running job that compete with `name`.
    fn rivals(&self, name: &Name) -> BTreeSet<Name> {
        let jobs = self.jobs.iter();
        let active = jobs.filter(|job| job.holder.is_some() || job.phase == JobPhase::Ready);
        let all = active.flat_map(names);
        all.filter(|other| other.0 == name.0).collect()
    }

    pub fn tenant_place(&self, job: &PlainJob) -> u64 {
        match self.level {
            ..9 => self.pass(&job.terms.tenant),
            _ => self.place(&tenant(job)),
        }
    }

    /// Returns what the job's tenant has received for its weight.
    pub fn received(&self, job: &PlainJob) -> u64 {
        match self.level {
            ..9 => self.pass(&job.terms.tenant),
            _ => self.debt(&tenant(job)) / self.weight(&tenant(job)),
        }
    }

    /// Returns false for a job of the learning loop if one of `others` is of a configuration that is further behind.
    pub fn is_in_turn(&self, job: &PlainJob, others: &[&PlainJob]) -> bool {
        let Some(own) = configuration(job).filter(|_| self.level >= 9) else {
            return true;
        };
        let mut others = others.iter().filter_map(|other| configuration(other));
        others.all(|other| other.0 != own.0 || self.place(&other) >= self.place(&own))
    }

    pub fn charge_accounts(&mut self, now: u64) {
        let millis = now.saturating_sub(self.now);
        if self.level < 9 {
            return;
        }
        for job in self.jobs.iter().filter(|job| job.holder.is_some()) {
            let time = millis * u64::from(job.spec.needs.slots);
            for name in names(job) {
                *self.accounts.debts.entry(name).or_default() += 1_000 * time;
            }
            if job.has_purpose {
                let name = job.spec.configuration.to_string();
                *self.accounts.used.entry(name).or_default() += time;
            }
        }
        if now / 1_000 <= self.now / 1_000 {
            return;
        }
        let could_run = |job: &PlainJob| {
            let max = self
                .shares
                .get(&job.terms.tenant)
                .and_then(|share| share.slots_max);
            job.phase == JobPhase::Ready
                && max.is_none_or(|max| u32::from(job.spec.needs.slots) <= max)
                && self.sessions.iter().any(|session| self.suits(session, job))
        };
        let jobs = self.jobs.iter();
        let jobs =
            jobs.filter(|job| job.holder.is_some() && job.spec.needs.slots > 0 || could_run(job));
        let competing: Vec<_> = jobs.flat_map(names).collect();
        let debts = self.accounts.debts.iter().map(|(name, debt)| {
            let rivals = competing.iter().filter(|other| other.0 == name.0);
            let least = rivals.map(|other| self.debt(other) / self.weight(other));
            let paid = least.min().unwrap_or(0) * self.weight(name);
            (name.clone(), debt.saturating_sub(paid))
        });
        self.accounts.debts = debts.collect();
    }

    /// Leaves nobody further behind the job's accounts than two minutes for each of their slots, this job's included.
    pub fn limit_credit(&mut self, job: &PlainJob) {
        for served in names(job) {
            let credit = 120 * SECOND * (self.slots_held(&served) + 1);
            for name in self.rivals(&served) {
                let weight = self.weight(&served).max(self.weight(&name));
                let lowest = self.place(&served).saturating_sub(credit / weight);
                let more = lowest.saturating_sub(self.place(&name)) * self.weight(&name);
                *self.accounts.debts.entry(name).or_default() += more;
            }
        }
    }

    pub fn set_weights(&mut self, weights: &ConfigurationWeights) -> Answered {
        let before = std::mem::replace(&mut self.accounts.weights, weights.clone());
        let PlainAccounts { debts, used, .. } = &mut self.accounts;
        debts.retain(|(device, name), _| {
            device.is_none() || before.keys().any(|known| known.as_str() == name)
        });
        used.clear();
        Ok(Answer::Done)
    }

    pub fn compare_accounts(&self, state: &State) {
        assert_eq!(*state.configuration_weights(), self.accounts.weights);
        for name in self.accounts.weights.keys() {
            let used = self.accounts.used.get(name.as_str()).copied();
            assert_eq!(state.time_used(name), Millis(used.unwrap_or(0)), "{name}");
        }
    }
}
