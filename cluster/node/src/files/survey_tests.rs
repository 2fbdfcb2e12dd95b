//! Tests the choice of stores and of files to delete, by carrying out the survey's orders on a state.

use std::collections::BTreeSet;
use std::fs::File;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use riftmesh_api::files::RiskAnswer;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{BlobHash, JobId, Millis, NodeId, Role, Seed, SessionId};
use riftmesh_statemachine::data::{DataVerb, SegmentMerge};
use riftmesh_statemachine::files::{FileClass, FileLoss, FileVerb, StoreOffer};
use riftmesh_statemachine::job::{JobKind, JobSpec, ModelRecord, SegmentRecord};
use riftmesh_statemachine::preemption::JobCheckpoint;
use riftmesh_statemachine::retention::Retention;
use riftmesh_statemachine::roster::NodeRecord;
use riftmesh_statemachine::script::apply_one;
use riftmesh_statemachine::terms::Offer;
use riftmesh_statemachine::{Body, State};
use riftmesh_storage::BlobStore;
use riftmesh_transport::memory::MemoryNetwork;
use tokio::time::Instant;

use super::BlobAccess;
use super::collector::{Inventory, Sweep};
use super::placement::{Store, StoreFleet};
use super::survey::FileSurvey;
use super::tests::batch;
use crate::peers::protocol::files::{CopyWorth, FilePolicy, FileStanding};

const RENTAL: NodeId = NodeId(99);

struct World {
    state: State,
    fleet: StoreFleet,
    files: Vec<BlobHash>,
}

impl World {
    /// Each store is a zone, a budget, and whether it votes.
    fn new(stores: &[(&str, u64, bool)]) -> Self {
        let mut world = Self {
            state: State::new(),
            fleet: StoreFleet::default(),
            files: Vec::new(),
        };
        world.admit(RENTAL, false);
        for (node, (zone, budget, is_voter)) in (1..).map(NodeId).zip(stores.iter().copied()) {
            world.admit(node, is_voter);
            let zone = Some(zone.to_owned());
            world.fleet.stores.push(Store {
                node,
                zone,
                budget,
                is_voter,
                is_draining: false,
                is_suspect: false,
                is_given_up: false,
            });
        }
        let stores: Vec<_> = world.fleet.stores.iter().map(|store| store.node).collect();
        for level in 2..=9 {
            let advertised = stores.clone();
            world.apply(Body::UpgradeTo { level, advertised });
        }
        for node in stores {
            world.report(node, FileVerb::Offer(Some(StoreOffer::default())));
        }
        world
    }

    fn apply(&mut self, body: Body) {
        apply_one(&mut self.state, body);
    }

    fn report(&mut self, node: NodeId, verb: FileVerb) {
        self.apply(Body::Files { node, verb });
    }

    fn change_data(&mut self, verb: DataVerb) {
        self.apply(Body::Data {
            configuration: "hex8_2p".parse().unwrap(),
            verb,
        });
    }

    fn risk(&self, without: &[NodeId]) -> (FileLoss, RiskAnswer) {
        let without = without.iter().copied().collect();
        self.survey().risk(&self.state, &without)
    }

    /// Returns the stores of each file.
    fn places(&self) -> impl Iterator<Item = Vec<u64>> {
        self.files.iter().map(|file| self.stores_of(*file))
    }

    fn admit(&mut self, id: NodeId, is_voter: bool) {
        let role = if is_voter { Role::Voter } else { Role::Worker };
        self.apply(Body::AdmitNode(NodeRecord {
            id,
            name: id.to_string(),
            role,
            address: String::new(),
        }));
        self.fleet.running.insert(id, ([127, 0, 0, 1], 1).into());
    }

    /// Adds segments of 100 bytes.
    fn play(&mut self, files: usize) {
        for _ in 0..files {
            let hash = BlobHash::of(&self.files.len().to_le_bytes());
            let verb = DataVerb::Import(SegmentRecord {
                hash,
                bytes: 100,
                games: 1,
                rows: 1,
                model: None,
                holder: RENTAL,
            });
            self.change_data(verb);
            self.files.push(hash);
        }
    }

    fn start_window_at(&mut self, window_start: u64) {
        let retention = Retention {
            window_start,
            game_bytes: u64::MAX,
            network_bytes: u64::MAX,
        };
        self.apply(Body::Retain {
            configuration: "hex8_2p".parse().unwrap(),
            retention,
        });
    }

    fn survey(&self) -> FileSurvey {
        FileSurvey::of(&self.state, self.state.file_table(), self.fleet.clone())
    }

