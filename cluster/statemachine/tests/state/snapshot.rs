//! Tests snapshots.

use std::assert_matches;
use std::fs;
use std::io::Read;

use proptest::prelude::*;
use riftmesh_base::{LogIndex, Millis};
use riftmesh_statemachine::level::LEVEL;
use riftmesh_statemachine::query::JobFilter;
use riftmesh_statemachine::script::Script;
use riftmesh_statemachine::{Body, RestoreError, State};

use crate::common::{assert_recorded, batch, data_file, from_hex, hex, raise};

/// A script that exercises all parts of the state.
const SCRIPT: &str = "found
admit n1 voter ; admit n2 worker
@5.1 open n1 gen=3 slots=4 ; open n2 slots=2 cuda
submit self-play hex8_2p x=6 key=
submit self-play hex8_2p x=3
submit train hex8_2p after=j1,j2
submit evaluate hex8_2p from=90s
@5.2 claim s1 2
complete j1 6.0 segment=aa:8:300
register hex8_2p b1 ; register square8_2p b2
match hex8_2p 01 b1@64:60-20:untrained@64
promote hex8_2p b1 over=none
holder aa n2
cancel j2
lock exporter alice 60s ; lock importer bob 90s
set loop.paused by=alice to true
set greeting to hello
unset greeting
share red weight=3 jobs=10 ; share blue weight=1
open n2 gen=1 slots=4 mem=24000 labels=big+quiet cuda
submit train hex8_2p tenant=red labels=big mem=8000 cuda x=2 every=60s key=cron scope=tenant
submit evaluate square8_2p tenant=blue after=j3 await=over
claim s3 2
upgrade 2 n1
token 1 secret=aa uses=3 until=3600s ; token 2 secret=bb until=60s
join 1 n6 secret=aa key=c6 wall=5s ; join 1 n7 secret=aa key=c7 wall=5s
untoken 2 ; distrust n7 wall=9s stolen
upgrade 3 n1
submit train hex8_2p x=2 prio=150 yields
claim s3 2
checkpoint j9 26.0 cc 1000 5 n2
submit train hex8_2p labels=big prio=255
drain n2 within=600s ; authority 1 2 wall=10s
adopt n1 2 trusting ; adopt n6 2 trusting ; force trusting wall=11s
adopt n1 2 renewing
upgrade 4 n1 ; upgrade 5 n1 ; upgrade 6 n1 ; upgrade 7 n1 ; upgrade 8 n1
calendar 1800000000s
submit self-play hex8_2p x=2 prio=255 limit=45s
claim s1 1 self-play
fail j12 36.0 retry out of memory
@8.1 cancel j999 ; by n1 cancel j13 ; reject square8_2p b2 damaged games
register hex8_2p b3:b1 ; @9.1 promote hex8_2p b3 over=b1
upgrade 9 n1
open n1 gen=4 slots=4 labels=big+riftmesh.lists";

fn populated_state() -> State {
    state_before("")
}

#[test]
fn snapshots_round_trip() {
    let state = populated_state();
    let snapshot = state.snapshot();
    let restored = State::restore(&snapshot).unwrap();
    assert_eq!(restored, state);
    assert_eq!(restored.snapshot(), snapshot);
    assert_eq!(restored.hash(), state.hash());
    assert_ne!(State::new().hash(), state.hash());
}

proptest! {
    #[test]
    fn a_flipped_bit_is_noticed(bit: prop::sample::Index) {
        let mut snapshot = populated_state().snapshot();
        let bit = bit.index(snapshot.len() * 8);
        snapshot[bit / 8] ^= 1 << (bit % 8);
        prop_assert!(State::restore(&snapshot).is_err());
    }

    /// A truncated or extended snapshot is refused without a panic.
    #[test]
    fn other_lengths_are_refused(cut: prop::sample::Index, more in 1usize..9) {
        let mut snapshot = populated_state().snapshot();
        let cut = cut.index(snapshot.len());
        prop_assert!(State::restore(&snapshot[..cut]).is_err());
        snapshot.extend(vec![0; more]);
        prop_assert!(matches!(State::restore(&snapshot), Err(RestoreError::Sections(_))));
    }

    #[test]
    fn random_bytes_are_refused(noise: Vec<u8>) {
        prop_assert!(State::restore(&noise).is_err());
    }
}

