//! The first entry of a random run.

use riftmesh_statemachine::command::Loss;
use riftmesh_statemachine::job::{JobKind, JobSpec};

use super::{Action, Step, Verb, configuration};

/// Fills both workers with preemptible jobs of the lowest priority.
fn fill_workers() -> Vec<Action> {
    let mut spec = JobSpec::plain(JobKind::Train, configuration(), "{}");
    (spec.priority, spec.needs.slots) = (0, 3);
    let submit = Action::Submit {
        spec: Box::new(spec),
        terms: Box::default(),
        after: Vec::new(),
        delay: None,
        copies: 2,
        yields: true,
        limit: None,
    };
    let claim = |session| Action::Claim {
        session,
        kinds: JobKind::ALL.to_vec(),
        jobs_max: 1,
    };
    vec![submit, claim(4), claim(5)]
}

/// Makes the first worker give five jobs back, one after the other, because it cannot start them.
fn return_five_jobs() -> Vec<Action> {
    let submit = Action::Submit {
        spec: Box::new(JobSpec::plain(JobKind::Train, configuration(), "{}")),
        terms: Box::default(),
        after: Vec::new(),
        delay: None,
        copies: 5,
        yields: false,
        limit: None,
    };
    let claim = |jobs_max| Action::Claim {
        session: 4,
        kinds: JobKind::ALL.to_vec(),
        jobs_max,
    };
    let give_back = Action::Held {
        job: 0,
        invalid: false,
        verb: Verb::Release(Loss::CannotStart),
    };
    let first = [submit, claim(4)].into_iter();
    let first = first.chain(vec![give_back.clone(); 4]);
    first.chain([claim(1), give_back]).collect()
}

/// Opens sessions on two nodes and applies `upgrades` upgrades. Optionally fills the workers or breaks one of them.
pub fn prologue(upgrades: usize, crowded: bool, broken: bool) -> Vec<Step> {
    let of_node = |node| {
        let open = Action::Open {
            node,
            generation: 0,
            slots: 4,
            cuda: node == 1,
            more: (node == 1).then_some(40),
        };
        [Action::Admit { node }, open]
    };
    let actions = [1, 2].into_iter().flat_map(of_node);
    let upgrade = Action::Upgrade {
        ahead: 1,
        known: true,
    };
    actions
        .chain(vec![upgrade; upgrades])
        .chain(crowded.then(fill_workers).into_iter().flatten())
        .chain(broken.then(return_five_jobs).into_iter().flatten())
        .map(|action| Step {
            client: None,
            signed: false,
            action,
        })
        .collect()
}
