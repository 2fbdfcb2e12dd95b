//! A slow, scalar reference implementation of the network and its losses, without packing, skipping or reordering.
//! Tests and `riftmesh measure` compare the fast code with it.
//!
//! It computes with dual numbers, so it also gives directional derivatives of the loss, which can check a gradient
//! without a second backward pass.

mod number;

use rayon::prelude::*;
use riftmesh_rules::{Cell, Geometry};

pub use self::number::Dual;
use self::number::{class, cross_entropy, largest, mean, relu, relu_all, sigmoid, softmax, sum};
use crate::encode::codec::PLACE_PLANES;
use crate::encode::frame::{Frame, TAPS};
use crate::encode::{PLANES, PackedSquare};
use crate::net::batch::NetEvaluations;
use crate::net::infer::{Inference, NetEvaluation, PositionInput};
use crate::net::rays::{LANDING, PASSING};
use crate::net::weights::{Layout, SCORES_PER_SEAT, SEATS, Weights};
use crate::step::loss::{LossWeights, softened};
use crate::step::rows::TrainingRow;

pub struct ReferenceNet {
    layout: Layout,
    values: Vec<Dual>,
    frame: &'static Frame,
    /// For each cell, the (tap, neighbour cell) pairs of its 3x3 window.
    windows: Vec<Vec<(usize, usize)>>,
}

impl ReferenceNet {
    pub fn new(weights: &Weights, frame: &Frame) -> Self {
        Self {
            layout: weights.layout.clone(),
            values: weights.values.iter().copied().map(Dual::constant).collect(),
            frame: Frame::of(frame.board()),
            windows: windows(frame),
        }
    }

    /// Defines [`CpuNet::owners`](crate::CpuNet::owners).
    pub fn owners(&self, position: PositionInput<'_>) -> Vec<Vec<f32>> {
        let owners = |logits: &Vec<Dual>| softmax(&logits[..=position.players]).split_off(1);
        let heads = self.heads(position.squares, position.globals);
        heads.owner.iter().map(owners).collect()
    }

    /// Returns the mean over `rows` of the weighted sum of all heads' losses, with its derivative along `direction`.
    /// `rows` must not be empty. `direction` has one value per parameter, in layout order.
    pub fn derivative(
        &mut self,
        rows: &[TrainingRow],
        weights: &LossWeights,
        direction: &[f32],
    ) -> Dual {
        for (value, derivative) in self.values.iter_mut().zip(direction) {
            value.derivative = f64::from(*derivative);
        }
        let losses: Vec<Dual> = rows.par_iter().map(|row| self.loss(row, weights)).collect();
        sum(losses) / Dual::constant(rows.len() as f64)
    }
}

impl Inference for ReferenceNet {
    fn infer(&mut self, batch: &[PositionInput<'_>]) -> NetEvaluations {
        let evaluate = |position: &PositionInput<'_>| {
            let heads = self.heads(position.squares, position.globals);
            let mut values = [0.0; SEATS];
            values[..position.players].copy_from_slice(&softmax(&heads.value[..position.players]));
            let logit = |action: &u32| heads.policy.of(*action).value as f32;
            (position.actions.iter().map(logit).collect(), values)
        };
        let results: Vec<(Vec<f32>, _)> = batch.par_iter().map(evaluate).collect();
        let mut all = NetEvaluations::default();
        for (ref logits, values) in results {
            all.push(NetEvaluation { logits, values });
        }
        all
    }
}

/// The network's outputs for one position. All are logits except `scores`.
struct Heads {
    policy: ActionLogits,
    soft: ActionLogits,
    value: Vec<Dual>,
    /// `[cell][owner]`.
    owner: Vec<Vec<Dual>>,
    /// `[seat][rank]`, flat.
    rank: Vec<Dual>,
    /// `[seat][score]`, flat.
    scores: Vec<Dual>,
}

struct ActionLogits {
    /// `[cell][action plane]`.
    cells: Vec<Vec<Dual>>,
    specials: Vec<Dual>,
}

impl ActionLogits {
    fn of(&self, action: u32) -> Dual {
        let (action, cells) = (action as usize, self.cells.len());
        let (plane, cell) = (action / cells, action % cells);
        let planes = self.cells[cell].len();
        match self.cells[cell].get(plane) {
            Some(logit) => *logit,
            None => self.specials[action - planes * cells],
        }
    }
}

