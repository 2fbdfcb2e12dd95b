//! Tests the queue's rule without threads, and the batcher with networks that echo their input.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use riftmesh_base::{JobId, Seed};
use riftmesh_rules::Board;

use super::batcher::{Batcher, BatcherHandle, LANES};
use super::networks::{BatchSizes, KeptNetworks, NETWORKS_KEPT};
use super::queue::{AnswerParts, BatchQueue, TakenBatch};
use super::*;
use crate::encode::PackedSquare;
use crate::net::batch::{NetEvaluations, PositionBatch};
use crate::net::compatibility::dims_of;
use crate::net::infer::{Inference, NetEvaluation};
use crate::net::weights::NetShape;
use crate::players::evaluator::NetEvaluator;
use crate::selfplay::{SelfPlayJob, SelfPlaySettings, play};

const SIZES: BatchSizes = BatchSizes {
    full: 8,
    small: 2,
    is_padded: true,
};

fn frame() -> &'static Frame {
    Frame::of(Board::Hex8)
}

/// Returns weights that differ only in their last value, `name`.
fn weights(name: u8) -> Weights {
    let dims = dims_of(NetShape::Tiny, "hex8_2p".parse().unwrap());
    let mut weights = Weights::fresh(dims, Seed(1));
    *weights.values.last_mut().unwrap() = name.into();
    weights
}

fn name_of(weights: &Weights) -> u8 {
    *weights.values.last().unwrap() as u8
}

