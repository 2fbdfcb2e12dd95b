//! Divides time between tenants, and the time of the learning loop between its configurations.
//!
//! Every entry charges each account with the time for which its jobs have held slots since the entry before. A claim
//! serves the account with the least debt for its weight. Debts count from the account that is furthest behind among
//! those whose jobs run or could run. So an idle account, whose debt cannot fall below zero, gains no credit.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;

use riftmesh_base::{ConfigurationName, JobId, Millis};
use serde::{Deserialize, Serialize};

use crate::bounds::{ACCOUNTS_MAX, CREDIT_MAX, PREPAID_TIME};
use crate::cause::Capacity;
use crate::queue::job::DeviceNeed;
use crate::queue::job::class::Class;
use crate::queue::job::lifecycle::check_full;
use crate::queue::tenants::TenantKey;
use crate::reply::{Replied, Reply};
use crate::state::State;

pub type ConfigurationWeights = BTreeMap<ConfigurationName, NonZeroU16>;

/// The account that pays for a job. A job of the learning loop is charged to its tenant and to its configuration.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Account {
    Tenant(TenantKey),
    /// CPUs and GPUs are divided separately, because their seconds are not comparable.
    Configuration(DeviceNeed, ConfigurationName),
}

impl Account {
    /// Returns a value that is equal for the accounts that compete with each other.
    fn pool(&self) -> Option<DeviceNeed> {
        match self {
            Self::Tenant(_) => None,
            Self::Configuration(device, _) => Some(*device),
        }
    }
}

/// The table of accounts. The weights of tenants are part of their shares.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Accounts {
    /// The slot-microseconds by which each account is ahead of its share. An account without a debt is not listed.
    debts: BTreeMap<Account, u64>,
    weights: ConfigurationWeights,
    /// The slot-time of each configuration that has a weight, since the weights were set.
    used: BTreeMap<ConfigurationName, Millis>,
}

impl Accounts {
    fn debt(&self, account: &Account) -> u64 {
        self.debts.get(account).copied().unwrap_or(0)
    }

    fn add_debt(&mut self, account: &Account, more: u64) {
        if more > 0 {
            let debt = self.debts.entry(account.clone()).or_default();
            *debt = debt.saturating_add(more);
        }
    }

    /// Returns true if the table is within its bounds and lists nothing needless.
    pub fn is_sound(&self) -> bool {
        self.debts.len() <= ACCOUNTS_MAX
            && self.debts.values().all(|debt| *debt > 0)
            && self.used.keys().all(|name| self.weights.contains_key(name))
    }
}

fn slot_micros(slots: u64, time: Millis) -> u64 {
    slots.saturating_mul(time.0).saturating_mul(1_000)
}

impl State {
    /// Returns the weights of the configurations. There are none below level 9.
    pub fn configuration_weights(&self) -> &ConfigurationWeights {
        &self.accounts.weights
    }

    /// Returns the slot-time of a configuration's learning jobs, on all devices, since the weights were set.
    pub fn time_used(&self, name: &ConfigurationName) -> Millis {
        self.accounts.used.get(name).copied().unwrap_or_default()
    }

    pub(crate) fn set_weights(&mut self, weights: &ConfigurationWeights) -> Replied {
        let max = self.head.bounds.configurations_max;
        check_full(Capacity::Configurations, weights.len(), max)?;
        let accounts = &mut *self.accounts;
        // A configuration without a weight has no share against which its last jobs could have run up a debt.
        accounts.debts.retain(|account, _| match account {
            Account::Tenant(_) => true,
            Account::Configuration(_, name) => accounts.weights.contains_key(name),
        });
        accounts.weights.clone_from(weights);
        accounts.used.clear();
        Ok(Reply::Done)
    }

    fn weight(&self, account: &Account) -> u64 {
        let weight = match account {
            Account::Tenant(name) => self.tenants.share(name).map(|share| share.weight),
            Account::Configuration(_, name) => self.accounts.weights.get(name).map(|w| w.get()),
        };
        weight.unwrap_or(1).max(1).into()
    }

    /// Returns the account's debt for its weight.
    fn lead(&self, account: &Account) -> u64 {
        self.accounts.debt(account) / self.weight(account)
    }

    /// Returns the account's place in line; the lowest is served next. Running jobs count as if they went on for a
    /// while, or a burst of claims, during which no time passes, would all go to one account.
    fn place(&self, account: &Account) -> u64 {
        let prepaid = slot_micros(self.queue.slots_of(account), PREPAID_TIME);
        self.accounts.debt(account).saturating_add(prepaid) / self.weight(account)
    }

    /// Returns a tenant's place in line; the lowest is served next.
    pub(crate) fn tenant_place(&self, tenant: &str) -> u64 {
        if self.has_level_9() {
            self.place(&Account::Tenant(TenantKey::new(tenant)))
        } else {
            self.tenants.stride.pass(tenant)
        }
    }

