//! The table of files: holders, stores, giving up copies, merges that wait, limits in bytes, and restores.

use std::assert_matches;

use proptest::prelude::*;
use riftmesh_base::{BlobHash, Millis, NodeId, Role};
use riftmesh_statemachine::bounds::{FILES_NAMED_MAX, GAME_FILES_MAX, HOLDERS_MAX};
use riftmesh_statemachine::command::Loss;
use riftmesh_statemachine::data::{DataVerb, SegmentMerge};
use riftmesh_statemachine::files::{FileClass, FileVerb, StoreOffer};
use riftmesh_statemachine::job::ModelRecord;
use riftmesh_statemachine::note::Note;
use riftmesh_statemachine::preemption::JobCheckpoint;
use riftmesh_statemachine::retention::Retention;
use riftmesh_statemachine::{Body, Reply, State};

use crate::common::{
    apply_quickly, change_data, claim, entry, import, name, raise, record, state_at,
};

const VOTERS: [u64; 3] = [1, 2, 3];
/// Two workers that store, and one that does not.
const NAS: [u64; 2] = [4, 5];
const RENTAL: u64 = 6;

fn hash(file: u8) -> BlobHash {
    BlobHash([file; 32])
}

fn hashes(files: &[u8]) -> Vec<BlobHash> {
    files.iter().copied().map(hash).collect()
}

fn files(node: u64, verb: FileVerb) -> Body {
    let node = NodeId(node);
    Body::Files { node, verb }
}

struct Cluster(State);

impl Cluster {
    fn at(level: u32) -> Self {
        let voters = "admit n2 voter ; admit n3 voter";
        let workers = "admit n4 worker ; admit n5 worker ; admit n6 worker";
        let mut cluster = Self(state_at(1, &[voters, workers]));
        cluster.upgrade(level);
        cluster
    }

    fn with_stores() -> Self {
        let mut cluster = Self::at(9);
        for node in VOTERS.into_iter().chain(NAS) {
            cluster.change(node, FileVerb::Offer(Some(StoreOffer::default())));
        }
        cluster
    }

    fn reply(&mut self, body: Body) -> Reply {
        let reply = entry(&mut self.0, Millis(1_000), vec![body]).0.remove(0);
        self.0.validate().unwrap();
        reply
    }

    fn apply(&mut self, body: Body) {
        assert_eq!(self.reply(body), Reply::Done);
    }

    fn upgrade(&mut self, level: u32) {
        raise(&mut self.0, level);
    }

    fn change(&mut self, node: u64, verb: FileVerb) {
        self.apply(files(node, verb));
    }

    fn play(&mut self, file: u8) {
        self.apply(import(hash(file), NodeId(RENTAL)));
    }

    /// The manifest is the next file.
    fn train(&mut self, file: u8) {
        let model = ModelRecord {
            hash: hash(file),
            bytes: 1_000,
            manifest: hash(file + 1),
            parent: None,
            shape: "tiny".to_owned(),
            rows: 0,
            steps: 1,
            holder: NodeId(RENTAL),
        };
        self.apply(Body::RegisterModel {
            configuration: name(),
            model,
        });
    }

    fn merge(&mut self, parts: &[u8], file: u8) -> Reply {
        let merge = SegmentMerge {
            parts: hashes(parts),
            hash: hash(file),
            bytes: 150,
            holder: NodeId(RENTAL),
        };
        self.reply(change_data(DataVerb::Merge(merge)))
    }

    fn retain(&mut self, window_start: u64, game_bytes: u64, network_bytes: u64) {
        let retention = Retention {
            window_start,
            game_bytes,
            network_bytes,
        };
        self.apply(Body::Retain {
            configuration: name(),
            retention,
        });
        assert!(!self.0.is_retention_due(&name(), retention));
    }

    fn copy(&mut self, file: u8, nodes: &[u64]) {
        for node in nodes {
            let (found, lost) = (hashes(&[file]), Vec::new());
            self.change(*node, FileVerb::Report { found, lost });
        }
    }

