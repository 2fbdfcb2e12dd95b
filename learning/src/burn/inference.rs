//! Evaluates positions through burn.

use burn::tensor::{Device, Int, Tensor, TensorData};

use super::network::{Net, NetInput, log_values, to_values};
use crate::device::Precision;
use crate::frame::Frame;
use crate::infer::{Inference, NetEvaluation, PositionInput, logit_index};
use crate::weights::{SEATS, Weights};

/// Batches are padded to these sizes, because kernels are autotuned per size and each new size causes a stall. Above
/// 128, where computation outweighs launch overhead, at most half of a batch is padding.
const BATCH_SIZES: [usize; 8] = [1, 8, 32, 128, 256, 512, 1024, 2048];
const LARGEST: usize = BATCH_SIZES[BATCH_SIZES.len() - 1];
/// Lists of legal actions are padded to these lengths. The largest exceeds the maximum of every board.
const ACTION_SIZES: [usize; 4] = [64, 256, 1024, 4096];

/// An [`Inference`] implementation that runs on any burn device.
pub struct BurnNet {
    net: Net,
    frame: Frame,
    device: Device,
    action_planes: usize,
    planes: usize,
    globals: usize,
}

impl BurnNet {
    /// Loads `weights` on `device`.
    pub fn new(weights: &Weights, frame: &Frame, device: &Device, precision: Precision) -> Self {
        let dims = weights.layout.dims;
        Self {
            net: Net::load(weights, frame, device, precision),
            frame: frame.clone(),
            device: device.clone(),
            action_planes: dims.action_planes,
            planes: dims.planes,
            globals: dims.globals,
        }
    }

    fn run(&self, batch: &[PositionInput<'_>]) -> Vec<NetEvaluation> {
        let size = fixed_size(&BATCH_SIZES, batch.len());
        let output = self.net.play(self.input(batch, size));
        let most = batch
            .iter()
            .map(|position| position.actions.len())
            .max()
            .unwrap_or(0);
        let width = fixed_size(&ACTION_SIZES, most);
        let logits = to_values(output.policy.gather(1, self.indices(batch, size, width)));
        let present = self.present(batch, size);
        let values = to_values(log_values(output.value, present).exp());
        let rows = logits
            .chunks_exact(width)
            .zip(values.as_chunks::<SEATS>().0);
        let evaluation =
            |(position, (logits, values)): (&PositionInput<'_>, (&[f32], &[f32; SEATS]))| {
                NetEvaluation {
                    logits: logits[..position.actions.len()].to_vec(),
                    values: *values,
                }
            };
        batch.iter().zip(rows).map(evaluation).collect()
    }

    fn input(&self, batch: &[PositionInput<'_>], size: usize) -> NetInput {
        let side = self.frame.side();
        let planes = padded(
            batch.iter().map(|position| position.planes),
            size * self.planes * self.frame.area(),
        );
        let globals = padded(
            batch.iter().map(|position| position.globals),
            size * self.globals,
        );
        NetInput {
            planes: Tensor::from_data(
                TensorData::new(planes, [size, self.planes, side, side]),
                &self.device,
            ),
            globals: Tensor::from_data(
                TensorData::new(globals, [size, self.globals]),
                &self.device,
            ),
        }
    }

    fn indices(&self, batch: &[PositionInput<'_>], size: usize, width: usize) -> Tensor<2, Int> {
        let mut indices = vec![0_i32; size * width];
        for (position, row) in batch.iter().zip(indices.chunks_exact_mut(width)) {
            for (action, place) in position.actions.iter().zip(row) {
                *place = logit_index(*action, &self.frame, self.action_planes) as i32;
            }
        }
        Tensor::from_data(TensorData::new(indices, [size, width]), &self.device)
    }

    fn present(&self, batch: &[PositionInput<'_>], size: usize) -> Tensor<2> {
        let mut present = vec![1.0_f32; size * SEATS];
        for (position, row) in batch.iter().zip(present.chunks_exact_mut(SEATS)) {
            row[position.players..].fill(0.0);
        }
        Tensor::from_data(TensorData::new(present, [size, SEATS]), &self.device)
    }
}

impl Inference for BurnNet {
    fn infer(&mut self, batch: &[PositionInput<'_>]) -> Vec<NetEvaluation> {
        batch
            .chunks(LARGEST)
            .flat_map(|chunk| self.run(chunk))
            .collect()
    }

    fn padded_len(&self, positions: usize) -> usize {
        padded_len(positions)
    }

    fn warm_up(&mut self, positions: usize) {
        let planes = vec![0.0; self.planes * self.frame.area()];
        let globals = vec![0.0; self.globals];
        let position = PositionInput {
            planes: &planes,
            globals: &globals,
            actions: &[0],
            players: SEATS,
        };
        for size in warm_sizes(positions) {
            self.run(&vec![position; size]);
        }
    }
}

/// Returns the number of positions computed, padding included: full batches of the largest size plus one padded batch.
fn padded_len(positions: usize) -> usize {
    let rest = match positions % LARGEST {
        0 => 0,
        rest => fixed_size(&BATCH_SIZES, rest),
    };
    positions / LARGEST * LARGEST + rest
}

/// Returns the padded sizes that batches of up to `positions` can have.
fn warm_sizes(positions: usize) -> impl Iterator<Item = usize> {
    let largest = fixed_size(&BATCH_SIZES, positions.min(LARGEST));
    BATCH_SIZES.into_iter().filter(move |size| *size <= largest)
}

fn fixed_size(sizes: &[usize], needed: usize) -> usize {
    let fits = sizes.iter().copied().find(|size| *size >= needed);
    fits.unwrap_or_else(|| needed.next_power_of_two())
}

fn padded<'a>(rows: impl Iterator<Item = &'a [f32]>, length: usize) -> Vec<f32> {
    let mut all = Vec::with_capacity(length);
    rows.for_each(|row| all.extend_from_slice(row));
    all.resize(length, 0.0);
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Above 128 positions, less than half of the computation is padding.
    #[test]
    fn padding_is_bounded() {
        for positions in 1..=3 * LARGEST {
            let padded_len = padded_len(positions);
            assert!(padded_len >= positions);
            assert!(
                positions <= 128 || padded_len < 2 * positions,
                "{positions}: {padded_len}"
            );
        }
        assert_eq!(
            (padded_len(0), padded_len(LARGEST), padded_len(LARGEST + 9)),
            (0, LARGEST, LARGEST + 32)
        );
    }

    /// Warm-up covers every batch size that can occur, and no larger size.
    #[test]
    fn warm_up_covers_every_batch_size() {
        for positions in [1, 9, 128, 300, 5_000] {
            let warm: Vec<_> = warm_sizes(positions).collect();
            for batch in 1..=positions.min(LARGEST) {
                assert!(warm.contains(&padded_len(batch)), "{batch} of {positions}");
            }
            assert_eq!(warm.last(), Some(&padded_len(positions.min(LARGEST))));
        }
    }
}
