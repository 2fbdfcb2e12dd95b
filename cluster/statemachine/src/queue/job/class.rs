//! Classes of jobs, and the workers that they suit.

use riftmesh_base::ConfigurationName;
use smol_str::SmolStr;

use crate::cluster::roster::Session;
use crate::queue::accounts::Account;
use crate::queue::job::{DeviceNeed, JobKind, Work, WorkSpec};
use crate::queue::task::TaskNeeds;
use crate::queue::tenants::{TenantKey, Tenants};
use crate::queue::terms::Terms;

/// The requirements and tenant of a job. Jobs of one class can run on the same workers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Class {
    /// The kind of a built-in job.
    pub kind: Option<JobKind>,
    /// The name of a task.
    pub(super) task: Option<SmolStr>,
    pub(super) device: DeviceNeed,
    pub(super) slots: u16,
    pub(super) gpu_memory_mib: u32,
    pub(super) needs: TaskNeeds,
    pub(super) labels: Vec<String>,
    pub(super) tenant: TenantKey,
    /// The configuration whose account is charged; see `Queue::class`. It comes last, so that the classes which differ
    /// only in it are neighbours.
    pub(super) configuration: Option<ConfigurationName>,
}

impl Class {
    pub fn of(spec: &WorkSpec, terms: &Terms) -> Self {
        Self {
            kind: spec.kind(),
            task: match &spec.task {
                Work::Named(name) => Some(name.clone()),
                Work::BuiltIn(..) => None,
            },
            device: spec.needs.device,
            slots: spec.needs.slots,
            gpu_memory_mib: terms.gpu_memory_mib,
            needs: spec.task_needs(),
            labels: terms.labels.clone(),
            tenant: TenantKey::new(&terms.tenant),
            configuration: None,
        }
    }

    /// Returns the fields that tell classes apart for the limit on their number.
    pub(super) fn without_configuration(&self) -> impl Ord + use<'_> {
        let needs = (self.device, self.slots, self.gpu_memory_mib, self.needs);
        (self.kind, &self.task, needs, &self.labels, &self.tenant)
    }

    pub fn task(&self) -> Option<&str> {
        self.task.as_deref()
    }

    pub fn tenant(&self) -> &str {
        &self.tenant
    }

    /// Only the jobs of the learning loop have such an account.
    pub fn configuration_account(&self) -> Option<Account> {
        let name = self.configuration.clone()?;
        Some(Account::Configuration(self.device, name))
    }

    pub fn accounts(&self) -> impl Iterator<Item = Account> + use<> {
        let tenant = Account::Tenant(self.tenant.clone());
        self.configuration_account().into_iter().chain([tenant])
    }

    /// Returns true if `session` could run such a job beside what it runs now.
    pub fn fits(&self, session: &Session) -> bool {
        self.suits(session, &JobKind::ALL)
            && self.slots <= session.slots_free()
            && session.has_memory_free(self.needs.memory_mib)
            && (self.device == DeviceNeed::Any || self.finds_gpus(session))
    }

    pub(super) fn finds_gpus(&self, session: &Session) -> bool {
        session.device_free(self.gpu_memory_mib, self.needs.further_gpus)
    }

    /// Returns true if `session` has the GPUs that such a job needs, whether or not they are free.
    pub fn has_gpus(&self, session: &Session) -> bool {
        self.device == DeviceNeed::Any
            || (session.record.cuda
                && self.gpu_memory_mib <= session.record.gpu_memory_mib
                && u32::from(self.needs.further_gpus) <= session.abilities.further_gpus)
    }

    /// Returns true if its tenant may hold such a job when it holds nothing else.
    pub fn is_within_share(&self, tenants: &Tenants) -> bool {
        let share = tenants.share(&self.tenant);
        let max = share.and_then(|share| share.slots_max);
        max.is_none_or(|max| u32::from(self.slots) <= max)
    }

    /// If `session` lacks this class's task or one of its labels, returns a later class before which none suits it.
    /// Users choose those names freely, so most classes differ in them.
    pub(super) fn next_candidate(&self, session: &Session) -> Option<Self> {
        let (mut next, tasks) = (self.clone(), &session.record.abilities.tasks);
        (next.tenant, next.configuration) = (TenantKey::default(), None);
        if let Some(task) = self.task().filter(|task| !tasks.contains(*task)) {
            next.task = Some(name_after(task, tasks)?.into());
            (next.device, next.slots, next.gpu_memory_mib) = (DeviceNeed::Any, 0, 0);
            (next.needs, next.labels) = Default::default();
        } else {
            let lacking = self.labels.iter().position(|it| !session.has_label(it))?;
            next.labels.truncate(lacking);
            next.labels
                .push(name_after(&self.labels[lacking], session.labels())?);
        }
        Some(next)
    }

    /// Returns true if `session` could run such a job if it had nothing else to do.
    pub fn suits(&self, session: &Session, kinds: &[JobKind]) -> bool {
        let offer = &session.record;
        let offers = |name| offer.abilities.tasks.contains(name);
        let takes =
            |kind| kinds.contains(&kind) && !session.abilities.refused_kinds.contains(&kind);
        self.has_gpus(session)
            && self.needs.memory_mib <= session.abilities.memory_mib
            && self.kind.is_none_or(takes)
            && self.task().is_none_or(offers)
            && self.slots <= offer.slots
            && self.labels.iter().all(|label| session.has_label(label))
    }
}

