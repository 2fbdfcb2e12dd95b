//! Measures how fast a device is and whether it computes correctly, for `riftmesh measure`.
//!
//! Every function measures for a given time, after a first run that compiles and tunes kernels.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use riftmesh_base::{JobId, Seed};
use riftmesh_rules::{Configuration, RuleOptions};
use riftmesh_search::SearchSettings;
use serde::Serialize;

use crate::codec::Codec;
use crate::decision::Decision;
use crate::device::Backend;
use crate::encode::{Encoder, GLOBALS, PackedSquare};
use crate::evaluator::{NetEvaluator, dims_of};
use crate::frame::Frame;
use crate::infer::{Inference, PositionInput, load};
use crate::load::{EvaluatorStats, LoadMeter};
use crate::loss::LossWeights;
use crate::matmul;
use crate::optimizer::{OptimizerSettings, OptimizerState};
use crate::reference::ReferenceNet;
use crate::rows::{ABSENT, TrainingRow};
use crate::selfplay::{SelfPlayJob, SelfPlayProgress, SelfPlaySettings, play_on_threads};
use crate::weights::{Layout, NetShape, SEATS, Weights};
use crate::{CpuGradient, CpuNet};

/// A benchmark fixture: a network, a device and sample positions.
pub struct NetBenchmark {
    configuration: Configuration,
    frame: &'static Frame,
    weights: Weights,
    backend: Backend,
    rows: Vec<TrainingRow>,
    /// For each row, its legal actions.
    actions: Vec<Vec<u32>>,
}

/// The differences between two implementations of the same network.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Disagreement {
    /// The largest logit difference, relative to the largest logit magnitude.
    pub logits: f32,
    /// The largest difference in win probability.
    pub values: f32,
    /// The norm of the gradient difference, relative to the norm of the gradient.
    pub gradient: f32,
}

/// End-to-end self-play throughput.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct SelfPlayRate {
    /// Decisions per second.
    pub decisions: f64,
    /// Games per second, estimated from the mean length of finished games. `None` if no game finished.
    pub games: Option<f64>,
    /// The device's throughput and utilisation.
    pub evaluator: EvaluatorStats,
}

impl NetBenchmark {
    /// Creates an untrained network and samples `positions` positions from random games.
    pub fn new(
        configuration: Configuration,
        shape: NetShape,
        backend: Backend,
        positions: usize,
    ) -> Self {
        let rows = rows(configuration, positions);
        let legal = |row: &TrainingRow| row.policy.iter().map(|(action, _)| *action).collect();
        Self {
            configuration,
            frame: Frame::of(configuration.board()),
            weights: Weights::fresh(dims_of(shape, configuration), Seed(1)),
            backend,
            actions: rows.iter().map(legal).collect(),
            rows,
        }
    }

    /// Floating-point operations of one evaluation.
    pub fn operations(&self) -> f64 {
        operations(&self.weights.layout, self.frame)
    }

    /// Compares the device with an independent implementation on at most `positions` positions. A GPU is compared with
    /// the CPU code, and the CPU code with [`ReferenceNet`].
    pub fn disagreement(&self, positions: usize) -> Disagreement {
        let rows = &self.rows[..positions.min(self.rows.len())];
        let inputs = self.inputs(rows.len());
        let mut second: Box<dyn Inference> = match self.backend {
            Backend::Cpu => Box::new(ReferenceNet::new(&self.weights, self.frame)),
            Backend::Gpu(_) => Box::new(CpuNet::new(&self.weights, self.frame)),
        };
        let first = load(&self.weights, self.frame, self.backend).infer(&inputs);
        let (mut logits, mut values, mut largest) = (0.0, 0.0, f32::MIN_POSITIVE);
        for (first, second) in first.iter().zip(second.infer(&inputs)) {
            logits = max_difference(&first.logits, &second.logits).max(logits);
            largest = max_difference(&second.logits, &vec![0.0; second.logits.len()]).max(largest);
            values = max_difference(&first.values, &second.values).max(values);
        }
        let loss = LossWeights::default();
        let mut device = CpuGradient::new(self.frame);
        let (_, gradient) = device.gradient(&self.weights, rows, &loss);
        let apart = match self.backend {
            Backend::Cpu => self.estimate_gradient_error(&gradient, rows, &loss),
            Backend::Gpu(_) => {
                let mut cpu = CpuGradient::new(self.frame);
                let (_, second) = cpu.gradient(&self.weights, rows, &loss);
                norm(gradient.iter().zip(&second).map(|(a, b)| a - b))
            }
        };
        Disagreement {
            logits: logits / largest,
            values,
            gradient: (apart / norm(gradient)) as f32,
        }
    }

