//! A stand-in for a GPU. Everything above [`GpuRuntime`] treats it as a real one.
//!
//! It computes as the CPU does, and so plays the same games, unless [`BATCH_TIME`] turns it into a model of a device's
//! timing. [`FAULT`] makes it fail.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rand::{RngExt, SeedableRng};
use rand_xoshiro::SplitMix64;
use riftmesh_base::duration::parse_duration;
use riftmesh_base::mutex::Mutex;
use riftmesh_rules::Board;

use super::staging::{LogitPlaces, StagedInput};
use super::{ComputedBatch, DeviceFault, GpuFacts, GpuNet, GpuRuntime, Products};
use crate::device::choice::Gpu;
use crate::device::matmul;
use crate::device::trainer::{CpuTrainer, Trainer, TrainerState};
use crate::encode::codec::Codec;
use crate::encode::frame::Frame;
use crate::net::batch::NetEvaluations;
use crate::net::cpu::{CpuNet, CpuPrecision};
use crate::net::infer::{Inference, NetEvaluation, PositionInput, softmax_present};
use crate::net::weights::{SEATS, Weights};

/// A duration. Each device is then one queue on which every batch takes that long, whatever its size, and networks
/// return pseudo-random numbers. Training still computes on the CPU.
const BATCH_TIME: &str = "RIFTMESH_SIMULATED_BATCH_TIME";
/// `N` or `N:FILE`. After a process's first `N` batches and training steps, all others fail. With `FILE` they fail only
/// while it exists, so that a test can repair the device of a running node, and its text begins the driver's message.
const FAULT: &str = "RIFTMESH_SIMULATED_FAULT";

static SIMULATION: LazyLock<Result<GpuSimulation, DeviceFault>> = LazyLock::new(|| {
    let variable = |name| std::env::var_os(name).map(|text| text.to_string_lossy().into_owned());
    GpuSimulation::parse(variable(BATCH_TIME).as_deref(), variable(FAULT).as_deref())
});

fn simulation() -> Result<&'static GpuSimulation, DeviceFault> {
    SIMULATION.as_ref().map_err(Clone::clone)
}

pub(crate) struct SimulatedGpus;

impl GpuRuntime for SimulatedGpus {
    fn devices(&self) -> usize {
        usize::from(u16::MAX)
    }

    /// With a fixed time per batch, padding is as cheap as on hardware.
    fn hardware_devices(&self) -> usize {
        match SIMULATION.as_ref() {
            Ok(simulation) if simulation.batch_time.is_some() => self.devices(),
            _ => 0,
        }
    }

    fn cards(&self) -> usize {
        0
    }

    fn facts(&self, _gpu: Gpu) -> Result<GpuFacts, DeviceFault> {
        Ok(GpuFacts {
            model: "simulated".to_owned(),
            ..GpuFacts::default()
        })
    }

    fn self_test(&self, _gpu: Gpu) -> Result<(), DeviceFault> {
        simulation().map(drop)
    }

    fn products(&self, _gpu: Gpu, side: usize, length: usize) -> Result<Products, DeviceFault> {
        Ok(matmul::products(side, length))
    }

    fn network(
        &self,
        gpu: Gpu,
        weights: &Weights,
        frame: &Frame,
    ) -> Result<Box<dyn GpuNet>, DeviceFault> {
        Ok(match simulation()?.batch_time {
            Some(time) => Box::new(TimedNet {
                device: gpu.number,
                time,
                places: LogitPlaces::new(weights.layout.dims, frame),
            }),
            None => Box::new(CpuNet::with_precision(weights, frame, CpuPrecision::Int8)),
        })
    }

    fn trainer(
        &self,
        _gpu: Gpu,
        state: TrainerState,
        frame: &Frame,
        _batch: usize,
    ) -> Result<Box<dyn Trainer>, DeviceFault> {
        let (simulation, mut trainer) = (simulation()?, CpuTrainer::new(state, frame));
        trainer.before_step = Box::new(move || simulation.count_call());
        Ok(Box::new(trainer))
    }
}

struct GpuSimulation {
    batch_time: Option<Duration>,
    fault: Option<(u64, Option<PathBuf>)>,
    calls: AtomicU64,
    /// For each device, the time at which its queue will be empty.
    free_at: Mutex<BTreeMap<u16, Instant>>,
}

impl GpuSimulation {
    fn parse(batch_time: Option<&str>, fault: Option<&str>) -> Result<Self, DeviceFault> {
        let wrong = |name: &str, problem: &str| DeviceFault {
            reason: format!("{name}: {problem}"),
        };
        let parse_fault = |text: &str| {
            let (count, file) = match text.split_once(':') {
                Some((count, file)) if !file.is_empty() => (count, Some(file.into())),
                _ => (text, None),
            };
            let expected = "expected a number of batches and steps, with an optional :FILE";
            Ok((count.parse().map_err(|_| wrong(FAULT, expected))?, file))
        };
        let batch_time = batch_time.map(parse_duration).transpose();
        Ok(Self {
            batch_time: batch_time.map_err(|problem| wrong(BATCH_TIME, &problem))?,
            fault: fault.map(parse_fault).transpose()?,
            calls: AtomicU64::new(0),
            free_at: Mutex::default(),
        })
    }

