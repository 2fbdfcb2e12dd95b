//! Measures evaluations and training rows per second for the native CPU network and for burn.
//!
//! `cargo run --release -p riftmesh-learning --features burn-cpu --example rates --
//! hex8_2p [inference|training [cpu|burn]]`

use std::error::Error;
use std::io::Write;
use std::time::{Duration, Instant};

use riftmesh_base::Seed;
use riftmesh_learning::device::burn::{BurnNet, BurnTrainer, Device};
use riftmesh_learning::device::choice::Precision;
use riftmesh_learning::device::trainer::{Trainer, TrainerState, trainer};
use riftmesh_learning::device::{DeviceFault, GpuNet};
use riftmesh_learning::encode::codec::Codec;
use riftmesh_learning::encode::frame::Frame;
use riftmesh_learning::encode::{PLANES, PackedSquare, squares_of};
use riftmesh_learning::net::batch::NetEvaluations;
use riftmesh_learning::net::compatibility::dims_of;
use riftmesh_learning::net::infer::{Inference, PositionInput};
use riftmesh_learning::step::loss::LossWeights;
use riftmesh_learning::step::optimizer::OptimizerSettings;
use riftmesh_learning::step::rows::{ABSENT, TrainingRow};
use riftmesh_learning::{Backend, CpuNet, NetShape, Weights};
use riftmesh_rules::Configuration;

const MEASURE: Duration = Duration::from_secs(1);

/// The number of measurements per engine. Engines alternate so that background load affects both equally.
const ROUNDS: usize = 3;
const BATCH: usize = 128;

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let name = arguments.next().unwrap_or_else(|| "hex8_2p".to_owned());
    let part = arguments.next();
    let wanted = |name: &str| part.as_deref().is_none_or(|part| part == name);
    let configuration: Configuration = name.parse()?;
    if wanted("inference") {
        inference_rates(&name, configuration)?;
    }
    if wanted("training") {
        training_rates(&name, configuration, arguments.next().as_deref())?;
    }
    Ok(())
}

fn training_rates(
    name: &str,
    configuration: Configuration,
    only: Option<&str>,
) -> Result<(), Box<dyn Error>> {
    let frame = Frame::of(configuration.board());
    for shape in [NetShape::Tiny, NetShape::Parity] {
        let weights = Weights::fresh(dims_of(shape, configuration), Seed(1));
        let rows = vec![training_row(&weights, configuration); BATCH];
        let fresh = || TrainerState::fresh(&weights);
        let burn = BurnTrainer::new(fresh(), frame, BATCH, &Device::flex(), Precision::F32)?;
        let mut engines = [
            ("cpu", trainer(Backend::Cpu, fresh(), frame, BATCH)?),
            ("burn", Box::new(burn)),
        ];
        for _ in 0..ROUNDS {
            let wanted = engines
                .iter_mut()
                .filter(|(name, _)| only.is_none_or(|only| only == *name));
            for (engine, trainer) in wanted {
                let (rate, busy) = training_rates_of(trainer.as_mut(), &rows)?;
                let threads = rayon::current_num_threads();
                writeln!(
                    std::io::stdout(),
                    "{name} {shape} {engine} batch {BATCH}: {rate:.0} training rows/s on {threads} threads, {busy:.0} per second of processor time"
                )?;
            }
        }
    }
    Ok(())
}

/// Returns rows per second of wall-clock time and of total CPU time. The latter is valid on a busy machine too.
fn training_rates_of(
    trainer: &mut dyn Trainer,
    rows: &[TrainingRow],
) -> Result<(f64, f64), DeviceFault> {
    let mut step = || trainer.step(rows, &LossWeights::default(), &OptimizerSettings::default());
    step()?;
    let (begin, begin_busy, mut done) = (Instant::now(), processor_seconds(), 0);
    while begin.elapsed() < MEASURE {
        step()?;
        done += rows.len();
    }
    let busy = processor_seconds() - begin_busy;
    let done = done as f64;
    Ok((done / begin.elapsed().as_secs_f64(), done / busy))
}

