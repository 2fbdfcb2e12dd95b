//! Users' tasks: arrays, results, uploads and rests. A snapshot after every entry checks the invariants.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use riftmesh_base::{BlobHash, FencingToken, JobId, Millis, NodeId, SessionId};
use riftmesh_statemachine::command::Loss;
use riftmesh_statemachine::job::{GrantedJob, JobOwner, JobPhase, Work, WorkSpec};
use riftmesh_statemachine::level::LEVEL;
use riftmesh_statemachine::script::Script;
use riftmesh_statemachine::submission::NewTask;
use riftmesh_statemachine::task::{
    ArraySpec, EndingLog, NewUpload, Obstacle, TaskEnding, TaskInput, TaskResult, TaskSetup,
    TaskVerb, Uploader, decode_page, encode_page,
};
use riftmesh_statemachine::terms::KeyScope;
use riftmesh_statemachine::{Body, Effect, Reply, State};

use crate::common::{assert_survives_a_snapshot, entry, offer_of, opening, raise, submission};

mod ahead;
mod keeping;
mod long_jobs;
mod members;
mod sharing;

const FIRST: JobId = JobId(1);

struct Cluster {
    state: State,
    effects: Vec<Effect>,
}

fn task(setup: TaskSetup) -> NewTask {
    let mut spec = WorkSpec::plain(Work::Named("t".into()), "{}");
    spec.retry.backoff = Millis(0);
    spec.after = setup.inputs.iter().filter_map(|input| input.from).collect();
    spec.setup = Some(Box::new(setup));
    spec.into()
}

fn task_of(tenant: &str) -> NewTask {
    let mut task = task(TaskSetup {
        tenant: tenant.to_owned(),
        ..TaskSetup::default()
    });
    (task.terms.tenant, task.terms.scope) = (tenant.to_owned(), KeyScope::Tenant);
    task
}

/// Returns a task whose input is an uploaded folder or the output of a job.
fn reading(folder: Option<&str>, from: Option<JobId>) -> NewTask {
    let inputs = vec![TaskInput {
        folder: folder.map(file),
        from,
        ..TaskInput::default()
    }];
    task(TaskSetup {
        inputs,
        ..TaskSetup::default()
    })
}

fn array(count: u32, max_fails: Option<u32>) -> NewTask {
    let array = Some(ArraySpec {
        count,
        max_fails,
        ..ArraySpec::default()
    });
    task(TaskSetup {
        array,
        ..TaskSetup::default()
    })
}

fn done() -> TaskEnding {
    TaskResult::Done("1".to_owned()).into()
}

fn failed(retry: bool) -> TaskEnding {
    TaskResult::failed("Traceback\nValueError: no\n", retry).into()
}

fn file(name: &str) -> BlobHash {
    BlobHash::of(name.as_bytes())
}

fn output(folder: &str) -> TaskEnding {
    let output = Some(file(folder));
    TaskEnding { output, ..done() }
}

fn new_upload(name: &str, parts: &[&str]) -> NewUpload {
    NewUpload {
        hash: file(name),
        bytes: 10,
        sha256: None,
        parts: parts.iter().map(|part| file(part)).collect(),
    }
}

impl Cluster {
    /// Nodes 1 and 2 with sessions 1 and 2, of two slots each.
    fn new() -> Self {
        Self::at(LEVEL)
    }

    fn at(level: u32) -> Self {
        let mut script = Script::new();
        script.line("admit n1 voter ; admit n2 worker").unwrap();
        let (mut state, effects) = (script.state().clone(), Vec::new());
        raise(&mut state, level);
        let mut cluster = Self { state, effects };
        cluster.open(1, None);
        cluster.open(2, None);
        cluster
    }

    fn after(&mut self, time: Millis, body: Body) -> Reply {
        let (mut replies, effects) = entry(&mut self.state, time, vec![body]);
        assert_survives_a_snapshot(&self.state);
        self.effects.extend(effects);
        replies.remove(0)
    }

    fn apply(&mut self, body: Body) -> Reply {
        self.after(Millis(0), body)
    }