    /// Counts a batch or a step, and fails if [`FAULT`] says so.
    fn count_call(&self) -> Result<(), DeviceFault> {
        let before = self.calls.fetch_add(1, Ordering::Relaxed);
        match &self.fault {
            Some((count, file)) if before >= *count && file.iter().all(|file| file.exists()) => {
                let text = file
                    .as_ref()
                    .and_then(|it| std::fs::read_to_string(it).ok());
                let reason = text.unwrap_or_default()
                    + &format!("{FAULT} injected a fault after {count} batches and steps");
                Err(DeviceFault { reason })
            }
            _ => Ok(()),
        }
    }

    /// Returns the first period of `time` in which `device` is free, and occupies it.
    fn reserve(&self, device: u16, now: Instant, time: Duration) -> Range<Instant> {
        let mut free_at = self.free_at.lock();
        let free_at = free_at.entry(device).or_insert(now);
        let start = now.max(*free_at);
        *free_at = start + time;
        start..*free_at
    }
}

impl GpuNet for CpuNet {
    fn compute(
        &mut self,
        batch: &[PositionInput<'_>],
        _size: usize,
    ) -> Result<ComputedBatch, DeviceFault> {
        simulation()?.count_call()?;
        let begin = Instant::now();
        Ok(ComputedBatch {
            evaluations: self.infer(batch),
            busy: begin..Instant::now(),
        })
    }
}

struct TimedNet {
    device: u16,
    time: Duration,
    places: LogitPlaces,
}

impl GpuNet for TimedNet {
    #[expect(
        clippy::disallowed_methods,
        reason = "the passing of time is what is simulated"
    )]
    fn compute(
        &mut self,
        batch: &[PositionInput<'_>],
        size: usize,
    ) -> Result<ComputedBatch, DeviceFault> {
        simulation()?.count_call()?;
        let busy = simulation()?.reserve(self.device, Instant::now(), self.time);
        black_box(self.places.wanted(batch));
        let evaluations = pseudo_random(batch, size);
        std::thread::sleep(busy.end.saturating_duration_since(Instant::now()));
        Ok(ComputedBatch { evaluations, busy })
    }
}

/// Copies `batch` as for a real device. Returns evaluations that depend only on their positions, in next to no time.
fn pseudo_random(batch: &[PositionInput<'_>], size: usize) -> NetEvaluations {
    const STARTS: u32 = 4_093;
    static NOISE: LazyLock<Vec<f32>> = LazyLock::new(|| {
        let actions = Board::ALL.map(|board| Codec::of(board).size());
        let length = STARTS as usize + SEATS + actions.into_iter().fold(0, usize::max);
        SplitMix64::seed_from_u64(1)
            .random_iter()
            .take(length)
            .collect()
    });
    let area = batch.first().map_or(1, |position| position.squares.len());
    let positions = batch.iter().map(|one| (one.squares, one.globals));
    black_box(StagedInput::new(positions, area, size));
    let mut evaluations = NetEvaluations::with_room_for(batch);
    for position in batch {
        let globals = position.globals.iter().map(|global| global.to_bits());
        let hash = globals
            .chain(position.actions.iter().copied())
            .fold(0, u32::wrapping_add);
        let noise = &NOISE[(hash % STARTS) as usize..];
        evaluations.push(NetEvaluation {
            logits: &noise[SEATS..][..position.actions.len()],
            values: softmax_present(noise, position.players),
        });
    }
    evaluations
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_values_name_their_variable() {
        let reason = |time, fault| GpuSimulation::parse(time, fault).err().unwrap().reason;
        for time in ["", "fast", "0ms", "-1"] {
            assert!(reason(Some(time), None).starts_with(BATCH_TIME), "{time}");
        }
        for fault in ["", "soon", "-1", "3:", ":file"] {
            assert!(reason(None, Some(fault)).starts_with(FAULT), "{fault}");
        }
    }

    #[test]
    fn batches_queue_on_their_own_device() {
        let simulation = GpuSimulation::parse(Some("20ms"), None).unwrap();
        let (begin, time) = (Instant::now(), simulation.batch_time.unwrap());
        let at = |millis| begin + Duration::from_millis(millis);
        assert_eq!(simulation.reserve(0, at(0), time), at(0)..at(20));
        assert_eq!(simulation.reserve(0, at(5), time), at(20)..at(40));
        assert_eq!(simulation.reserve(1, at(5), time), at(5)..at(25));
        assert_eq!(simulation.reserve(0, at(50), time), at(50)..at(70));
    }

    #[test]
    fn the_fault_comes_after_its_count_and_while_its_file_exists() {
        let passes = |simulation: &GpuSimulation| [(); 3].map(|()| simulation.count_call().is_ok());
        let always = GpuSimulation::parse(None, Some("2")).unwrap();
        assert_eq!(passes(&always), [true, true, false]);
        let file = tempfile::NamedTempFile::new().unwrap();
        let setting = format!("1:{}", file.path().display());
        let repairable = GpuSimulation::parse(None, Some(&setting)).unwrap();
        assert_eq!(passes(&repairable), [true, false, false]);
        drop(file);
        assert_eq!(passes(&repairable), [true; 3]);
    }
}