/// Returns the CPU time of this process with a resolution of 10 ms, or NaN on systems other than Linux.
fn processor_seconds() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // Skip the parenthesised process name, which may contain spaces. User and system time are the 12th and 13th fields
    // after it.
    let fields = stat.rsplit(')').next().unwrap_or_default();
    let ticks: Vec<f64> = fields
        .split_whitespace()
        .skip(11)
        .take(2)
        .filter_map(|field| field.parse().ok())
        .collect();
    match ticks[..] {
        [user, system] => (user + system) / 100.0,
        _ => f64::NAN,
    }
}

/// Returns squares on which every plane is 1.
fn squares(frame: &Frame) -> Vec<PackedSquare> {
    squares_of(&frame.mask().repeat(PLANES))
}

/// Returns a row with an average number of legal actions.
fn training_row(weights: &Weights, configuration: Configuration) -> TrainingRow {
    let (dims, frame) = (weights.layout.dims, Frame::of(configuration.board()));
    let mask = frame.mask();
    let size = Codec::of(configuration.board()).size() as u32;
    let players = configuration.players();
    let owner = |mask: &f32| if *mask > 0.0 { 0 } else { ABSENT };
    TrainingRow {
        squares: squares(frame),
        globals: vec![0.1; dims.globals],
        policy: (0..40)
            .map(|index| (index * (size / 40), 1.0 / 40.0))
            .collect(),
        value: [1.0, 0.0, 0.0, 0.0],
        owner: mask.iter().map(owner).collect(),
        rank: std::array::from_fn(|slot| if slot < players { slot as u8 } else { ABSENT }),
        scores: [[0.5; 2]; 4],
        players,
    }
}

type Evaluate<'a> = &'a mut dyn FnMut(&[PositionInput<'_>]) -> Result<NetEvaluations, DeviceFault>;

fn inference_rates(name: &str, configuration: Configuration) -> Result<(), Box<dyn Error>> {
    let frame = Frame::of(configuration.board());
    for shape in [NetShape::Tiny, NetShape::Small, NetShape::Parity] {
        let weights = Weights::fresh(dims_of(shape, configuration), Seed(1));
        let mut cpu = CpuNet::new(&weights, frame);
        let mut burn = BurnNet::new(&weights, frame, &Device::flex(), Precision::F32)?;
        let engines: [(&str, Evaluate<'_>); 2] = [
            ("cpu", &mut |batch| Ok(cpu.infer(batch))),
            ("burn", &mut |batch| {
                Ok(burn.compute(batch, batch.len())?.evaluations)
            }),
        ];
        for (engine, evaluate) in engines {
            for batch in [1, 8, 32, 128] {
                let rate = rate(evaluate, &weights, configuration, batch)?;
                writeln!(
                    std::io::stdout(),
                    "{name} {shape} {engine} batch {batch}: {rate:.0} evaluations/s"
                )?;
            }
        }
    }
    Ok(())
}

fn rate(
    evaluate: Evaluate<'_>,
    weights: &Weights,
    configuration: Configuration,
    batch: usize,
) -> Result<f64, DeviceFault> {
    let dims = weights.layout.dims;
    let frame = Frame::of(configuration.board());
    let squares = squares(frame);
    let globals = vec![0.1; dims.globals];
    let size = Codec::of(configuration.board()).size() as u32;
    let actions: Vec<u32> = (0..40).map(|index| index * (size / 40)).collect();
    let input = PositionInput {
        squares: &squares,
        globals: &globals,
        actions: &actions,
        players: configuration.players(),
    };
    let inputs = vec![input; batch];
    evaluate(&inputs)?;
    let (begin, mut done) = (Instant::now(), 0);
    while begin.elapsed() < MEASURE {
        evaluate(&inputs)?;
        done += batch;
    }
    Ok(done as f64 / begin.elapsed().as_secs_f64())
}
