//! From level 8 on the state stores no sentence of its own, so rewording changes no replicated byte.

use riftmesh_base::{BlobHash, JobId};
use riftmesh_statemachine::State;
use riftmesh_statemachine::archive::{ArchiveBatch, ArchiveLink};
use riftmesh_statemachine::attempt::{AttemptEnd, ReplayDifference};
use riftmesh_statemachine::models::RejectReason;
use riftmesh_statemachine::purpose::JobPurpose;
use riftmesh_statemachine::script::Script;

use crate::common::script;

/// Leaves notes on jobs, verdicts on models, and replies for clients that retry.
const SCRIPT: &[&str] = &[
    "open n1 slots=4 ; by n1 submit self-play hex8_2p x=5 ; submit train hex8_2p after=j1",
    "claim s1 4",
    "by n1 cancel j1 ; release j1 3.0 process ; release j2 3.1 process ; by n1 takeback j3",
    "register hex8_2p a1 ; register hex8_2p a2 ; match hex8_2p 01 a2@16:70-24:untrained@16",
    "@1.1 promote hex8_2p a2 over=none",
    "@2.1 requeue j4",
    "@3.1 submit train hex8_2p attempts=0",
    "@4.1 drain n9",
];

/// Counts the places in the snapshot where two lower-case words follow each other.
fn phrases(state: &State) -> usize {
    let is_word = |bytes: &[u8]| bytes.iter().all(u8::is_ascii_lowercase);
    let is_phrase =
        |bytes: &&[u8]| is_word(&bytes[..3]) && bytes[3] == b' ' && is_word(&bytes[4..]);
    state.snapshot().windows(6).filter(is_phrase).count()
}

#[test]
fn only_level_7_stores_sentences() {
    assert!(phrases(script(7, SCRIPT).state()) > 20);
    let state = script(8, SCRIPT).state().clone();
    assert_eq!(phrases(&state), 0);
    assert_eq!(State::restore(&state.snapshot()).as_ref(), Ok(&state));
    let note = state.job_record(JobId(1)).unwrap().rendered().unwrap().note;
    assert!(
        note.starts_with("cancelled at ") && note.ends_with(" while it ran"),
        "{note}"
    );
}

#[test]
fn a_retry_gets_the_first_reply_even_across_the_upgrade() {
    let reply = |script: &mut Script, line| {
        let lines = script.line(line).unwrap();
        lines[0].split_once(' ').unwrap().1.to_owned()
    };
    for level in [7, 8] {
        for line in &SCRIPT[4..] {
            let mut script = script(level, &SCRIPT[..4]);
            let first = reply(&mut script, line);
            script.line("upgrade 8 n1").unwrap();
            assert_eq!(reply(&mut script, line), first, "level {level}");
        }
    }
}

#[test]
fn an_operators_text_is_never_taken_for_another_reason() {
    let script = script(
        8,
        &[
            "register hex8_2p a1",
            "reject hex8_2p a1 overtaken: a2a2a2a2 was promoted first",
        ],
    );
    let model = script
        .state()
        .model(&"hex8_2p".parse().unwrap(), BlobHash([0xa1; 32]));
    assert_eq!(model.unwrap().rejected_for(), Some(RejectReason::Ordered));
}

#[test]
fn purposes_survive_the_upgrade_and_keys_mean_nothing_after_it() {
    let purposes = |script: &Script| -> Vec<_> {
        script
            .state()
            .scheduled_jobs()
            .map(|(job, purpose)| (job.id, purpose))
            .collect()
    };
    let mut script = script(
        7,
        &[
            "register hex8_2p a1 ; submit train hex8_2p key=train/hex8_2p/1",
            "submit evaluate hex8_2p key=match/a1a1a1a1/untrained/3.0",
            "submit evaluate hex8_2p key=match/nightly",
        ],
    );
    let promotion = JobPurpose::Promotion {
        candidate: BlobHash([0xa1; 32]),
        champion: None,
    };
    let expected = [(JobId(1), JobPurpose::Training), (JobId(2), promotion)];
    assert_eq!(purposes(&script), expected);
    script
        .line("upgrade 8 n1 ; submit train hex8_2p key=train/hex8_2p/mine")
        .unwrap();
    assert_eq!(purposes(&script), expected);
    script.line("cancel j1").unwrap();
    assert_eq!(purposes(&script), expected[1..]);
}

#[test]
fn only_level_8_reads_a_difference_of_replays_from_an_error() {
    const FAILURE: [&str; 3] = [
        "open n1 slots=1 ; submit self-play hex8_2p",
        "claim s1 1",
        "fail j1 3.0 retry replayed games differ (1 of 9)",
    ];
    let difference = ReplayDifference {
        differed: 1,
        replayed: 9,
    };
    let end = |script: &Script| script.state().attempts_as_values(JobId(1)).remove(0).end;
    let text = AttemptEnd::Failed("replayed games differ (1 of 9)".to_owned());
    assert_eq!(end(&script(9, &FAILURE)), text);

    let mut script = script(8, &FAILURE);
    assert_eq!(script.state().attempts(JobId(1))[0].end, text);
    assert_eq!(end(&script), AttemptEnd::ReplayDiffered(difference));
    script.line("upgrade 9 n1").unwrap();
    assert_eq!(end(&script), AttemptEnd::ReplayDiffered(difference));
    let state = script.state();
    assert_eq!(State::restore(&state.snapshot()).as_ref(), Ok(state));
}

/// The hashes pin the bytes of all versions.
#[test]
fn archive_batches_of_all_versions_keep_their_bytes() {
    let found = [7, 8, 9].map(|level| {
        let script = script(level, SCRIPT);
        let state = script.state();
        let batch = ArchiveBatch {
            number: 1,
            previous: None,
            cluster: None,
            closed: state.now(),
            jobs: state.ended().cloned().collect(),
        };
        let bytes = batch.to_bytes(level);
        let hash = BlobHash::of(&bytes);
        assert_eq!(
            ArchiveBatch::from_bytes(&ArchiveLink { number: 1, hash }, &bytes),
            Ok(batch)
        );
        format!("version {}: {}", bytes[4], hash.short())
    });
    assert_eq!(
        found,
        [
            "version 1: 195244a0",
            "version 2: f17bac19",
            "version 3: d7667086"
        ]
    );
}