/// Calls `work` with `count` positions that differ in every part, from each other and from those of another `tag`.
fn with_positions<T>(tag: u32, count: u32, work: impl FnOnce(&[PositionInput<'_>]) -> T) -> T {
    let part = |id: u32| {
        let actions = vec![id; id as usize % 4];
        ([PackedSquare([id; 3])], [id as f32], actions)
    };
    let parts: Vec<_> = (100 * tag..100 * tag + count).map(part).collect();
    let positions = parts
        .iter()
        .map(|(squares, globals, actions)| PositionInput {
            squares,
            globals,
            actions,
            players: 2 + actions.len() % 3,
        });
    work(&positions.collect::<Vec<_>>())
}

fn echo(name: u8, batch: &[PositionInput<'_>]) -> NetEvaluations {
    let mut all = NetEvaluations::default();
    for one in batch {
        let logits = &Vec::from_iter(one.actions.iter().map(|id| *id as f32));
        let square = one.squares[0].0[0] as f32;
        let values = [square, one.globals[0], one.players as f32, name.into()];
        all.push(NetEvaluation { logits, values });
    }
    all
}

#[derive(Default)]
struct QueueRig {
    queue: BatchQueue,
    networks: KeptNetworks,
}

impl QueueRig {
    fn ask(&mut self, name: u8, tag: u32, count: u32) -> Receiver<AnswerParts> {
        let network = self.networks.get(&weights(name), frame(), SIZES);
        let positions = with_positions(tag, count, PositionBatch::copy);
        let (answer, answered) = sync_channel(1);
        self.queue
            .push(network, positions.into(), Instant::now(), answer);
        answered
    }

    fn take(&mut self) -> Option<TakenBatch> {
        self.queue.take(Instant::now())
    }

    fn answer(&mut self, batch: TakenBatch) {
        let evaluations = echo(name_of(&batch.network.weights), &batch.inputs());
        self.queue.answer(batch, evaluations);
    }
}

#[test]
fn requests_are_split_and_joined_into_full_batches() {
    let mut rig = QueueRig::default();
    let answers =
        [(1, 3), (2, 14), (3, 1)].map(|(tag, count)| (tag, count, rig.ask(0, tag, count)));
    let (first, second) = (rig.take().unwrap(), rig.take().unwrap());
    assert_eq!((first.load.positions, second.load.positions), (8, 8));
    // The rest waits for company while the device has work. The second batch overtakes the first.
    rig.answer(second);
    assert!(rig.take().is_none());
    rig.answer(first);
    assert!(answers[1].2.try_recv().is_err());
    let rest = rig.take().unwrap();
    assert_eq!(
        (rest.load.positions, rest.size, rest.load.requests),
        (2, 2, 2)
    );
    rig.answer(rest);
    for (tag, count, answer) in answers {
        let expected = with_positions(tag, count, |batch| echo(0, batch));
        assert_eq!(answer.try_recv().unwrap().join(), expected);
    }
    assert!(rig.take().is_none());
}

/// Full batches go first, but not for ever, and those that are not full cannot crowd them out either.
#[test]
fn no_network_starves() {
    let mut rig = QueueRig::default();
    for name in [1, 2, 3] {
        rig.ask(name, 0, 3);
    }
    rig.ask(0, 0, 99);
    let mut order = Vec::new();
    for _ in 0..12 {
        let batch = rig.take().unwrap();
        let name = name_of(&batch.network.weights);
        rig.answer(batch);
        if name != 0 {
            rig.ask(name, 0, 3);
        }
        order.push(name);
    }
    assert_eq!(order, [0, 0, 0, 1, 2, 3, 0, 0, 0, 1, 2, 3]);
}

#[test]
fn each_board_has_two_sizes() {
    let boards = [
        Board::Square8,
        Board::Hex8,
        Board::Square19,
        Board::Hexagonal,
    ];
    let sizes = boards.map(|board| BatchSizes::of(Frame::of(board)));
    let padded = sizes.map(|sizes| (sizes.padded(1), sizes.padded(sizes.small + 1)));
    assert_eq!(padded, [(64, 512), (64, 512), (16, 128), (16, 64)]);
}

#[test]
fn a_software_driver_computes_no_padding() {
    assert!(BatchSizes::SOFTWARE.all().eq(1..=8));
    assert!(SIZES.all().eq([2, 8]));
}

#[test]
fn the_least_recently_used_network_goes_unless_it_is_in_use() {
    let mut kept = KeptNetworks::default();
    let mut get = |name| kept.get(&weights(name), frame(), SIZES);
    let in_use = get(0);
    let idle = [(1, 9), (2, 5), (3, 7)].map(|(name, last_used)| {
        let network = get(name);
        network.last_used.store(last_used, Ordering::Relaxed);
        Arc::downgrade(&network)
    });
    get(4);
    assert_eq!(idle.map(|network| network.strong_count()), [1, 0, 1]);
    assert!(Arc::ptr_eq(&in_use, &get(0)));
    let other_board = kept.get(&weights(0), Frame::of(Board::Square8), SIZES);
    assert!(!Arc::ptr_eq(&in_use, &other_board));
}

type BeforeBatch = dyn Fn() -> Result<(), DeviceFault> + Send + Sync;

struct EchoNet {
    name: u8,
    before: Arc<BeforeBatch>,
}

impl GpuNet for EchoNet {
    fn compute(
        &mut self,
        batch: &[PositionInput<'_>],
        size: usize,
    ) -> Result<ComputedBatch, DeviceFault> {
        assert!(batch.len() <= size && [SIZES.small, SIZES.full].contains(&size));
        let begin = Instant::now();
        (self.before)()?;
        Ok(ComputedBatch {
            evaluations: echo(self.name, batch),
            busy: begin..Instant::now(),
        })
    }
}

/// Starts a batcher whose networks call `before` for each batch, and hold one reference to it each.
fn echoing(before: Arc<BeforeBatch>) -> Arc<Batcher> {
    Batcher::start(Box::new(move |weights, _| {
        let (name, before) = (name_of(weights), Arc::clone(&before));
        Ok(Box::new(EchoNet { name, before }))
    }))
}

fn handle(batcher: &Arc<Batcher>, name: u8) -> BatcherHandle {
    batcher.handle(&weights(name), frame(), SIZES)
}

fn ask(net: &mut BatcherHandle, name: u8, tag: u32, count: u32) {
    with_positions(tag, count, |batch| {
        assert_eq!(net.infer(batch), echo(name, batch))
    });
}

fn lost() -> DeviceFault {
    let reason = "the device is lost".to_owned();
    DeviceFault { reason }
}

#[test]
fn answers_reach_their_threads_from_their_networks() {
    let before: Arc<BeforeBatch> = Arc::new(|| Ok(()));
    let batcher = echoing(Arc::clone(&before));
    std::thread::scope(|scope| {
        for thread in 0..8 {
            let name = thread as u8 % 2;
            let mut net = handle(&batcher, name);
            scope.spawn(move || {
                (0..60).for_each(|round| ask(&mut net, name, 60 * thread + round, round % 20))
            });
        }
    });
    let load = batcher.load();
    assert_eq!((load.requests, load.positions), (8 * 57, 8 * 3 * 190));
    assert!(Arc::strong_count(&before) - 2 <= 2 * LANES);
}

#[test]
fn networks_stay_on_the_device_until_they_are_pushed_out() {
    let loads = Arc::new(AtomicUsize::new(0));
    let before: Arc<BeforeBatch> = Arc::new(|| Ok(()));
    let (counter, own) = (Arc::clone(&loads), Arc::clone(&before));
    let batcher = Batcher::start(Box::new(move |weights, _| {
        counter.fetch_add(1, Ordering::Relaxed);
        let (name, before) = (name_of(weights), Arc::clone(&own));
        Ok(Box::new(EchoNet { name, before }))
    }));
    let job = |name| ask(&mut handle(&batcher, name), name, 0, 1);
    (0..20).for_each(|_| job(0));
    assert!(loads.load(Ordering::Relaxed) <= LANES);
    (1..30).for_each(job);
    // A lane may still hold its latest batch when the next network comes.
    assert!(Arc::strong_count(&before) - 2 <= LANES * (NETWORKS_KEPT + 1));
}

#[test]
fn a_fault_ends_every_request() {
    let (entered, has_entered) = sync_channel(1);
    let (release, released) = sync_channel::<()>(1);
    let first = Mutex::new(Some(released));
    let batcher = echoing(Arc::new(move || {
        let released = first.lock().unwrap().take().ok_or_else(lost)?;
        entered.send(()).unwrap();
        released.recv().ok();
        Ok(())
    }));
    let outcome = |name, count| catch_fault(|| ask(&mut handle(&batcher, name), name, 0, count));
    std::thread::scope(|scope| {
        let hanging = scope.spawn(|| outcome(0, 1));
        has_entered.recv().unwrap();
        assert_eq!(batcher.fault(), None);
        assert_eq!(outcome(1, 20), Err(lost()));
        assert_eq!(hanging.join().unwrap(), Err(lost()));
    });
    drop(release);
    assert_eq!(
        (outcome(2, 1), batcher.fault()),
        (Err(lost()), Some(lost()))
    );
}

#[test]
fn a_panic_in_a_lane_is_a_fault() {
    let batcher = echoing(Arc::new(|| panic!("the device is lost")));
    assert_eq!(
        catch_fault(|| ask(&mut handle(&batcher, 0), 0, 0, 1)),
        Err(lost())
    );
}

/// The fault comes through the threads of a job as itself, and not as a panic of theirs.
#[test]
fn a_network_that_cannot_be_loaded_unwinds_self_play() {
    let batcher = Batcher::start(Box::new(|_, _| Err(lost())));
    let job = SelfPlayJob {
        configuration: "hex8_2p".parse().unwrap(),
        job: JobId(1),
        seed: Seed(1),
        model: None,
        settings: SelfPlaySettings::default(),
    };
    let evaluator = || NetEvaluator::with_inference(Box::new(handle(&batcher, 0)));
    let (stop, finished) = (AtomicBool::new(false), &mut |_| Ok(()));
    let games = || play(&job, Vec::new(), 3, evaluator, finished, &mut |_| {}, &stop);
    assert_eq!(catch_fault(games).err(), Some(lost()));
}