    fn at_risk(&self) -> Vec<FileClass> {
        let loss = self.survey().at_risk(&self.state, self.state.now());
        loss.parts.iter().map(|part| part.class).collect()
    }

    fn drain(&mut self, store: u64) {
        let (node, grace) = (NodeId(store), None);
        self.apply(Body::DrainNode { node, grace });
        self.fleet.stores[store as usize - 1].is_draining = true;
    }

    fn settle(&mut self) -> usize {
        let mut copied = 0;
        while let Some((node, orders)) = self.survey().orders.pop_first() {
            copied += orders.len();
            let found = orders.into_iter().map(|order| order.file).collect();
            let lost = Vec::new();
            self.report(node, FileVerb::Report { found, lost });
        }
        copied
    }

    fn stores_of(&self, file: BlobHash) -> Vec<u64> {
        let stores = self.state.holders(file).into_iter();
        let mut stores = Vec::from_iter(stores.filter(|it| *it != RENTAL).map(|it| it.0));
        stores.sort_unstable();
        stores
    }

    fn held_by(&self, store: u64) -> usize {
        self.places().filter(|it| it.contains(&store)).count()
    }

    fn worth(&self, node: NodeId, file: BlobHash) -> CopyWorth {
        let survey = self.survey();
        let record = survey.table.get(file).unwrap();
        survey.fleet.worth(node, file, record, &survey.used)
    }
}

#[test]
fn files_get_two_zones_and_a_voter_and_large_stores_get_more() {
    let mut world = World::new(&[
        ("a", 1 << 30, true),
        ("a", 1 << 30, true),
        ("b", 1 << 30, false),
        ("b", 1 << 33, false),
    ]);
    world.play(400);
    assert_eq!(world.worth(RENTAL, world.files[0]), CopyWorth::Needed);
    assert_eq!(world.settle(), 800);
    assert!(world.places().all(|it| matches!(it[..], [1 | 2, 3 | 4])));
    assert!((150..250).contains(&world.held_by(1)) && (20..80).contains(&world.held_by(3)));
    assert_eq!(world.worth(RENTAL, world.files[0]), CopyWorth::Spare);
    assert!(world.at_risk().is_empty());
}

#[test]
fn a_manifest_gets_no_more_stores_than_the_table_can_list() {
    let stores: Vec<_> = (0..70).map(|at| ("zone", 1 << 30, at == 69)).collect();
    let mut world = World::new(&stores);
    let (hash, manifest) = (BlobHash([1; 32]), BlobHash([2; 32]));
    let model = ModelRecord {
        hash,
        bytes: 100,
        manifest,
        parent: None,
        shape: "tiny".to_owned(),
        rows: 0,
        steps: 1,
        holder: RENTAL,
    };
    world.apply(Body::RegisterModel {
        configuration: "hex8_2p".parse().unwrap(),
        model,
    });
    let orders = world.survey().orders.into_iter();
    let ordered = orders.filter(|(_, orders)| orders.iter().any(|order| order.file == manifest));
    let ordered: Vec<_> = ordered.map(|(store, _)| store).collect();
    assert!(
        ordered.len() == 32 && ordered.contains(&NodeId(70)),
        "{ordered:?}"
    );
}

#[test]
fn a_store_is_replaced_only_once_it_is_given_up_or_drained() {
    let mut world = World::new(&[("a", 1 << 30, true); 4]);
    world.play(100);
    world.settle();
    world.fleet.running.remove(&NodeId(1));
    assert_eq!(world.settle(), 0);
    world.fleet.stores[0].is_given_up = true;
    assert_eq!(
        world.survey().classes[&FileClass::Games].at_risk,
        world.held_by(1) as u64
    );
    assert_eq!(world.settle(), world.held_by(1));
    world.fleet.stores[1].is_draining = true;
    assert_eq!(world.settle(), world.held_by(2));
    assert!(world.places().all(|it| it.ends_with(&[3, 4])));
}

#[test]
fn the_window_comes_before_old_games_and_a_lack_of_room_is_named() {
    let mut world = World::new(&[("a", 1_000, true); 2]);
    world.play(20);
    world.start_window_at(16);
    world.settle();
    let copied = Vec::from_iter(world.places().map(|stores| stores.len()));
    assert_eq!(copied, [vec![0; 11], vec![1; 4], vec![2; 5]].concat());
    assert_eq!(world.at_risk(), [FileClass::OldGames]);
    assert_eq!(world.worth(NodeId(1), world.files[13]), CopyWorth::Needed);
    assert_eq!(world.worth(RENTAL, world.files[0]), CopyWorth::Needed);
    assert_eq!(world.worth(NodeId(1), world.files[19]), CopyWorth::Needed);
    world.play(3);
    world.settle();
    assert_eq!(world.at_risk(), [FileClass::Games, FileClass::OldGames]);
    assert!(world.survey().lacks_room && world.survey().is_full());
    let room = world.survey().room(FileClass::Task);
    assert_eq!(room, 100, "users still have room");
}

