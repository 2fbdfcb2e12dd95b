//! Imported and merged segments, curves, and the abilities of workers.

use riftmesh_base::{BlobHash, Millis, NodeId};
use riftmesh_statemachine::curves::{CURVE_POINTS_MAX, CurveSample, GameTally};
use riftmesh_statemachine::data::{DataVerb, SegmentMerge};
use riftmesh_statemachine::job::{DeviceNeed, JobKind, JobSpec};
use riftmesh_statemachine::roster::abilities::{Abilities, CPU_LABEL, LISTS_LABEL, node_label};
use riftmesh_statemachine::terms::{JobRequest, Offer, Terms};
use riftmesh_statemachine::{Body, Reply, State};

use crate::common::{
    self, apply, assert_refused, assert_survives_a_snapshot, change_data, claim, entry, name,
    positional, raise, state_at,
};

const NODES: [NodeId; 2] = [NodeId(1), NodeId(2)];

fn import(file: u8, holder: NodeId) -> Body {
    common::import(BlobHash([file; 32]), holder)
}

fn merge(parts: &[u8]) -> Body {
    let parts = parts.iter().map(|file| BlobHash([*file; 32])).collect();
    change_data(DataVerb::Merge(SegmentMerge {
        parts,
        hash: BlobHash([9; 32]),
        bytes: 120,
        holder: NODES[0],
    }))
}

fn files(state: &State) -> Vec<(u8, u32)> {
    state
        .segments(&name())
        .map(|entry| (entry.record.hash.0[0], entry.record.rows))
        .collect()
}

#[test]
fn an_import_needs_level_8_and_a_known_holder_and_counts_once() {
    let mut state = state_at(7, &["admit n2 voter"]);
    assert_refused(&mut state, import(1, NODES[0]));
    raise(&mut state, 8);
    assert_refused(&mut state, import(1, NodeId(7)));
    for holder in NODES {
        assert_eq!(apply(&mut state, import(1, holder)), Reply::Done);
    }
    assert_eq!(state.ledger(&name()).rows, 30);
    assert_eq!(state.holders(BlobHash([1; 32])), NODES);
}

#[test]
fn a_node_merges_only_its_own_files_and_no_row_is_lost() {
    let mut state = state_at(8, &["admit n2 voter"]);
    for (file, holder) in [(1, 0), (2, 1), (3, 0)] {
        apply(&mut state, import(file, NODES[holder]));
    }
    for wrong in [&[][..], &[1, 2], &[1, 1], &[3, 1], &[1, 4]] {
        assert_refused(&mut state, merge(wrong));
        assert_eq!(files(&state), [(3, 30), (2, 30), (1, 30)], "{wrong:?}");
    }
    for _ in 0..2 {
        assert_eq!(apply(&mut state, merge(&[1, 3])), Reply::Done);
        assert_eq!(files(&state), [(2, 30), (9, 60)]);
    }
    assert_eq!(state.ledger(&name()).rows, 90);
}

#[test]
fn a_thinned_curve_spans_the_run_and_keeps_every_champion() {
    let mut state = state_at(8, &["admit n2 voter"]);
    apply(&mut state, import(1, NODES[0]));
    for model in 0..3_000 {
        let sample = CurveSample {
            model: Some(model),
            champion: Some(model.min(100)),
            ..CurveSample::default()
        };
        let record = change_data(DataVerb::Record(Box::new(sample)));
        entry(&mut state, Millis(1_000), vec![record]);
    }
    let points = state.curve(&name()).iter();
    let models = Vec::from_iter(points.filter_map(|point| point.sample.model));
    assert_eq!(models.len(), CURVE_POINTS_MAX);
    assert_eq!(models.last(), Some(&2_999));
    assert_eq!(models[..100], Vec::from_iter(0..100));
    assert!(
        models.windows(2).all(|pair| pair[1] - pair[0] <= 16),
        "{models:?}"
    );
    assert_survives_a_snapshot(&state);
}

#[test]
fn golden_bytes() {
    let sample = CurveSample {
        model: Some(7),
        steps: 8,
        losses: [Some(9), None, None, Some(10)],
        champion: Some(5),
        rating: Some((-2, 4)),
        against_random: (11, 12),
        against_heuristic: (13, 14),
        against_two_turn: (0, 0),
        recent: GameTally {
            games: 3,
            moves: 90,
            wins: [2, 1, 0, 0],
            endings: [1, 2, 0, 0, 0, 0, 0, 0],
        },
    };
    let sample_bytes = [
        1, 7, 8, 1, 9, 0, 0, 1, 10, 1, 5, 1, 3, 4, 11, 12, 13, 14, 3, 90, 2, 1, 0, 0, 1, 2, 0, 0,
        0, 0, 0, 0,
    ];
    let record = change_data(DataVerb::Record(Box::new(sample)));
    let head: &[u8] = b"\x23\x07hex8_2p";
    let read = |tail: &[&[u8]]| positional(&[head, &tail.concat()].concat());
    assert_eq!(
        read(&[&[0], &[1; 32], &[100, 2, 30, 0, 1]]),
        import(1, NODES[0])
    );
    assert_eq!(read(&[&[1, 1], &[1; 32], &[9; 32], &[120, 1]]), merge(&[1]));
    assert_eq!(read(&[&[2], &sample_bytes]), record);
}