    /// Estimates the distance between `gradient` and the true gradient from directional derivatives. For a random
    /// direction of +1 and -1 entries, the expected squared dot product with the error equals the error's squared norm.
    fn estimate_gradient_error(
        &self,
        gradient: &[f32],
        rows: &[TrainingRow],
        loss: &LossWeights,
    ) -> f64 {
        const DIRECTIONS: usize = 2;
        let reference = ReferenceNet::new(&self.weights, self.frame);
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(Seed(1).derive("directions", 0).0);
        let mut squares = 0.0;
        for _ in 0..DIRECTIONS {
            let sign = |_| if rng.random::<bool>() { 1.0 } else { -1.0 };
            let direction: Vec<f32> = (0..gradient.len()).map(sign).collect();
            let expected = reference.derivative(rows, loss, &direction).derivative;
            let terms = gradient.iter().zip(&direction);
            let found: f64 = terms.map(|(a, b)| f64::from(a * b)).sum();
            squares += (found - expected).powi(2);
        }
        (squares / DIRECTIONS as f64).sqrt()
    }

    /// Positions evaluated per second, `batch` at a time.
    pub fn evaluations(&self, batch: usize, time: Duration) -> f64 {
        let inputs = self.inputs(batch);
        let mut net = load(&self.weights, self.frame, self.backend);
        batch as f64
            * per_second(time, || {
                net.infer(&inputs);
            })
    }

    /// Rows trained on per second, `batch` at a time, the optimiser's step included.
    pub fn training_rows(&self, batch: usize, time: Duration) -> f64 {
        let rows: Vec<_> = self.rows.iter().cycle().take(batch).cloned().collect();
        let mut weights = self.weights.clone();
        let mut average = weights.values.clone();
        let mut state = OptimizerState::fresh(&weights);
        let (settings, loss) = (OptimizerSettings::default(), LossWeights::default());
        let mut device = CpuGradient::new(self.frame);
        batch as f64
            * per_second(time, || {
                let (_, gradient) = device.gradient(&weights, &rows, &loss);
                state.step(&settings, &weights.layout, &gradient, &mut average);
                weights.values.copy_from_slice(&state.live);
            })
    }

    /// Self-play of this network against itself on `threads` threads with `concurrent` games each.
    pub fn self_play(
        &self,
        simulations: u32,
        threads: usize,
        concurrent: usize,
        time: Duration,
    ) -> SelfPlayRate {
        let job = SelfPlayJob {
            configuration: self.configuration,
            job: JobId(1),
            seed: Seed(1),
            model: None,
            settings: SelfPlaySettings {
                // More games than any device can finish, so the time limit ends the run.
                games: 1 << 20,
                concurrent,
                play: SearchSettings::gumbel(simulations).into(),
                ..SelfPlaySettings::default()
            },
        };
        let stop = AtomicBool::new(false);
        let (mut ended, mut lengths) = (0_u64, 0_u64);
        let mut last = SelfPlayProgress::default();
        let (meter, begin) = (LoadMeter::start(self.backend), Instant::now());
        let net = || meter.on(load(&self.weights, self.frame, self.backend));
        let played = play_on_threads(
            &job,
            Vec::new(),
            threads,
            || NetEvaluator::with_inference(net(), self.configuration),
            &mut |game| {
                (ended, lengths) = (ended + 1, lengths + game.decisions.len() as u64);
                Ok(())
            },
            &mut |progress| {
                last = progress;
                stop.store(begin.elapsed() >= time, Ordering::Relaxed);
            },
            &stop,
        );
        debug_assert!(played.is_ok(), "the games are only counted");
        let decisions = last.decisions as f64 / begin.elapsed().as_secs_f64();
        SelfPlayRate {
            decisions,
            games: (ended > 0).then(|| decisions * ended as f64 / lengths as f64),
            evaluator: meter.figures(),
        }
    }

    fn inputs(&self, count: usize) -> Vec<PositionInput<'_>> {
        let positions = self.rows.iter().zip(&self.actions).cycle().take(count);
        positions
            .map(|(row, actions)| PositionInput {
                squares: &row.squares,
                globals: &row.globals,
                actions,
                players: row.players,
            })
            .collect()
    }
}

