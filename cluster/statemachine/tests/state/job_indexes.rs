//! Tests the indexes behind the queries for jobs.

use std::collections::BTreeMap;

use riftmesh_base::{JobId, NodeId};
use riftmesh_statemachine::State;
use riftmesh_statemachine::job::{JobKind, JobPhase, StoredJob};
use riftmesh_statemachine::query::JobFilter;
use riftmesh_statemachine::script::Script;

/// Creates jobs of two configurations in a variety of states.
const SCRIPT: &[&str] = &[
    "admit n1 worker ; open n1 slots=8",
    "submit self-play hex8_2p x=6 ; submit train hex8_2p key=train/1 ; submit evaluate square8_2p x=3",
    "submit self-play square8_2p from=900s ; submit train square8_2p after=j1 key=train/2",
    "claim s1 8",
    "complete j7 4.6 model=bb",
    "submit evaluate hex8_2p attempts=1 key=match/1",
    "cancel j2 ; cancel j3",
    "progress j1 4.0 3/8",
    "submit self-play hex8_2p x=2",
];

/// Returns the jobs of `SCRIPT` without using an index.
fn records(state: &State) -> impl DoubleEndedIterator<Item = &StoredJob> {
    (1..100).filter_map(|id| state.job_record(JobId(id)))
}

fn naive(state: &State, filter: &JobFilter) -> Vec<JobId> {
    let all = records(state).rev();
    let some = all.filter(|record| filter.admits(record));
    some.take(filter.limit).map(|record| record.id).collect()
}

fn phases() -> impl Iterator<Item = Option<JobPhase>> {
    JobPhase::ALL.into_iter().map(Some).chain([None])
}

#[test]
fn indexes_agree_with_reading_every_job() {
    let mut script = Script::new();
    for line in SCRIPT {
        script.line(line).unwrap();
        let state = script.state();
        for phase in phases() {
            for kind in JobKind::ALL.into_iter().map(Some).chain([None]) {
                for name in [
                    Some("hex8_2p"),
                    Some("square8_2p"),
                    Some("hexagonal_2p"),
                    None,
                ] {
                    for (before, limit) in [(None, 100), (None, 2), (Some(JobId(7)), 100)] {
                        let filter = JobFilter {
                            phase,
                            kind,
                            configuration: name.map(|name| name.parse().unwrap()),
                            node: None,
                            before,
                            limit,
                        };
                        let found = state.jobs(&filter).into_iter().map(|job| job.id);
                        let found: Vec<_> = found.collect();
                        assert_eq!(found, naive(state, &filter), "{line}: {filter:?}");
                    }
                }
            }
        }
        let mut counts = BTreeMap::new();
        for record in records(state) {
            let (kind, name) = record.spec.task.built_in().unwrap();
            *counts
                .entry((name.clone(), (kind, record.state.phase())))
                .or_insert(0) += 1;
        }
        let actual = state.job_counts().into_iter();
        let actual = actual.map(|row| ((row.configuration, (row.kind, row.phase)), row.jobs));
        assert_eq!(actual.collect::<BTreeMap<_, _>>(), counts, "{line}");
        let ready = records(state);
        let ready = ready.filter(|record| record.state.phase() == JobPhase::Ready);
        let longest = ready.map(|record| (record.changed, record.id)).min();
        let actual = state.longest_ready().map(|(job, since)| (since, job));
        assert_eq!(actual, longest, "{line}");
    }
    let on_node = JobFilter {
        node: Some(NodeId(1)),
        limit: 100,
        ..JobFilter::default()
    };
    let held = script.state().jobs(&on_node).len();
    assert_eq!(held, naive(script.state(), &on_node).len());
    assert!(held > 0);
}

#[test]
fn unfinished_jobs_are_found_by_key_prefix() {
    let mut script = Script::new();
    for line in SCRIPT {
        script.line(line).unwrap();
    }
    let state = script.state();
    let keyed = |prefix| Vec::from_iter(state.jobs_keyed(prefix).map(|job| job.id.0));
    assert_eq!(keyed("train/"), [12]);
    assert_eq!(keyed("train/1"), Vec::<u64>::new(), "it is done");
    assert_eq!(keyed("tra"), [12]);
    assert_eq!(keyed("match/"), [13]);
    assert!(keyed("unknown/").is_empty());
}

#[test]
fn a_completed_job_hides_older_dead_jobs() {
    let mut script = Script::new();
    let mut dead = |line: &str| {
        script.line(line).unwrap();
        let dead = script.state().dead_jobs().into_iter();
        dead.map(|row| (row.jobs, row.newest.0)).collect::<Vec<_>>()
    };
    dead("admit n1 worker ; open n1 slots=8");
    dead("submit self-play hex8_2p attempts=1 x=2 ; submit self-play square8_2p");
    dead("claim s1 3");
    assert_eq!(dead("fail j1 3.0 final no"), [(1, 1)]);
    assert_eq!(dead("fail j2 3.1 final no"), [(2, 2)]);
    assert_eq!(
        dead("complete j3 3.2"),
        [(2, 2)],
        "of another configuration"
    );
    dead("submit self-play hex8_2p");
    dead("claim s1 1");
    assert!(dead("complete j4 8.0").is_empty());
}