/// Returns the first of the `offered` names after `name`, or else a name that sorts after all valid ones.
fn name_after<'a>(name: &str, offered: impl IntoIterator<Item = &'a String>) -> Option<String> {
    let names = offered.into_iter().map(String::as_str).chain(["\x7f"]);
    names.filter(|other| *other > name).min().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use riftmesh_base::{Millis, NodeId, SessionId};

    use super::*;
    use crate::cluster::roster::SessionRecord;
    use crate::cluster::roster::abilities::Abilities;
    use crate::queue::job::table::{Queue, class};
    use crate::queue::job::{JobOwner, JobState, StoredJob};
    use crate::queue::purpose::JobPurpose;

    const NAME: &str = "[ab~]a?";

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn skipping_classes_misses_none_that_suits(
            jobs in vec((NAME, btree_set(NAME, 0..3), 1..4_u16, "[ab]?"), 0..200),
            tasks in btree_set(NAME, 0..5),
            labels in btree_set(NAME, 0..5),
        ) {
            let mut queue = Queue::default();
            for (task, labels, slots, tenant) in jobs {
                let terms = Terms { tenant, labels: Vec::from_iter(labels), ..Terms::default() };
                let spec = WorkSpec::plain(Work::Named(task.into()), "");
                let mut job = StoredJob::new(JobOwner::User, spec, terms, Millis(0));
                (job.state, job.spec.needs.slots) = (JobState::Ready, slots);
                queue.enter(job);
            }
            let mut session = Session::new(SessionRecord {
                id: SessionId(1),
                node: NodeId(1),
                generation: 1,
                slots: 2,
                cuda: false,
                opened: Millis(0),
                gpu_memory_mib: 0,
                labels: Vec::from_iter(labels),
                abilities: Abilities::default(),
                withheld_tasks: [].into(),
            });
            session.record.abilities.tasks = tasks;
            let all = queue.ready_classes().map(|(class, _)| class.clone());
            let suitable = Vec::from_iter(all.filter(|class| class.suits(&session, &[])));
            prop_assert_eq!(queue.classes_for(&session, &[]), suitable);
        }

        #[test]
        fn a_class_counts_once_in_any_state_and_configuration(
            jobs in vec(("[a-d]", "hex8_[23]p", any::<bool>(), 0..3_usize), 0..12),
        ) {
            let job = |label: &str, configuration: &str| {
                let terms = Terms { labels: vec![label.to_owned()], ..Terms::default() };
                let task = Work::BuiltIn(JobKind::Selfplay, configuration.parse().unwrap());
                StoredJob::new(JobOwner::User, WorkSpec::plain(task, ""), terms, Millis(0))
            };
            let (mut queue, mut unfinished) = (Queue::default(), BTreeSet::new());
            queue.rebuild(true);
            for (label, configuration, is_planned, state) in jobs {
                let mut record = job(&label, &configuration);
                record.state = JobState::Ready;
                record.purpose = is_planned.then_some(JobPurpose::Selfplay);
                let state = [JobState::Ready, JobState::Waiting, JobState::Done][state].clone();
                unfinished.extend((state != JobState::Done).then_some(label));
                let id = queue.enter(record);
                queue.amend(id, |record| record.state = state);
            }
            prop_assert_eq!(queue.classes(), unfinished.len());
            for label in ["a", "b", "c", "d"] {
                let has_class = queue.has_class(&class(&job(label, "hex8_2p")));
                prop_assert_eq!(has_class, unfinished.contains(label));
            }
        }
    }
}
