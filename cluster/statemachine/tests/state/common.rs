//! Builds states and commands, and applies entries.

use std::path::{Path, PathBuf};
use std::{assert_matches, fs};

use riftmesh_base::{BlobHash, ConfigurationName, FencingToken, LogIndex, Millis, NodeId, Role};
use riftmesh_statemachine::data::DataVerb;
use riftmesh_statemachine::job::{
    GrantedJob, JobKind, JobOwner, MatchRecord, Player, SegmentRecord,
};
use riftmesh_statemachine::roster::NodeRecord;
use riftmesh_statemachine::script::Script;
use riftmesh_statemachine::setting::{Expected, SettingWrite};
use riftmesh_statemachine::submission::NewTask;
use riftmesh_statemachine::terms::Offer;
use riftmesh_statemachine::{Batch, Body, Command, Effect, Reply, State};

pub fn name() -> ConfigurationName {
    "hex8_2p".parse().unwrap()
}

/// Returns a cluster with the voter `n1` at `level`, after the given lines. Their first entry has index 2.
pub fn script(level: u32, lines: &[&str]) -> Script {
    let upgrades = (2..=level).map(|level| format!(" ; upgrade {level} n1"));
    let founding = format!("admit n1 voter{}", String::from_iter(upgrades));
    let mut script = Script::new();
    for line in [founding.as_str()].iter().chain(lines) {
        script.line(line).unwrap();
    }
    script
}

pub fn state_at(level: u32, lines: &[&str]) -> State {
    script(level, lines).state().clone()
}

/// Raises the level step by step, with one entry for each.
pub fn raise(state: &mut State, level: u32) {
    for level in state.level() + 1..=level {
        let advertised = state.nodes().map(|node| node.record.id).collect();
        let reply = apply(state, Body::UpgradeTo { level, advertised });
        assert_eq!(reply, Reply::Done);
    }
}

pub fn batch(now: Millis, bodies: Vec<Body>) -> Batch {
    let command = |body| Command { origin: None, body };
    Batch::new(now, bodies.into_iter().map(command).collect())
}

/// Applies the next entry, `time` after the last, and checks nothing.
pub fn entry(state: &mut State, time: Millis, bodies: Vec<Body>) -> (Vec<Reply>, Vec<Effect>) {
    let batch = batch(state.now() + time, bodies);
    state.apply(LogIndex(state.applied().0 + 1), &batch)
}

/// Leaves out the snapshot, which would take minutes after each of thousands of entries.
pub fn apply_quickly(state: &mut State, body: Body) -> Reply {
    entry(state, Millis(0), vec![body]).0.remove(0)
}

/// Applies one command, and checks that the state survives a snapshot.
pub fn apply(state: &mut State, body: Body) -> Reply {
    apply_after(state, Millis(0), body)
}

pub fn apply_after(state: &mut State, time: Millis, body: Body) -> Reply {
    let reply = entry(state, time, vec![body]).0.remove(0);
    assert_survives_a_snapshot(state);
    reply
}

#[track_caller]
pub fn assert_survives_a_snapshot(state: &State) {
    assert_eq!(state.validate(), Ok(()));
    assert_eq!(State::restore(&state.snapshot()).as_ref(), Ok(state));
}

pub fn record(node: u64, role: Role) -> NodeRecord {
    NodeRecord {
        id: NodeId(node),
        name: format!("n{node}"),
        role,
        address: String::new(),
    }
}

pub fn opening(node: u64, offer: Offer) -> Body {
    Body::OpenSession {
        node: NodeId(node),
        generation: 1,
        offer,
    }
}

pub fn offer_of(slots: u16, tasks: &[&str]) -> Offer {
    let mut offer = Offer::plain(slots, false);
    offer.abilities.tasks = tasks.iter().map(|task| (*task).to_owned()).collect();
    offer
}

pub fn submission(task: NewTask) -> Body {
    let (owner, jobs) = (JobOwner::User, vec![task]);
    Body::SubmitTasks { owner, jobs }
}

/// Claims at most `jobs_max` jobs of any kind for `node`, and returns the new grants. Checks nothing.
pub fn claim(state: &mut State, node: u64, jobs_max: u16) -> Vec<GrantedJob> {
    let session = state.node(NodeId(node)).unwrap().session.unwrap();
    let seen = FencingToken::new(state.applied(), u16::MAX);
    let claim = Body::Claim {
        session,
        kinds: JobKind::ALL.to_vec(),
        jobs_max,
        ahead: Default::default(),
    };
    apply_quickly(state, claim).granted().unwrap();
    state.grants_after(session, seen).unwrap()
}

pub fn change_data(verb: DataVerb) -> Body {
    Body::Data {
        configuration: name(),
        verb,
    }
}

pub fn import(hash: BlobHash, holder: NodeId) -> Body {
    change_data(DataVerb::Import(SegmentRecord {
        hash,
        bytes: 100,
        games: 2,
        rows: 30,
        model: None,
        holder,
    }))
}

#[track_caller]
pub fn assert_refused(state: &mut State, body: Body) {
    assert_matches!(apply(state, body), Reply::Refused(_));
}

pub fn setting(key: &str, value: Option<&str>) -> Body {
    Body::WriteSetting(SettingWrite {
        key: key.to_owned(),
        value: value.map(str::to_owned),
        expected: Expected::Any,
        author: "ana".to_owned(),
        guard: None,
    })
}

/// Returns a match that the candidate has won by 30 to 10.
pub fn won(candidate: Player, opponent: Player) -> MatchRecord {
    MatchRecord {
        candidate,
        opponent,
        wins: 30,
        losses: 10,
        openings: Default::default(),
    }
}

/// Reads a command of level 8 that has no origin.
pub fn positional(bytes: &[u8]) -> Body {
    let mut entry = Batch::from_bytes(&[&[1, 1, 1, 0], bytes].concat()).unwrap();
    entry.commands.remove(0).body
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

pub fn from_hex(digits: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
    (0..digits.len()).step_by(2).map(byte).collect()
}

pub fn data_file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/data")
        .join(name)
}

/// Compares with a file of `tests/data`. `RIFTMESH_BLESS=1` rewrites the file first.
#[track_caller]
pub fn assert_recorded(name: &str, text: &str) {
    if std::env::var_os("RIFTMESH_BLESS").is_some_and(|value| value == "1") {
        fs::write(data_file(name), text).unwrap();
    }
    let known = fs::read_to_string(data_file(name)).unwrap();
    assert_eq!(text, known, "{name}: see the top of this test's file");
}
