//! Compares the native CPU gradient with burn and with the reference network, on rows from self-play.

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use riftmesh_base::Seed;
use riftmesh_learning::CpuGradient;
use riftmesh_learning::encode::frame::Frame;
use riftmesh_learning::players::heuristic_evaluator::HeuristicEvaluator;
use riftmesh_learning::reference::ReferenceNet;
use riftmesh_learning::step::loss::LossWeights;
use riftmesh_learning::step::rows::TrainingRow;
use riftmesh_learning::train::{RowStream, RowStreamSettings};
use riftmesh_rules::{Board, Configuration};

use crate::common::{configuration, games_of, hex8, job, noisy_weights, window};

/// Rows from all stages of self-played games.
fn rows(configuration: Configuration, count: usize) -> Vec<TrainingRow> {
    let job = job(configuration, 1, 2, 31);
    // A network would play for a minute in the unoptimised build that compares with burn.
    let games = games_of(&job, HeuristicEvaluator::default);
    let stream = RowStream::new(window(&job, games), RowStreamSettings::new(Seed(3)));
    stream.unwrap().draw(count).to_vec()
}

fn norm(values: impl Iterator<Item = f32>) -> f64 {
    let squares = values.map(|value| f64::from(value).powi(2));
    squares.sum::<f64>().sqrt()
}

/// Checks the gradient without burn. Its dot product with a direction must equal the reference network's directional
/// derivative, both along each tensor's own gradient and along a random direction.
#[test]
fn gradient_agrees_with_the_reference() {
    // The kernels work on groups of 32 channels and on chunks of 8 rows.
    for (board, players, channels, count) in [(Board::Hex8, 2, 16, 9), (Board::Square8, 3, 36, 4)] {
        let configuration = configuration(board, players);
        let weights = noisy_weights(configuration, channels, 1, 5);
        let (rows, loss) = (rows(configuration, count), LossWeights::default());
        let mut engine = CpuGradient::new(Frame::of(board));
        let (losses, gradient) = engine.gradient(&weights, &rows, &loss);
        let mut reference = ReferenceNet::new(&weights, Frame::of(board));
        let whole = norm(gradient.iter().copied());
        for tensor in weights.layout.tensors() {
            let mut direction = vec![0.0; gradient.len()];
            direction[tensor.range.clone()].copy_from_slice(&gradient[tensor.range.clone()]);
            let length = norm(direction.iter().copied());
            let found = reference.derivative(&rows, &loss, &direction);
            assert!((found.value - f64::from(losses.total(&loss))).abs() < 1e-5 * found.value);
            let apart = (found.derivative - length * length).abs();
            assert!(
                apart <= (1e-4 * length + 1e-7 * whole) * length,
                "{board}, {}: {} for {}",
                tensor.name,
                found.derivative,
                length * length
            );
        }
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(7);
        let random = |_| rng.random_range(-1.0..1.0);
        let direction: Vec<f32> = gradient.iter().map(random).collect();
        let expected = (gradient.iter().zip(&direction)).map(|(a, b)| f64::from(a * b));
        let found = reference.derivative(&rows, &loss, &direction).derivative;
        assert!((found - expected.sum::<f64>()).abs() < 1e-4 * whole);
    }
}

/// The result is bit-identical for any number of threads.
#[test]
fn threads_do_not_change_the_gradient() {
    let weights = noisy_weights(hex8(), 16, 1, 5);
    let rows = rows(hex8(), 60);
    let run = |threads: usize| {
        let pool = rayon::ThreadPoolBuilder::new().num_threads(threads);
        pool.build().unwrap().install(|| {
            let mut engine = CpuGradient::new(Frame::of(Board::Hex8));
            engine.gradient(&weights, &rows, &LossWeights::default())
        })
    };
    assert_eq!(run(1), run(3));
}

#[cfg(feature = "burn-cpu")]
mod with_burn {
    use riftmesh_learning::device::burn::{BurnTrainer, Device};
    use riftmesh_learning::device::choice::Precision;
    use riftmesh_learning::device::trainer::{Trainer, TrainerState, first_gradient, trainer};
    use riftmesh_learning::step::loss::HeadLosses;
    use riftmesh_learning::step::optimizer::OptimizerSettings;
    use riftmesh_learning::{Backend, Weights};

    use super::*;

    fn with_burn(
        weights: &Weights,
        frame: &Frame,
        batch: usize,
        precision: Precision,
    ) -> BurnTrainer {
        let state = TrainerState::fresh(weights);
        BurnTrainer::new(&state, frame, batch, &Device::flex(), precision).unwrap()
    }

