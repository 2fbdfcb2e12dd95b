//! Brings the positions of all searches of a process to one GPU, in full batches.
//!
//! Two threads, the lanes, take turns: one uploads a batch while the device computes the other's. Requests wait without
//! a deadline, because a device may compile kernels for minutes. The node's stall limit ends a job whose device hangs.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::Ordering;
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Condvar, PoisonError, Weak};
use std::time::Instant;

use riftmesh_base::mutex::Mutex;

use super::networks::{BatchSizes, BatchedNetwork, KeptNetworks};
use super::queue::{BatchQueue, TakenBatch};
use super::{ComputedBatch, DeviceFault, GpuNet};
use crate::device::choice::{Gpu, panic_text};
use crate::device::load::{BusyPeriods, DeviceLoad};
use crate::encode::frame::Frame;
use crate::net::batch::{NetEvaluations, PositionBatch};
use crate::net::infer::{Inference, PositionInput};
use crate::net::weights::Weights;

pub(super) const LANES: usize = 2;
/// Kernel compilers recurse deeply.
const LANE_STACK: usize = 64 << 20;

/// The batcher of each GPU that this process has used. They live as long as the process.
static BATCHERS: Mutex<Vec<(Gpu, Arc<Batcher>)>> = Mutex::new(Vec::new());

/// Returns the fault that ended inference on `gpu` in this process. Nothing clears it.
pub fn fault_of(gpu: Gpu) -> Option<DeviceFault> {
    find(&BATCHERS.lock(), gpu)?.fault()
}

/// Returns the inference that `gpu` has done since this process began.
pub fn load_of(gpu: Gpu) -> DeviceLoad {
    find(&BATCHERS.lock(), gpu).map_or_else(DeviceLoad::default, |batcher| batcher.load())
}

/// Runs `work`, which may evaluate positions on a GPU. If the device fails, `work` is unwound and the fault is
/// returned. Other panics pass through.
pub fn catch_fault<T>(work: impl FnOnce() -> T) -> Result<T, DeviceFault> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|panic| match panic.downcast() {
        Ok(fault) => *fault,
        Err(other) => resume_unwind(other),
    })
}

/// Returns a handle to `weights` on `gpu`, and starts the GPU's batcher if this is its first use.
pub(crate) fn handle(gpu: Gpu, weights: &Weights, frame: &Frame) -> BatcherHandle {
    let runtime = gpu.runtime();
    let mut batchers = BATCHERS.lock();
    let batcher = find(&batchers, gpu).unwrap_or_else(|| {
        let load = move |weights: &_, frame: &_| runtime.network(gpu, weights, frame);
        let batcher = Batcher::start(Box::new(load));
        batchers.push((gpu, Arc::clone(&batcher)));
        batcher
    });
    drop(batchers);
    batcher.handle(weights, frame, BatchSizes::on(gpu, frame))
}

fn find(batchers: &[(Gpu, Arc<Batcher>)], gpu: Gpu) -> Option<Arc<Batcher>> {
    let found = batchers.iter().find(|(known, _)| *known == gpu);
    found.map(|(_, batcher)| Arc::clone(batcher))
}

pub(super) type LoadNetwork =
    dyn Fn(&Weights, &Frame) -> Result<Box<dyn GpuNet>, DeviceFault> + Send + Sync;
/// The copies of networks that one lane has on the device.
type LaneNetworks = Vec<(Weak<BatchedNetwork>, Box<dyn GpuNet>)>;

pub(super) struct Batcher {
    state: Mutex<BatcherState>,
    due: Condvar,
    /// This has its own lock, because comparing weights takes as long as a batch.
    networks: Mutex<KeptNetworks>,
    load_network: Box<LoadNetwork>,
}

#[derive(Default)]
struct BatcherState {
    queue: BatchQueue,
    load: DeviceLoad,
    busy: BusyPeriods,
    fault: Option<DeviceFault>,
}

impl Batcher {
    /// Starts the lanes. They end only with a fault.
    pub(super) fn start(load_network: Box<LoadNetwork>) -> Arc<Self> {
        let batcher = Arc::new(Self {
            state: Mutex::default(),
            due: Condvar::new(),
            networks: Mutex::default(),
            load_network,
        });
        for _ in 0..LANES {
            let own = Arc::clone(&batcher);
            let lane = std::thread::Builder::new().name("gpu-lane".to_owned());
            if let Err(error) = lane.stack_size(LANE_STACK).spawn(move || own.run_lane()) {
                batcher.fail(format!("its thread cannot start: {error}"));
            }
        }
        batcher
    }

