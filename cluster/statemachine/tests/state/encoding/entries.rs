//! The bytes of entries.

use std::assert_matches;
use std::fmt::Write;

use riftmesh_base::{BlobHash, Millis};
use riftmesh_statemachine::command::{BatchError, COMMAND_VERSION, Origin};
use riftmesh_statemachine::data::DataVerb;
use riftmesh_statemachine::files::{FileVerb, StoreOffer};
use riftmesh_statemachine::job::{JobKind, MatchRecord, Openings, Player};
use riftmesh_statemachine::note::{ModelReason, Note};
use riftmesh_statemachine::retention::Retention;
use riftmesh_statemachine::roster::abilities::Abilities;
use riftmesh_statemachine::task::{
    EndingLog, NewUpload, TaskEnding, TaskResult, TaskVerb, Uploader,
};
use riftmesh_statemachine::terms::Offer;
use riftmesh_statemachine::{Batch, Body, Command, form};

use super::{attempts, bodies, name, spec};
use crate::common::{self, assert_recorded, batch, from_hex, hex};

fn level_9() -> Vec<Body> {
    let mut offer = Offer::plain(4, true);
    offer.abilities = Abilities::new(&[JobKind::Train], 2);
    let (node, generation) = (super::NODE, 3);
    let file = || vec![BlobHash([0xa1; 32])];
    let verbs = [
        FileVerb::Offer(Some(StoreOffer {
            budget: 1 << 40,
            zone: Some("eu".to_owned()),
        })),
        FileVerb::Report {
            found: file(),
            lost: Vec::new(),
        },
        FileVerb::Drop {
            spare: Vec::new(),
            old: file(),
        },
    ];
    let retention = Retention {
        window_start: 7,
        game_bytes: 1 << 35,
        network_bytes: 1 << 32,
    };
    let others = [
        Body::OpenSession {
            node,
            generation,
            offer,
        },
        Body::Retain {
            configuration: common::name(),
            retention,
        },
        Body::TrimArchive { through: 300 },
        Body::Complete {
            job: super::JOB,
            token: super::token(),
            outputs: Vec::new(),
            processor: Some(Millis(1_500)),
        },
    ];
    others
        .into_iter()
        .chain(verbs.map(|verb| Body::Files { node, verb }))
        .chain(task_verbs().map(Body::Task))
        .collect()
}

fn task_verbs() -> [TaskVerb; 4] {
    let (job, token, file) = (super::JOB, super::token(), BlobHash([0xa1; 32]));
    let upload = NewUpload {
        hash: file,
        bytes: 300,
        sha256: Some(BlobHash([0xa2; 32])),
        parts: vec![BlobHash([0xa3; 32])],
    };
    let ending = TaskEnding {
        output: Some(file),
        log: Some(EndingLog::Text("hi".to_owned())),
        ..TaskResult::Done("1".to_owned()).into()
    };
    [
        TaskVerb::Upload {
            by: Uploader::Attempt { job, token },
            files: vec![upload],
            holder: super::NODE,
            quota: 1 << 40,
        },
        TaskVerb::End { job, token, ending },
        TaskVerb::Page {
            array: job,
            first: 7,
            count: 2,
            file,
        },
        TaskVerb::Delete { job },
    ]
}

/// Returns each body without an origin, and the tick also with one.
fn commands(bodies: Vec<Body>) -> Vec<Command> {
    let commands = bodies.into_iter().flat_map(|body| {
        let origin = Origin {
            client: 7,
            seq: 300,
        };
        let origins = [None]
            .into_iter()
            .chain((body == Body::Tick).then_some(Some(origin)));
        origins.map(move |origin| Command {
            origin,
            body: body.clone(),
        })
    });
    commands.collect()
}

fn two_ticks() -> [Batch; 2] {
    let ticks = batch(Millis(1_000_000), vec![Body::Tick; 2]);
    [None, Some(Millis(1_800_000_000_000))].map(|date| Batch {
        date,
        ..ticks.clone()
    })
}