impl ReferenceNet {
    /// The weighted sum of the losses of [`crate::step::loss`] on one row.
    fn loss(&self, row: &TrainingRow, weights: &LossWeights) -> Dual {
        let heads = self.heads(&row.squares, &row.globals);
        let logits = |head: &ActionLogits| -> Vec<Dual> {
            let actions = row.policy.iter();
            actions.map(|(action, _)| head.of(*action)).collect()
        };
        let policy: Vec<f32> = row.policy.iter().map(|entry| entry.1).collect();
        let owner = heads.owner.iter().zip(self.frame.squares());
        let owner = owner.map(|(logits, square)| class(logits, row.owner[usize::from(*square)]));
        let rank = heads.rank.chunks(SEATS).zip(row.rank);
        let rank = rank.map(|(logits, rank)| class(logits, rank));
        let scores = heads.scores.iter().zip(row.scores.as_flattened());
        let scores = scores.take(row.players * SCORES_PER_SEAT);
        let scores = scores.map(|(output, target)| {
            let error = *output - Dual::constant(*target);
            error * error
        });
        let share = |count: usize, weight: f32| Dual::constant(f64::from(weight) / count as f64);
        sum([
            cross_entropy(&logits(&heads.policy), &policy),
            cross_entropy(&heads.value[..row.players], &row.value) * share(1, weights.value),
            sum(owner) * share(self.frame.cells(), weights.owner),
            sum(rank) * share(row.players, weights.rank),
            sum(scores) * share(row.players * SCORES_PER_SEAT, weights.scores),
            cross_entropy(&logits(&heads.soft), &softened(&row.policy)) * share(1, weights.soft),
        ])
    }

    /// Computes all heads. Activations are `[cell][channel]`.
    fn heads(&self, squares: &[PackedSquare], globals: &[f32]) -> Heads {
        let of_cell = |square: &u16| -> Vec<Dual> {
            let square = squares[usize::from(*square)];
            (0..PLANES)
                .map(|plane| Dual::constant(square.value(plane)))
                .collect()
        };
        let input: Vec<_> = self.frame.squares().iter().map(of_cell).collect();
        let globals: Vec<Dual> = globals.iter().copied().map(Dual::constant).collect();
        let shared = self.product("stem.globals", &globals);
        let mut trunk = self.convolution("stem.conv", &input);
        for cell in &mut trunk {
            let sums = cell.iter().zip(&shared);
            *cell = sums.map(|(value, shared)| relu(*value + *shared)).collect();
        }
        for block in 0..self.layout.dims.blocks {
            trunk = self.block(block, &trunk);
        }
        let pooled = [mean(&trunk), largest(&trunk), globals].concat();
        let hidden = relu_all(self.dense("value.hidden", &pooled));
        let policy = self.convolution("policy.conv1", &trunk);
        let policy: Vec<_> = policy.into_iter().map(relu_all).collect();
        Heads {
            policy: ActionLogits {
                cells: self.action_planes("policy.conv2", "policy.rays", &policy),
                specials: self.dense("policy.special", &pooled),
            },
            soft: ActionLogits {
                cells: self.action_planes("aux.soft", "aux.soft_rays", &policy),
                specials: self.dense("aux.soft_special", &pooled),
            },
            value: self.dense("value.out", &hidden),
            owner: self.convolution("aux.owner", &trunk),
            rank: self.dense("aux.rank", &hidden),
            scores: self.dense("aux.scores", &hidden),
        }
    }

    /// Returns `[cell][action plane]`: the layer `own`, plus the scores of the layer `rays` along each action's path.
    fn action_planes(&self, own: &str, rays: &str, hidden: &[Vec<Dual>]) -> Vec<Vec<Dual>> {
        let mut logits = self.convolution(own, hidden);
        let scores = self.convolution(rays, hidden);
        let score = |cell: &Cell, index: usize| scores[usize::from(*cell)][index];
        let geometry = Geometry::of(self.frame.board());
        for (cell, logits) in (0..).zip(&mut logits) {
            let mut paths = Vec::new();
            for (direction, ray) in geometry.rays(cell).enumerate() {
                for (step, last) in ray.iter().enumerate() {
                    let passed = ray[..step].iter().map(|cell| score(cell, PASSING));
                    let path = sum(passed) + score(last, LANDING);
                    let plane = PLACE_PLANES + direction * (geometry.size() - 1) + step;
                    logits[plane] = logits[plane] + path;
                    paths.push(vec![path]);
                }
            }
            let best = largest(&paths)[0];
            for logit in &mut logits[..PLACE_PLANES] {
                *logit = *logit + best;
            }
        }
        logits
    }

