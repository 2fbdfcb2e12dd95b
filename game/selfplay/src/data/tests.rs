//! Tests of windows and model names on a real state.

use riftmesh_api::answers::ModelAnswer;
use riftmesh_base::{BlobHash, ConfigurationName, LogIndex, Millis, NodeId, Role, SessionId};
use riftmesh_statemachine::data::DataVerb;
use riftmesh_statemachine::job::{JobKind, JobSpec, ModelRecord, Output, SegmentRecord};
use riftmesh_statemachine::level::LEVEL;
use riftmesh_statemachine::roster::NodeRecord;
use riftmesh_statemachine::terms::Offer;
use riftmesh_statemachine::{Batch, Body, Command, Reply, State};

use super::naming::named;
use super::window::{TrainingInputs, UsableFiles, training_inputs};

const NODE: NodeId = NodeId(1);

fn board() -> ConfigurationName {
    "hex8_2p".parse().unwrap()
}

fn apply(state: &mut State, body: Body) -> Reply {
    let batch = Batch::new(Millis(0), vec![Command { origin: None, body }]);
    let reply = state
        .apply(LogIndex(state.applied().0 + 1), &batch)
        .0
        .remove(0);
    assert!(!matches!(reply, Reply::Refused(_)), "{reply}");
    reply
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
    let mut state = State::new();
    let record = NodeRecord {
        id: NODE,
        name: "n".to_owned(),
        role: Role::Voter,
        address: String::new(),
    };
    apply(&mut state, Body::AdmitNode(record));
    for level in 2..=LEVEL {
        apply(
            &mut state,
            Body::UpgradeTo {
                level,
                advertised: vec![NODE],
            },
        );
    }
    let offer = Offer::plain(1, false);
    apply(
        &mut state,
        Body::OpenSession {
            node: NODE,
            generation: 1,
            offer,
        },
    );
    for number in 0..300 {
        apply(
            &mut state,
            Body::submit(vec![JobSpec::plain(JobKind::Selfplay, board(), "{}")]),
        );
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

fn import(state: &mut State) {
    apply(
        state,
        Body::Data {
            configuration: board(),
            verb: DataVerb::Import(segment(999)),
        },
    );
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
    import(&mut state);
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
        let (hash, configuration) = (
            BlobHash([byte; 32]),
            name.parse::<ConfigurationName>().unwrap(),
        );
        let model = ModelRecord {
            hash,
            bytes: 1,
            manifest: hash,
            parent: None,
            shape: "tiny".to_owned(),
            rows: 0,
            steps: 0,
            holder: NODE,
        };
        apply(
            &mut state,
            Body::RegisterModel {
                configuration: configuration.clone(),
                model,
            },
        );
        let entry = state
            .model(&configuration, hash)
            .unwrap()
            .clone()
            .rendered();
        models.insert(
            0,
            ModelAnswer {
                configuration,
                entry,
                champion,
                rating_milli_elo: None,
                skipped: false,
                opponent_number: None,
                registered_date: None,
                changed_date: None,
            },
        );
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