#[test]
fn commands_keep_their_bytes() {
    let mut text = String::new();
    for command in commands([bodies(), attempts(), level_9()].concat()) {
        writeln!(
            text,
            "{} {}",
            name(&command.body),
            hex(&form::encode(&command))
        )
        .unwrap();
        let batch = Batch::new(Millis(1), vec![command]);
        assert_eq!(Batch::from_bytes(&batch.to_bytes()), Ok(batch));
    }
    for batch in two_ticks() {
        writeln!(text, "Batch {}", hex(&batch.to_bytes())).unwrap();
        assert_eq!(Batch::from_bytes(&batch.to_bytes()), Ok(batch));
    }
    assert_recorded("tagged.golden", &text);
}

/// Returns the entries that earlier releases wrote, as recorded in `encoding.golden`.
fn positional_entries() -> impl Iterator<Item = Vec<u8>> {
    include_str!("../../data/encoding.golden")
        .lines()
        .map(|line| {
            let (name, digits) = line.split_once(' ').unwrap();
            // A lone command gets the head of an entry: version 1, time 1 and one command.
            let head = if name == "Batch" { "" } else { "010101" };
            from_hex(&format!("{head}{digits}"))
        })
}

#[test]
fn positional_entries_are_read() {
    let mut bodies = [bodies(), attempts()].concat();
    bodies.retain(|body| body.first_level() < 9);
    let entries = commands(bodies)
        .into_iter()
        .map(|command| Batch::new(Millis(1), vec![command]));
    let read = positional_entries().map(|bytes| Batch::from_bytes(&bytes).unwrap());
    assert_eq!(
        Vec::from_iter(read),
        Vec::from_iter(entries.chain(two_ticks()))
    );
}

/// The other commands of level 10 are pinned beside the tests of rights and of keeping results.
#[test]
fn the_learning_commands_of_level_10_keep_their_bytes() {
    let (hash, openings) = (BlobHash([0xa1; 32]), Openings(vec![2, 6, 12]));
    let bodies = [
        Body::Data {
            configuration: common::name(),
            verb: DataVerb::WriteOff(vec![hash]),
        },
        Body::ReportMatch {
            id: hash,
            configuration: common::name(),
            result: MatchRecord {
                openings: openings.clone(),
                ..super::result(Player::Random)
            },
        },
        Body::RejectModel {
            configuration: common::name(),
            model: hash,
            reason: Note::Value(ModelReason::TestedInPairs {
                wins: 30,
                losses: 10,
                openings,
            }),
        },
        Body::Untie { job: super::JOB },
    ];
    let mut text = String::new();
    for body in bodies {
        assert_eq!(body.first_level(), 10);
        let batch = batch(Millis(1), vec![body]);
        let bytes = batch.to_bytes();
        writeln!(text, "{} {}", name(&batch.commands[0].body), hex(&bytes)).unwrap();
        assert_eq!(Batch::from_bytes(&bytes), Ok(batch));
    }
    assert_recorded("level10.golden", &text);
}

/// An entry of a newer build is refused by its version. Damaged entries cause no panic.
#[test]
fn unknown_versions_and_truncated_entries_are_refused() {
    let batch = batch(Millis(5), vec![Body::submit(vec![spec()])]);
    let found = COMMAND_VERSION + 1;
    for bytes in positional_entries().chain([batch.to_bytes()]) {
        for rest in [&bytes[1..], &[0xff; 40]] {
            let later = [&riftmesh_base::encode(&found), rest].concat();
            assert_eq!(
                Batch::from_bytes(&later),
                Err(BatchError::Version { found })
            );
        }
        for cut in 0..bytes.len() {
            let read = Batch::from_bytes(&bytes[..cut]);
            assert_matches!(read, Err(BatchError::Decode(_)), "{cut}");
            let mut flipped = bytes.clone();
            flipped[cut] ^= 0xff;
            drop(Batch::from_bytes(&flipped));
        }
    }
}
