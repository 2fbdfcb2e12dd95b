//! Fair sharing between tenants, by stride scheduling.
//!
//! Each tenant has a pass that increases with every granted slot, in inverse proportion to its weight. The tenant with
//! the lowest pass is served next. An idle tenant resumes at the current minimum pass or at its own, whichever is
//! higher: it gains no credit for the pause and keeps any debt.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::bounds::{CLASSES_MAX, TENANTS_MAX};
use crate::cause::{Capacity, Cause, NameKind, Quantity};
use crate::effect::Effect;
use crate::queue::job::lifecycle::{check_full, check_name};
use crate::queue::job::table::{Class, Queue};
use crate::queue::job::{DeviceNeed, JobSpec};
use crate::queue::terms::{TenantShare, Terms};
use crate::reply::Reply;
use crate::state::{ApplyContext, State};

/// The increase of a pass for one slot at weight 1. It is divisible by most common weights.
const STRIDE: u64 = 720_720;

/// The shares and passes of the tenants.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tenants {
    shares: BTreeMap<String, TenantShare>,
    /// The passes of tenants that have had a grant and still have unfinished jobs or a pass above `min_pass`.
    passes: BTreeMap<String, u64>,
    /// The minimum effective pass: the pass of the tenant that was last served in turn.
    min_pass: u64,
}

impl Tenants {
    pub fn shares(&self) -> &BTreeMap<String, TenantShare> {
        &self.shares
    }

    pub fn passes(&self) -> &BTreeMap<String, u64> {
        &self.passes
    }

    pub fn share(&self, tenant: &str) -> Option<&TenantShare> {
        self.shares.get(tenant)
    }

    /// Returns the effective pass of `tenant`. The lowest pass is served next.
    pub fn pass(&self, tenant: &str) -> u64 {
        let own = self.passes.get(tenant).copied().unwrap_or(0);
        own.max(self.min_pass)
    }

    /// Charges `tenant` for a grant of `slots`. A grant out of turn does not raise the minimum pass, so other tenants
    /// keep their lead.
    ///
    /// No passes are stored while only the default tenant is active.
    pub fn charge(&mut self, tenant: &str, slots: u16, in_turn: bool, queue: &Queue) {
        let owes = |(tenant, pass): (&String, &u64)| !tenant.is_empty() && *pass > self.min_pass;
        let is_settled = !self.passes.iter().any(owes);
        if self.shares.is_empty() && !queue.has_tenants() && is_settled {
            self.passes.clear();
            self.min_pass = 0;
            return;
        }
        let weight = self.share(tenant).map_or(1, |share| share.weight);
        let pass = self.pass(tenant);
        if in_turn {
            self.min_pass = pass;
        }
        let step = u64::from(slots) * STRIDE / u64::from(weight.max(1));
        self.passes
            .insert(tenant.to_owned(), pass.saturating_add(step));
        let min_pass = self.min_pass;
        let is_idle = |tenant: &str| queue.tenant_use(tenant).jobs == 0;
        self.passes
            .retain(|tenant, pass| !is_idle(tenant) || *pass > min_pass);
        while self.passes.len() > TENANTS_MAX + 1 {
            let idle = self.passes.iter().filter(|(tenant, _)| is_idle(tenant));
            let nearest = idle.min_by_key(|(_, pass)| **pass);
            let Some((nearest, _)) = nearest else { return };
            let nearest = nearest.clone();
            self.passes.remove(&nearest);
        }
    }
}

impl State {
    pub(crate) fn set_tenant(
        &mut self,
        context: &mut ApplyContext,
        tenant: &str,
        share: Option<TenantShare>,
    ) -> Result<Reply, Cause> {
        check_label(NameKind::Tenant, tenant)?;
        let shares = &mut self.tenants.shares;
        match share {
            None if shares.remove(tenant).is_none() => {
                return Err(Cause::UnknownShare {
                    tenant: tenant.to_owned(),
                });
            }
            None => {}
            Some(share) => {
                Quantity::Weight.check(share.weight)?;
                let known = shares.contains_key(tenant);
                let after = shares.len() + usize::from(!known);
                check_full(Capacity::Shares, after as u64, TENANTS_MAX as u64)?;
                shares.insert(tenant.to_owned(), share);
            }
        }
        context.emit(Effect::TenantChanged {
            tenant: tenant.to_owned(),
        });
        Ok(Reply::Done)
    }

    /// Checks that new jobs fit their tenants' shares and the limits on tenants and classes.
    pub(crate) fn check_shares(&self, fresh: &[(&JobSpec, &Terms)]) -> Result<(), Cause> {
        let mut jobs: BTreeMap<&str, u64> = BTreeMap::new();
        let mut classes = BTreeSet::new();
        for (spec, terms) in fresh {
            *jobs.entry(&terms.tenant).or_default() += 1;
            if **terms != Terms::default() {
                classes.insert(Class::of(spec, terms));
            }
        }
        for (tenant, fresh) in &jobs {
            let limit = self.tenants.share(tenant).and_then(|s| s.jobs_live_max);
            if let Some(limit) = limit {
                let after = self.queue.tenant_use(tenant).jobs + fresh;
                let table = Capacity::TenantJobs((*tenant).to_owned());
                check_full(table, after, u64::from(limit))?;
            }
        }
        let known = self.queue.tenants();
        let new = jobs.keys().filter(|tenant| !tenant.is_empty());
        let new = new.filter(|tenant| self.queue.tenant_use(tenant).jobs == 0);
        let after = known + new.count();
        // A full table refuses only submissions that would add to it.
        if after > known {
            check_full(Capacity::Tenants, after as u64, TENANTS_MAX as u64)?;
        }
        let new = classes
            .iter()
            .filter(|class| !self.queue.has_class(class))
            .count();
        if new > 0 {
            let after = self.queue.classes() + new;
            check_full(Capacity::JobClasses, after as u64, CLASSES_MAX as u64)?;
        }
        Ok(())
    }
}

/// Checks that the terms are within their limits and consistent with the job.
pub(crate) fn check_terms(spec: &JobSpec, terms: &Terms) -> Result<(), Cause> {
    if !terms.tenant.is_empty() {
        check_label(NameKind::Tenant, &terms.tenant)?;
    }
    check_labels(&terms.labels)?;
    if terms.gpu_memory_mib > 0 && spec.needs.device != DeviceNeed::Cuda {
        return Err(Cause::GpuMemoryWithoutDevice);
    }
    if let Some(every) = terms.every {
        Quantity::Period.check(every.0)?;
    }
    Ok(())
}

/// Checks that labels are valid, sorted and unique, so that equal requirements compare equal.
pub(crate) fn check_labels(labels: &[String]) -> Result<(), Cause> {
    Quantity::Labels.check(labels.len())?;
    if !labels.is_sorted_by(|a, b| a < b) {
        return Err(Cause::LabelsUnsorted);
    }
    labels
        .iter()
        .try_for_each(|label| check_label(NameKind::Label, label))
}

/// Checks a label or a tenant's name.
///
/// # Errors
/// Fails if [`check_name`] fails or the text is longer than `LABEL_BYTES_MAX`.
pub fn check_label(kind: NameKind, label: &str) -> Result<(), Cause> {
    check_name(kind, label)?;
    Quantity::LabelBytes(kind).check(label.len())
}
