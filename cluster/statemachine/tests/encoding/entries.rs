//! The bytes of entries, in both forms.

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
use riftmesh_statemachine::{Batch, Body, Command, Form};

use crate::{attempts, bodies, hex, name, recorded, spec};

fn level_9() -> Vec<Body> {
    let mut offer = Offer::plain(4, true);
    offer.abilities = Abilities::new(&[JobKind::Train], 2);
    let (node, generation) = (crate::NODE, 3);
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
            configuration: crate::configuration(),
            retention,
        },
        Body::TrimArchive { through: 300 },
        Body::Complete {
            job: crate::JOB,
            token: crate::token(),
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
    let (job, token, file) = (crate::JOB, crate::token(), BlobHash([0xa1; 32]));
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
            holder: crate::NODE,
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

/// Every command encodes to its recorded bytes and decodes to itself. Only those of level 9 lack a positional form.
#[test]
fn commands_keep_their_bytes() {
    for (form, file) in [
        (Form::Positional, "encoding.golden"),
        (Form::Tagged, "tagged.golden"),
    ] {
        let mut text = String::new();
        for body in bodies().into_iter().chain(attempts()).chain(level_9()) {
            let (client, seq) = (7, 300);
            for origin in [None, Some(Origin { client, seq })] {
                let body = body.clone();
                let batch = Batch::new(Millis(1), vec![Command { origin, body }]);
                let command = &batch.commands[0];
                let Some(bytes) = command.to_bytes(form) else {
                    continue;
                };
                assert_eq!(
                    Batch::from_bytes(&batch.to_bytes(form).unwrap()).as_ref(),
                    Ok(&batch)
                );
                if origin.is_none() || command.body == Body::Tick {
                    writeln!(text, "{} {}", name(&command.body), hex(&bytes)).unwrap();
                }
            }
        }
        let (origin, body) = (None, Body::Tick);
        for date in [None, Some(Millis(1_800_000_000_000))] {
            let ticks = vec![
                Command {
                    origin,
                    body: body.clone()
                };
                2
            ];
            let batch = Batch {
                date,
                ..Batch::new(Millis(1_000_000), ticks)
            };
            let bytes = batch.to_bytes(form).unwrap();
            writeln!(text, "Batch {}", hex(&bytes)).unwrap();
            assert_eq!(Batch::from_bytes(&bytes), Ok(batch));
        }
        recorded(file, &text);
    }
}

/// The other commands of level 10 are pinned beside the tests of rights and of keeping results.
#[test]
fn the_learning_commands_of_level_10_keep_their_bytes() {
    let (hash, openings) = (BlobHash([0xa1; 32]), Openings(vec![2, 6, 12]));
    let bodies = [
        Body::Data {
            configuration: crate::configuration(),
            verb: DataVerb::WriteOff(vec![hash]),
        },
        Body::ReportMatch {
            id: hash,
            configuration: crate::configuration(),
            result: MatchRecord {
                openings: openings.clone(),
                ..crate::result(Player::Random)
            },
        },
        Body::RejectModel {
            configuration: crate::configuration(),
            model: hash,
            reason: Note::Value(ModelReason::TestedInPairs {
                wins: 30,
                losses: 10,
                openings,
            }),
        },
    ];
    let mut text = String::new();
    for body in bodies {
        assert_eq!(body.first_level(), 10);
        let batch = Batch::new(Millis(1), vec![Command { origin: None, body }]);
        let bytes = batch.to_bytes(Form::Tagged).unwrap();
        writeln!(text, "{} {}", name(&batch.commands[0].body), hex(&bytes)).unwrap();
        assert_eq!(Batch::from_bytes(&bytes), Ok(batch));
    }
    recorded("level10.golden", &text);
}

/// An entry of a newer build is refused by its version. Damaged entries cause no panic.
#[test]
fn unknown_versions_and_truncated_entries_are_refused() {
    let (origin, body) = (None, Body::submit(vec![spec()]));
    let batch = Batch::new(Millis(5), vec![Command { origin, body }]);
    let found = COMMAND_VERSION + 1;
    for form in [Form::Positional, Form::Tagged] {
        let bytes = batch.to_bytes(form).unwrap();
        for rest in [&bytes[1..], &[0xff; 40]] {
            let later = [&riftmesh_base::encode(&found), rest].concat();
            assert_eq!(
                Batch::from_bytes(&later),
                Err(BatchError::Version { found })
            );
        }
        for cut in 0..bytes.len() {
            let read = Batch::from_bytes(&bytes[..cut]);
            assert!(matches!(read, Err(BatchError::Decode(_))), "{cut}");
            let mut flipped = bytes.clone();
            flipped[cut] ^= 0xff;
            drop(Batch::from_bytes(&flipped));
        }
    }
}