    /// Returns true if `tenant` has received less of its share than `other`.
    pub(crate) fn has_received_less(&self, tenant: &str, other: &str) -> bool {
        let received = |tenant: &str| {
            if self.has_level_9() {
                self.lead(&Account::Tenant(TenantKey::new(tenant)))
            } else {
                self.tenants.stride.pass(tenant)
            }
        };
        received(tenant) < received(other)
    }

    /// Returns a filter for classes. Of the learning loop's classes it passes only those whose configuration is first
    /// in line on their kind of device, among the configurations with a `ready` class that `could` run.
    pub(crate) fn in_turn<'a>(
        &self,
        ready: impl IntoIterator<Item = &'a Class>,
        could: impl Fn(&Class) -> bool,
    ) -> impl Fn(&Class) -> bool {
        let mut first = BTreeMap::new();
        for class in ready {
            if let Some(account) = class.configuration_account().filter(|_| could(class)) {
                let place = first.entry(account.pool()).or_insert(u64::MAX);
                *place = self.place(&account).min(*place);
            }
        }
        move |class| {
            let account = class.configuration_account();
            account.is_none_or(|account| first.get(&account.pool()) == Some(&self.place(&account)))
        }
    }

    /// Charges the running jobs for the time up to `now`.
    pub(crate) fn charge_accounts(&mut self, now: Millis) {
        if !self.has_level_9() {
            return;
        }
        let passed = now.since(self.head.now);
        for (account, slots) in self.queue.active_accounts() {
            self.accounts.add_debt(account, slot_micros(slots, passed));
            if let Account::Configuration(_, name) = account
                && self.accounts.weights.contains_key(name)
            {
                let used = self.accounts.used.entry(name.clone()).or_default();
                *used += Millis(slots.saturating_mul(passed.0));
            }
        }
        // Only once a second, because this compares the waiting classes with the sessions.
        if now.0 / 1_000 > self.head.now.0 / 1_000 {
            self.count_debts_from_least();
        }
        self.forgive_smallest_debts();
    }

    /// Subtracts the least lead in each pool. An account whose jobs cannot run does not count, or it would keep the
    /// least lead at zero, and a newcomer would start with its credit.
    fn count_debts_from_least(&mut self) {
        let running = self.queue.active_accounts().filter(|(_, slots)| *slots > 0);
        let mut competing: BTreeSet<_> = running.map(|(account, _)| account.clone()).collect();
        for (class, _) in self.queue.ready_classes() {
            if class.accounts().any(|it| !competing.contains(&it))
                && class.is_within_share(&self.tenants)
                && self.has_worker_for(class)
            {
                competing.extend(class.accounts());
            }
        }
        let mut least = BTreeMap::new();
        for account in &competing {
            let lead = least.entry(account.pool()).or_insert(u64::MAX);
            *lead = self.lead(account).min(*lead);
        }
        let mut debts = std::mem::take(&mut self.accounts.debts);
        debts.retain(|account, debt| {
            let least = least.get(&account.pool()).copied().unwrap_or(0);
            *debt = debt.saturating_sub(least.saturating_mul(self.weight(account)));
            *debt > 0
        });
        self.accounts.debts = debts;
    }

    /// Limits the credit of the accounts that are passed over for a ready job. An account that cannot use its share,
    /// for its limit or for want of a suitable worker, would otherwise later keep the others waiting for hours.
    pub(crate) fn limit_credit(&mut self, job: JobId) {
        let has_rivals = self.queue.index.accounts.len() > 1;
        let Some(record) = has_rivals.then(|| self.queue.get(job)).flatten() else {
            return;
        };
        for served in self.queue.class(record).accounts() {
            let credit = slot_micros(self.queue.slots_of(&served) + 1, CREDIT_MAX);
            let (place, weight) = (self.place(&served), self.weight(&served));
            for (account, _) in self.queue.active_accounts() {
                if account.pool() == served.pool() {
                    // A heavier account needs more time to make up the same distance.
                    let lowest = place.saturating_sub(credit / weight.max(self.weight(account)));
                    let excess = lowest.saturating_sub(self.place(account));
                    let more = excess.saturating_mul(self.weight(account));
                    self.accounts.add_debt(account, more);
                }
            }
        }
        self.forgive_smallest_debts();
    }

    /// Keeps the table within its bound, which only the debts of tenants that have come and gone can exceed.
    fn forgive_smallest_debts(&mut self) {
        let debts = &mut self.accounts.debts;
        if let Some(excess) = debts.len().checked_sub(ACCOUNTS_MAX + 1) {
            let mut smallest: Vec<_> = debts.iter().map(|(a, debt)| (*debt, a.clone())).collect();
            smallest.sort_unstable();
            for (_, account) in &smallest[..=excess] {
                debts.remove(account);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_table_forgives_the_smallest_debts() {
        let mut state = State::new();
        for debt in 1..=ACCOUNTS_MAX as u64 + 3 {
            state
                .accounts
                .add_debt(&Account::Tenant(TenantKey::new(&debt.to_string())), debt);
        }
        state.forgive_smallest_debts();
        let debts = state.accounts.debts.values();
        assert_eq!((debts.len(), debts.min()), (ACCOUNTS_MAX, Some(&4)));
    }
}