#[test]
fn a_rentals_full_store_holds_up_nobody() {
    let mut world = World::new(&[("a", 1 << 30, true), ("b", 1_000, false)]);
    world.play(20);
    world.settle();
    assert!(world.survey().is_full());
    world.fleet.distrusted.insert(NodeId(2));
    assert!(!world.survey().is_full());
}

#[test]
fn new_files_avoid_a_suspect_store_and_old_ones_stay() {
    let mut world = World::new(&[("a", 1 << 30, true); 3]);
    world.play(50);
    world.settle();
    let held = world.held_by(1);
    world.fleet.stores[0].is_suspect = true;
    world.play(50);
    assert_eq!((world.settle(), world.held_by(1)), (100, held));
}

#[test]
fn a_store_that_old_games_have_filled_still_takes_merged_files() {
    let mut world = World::new(&[("a", 1_000, true); 2]);
    world.play(8);
    world.settle();
    world.start_window_at(8);
    let (parts, hash) = (world.files[..2].to_vec(), BlobHash([1; 32]));
    let verb = DataVerb::Merge(SegmentMerge {
        parts,
        hash,
        bytes: 90,
        holder: RENTAL,
    });
    world.change_data(verb);
    world.settle();
    assert_eq!((world.stores_of(hash), world.held_by(1)), (vec![1, 2], 6));
    assert_eq!(world.worth(NodeId(1), hash), CopyWorth::Old);
    world.fleet.distrusted.insert(NodeId(2));
    assert_eq!(world.worth(NodeId(1), hash), CopyWorth::Needed);
}

#[test]
fn the_risk_counts_sole_copies_until_a_store_has_them() {
    let mut world = World::new(&[("a", 1 << 20, true); 2]);
    world.play(3);
    let risk = |world: &World, without: &[NodeId]| {
        let (lost, answer) = world.risk(without);
        (lost.files.len(), answer.sole_copies, answer.copying)
    };
    assert_eq!(risk(&world, &[]), (0, 0, 0));
    assert_eq!(risk(&world, &[RENTAL]), (3, 3, 3));
    world.settle();
    assert_eq!(risk(&world, &[RENTAL, NodeId(1)]), (0, 0, 0));
    // A rental's copies are no safety.
    let (_, answer) = world.risk(&[NodeId(1), NodeId(2)]);
    assert_eq!((answer.sole_copies, answer.needed_copies), (0, 3));
    assert_eq!(risk(&world, &[RENTAL, NodeId(1), NodeId(2)]), (3, 3, 0));
}

#[test]
fn a_drain_waits_for_files_whose_other_holder_is_drained_too() {
    let mut world = World::new(&[("a", 1 << 20, true); 3]);
    world.play(1);
    world.settle();
    let holders = world.stores_of(world.files[0]);
    let copying = |world: &World| world.risk(&[NodeId(holders[0])]).1.copying;
    for (holder, expected) in holders.iter().zip([0, 1]) {
        world.drain(*holder);
        assert_eq!(copying(&world), expected);
    }
    world.settle();
    assert_eq!(copying(&world), 0);
}

#[test]
fn a_draining_holder_counts_for_nothing() {
    let mut world = World::new(&[("a", 10, true), ("a", 1_000, false), ("a", 1_000, false)]);
    world.play(1);
    world.settle();
    world.fleet.running.remove(&RENTAL);
    let loses = |world: &World, without: &[u64]| {
        let without = without.iter().copied().map(NodeId).collect();
        !world.survey().loss(&world.state, &without).is_empty()
    };
    world.drain(2);
    assert!(!loses(&world, &[2]) && loses(&world, &[3]));
    world.drain(3);
    assert!(loses(&world, &[2]) && !loses(&world, &[]));
    assert_eq!(world.at_risk(), [FileClass::Games]);
}

