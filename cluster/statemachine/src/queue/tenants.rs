//! The weights and limits of tenants. [`accounts`](super::accounts) divides the time by these weights.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;

use serde::{Deserialize, Serialize};

use crate::bounds::{CLASSES_MAX, TENANTS_MAX};
use crate::cause::{Capacity, Cause, NameKind, Quantity};
use crate::effect::Effect;
use crate::legacy::level8::stride::Stride;
use crate::queue::job::class::Class;
use crate::queue::job::lifecycle::{check_full, check_name, check_sum};
use crate::queue::job::{DeviceNeed, WorkSpec};
use crate::queue::terms::{TenantShare, Terms};
use crate::reply::{Replied, Reply};
use crate::state::State;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tenants {
    pub shares: BTreeMap<String, TenantShare>,
    /// Empty from level 9 on.
    pub stride: Stride,
}

impl Tenants {
    pub fn share(&self, tenant: &str) -> Option<&TenantShare> {
        self.shares.get(tenant)
    }
}

impl State {
    pub(crate) fn set_tenant(&mut self, tenant: &str, share: Option<TenantShare>) -> Replied {
        check_label(NameKind::Tenant, tenant)?;
        let (shares, tenant) = (&mut self.tenants.shares, tenant.to_owned());
        if let Some(share) = share {
            Quantity::Weight.check(share.weight)?;
            let after = shares.len() + usize::from(!shares.contains_key(&tenant));
            check_full(Capacity::Shares, after, TENANTS_MAX)?;
            shares.insert(tenant.clone(), share);
        } else if shares.remove(&tenant).is_none() {
            return Err(Cause::UnknownShare { tenant });
        }
        self.effects.push(Effect::TenantChanged { tenant });
        Ok(Reply::Done)
    }

    /// Checks that new jobs fit their tenants' shares and the limits on tenants and classes.
    pub(crate) fn check_shares(&self, fresh: &[(&WorkSpec, &Terms)]) -> Result<(), Cause> {
        let mut jobs: BTreeMap<&str, u64> = BTreeMap::new();
        let mut classes = BTreeSet::new();
        for (spec, terms) in fresh {
            *jobs.entry(&terms.tenant).or_default() += 1;
            if spec.kind().is_none() || !terms.is_default() {
                classes.insert(Class::of(spec, terms));
            }
        }
        for (tenant, fresh) in &jobs {
            let limit = self.tenants.share(tenant).and_then(|s| s.jobs_live_max);
            if let Some(limit) = limit {
                let after = self.queue.tenant_use(tenant).jobs + fresh;
                let table = Capacity::TenantJobs((*tenant).to_owned());
                check_sum(table, after, u64::from(limit))?;
            }
        }
        let known = self.queue.tenants();
        let new = jobs.keys().filter(|tenant| !tenant.is_empty());
        let new = new.filter(|tenant| self.queue.tenant_use(tenant).jobs == 0);
        let after = known + new.count();
        // A full table refuses only submissions that would add to it.
        if after > known {
            check_full(Capacity::Tenants, after, TENANTS_MAX)?;
        }
        classes.retain(|class| !self.queue.has_class(class));
        if !classes.is_empty() {
            let after = self.queue.classes() + classes.len();
            check_full(Capacity::JobClasses, after, CLASSES_MAX)?;
        }
        Ok(())
    }
}

pub(crate) fn check_terms(spec: &WorkSpec, terms: &Terms) -> Result<(), Cause> {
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

/// Checks a label or a tenant's name: like [`check_name`], but of at most `LABEL_BYTES_MAX` bytes.
pub fn check_label(kind: NameKind, label: &str) -> Result<(), Cause> {
    check_name(kind, label)?;
    Quantity::LabelBytes(kind).check(label.len())
}

/// A name that sorts like a `String`, but is compared without `memcmp`. Comparing the default tenant's empty name with
/// glibc's AVX-512 version stands out in the profile of a busy queue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct TenantKey(String);

impl TenantKey {
    pub fn new(name: &str) -> Self {
        Self(name.to_owned())
    }
}

impl Ord for TenantKey {
    fn cmp(&self, other: &Self) -> Ordering {
        self.bytes().cmp(other.bytes())
    }
}

impl PartialOrd for TenantKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Deref for TenantKey {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl Borrow<str> for TenantKey {
    fn borrow(&self) -> &str {
        self
    }
}