    fn give_up(&mut self, node: u64, spare: &[u8], old: &[u8]) {
        let (spare, old) = (hashes(spare), hashes(old));
        self.change(node, FileVerb::Drop { spare, old });
    }

    fn reject(&mut self, model: u8) {
        self.apply(Body::RejectModel {
            configuration: name(),
            model: hash(model),
            reason: Note::text("no"),
        });
    }

    /// Returns true if the node may give up its copy as a spare one.
    fn drops(&mut self, file: u8, node: u64) -> bool {
        self.give_up(node, &[file], &[]);
        !self.holders(file).contains(&node)
    }

    fn holders(&self, file: u8) -> Vec<u64> {
        Vec::from_iter(self.0.holders(hash(file)).iter().map(|node| node.0))
    }

    fn class(&self, file: u8) -> Option<FileClass> {
        Some(self.0.file_table().get(hash(file))?.class())
    }

    fn segments(&self) -> Vec<u8> {
        let mut files = Vec::from_iter(self.0.segments(&name()).map(|it| it.record.hash.0[0]));
        files.reverse();
        files
    }
}

#[test]
fn the_lists_of_level_8_become_the_table() {
    let mut cluster = Cluster::at(8);
    cluster.play(1);
    cluster.train(10);
    cluster.apply(Body::AddHolder {
        blob: hash(10),
        node: NodeId(2),
    });
    let offer = files(1, FileVerb::Offer(None));
    assert_matches!(cluster.reply(offer), Reply::Refused(_));
    let before = cluster.0.file_table();
    cluster.upgrade(9);
    assert!(cluster.0.file_table().iter().eq(before.iter()));
    assert_eq!(cluster.holders(1), [RENTAL]);
    assert_eq!(cluster.holders(10), [RENTAL, 2]);
    let shown = cluster.0.models_with_holders(&name()).next().unwrap();
    assert_eq!(shown.holders, [NodeId(RENTAL), NodeId(2)]);
    let are_listed = [1, 2, 10, 11].map(|file| cluster.class(file).is_some());
    assert_eq!(are_listed, [true, false, true, true]);
    assert_eq!(State::restore(&cluster.0.snapshot()).unwrap(), cluster.0);
}

#[test]
fn two_nodes_cannot_each_trust_the_others_copy() {
    let mut cluster = Cluster::with_stores();
    cluster.play(1);
    cluster.copy(1, &[1]);
    assert!(!cluster.drops(1, RENTAL), "one store is too few");
    cluster.copy(1, &[2, 3]);
    assert!(cluster.drops(1, RENTAL) && cluster.drops(1, 1));
    assert!(!cluster.drops(1, 2) && !cluster.drops(1, 3));
    cluster.give_up(2, &[], &[1]);
    assert_eq!(cluster.holders(1), [2, 3], "it is in the window");
}

#[test]
fn voters_keep_networks_and_never_rely_on_workers_alone() {
    let mut cluster = Cluster::with_stores();
    cluster.play(1);
    cluster.copy(1, &[1, 4, 5]);
    assert!(!cluster.drops(1, 1));
    cluster.train(10);
    cluster.copy(10, &[1, 2, 3, 4]);
    assert!(!cluster.drops(10, 3) && cluster.drops(10, 4));
}

#[test]
fn many_caches_do_not_push_out_a_store() {
    let mut cluster = Cluster::with_stores();
    cluster.play(1);
    cluster.copy(1, &[1, 2]);
    for node in 100..100 + HOLDERS_MAX as u64 {
        cluster.apply(Body::AdmitNode(record(node, Role::Worker)));
        cluster.copy(1, &[node]);
    }
    assert_eq!(cluster.holders(1)[..3], [1, 2, 102]);
    let (found, lost) = (vec![hash(1); FILES_NAMED_MAX + 1], Vec::new());
    let long = files(1, FileVerb::Report { found, lost });
    assert_matches!(cluster.reply(long), Reply::Refused(_));
}