#[test]
fn a_checkpoint_that_is_gone_puts_the_earlier_one_at_risk() {
    let mut world = World::new(&[("a", 1 << 20, true); 2]);
    let train = JobSpec::plain(JobKind::Train, "hex8_2p".parse().unwrap(), "{}");
    let offer = Offer {
        slots: 1,
        ..Offer::default()
    };
    world.apply(Body::submit(vec![train]));
    world.apply(Body::OpenSession {
        node: RENTAL,
        generation: 1,
        offer,
    });
    world.apply(Body::Claim {
        session: SessionId(1),
        kinds: vec![JobKind::Train],
        jobs_max: 1,
        ahead: Default::default(),
    });
    let job = JobId(1);
    let lease = world.state.job_record(job).unwrap().state.lease();
    let token = lease.unwrap().token;
    let save = |world: &mut World, done: u8| {
        let checkpoint = JobCheckpoint {
            blob: BlobHash([done; 32]),
            bytes: 10,
            done: done.into(),
            holder: RENTAL,
        };
        world.apply(Body::Checkpoint {
            job,
            token,
            checkpoint,
        });
    };
    save(&mut world, 1);
    world.settle();
    save(&mut world, 2);
    let (found, lost) = (Vec::new(), vec![BlobHash([1; 32])]);
    world.report(RENTAL, FileVerb::Report { found, lost });
    let without_stores = |world: &World| world.risk(&[NodeId(1), NodeId(2)]).1.checkpoints;
    assert_eq!(without_stores(&world), 0, "the rental has the latest");
    world.fleet.running.remove(&RENTAL);
    assert_eq!(without_stores(&world), 1);
}

#[test]
fn room_is_made_from_the_least_valuable_files() {
    let dir = tempfile::tempdir().unwrap();
    let store = Arc::new(BlobStore::open(dir.path()).unwrap());
    let link = MemoryNetwork::new(Seed(1)).link(RENTAL, ([127, 0, 0, 1], 1).into());
    let blobs = BlobAccess::new(Arc::clone(&store), link, RENTAL);
    let put = |bytes: &[u8], hours: u64| {
        let hash = store.put(bytes).unwrap();
        let at = UNIX_EPOCH + wall_clock().duration() - Duration::from_hours(hours);
        let file = File::open(store.path(&hash)).unwrap();
        file.set_modified(at).unwrap();
        hash
    };
    let (trimmed, archived) = (put(&batch(1), 0), put(&batch(2), 30));
    let [expired, unnamed, output] =
        [(1, 30), (2, 1), (3, 0)].map(|(byte, hours)| put(&[byte; 100], hours));
    let worths = [
        CopyWorth::Cache,
        CopyWorth::Cache,
        CopyWorth::Spare,
        CopyWorth::Old,
        CopyWorth::Needed,
    ];
    let named: Vec<_> = (10..)
        .zip(worths)
        .map(|(byte, worth)| (put(&[byte; 100], 30), worth))
        .collect();
    let [cache, pinned, spare, old, needed] = [0, 1, 2, 3, 4].map(|at| named[at].0);
    let _pin = blobs.pin(pinned);
    let policy = FilePolicy {
        has_table: true,
        keep_unnamed: Some(Millis::from_secs(24 * 3_600)),
        scrub_every: Millis(1),
        reserve_mib: None,
        archive_trimmed: 1,
    };
    let mut inventory = Inventory::default();
    let mut sweep = |excess| {
        inventory.refresh(&store).unwrap();
        let before: BTreeSet<_> = inventory.blobs.keys().copied().collect();
        let standing = |hash| {
            let (_, worth) = named.iter().find(|(known, _)| *known == hash)?;
            Some(FileStanding {
                worth: *worth,
                bytes: 100,
                made: Millis(0),
            })
        };
        let sweep = Sweep {
            policy,
            standings: before.iter().map(|hash| (*hash, standing(*hash))).collect(),
            excess,
            asked: Instant::now(),
        };
        let listed = inventory.sweep(&blobs, sweep).unwrap();
        let deleted = BTreeSet::from_iter(before.into_iter().filter(|it| !store.contains(it)));
        (deleted, BTreeSet::from_iter(listed.into_keys()))
    };
    // Nothing goes at first sight.
    assert_eq!(sweep(0), ([].into(), [].into()));
    assert_eq!(sweep(0), ([trimmed, expired].into(), [].into()));
    assert_eq!(sweep(100), ([unnamed].into(), [].into()));
    let deleted = put(&[4; 100], 0);
    blobs.remembered().settle(deleted);
    // A file of a deleted job is no fresh output.
    assert_eq!(sweep(100), ([deleted].into(), [].into()));
    assert_eq!(sweep(200), ([cache].into(), [spare].into()));
    assert_eq!(sweep(u64::MAX), ([].into(), [spare, old].into()));
    let kept = [archived, output, pinned, needed];
    assert!(kept.iter().all(|hash| store.contains(hash)));
    let age = wall_clock().since(store.last_use(&needed).unwrap());
    assert!(age < Millis::from_secs(3_600), "named files are touched");
}
