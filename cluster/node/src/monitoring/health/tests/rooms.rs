//! The room for tasks.

use riftmesh_api::problem::ProblemKind as Code;
use riftmesh_base::JobId;
use riftmesh_statemachine::Body;
use riftmesh_statemachine::job::{JobOwner, Work, WorkSpec};
use riftmesh_statemachine::task::TaskVerb;

use crate::monitoring::health::world::HealthWorld;

#[test]
fn a_full_room_is_a_problem_until_jobs_are_deleted() {
    let mut world = HealthWorld::at_level(9, 2);
    let mut spec = WorkSpec::plain(Work::Named("t".into()), "1".repeat(16_000));
    spec.setup = Some(Box::default());
    let (owner, jobs) = (JobOwner::User, vec![spec.into()]);
    let submission = Body::SubmitTasks { owner, jobs };
    while world.state.check_admission(&submission).is_ok() {
        world.apply(submission.clone());
    }
    world.run(1);
    let problem = world.problem(Code::ResultsFull).unwrap();
    assert!(problem.advice.contains("job delete"), "{problem:?}");
    let newest = world.state.kept_tasks(JobId(u64::MAX)).take(100);
    for job in Vec::from_iter(newest.map(|job| job.id)) {
        world.apply(Body::cancel(job));
        world.apply(Body::Task(TaskVerb::Delete { job }));
    }
    world.run(3);
    assert_eq!(world.problem(Code::ResultsFull), None);
}