    pub(super) fn handle(
        self: &Arc<Self>,
        weights: &Weights,
        frame: &Frame,
        sizes: BatchSizes,
    ) -> BatcherHandle {
        BatcherHandle {
            batcher: Arc::clone(self),
            network: self.networks.lock().get(weights, frame, sizes),
        }
    }

    pub(super) fn fault(&self) -> Option<DeviceFault> {
        self.state.lock().fault.clone()
    }

    pub(super) fn load(&self) -> DeviceLoad {
        self.state.lock().load
    }

    fn run_lane(&self) {
        // The networks outlive the unwinding, because freeing them on a lost device may panic again or hang.
        let mut networks = LaneNetworks::new();
        match catch_unwind(AssertUnwindSafe(|| self.compute_batches(&mut networks))) {
            Ok(Ok(())) => {}
            Ok(Err(fault)) => self.fail(fault.reason),
            Err(panic) => self.fail(panic_text(panic.as_ref())),
        }
    }

    fn compute_batches(&self, networks: &mut LaneNetworks) -> Result<(), DeviceFault> {
        while let Some(batch) = self.next_batch() {
            let computed = self.compute(networks, &batch)?;
            let mut state = self.state.lock();
            let busy = state.busy.add(computed.busy);
            state.load += DeviceLoad { busy, ..batch.load };
            let last_used = &batch.network.last_used;
            last_used.store(state.load.batches, Ordering::Relaxed);
            state.queue.answer(batch, computed.evaluations);
        }
        Ok(())
    }

    /// Waits until a batch is due. Returns `None` after a fault.
    fn next_batch(&self) -> Option<TakenBatch> {
        let mut state = self.state.lock();
        while state.fault.is_none() {
            if let Some(batch) = state.queue.take(Instant::now()) {
                self.wake_if_due(&state);
                return Some(batch);
            }
            state = self.due.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        None
    }

    fn wake_if_due(&self, state: &BatcherState) {
        if state.queue.due().is_some() {
            self.due.notify_one();
        }
    }

    fn compute(
        &self,
        networks: &mut LaneNetworks,
        batch: &TakenBatch,
    ) -> Result<ComputedBatch, DeviceFault> {
        networks.retain(|(network, _)| network.strong_count() > 0);
        let wanted = Arc::downgrade(&batch.network);
        let index = match networks.iter().position(|(known, _)| known.ptr_eq(&wanted)) {
            Some(index) => index,
            None => {
                let loaded = (self.load_network)(&batch.network.weights, &batch.network.frame)?;
                networks.push((wanted, loaded));
                networks.len() - 1
            }
        };
        let inputs = batch.inputs();
        let computed = networks[index].1.compute(&inputs, batch.size)?;
        // A missing evaluation would leave its request waiting for ever.
        assert_eq!(
            computed.evaluations.len(),
            inputs.len(),
            "a batch needs one evaluation per position"
        );
        Ok(computed)
    }

    /// Keeps the first fault, and wakes every waiting thread and lane.
    fn fail(&self, reason: String) {
        let mut state = self.state.lock();
        state.fault.get_or_insert(DeviceFault { reason });
        state.queue.abandon();
        self.due.notify_all();
    }
}

pub(crate) struct BatcherHandle {
    batcher: Arc<Batcher>,
    network: Arc<BatchedNetwork>,
}

impl Inference for BatcherHandle {
    fn infer(&mut self, batch: &[PositionInput<'_>]) -> NetEvaluations {
        self.infer_shared(&Arc::new(PositionBatch::copy(batch)))
    }

    /// If the device has failed, this unwinds with the [`DeviceFault`] and prints nothing; see [`catch_fault`].
    fn infer_shared(&mut self, batch: &Arc<PositionBatch>) -> NetEvaluations {
        if batch.len() == 0 {
            return NetEvaluations::default();
        }
        let (network, positions) = (Arc::clone(&self.network), Arc::clone(batch));
        let (answer, answered) = sync_channel(1);
        let mut state = self.batcher.state.lock();
        match state.fault {
            None => state.queue.push(network, positions, Instant::now(), answer),
            Some(_) => drop(answer),
        }
        self.batcher.wake_if_due(&state);
        drop(state);
        if let Ok(parts) = answered.recv() {
            return parts.join();
        }
        match self.batcher.fault() {
            Some(fault) => resume_unwind(Box::new(fault)),
            None => unreachable!("only a fault drops a request"),
        }
    }
}
