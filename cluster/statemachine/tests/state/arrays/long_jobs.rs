//! Checkpoints, leases that are resumed, the logs of attempts, and the memory and GPUs that tasks reserve.

use riftmesh_statemachine::form;
use riftmesh_statemachine::job::DeviceNeed;
use riftmesh_statemachine::reply::Refusal;
use riftmesh_statemachine::roster::abilities::memory_label;
use riftmesh_statemachine::task::{ArrayPart, TaskNeeds};

use super::*;

impl Cluster {
    /// Uploads a folder of one piece for an attempt, and saves it with a log of the same name.
    fn save(&mut self, granted: &GrantedJob, name: &str) -> Reply {
        let (job, token) = (granted.grant.job, granted.grant.token);
        let piece = format!("{name} piece");
        self.apply(Body::Task(TaskVerb::Upload {
            by: Uploader::Attempt { job, token },
            files: vec![new_upload(&piece, &[]), new_upload(name, &[&piece])],
            holder: NodeId(1),
            quota: 1_000,
        }));
        let (state, log) = (file(name), Some(EndingLog::Text(name.to_owned())));
        self.apply(Body::Task(TaskVerb::Save {
            job,
            token,
            state,
            log,
        }))
    }

    fn resume(&mut self, node: u64, granted: &GrantedJob) -> Reply {
        let session = self.state.node(NodeId(node)).unwrap().session.unwrap();
        let (job, token) = (granted.grant.job, granted.grant.token);
        self.apply(Body::Task(TaskVerb::Resume {
            session,
            job,
            token,
        }))
    }

    fn started() -> (Self, GrantedJob) {
        let mut cluster = Self::new();
        cluster.submit(task_of(""));
        let granted = cluster.claim(1, 0).remove(0);
        (cluster, granted)
    }
}

fn is_fenced(reply: Reply) -> bool {
    matches!(reply, Reply::Refused(Refusal::Fenced { .. }))
}

#[test]
fn the_last_checkpoint_and_its_log_outlive_the_worker() {
    let (mut cluster, first) = Cluster::started();
    for name in ["one", "two", "three"] {
        assert_eq!(cluster.save(&first, name), Reply::Done);
        let kept = cluster.state.uploaded_bytes("");
        assert_eq!(kept, 20, "an earlier one is kept");
    }
    cluster.open(1, None);
    assert!(is_fenced(cluster.save(&first, "late")));
    let second = cluster.claim(2, 0).remove(0);
    let setup = second.grant.spec.setup.as_ref().unwrap();
    assert_eq!(setup.state, Some(file("three")));
    let [earlier, last] = ["three", "end"].map(|text| EndingLog::Text(text.to_owned()));
    let log = Some(last.clone());
    cluster.end(&second, TaskEnding { log, ..done() });
    let record = cluster.state.job_record(FIRST).unwrap();
    let ending = record.ending.as_ref().unwrap();
    let logs = [(first.grant.token, &earlier), (second.grant.token, &last)];
    assert_eq!(Vec::from_iter(ending.logs()), logs);
    cluster.after(Millis(1), Body::Tick);
    let kept = cluster.state.uploaded_bytes("");
    assert_eq!(kept, 0, "a job that is done needs no state");
}

#[test]
fn a_task_is_resumed_only_where_it_was_cut_off_and_before_another_grant() {
    let (mut cluster, first) = Cluster::started();
    cluster.open(1, None);
    assert!(is_fenced(cluster.resume(2, &first)));
    for _repeated in 0..2 {
        assert_eq!(cluster.resume(1, &first), Reply::Done);
    }
    assert_eq!(cluster.claim(2, 0), []);
    assert_eq!(cluster.end(&first, done()), Reply::Done);

    let (mut cluster, first) = Cluster::started();
    cluster.open(1, None);
    cluster.claim(2, 0);
    assert!(is_fenced(cluster.resume(1, &first)));
    cluster.open(2, None);
    assert!(is_fenced(cluster.resume(1, &first)));

    let (mut cluster, first) = Cluster::started();
    cluster.apply(Body::TakeBack {
        job: FIRST,
        ordered_at: None,
    });
    assert!(is_fenced(cluster.resume(1, &first)));
}

#[test]
fn tasks_share_a_workers_memory_and_gpus() {
    for (needs, at_once) in [
        ([(600, 0), (600, 0), (100, 0), (0, 0)], vec![1, 4]),
        ([(1_001, 0), (500, 0), (500, 0), (1, 0)], vec![2, 3]),
        ([(0, 4), (0, 2), (0, 2), (0, 1)], vec![2]),
        ([(0, 1), (0, 2), (0, 1), (0, 0)], vec![1, 2, 4]),
    ] {
        let (mut cluster, mut offer) = (Cluster::new(), offer_of(8, &["t"]));
        (offer.cuda, offer.abilities.further_gpus) = (true, 2);
        offer.labels = vec![memory_label(1_000)];
        cluster.apply(opening(1, offer));
        for (memory_mib, gpus) in needs {
            let (mut task, further_gpus) = (task_of(""), u16::saturating_sub(gpus, 1));
            task.spec.setup.as_mut().unwrap().needs = TaskNeeds {
                memory_mib,
                further_gpus,
            };
            if gpus > 0 {
                task.spec.needs.device = DeviceNeed::Cuda;
            }
            cluster.submit(task);
        }
        let grants = [cluster.claim(1, 3), cluster.claim(1, 3)].concat();
        let granted = Vec::from_iter(grants.iter().map(|it| it.grant.job.0));
        assert_eq!(granted, at_once, "{needs:?}");
    }
}

#[test]
fn the_new_verbs_and_fields_need_level_10_and_their_bytes_are_pinned() {
    let (job, token, index) = (FIRST, FencingToken(7), 3);
    let mut ending = failed(true);
    (ending.exit_code, ending.peak_mib) = (Some(3), 40);
    ending.earlier = vec![(token, EndingLog::File(file("log")))];
    let verbs = [
        TaskVerb::Save {
            job,
            token,
            state: file("state"),
            log: None,
        },
        TaskVerb::Resume {
            session: SessionId(2),
            job,
            token,
        },
        TaskVerb::CancelMember { array: job, index },
        TaskVerb::RetryMember { array: job, index },
        TaskVerb::End { job, token, ending },
    ];
    let (part, into) = (Some(ArrayPart::Member(index)), Some("a".to_owned()));
    let setup = TaskSetup {
        inputs: vec![TaskInput {
            part,
            into,
            ..TaskInput::default()
        }],
        needs: TaskNeeds {
            memory_mib: 5,
            further_gpus: 1,
        },
        ..TaskSetup::default()
    };
    let mut bodies = Vec::from(verbs.map(Body::Task));
    bodies.push(submission(task(setup)));
    assert!(bodies.iter().all(|body| body.first_level() == 10));
    assert_eq!(BlobHash::of(&form::encode(&bodies)).short(), "736dc8b2");
}