#[test]
fn a_merged_file_replaces_its_parts_once_it_has_its_copies() {
    let mut cluster = Cluster::with_stores();
    (1..=5).for_each(|file| cluster.play(file));
    assert_eq!(cluster.merge(&[1, 2], 20), Reply::Done);
    assert_eq!(cluster.merge(&[3, 4], 21), Reply::Done);
    cluster.copy(20, &[1]);
    assert_eq!(cluster.segments(), [1, 2, 3, 4, 5]);
    assert_eq!(cluster.class(20), Some(FileClass::Merge));
    cluster.copy(20, &[4]);
    assert_eq!(cluster.segments(), [20, 3, 4, 5]);
    assert_eq!(cluster.class(20), Some(FileClass::Games));
    assert_eq!(cluster.class(1), None);
    assert_eq!(cluster.holders(20), [RENTAL, 1, 4]);

    // The other merge loses a part while it waits.
    cluster.retain(4, 200, u64::MAX);
    cluster.copy(21, &[1, 2]);
    assert_eq!((cluster.segments(), cluster.class(21)), (vec![4, 5], None));
}

#[test]
fn a_merged_segment_is_counted_once_from_level_10_on() {
    for (level, games) in [(9, 10), (10, 6)] {
        let mut cluster = Cluster::with_stores();
        cluster.upgrade(level);
        (1..=3).for_each(|file| cluster.play(file));
        for (parts, file) in [([1, 2], 20), ([20, 3], 21)] {
            assert_eq!(cluster.merge(&parts, file), Reply::Done);
            cluster.copy(file, &[1, 2]);
        }
        cluster.0 = State::restore(&cluster.0.snapshot()).unwrap();
        cluster.play(1);
        cluster.play(3);
        assert_eq!(cluster.0.ledger(&name()).games, games);
    }
}

#[test]
fn the_bytes_of_a_merged_files_parts_are_pinned() {
    let mut cluster = Cluster::with_stores();
    cluster.upgrade(10);
    (1..=2).for_each(|file| cluster.play(file));
    cluster.merge(&[1, 2], 20);
    cluster.copy(20, &[1, 2]);
    let marks = [&b"\x92\xcf"[..], &[1; 8], b"\xcf", &[2; 8]].concat();
    let field = [&b"\xa6merged\x91\x81\xc4\x20"[..], &[20; 32], &marks].concat();
    let snapshot = cluster.0.snapshot();
    assert!(snapshot.windows(field.len()).any(|bytes| bytes == field));
}

#[test]
fn a_full_ledger_keeps_its_games_from_level_10_on() {
    let files = GAME_FILES_MAX as u64;
    for (level, listed) in [(9, 8_192), (10, GAME_FILES_MAX)] {
        let mut cluster = Cluster::with_stores();
        cluster.upgrade(level);
        for file in 0..files.min(listed as u64 + 1) {
            let hash = BlobHash::of(&file.to_le_bytes());
            apply_quickly(&mut cluster.0, import(hash, NodeId(RENTAL)));
        }
        assert_eq!(cluster.0.segments(&name()).count(), listed);
        assert_eq!(cluster.0.is_ledger_full(&name()), level == 10);
    }
}

#[test]
fn a_write_off_spares_what_a_store_has_and_what_learning_needs() {
    let mut cluster = Cluster::with_stores();
    (1..=2).for_each(|file| cluster.play(file));
    cluster.copy(2, &[NAS[0]]);
    for file in [10, 12, 14] {
        cluster.train(file);
    }
    cluster.reject(10);
    let write_off = change_data(DataVerb::WriteOff(hashes(&[1, 2, 11, 12, 14])));
    assert!(cluster.0.check_level(&write_off).is_err());
    cluster.upgrade(10);
    cluster.apply(write_off);
    let left = cluster.0.loss(|_, _| false).files;
    assert_eq!(Vec::from_iter(left), hashes(&[2, 12, 13, 14, 15]));
}