/// Returns the FLOP/s of multiplying `side` by `side` matrices on the device, in its precision. The CPU uses one thread
/// and the network's convolution kernel.
pub fn matrix_product(backend: Backend, side: usize, time: Duration) -> f64 {
    /// The number of multiplications per read-back, to amortise launch and read overhead.
    const CHAIN: usize = 8;
    let mut products = match backend {
        Backend::Cpu => matmul::products(side, CHAIN),
        Backend::Gpu(device) => device
            .runtime()
            .products(device, side, CHAIN)
            .unwrap_or_else(|fault| panic!("{fault}")),
    };
    let operations = 2.0 * (side as f64).powi(3) * CHAIN as f64;
    operations * per_second(time, || drop(products()))
}

/// Calls `act` repeatedly for `time` and returns the calls per second. The first call is an uncounted warm-up.
fn per_second(time: Duration, mut act: impl FnMut()) -> f64 {
    act();
    let (begin, mut done) = (Instant::now(), 0.0);
    loop {
        act();
        done += 1.0;
        if begin.elapsed() >= time {
            return done / begin.elapsed().as_secs_f64();
        }
    }
}

/// Counts two operations per weight used in inference, times the number of squares for convolution weights.
fn operations(layout: &Layout, frame: &Frame) -> f64 {
    let plays = layout
        .tensors()
        .iter()
        .filter(|t| !t.name.starts_with("aux."));
    let weights = plays.filter(|tensor| tensor.decays);
    let count = weights.map(|tensor| {
        let spatial = tensor.is_convolution;
        tensor.range.len() * if spatial { frame.area() } else { 1 }
    });
    2.0 * count.sum::<usize>() as f64
}

fn max_difference(a: &[f32], b: &[f32]) -> f32 {
    let distances = a.iter().zip(b).map(|(a, b)| (a - b).abs());
    // `f32::max` ignores NaN, which would let a broken device look exact.
    distances
        .map(|distance| {
            if distance.is_nan() {
                f32::INFINITY
            } else {
                distance
            }
        })
        .fold(0.0, f32::max)
}

fn norm(values: impl IntoIterator<Item = f32>) -> f64 {
    let squares = values.into_iter().map(|value| f64::from(value).powi(2));
    squares.sum::<f64>().sqrt()
}

/// Samples rows from random games, with dummy targets.
fn rows(configuration: Configuration, count: usize) -> Vec<TrainingRow> {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(Seed(1).derive("measure", 0).0);
    let start = Decision::start(configuration, RuleOptions::default());
    let mut decision = start.clone();
    let mut rows = Vec::with_capacity(count);
    while rows.len() < count {
        if decision.choices().is_empty() {
            decision = start.clone();
        }
        // Take only some positions of each game, so that the rows cover many games.
        if rng.random_ratio(1, 8) {
            rows.push(row(&decision));
        }
        let choice = decision.choices()[rng.random_range(0..decision.choices().len())];
        decision.choose(choice, &mut |_| {});
    }
    rows
}

fn row(decision: &Decision) -> TrainingRow {
    let configuration = decision.position().configuration();
    let (players, board) = (configuration.players(), configuration.board());
    let encoder = Encoder::of(board);
    let mut squares = vec![PackedSquare::default(); encoder.area()];
    let mut globals = vec![0.0; GLOBALS];
    encoder.encode_into(decision, &mut squares, &mut globals);
    let mut legal = Vec::new();
    Codec::of(board).encode_all(decision, &mut legal);
    let share = 1.0 / legal.len() as f32;
    let owner = |mask: f32| if mask > 0.0 { 0 } else { ABSENT };
    let rank = |slot: usize| if slot < players { slot as u8 } else { ABSENT };
    TrainingRow {
        squares,
        globals,
        policy: legal.into_iter().map(|action| (action, share)).collect(),
        value: [1.0, 0.0, 0.0, 0.0],
        owner: Frame::of(board).mask().into_iter().map(owner).collect(),
        rank: std::array::from_fn::<_, SEATS, _>(rank),
        scores: [[0.5; 2]; SEATS],
        players,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The operation counts, in millions, are within 10 % of the nominal values.
    #[test]
    fn operations_are_counted() {
        for (name, shape, expected) in [
            ("square8_2p", NetShape::Tiny, 9.0),
            ("hex8_2p", NetShape::Parity, 169.0),
            ("hexagonal_2p", NetShape::Large, 10_124.0),
        ] {
            let configuration: Configuration = name.parse().unwrap();
            let layout = Layout::new(dims_of(shape, configuration));
            let found = operations(&layout, Frame::of(configuration.board())) / 1e6;
            assert!((found / expected - 1.0).abs() < 0.1, "{name}: {found}");
        }
    }

    #[test]
    fn nan_is_an_infinite_difference() {
        assert_eq!(max_difference(&[1.0, f32::NAN], &[1.0, 2.0]), f32::INFINITY);
    }
}