    /// Compares the losses and every tensor's gradient with burn's. The tolerances are:
    ///
    /// - 1e-5 for losses. They sum a few thousand terms, and this is a few dozen `f32` rounding errors.
    /// - 1e-4 of a tensor's gradient norm. Cancellation in the sum over rows and cells costs about one more digit.
    /// - 1e-6 of the whole gradient's norm for a tensor whose gradient nearly vanishes, such as a bias that all moves
    ///   share. It is a difference of two nearly equal sums, each with a few rounding errors.
    ///
    /// If the implementations disagree on the sign of a near-zero activation, a gradient changes by one cell's
    /// contribution, which is also within the tolerance.
    fn assert_agreement(configuration: Configuration, weights: &Weights, rows: &[TrainingRow]) {
        let frame = Frame::of(configuration.board());
        let loss = LossWeights::default();
        let mut ours = CpuGradient::new(frame);
        let mut theirs = with_burn(weights, frame, rows.len(), Precision::F32);
        let (our_losses, our_gradient) = ours.gradient(weights, rows, &loss);
        let (their_losses, their_gradient) = first_gradient(&mut theirs, rows, &loss).unwrap();
        for ((head, ours), (_, theirs)) in our_losses.named().into_iter().zip(their_losses.named())
        {
            assert!(
                (ours - theirs).abs() <= 1e-5 * theirs.abs(),
                "{head}: {ours} {theirs}"
            );
        }
        assert_eq!(ours.losses(weights, rows, &loss), our_losses);
        let floor = 1e-2 * norm(their_gradient.iter().copied());
        let mut worst = (0.0, "");
        for tensor in weights.layout.tensors() {
            let a = &our_gradient[tensor.range.clone()];
            let b = &their_gradient[tensor.range.clone()];
            let error =
                norm(a.iter().zip(b).map(|(a, b)| a - b)) / (norm(b.iter().copied()) + floor);
            if error > worst.0 {
                worst = (error, &tensor.name);
            }
        }
        assert!(worst.0 < 1e-4, "{configuration}: {worst:?}");
    }

    /// Covers square and hexagonal frames, partial chunks, empty seats and multiple chunks.
    #[test]
    fn the_gradient_agrees_with_burn() {
        for (board, players, count) in [
            (Board::Hex8, 2, 27),
            (Board::Square8, 2, 16),
            (Board::Square8, 4, 21),
            (Board::Square8, 3, 5),
        ] {
            let configuration = configuration(board, players);
            let weights = noisy_weights(configuration, 32, 3, 5);
            assert_agreement(configuration, &weights, &rows(configuration, count));
        }
    }

    /// With mixed precision on burn's CPU device, the gradient is within 3 % of `f32` and is non-zero for every tensor.
    #[test]
    fn bf16_gradient_is_close_to_f32() {
        let weights = noisy_weights(hex8(), 32, 3, 5);
        let (rows, loss) = (rows(hex8(), 27), LossWeights::default());
        let gradient = |precision| {
            let mut trainer = with_burn(&weights, Frame::of(Board::Hex8), rows.len(), precision);
            first_gradient(&mut trainer, &rows, &loss).unwrap()
        };
        let (full_losses, full) = gradient(Precision::F32);
        let (half_losses, half) = gradient(Precision::Bf16);
        let apart = norm(full.iter().zip(&half).map(|(a, b)| a - b)) / norm(full.iter().copied());
        assert!(apart > 1e-5 && apart < 0.03, "{apart}");
        let total = |losses: HeadLosses| losses.total(&loss);
        let (full, half_total) = (total(full_losses), total(half_losses));
        assert!(
            (full - half_total).abs() < 0.01 * full,
            "{full} {half_total}"
        );
        for tensor in weights.layout.tensors() {
            let derivative = &half[tensor.range.clone()];
            let has_moved = derivative.iter().any(|value| *value != 0.0);
            assert!(has_moved, "{}", tensor.name);
        }
    }

    /// Covers a board with unused kernel taps, and a channel count that is not a multiple of the SIMD width.
    #[test]
    fn unused_taps_and_odd_widths_agree_with_burn() {
        let large = configuration(Board::Hexagonal, 2);
        assert_agreement(large, &noisy_weights(large, 16, 2, 5), &rows(large, 9));
        assert_agreement(hex8(), &noisy_weights(hex8(), 13, 1, 5), &rows(hex8(), 9));
    }