#[test]
fn a_merge_needs_a_voters_copy_and_ends_with_its_last_holder() {
    for mut cluster in [Cluster::at(9), Cluster::with_stores()] {
        (1..=2).for_each(|file| cluster.play(file));
        assert_eq!(cluster.merge(&[1, 2], 20), Reply::Done);
        cluster.copy(20, &NAS);
        assert_eq!(cluster.segments(), [1, 2]);
        for node in [NAS[0], NAS[1], RENTAL].map(NodeId) {
            cluster.apply(Body::ForgetNode { node });
        }
        assert_eq!((cluster.segments(), cluster.class(20)), (vec![1, 2], None));
    }
}

#[test]
fn the_last_stored_checkpoint_stays_until_another_is_stored() {
    let nodes = "admit n2 worker ; admit n6 worker ; open n6 slots=1";
    let mut cluster = Cluster(state_at(1, &[nodes, "submit train hex8_2p yields"]));
    let grant = claim(&mut cluster.0, RENTAL, 1).remove(0).grant;
    let (job, token) = (grant.job, grant.token);
    cluster.upgrade(9);
    // The writer stores too, but its own copy is no safer for that.
    for store in [1, RENTAL] {
        cluster.change(store, FileVerb::Offer(Some(StoreOffer::default())));
    }
    let kept =
        |cluster: &Cluster| Vec::from_iter((1..=8).filter(|file| cluster.class(*file).is_some()));
    for (file, is_copied, expected) in [
        (5, false, vec![5]),
        (6, false, vec![5, 6]),
        (1, true, vec![1, 6]),
        (2, false, vec![1, 2]),
        (3, true, vec![1, 3]),
        (4, false, vec![3, 4]),
        (4, false, vec![3, 4]),
        (7, false, vec![3, 7]),
        (8, false, vec![3, 8]),
    ] {
        let checkpoint = JobCheckpoint {
            blob: hash(file),
            bytes: 10,
            done: file.into(),
            // The job moves between the stores, and the one that it has left may be dead.
            holder: NodeId(match file {
                1 => 1,
                8 => 2,
                _ => RENTAL,
            }),
        };
        cluster.apply(Body::Checkpoint {
            job,
            token,
            checkpoint,
        });
        if is_copied {
            cluster.copy(file, &[1]);
        }
        assert_eq!(kept(&cluster), expected);
    }
    assert_eq!(cluster.0.earlier_checkpoint(job).unwrap().blob, hash(3));
    assert_eq!(State::restore(&cluster.0.snapshot()).unwrap(), cluster.0);
    cluster.reply(Body::cancel(job));
    cluster.reply(Body::Release {
        job,
        token,
        reason: Loss::Left,
    });
    assert_eq!(kept(&cluster), [0; 0]);
}

/// A transfer from four players to three changes only the manifest.
#[test]
fn the_same_weights_keep_the_manifests_of_two_configurations() {
    let mut cluster = Cluster::with_stores();
    cluster.train(10);
    let first = cluster.0.models(&name()).next().unwrap().record.clone();
    for (configuration, manifest) in [("hex8_3p", 12), ("hex8_2p", 13)] {
        let model = ModelRecord {
            manifest: hash(manifest),
            ..first.clone()
        };
        cluster.apply(Body::RegisterModel {
            configuration: configuration.parse().unwrap(),
            model,
        });
    }
    let network = Some(FileClass::Network);
    assert_eq!(
        [10, 11, 12, 13].map(|file| cluster.class(file)),
        [network, network, network, None]
    );
}

