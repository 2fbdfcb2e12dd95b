//! The terms of a job: its tenant, placement, dependency policy and recurrence.
//!
//! They are separate from [`JobSpec`] because the encoding of that type is fixed by existing logs.

use std::fmt::{Display, Formatter, Result};

use riftmesh_base::Millis;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::roster::abilities::Abilities;
use crate::form::added;
use crate::queue::job::JobSpec;

/// A job as a client submits it, with its terms.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobRequest {
    /// The work to do.
    pub spec: JobSpec,
    /// The conditions under which the job is scheduled.
    pub terms: Terms,
}

/// The conditions under which a job is scheduled.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Terms {
    /// The tenant that owns the job, at most `LABEL_BYTES_MAX` bytes. Empty for the default tenant.
    pub tenant: String,
    /// Labels the worker must offer, at most `LABELS_MAX`, sorted and unique.
    pub labels: Vec<String>,
    /// The GPU memory to reserve for a CUDA job, in MiB. Jobs that declare it share a device; zero reserves the whole
    /// device.
    pub gpu_memory_mib: u32,
    /// The condition that the job's dependencies must meet.
    pub after: AfterPolicy,
    /// The scope of the job's unique key.
    pub scope: KeyScope,
    /// The period of a recurring job, at least `EVERY_MIN`. When the job is done or dead, a successor is scheduled for
    /// the next period. Missed periods are skipped.
    pub every: Option<Millis>,
}

/// The condition that a job's dependencies must meet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AfterPolicy {
    /// All dependencies must be done. If one dies or is cancelled, this job ends the same way.
    #[default]
    AllDone,
    /// One dependency must be done. If none succeeds, this job ends the same way as the last.
    AnyDone,
    /// All dependencies must be finished, in any state.
    AllOver,
}

/// The set of jobs within which a unique key is unique.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum KeyScope {
    /// All jobs with this scope.
    #[default]
    Cluster,
    /// Jobs with this scope and the same configuration.
    Configuration,
    /// Jobs with this scope and the same tenant.
    Tenant,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    pub slots: u16,
    pub cuda: bool,
    /// The memory of the CUDA device in MiB. Zero means unknown, and fits no job that declares its memory.
    pub gpu_memory_mib: u32,
    /// Labels, at most `LABELS_MAX`, sorted and unique.
    pub labels: Vec<String>,
    /// The abilities of the worker, which need level 9.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub abilities: Abilities,
}

/// A tenant's weight and limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TenantShare {
    /// The tenant's relative share of the slots' time, from 1 to `WEIGHT_MAX`. The default is 1.
    pub weight: u16,
    /// The maximum number of unfinished jobs, if limited.
    pub jobs_live_max: Option<u32>,
    /// The maximum number of slots held at once, if limited.
    pub slots_max: Option<u32>,
}

impl Display for JobRequest {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "{}{}", self.spec, self.terms)
    }
}

impl Terms {
    /// Returns true for the default terms. Comparing the tenant's empty name instead would call `memcmp`, which is
    /// slow for the dangling pointer of an empty string.
    pub(crate) fn is_default(&self) -> bool {
        let Self {
            tenant,
            labels,
            gpu_memory_mib,
            after,
            scope,
            every,
        } = self;
        tenant.is_empty()
            && labels.is_empty()
            && (*gpu_memory_mib, *after, *scope, *every) == Default::default()
    }
}

/// Shows the terms that differ from the default, in parentheses.
impl Display for Terms {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        let mut parts = Vec::new();
        if !self.tenant.is_empty() {
            parts.push(format!("of {}", self.tenant));
        }
        if !self.labels.is_empty() {
            parts.push(format!("on {}", self.labels.join("+")));
        }
        if self.gpu_memory_mib > 0 {
            parts.push(format!("with {} MiB", self.gpu_memory_mib));
        }
        match self.after {
            AfterPolicy::AllDone => {}
            AfterPolicy::AnyDone => parts.push("after any".to_owned()),
            AfterPolicy::AllOver => parts.push("after all, however they end".to_owned()),
        }
        match self.scope {
            KeyScope::Cluster => {}
            KeyScope::Configuration => parts.push("key per configuration".to_owned()),
            KeyScope::Tenant => parts.push("key per tenant".to_owned()),
        }
        if let Some(every) = self.every {
            parts.push(format!("every {every}"));
        }
        if parts.is_empty() {
            return Ok(());
        }
        write!(f, " ({})", parts.join(", "))
    }
}

impl Offer {
    /// Creates an offer without labels or shareable GPU memory.
    pub fn plain(slots: u16, cuda: bool) -> Self {
        Self {
            slots,
            cuda,
            ..Self::default()
        }
    }
}

impl Display for Offer {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "{} slots", self.slots)?;
        if self.cuda {
            f.write_str(" and CUDA")?;
        }
        if self.gpu_memory_mib > 0 {
            write!(f, " with {} MiB", self.gpu_memory_mib)?;
        }
        if !self.labels.is_empty() {
            write!(f, ", labels {}", self.labels.join("+"))?;
        }
        if self.abilities != Abilities::default() {
            write!(f, ", abilities {}", self.abilities.labels().join(" "))?;
        }
        Ok(())
    }
}

impl Display for TenantShare {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "weight {}", self.weight)?;
        if let Some(jobs) = self.jobs_live_max {
            write!(f, ", at most {jobs} jobs")?;
        }
        if let Some(slots) = self.slots_max {
            write!(f, ", at most {slots} slots")?;
        }
        Ok(())
    }
}