    fn open(&mut self, node: u64, limit: Option<u16>) {
        let mut offer = offer_of(2, &["t"]);
        let limit = limit.map(|limit| ("t".to_owned(), limit));
        offer.abilities.task_slots.extend(limit);
        self.apply(opening(node, offer));
    }

    fn submit(&mut self, task: NewTask) -> Reply {
        self.apply(submission(task))
    }

    fn claim(&mut self, node: u64, ahead: u16) -> Vec<GrantedJob> {
        let session = self.state.node(NodeId(node)).unwrap().session.unwrap();
        let seen = FencingToken::new(self.state.applied(), u16::MAX);
        let ahead = BTreeMap::from([("t".to_owned(), ahead)]);
        self.apply(Body::Claim {
            session,
            kinds: Vec::new(),
            jobs_max: 2,
            ahead,
        });
        self.state.grants_after(session, seen).unwrap()
    }

    fn end(&mut self, granted: &GrantedJob, ending: TaskEnding) -> Reply {
        let (job, token) = (granted.grant.job, granted.grant.token);
        self.apply(Body::Task(TaskVerb::End { job, token, ending }))
    }

    fn upload(&mut self, tenant: &str, name: &str, parts: &[&str]) -> Reply {
        let files = vec![new_upload(name, parts)];
        let (by, holder, quota) = (Uploader::Tenant(tenant.to_owned()), NodeId(2), 45);
        self.apply(Body::Task(TaskVerb::Upload {
            by,
            files,
            holder,
            quota,
        }))
    }

    fn phase(&self, job: JobId) -> Option<JobPhase> {
        self.state.job_record(job).map(|job| job.state.phase())
    }

    /// Ends all members that can be claimed, and returns their indexes.
    fn drain(&mut self, ending: impl Fn(u32) -> TaskEnding) -> Vec<u32> {
        let mut ran = Vec::new();
        loop {
            let grants = [self.claim(1, 3), self.claim(2, 0)].concat();
            if grants.is_empty() {
                return ran;
            }
            for granted in &grants {
                let index = granted.grant.spec.member().map_or(0, |member| member.index);
                self.end(granted, ending(index));
                ran.push(index);
            }
        }
    }
}

#[test]
fn an_array_is_one_record_that_others_can_wait_for() {
    let mut cluster = Cluster::new();
    let before = cluster.state.snapshot().len();
    cluster.submit(array(1_000_000, None));
    assert!(cluster.state.snapshot().len() < before + 1_000);
    cluster.apply(Body::cancel(FIRST));

    let (small, mut next) = (JobId(1_000_002), task(TaskSetup::default()));
    assert_eq!(
        cluster.submit(array(9, None)),
        Reply::Submitted { jobs: vec![small] }
    );
    next.spec.after = vec![small];
    cluster.submit(next);
    cluster.effects.clear();
    assert_eq!(cluster.drain(|_| done()), [0, 1, 2, 3, 4, 5, 6, 7, 8, 0]);
    assert_eq!(
        cluster.effects[0],
        Effect::JobDone { job: small },
        "members are quiet"
    );
    assert_eq!(cluster.state.array(small).unwrap().done, 9);
}

#[test]
fn a_retry_runs_only_the_members_that_failed_or_never_ran() {
    let mut cluster = Cluster::new();
    cluster.submit(array(20, Some(1)));
    cluster.drain(|index| if index < 2 { failed(false) } else { done() });
    assert_eq!(cluster.phase(FIRST), Some(JobPhase::Dead));
    let run = cluster.state.array(FIRST).unwrap();
    assert_eq!(
        run.unpaged[0].ending.result.error().unwrap(),
        "Traceback\nValueError: no\n"
    );
    assert_eq!((run.failed.len(), run.done, run.live), (2, 0, 0));
    cluster.apply(Body::requeue(FIRST));
    assert!(cluster.drain(|_| done()).into_iter().eq(0..20));
    assert_eq!(cluster.phase(FIRST), Some(JobPhase::Done));
}

