//! A slow, scalar reference implementation of the network and its losses, without packing, skipping or reordering.
//! Tests and `riftmesh measure` compare the fast code with it.
//!
//! It is generic over the number type. With `f64` it computes evaluations and losses. With dual numbers it also
//! computes directional derivatives of the loss, which can check a gradient without a second backward pass.

mod number;

use rayon::prelude::*;
use riftmesh_rules::{Cell, Geometry};

use self::number::{
    Dual, Number, class, cross_entropy, largest, log_softmax, mean, relu, relu_all, sigmoid, sum,
};
use crate::encode::codec::PLACE_PLANES;
use crate::encode::frame::{Frame, TAPS};
use crate::encode::{PLANES, PackedSquare};
use crate::net::batch::NetEvaluations;
use crate::net::infer::{Inference, PositionInput};
use crate::net::rays::{LANDING, PASSING};
use crate::net::weights::{Layout, SCORES_PER_SEAT, SEATS, Weights};
use crate::step::loss::{LossWeights, softened};
use crate::step::rows::TrainingRow;

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct LossDerivative {
    /// The mean over the rows of the weighted sum of all heads' losses.
    pub loss: f64,
    /// The directional derivative: the dot product of the loss gradient and the direction.
    pub derivative: f64,
}

pub struct ReferenceNet {
    weights: Weights,
    frame: Frame,
}

impl ReferenceNet {
    pub fn new(weights: &Weights, frame: &Frame) -> Self {
        Self {
            weights: weights.clone(),
            frame: frame.clone(),
        }
    }

    fn in_f64(&self) -> GenericNet<'_, f64> {
        let values = self.weights.values.iter().copied().map(f64::from);
        GenericNet::new(&self.weights.layout, values.collect(), &self.frame)
    }

    /// Defines [`CpuNet::owners`](crate::CpuNet::owners).
    pub fn owners(&self, position: PositionInput<'_>) -> Vec<Vec<f32>> {
        let net = self.in_f64();
        let owners = |logits: &Vec<f64>| {
            let present = log_softmax(&logits[..=position.players]);
            present[1..].iter().map(|log| log.exp() as f32).collect()
        };
        let heads = net.heads(position.squares, position.globals);
        heads.owner.iter().map(owners).collect()
    }

    /// Returns the loss on `rows` and its derivative along `direction`. `rows` must not be empty. `direction` has one
    /// value per parameter, in layout order.
    pub fn derivative(
        &self,
        rows: &[TrainingRow],
        weights: &LossWeights,
        direction: &[f32],
    ) -> LossDerivative {
        let values = self.weights.values.iter().zip(direction);
        let moving = values.map(|(&value, &derivative)| Dual::new(value.into(), derivative.into()));
        let net = GenericNet::new(&self.weights.layout, moving.collect(), &self.frame);
        let losses: Vec<Dual> = rows.par_iter().map(|row| net.loss(row, weights)).collect();
        let mean = sum(losses) / Dual::constant(rows.len() as f64);
        LossDerivative {
            loss: mean.value,
            derivative: mean.derivative,
        }
    }
}

impl Inference for ReferenceNet {
    fn infer(&mut self, batch: &[PositionInput<'_>]) -> NetEvaluations {
        let net = self.in_f64();
        let evaluate = |position: &PositionInput<'_>| {
            let heads = net.heads(position.squares, position.globals);
            let mut values = [0.0; SEATS];
            let present = log_softmax(&heads.value[..position.players]);
            for (value, log) in values.iter_mut().zip(present) {
                *value = log.exp() as f32;
            }
            let logit = |action: &u32| heads.policy.of(*action) as f32;
            (position.actions.iter().map(logit).collect(), values)
        };
        NetEvaluations::from_iter(batch.par_iter().map(evaluate).collect::<Vec<_>>())
    }
}

/// The network with its weights as numbers of type `T`.
struct GenericNet<'a, T> {
    layout: &'a Layout,
    values: Vec<T>,
    frame: &'a Frame,
    /// For each cell, the (tap, neighbour cell) pairs of its 3x3 window.
    windows: Vec<Vec<(usize, usize)>>,
}