/// Each snapshot version with the line of `SCRIPT` before which its fixture was taken. Empty means the whole script.
const VERSIONS: [(u8, &str); 3] = [(5, "upgrade 4"), (6, "upgrade 9"), (7, "")];

/// Returns the state that `SCRIPT` gives before the line that begins with `end`.
fn state_before(end: &str) -> State {
    let mut script = Script::new();
    let lines = SCRIPT.lines();
    for line in lines.take_while(|line| end.is_empty() || !line.starts_with(end)) {
        script.line(line).unwrap();
    }
    script.state().clone()
}

/// Each fixture restores to the state that the same commands give now. `RIFTMESH_BLESS=1` rewrites only the fixture of
/// the current version.
#[test]
fn snapshots_of_every_version_are_read() {
    for (version, end) in VERSIONS {
        let state = state_before(end);
        let name = format!("image-v{version}.hex");
        if end.is_empty() {
            assert_recorded(&name, &(hex(&state.snapshot()) + "\n"));
        }
        let snapshot = from_hex(fs::read_to_string(data_file(&name)).unwrap().trim());
        assert_eq!(snapshot[4], version, "the fixture is of another version");
        assert_eq!(
            State::restore(&snapshot).as_ref(),
            Ok(&state),
            "version {version}"
        );
        assert_eq!(
            State::restore(&state.snapshot()),
            Ok(state),
            "tagged, before `{end}`"
        );
    }
}

/// A snapshot of three voters from revision 4042944 is restored, and can be upgraded.
#[test]
fn the_first_release_is_read_and_upgraded() {
    let mut snapshot = Vec::new();
    let file = fs::File::open(data_file("image-4042944.gz")).unwrap();
    flate2::read::GzDecoder::new(file)
        .read_to_end(&mut snapshot)
        .unwrap();
    let mut state = State::restore(&snapshot).unwrap();
    assert_eq!(state.level(), 7);
    let (jobs, settings) = (state.ended().count(), state.settings().count());
    assert!(
        jobs > 20 && settings > 0,
        "{jobs} jobs, {settings} settings"
    );
    assert!(State::restore(&state.snapshot()).unwrap() == state);

    raise(&mut state, LEVEL);
    let mut tick = batch(state.now(), vec![Body::Tick]);
    tick.date = Some(Millis(1_800_000_000_000));
    state.apply(LogIndex(state.applied().0 + 1), &tick);
    let now = state.now();
    assert_eq!(state.date_of(now), Some(Millis(1_800_000_000_000)));
    let tagged = state.snapshot();
    assert_eq!(tagged[4], 7);
    assert!(State::restore(&tagged).unwrap() == state);
}

#[test]
fn unknown_versions_are_refused() {
    let snapshot = populated_state().snapshot();
    for version in [0, 4, snapshot[4] + 1, 255] {
        let mut foreign = snapshot.clone();
        foreign[4] = version;
        let refused = State::restore(&foreign);
        assert_matches!(refused, Err(RestoreError::Header(_)), "{version}");
    }
}

#[test]
fn jobs_are_filtered_and_paged() {
    // The rest of the script would add unrelated jobs.
    let state = state_before("lock exporter");
    let list = |limit, narrow: fn(&mut JobFilter)| {
        let mut filter = JobFilter {
            limit,
            ..JobFilter::default()
        };
        narrow(&mut filter);
        Vec::from_iter(state.jobs(&filter).iter().map(|job| job.id.0))
    };
    assert_eq!(list(100, |it| it.phase = "delayed".parse().ok()), [6]);
    assert_eq!(list(100, |it| it.kind = "train".parse().ok()), [5]);
    assert!(list(100, |it| it.configuration = "square8_2p".parse().ok()).is_empty());
    assert_eq!(list(2, |_| {}), [6, 5]);
    assert_eq!(list(2, |it| it.before = "j5".parse().ok()), [4, 3]);
}