#[test]
fn limits_spare_the_window_and_the_networks_in_use() {
    let mut cluster = Cluster::with_stores();
    (1..=6).for_each(|file| cluster.play(file));
    cluster.retain(5, 500, u64::MAX);
    assert_eq!(cluster.segments(), [2, 3, 4, 5, 6]);
    assert_eq!(cluster.class(4), Some(FileClass::OldGames));
    assert_eq!(cluster.class(5), Some(FileClass::Games));
    cluster.give_up(RENTAL, &[2], &[3]);
    assert_eq!(cluster.holders(2), [RENTAL]);
    assert!(cluster.holders(3).is_empty());
    cluster.retain(4, 0, u64::MAX);
    assert_eq!(cluster.segments(), [4, 5, 6]);
    assert_eq!(cluster.class(4), Some(FileClass::Games));

    for model in [10, 12, 14, 16] {
        cluster.train(model);
    }
    for model in [10, 14, 16] {
        cluster.reject(model);
    }
    cluster.retain(4, 0, 0);
    let left = [10, 12, 14, 16].map(|model| cluster.class(model).is_some());
    assert_eq!(
        left,
        [false, true, false, true],
        "the candidate and the latest stay"
    );
}

#[test]
fn a_restored_state_forgets_the_old_voters_and_their_copies() {
    for level in [8, 9] {
        let mut cluster = Cluster::at(level);
        (1..=2).for_each(|file| cluster.play(file));
        [10, 12].into_iter().for_each(|model| cluster.train(model));
        if level == 9 {
            assert_eq!(cluster.merge(&[1, 2], 20), Reply::Done);
        }
        let new = record(9, Role::Voter);
        cluster
            .0
            .restart_on(&new, |file| hashes(&[2, 10, 11]).contains(&file));
        cluster.0.forget_other_voters(new.id);
        assert!(cluster.0.waiting_merges(&name()).is_empty());
        if level == 8 {
            assert_eq!(cluster.holders(2), [RENTAL, 9]);
            cluster.apply(Body::ForgetNode {
                node: NodeId(RENTAL),
            });
        }
        assert_eq!(cluster.0.retire_lost_games(), 30);
        assert_eq!(cluster.segments(), [2]);
        assert_eq!(
            [2, 10, 11, 12].map(|file| cluster.holders(file)),
            [vec![9], vec![9], vec![9], vec![]]
        );
        assert_eq!(
            [1, 4, 9].map(|node| cluster.0.node(NodeId(node)).is_some()),
            [false, true, true]
        );
        assert_eq!(State::restore(&cluster.0.snapshot()).unwrap(), cluster.0);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// Whatever the nodes ask for and in whichever order, no game of the window loses its second store.
    #[test]
    fn giving_up_copies_and_merging_never_endanger_the_window(steps in prop::collection::vec((0..8_u8, 0..16_u8, 1..=RENTAL), 0..120)) {
        let mut cluster = Cluster::with_stores();
        let stored = |cluster: &Cluster, file| cluster.holders(file).iter().filter(|node| **node != RENTAL).count().min(2);
        for (verb, file, node) in steps {
            let before: Vec<_> = cluster.segments().into_iter().map(|file| (file, stored(&cluster, file))).collect();
            match verb {
                0 => cluster.play(file % 12),
                1..=3 => cluster.copy(file, &[node]),
                4 | 5 => cluster.change(node, FileVerb::Drop { spare: vec![hash(file)], old: vec![hash(file)] }),
                6 => drop(cluster.merge(&[file % 12, (file + node as u8) % 12], 12 + file % 4)),
                _ if before.is_empty() => {}
                _ => cluster.retain(node, u64::MAX, u64::MAX),
            }
            for file in cluster.segments().into_iter().filter(|file| cluster.class(*file) == Some(FileClass::Games)) {
                let known = before.iter().find(|(known, _)| *known == file).map(|(_, copies)| *copies);
                let least = known.unwrap_or(if file < 12 { 0 } else { 2 });
                prop_assert!(stored(&cluster, file) >= least);
            }
        }
        prop_assert_eq!(State::restore(&cluster.0.snapshot()).unwrap(), cluster.0);
    }
}