    fn block(&self, number: usize, input: &[Vec<Dual>]) -> Vec<Vec<Dual>> {
        let name = |layer: &str| format!("block.{number}.{layer}");
        let inner = self.convolution(&name("conv1"), input);
        let inner: Vec<_> = inner.into_iter().map(relu_all).collect();
        let branch = self.convolution(&name("conv2"), &inner);
        let squeezed = relu_all(self.dense(&name("squeeze"), &mean(&branch)));
        let excited = self.dense(&name("excite"), &squeezed);
        let (gain, shift) = excited.split_at(excited.len() / 2);
        let gain: Vec<Dual> = gain.iter().map(|logit| sigmoid(*logit)).collect();
        let cell = |(input, branch): (&Vec<Dual>, &Vec<Dual>)| -> Vec<Dual> {
            let channels = 0..input.len();
            let sum = |c: usize| input[c] + branch[c] * gain[c] + shift[c];
            channels.map(|channel| relu(sum(channel))).collect()
        };
        input.iter().zip(&branch).map(cell).collect()
    }

    /// Applies a 3x3 or 1x1 convolution, depending on the size of its weights.
    fn convolution(&self, name: &str, input: &[Vec<Dual>]) -> Vec<Vec<Dual>> {
        let (weight, bias) = (self.tensor(name, "weight"), self.tensor(name, "bias"));
        let inputs = input[0].len();
        let taps = weight.len() / (bias.len() * inputs);
        let output = |cell: usize, output: usize| {
            let alone = [(0, cell)];
            let window = if taps == 1 {
                &alone[..]
            } else {
                &self.windows[cell]
            };
            let mut sum = bias[output];
            for &(tap, neighbour) in window {
                for (number, value) in input[neighbour].iter().enumerate() {
                    sum = sum + weight[(output * inputs + number) * taps + tap] * *value;
                }
            }
            sum
        };
        let outputs = |cell: usize| (0..bias.len()).map(|o| output(cell, o)).collect();
        (0..input.len()).map(outputs).collect()
    }

    fn dense(&self, name: &str, input: &[Dual]) -> Vec<Dual> {
        let outputs = self.product(name, input).into_iter();
        let bias = self.tensor(name, "bias").iter();
        outputs.zip(bias).map(|(sum, bias)| sum + *bias).collect()
    }

    /// Multiplies a row vector by the `[input][output]` matrix of a dense layer.
    fn product(&self, name: &str, input: &[Dual]) -> Vec<Dual> {
        let weight = self.tensor(name, "weight");
        let outputs = weight.len() / input.len();
        let output = |output: usize| {
            let terms = input.iter().enumerate();
            sum(terms.map(|(number, value)| weight[number * outputs + output] * *value))
        };
        (0..outputs).map(output).collect()
    }

    fn tensor(&self, layer: &str, part: &str) -> &[Dual] {
        &self.values[self.layout.spec(&format!("{layer}.{part}")).range.clone()]
    }
}

/// Returns, for each cell, the (tap, neighbour cell) pairs of its 3x3 window that are used and on the board.
fn windows(frame: &Frame) -> Vec<Vec<(usize, usize)>> {
    let side = frame.side();
    let place = |square: usize| (square / side, square % side);
    let cell_at = |row: usize, column: usize| {
        let mut squares = frame.squares().iter();
        squares.position(|square| place(usize::from(*square)) == (row, column))
    };
    let window = |square: &u16| {
        let (row, column) = place(usize::from(*square));
        let live = (0..TAPS).filter(|tap| frame.taps()[*tap]);
        // A tap's row and column are relative to the window's top-left corner.
        let under = |tap: usize| {
            let row = (row + tap / 3).checked_sub(1)?;
            let column = (column + tap % 3).checked_sub(1)?;
            Some((tap, cell_at(row, column)?))
        };
        live.filter_map(under).collect()
    };
    frame.squares().iter().map(window).collect()
}
