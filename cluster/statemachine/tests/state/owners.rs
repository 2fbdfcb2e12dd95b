//! From level 9 on a job's owner is a field of its record, and its unique key says nothing about it.

use riftmesh_base::JobId;
use riftmesh_statemachine::State;
use riftmesh_statemachine::job::JobOwner::{self, Planner, User};
use riftmesh_statemachine::script::Script;

use crate::common::{claim, script};

/// Returns the owners by job id, after checking that a snapshot keeps them.
fn owners(script: &Script) -> Vec<JobOwner> {
    let state = script.state();
    assert_eq!(State::restore(&state.snapshot()).as_ref(), Ok(state));
    let jobs = (1..).map_while(|id| state.job_record(JobId(id)));
    jobs.map(|job| job.owner).collect()
}

const JOBS: &str = "submit train hex8_2p key=train/resnet/1 ; submit train hex8_2p key=mine/resnet/1 ; \
                    submit train hex8_2p key=train/hex8_2p/1 planned";

#[test]
fn a_key_does_not_make_a_job_the_planners() {
    let mut script = script(9, &["open n1 slots=8", JOBS]);
    assert_eq!(owners(&script), [User, User, Planner]);

    let granted = claim(&mut script.state().clone(), 1, 3);
    assert_eq!(
        Vec::from_iter(granted.iter().map(|job| job.owner)),
        [User, User, Planner]
    );

    script.line("cancel j1 ; cancel j2 ; cancel j3").unwrap();
    assert_eq!(owners(&script), [User, User, Planner]);
}

#[test]
fn users_and_the_planner_do_not_share_keys() {
    let (users, planners) = (
        "submit train hex8_2p key=train/hex8_2p/1",
        "submit train hex8_2p key=train/hex8_2p/1 planned",
    );
    let script = script(9, &[users, planners, users, planners]);
    assert_eq!(owners(&script), [User, Planner]);
    let planned = script.state().scheduled_jobs().map(|(job, _)| job.id);
    assert_eq!(Vec::from_iter(planned), [JobId(2)]);
}

#[test]
fn the_upgrade_corrects_the_owners_of_unfinished_jobs() {
    let finished = "submit train hex8_2p key=train/hex8_2p/0 planned ; cancel j4";
    let mut script = script(8, &[JOBS, finished]);
    assert_eq!(owners(&script), [Planner, User, Planner, Planner]);
    script.line("upgrade 9 n1").unwrap();
    assert_eq!(owners(&script), [User, User, Planner, Planner]);
}