#[test]
fn a_long_array_lets_later_jobs_pass() {
    let mut cluster = Cluster::new();
    cluster.submit(array(100, None));
    cluster.after(Millis::from_secs(3_600), Body::Tick);
    cluster.submit(task(TaskSetup::default()));
    cluster.after(Millis(1), Body::Tick);
    let ids = |grants: Vec<GrantedJob>| grants.into_iter().map(|granted| granted.grant.job.0);
    assert!(
        ids(cluster.claim(1, 0)).eq([2, 3]),
        "waiting has not used up its turn"
    );
    cluster.after(Millis::from_secs(60), Body::Tick);
    assert!(ids(cluster.claim(2, 0)).eq([4, 102]));
}

#[test]
fn a_failing_task_rests_on_its_node_alone() {
    let mut cluster = Cluster::new();
    cluster.submit(array(50, None));
    for granted in cluster.claim(2, 3) {
        cluster.end(&granted, failed(false));
    }
    assert!(cluster.claim(2, 0).is_empty() && cluster.state.node_cooldown(NodeId(2)).is_none());
    let obstacles = cluster
        .state
        .obstacles(cluster.state.job_record(FIRST).unwrap());
    assert_eq!(
        obstacles,
        [
            (NodeId(1), None),
            (NodeId(2), Some(Obstacle::Resting(Millis(60_000))))
        ]
    );
    for granted in cluster.claim(1, 9) {
        cluster.end(&granted, failed(false));
    }
    assert_eq!(cluster.claim(1, 0).len(), 2, "the last node does not rest");
    cluster.after(Millis(60_000), Body::Tick);
    cluster.open(2, Some(1));
    assert_eq!(cluster.claim(2, 0).len(), 1);
}

#[test]
fn files_stay_for_as_long_as_a_job_names_them() {
    let mut cluster = Cluster::new();
    cluster.upload("", "piece", &[]);
    cluster.upload("", "folder", &["piece"]);
    cluster.upload("lab", "theirs", &[]);
    let reading = |folder, from| {
        let mut task = reading(folder, from);
        task.spec.setup.as_mut().unwrap().keep = Millis(5_000);
        task
    };
    assert_matches!(
        cluster.submit(reading(Some("theirs"), None)),
        Reply::Refused(_)
    );
    let mut named = reading(None, None);
    named.spec.unique_key = Some("name".to_owned());
    cluster.submit(named.clone());
    cluster.submit(reading(None, Some(FIRST)));
    let granted = cluster.claim(1, 0).remove(0);
    cluster.end(&granted, output("folder"));
    assert_eq!(
        cluster.submit(named),
        Reply::Submitted { jobs: vec![FIRST] },
        "a name outlives its job's end"
    );

    cluster.after(Millis(5_000), Body::Tick);
    assert_eq!(cluster.phase(FIRST), Some(JobPhase::Done), "it is read");
    cluster.apply(Body::Task(TaskVerb::Delete { job: FIRST }));
    let granted = cluster.claim(1, 0).remove(0);
    let setup = granted.grant.spec.setup.as_ref().unwrap();
    assert_eq!(setup.inputs[0].folder, Some(file("folder")));
    assert_eq!(cluster.state.holders(file("piece")), [NodeId(2)]);
    assert!(!cluster.state.has_second_copy(file("piece"), NodeId(2)));
    cluster.end(&granted, done());
    cluster.apply(Body::Task(TaskVerb::Delete {
        job: granted.grant.job,
    }));
    assert_eq!(
        (
            cluster.state.uploaded_bytes(""),
            cluster.state.file_table().iter().count()
        ),
        (0, 1)
    );

    let replies = ["a", "b", "c", "d"].map(|name| cluster.upload("lab", name, &[]).to_string());
    assert!(
        replies[2] == "done" && replies[3].contains("quota"),
        "{replies:?}"
    );
    cluster.after(Millis::from_secs(24 * 3_600), Body::Tick);
    assert_eq!(cluster.state.file_table().iter().count(), 0);
}

