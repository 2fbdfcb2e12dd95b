//! The reference model and command generator for the ledger and the curves. A run is too short to thin a curve.

use proptest::prelude::*;
use riftmesh_base::{BlobHash, JobId, Millis, NodeId};
use riftmesh_statemachine::curves::{CurvePoint, CurveSample};
use riftmesh_statemachine::data::{DataVerb, NO_JOB, SegmentMerge};
use riftmesh_statemachine::job::SegmentRecord;
use riftmesh_statemachine::query::{LedgerTotals, SegmentEntry};
use riftmesh_statemachine::{Body, State};

use crate::generate::configuration;
use crate::reference::{Answer, Answered, Reference};

/// The bytes of the hashes of merged files start here, above those of all other segments.
const MERGED: u8 = 200;

/// The data of the one configuration that commands name.
#[derive(Debug, Default)]
pub struct PlainData {
    /// True once a job, a model, a match or an import has named the configuration.
    pub exists: bool,
    /// The listed segments, oldest first.
    segments: Vec<SegmentEntry>,
    /// Every segment that was counted, listed or not.
    accepted: Vec<SegmentRecord>,
    curve: Vec<CurvePoint>,
}

impl PlainData {
    fn position(&self, hash: BlobHash) -> Option<usize> {
        self.segments
            .iter()
            .position(|entry| entry.record.hash == hash)
    }

    fn totals(&self) -> LedgerTotals {
        let sum = |part: fn(&SegmentRecord) -> u64| self.accepted.iter().map(part).sum();
        LedgerTotals {
            segments: sum(|_| 1),
            games: sum(|record| record.games.into()),
            rows: sum(|record| record.rows.into()),
            bytes: sum(|record| record.bytes),
            retired: (self.accepted.len() - self.segments.len()) as u64,
        }
    }

    pub fn drop_holder(&mut self, node: NodeId) {
        for entry in &mut self.segments {
            entry.holders.retain(|holder| *holder != node);
        }
    }

    fn merge(&mut self, merge: &SegmentMerge) -> Result<(), &'static str> {
        if self.position(merge.hash).is_some() {
            return Ok(());
        }
        let is_part = |entry: &SegmentEntry| {
            merge.parts.contains(&entry.record.hash) && entry.record.holder == merge.holder
        };
        let (parts, mut rest): (Vec<_>, Vec<_>) = self.segments.iter().cloned().partition(is_part);
        // The command must name exactly these, in the ledger's order.
        if !parts.iter().map(|part| &part.record.hash).eq(&merge.parts) {
            return Err("unknown");
        }
        let newest = parts.last().ok_or("invalid")?;
        rest.push(SegmentEntry {
            serial: parts[0].serial,
            record: SegmentRecord {
                hash: merge.hash,
                bytes: merge.bytes,
                games: parts.iter().map(|part| part.record.games).sum(),
                rows: parts.iter().map(|part| part.record.rows).sum(),
                model: newest.record.model,
                holder: merge.holder,
            },
            job: NO_JOB,
            holders: vec![merge.holder],
            accepted: newest.accepted,
        });
        rest.sort_by_key(|entry| entry.serial);
        self.segments = rest;
        Ok(())
    }

    pub fn compare(&self, state: &State) {
        let name = configuration();
        let is_known = state.configurations().any(|name| *name == configuration());
        assert_eq!(is_known, self.exists);
        assert_eq!(state.ledger(&name), self.totals());
        let mut newest_first = Vec::from_iter(self.segments.iter().rev().cloned());
        for entry in newest_first.iter_mut().filter(|_| state.has_level_9()) {
            let listed = state.holders(entry.record.hash);
            // A model or a checkpoint with the same hash may add others.
            assert!(
                entry
                    .holders
                    .drain(..)
                    .all(|holder| listed.contains(&holder))
            );
        }
        assert_eq!(Vec::from_iter(state.segments(&name).cloned()), newest_first);
        assert_eq!(state.curve(&name), self.curve);
    }
}

impl Reference {
    pub fn accept(&mut self, record: &SegmentRecord, job: JobId) {
        let data = &mut self.data;
        if let Some(at) = data.position(record.hash) {
            let holders = &mut data.segments[at].holders;
            if !holders.contains(&record.holder) {
                holders.push(record.holder);
            }
            return;
        }
        data.accepted.push(record.clone());
        data.segments.push(SegmentEntry {
            serial: data.accepted.len() as u64,
            record: record.clone(),
            job,
            holders: vec![record.holder],
            accepted: Millis(self.now),
        });
        if self.level < 10 && data.segments.len() > self.bounds.segments_kept {
            data.segments.remove(0);
        }
    }