    /// Covers more chunks than the engine holds at once, and reusing an engine with different network dimensions.
    #[test]
    fn large_batches_agree_with_burn() {
        let weights = noisy_weights(hex8(), 16, 1, 5);
        let few = rows(hex8(), 60);
        let many: Vec<_> = few.iter().cycle().take(150).cloned().collect();
        assert_agreement(hex8(), &weights, &many);
        let engine = || CpuGradient::new(Frame::of(Board::Hex8));
        let (other, loss) = (noisy_weights(hex8(), 32, 2, 5), LossWeights::default());
        let mut reused = engine();
        reused.gradient(&weights, &few, &loss);
        let fresh = engine().gradient(&other, &few, &loss);
        assert_eq!(reused.gradient(&other, &few, &loss), fresh);
    }

    /// The two trainers go on from a state with bases, through two refreshes.
    #[test]
    fn soap_agrees_with_burn() {
        let (weights, frame) = (noisy_weights(hex8(), 8, 1, 5), Frame::of(Board::Hex8));
        let (rows, loss) = (rows(hex8(), 12), LossWeights::default());
        let settings = OptimizerSettings {
            refresh_steps: 2,
            ..OptimizerSettings::default()
        };
        let run = |trainer: &mut dyn Trainer, steps| {
            for rows in rows.chunks(4).cycle().take(steps) {
                trainer.step(rows, &loss, &settings).unwrap();
            }
            trainer.state().unwrap()
        };
        let mut cpu = trainer(Backend::Cpu, TrainerState::fresh(&weights), frame, 4).unwrap();
        let start = run(cpu.as_mut(), 12);
        let mut burn = BurnTrainer::new(&start, frame, 4, &Device::flex(), Precision::F32).unwrap();
        assert_eq!(burn.state().unwrap(), start);
        let [ours, theirs] = [run(cpu.as_mut(), 4), run(&mut burn, 4)].map(|it| it.optimizer);
        let apart = |a: &[f32], b: &[f32]| norm(a.iter().zip(b).map(|(a, b)| a - b));
        let share = apart(&ours.live, &theirs.live) / apart(&ours.live, &start.optimizer.live);
        assert!(share < 5e-2, "{share}");
    }

    /// burn's trainer follows the CPU's through clipping, warm-up, strong decay, the average and the best weights. It
    /// takes a batch in two passes, and pads the second.
    #[test]
    fn optimiser_steps_agree_with_burn() {
        let (weights, frame) = (noisy_weights(hex8(), 8, 1, 5), Frame::of(Board::Hex8));
        let (rows, loss) = (rows(hex8(), 12), LossWeights::default());
        let settings = OptimizerSettings {
            warmup_steps: 2,
            decay: 1.0,
            clip: 0.5,
            refresh_steps: 0,
            ..OptimizerSettings::default()
        };
        let run = |trainer: &mut dyn Trainer| {
            for (step, rows) in rows.chunks(4).chain([&rows[..3]]).enumerate() {
                trainer.step(rows, &loss, &settings).unwrap();
                match step {
                    0 => trainer.keep_best(),
                    1 => trainer.restore_best(),
                    _ => {}
                }
            }
            let mut losses = trainer.take_losses().unwrap();
            losses.push(trainer.validate(&rows[5..7], &loss).unwrap());
            (losses, trainer.state().unwrap())
        };
        let mut cpu = trainer(Backend::Cpu, TrainerState::fresh(&weights), frame, 4).unwrap();
        let (our_losses, ours) = run(cpu.as_mut());
        let (their_losses, theirs) = run(&mut with_burn(&weights, frame, 3, Precision::F32));
        assert_eq!((their_losses.len(), theirs.optimizer.steps), (5, 4));
        for (ours, theirs) in our_losses.iter().zip(&their_losses) {
            assert!(
                (ours.total(&loss) - theirs.total(&loss)).abs() < 1e-4,
                "{ours:?} {theirs:?}"
            );
            assert!((ours.policy_entropy - theirs.policy_entropy).abs() < 1e-4);
        }
        let apart = |a: &[f32], b: &[f32]| norm(a.iter().zip(b).map(|(a, b)| a - b));
        for (name, ours, theirs) in [
            ("live", &ours.optimizer.live, &theirs.optimizer.live),
            ("average", &ours.average.values, &theirs.average.values),
            ("best", &ours.best, &theirs.best),
        ] {
            let share = apart(ours, theirs) / apart(ours, &weights.values);
            // Adam takes a full step for a gradient near zero, whose sign depends on rounding.
            assert!(share < 1e-2, "{name}: {share}");
        }
    }
}