#[test]
fn an_input_names_the_file_of_a_large_result_from_level_10() {
    for (level, expected) in [(9, None), (10, Some(".result.json"))] {
        let mut cluster = Cluster::at(level);
        cluster.upload("", "folder", &[]);
        cluster.submit(task(TaskSetup::default()));
        cluster.submit(reading(None, Some(FIRST)));
        let granted = cluster.claim(1, 0).remove(0);
        let mut ending = output("folder");
        ending.result = TaskResult::Done(r#"{"$file":".result.json"}"#.to_owned());
        cluster.end(&granted, ending);
        let setup = cluster.claim(1, 0).remove(0).grant.spec.setup.unwrap();
        assert_eq!(setup.inputs[0].result_file.as_deref(), expected);
    }
}

/// The hashes pin the encodings of the section `tasks` and of a page.
#[test]
fn results_move_to_pages_whose_bytes_are_pinned() {
    let mut cluster = Cluster::at(9);
    cluster.submit(array(3, None));
    cluster.drain(|_| TaskEnding {
        log: Some(EndingLog::Text("hi".to_owned())),
        ..done()
    });
    let results = Vec::from_iter(cluster.state.array(FIRST).unwrap().unpaged.clone());
    let bytes = encode_page(&[&results[0], &results[1]]);
    assert_eq!(decode_page(&bytes).unwrap(), results[..2]);
    assert!((0..bytes.len()).all(|end| decode_page(&bytes[..end]).is_err()));
    cluster.upload("", "page", &[]);
    let page = TaskVerb::Page {
        array: FIRST,
        first: 0,
        count: 2,
        file: file("page"),
    };
    for _repeated in 0..2 {
        cluster.apply(Body::Task(page.clone()));
    }
    let run = cluster.state.array(FIRST).unwrap();
    assert_eq!(
        (run.paged(), run.results(), run.pages[0].indexes),
        (2, 3, (0, 1))
    );
    let hashes = [BlobHash::of(&bytes).short(), cluster.state.hash().short()];
    assert_eq!(hashes, ["395929e6", "3d5e4972"]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn each_member_is_done_exactly_once(steps in prop::collection::vec((0..19_u8, any::<prop::sample::Index>()), 0..70)) {
        let (mut cluster, mut grants) = (Cluster::new(), Vec::<GrantedJob>::new());
        cluster.submit(array(30, Some(3)));
        for (step, pick) in steps {
            let node = 1 + pick.index(2) as u64;
            let granted: Option<GrantedJob> = (!grants.is_empty()).then(|| pick.get(&grants).clone());
            match (step, granted) {
                (0..=3, _) => grants.extend(cluster.claim(node, step.into())),
                (4, _) => cluster.open(node, None),
                (5, _) => drop(cluster.apply(Body::cancel(FIRST))),
                (6 | 7, _) => drop(cluster.apply(Body::requeue(FIRST))),
                (8, _) => drop(cluster.after(Millis(40_000), Body::Tick)),
                (16 | 17, _) => drop(cluster.cancel_member(pick.index(30) as u32)),
                (18, _) => drop(cluster.retry_member(pick.index(30) as u32)),
                (9, Some(granted)) => drop(cluster.apply(Body::cancel(granted.grant.job))),
                (10, Some(granted)) => drop(cluster.end(&granted, TaskResult::Cancelled.into())),
                (11 | 12, Some(granted)) => drop(cluster.end(&granted, failed(step == 11))),
                (_, Some(granted)) => {
                    // A log that is never deleted would show below.
                    cluster.upload("", "log", &[]);
                    cluster.end(&granted, TaskEnding { log: Some(EndingLog::File(file("log"))), ..done() });
                }
                (_, None) => {}
            }
        }
        for _ in 0..3 {
            let sessions: Vec<SessionId> = cluster.state.sessions().map(|session| session.id).collect();
            for (node, session) in (1..).zip(sessions) {
                cluster.apply(Body::ExpireSession { session, reason: Loss::Left });
                cluster.open(node, None);
            }
            cluster.after(Millis(61_000), Body::requeue(FIRST));
            cluster.drain(|_| done());
        }
        prop_assert_eq!(cluster.phase(FIRST), Some(JobPhase::Done));
        let results = cluster.state.array(FIRST).unwrap().unpaged.iter();
        let done: Vec<_> = results.filter(|result| result.phase == JobPhase::Done).map(|result| result.index).collect();
        prop_assert_eq!((done.len(), BTreeSet::from_iter(done).len()), (30, 30));
        cluster.after(Millis::from_secs(8 * 24 * 3_600), Body::Tick);
        prop_assert_eq!((cluster.phase(FIRST), cluster.state.uploaded_bytes("")), (None, 0));
    }
}
