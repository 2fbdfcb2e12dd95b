//! Evaluates positions through burn.

use std::ops::Range;
use std::time::Instant;

use burn::tensor::{Device, ProfileOptions, ProfileTicks, Tensor};
use futures::executor::block_on;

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
        let places = places.zip(&layout.used).map(|(value, used)| value * used);
        guarded(|| {
            let flat = floats(places.collect(), [layout.used.len()], device);
            confirm(&flat)?;
            let frame = NetFrame::new(weights.layout.dims, frame, device, precision);
            let net = Net::new(&layout.name(&layout.split(&flat)), &frame);
            // Fusion looks for patterns in the queued operations. Keep the loading out of the first batch's.
            device.flush().map_err(fault)?;
            Ok(Self { net, frame })
        })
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
            let unpacker = &self.frame.unpacker;
            let wanted = self.frame.places.wanted(batch);
            let shape = [wanted.len()];
            let wanted = integers(wanted, shape, &unpacker.device);
            let input = unpacker.upload(batch.iter().map(|one| (one.squares, one.globals)), size);
            let launch = || {
                let all = Tensor::cat(self.net.play(unpacker.expand(input)).into(), 1);
                all.reshape([-1]).select(0, wanted)
            };
            let whole = ProfileOptions::default().flush();
            let (outputs, time) = unpacker.device.profile_with(whole, launch).map_err(fault)?;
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
            let ticks = ProfileTicks::from_start_end(at(start), at(end));
            busy_period(at(10)..at(20), Some(ticks))
        };
        assert_eq!(busy(12, 15), at(12)..at(15));
        assert_eq!(busy(1, 4), at(10)..at(13));
        assert_eq!(busy(31, 34), at(17)..at(20));
        assert_eq!(busy_period(at(10)..at(20), None), at(10)..at(20));
    }
}
