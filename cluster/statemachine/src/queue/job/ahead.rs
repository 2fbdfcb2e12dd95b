//! Jobs that a session claims ahead of its free slots.
//!
//! A job that is shorter than a commit would leave its slot idle most of the time. So a claim may take further jobs of
//! a short task. Their records need no slot until they inherit that of an ended job, here and at the worker alike.

use std::collections::BTreeMap;

use riftmesh_base::{JobId, SessionId};
use smol_str::SmolStr;

use crate::bounds::{AHEAD_JOBS_MAX, EXCHANGE_BYTES};
use crate::queue::job::class::Class;
use crate::queue::job::leases::Turn;
use crate::queue::job::table::spec_bytes;
use crate::queue::job::{DeviceNeed, GrantedJob, StoredJob, Work, WorkSpec};
use crate::state::State;

/// The jobs that inherit each other's slots: those of one task and one tenant, so that the limits of both still hold.
/// A job without a setup counts as the default tenant's here, because its grant names no tenant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlotGroup {
    task: SmolStr,
    tenant: SmolStr,
}

impl WorkSpec {
    /// Returns the group of a job that may be claimed ahead. It has a task, and needs one slot and nothing else.
    pub fn slot_group(&self) -> Option<SlotGroup> {
        let Work::Named(task) = &self.task else {
            return None;
        };
        let is_plain = self.needs.device == DeviceNeed::Any && self.task_needs().memory_mib == 0;
        (self.needs.slots <= 1 && is_plain).then(|| SlotGroup {
            task: task.clone(),
            tenant: self.tenant().into(),
        })
    }

    pub fn is_ahead(&self) -> bool {
        self.needs.slots == 0 && self.task.name().is_some()
    }
}

impl State {
    /// Adds jobs that need no slot yet, from the class of each task's first job in `grants`.
    pub(super) fn grant_ahead(
        &mut self,
        session: SessionId,
        wanted: &BTreeMap<String, u16>,
        grants: &mut Vec<GrantedJob>,
    ) {
        let mut classes = BTreeMap::new();
        for grant in grants.iter().map(|granted| &granted.grant) {
            if let Some((task, jobs)) = grant.spec.task.name().and_then(|t| wanted.get_key_value(t))
                && !classes.contains_key(task)
                && grant.spec.slot_group().is_some()
                && let Some(record) = self.queue.get(grant.job)
            {
                classes.insert(task, (self.queue.class(record), *jobs));
            }
        }
        let jobs_max = usize::from(AHEAD_JOBS_MAX) / classes.len().max(1);
        // They must fit one answer, because a worker whose slots are full would not ask for the rest.
        let mut bytes: usize = grants.iter().map(|one| spec_bytes(&one.grant.spec)).sum();
        for (class, jobs) in classes.into_values() {
            // The next jobs may be long after all, so the other workers keep their part of a short queue.
            let part = self.pending_of(&class) / self.nodes.sessions.len().max(1);
            let more = std::iter::from_fn(|| {
                let job = self.next_ahead(&class).filter(|_| bytes < EXCHANGE_BYTES)?;
                let granted = self.grant(session, job, Turn::Ahead)?;
                bytes += spec_bytes(&granted.grant.spec);
                Some(granted)
            });
            grants.extend(more.take(usize::from(jobs).min(jobs_max).min(part)));
        }
    }

    /// Counts the ready jobs of a class, and the members that its next array has yet to give out.
    fn pending_of(&self, class: &Class) -> usize {
        let next = self.next_ahead(class).and_then(|job| self.queue.get(job));
        let members = next.and_then(|array| self.pending_members(array));
        self.queue.ready_of(class) + members.unwrap_or(0)
    }

    /// Returns the next job of a class that may be claimed ahead.
    fn next_ahead(&self, class: &Class) -> Option<JobId> {
        // A job that was granted before may have killed its worker, and must not take the same jobs along again.
        // And only a user's task tells the worker its tenant.
        let may_wait =
            |job: &StoredJob| job.last_token.is_none() && job.spec.tenant() == class.tenant();
        let is_skipped = |job| self.is_held_back(job) || !self.queue.get(job).is_some_and(may_wait);
        self.queue.first_of(class, is_skipped).map(|(_, job)| job)
    }

    /// Gives the slot that `job` has just freed to the first waiting job of its group. That one may run long, and must
    /// then count for the session and the tenant.
    pub(super) fn pass_slot_on(&mut self, session: SessionId, job: JobId) -> Option<()> {
        let group = |job: JobId| self.queue.get(job)?.spec.slot_group();
        let waiting = &self.nodes.sessions.get(&session)?.ahead;
        waiting.first_key_value()?;
        let freed = Some(group(job)?);
        let heir = *waiting.values().find(|next| group(**next) == freed)?;
        self.nodes.sessions.get_mut(&session)?.slots_used += 1;
        self.end_wait(heir)
    }

    /// Makes a job that was claimed ahead need its slot again.
    pub(super) fn end_wait(&mut self, job: JobId) -> Option<()> {
        self.queue.amend(job, |record| record.spec.needs.slots = 1);
        let lease = self.queue.get(job)?.state.lease()?;
        let session = self.nodes.sessions.get_mut(&lease.session)?;
        session.ahead.remove(&lease.token).map(drop)
    }
}
