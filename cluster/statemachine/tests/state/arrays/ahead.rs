//! Jobs that are claimed ahead of free slots.

use super::*;

impl Cluster {
    fn submit_many(&mut self, task: &NewTask, count: usize) {
        let (owner, jobs) = (JobOwner::User, vec![task.clone(); count]);
        self.apply(Body::SubmitTasks { owner, jobs });
    }

    fn spec(&self, job: JobId) -> &WorkSpec {
        &self.state.job_record(job).unwrap().spec
    }
}

fn ids(grants: &[GrantedJob]) -> Vec<u64> {
    grants.iter().map(|granted| granted.grant.job.0).collect()
}

#[test]
fn claiming_ahead_does_not_begin_the_next_turn() {
    let mut cluster = Cluster::new();
    cluster.submit(array(100, None));
    let first = cluster.claim(1, 0);
    cluster.end(&first[0], done());
    cluster.after(Millis::from_secs(2), Body::Tick);
    assert_eq!(cluster.claim(1, 3).len(), 4, "its turn ends here");
    cluster.after(Millis::from_secs(30), Body::Tick);
    cluster.submit(task(TaskSetup::default()));
    cluster.after(Millis(1), Body::Tick);
    let is_member = |granted: &GrantedJob| granted.grant.spec.member().is_some();
    assert_eq!(cluster.claim(2, 0).into_iter().filter(is_member).count(), 2);
}

#[test]
fn a_member_that_was_claimed_ahead_inherits_a_slot() {
    let mut cluster = Cluster::new();
    cluster.submit(array(100, None));
    let grants = cluster.claim(1, 2);
    for granted in &grants[..2] {
        cluster.end(granted, done());
        assert_eq!(cluster.claim(1, 0), [], "two members still run");
    }
    cluster.end(&grants[3], done());
    assert_eq!(cluster.claim(1, 0).len(), 1);
}

#[test]
fn a_member_that_was_claimed_ahead_gives_way_once_it_runs() {
    let mut cluster = Cluster::new();
    cluster.submit(array(2, None));
    cluster.claim(2, 0);
    cluster.submit(NewTask {
        is_preemptible: true,
        ..array(100, None)
    });
    let grants = cluster.claim(1, 3);
    for granted in &grants[..2] {
        cluster.end(granted, done());
    }
    let mut urgent = task(TaskSetup::default());
    urgent.spec.priority = 200;
    cluster.submit(urgent);
    let victim = cluster.effects.iter().find_map(|effect| match effect {
        Effect::JobYielding { job, .. } => Some(*job),
        _ => None,
    });
    assert_eq!(victim, Some(grants[3].grant.job));
}

#[test]
fn single_jobs_are_claimed_and_started_in_the_order_of_their_priorities() {
    let (mut cluster, mut urgent) = (Cluster::new(), task_of(""));
    urgent.spec.priority += 1;
    cluster.submit_many(&task_of(""), 10);
    cluster.submit_many(&urgent, 3);
    let grants = cluster.claim(1, 3);
    assert_eq!(ids(&grants), [11, 12, 13, 1, 2]);
    cluster.end(&grants[0], done());
    let waits = [13, 1, 2].map(|job| cluster.spec(JobId(job)).is_ahead());
    assert_eq!(waits, [false, true, true]);
}

#[test]
fn other_workers_keep_their_part_of_a_short_queue() {
    for (task, count) in [(task_of(""), 8), (array(8, None), 1)] {
        let mut cluster = Cluster::new();
        cluster.submit_many(&task, count);
        assert_eq!(cluster.claim(1, 100).len(), 2 + 3);
    }
}

#[test]
fn a_slot_stays_with_its_tenant() {
    let mut cluster = Cluster::new();
    cluster.submit_many(&task_of("a"), 10);
    cluster.submit(task_of("b"));
    let grants = cluster.claim(1, 2);
    assert_eq!(ids(&grants), [1, 11, 2, 3]);
    cluster.end(&grants[1], done());
    assert!(cluster.spec(JobId(2)).is_ahead());
}

#[test]
fn a_job_of_several_slots_is_not_claimed_ahead() {
    let (mut cluster, mut wide) = (Cluster::new(), task_of(""));
    wide.spec.needs.slots = 2;
    cluster.submit_many(&wide, 10);
    assert_eq!(ids(&cluster.claim(1, 3)), [1]);
}

#[test]
fn jobs_that_lost_their_worker_together_are_not_claimed_ahead_again() {
    let mut cluster = Cluster::new();
    cluster.submit_many(&task_of(""), 10);
    assert_eq!(cluster.claim(1, 3).len(), 5);
    let (session, reason) = (SessionId(1), Loss::Down);
    cluster.apply(Body::ExpireSession { session, reason });
    assert_eq!(ids(&cluster.claim(2, 3)), [1, 2, 6, 7, 8]);
}

#[test]
fn a_node_on_trial_gets_nothing_ahead() {
    let mut cluster = Cluster::new();
    // Only the faults of jobs without a setup count against a node.
    let mut plain = WorkSpec::plain(Work::Named("t".into()), "{}");
    plain.retry.attempts_max = 1;
    cluster.submit_many(&plain.into(), 30);
    for _ in 0..3 {
        for granted in cluster.claim(1, 0) {
            let (job, token) = (granted.grant.job, granted.grant.token);
            cluster.apply(Body::TimedOut { job, token });
        }
    }
    let cooldown = cluster.state.node_cooldown(NodeId(1)).unwrap();
    cluster.after(cooldown.left, Body::Tick);
    assert_eq!(cluster.claim(1, 3).len(), 1);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn only_a_held_job_lacks_its_slot(steps in prop::collection::vec((0..10_u8, any::<prop::sample::Index>()), 0..70)) {
        let (mut cluster, mut grants) = (Cluster::new(), Vec::<GrantedJob>::new());
        cluster.submit_many(&task_of("a"), 20);
        cluster.submit_many(&task_of("b"), 20);
        for (step, pick) in steps {
            let node = 1 + pick.index(2) as u64;
            let granted = (!grants.is_empty()).then(|| pick.get(&grants).clone());
            match (step, granted) {
                (0..=2, _) | (_, None) => grants.extend(cluster.claim(node, 4)),
                (3, _) => cluster.open(node, None),
                (4, Some(granted)) => drop(cluster.apply(Body::cancel(granted.grant.job))),
                (5, Some(granted)) => drop(cluster.end(&granted, failed(true))),
                (6, Some(granted)) => {
                    let (job, token, reason) = (granted.grant.job, granted.grant.token, Loss::Left);
                    cluster.apply(Body::Release { job, token, reason });
                }
                (_, Some(granted)) => drop(cluster.end(&granted, done())),
            }
            let jobs = (1..=40).map(|job| cluster.state.job_record(JobId(job)).unwrap());
            for waiting in jobs.clone().filter(|job| job.spec.is_ahead()) {
                let session = waiting.state.lease().unwrap().session;
                let mut alike = jobs.clone().filter(|job| job.terms == waiting.terms && !job.spec.is_ahead());
                prop_assert!(alike.any(|job| job.state.lease().is_some_and(|lease| lease.session == session)));
            }
        }
    }
}