/// The network's outputs for one position. All are logits except `scores`.
struct Heads<T> {
    policy: ActionLogits<T>,
    soft: ActionLogits<T>,
    value: Vec<T>,
    /// `[cell][owner]`.
    owner: Vec<Vec<T>>,
    /// `[seat][rank]`, flat.
    rank: Vec<T>,
    /// `[seat][score]`, flat.
    scores: Vec<T>,
}

struct ActionLogits<T> {
    /// `[cell][action plane]`.
    cells: Vec<Vec<T>>,
    specials: Vec<T>,
}

impl<T: Number> ActionLogits<T> {
    fn of(&self, action: u32) -> T {
        let (action, cells) = (action as usize, self.cells.len());
        let (plane, cell) = (action / cells, action % cells);
        let planes = self.cells[cell].len();
        match self.cells[cell].get(plane) {
            Some(logit) => *logit,
            None => self.specials[action - planes * cells],
        }
    }
}

impl<'a, T: Number> GenericNet<'a, T> {
    fn new(layout: &'a Layout, values: Vec<T>, frame: &'a Frame) -> Self {
        Self {
            layout,
            values,
            frame,
            windows: windows(frame),
        }
    }

    /// The weighted sum of the losses of [`crate::step::loss`] on one row.
    fn loss(&self, row: &TrainingRow, weights: &LossWeights) -> T {
        let heads = self.heads(&row.squares, &row.globals);
        let logits = |head: &ActionLogits<T>| -> Vec<T> {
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
            let error = *output - T::constant((*target).into());
            error * error
        });
        let share = |count: usize, weight: f32| T::constant(f64::from(weight) / count as f64);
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
    fn heads(&self, squares: &[PackedSquare], globals: &[f32]) -> Heads<T> {
        let number = |value: &f32| T::constant((*value).into());
        let of_cell = |square: &u16| -> Vec<T> {
            let square = squares[usize::from(*square)];
            (0..PLANES)
                .map(|plane| number(&square.value(plane)))
                .collect()
        };
        let input: Vec<_> = self.frame.squares().iter().map(of_cell).collect();
        let globals: Vec<T> = globals.iter().map(number).collect();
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
    fn action_planes(&self, own: &str, rays: &str, hidden: &[Vec<T>]) -> Vec<Vec<T>> {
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

    fn block(&self, number: usize, input: &[Vec<T>]) -> Vec<Vec<T>> {
        let name = |layer: &str| format!("block.{number}.{layer}");
        let inner = self.convolution(&name("conv1"), input);
        let inner: Vec<_> = inner.into_iter().map(relu_all).collect();
        let branch = self.convolution(&name("conv2"), &inner);
        let squeezed = relu_all(self.dense(&name("squeeze"), &mean(&branch)));
        let excited = self.dense(&name("excite"), &squeezed);
        let (gain, shift) = excited.split_at(excited.len() / 2);
        let gain: Vec<T> = gain.iter().map(|logit| sigmoid(*logit)).collect();
        let cell = |(input, branch): (&Vec<T>, &Vec<T>)| -> Vec<T> {
            let channels = 0..input.len();
            let sum = |c: usize| input[c] + branch[c] * gain[c] + shift[c];
            channels.map(|channel| relu(sum(channel))).collect()
        };
        input.iter().zip(&branch).map(cell).collect()
    }

    /// Applies a 3x3 or 1x1 convolution, depending on the size of its weights.
    fn convolution(&self, name: &str, input: &[Vec<T>]) -> Vec<Vec<T>> {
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

    fn dense(&self, name: &str, input: &[T]) -> Vec<T> {
        let outputs = self.product(name, input).into_iter();
        let bias = self.tensor(name, "bias").iter();
        outputs.zip(bias).map(|(sum, bias)| sum + *bias).collect()
    }

    /// Multiplies a row vector by the `[input][output]` matrix of a dense layer.
    fn product(&self, name: &str, input: &[T]) -> Vec<T> {
        let weight = self.tensor(name, "weight");
        let outputs = weight.len() / input.len();
        let output = |output: usize| {
            let terms = input.iter().enumerate();
            sum(terms.map(|(number, value)| weight[number * outputs + output] * *value))
        };
        (0..outputs).map(output).collect()
    }

    fn tensor(&self, layer: &str, part: &str) -> &[T] {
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
