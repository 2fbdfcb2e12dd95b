//! Evaluates positions through burn.

use std::time::Instant;

use burn::tensor::{Device, ProfileOptions, Tensor};
use futures::executor::block_on;

use super::input::Unpacker;
use super::network::{Net, NetFrame};
use super::parameters::DeviceLayout;
use super::transfer::{fault, floats, guarded, integers, read};
use crate::device::Precision;
use crate::frame::Frame;
use crate::gpu::{ComputedBatch, DeviceFault, GpuNet};
use crate::infer::{NetEvaluation, PositionInput, softmax_present};
use crate::weights::{SEATS, Weights};

/// The list of wanted outputs is padded to a multiple of this, so that one vectorised kernel serves every length.
const WANTED_ALIGNMENT: usize = 256;

/// A network on any burn device.
pub struct BurnNet {
    net: Net,
    frame: NetFrame,
    unpacker: Unpacker,
    device: Device,
}

impl BurnNet {
    /// Loads `weights` on `device`.
    ///
    /// # Errors
    /// The device cannot take them.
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

    /// Queues the computation. The result has each position's value logits, followed by those of its legal actions.
    fn launch(&self, batch: &[PositionInput<'_>], size: usize) -> Tensor<1> {
        let (logits, width) = (self.frame.logits as i32, self.frame.logits + SEATS);
        let mut wanted = Vec::new();
        for (start, position) in (0..).step_by(width).zip(batch) {
            wanted.extend((0..SEATS as i32).map(|seat| start + logits + seat));
            let actions = position.actions.iter();
            wanted.extend(actions.map(|action| start + self.frame.logit_place(*action)));
        }
        let length = wanted.len().next_multiple_of(WANTED_ALIGNMENT);
        wanted.resize(length, 0);
        let wanted = integers(wanted, [length], &self.device);
        let positions = batch.iter().map(|one| (one.squares, one.globals));
        let output = self.net.play(self.unpacker.upload(positions, size));
        let all = Tensor::cat(vec![output.policy, output.value], 1);
        all.reshape([size * width]).select(0, wanted)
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
            let whole = ProfileOptions::default().flush();
            let timed = self.device.profile_with(whole, || self.launch(batch, size));
            let (outputs, time) = timed.map_err(fault)?;
            Ok((read(outputs)?, block_on(time.resolve())))
        })?;
        let ticks = ticks.ok_or_else(|| fault("it did not measure its time"))?;
        let mut rest = &outputs[..];
        let evaluation = |position: &PositionInput<'_>| {
            let own;
            (own, rest) = rest.split_at(SEATS + position.actions.len());
            NetEvaluation {
                logits: own[SEATS..].to_vec(),
                values: softmax_present(own, position.players),
            }
        };
        // The device's clock may drift from ours, and the work cannot have happened outside this call.
        let within = |offset| Instant::now().min(begin + offset);
        let start = within(ticks.start_duration_since(begin));
        Ok(ComputedBatch {
            busy: start..Instant::now().min(start + ticks.duration()),
            evaluations: batch.iter().map(evaluation).collect(),
        })
    }
}