fn open(state: &mut State, kinds: &[JobKind], gpus: usize) {
    apply(state, opening(Abilities::new(kinds, gpus), gpus > 0, ""));
}

fn opening(abilities: Abilities, cuda: bool, labels: &str) -> Body {
    let offer = Offer {
        gpu_memory_mib: 100,
        labels: labels.split_whitespace().map(str::to_owned).collect(),
        abilities,
        ..Offer::plain(8, cuda)
    };
    common::opening(1, offer)
}

fn labelled_with(label: &str) -> Terms {
    Terms {
        labels: vec![label.to_owned()],
        ..Terms::default()
    }
}

/// Submits self-play jobs and returns the number that the first session is then granted.
fn granted(state: &mut State, jobs: usize, device: DeviceNeed, terms: Terms) -> usize {
    let mut spec = JobSpec::plain(JobKind::Selfplay, name(), "{}");
    spec.needs.device = device;
    let requests = vec![JobRequest { spec, terms }; jobs];
    apply(state, Body::submit_with(requests, false));
    let grants = claim(state, 1, 8).len();
    assert_survives_a_snapshot(state);
    grants
}

#[test]
fn each_gpu_gets_a_job_from_level_8_on() {
    for (gpu_memory_mib, before, after) in [(0, 1, 2), (60, 1, 2), (25, 4, 0)] {
        let terms = Terms {
            gpu_memory_mib,
            ..Terms::default()
        };
        let mut state = state_at(7, &["admit n2 voter"]);
        let three_gpus = opening(Abilities::default(), true, "riftmesh.gpus=3");
        apply(&mut state, three_gpus);
        let at_level_7 = granted(&mut state, 6, DeviceNeed::Cuda, terms.clone());
        assert_eq!(at_level_7, before);
        raise(&mut state, 8);
        assert_eq!(granted(&mut state, 1, DeviceNeed::Cuda, terms), after);
    }
}

#[test]
fn a_kind_that_no_worker_takes_is_reported() {
    let mut state = state_at(9, &["admit n2 voter"]);
    open(&mut state, &[JobKind::Train, JobKind::Evaluate], 0);
    assert_eq!(granted(&mut state, 1, DeviceNeed::Any, Terms::default()), 0);
    assert!(state.stranded().is_some());
}

#[test]
fn sessions_imply_labels_for_their_node_and_device() {
    let (own, other) = (node_label(NODES[0]), node_label(NODES[1]));
    for (label, gpus, grants) in [
        (CPU_LABEL, 0, 1),
        (CPU_LABEL, 1, 0),
        (&own, 1, 1),
        (&other, 0, 0),
    ] {
        let mut state = state_at(9, &["admit n2 voter"]);
        open(&mut state, &JobKind::ALL, gpus);
        let found = granted(&mut state, 1, DeviceNeed::Any, labelled_with(label));
        assert_eq!(found, grants, "{label}");
    }
}

/// A session has the same fields whether it stated them, had them as labels, or lived through the upgrade.
#[test]
fn abilities_are_fields_from_level_9_on() {
    let kinds = [JobKind::Selfplay, JobKind::Evaluate];
    let labels = "big riftmesh.gpus=3 riftmesh.kinds=self-play+evaluate riftmesh.lists riftmesh.networks-2 \
                  riftmesh.warm-gpu";
    let stated = opening(Abilities::new(&kinds, 3), true, "big");
    let labelled = opening(Abilities::default(), true, labels);
    for (level, body) in [(9, stated), (9, labelled.clone()), (8, labelled)] {
        let mut state = state_at(level, &["admit n2 voter"]);
        apply(&mut state, body);
        raise(&mut state, 9);
        let session = state.sessions().next().unwrap();
        assert_eq!(session.abilities, Abilities::new(&kinds, 3));
        assert_eq!(session.labels, ["big"]);
        let terms = labelled_with(LISTS_LABEL);
        assert_eq!(granted(&mut state, 6, DeviceNeed::Cuda, terms), 3);
    }
}

#[test]
fn all_labels_are_the_operators_from_level_9_on() {
    let labels: Vec<_> = ('a'..='p').map(String::from).collect();
    let abilities = Abilities::new(&[JobKind::Train], 2);
    let body = opening(abilities, true, &labels.join(" "));
    assert_refused(&mut state_at(8, &["admit n2 voter"]), body.clone());
    let mut state = state_at(9, &["admit n2 voter"]);
    apply(&mut state, body);
    let session = state.sessions().next().unwrap();
    assert_eq!((&session.labels, session.gpus()), (&labels, 2));
    assert!(!session.takes(JobKind::Selfplay));
}
