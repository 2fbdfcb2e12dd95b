//! The first entry of a random run.

use riftmesh_statemachine::command::Loss;
use riftmesh_statemachine::job::{JobKind, JobSpec};

use super::{Action, Step, Verb, admit, configuration, open};

fn submit(spec: JobSpec, copies: usize, yields: bool) -> Action {
    Action::Submit {
        spec: Box::new(spec),
        terms: Box::default(),
        after: Vec::new(),
        delay: None,
        copies,
        yields,
        limit: None,
    }
}

fn claim(session: u64, jobs_max: u16) -> Action {
    Action::Claim {
        session,
        kinds: JobKind::ALL.to_vec(),
        jobs_max,
    }
}

/// Fills both workers with preemptible jobs of the lowest priority.
fn fill_workers() -> Vec<Action> {
    let mut spec = JobSpec::plain(JobKind::Train, configuration(), "{}");
    (spec.priority, spec.needs.slots) = (0, 3);
    vec![submit(spec, 2, true), claim(4, 1), claim(5, 1)]
}

/// Makes the first worker give five jobs back, one after the other, because it cannot start them.
fn return_five_jobs() -> Vec<Action> {
    let spec = JobSpec::plain(JobKind::Train, configuration(), "{}");
    let give_back = Action::Held {
        job: 0,
        invalid: false,
        verb: Verb::Release(Loss::CannotStart),
    };
    let first = [submit(spec, 5, false), claim(4, 4)].into_iter();
    let first = first.chain(vec![give_back.clone(); 4]);
    first.chain([claim(4, 1), give_back]).collect()
}

/// Opens sessions on two nodes and applies `upgrades` upgrades. Optionally fills the workers or breaks one of them.
pub fn prologue(upgrades: usize, crowded: bool, broken: bool) -> Vec<Step> {
    let (with_gpu, without) = (open(1, 0, 4, true, Some(40)), open(2, 0, 4, false, None));
    let actions = [admit(1), with_gpu, admit(2), without].into_iter();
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
