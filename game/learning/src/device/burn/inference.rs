//! Evaluates positions through burn.

use std::ops::Range;
use std::time::Instant;

use burn::tensor::{Device, Int, ProfileOptions, ProfileTicks, Tensor};
use futures::executor::block_on;

use super::input::{PackedInput, Unpacker};
use super::network::{Net, NetFrame};
use super::parameters::DeviceLayout;
use super::transfer::{confirm, fault, floats, guarded, integers, read};
use crate::device::choice::Precision;
use crate::device::{ComputedBatch, DeviceFault, GpuNet};
use crate::encode::frame::Frame;
use crate::net::batch::NetEvaluations;
use crate::net::infer::{NetEvaluation, PositionInput, softmax_present};
use crate::net::weights::{SEATS, Weights};

pub struct BurnNet {
    net: Net,
    frame: NetFrame,
    unpacker: Unpacker,
    device: Device,
}

impl BurnNet {
    pub fn new(
        weights: &Weights,
        frame: &Frame,
        device: &Device,
        precision: Precision,
    ) -> Result<Self, DeviceFault> {
        let layout = DeviceLayout::new(&weights.layout, frame);
        let places = layout.to_device(&weights.values).into_iter();
        let places = places.zip(layout.used()).map(|(value, used)| value * used);
        guarded(|| {
            let flat = floats(places.collect(), [layout.used().len()], device);
            confirm(&flat)?;
            let net_frame = NetFrame::new(weights.layout.dims, frame, device, precision);
            let loaded = Self {
                net: Net::new(&layout.name(&layout.split(&flat)), &net_frame),
                unpacker: Unpacker::new(frame.side(), net_frame.wide, device),
                frame: net_frame,
                device: device.clone(),
            };
            // Fusion looks for patterns in the queued operations. Keep the loading out of the first batch's.
            device.flush().map_err(fault)?;
            Ok(loaded)
        })
    }

    /// Uploads the positions, and the places of the outputs that are wanted.
    fn upload(&self, batch: &[PositionInput<'_>], size: usize) -> (PackedInput, Tensor<1, Int>) {
        let wanted = self.frame.places.wanted(batch);
        let length = wanted.len();
        let wanted = integers(wanted, [length], &self.device);
        let positions = batch.iter().map(|one| (one.squares, one.globals));
        (self.unpacker.upload(positions, size), wanted)
    }

    /// Queues the computation of the `wanted` outputs.
    fn launch(&self, input: PackedInput, wanted: Tensor<1, Int>) -> Tensor<1> {
        let output = self.net.play(self.unpacker.expand(input));
        let all = Tensor::cat(vec![output.policy, output.value], 1);
        all.reshape([-1]).select(0, wanted)
    }
}

impl GpuNet for BurnNet {
    fn compute(
        &mut self,
        batch: &[PositionInput<'_>],
        size: usize,
    ) -> Result<ComputedBatch, DeviceFault> {
        assert!(batch.len() <= size, "a batch fits its padded size");
        let begin = Instant::now();
        let (outputs, ticks) = guarded(|| {
            let (input, wanted) = self.upload(batch, size);
            let whole = ProfileOptions::default().flush();
            let timed = self
                .device
                .profile_with(whole, || self.launch(input, wanted));
            let (outputs, time) = timed.map_err(fault)?;
            Ok((read(outputs)?, block_on(time.resolve())))
        })?;
        let call = begin..Instant::now();
        let (mut rest, mut evaluations) = (&outputs[..], NetEvaluations::with_room_for(batch));
        for position in batch {
            let own;
            (own, rest) = rest.split_at(SEATS + position.actions.len());
            evaluations.push(NetEvaluation {
                logits: &own[SEATS..],
                values: softmax_present(own, position.players),
            });
        }
        Ok(ComputedBatch {
            busy: busy_period(call, ticks),
            evaluations,
        })
    }
}

/// Places the device's measurement within the `call` that waited for it, because the two clocks drift apart. Metal
/// sometimes gives no measurement, and then the whole call counts.
fn busy_period(call: Range<Instant>, ticks: Option<ProfileTicks>) -> Range<Instant> {
    let Some(ticks) = ticks else {
        return call;
    };
    let length = ticks.duration().min(call.end - call.start);
    let end = call.start + ticks.end_duration_since(call.start);
    let end = end.clamp(call.start + length, call.end);
    end - length..end
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_drifting_clock_keeps_the_length_of_the_period() {
        let zero = Instant::now();
        let at = |seconds| zero + Duration::from_secs(seconds);
        let busy = |start, end| {
            busy_period(
                at(10)..at(20),
                Some(ProfileTicks::from_start_end(at(start), at(end))),
            )
        };
        assert_eq!(busy(12, 15), at(12)..at(15));
        assert_eq!(busy(1, 4), at(10)..at(13));
        assert_eq!(busy(31, 34), at(17)..at(20));
        assert_eq!(busy_period(at(10)..at(20), None), at(10)..at(20));
    }
}