    pub fn change_data(&mut self, verb: &DataVerb) -> Answered {
        match verb {
            DataVerb::Import(SegmentRecord { holder, .. })
            | DataVerb::Merge(SegmentMerge { holder, .. })
                if !self.nodes.contains_key(holder) =>
            {
                return Err("unknown");
            }
            DataVerb::Import(record) if record.games == 0 => return Err("invalid"),
            DataVerb::Import(record) => {
                self.data.exists = true;
                self.accept(record, NO_JOB);
            }
            _ if !self.data.exists => return Err("unknown"),
            DataVerb::Merge(merge) => self.data.merge(merge)?,
            DataVerb::WriteOff(_) => unreachable!("it is never generated"),
            DataVerb::Record(sample) => {
                let totals = self.data.totals();
                self.data.curve.push(CurvePoint {
                    at: Millis(self.now),
                    games: totals.games,
                    rows: totals.rows,
                    sample: (**sample).clone(),
                });
            }
        }
        Ok(Answer::Done)
    }
}

/// Returns true if the ledger lists a file that was merged from several imports or jobs.
pub fn has_merged_file(state: &State) -> bool {
    let name = configuration();
    let mut records = state.segments(&name).map(|entry| &entry.record);
    records.any(|record| record.hash.0[0] >= MERGED && record.rows > 50)
}

#[derive(Debug, Clone)]
pub enum DataAction {
    Import { file: u8, games: u32, holder: u64 },
    Merge { file: u8, holder: u64, parts: Parts },
    Record { steps: u64 },
}

/// The choice of the files to merge. All but the first may be refused.
#[derive(Debug, Clone, Copy)]
pub enum Parts {
    Own,
    Reversed,
    Twice,
    Everybodys,
    Unlisted,
}

pub fn data_action() -> impl Strategy<Value = DataAction> {
    let holder = || prop_oneof![6 => Just(1u64), 3 => Just(2), 1 => Just(3)];
    let odd = vec![
        Parts::Reversed,
        Parts::Twice,
        Parts::Everybodys,
        Parts::Unlisted,
    ];
    let parts = prop_oneof![Just(Parts::Own), prop::sample::select(odd)];
    prop_oneof![
        4 => (0u8..12, 0u32..8, holder()).prop_map(|(file, games, holder)| DataAction::Import { file, games, holder }),
        3 => (0u8..4, holder(), parts).prop_map(|(file, holder, parts)| DataAction::Merge { file, holder, parts }),
        1 => (0u64..1_000).prop_map(|steps| DataAction::Record { steps }),
    ]
}

pub fn data_body(action: &DataAction, reference: &Reference) -> Body {
    let verb = match *action {
        // From level 9 on a merge waits for stores, which `files.rs` tests.
        DataAction::Merge { .. } if reference.level >= 9 => return Body::Tick,
        DataAction::Import {
            file,
            games,
            holder,
        } => DataVerb::Import(SegmentRecord {
            hash: BlobHash([file; 32]),
            bytes: 70,
            games,
            rows: 30,
            model: Some(BlobHash([file; 32])),
            holder: NodeId(holder),
        }),
        DataAction::Merge {
            file,
            holder,
            parts,
        } => DataVerb::Merge(SegmentMerge {
            parts: pick_parts(parts, NodeId(holder), &reference.data),
            hash: BlobHash([MERGED + file; 32]),
            bytes: 120,
            holder: NodeId(holder),
        }),
        DataAction::Record { steps } => DataVerb::Record(Box::new(CurveSample {
            steps,
            ..CurveSample::default()
        })),
    };
    Body::Data {
        configuration: configuration(),
        verb,
    }
}

fn pick_parts(parts: Parts, holder: NodeId, data: &PlainData) -> Vec<BlobHash> {
    let records = data.segments.iter().map(|entry| &entry.record);
    let own = records.clone().filter(|record| record.holder == holder);
    let own = own.map(|record| record.hash);
    match parts {
        Parts::Own => own.collect(),
        Parts::Reversed => own.rev().collect(),
        Parts::Twice => own.flat_map(|hash| [hash; 2]).collect(),
        Parts::Everybodys => records.map(|record| record.hash).collect(),
        Parts::Unlisted => own.chain([BlobHash([0xff; 32])]).collect(),
    }
}
