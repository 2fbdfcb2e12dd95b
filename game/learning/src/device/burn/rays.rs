//! The ray scores of [`crate::net::rays`] as tensor operations.

use burn::tensor::{Device, Int, Tensor};

use super::transfer::{floats, integers};
use crate::encode::codec::PLACE_PLANES;
use crate::encode::frame::Frame;
use crate::net::rays::{LANDING, PASSING, RayTable};

#[derive(Clone)]
pub struct DeviceRays {
    /// These three are `[1, squares, directions * distances]`.
    targets: Tensor<3, Int>,
    on_board: Tensor<3>,
    penalties: Tensor<3>,
    distances: usize,
}

impl DeviceRays {
    pub fn new(frame: &Frame, device: &Device) -> Self {
        let table = RayTable::new(frame);
        let shape = [1, frame.area(), table.directions * table.distances];
        let paths = table.targets().zip(table.on_board()).enumerate();
        // A path that leaves the board leads to its own square, or all their gradients would queue for one place.
        let targets = paths.map(|(path, (target, on_board))| match on_board > 0.0 {
            true => target as i32,
            false => (path / shape[2]) as i32,
        });
        Self {
            targets: integers(targets.collect(), shape, device),
            on_board: floats(table.on_board(), shape, device),
            penalties: floats(table.penalties(), shape, device),
            distances: table.distances,
        }
    }

    /// Lets the constants take part in a computation that is differentiated.
    pub fn autodiff(self) -> Self {
        Self {
            on_board: self.on_board.autodiff(),
            penalties: self.penalties.autodiff(),
            ..self
        }
    }

    /// Adds the ray scores to `logits`. These and `scores` have one row per square of the batch.
    pub fn add(&self, logits: Tensor<2>, scores: Tensor<2>) -> Tensor<2> {
        let ([_, squares, rays], [rows, planes]) = (self.on_board.dims(), logits.dims());
        let batch = rows / squares;
        let whole = [batch, squares, rays];
        let [landing, passing] = [LANDING, PASSING].map(|score| {
            let scores = scores
                .clone()
                .narrow(1, score, 1)
                .reshape([batch, squares, 1]);
            // With a copy of the scores for each ray, the gradient is scattered for all rays at once and then summed.
            let reached = scores
                .expand(whole)
                .gather(1, self.targets.clone().expand(whole));
            reached.reshape([batch, squares * rays / self.distances, self.distances])
        });
        let paths = passing.clone().cumsum(2) - passing + landing;
        let moves = paths.reshape([batch, squares, rays]) * self.on_board.clone();
        let best = (moves.clone() + self.penalties.clone()).max_dim(2);
        let logits = logits.reshape([batch, squares, planes]);
        let others = PLACE_PLANES + rays;
        let parts = vec![
            logits.clone().narrow(2, 0, PLACE_PLANES) + best,
            logits.clone().narrow(2, PLACE_PLANES, rays) + moves,
            logits.narrow(2, others, planes - others),
        ];
        Tensor::cat(parts, 2).reshape([rows, planes])
    }
}
