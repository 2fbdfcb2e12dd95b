//! Tests of windows and model names on a real state.

use riftmesh_api::answers::ModelAnswer;
use riftmesh_base::{BlobHash, ConfigurationName, Millis, NodeId, Role, SessionId};
use riftmesh_statemachine::data::DataVerb;
use riftmesh_statemachine::job::{JobKind, JobSpec, Output, SegmentRecord};
use riftmesh_statemachine::level::LEVEL;
use riftmesh_statemachine::roster::NodeRecord;
use riftmesh_statemachine::terms::Offer;
use riftmesh_statemachine::{Body, Reply, State};

use super::naming::named;
use super::window::{TrainingInputs, UsableFiles, training_inputs};
use crate::planner::virtual_cluster::{apply_at, network};

const NODE: NodeId = NodeId(1);

fn board() -> ConfigurationName {
    "hex8_2p".parse().unwrap()
}

pub(super) fn apply(state: &mut State, body: Body) -> Reply {
    apply_at(state, Millis(0), body)
}

/// Returns a state at `level` that knows these `nodes`, of which the first is its voter.
pub(super) fn founded(nodes: &[(NodeId, Role)], level: u32) -> State {
    let mut state = State::new();
    for &(id, role) in nodes {
        let record = NodeRecord {
            id,
            name: "n".to_owned(),
            role,
            address: String::new(),
        };
        apply(&mut state, Body::AdmitNode(record));
    }
    for level in 2..=level {
        let advertised = vec![nodes[0].0];
        apply(&mut state, Body::UpgradeTo { level, advertised });
    }
    state
}

pub(super) fn import(state: &mut State, segment: SegmentRecord) {
    let body = Body::Data {
        configuration: board(),
        verb: DataVerb::Import(segment),
    };
    apply(state, body);
}

fn segment(number: u32) -> SegmentRecord {
    SegmentRecord {
        hash: BlobHash::of(&number.to_le_bytes()),
        bytes: 1,
        games: 1,
        rows: 10,
        model: None,
        holder: NODE,
    }
}

/// Returns a cluster whose only worker has played 300 segments of 10 rows.
fn played() -> State {
    let mut state = founded(&[(NODE, Role::Voter)], LEVEL);
    let open = Body::OpenSession {
        node: NODE,
        generation: 1,
        offer: Offer::plain(1, false),
    };
    apply(&mut state, open);
    for number in 0..300 {
        let games = JobSpec::plain(JobKind::Selfplay, board(), "{}");
        apply(&mut state, Body::submit(vec![games]));
        let claim = Body::Claim {
            session: SessionId(1),
            kinds: JobKind::ALL.to_vec(),
            jobs_max: 1,
            ahead: Default::default(),
        };
        let grant = apply(&mut state, claim).granted().unwrap().remove(0).grant;
        let outputs = vec![Output::Segment(segment(number))];
        apply(&mut state, Body::complete(grant.job, grant.token, outputs));
    }
    state
}

fn inputs(state: &State, rows: u64) -> TrainingInputs {
    training_inputs(state, &board(), rows, &[].into())
}

#[test]
fn a_large_window_is_one_list_that_later_games_do_not_change() {
    let mut state = played();
    assert_eq!(
        inputs(&state, 15).segments,
        [segment(298).hash, segment(299).hash]
    );
    let large = inputs(&state, 2_800);
    assert_eq!(large.segments, []);
    import(&mut state, segment(999));
    let name = board();
    let listed = UsableFiles::of(&state, &[].into()).listed(&name, large.list.unwrap());
    assert!(listed.iter().map(|entry| entry.serial).eq(21..=300));
    assert_eq!(
        training_inputs(&state, &name, 2_800, &[NODE].into()),
        TrainingInputs::default()
    );
}

#[test]
fn a_name_that_fits_several_configurations_needs_one() {
    let mut state = State::new();
    let mut models = Vec::new();
    for (byte, name, champion) in [
        (0xa1, "hex8_2p", true),
        (0xa2, "hex8_2p", false),
        (0xb1, "square8_2p", true),
    ] {
        let configuration: ConfigurationName = name.parse().unwrap();
        let hash = BlobHash([byte; 32]);
        let register = Body::RegisterModel {
            configuration: configuration.clone(),
            model: network(hash, None),
        };
        apply(&mut state, register);
        let stored = state.model(&configuration, hash).unwrap().clone();
        let answer = ModelAnswer {
            configuration,
            entry: stored.rendered(),
            champion,
            rating_milli_elo: None,
            skipped: false,
            opponent_number: None,
            registered_date: None,
            changed_date: None,
        };
        models.insert(0, answer);
    }
    let find = |name| named(&models, name).map(|model| model.entry.record.hash.0[0]);
    for (name, byte) in [
        ("champion:hex8_2p", 0xa1),
        ("latest:hex8_2p", 0xa2),
        ("#1:square8_2p", 0xb1),
        ("2", 0xa2),
        ("a1a1a1", 0xa1),
    ] {
        assert_eq!(find(name), Ok(byte), "{name}");
    }
    for name in ["1", "champion", "2:square8_2p", "champion:", ":", "a1"] {
        assert!(find(name).is_err(), "{name}");
    }
}
